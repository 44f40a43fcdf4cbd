//! Starts and stops the servers that are compared, and reads their resident memory.

use std::io::{Error, Read, Result, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use memring_launcher::clock::{Deadline, pause};
use memring_launcher::ports::{BENCHMARKS, free_port_in};
use memring_launcher::{KILL_WITH_PARENT, Process};

use crate::protocols::ServerProtocol;

/// A server answers within this time of its start, or never.
const READY_TIME_MAX: Duration = Duration::from_secs(20);

/// Another program may take a port between its choice and its use: then the start is tried again, so often.
pub(crate) const STARTS_MAX: usize = 3;

/// Which command line a binary has.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum ServerKind {
    Memring,
    Memcached,
    /// Valkey, too.
    Redis,
}

/// A server's options other than its ports.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ServerSettings {
    /// MiB that it may keep.
    pub(crate) cap_mib: u64,
    pub(crate) threads: u32,
    pub(crate) connections_max: u32,
    /// The cores that it may run on, as taskset(1) takes them; nothing for wherever the kernel likes.
    pub(crate) cores: Option<&'static str>,
}

impl ServerSettings {
    /// Two threads: as many as the cores that these comparisons are made for.
    pub(crate) fn of_cap(cap_mib: u64) -> Self {
        Self { cap_mib, threads: 2, connections_max: 1024, cores: None }
    }
}

/// A server that is compared: a column of the tables.
#[derive(Clone, Debug)]
pub(crate) struct Contestant {
    pub(crate) kind: ServerKind,
    /// The name and version that the binary prints.
    pub(crate) name: String,
    binary: PathBuf,
}

impl Contestant {
    /// Fails when the binary cannot be run.
    pub(crate) fn new(kind: ServerKind, binary: &Path) -> Result<Self> {
        let failed = |error| Error::other(format!("{}: {error}", binary.display()));
        let output = Command::new(binary).arg("--version").output().map_err(failed)?;
        let version_text = String::from_utf8_lossy(&output.stdout);
        let name = match kind {
            // `Redis server v=7.0.15 sha=…`, or `Valkey server …`
            ServerKind::Redis => version_text.split_once(" server v=").and_then(|(whose, more)| {
                let version = more.split_ascii_whitespace().next()?;
                Some(format!("{whose} {version}"))
            }),
            ServerKind::Memring | ServerKind::Memcached => {
                version_text.lines().next().map(|line| line.trim().to_owned())
            }
        };
        let name = name.unwrap_or_default();
        if !output.status.success() || name.is_empty() {
            return Err(failed(Error::other("does not print its version")));
        }
        Ok(Self { kind, name, binary: binary.to_owned() })
    }

    pub(crate) fn words(&self) -> ServerProtocol {
        if self.kind == ServerKind::Redis { ServerProtocol::Redis } else { ServerProtocol::Memcached }
    }

    pub(crate) fn binary(&self) -> &Path {
        &self.binary
    }

    /// Starts an empty server with the extra options `more`, and waits until it is ready.
    pub(crate) fn start(&self, settings: &ServerSettings, more: &str) -> Result<Server> {
        let mut last = Error::other("never started");
        for _ in 0..STARTS_MAX {
            match self.launch(settings, free_ports(), more).and_then(Server::ready) {
                Ok(server) => return Ok(server),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// A process that may not be ready yet, with ports for clients, peers and administrators, and more options.
    pub(crate) fn launch(&self, settings: &ServerSettings, ports: [u16; 3], more: &str) -> Result<Server> {
        let name = if self.kind == ServerKind::Memring { format!("--name side-{}", ports[0]) } else { String::new() };
        self.launch_with_log(settings, ports, &format!("{name} {more}"), Stdio::null())
    }

    /// Like [`Self::launch`], with a destination for its standard error. `more` must give a memring node its name.
    pub(crate) fn launch_with_log(
        &self,
        settings: &ServerSettings,
        ports: [u16; 3],
        more: &str,
        log: Stdio,
    ) -> Result<Server> {
        let line = format!("{} {} {more}", self.binary.display(), self.command(settings, ports));
        let mut server = spawn(line.split_ascii_whitespace(), settings.cores, ports[0], log)?;
        server.is_redis = self.kind == ServerKind::Redis;
        Ok(server)
    }

    fn command(&self, settings: &ServerSettings, ports: [u16; 3]) -> String {
        let ServerSettings { cap_mib, threads, connections_max, .. } = settings;
        let [port, peers, administrators] = ports;
        match self.kind {
            ServerKind::Memring => format!(
                "serve -p {port} -l 127.0.0.1 -m {cap_mib} -I 1m -t {threads} -c {connections_max} \
                 --peer-port {peers} --admin-port {administrators}"
            ),
            // `-u` counts only for root, whom memcached refuses without.
            ServerKind::Memcached => {
                format!("-p {port} -l 127.0.0.1 -m {cap_mib} -t {threads} -c {connections_max} -U 0 -u root")
            }
            // Nothing is saved within the first months.
            ServerKind::Redis => format!(
                "--port {port} --bind 127.0.0.1 --maxmemory {cap_mib}mb --maxmemory-policy allkeys-lru \
                 --maxclients {connections_max} --save 9999999 1 --appendonly no"
            ),
        }
    }
}

/// Starts a program that listens on a port. It is killed at the latest when the calling thread exits.
pub(crate) fn launch<'a>(words: impl Iterator<Item = &'a str>, cores: Option<&'a str>, port: u16) -> Result<Server> {
    spawn(words, cores, port, Stdio::null())
}

fn spawn<'a>(words: impl Iterator<Item = &'a str>, cores: Option<&'a str>, port: u16, log: Stdio) -> Result<Server> {
    let words: Vec<&str> = cores.iter().flat_map(|cores| ["taskset", "-c", cores]).chain(words).collect();
    let [program, options @ ..] = KILL_WITH_PARENT;
    let mut command = Command::new(program);
    // Servers also take options from the environment.
    command.env_clear().args(options).args(&words);
    let process = Process::spawn(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log))?;
    Ok(Server { process, port, line: words.join(" "), is_redis: false })
}

/// A running server, killed when dropped.
pub(crate) struct Server {
    process: Process,
    port: u16,
    /// The command that started it.
    line: String,
    is_redis: bool,
}

impl Server {
    /// Waits until it does what it is for.
    pub(crate) fn ready(self) -> Result<Self> {
        let deadline = Deadline::after(READY_TIME_MAX);
        while !self.is_ready() {
            if deadline.has_passed() || self.resident_bytes().is_err() {
                return Err(Error::other(format!("did not start: {}", self.line)));
            }
            pause(Duration::from_millis(20));
        }
        Ok(self)
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.0.id()
    }

    pub(crate) fn has_exited(&mut self) -> bool {
        self.process.has_exited()
    }

    pub(crate) fn address(&self) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.port))
    }

    pub(crate) fn connect(&self) -> Result<TcpStream> {
        TcpStream::connect(self.address())
    }

    /// Returns its resident memory (VmRSS) in bytes.
    pub(crate) fn resident_bytes(&self) -> Result<u64> {
        self.process.resident_bytes()
    }

    /// Returns the bytes that a memcached has allocated for items.
    pub(crate) fn slab_bytes(&self) -> Result<u64> {
        self.stat("stats slabs", "total_malloced")
    }

    /// Returns one number from the reply to a `stats` command.
    pub(crate) fn stat(&self, command: &str, name: &str) -> Result<u64> {
        let mut stream = self.connect()?;
        stream.set_read_timeout(Some(READY_TIME_MAX))?;
        stream.write_all(format!("{command}\r\nquit\r\n").as_bytes())?;

        let stats = std::io::read_to_string(stream)?;
        let prefix = format!("STAT {name} ");
        let value = stats.lines().find_map(|line| line.strip_prefix(&prefix)?.parse().ok());
        value.ok_or_else(|| Error::other(format!("`{command}` has no {name}")))
    }

    /// Whether a set is done: a node that has no ring yet answers otherwise.
    fn is_ready(&self) -> bool {
        let probe = || -> Result<bool> {
            let mut stream = self.connect()?;
            stream.set_read_timeout(Some(Duration::from_secs(1)))?;
            if self.is_redis {
                stream.write_all(b"PING stored\r\n")?;
                let mut answer = [0; 12];
                stream.read_exact(&mut answer)?;
                return Ok(answer == *b"$6\r\nstored\r\n");
            }
            stream.write_all(b"set ready 0 0 1\r\n1\r\n")?;
            let mut answer = [0; 8];
            stream.read_exact(&mut answer)?;
            stream.write_all(b"delete ready noreply\r\n")?;
            Ok(answer == *b"STORED\r\n")
        };
        probe().unwrap_or(false)
    }
}

/// Returns free ports for clients, peers and administrators.
pub(crate) fn free_ports() -> [u16; 3] {
    [(); 3].map(|()| free_port_in(BENCHMARKS))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{Contestant, ServerKind, ServerSettings};

    #[test]
    fn a_binary_that_is_not_there_is_named_in_the_error() {
        let error = Contestant::new(ServerKind::Memcached, Path::new("/nowhere/memcached")).expect_err("there is none");
        assert!(error.to_string().starts_with("/nowhere/memcached: "), "{error}");
    }

    #[test]
    fn a_program_that_is_no_server_is_not_taken_for_one_that_started() {
        let contestant =
            Contestant { kind: ServerKind::Memcached, name: "true".to_owned(), binary: Path::new("true").to_owned() };
        let error = contestant.start(&ServerSettings::of_cap(1), "").err().expect("it ended at once");
        assert!(error.to_string().contains("did not start: true -p"), "{error}");
    }
}
