//! The running processes of one [`Setup`], which can be killed and restarted one at a time.

use std::io::{Error, Result};
use std::net::SocketAddr;
use std::time::Duration;

use memring_launcher::Node;
use memring_launcher::clock::wait_for;

use super::clients::Routing;
use super::{ClusterSize, Comparison, Setup, replicating_proxy};
use crate::pipeline::Pipeline;
use crate::protocols::ServerProtocol;

/// A killed node counts as failed within this time, or the run is given up.
const DETECTION_TIME_MAX: Duration = Duration::from_secs(30);

/// So many keys that a proxy sends some of them to each server.
const PROBE_KEYS: usize = 100;

/// Killed when dropped.
pub(super) struct Cluster {
    is_memring: bool,
    /// The servers that hold items.
    pub(super) nodes: Vec<Node>,
    pub(super) proxy: Option<Node>,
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
            let cold = if matches!(setup, Setup::Cold | Setup::BaselineCold) { "--cold-replicas 1" } else { "" };
            let options = |node| format!("--replicas {} {cold} {}", size.copies, more(node));
            let memring = comparison.baseline.filter(|_| setup.is_baseline()).unwrap_or(comparison.memring);
            let nodes = memring.start_cluster(&settings, size.nodes, &options)?.nodes;
            return Ok(Self { is_memring: true, nodes, proxy: None });
        }

        let nodes = (0..size.nodes).map(|_| comparison.memcached.start(&settings, "")).collect::<Result<Vec<_>>>()?;
        let proxy = match (setup, comparison.proxy) {
            (Setup::Twemproxy, Some(proxy)) => Some(proxy.start(&nodes, settings.cores, "")?),
            (Setup::Twemproxy, None) => return Err(Error::other("name twemproxy's program by --nutcracker")),
            (Setup::ReplicatingProxy, _) => {
                let program =
                    comparison.replicating_proxy.ok_or_else(|| Error::other("--memcached-proxy is missing"))?;
                let proxy = replicating_proxy::start(program, &settings, &nodes, size.copies)?;
                replicating_proxy::check_copies(&proxy, &nodes, size.copies, &probe_keys())?;
                Some(proxy)
            }
            _ => None,
        };
        Ok(Self { is_memring: false, nodes, proxy })
    }

    /// The servers that clients connect to.
    pub(super) fn endpoints(&self) -> &[Node] {
        self.proxy.as_ref().map_or(&self.nodes, std::slice::from_ref)
    }

    pub(super) fn routing(&self) -> Routing {
        if self.is_memring || self.proxy.is_some() { Routing::RoundRobin } else { Routing::ByKey }
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        self.nodes.iter().chain(&self.proxy).map(Node::pid).collect()
    }

    pub(super) fn client_ports(&self) -> Vec<u16> {
        self.endpoints().iter().map(|server| port_of(&server.address)).collect()
    }

    /// The ports on which the cluster's processes accept connections from each other.
    pub(super) fn internal_ports(&self) -> Vec<u16> {
        match (self.is_memring, &self.proxy) {
            (true, _) => self.nodes.iter().map(|node| port_of(&node.peers)).collect(),
            (false, Some(_)) => self.nodes.iter().map(|node| port_of(&node.address)).collect(),
            (false, None) => Vec::new(),
        }
    }

    /// Kills the first node, and waits until the others or the proxy have noticed.
    pub(super) fn kill_first(&mut self) -> Result<()> {
        self.nodes[0].kill();

        // Without a limit on the rate, all counted requests would fall into the seconds before the failure is detected.
        let noticed = || self.avoids_first().then_some(()).ok_or_else(|| "the kill is not noticed".to_owned());
        wait_for(DETECTION_TIME_MAX, noticed).map_err(Error::other)
    }

    /// Whether a load balancer would send clients to the node.
    pub(super) fn is_ready(&self, node: usize) -> bool {
        if self.is_memring { self.nodes[node].is_ready() } else { self.nodes[node].connect().is_ok() }
    }

    /// Whether no node has anything left to copy.
    pub(super) fn is_complete(&self) -> bool {
        !self.is_memring || self.nodes.iter().all(|node| node.check_healthy(self.nodes.len()).is_ok())
    }

    fn avoids_first(&self) -> bool {
        if self.is_memring {
            return self.nodes[1..].iter().all(Node::sees_failure);
        }
        self.proxy.iter().all(|proxy| serves_all_keys(proxy).unwrap_or(false))
    }
}

fn port_of(address: &str) -> u16 {
    address.parse::<SocketAddr>().expect("an IP address and a port").port()
}

fn probe_keys() -> Vec<String> {
    (0..PROBE_KEYS).map(|number| format!("probe-{number}")).collect()
}

fn serves_all_keys(proxy: &Node) -> Result<bool> {
    let keys = probe_keys();
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();

    let mut client = Pipeline::new(proxy.connect()?, ServerProtocol::Memcached, 0);
    client.send_get(&keys)?;
    Ok(client.missing(&keys)?.is_some())
}
