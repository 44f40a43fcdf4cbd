//! Where the three nodes of a scenario run: on loopback, with a relay between them, or each in a network namespace.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use memring_launcher::{Client, Cluster, Hosts, KILL_WITH_PARENT, Node};

use super::namespaces::NetNamespaces;

/// How many nodes.
pub const NODES: usize = 3;

/// How long a client waits for a reply: longer than any node retries, and than any pause of a node.
const REPLY_TIMEOUT: Duration = Duration::from_secs(7);

const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
const ADMIN_TIMEOUT: Duration = Duration::from_secs(2);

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

/// Prepares a node for each program, with these options. None is started.
pub(super) fn prepare<const SIZE: usize>(
    programs: [&str; SIZE],
    networking: Networking<'_>,
    options: &[&str],
    logs: &Path,
) -> Result<Cluster, String> {
    let nodes = (0..SIZE).map(|number| node(programs[number], number, networking, options));
    Ok(Cluster::in_folder(nodes, logs)?)
}

/// Prepares one more node on loopback that joins the others. It is not started.
pub(super) fn add<'a>(cluster: &'a mut Cluster, program: &str, options: &[&str]) -> Result<&'a mut Node, String> {
    Ok(cluster.add(node(program, cluster.nodes.len(), Networking::Loopback, options))?)
}

/// Starts this many memcached servers on loopback, and waits until they listen.
pub(super) fn start_memcached(program: &str, count: usize, logs: &Path) -> Result<Vec<Node>, String> {
    std::fs::create_dir_all(logs).map_err(|error| format!("{}: {error}", logs.display()))?;

    let start = |number| {
        let mut server = Node::memcached(program, &format!("memcached-{number}"));
        server.log_to(&logs.join(format!("memcached-{number}.log")))?;

        // With several threads, a read beside an `incr` can pair the old number with the new cas token.
        server.add_options(["-t", "1"]).start()?;
        server.wait_listening()?;
        Ok(server)
    };
    (0..count).map(start).collect()
}

/// Connects a client that gives up on a node that hangs.
pub(super) fn connect(node: SocketAddr) -> io::Result<Client> {
    Client::over_tcp(TcpStream::connect_timeout(&node, CONNECT_TIMEOUT)?, REPLY_TIMEOUT)
}

/// Returns the numeric values of a node's `stats`.
pub(super) fn stats(node: &Node) -> Result<BTreeMap<String, u64>, String> {
    let stats = connect(node.socket_address()).and_then(|mut client| client.try_stats("stats"));
    let stats = stats.map_err(|error| format!("{} stats: {error}", node.name))?;

    Ok(stats.0.into_iter().filter_map(|(name, value)| Some((name, value.parse().ok()?))).collect())
}

fn node(program: &str, number: usize, networking: Networking<'_>, options: &[&str]) -> Node {
    let mut node = Node::memring(program, &format!("n{}", number + 1));
    node.admin_timeout = ADMIN_TIMEOUT;
    node.set_hosts(hosts(networking, number)).add_options(options.iter().copied()).wrap(KILL_WITH_PARENT);

    if let Networking::Namespaces(namespaces) = networking {
        node.wrap(namespaces.exec_prefix(number));
    }
    node
}

fn hosts(networking: Networking<'_>, node: usize) -> Hosts {
    let all_on = |host: Ipv4Addr| Hosts { clients: host.into(), peers: host.into(), advertised: host.into() };

    match networking {
        Networking::Loopback => all_on(Ipv4Addr::LOCALHOST),
        Networking::Namespaces(namespaces) => all_on(namespaces.address(node)),
        Networking::Relayed => Hosts {
            clients: Ipv4Addr::LOCALHOST.into(),
            peers: IpAddr::from(peer_address(node)),
            advertised: IpAddr::from(relay_address(node)),
        },
    }
}
