//! The running processes of one [`Setup`], which can be killed and restarted one at a time.

use std::io::{Error, Result};
use std::time::Duration;

use memring_launcher::clock::wait_for;
use memring_launcher::signal;

use super::clients::Routing;
use super::{ClusterSize, Comparison, Setup};
use crate::protocols::ServerProtocol;
use crate::ring::Ring;
use crate::servers::{Contestant, Server, ServerSettings};
use crate::wire::Client;

/// A killed node counts as failed within this time, or the run is given up.
const DETECTION_TIME_MAX: Duration = Duration::from_secs(30);

/// So many keys that a proxy sends some of them to each server.
const PROBE_KEYS: usize = 100;

/// Killed when dropped.
pub(super) enum Cluster {
    Memring(Ring),
    Memcached { contestant: Contestant, settings: ServerSettings, servers: Vec<Server>, proxy: Option<Server> },
}

impl Cluster {
    /// `more` gives the extra options of a memring node by its index.
    pub(super) fn start(
        comparison: &Comparison,
        setup: Setup,
        size: ClusterSize,
        more: &dyn Fn(usize) -> String,
    ) -> Result<Self> {
        let settings = size.node_settings();
        if setup.is_memring() {
            let cold = if setup == Setup::Cold { "--cold-replicas 1" } else { "" };
            let options = |node| format!("{cold} {}", more(node));
            return Ring::start(comparison.memring, &settings, size.nodes, &options).map(Self::Memring);
        }

        let contestant = comparison.memcached.clone();
        let servers = (0..size.nodes).map(|_| contestant.start(&settings, "")).collect::<Result<Vec<_>>>()?;
        let proxy = match (setup, comparison.proxy) {
            (Setup::Twemproxy, Some(proxy)) => Some(proxy.start(&servers, settings.cores, "")?),
            (Setup::Twemproxy, None) => return Err(Error::other("name twemproxy's program by --nutcracker")),
            _ => None,
        };
        Ok(Self::Memcached { contestant, settings, servers, proxy })
    }

    /// The servers that hold items.
    pub(super) fn nodes(&self) -> &[Server] {
        match self {
            Self::Memring(ring) => ring.servers(),
            Self::Memcached { servers, .. } => servers,
        }
    }

    pub(super) fn proxy(&self) -> Option<&Server> {
        match self {
            Self::Memring(_) => None,
            Self::Memcached { proxy, .. } => proxy.as_ref(),
        }
    }

    /// The servers that clients connect to.
    pub(super) fn endpoints(&self) -> &[Server] {
        self.proxy().map_or(self.nodes(), std::slice::from_ref)
    }

    pub(super) fn routing(&self) -> Routing {
        if matches!(self, Self::Memcached { proxy: None, .. }) { Routing::ByKey } else { Routing::RoundRobin }
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        self.nodes().iter().chain(self.proxy()).map(Server::pid).collect()
    }

    pub(super) fn client_ports(&self) -> Vec<u16> {
        ports_of(self.endpoints())
    }

    /// The ports on which the cluster's processes accept connections from each other.
    pub(super) fn internal_ports(&self) -> Vec<u16> {
        match self {
            Self::Memring(ring) => ring.peer_ports(),
            Self::Memcached { proxy: Some(_), servers, .. } => ports_of(servers),
            Self::Memcached { proxy: None, .. } => Vec::new(),
        }
    }

    /// Kills the first node, and waits until the others or the proxy have noticed.
    pub(super) fn kill_first(&mut self) -> Result<()> {
        signal("KILL", self.nodes()[0].pid())?;

        // Without a limit on the rate, all counted requests would fall into the seconds before the failure is detected.
        let noticed = || {
            let is_noticed = self.has_exited(0) && self.avoids_first();
            is_noticed.then_some(()).ok_or_else(|| "the kill is not noticed".to_owned())
        };
        wait_for(DETECTION_TIME_MAX, noticed).map_err(Error::other)
    }

    pub(super) fn has_exited(&mut self, node: usize) -> bool {
        match self {
            Self::Memring(ring) => ring.has_exited(node),
            Self::Memcached { servers, .. } => servers[node].has_exited(),
        }
    }

    /// Starts a node that has exited, and does not wait for it.
    pub(super) fn relaunch(&mut self, node: usize) -> Result<()> {
        match self {
            Self::Memring(ring) => ring.relaunch(node),
            Self::Memcached { contestant, settings, servers, .. } => {
                let port = servers[node].address().port();
                servers[node] = contestant.launch(settings, [port, 0, 0], "")?;
                Ok(())
            }
        }
    }

    /// Whether a load balancer would send clients to the node.
    pub(super) fn is_ready(&self, node: usize) -> bool {
        match self {
            Self::Memring(ring) => ring.is_ready(node),
            Self::Memcached { servers, .. } => servers[node].connect().is_ok(),
        }
    }

    /// Whether no node has anything left to copy.
    pub(super) fn is_complete(&self) -> bool {
        match self {
            Self::Memring(ring) => ring.is_complete(),
            Self::Memcached { .. } => true,
        }
    }

    fn avoids_first(&self) -> bool {
        match self {
            Self::Memring(ring) => (1..ring.servers().len()).all(|node| ring.sees_failure(node)),
            Self::Memcached { proxy, .. } => proxy.iter().all(|proxy| serves_all_keys(proxy).unwrap_or(false)),
        }
    }
}

fn ports_of(servers: &[Server]) -> Vec<u16> {
    servers.iter().map(|server| server.address().port()).collect()
}

fn serves_all_keys(proxy: &Server) -> Result<bool> {
    let keys: Vec<String> = (0..PROBE_KEYS).map(|number| format!("probe-{number}")).collect();
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();

    let mut client = Client::new(proxy.connect()?, ServerProtocol::Memcached, 0)?;
    client.send_get(&keys)?;
    Ok(client.missing(&keys)?.is_some())
}
