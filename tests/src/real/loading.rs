//! Tests `get_or_load` on real nodes: when many clients miss a value at once, one loads it for all.
//!
//! The clients first run in separate processes, then as independent clients in this process, where more can be
//! observed.

use std::io::{self, BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use memring_client::{Client, Loading};
use memring_launcher::clock::pause;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::routing::{error_text, runtime, started};

const CLIENTS: usize = 4;
const TASKS_PER_CLIENT: usize = 250;

/// How long a loader takes: long enough for all tasks to miss the value.
const LOAD: Duration = Duration::from_millis(300);

/// A thousand misses of one key call the loader once, and twice at most if a node dies meanwhile. While a value is renewed, the
/// others get the old one.
pub fn loading(binary: &str, logs: &Path) -> Result<(), String> {
    let mut cluster = started(binary, &[], &logs.join("loading"))?;
    let seeds: Vec<String> = cluster.clients().iter().map(SocketAddr::to_string).collect();
    processes_load(&seeds, "by-processes", &[1], || Ok(()))?;
    processes_load(&seeds, "by-processes-while-one-dies", &[1, 2], || {
        pause(LOAD / 3);
        cluster.nodes[2].kill();
        Ok(())
    })?;
    cluster.nodes[2].start()?;
    cluster.wait_healthy()?;

    let runtime = runtime()?;
    let mut clients = Vec::new();
    for _ in 0..CLIENTS {
        clients.push(runtime.block_on(Client::connect(seeds.clone())).map_err(error_text)?);
    }
    let minute = Loading::keep_for(Duration::from_secs(60));
    let (loads, values) = runtime.block_on(get_everywhere(&clients, "all-at-once", minute, "new"));
    check("a thousand misses", &[1], loads, values, "new")?;

    let task = runtime.spawn({
        let clients = clients.clone();
        async move { get_everywhere(&clients, "while-one-dies", minute, "new").await }
    });
    pause(LOAD / 3);
    cluster.nodes[2].kill();
    let (loads, values) = runtime.block_on(task).map_err(|error| error.to_string())?;
    check("a thousand misses while a node dies", &[1, 2], loads, values, "new")?;
    cluster.nodes[2].start()?;
    cluster.wait_healthy()?;

    let brief = Loading::keep_for(Duration::from_secs(1)).serve_stale_for(Duration::from_secs(30));
    let (loads, values) = runtime.block_on(get_everywhere(&clients, "renewed", brief, "old"));
    check("a value that will be old", &[1], loads, values, "old")?;
    pause(Duration::from_millis(2200));
    let (loads, values) = runtime.block_on(get_everywhere(&clients, "renewed", brief, "new"));
    let old = values.iter().filter(|value| **value == "old").count();
    if loads != 1 || old + 1 < values.len() {
        return Err(format!("an old value: {loads} loads, and {old} of {} got it", values.len()));
    }
    let (loads, values) = runtime.block_on(get_everywhere(&clients, "renewed", brief, "newer"));
    check("once it is renewed", &[0], loads, values, "new")?;
    typed(&runtime, &clients, minute)
}

/// Makes several processes request a key at once, runs `meanwhile`, and checks the number of loads.
fn processes_load(
    seeds: &[String],
    key: &str,
    allowed: &[usize],
    meanwhile: impl FnOnce() -> Result<(), String>,
) -> Result<(), String> {
    let program = std::env::current_exe().map_err(io_text)?;
    let start = |_| {
        let mut command = Command::new(&program);
        command.args(["--ignored", "--exact", ONE_PROCESS, "--nocapture"]);
        command.env(SEEDS, seeds.join(",")).env(KEY, key).stdin(Stdio::piped()).stdout(Stdio::piped());
        command.spawn().map_err(io_text)
    };
    let mut processes = (0..CLIENTS).map(start).collect::<Result<Vec<_>, _>>()?;
    let mut answers = Vec::new();
    for process in &mut processes {
        let out = process.stdout.take().ok_or("it has no output")?;
        let mut lines = BufReader::new(out).lines().map_while(Result::ok);
        lines.find(|line| line.ends_with(READY)).ok_or("a process does not get ready")?;
        answers.push(lines);
    }
    for process in &mut processes {
        process.stdin.take().ok_or("it has no input")?.write_all(b"go\n").map_err(io_text)?;
    }
    meanwhile()?;
    let mut loads = 0;
    for (lines, process) in answers.iter_mut().zip(&mut processes) {
        let reported = lines.find_map(|line| line.strip_prefix(LOADS)?.parse::<usize>().ok());
        loads += reported.ok_or("a process does not report how often it loaded")?;
        process.wait().map_err(io_text)?;
    }
    println!("client: {key}: {} requests in {CLIENTS} processes, {loads} loads", CLIENTS * TASKS_PER_CLIENT);
    if allowed.contains(&loads) { Ok(()) } else { Err(format!("{key}: {loads} loads")) }
}

/// The body of each child process of `processes_load`. It does nothing if `seeds` is empty.
pub fn one_process(seeds: &str, key: &str) -> Result<(), String> {
    if seeds.is_empty() {
        return Ok(());
    }
    let runtime = runtime()?;
    let client = runtime.block_on(Client::connect(seeds.split(','))).map_err(error_text)?;
    println!("{READY}");
    io::stdin().read_line(&mut String::new()).map_err(io_text)?;
    let key: &'static str = key.to_owned().leak();
    let minute = Loading::keep_for(Duration::from_secs(60));
    let (loads, values) = runtime.block_on(get_everywhere(&[client], key, minute, "new"));
    if let Some(value) = values.iter().find(|value| **value != "new") {
        return Err(format!("{key}: {value:?}"));
    }
    println!("{LOADS}{loads}");
    Ok(())
}

fn io_text(error: io::Error) -> String {
    error.to_string()
}

/// The test that each child process runs.
const ONE_PROCESS: &str = "client::one_process_of_those_that_miss_a_value";
/// The environment variable that passes the nodes' addresses to a child process.
pub const SEEDS: &str = "MEMRING_LOADING_SEEDS";
/// The environment variable that passes the key to a child process.
pub const KEY: &str = "MEMRING_LOADING_KEY";

/// The lines that a child process prints.
const READY: &str = "ready to miss";
const LOADS: &str = "loads: ";

/// Checks that typed values are loaded once too, even if the key holds a value of another type.
fn typed(runtime: &Runtime, clients: &[Client], loading: Loading) -> Result<(), String> {
    runtime.block_on(clients[0].set("of-another-version", r#"{"four":2}"#, 0, 60)).map_err(error_text)?;
    for (key, expected) in [("typed", 1), ("of-another-version", 1), ("typed", 0), ("of-another-version", 0)] {
        let (loads, values) = runtime.block_on(get_typed_everywhere(clients, key, loading));
        println!("client: {key}: {} requests, {loads} loads", values.len());
        if loads != expected || values.iter().any(|value| *value != [4, 2]) {
            return Err(format!("{key}: {loads} loads instead of {expected}, or another value"));
        }
    }
    Ok(())
}

fn check(what: &str, allowed: &[usize], loads: usize, values: Vec<Bytes>, expected: &str) -> Result<(), String> {
    println!("client: {what}: {} requests, {loads} loads", values.len());
    let wrong = values.into_iter().find(|value| value != expected);
    match wrong {
        Some(value) => Err(format!("{what}: {value:?} instead of {expected}")),
        None if !allowed.contains(&loads) => Err(format!("{what}: {loads} loads")),
        None => Ok(()),
    }
}

/// Requests a key from all tasks of all clients, with a loader that yields `value`. Returns the number of loads and
/// each task's result.
async fn get_everywhere(
    clients: &[Client],
    key: &'static str,
    loading: Loading,
    value: &'static str,
) -> (usize, Vec<Bytes>) {
    let get = |client: Client, loads: Arc<AtomicUsize>| async move {
        let load = async || {
            loads.fetch_add(1, Ordering::Relaxed);
            sleep(LOAD).await;
            Ok::<_, !>(value)
        };
        client.get_or_load(key, loading, load).await
    };
    in_all_tasks(clients, get).await
}

/// Like `get_everywhere`, for typed values.
async fn get_typed_everywhere(clients: &[Client], key: &'static str, loading: Loading) -> (usize, Vec<Vec<u32>>) {
    let get = |client: Client, loads: Arc<AtomicUsize>| async move {
        let load = async || {
            loads.fetch_add(1, Ordering::Relaxed);
            sleep(LOAD).await;
            Ok::<_, !>(vec![4, 2])
        };
        client.typed().get_or_load(key, loading, load).await
    };
    in_all_tasks(clients, get).await
}

/// Runs `get` in all tasks of all clients, and returns the number of loads and the results.
async fn in_all_tasks<T: Send + 'static, F: Future<Output = Result<T, !>> + Send + 'static>(
    clients: &[Client],
    get: impl Fn(Client, Arc<AtomicUsize>) -> F,
) -> (usize, Vec<T>) {
    let loads = Arc::new(AtomicUsize::new(0));
    let mut tasks = JoinSet::new();
    for client in clients {
        (0..TASKS_PER_CLIENT).for_each(|_| drop(tasks.spawn(get(client.clone(), Arc::clone(&loads)))));
    }
    let values = tasks.join_all().await.into_iter().map(|result| result.unwrap_or_else(|never| match never {}));
    let values = values.collect();
    (loads.load(Ordering::Relaxed), values)
}
