//! The servers that are compared, and their command lines.

use std::io::{Error, Result};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use memring_launcher::{Client, Cluster, KILL_WITH_PARENT, Node};

use crate::protocols::ServerProtocol;

/// A node that takes longer for a probe counts as not ready.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(1);

/// In the hit ratios of one node, memring and memcached are followed by memring with `--eviction adaptive`.
pub(crate) const EXPLICIT_ADAPTIVE_COLUMN: usize = 2;

/// The next column has the adaptive eviction that cold replicas imply.
pub(crate) const IMPLIED_ADAPTIVE_COLUMN: usize = 3;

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
    /// The limit for an item.
    pub(crate) item_mib: usize,
    pub(crate) threads: u32,
    pub(crate) connections_max: u32,
    /// The cores that it may run on, as taskset(1) takes them; nothing for wherever the kernel likes.
    pub(crate) cores: Option<&'static str>,
}

impl ServerSettings {
    /// Two threads: as many as the cores that these comparisons are made for.
    pub(crate) fn of_cap(cap_mib: u64) -> Self {
        Self { cap_mib, item_mib: 1, threads: 2, connections_max: 1024, cores: None }
    }
}

/// A server that is compared: a column of the tables.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Contestant {
    pub(crate) kind: ServerKind,
    /// The name and version that the binary prints.
    pub(crate) name: String,
    binary: String,
    /// The options that distinguish it from another column with the same binary.
    options: &'static str,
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
        Ok(Self { kind, name, binary: binary.display().to_string(), options: "" })
    }

    /// Returns this memring with all keys declared replaceable.
    pub(crate) fn with_explicit_adaptive_eviction(&self) -> Self {
        Self { name: "explicit adaptive".to_owned(), options: "--eviction adaptive", ..self.clone() }
    }

    /// Returns this memring with the adaptive eviction that cold replicas imply, which also notices missing refills.
    pub(crate) fn with_implied_adaptive_eviction(&self) -> Self {
        Self { name: "implied adaptive".to_owned(), options: "--cold-replicas 1", ..self.clone() }
    }

    pub(crate) fn words(&self) -> ServerProtocol {
        if self.kind == ServerKind::Redis { ServerProtocol::Redis } else { ServerProtocol::Memcached }
    }

    pub(crate) fn binary(&self) -> &str {
        &self.binary
    }

    /// Starts an empty server with the extra options `more`, and waits until it is ready.
    pub(crate) fn start(&self, settings: &ServerSettings, more: &str) -> Result<Node> {
        start_ready(self.prepare("side", settings, more), self.words())
    }

    /// Starts memring nodes, and waits until each holds its share. `more` gives the extra options of a node by its index.
    pub(crate) fn start_cluster(
        &self,
        settings: &ServerSettings,
        nodes: usize,
        more: &dyn Fn(usize) -> String,
    ) -> Result<Cluster> {
        // With the same names, each run puts the same keys on a node.
        let prepare = |node| self.prepare(&format!("side-{node}"), settings, &more(node));

        let mut cluster = Cluster::new((0..nodes).map(prepare))?;
        cluster.start()?;
        Ok(cluster)
    }

    /// Returns a server with the extra options `more`. It is not started.
    pub(crate) fn prepare(&self, name: &str, settings: &ServerSettings, more: &str) -> Node {
        let ServerSettings { cap_mib, item_mib, threads, connections_max, cores } = settings;
        let limits = format!("-m {cap_mib} -I {item_mib}m -t {threads} -c {connections_max}");

        let (mut node, options) = match self.kind {
            ServerKind::Memring => {
                (Node::memring(&self.binary, name), format!("-l 127.0.0.1 --advertise 127.0.0.1 {limits}"))
            }
            ServerKind::Memcached => (Node::memcached(&self.binary, name), limits),
            // Nothing is saved within the first months.
            ServerKind::Redis => (
                Node::other(&self.binary, name, |[port, ..]| format!("--port {port} --bind 127.0.0.1")),
                format!(
                    "--maxmemory {cap_mib}mb --maxmemory-policy allkeys-lru --maxclients {connections_max} \
                     --save 9999999 1 --appendonly no"
                ),
            ),
        };

        node.admin_timeout = ADMIN_TIMEOUT;
        node.add_options([options.as_str(), self.options, more].into_iter().flat_map(str::split_ascii_whitespace));
        confine(&mut node, *cores);
        node
    }
}

/// Keeps a server on these cores, and has it killed at the latest when the thread that starts it exits.
pub(crate) fn confine(node: &mut Node, cores: Option<&str>) {
    if let Some(cores) = cores {
        node.wrap(["taskset", "-c", cores]);
    }
    node.wrap(KILL_WITH_PARENT);
}

/// Starts a server, and waits until it does what it is for.
pub(crate) fn start_ready(mut node: Node, protocol: ServerProtocol) -> Result<Node> {
    node.start()?;
    node.wait_until(|node| probe(&mut node.connect()?, protocol).map_err(|error| node.error(error)))?;
    Ok(node)
}

/// Returns the bytes that a memcached has allocated for items.
pub(crate) fn slab_bytes(memcached: &Node) -> Result<u64> {
    Ok(memcached.stat("stats slabs", "total_malloced")?)
}

/// A node that has no ring yet refuses a set.
fn probe(client: &mut Client, protocol: ServerProtocol) -> Result<()> {
    let (request, expected) = match protocol {
        ServerProtocol::Redis => ("PING\r\n", "+PONG"),
        ServerProtocol::Memcached => ("set ready 0 0 1\r\n1\r\ndelete ready noreply\r\n", "STORED"),
    };

    client.try_send(request)?;
    match client.try_line()? {
        line if line == expected.as_bytes() => Ok(()),
        line => Err(Error::other(format!("it answers {}", line.escape_ascii()))),
    }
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
            Contestant { kind: ServerKind::Memcached, name: "true".to_owned(), binary: "true".to_owned(), options: "" };
        let error = contestant.start(&ServerSettings::of_cap(1), "").expect_err("it ended at once");
        assert!(error.to_string().contains("has exited: setpriv --pdeathsig=KILL -- true -l"), "{error}");
    }
}
