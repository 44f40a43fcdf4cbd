//! A cluster at work moves to TLS node by node, gets other certificates and keys, and moves back. No request may fail but at the
//! node that restarts, and nearly all of the cache must stay.
//!
//! Half of the clients have no TLS, and a port for them. Must not know what certificates say.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use memring_client::{Access, Connection, Limits, Tls};
use memring_protocol::ring::MemberState;
use parking_lot::Mutex;
use tokio::runtime::Runtime;

use super::clock::{now_us, seconds_since, wait_for};
use super::cluster::{NODES, Networking, RealCluster, sees_all_whole};
use super::scenarios::FaultOptions;
use crate::check::evictable::Memory;

/// Values that are there from the start.
const KEYS: usize = 2_000;

/// One of so many requests writes.
const REQUESTS_A_WRITE: usize = 4;

/// Then a client connects anew: there are always some that shake hands.
const REQUESTS_A_CONNECTION: usize = 25;

/// How long a client waits after a request: what is looked at is not speed.
const RESTS_FOR: Duration = Duration::from_millis(2);

/// How long a node may take until all see each other whole.
const WHOLE_WITHIN: Duration = Duration::from_secs(60);

/// From the port without TLS to the one with it.
const SECURE_PORT: u16 = 3;

/// With free memory, so many of a hundred reads find what was stored.
const HITS_PERCENT: u64 = 99;

/// What a node's clients can have of it now.
const DOWN: u8 = 0;
const OPEN: u8 = 1;
const SECURE: u8 = 2;

/// How a node talks to others.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Links {
    Plain,
    /// With TLS to those who have it.
    Either,
    Secure,
}

/// What clients see, and what they may.
#[derive(Default)]
struct MigrationLoad {
    nodes: [AtomicU8; NODES],
    is_over: AtomicBool,
    hits: AtomicU64,
    misses: AtomicU64,
    writes: AtomicU64,
    failures: Mutex<Vec<String>>,
}

/// Moves a cluster of this program, or of another release, to TLS and back.
pub fn securing(options: &FaultOptions) -> Result<(), String> {
    let logs = options.logs.join("tls");
    let plain = options.older.as_ref().map_or(&options.binary, |(older, _)| older);
    let mut cluster = RealCluster::new([plain; NODES], Networking::Loopback, &[], &logs, &mut options.random("tls"))?;
    let dir = logs.join("certificates");
    memring(options, &["certs", "create", &dir.to_string_lossy(), "--node", "n1", "--node", "n2", "--node", "n3"])?;
    options.start(&mut cluster)?;
    let tls = Tls::with_ca(dir.join("ca.crt")).map_err(|error| error.to_string())?;
    let (runtime, work) = (runtime()?, MigrationLoad::default());
    runtime.block_on(fill(cluster.nodes[0].client)).map_err(|error| format!("filling: {error}"))?;
    work.nodes.iter().for_each(|node| node.store(OPEN, Ordering::Relaxed));
    let nodes = cluster.clients();
    let summary = std::thread::scope(|scope| {
        let clients = scope.spawn(|| runtime.block_on(work.run_clients(&nodes, &tls)));
        let links = [Links::Plain; NODES];
        let mut moves = Moves { options, plain, dir: &dir, cluster: &mut cluster, links, work: &work };
        let summary = moves.there_and_back();
        work.is_over.store(true, Ordering::Relaxed);
        clients.join().expect("no client panics");
        summary
    })?;
    let [hits, misses, writes] = [&work.hits, &work.misses, &work.writes].map(|count| count.load(Ordering::Relaxed));
    let (reads, failures) = (hits + misses, work.failures.into_inner());
    let rate = hits as f64 * 100.0 / reads as f64;
    println!(
        "tls: {summary}; {reads} reads, hit rate {rate:.2} %, {writes} writes, {} failed elsewhere",
        failures.len()
    );
    if !failures.is_empty() {
        return Err(format!(
            "requests failed at nodes that did not restart, as {}; logs: {}",
            failures[0],
            logs.display()
        ));
    }
    if options.memory == Memory::Free && hits * 100 < reads * HITS_PERCENT {
        Err(format!("{misses} of {reads} reads were misses"))
    } else {
        Ok(())
    }
}

struct Moves<'a> {
    options: &'a FaultOptions,
    /// The program without TLS.
    plain: &'a str,
    dir: &'a Path,
    cluster: &'a mut RealCluster,
    links: [Links; NODES],
    work: &'a MigrationLoad,
}

impl Moves<'_> {
    fn there_and_back(&mut self) -> Result<String, String> {
        let begin_us = now_us();
        self.restart_all(Links::Either)?;
        self.restart_all(Links::Secure)?;
        let there = seconds_since(begin_us);
        let begin_us = now_us();
        self.rotate()?;
        let rotated = seconds_since(begin_us);
        let begin_us = now_us();
        self.restart_all(Links::Either)?;
        self.restart_all(Links::Plain)?;
        let back = seconds_since(begin_us);
        Ok(format!(
            "moved to TLS in {there:.0} s, rotated certificates and keys in {rotated:.0} s, back in {back:.0} s"
        ))
    }

    fn restart_all(&mut self, links: Links) -> Result<(), String> {
        (0..NODES).try_for_each(|number| self.restart(number, links))
    }

    fn restart(&mut self, number: usize, links: Links) -> Result<(), String> {
        self.work.nodes[number].store(DOWN, Ordering::Relaxed);
        let (from, to) = match links {
            Links::Plain => (self.options.binary.as_str(), self.plain),
            _ => (self.plain, self.options.binary.as_str()),
        };
        let args = self.args(number, links);
        let node = &mut self.cluster.nodes[number];
        node.stop()?;
        if !node.runs(to) {
            node.run_program(from, to);
        }
        node.set_overrides(args);
        node.start()?;
        self.links[number] = links;
        wait_for(WHOLE_WITHIN, || {
            self.cluster.nodes.iter().zip(self.links).try_for_each(|(node, links)| match links {
                Links::Plain => sees_all_whole(node, NODES),
                _ => has_whole_ring(node.client),
            })
        })?;
        let can = if links == Links::Plain { OPEN } else { SECURE };
        self.work.nodes[number].store(can, Ordering::Relaxed);
        Ok(())
    }

    fn args(&self, number: usize, links: Links) -> Vec<String> {
        if links == Links::Plain {
            return Vec::new();
        }
        let node = &self.cluster.nodes[number];
        let file = |name: &str| self.dir.join(name).to_string_lossy().into_owned();
        let (host, port) = (node.client.ip(), node.client.port() + SECURE_PORT);
        let mut args = vec!["--listen".to_owned(), format!("{host}:{port},notls:{host}")];
        for (option, value) in [
            ("--tls-cert", file(&format!("{}.crt", node.name))),
            ("--tls-key", file(&format!("{}.key", node.name))),
            ("--tls-ca", file("ca.crt")),
            ("--gossip-keys", file("gossip.keys")),
        ] {
            args.extend([option.to_owned(), value]);
        }
        if links == Links::Either {
            args.push("--allow-plain-peers".to_owned());
        }
        args
    }

    /// By the command that operators have.
    fn rotate(&self) -> Result<(), String> {
        let node = self.cluster.nodes[0].client;
        let server = SocketAddr::new(node.ip(), node.port() + SECURE_PORT).to_string();
        memring(self.options, &["certs", "rotate", &self.dir.to_string_lossy(), "--server", &server])
    }
}

fn memring(options: &FaultOptions, args: &[&str]) -> Result<(), String> {
    let done = Command::new(&options.binary).args(args).output().map_err(|error| error.to_string())?;
    let why = String::from_utf8_lossy(&done.stderr);
    if done.status.success() { Ok(()) } else { Err(format!("memring {}: {}", args.join(" "), why.trim())) }
}

fn runtime() -> Result<Runtime, String> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| error.to_string())
}

async fn connect(to: SocketAddr, access: &Access) -> Result<Connection, memring_client::Error> {
    Connection::open_by(&to.to_string(), Limits::default(), access).await
}

/// The same by the client port, which needs no TLS here.
fn has_whole_ring(node: SocketAddr) -> Result<(), String> {
    let reply = runtime()?.block_on(async { connect(node, &Access::default()).await?.ring().await });
    let ring = reply.map_err(|error| format!("{node}: {error}"))?.ok_or_else(|| format!("{node} has no ring"))?;
    let healthy =
        ring.members.iter().filter(|one| one.state == MemberState::Alive && one.synced_permille == 1000).count();
    if healthy == NODES { Ok(()) } else { Err(format!("{node} sees {healthy} nodes whole")) }
}

fn key(number: usize) -> String {
    format!("kept-{number}")
}

fn value(number: usize) -> String {
    format!("value of {number}, ").repeat(8)
}

async fn fill(node: SocketAddr) -> Result<(), memring_client::Error> {
    let mut connection = connect(node, &Access::default()).await?;
    for number in 0..KEYS {
        connection.set(key(number).as_bytes(), value(number).as_bytes(), 0, 0).await?;
    }
    Ok(())
}

impl MigrationLoad {
    /// A client with and one without TLS at each node, until it is over.
    async fn run_clients(&self, nodes: &[SocketAddr], tls: &Tls) {
        let [one, two, three] = [0, 1, 2].map(|node| async move {
            let open = self.client(node, OPEN, nodes[node], Access::default());
            let secure = SocketAddr::new(nodes[node].ip(), nodes[node].port() + SECURE_PORT);
            tokio::join!(open, self.client(node, SECURE, secure, Access::default().tls(tls.clone())));
        });
        tokio::join!(one, two, three);
    }

    async fn client(&self, node: usize, needs: u8, at: SocketAddr, access: Access) {
        let mut number = node;
        let can = || self.nodes[node].load(Ordering::Relaxed) >= needs;
        while !self.is_over.load(Ordering::Relaxed) {
            if can()
                && let Err(error) = self.talk(at, &access, &mut number, &can).await
                && can()
            {
                self.failures.lock().push(format!("n{} at {at}: {error}", node + 1));
            }
            tokio::time::sleep(RESTS_FOR).await;
        }
    }

    /// Some requests on a connection of their own.
    async fn talk(
        &self,
        at: SocketAddr,
        access: &Access,
        number: &mut usize,
        can: impl Fn() -> bool,
    ) -> Result<(), memring_client::Error> {
        let mut connection = connect(at, access).await?;
        for _ in 0..REQUESTS_A_CONNECTION {
            if !can() {
                break;
            }
            *number += 1;
            // Every key comes, in an order without a pattern.
            let (key, value) = (key(*number * 7919 % KEYS), value(*number * 7919 % KEYS));
            if number.is_multiple_of(REQUESTS_A_WRITE) {
                connection.set(key.as_bytes(), value.as_bytes(), 0, 0).await?;
                self.writes.fetch_add(1, Ordering::Relaxed);
            } else {
                let found = connection.get(key.as_bytes()).await?;
                assert!(found.as_ref().is_none_or(|found| found.bytes == value), "{key} has another value");
                let count = if found.is_some() { &self.hits } else { &self.misses };
                count.fetch_add(1, Ordering::Relaxed);
            }
            tokio::time::sleep(RESTS_FOR).await;
        }
        Ok(())
    }
}
