//! One server process, which tests start, kill, freeze and restart.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use memring_launcher::clock::wait_for;
use memring_launcher::ports::{CHILD_PROCESSES, free_port_in};
use memring_launcher::{Process, http_get, signal};

use super::wire::Wire;

/// How long an HTTP request to a node may take.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a node may take to exit after SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(90);

/// How long memcached may take to listen.
const MEMCACHED_START_TIMEOUT: Duration = Duration::from_secs(10);

/// A server process and its addresses.
#[derive(Debug)]
pub struct NodeProcess {
    /// Its name on the ring.
    pub name: String,
    /// Its client address.
    pub client: SocketAddr,
    admin: SocketAddr,
    /// The command line, program first.
    command: Vec<String>,
    /// Options that are added to the command line, replacing those of the same name.
    overrides: Vec<String>,
    log: PathBuf,
    process: Option<Process>,
}

impl NodeProcess {
    /// A node that is not running yet.
    pub fn new(name: String, client: SocketAddr, admin: SocketAddr, command: Vec<String>, logs: &Path) -> Self {
        let log = logs.join(format!("{name}.log"));
        Self { name, client, admin, command, overrides: Vec::new(), log, process: None }
    }

    /// Starts this many memcached servers on loopback, and waits until they answer.
    pub fn start_memcached(program: &str, count: usize, logs: &Path) -> Result<Vec<Self>, String> {
        std::fs::create_dir_all(logs).map_err(|error| format!("{}: {error}", logs.display()))?;

        let start = |number| {
            let port = free_port_in(CHILD_PROCESSES);
            let address = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port);
            // With several threads, a read beside an `incr` can pair the old number with the new cas token.
            let args = [program, "-t", "1", "-p", &port.to_string(), "-U", "0", "-l", "127.0.0.1", "-u", "root"]
                .map(str::to_owned);

            let mut server = Self::new(format!("memcached-{number}"), address, address, args.to_vec(), logs);
            server.start()?;
            wait_for(MEMCACHED_START_TIMEOUT, || server.stats())?;
            Ok(server)
        };
        (0..count).map(start).collect()
    }

    /// Starts the process. It is killed at the latest when the calling thread exits.
    pub fn start(&mut self) -> Result<(), String> {
        let describe = |error: std::io::Error| format!("{}: {error}", self.command.join(" "));
        let log = OpenOptions::new().create(true).append(true).open(&self.log).map_err(describe)?;
        let mut command = Command::new(&self.command[0]);
        let mut args = self.command[1..].iter();
        while let Some(word) = args.next() {
            if word.starts_with("--") && self.overrides.contains(word) {
                args.next();
            } else {
                command.arg(word);
            }
        }
        command.args(&self.overrides).stdin(Stdio::null());
        command.stdout(log.try_clone().map_err(describe)?).stderr(log);
        self.process = Some(Process::spawn(&mut command).map_err(describe)?);
        Ok(())
    }

    /// Sends SIGKILL and waits for the process.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Sends SIGTERM and waits until the process exits. The timeout exceeds the time that a node may wait for its
    /// peers.
    pub fn stop(&mut self) -> Result<(), String> {
        self.signal("TERM")?;
        let stopped =
            wait_for(STOP_TIMEOUT, || if self.has_exited() { Ok(()) } else { Err("has not stopped".to_owned()) });
        stopped.map_err(|why| format!("{} {why}", self.name))?;
        self.process = None;
        Ok(())
    }

    /// Replaces the program `from` by `to`, from the next start on.
    pub fn replace_program(&mut self, from: &str, to: &str) {
        let program = self.command.iter_mut().find(|word| *word == from).expect("it runs the program that is replaced");
        to.clone_into(program);
    }

    /// Whether it is started with this program.
    pub fn runs(&self, program: &str) -> bool {
        self.command.iter().any(|word| word == program)
    }

    /// Sets options that are added from the next start on, replacing those of the same name.
    pub fn set_overrides(&mut self, overrides: Vec<String>) {
        self.overrides = overrides;
    }

    /// Adds options to the command line of all later starts.
    pub fn add_options(&mut self, options: impl IntoIterator<Item = String>) {
        self.command.extend(options);
    }

    /// Sends SIGTERM without waiting.
    pub fn terminate(&self) -> Result<(), String> {
        self.signal("TERM")
    }

    /// Sends SIGSTOP. The process does nothing until [`Self::resume`].
    pub fn freeze(&self) -> Result<(), String> {
        self.signal("STOP")
    }

    /// Sends SIGCONT.
    pub fn resume(&self) -> Result<(), String> {
        self.signal("CONT")
    }

    fn signal(&self, name: &str) -> Result<(), String> {
        signal(name, self.process.as_ref().ok_or("is not running")?.0.id()).map_err(|error| error.to_string())
    }

    /// Whether the process was started and has exited since.
    pub fn has_exited(&mut self) -> bool {
        self.process.as_mut().is_some_and(Process::has_exited)
    }

    /// Resident memory, in bytes; 0 if it is not running.
    pub fn resident_bytes(&self) -> u64 {
        self.process.as_ref().and_then(|process| process.resident_bytes().ok()).unwrap_or(0)
    }

    /// Sends a GET to the admin port and returns the status and the body.
    pub fn admin(&self, path: &str) -> Result<(u16, String), String> {
        let describe = |error: std::io::Error| format!("{} {path}: {error}", self.name);
        let answer = http_get(self.admin, path, ADMIN_TIMEOUT).map_err(describe)?;
        let (head, body) = answer.split_once("\r\n\r\n").ok_or_else(|| format!("{} {path}: no answer", self.name))?;
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
        Ok((status.ok_or_else(|| format!("{} {path}: {head}", self.name))?, body.to_owned()))
    }

    /// Returns the numeric values of `stats`.
    pub fn stats(&self) -> Result<BTreeMap<String, u64>, String> {
        let describe = |error: std::io::Error| format!("{} stats: {error}", self.name);
        let lines = Wire::connect(self.client).and_then(|mut conn| conn.lines("stats")).map_err(describe)?;
        let number = |line: &String| {
            let (name, value) = line.strip_prefix("STAT ")?.split_once(' ')?;
            Some((name.to_owned(), value.parse().ok()?))
        };
        Ok(lines.iter().filter_map(number).collect())
    }
}
