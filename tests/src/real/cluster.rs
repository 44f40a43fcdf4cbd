//! Three real nodes that form a ring: on loopback, with a relay between them, or each in a network namespace.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use memring_launcher::KILL_WITH_PARENT;
use memring_launcher::clock::wait_for;
use memring_launcher::ports::is_free_on;
use rand::RngExt;
use rand::rngs::StdRng;

use super::namespaces::NetNamespaces;
use super::node::NodeProcess;

/// How many nodes.
pub const NODES: usize = 3;

/// How long after a start or restart every node may take to see all members alive and synced.
const HEALTHY_WITHIN: Duration = Duration::from_secs(60);

/// The distance between the ports of consecutive nodes.
const PORTS_PER_NODE: u16 = 10;

/// How the nodes of a cluster reach each other.
#[derive(Clone, Copy, Debug)]
pub enum Networking<'a> {
    /// All nodes listen on 127.0.0.1.
    Loopback,
    /// Each node listens for peers on [`peer_address`] and advertises [`relay_address`].
    Relayed,
    /// Each node runs in its own network namespace.
    Namespaces(&'a NetNamespaces),
}

/// Returns the address on which a node behind the relay listens for peers.
pub fn peer_address(node: usize) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 77, 1 + node as u8)
}

/// Returns the address that a node behind the relay advertises.
pub fn relay_address(node: usize) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 78, 1 + node as u8)
}

/// A cluster of `memring serve` processes.
#[derive(Debug)]
pub struct RealCluster {
    /// The nodes, running or not.
    pub nodes: Vec<NodeProcess>,
    /// The directory of the nodes' logs.
    pub logs: PathBuf,
    /// Their peer ports; with [`Networking::Relayed`] also those of the relay.
    pub peer_ports: Vec<u16>,
}

impl RealCluster {
    /// Prepares a node for each program, with its addresses, the nodes to join, and the extra arguments. None is
    /// started.
    pub fn new(
        programs: [&str; NODES],
        networking: Networking<'_>,
        extra_args: &[&str],
        logs: &Path,
        random: &mut StdRng,
    ) -> Result<Self, String> {
        std::fs::create_dir_all(logs).map_err(|error| format!("{}: {error}", logs.display()))?;
        let base = match networking {
            Networking::Namespaces(_) => 11_211,
            _ => free_base_port(random)?,
        };
        let ports: Vec<u16> = match networking {
            Networking::Namespaces(_) => vec![base; NODES],
            _ => (0..NODES as u16).map(|node| base + PORTS_PER_NODE * node).collect(),
        };
        let advertised: Vec<IpAddr> = (0..NODES).map(|node| advertised_address(networking, node)).collect();
        let join: Vec<String> = advertised.iter().zip(&ports).map(|(ip, port)| format!("{ip}:{}", port + 1)).collect();
        let mut nodes = Vec::new();
        for (number, port) in ports.iter().copied().enumerate() {
            let (client, peer) = match networking {
                Networking::Relayed => (Ipv4Addr::LOCALHOST.into(), IpAddr::from(peer_address(number))),
                _ => (advertised[number], advertised[number]),
            };
            let command = match networking {
                Networking::Namespaces(namespaces) => namespaces.exec_prefix(number),
                _ => Vec::new(),
            };
            let addresses = NodeAddresses { client, peer, advertised: advertised[number], port };
            nodes.push(addresses.node(number, command, programs[number], &join, extra_args, logs));
        }
        let peer_ports = ports.iter().map(|port| port + 1).collect();
        Ok(Self { nodes, logs: logs.to_owned(), peer_ports })
    }

    /// Prepares one more node on loopback that joins the others. It is not started.
    pub fn add(&mut self, program: &str, extra_args: &[&str]) -> Result<&mut NodeProcess, String> {
        let after = self.nodes.iter().map(|node| node.client.port()).max().unwrap_or_default();
        let is_free = |port: &u16| (*port..port + 3).all(|port| is_free_on(Ipv4Addr::LOCALHOST, port));
        let mut ports = (1..100).map(|number| after + PORTS_PER_NODE * number);
        let port = ports.find(is_free).ok_or("no free ports found")?;
        let join: Vec<String> = self.peer_ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let here = IpAddr::from(Ipv4Addr::LOCALHOST);
        let addresses = NodeAddresses { client: here, peer: here, advertised: here, port };
        self.nodes.push(addresses.node(self.nodes.len(), Vec::new(), program, &join, extra_args, &self.logs));
        self.peer_ports.push(port + 1);
        Ok(self.nodes.last_mut().expect("it was just added"))
    }

    /// Starts all nodes and waits until the cluster is healthy.
    pub fn start(&mut self) -> Result<(), String> {
        for node in &mut self.nodes {
            node.start()?;
        }
        self.wait_healthy()
    }

    /// Returns the nodes' client addresses.
    pub fn clients(&self) -> Vec<SocketAddr> {
        self.nodes.iter().map(|node| node.client).collect()
    }

    /// Waits until every node sees all members alive and synced.
    pub fn wait_healthy(&mut self) -> Result<(), String> {
        wait_for(HEALTHY_WITHIN, || {
            if let Some(node) = self.nodes.iter_mut().find_map(|node| node.has_exited().then(|| node.name.clone())) {
                return Err(format!("{node} has exited unexpectedly"));
            }
            self.nodes.iter().try_for_each(|node| sees_all_healthy(node, self.nodes.len()))
        })
        .map_err(|why| format!("the cluster is not healthy {why}"))
    }
}

struct NodeAddresses {
    client: IpAddr,
    peer: IpAddr,
    /// The address that peers connect to.
    advertised: IpAddr,
    /// The client port. The peer and admin ports follow it.
    port: u16,
}

impl NodeAddresses {
    /// Prepares a node that runs `program`. `command` is a prefix for its command line, and may be empty.
    fn node(
        &self,
        number: usize,
        mut command: Vec<String>,
        program: &str,
        join: &[String],
        extra_args: &[&str],
        logs: &Path,
    ) -> NodeProcess {
        let (name, port) = (format!("n{}", number + 1), self.port);
        let options = [
            ("--name", name.clone()),
            ("--listen", self.client.to_string()),
            ("--peer-listen", self.peer.to_string()),
            ("--advertise", self.advertised.to_string()),
            ("--port", port.to_string()),
            ("--peer-port", (port + 1).to_string()),
            ("--admin-port", (port + 2).to_string()),
            ("--join", join.join(",")),
            ("--expect", NODES.to_string()),
        ];
        command.extend([&KILL_WITH_PARENT[..], &[program, "serve"]].concat().into_iter().map(str::to_owned));
        command.extend(options.into_iter().flat_map(|(option, value)| [option.to_owned(), value]));
        command.extend(extra_args.iter().map(|&word| word.to_owned()));
        let (client, admin) = (SocketAddr::new(self.client, port), SocketAddr::new(self.peer, port + 2));
        NodeProcess::new(name, client, admin, command, logs)
    }
}

fn advertised_address(networking: Networking<'_>, node: usize) -> IpAddr {
    match networking {
        Networking::Loopback => Ipv4Addr::LOCALHOST.into(),
        Networking::Relayed => relay_address(node).into(),
        Networking::Namespaces(namespaces) => namespaces.address(node).into(),
    }
}

/// Checks on a node's admin port that it sees exactly `count` members, all alive and synced.
pub(super) fn sees_all_healthy(node: &NodeProcess, count: usize) -> Result<(), String> {
    let (_, body) = node.admin("/api/cluster")?;
    let view: serde_json::Value = serde_json::from_str(&body).map_err(|error| format!("{}: {error}", node.name))?;
    let members = view["members"].as_array().ok_or_else(|| format!("{} lists no members", node.name))?;
    let is_healthy = |member: &&serde_json::Value| member["state"] == "alive" && member["synced"] == 1.0;
    if members.len() == count && members.iter().filter(is_healthy).count() == count {
        return Ok(());
    }
    let seen = members.iter().map(|member| format!("{} {} {}", member["name"], member["state"], member["synced"]));
    Err(format!("{} sees {}", node.name, seen.collect::<Vec<_>>().join(", ")))
}

/// Returns a base port, below the ephemeral range, from which the ports of all nodes are free.
fn free_base_port(random: &mut StdRng) -> Result<u16, String> {
    let is_free = |port: u16| {
        let mut hosts = vec![Ipv4Addr::LOCALHOST];
        hosts.extend((0..NODES).flat_map(|node| [peer_address(node), relay_address(node)]));
        hosts.into_iter().all(|host| is_free_on(host, port))
    };
    for _ in 0..100 {
        let base = random.random_range(1200..3000) * 10;
        let mut ports = (0..NODES as u16).flat_map(|node| (0..3).map(move |port| base + PORTS_PER_NODE * node + port));
        if ports.all(is_free) {
            return Ok(base);
        }
    }
    Err("no free ports found".to_owned())
}
