//! Runs the `memring` binary in tests: as a command, or as a node that is killed when its test ends.

use std::io::{BufRead, BufReader, Lines};
use std::path::{Path, PathBuf};
use std::process::{ChildStderr, Command, Output, Stdio};
use std::time::Duration;

pub(crate) use memring_launcher::Process;
use memring_launcher::clock::{Deadline, pause};
use memring_launcher::http_get;
use memring_launcher::ports::{CHILD_PROCESSES, free_port_in};

/// Returns a command for the binary, without the environment variables that would configure it.
pub(crate) fn memring(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_memring"));
    command.args(arguments);
    let is_config =
        |name: &str| ["MEMRING_", "POD_", "KUBERNETES_", "OTEL_"].iter().any(|prefix| name.starts_with(prefix));
    for (name, _) in std::env::vars_os().filter(|(name, _)| is_config(&name.to_string_lossy())) {
        command.env_remove(name);
    }
    command
}

/// Returns a command for a node on free ports, with these further arguments.
pub(crate) fn serve_command(arguments: &[&str]) -> Command {
    memring(&[&["serve", "--port", "0", "--peer-port", "0", "--admin-port", "0"], arguments].concat())
}

/// Gives a wrapper the environment of the command that it runs.
pub(crate) fn copy_environment(command: &Command, wrapper: &mut Command) {
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => wrapper.env(name, value),
            None => wrapper.env_remove(name),
        };
    }
}

/// Runs a command and returns its exit code, standard output and standard error.
pub(crate) fn capture(command: &mut Command) -> (Option<i32>, String, String) {
    let Output { status, stdout, stderr } = command.output().expect("it runs");
    (status.code(), text(&stdout).to_owned(), text(&stderr).to_owned())
}

pub(crate) fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).expect("text")
}

pub(crate) fn object(json: &str) -> serde_json::Value {
    serde_json::from_str(json).unwrap_or_else(|error| panic!("{error}: {json}"))
}

/// Returns a path in the target directory that no other test process uses.
pub(crate) fn scratch_path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}-{}", std::process::id()))
}

pub(crate) fn empty_folder(name: &str) -> PathBuf {
    let folder = scratch_path(name);
    let _ = std::fs::remove_dir_all(&folder);
    std::fs::create_dir_all(&folder).expect("a folder");
    folder
}

pub(crate) fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime")
}

/// How long a test waits for what takes moments.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Polls until there is a result, and panics on timeout.
pub(crate) fn eventually<T>(what: &str, poll: impl Fn() -> Option<T>) -> T {
    let deadline = Deadline::after(TIMEOUT);
    loop {
        if let Some(answer) = poll() {
            return answer;
        }
        assert!(!deadline.has_passed(), "not within {TIMEOUT:?}: {what}");
        pause(Duration::from_millis(2));
    }
}

/// A port that nobody listens on.
pub(crate) fn unused_port() -> u16 {
    free_port_in(CHILD_PROCESSES)
}

/// An address where nobody listens for now.
pub(crate) fn nobody() -> String {
    format!("127.0.0.1:{}", unused_port())
}

pub(crate) fn signal(name: &str, process: u32) {
    memring_launcher::signal(name, process).expect("the process can be signalled");
}

/// Wraps a command so that its soft limit of open files is `files`. The hard limit stays.
pub(crate) fn with_few_files(command: &Command, files: u32) -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("ulimit -Sn {files}; exec \"$0\" \"$@\"")]).arg(command.get_program());
    shell.args(command.get_args());
    copy_environment(command, &mut shell);
    shell
}

/// Returns the address that follows `label` in the line that a node logs when it starts to listen.
pub(crate) fn address_after<'a>(line: &'a str, label: &str) -> &'a str {
    let rest = line.split_once(label).unwrap_or_else(|| panic!("no {label:?} in {line}")).1;
    rest.split([',', ' ']).next().expect("an address")
}

/// A node that ends with the test.
pub(crate) struct Node {
    pub(crate) process: Process,
    /// Its client port.
    pub(crate) address: String,
    pub(crate) peers: String,
    /// The peer address that it advertises.
    pub(crate) advertised: String,
    pub(crate) admin: String,
    /// What it says next. Open for as long as the node runs.
    pub(crate) log: Lines<BufReader<ChildStderr>>,
}

impl Node {
    /// On free ports, with these arguments besides.
    pub(crate) fn start(arguments: &[&str]) -> Self {
        Self::start_at("0", arguments)
    }

    /// The same, with this port for other nodes.
    pub(crate) fn start_at(peer_port: &str, arguments: &[&str]) -> Self {
        let mut serve = memring(&["serve", "--port", "0", "--peer-port", peer_port, "--admin-port", "0"]);
        serve.args(arguments);
        Self::run(&mut serve)
    }

    pub(crate) fn run(serve: &mut Command) -> Self {
        let mut process = Process::start(serve.stderr(Stdio::piped()));
        let mut log = BufReader::new(process.0.stderr.take().expect("piped")).lines();
        let mut lines = log.by_ref().map(|line| line.expect("text"));
        let hello = lines.find(|line| line.contains("clients on ")).expect("it listens");
        let after = |label: &str| address_after(&hello, label).to_owned();
        let (peers, admin, advertised) = (after("peers on "), after("admin on "), after("advertised as "));
        let admin = admin.split_once("://").expect("a scheme").1.to_owned();
        // A Unix socket keeps its word, by which commands know it.
        let clients = after("clients on ");
        let address = clients.trim_start_matches("tcp:").trim_start_matches("tcp6:").to_owned();
        Self { process, address, peers, advertised: advertised.trim_end_matches(')').to_owned(), admin, log }
    }

    pub(crate) fn alone() -> Self {
        Self::start(&["--replicas", "1"])
    }

    /// Two that keep two copies, and both hold their share.
    pub(crate) fn pair(names: [&str; 2]) -> [Self; 2] {
        let first = Self::start(&["--replicas", "2", "--name", names[0]]);
        let second = Self::start(&["--replicas", "2", "--name", names[1], "--join", &first.peers]);
        eventually("both hold their share", || (second.is_synced() && first.members() == 2).then_some(()));
        [first, second]
    }

    /// What its admin port says.
    pub(crate) fn get(&self, path: &str) -> String {
        http_get(self.admin.parse().expect("an address"), path, TIMEOUT).expect("the admin port answers")
    }

    /// Whether the startup probe passes: the node holds its share of the data.
    pub(crate) fn is_synced(&self) -> bool {
        self.get("/startupz").starts_with("HTTP/1.0 200")
    }

    pub(crate) fn members(&self) -> usize {
        self.get("/api/cluster").matches(r#""name":"#).count()
    }
}
