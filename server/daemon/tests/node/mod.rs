//! One node in this process, on free ports.
//!
//! A node exits when it is stopped, or with the process.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::ExitCode;
use std::thread::JoinHandle;
use std::time::Duration;

use memring_daemon::config::{Accounts, AuthFile, Config, IoBackend};
use memring_engine::state::Settings;
pub(crate) use memring_launcher::Client;
use memring_launcher::ports::{IN_PROCESS, free_port_in};

/// Longer than any answer takes on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Looks in a row, a pause apart, after which something is taken not to happen.
const LOOKS_MAX: usize = 3000;

pub(crate) struct OneNode {
    pub(crate) config: Config,
    thread: JoinHandle<ExitCode>,
}

/// Returns the default configuration with a change to the engine's settings.
pub(crate) fn config_with(change: impl FnOnce(&mut Settings)) -> Config {
    let mut config = Config::default();
    change(&mut config.engine);
    config
}

/// How all nodes wait in this run of the tests, if `MEMRING_IO` says so.
fn forced_io() -> Option<IoBackend> {
    match std::env::var_os("MEMRING_IO")?.to_str()? {
        "auto" => Some(IoBackend::Auto),
        "epoll" => Some(IoBackend::Epoll),
        "uring" => Some(IoBackend::Uring),
        _ => None,
    }
}

impl OneNode {
    pub(crate) fn start(config: Config) -> Self {
        let node = Self::start_unready(config);
        until(|| node.http("GET", "/readyz").starts_with("HTTP/1.1 200"));
        node
    }

    /// Starts a node whose auth file has these lines.
    pub(crate) fn with_users(users: &str, config: Config) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("users").to_string_lossy().into_owned();
        std::fs::write(&path, users).expect("written");
        let accounts = Accounts::read(&path).expect("legal");
        Self::start(Config { auth_file: Some(AuthFile { path, accounts }), ..config })
    }

    /// One whose admin port answers, whatever it says.
    pub(crate) fn start_unready(config: Config) -> Self {
        let config = Config {
            port: free_port(),
            peer_port: free_port(),
            admin_port: free_port(),
            name: config.name.clone().or_else(|| Some("n1".to_owned().try_into().expect("legal"))),
            threads: config.threads.or(Some(2)),
            io: forced_io().unwrap_or(config.io),
            ..config
        };
        let node_config = config.clone();
        let thread = std::thread::Builder::new().spawn(move || memring_daemon::serve(&node_config)).expect("a thread");
        let node = Self { config, thread };
        while TcpStream::connect(node.admin()).is_err() {
            assert!(!node.thread.is_finished(), "the node has ended");
            pause();
        }
        node
    }

    pub(crate) fn connect(&self) -> Client {
        connect("127.0.0.1", self.config.port)
    }

    pub(crate) fn http(&self, method: &str, path: &str) -> String {
        self.http_with(method, path, "")
    }

    /// With more lines in its head.
    pub(crate) fn http_with(&self, method: &str, path: &str, more: &str) -> String {
        let (host, port) = self.admin();
        connect(host, port)
            .until_closed(format!("{method} {path} HTTP/1.1\r\nHost: n1\r\nConnection: close\r\n{more}\r\n"))
    }

    pub(crate) fn until_ended(self) {
        until(|| self.thread.is_finished());
        drop(self.thread.join());
    }

    fn admin(&self) -> (&str, u16) {
        (self.config.peer_host(), self.config.admin_port)
    }
}

pub(crate) fn connect(host: &str, port: u16) -> Client {
    Client::open((host, port)).with_timeout(TIMEOUT)
}

/// Returns the lines of a `stats` reply in their order, without `STAT`.
pub(crate) fn stat_lines(client: &mut Client<impl Read + Write>, request: &str) -> Vec<String> {
    client.until_end(request).lines().filter_map(|line| line.strip_prefix("STAT ").map(str::to_owned)).collect()
}

/// A port that no other test of this process gets.
pub(crate) fn free_port() -> u16 {
    free_port_in(IN_PROCESS)
}

/// Polls for a condition that has no notification.
pub(crate) fn until(mut happened: impl FnMut() -> bool) {
    for _ in 0..LOOKS_MAX {
        if happened() {
            return;
        }
        pause();
    }
    panic!("it does not happen");
}

#[expect(clippy::disallowed_methods, reason = "waits for a real process's port")]
pub(crate) fn pause() {
    std::thread::sleep(Duration::from_millis(20));
}
