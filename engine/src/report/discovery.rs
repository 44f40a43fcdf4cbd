//! The answers to `config get` for discovery: the nodes that clients can use, and the ring for clients that place keys
//! themselves.
//!
//! Clients get addresses, because names on the ring need not be in any DNS.

use std::net::SocketAddr;

use memring_protocol::ring::{MemberState, RingMember};
use memring_protocol::text::{MemberHealth, Response, RingDescription, ring_text};

use crate::state::{Shared, Topology};

/// `host|ip|port` of every node that is up and has a known client port, in ElastiCache's form, and the start of the
/// youngest of them in unix milliseconds. `None` if there is no such node.
pub(crate) fn node_list(shared: &Shared, topology: &Topology) -> Option<(String, u64)> {
    let layout = topology.layout()?;

    let mut nodes = Vec::new();
    let mut newest_start = 0;
    for member in &layout.config.members {
        if !topology.is_up(member.slot) {
            continue;
        }
        let Some(client) = client_address(shared, topology, member) else { continue };

        let ip = client.ip();
        let host = if ip.is_ipv6() { format!("[{ip}]") } else { ip.to_string() };
        nodes.push(format!("{host}|{ip}|{}", client.port()));
        newest_start = newest_start.max(start_of(shared, topology, member));
    }

    (!nodes.is_empty()).then(|| (nodes.join(" "), newest_start))
}

fn start_of(shared: &Shared, topology: &Topology, member: &RingMember) -> u64 {
    if Some(member.slot) == topology.me() {
        return shared.settings().generation;
    }
    shared.cluster.ping_report(&member.name).map_or(0, |report| report.generation)
}

/// `config get ring`: see [`ring_text`].
pub(crate) fn advertised_ring(shared: &Shared) -> Response {
    let topology = shared.topology();
    let ring = topology.layout().map(|layout| RingDescription {
        config: (*layout.config).clone(),
        members: layout.config.members.iter().map(|member| advertised_member(shared, &topology, member)).collect(),
    });

    // A client cannot use a ring without a node that it can reach. It keeps the address that it has.
    let ring = ring.filter(|ring| ring.members.iter().any(|member| member.client.is_some()));
    config_text("ring", &ring_text(ring.as_ref()))
}

fn advertised_member(shared: &Shared, topology: &Topology, member: &RingMember) -> MemberHealth {
    let client = client_address(shared, topology, member);
    if Some(member.slot) == topology.me() {
        let synced_permille = shared.cluster.synced_permille();
        return MemberHealth { client, state: MemberState::Alive, synced_permille };
    }

    let state = topology.peer(member.slot).map(|peer| peer.state).unwrap_or_default();
    let synced_permille = shared.cluster.ping_report(&member.name).map_or(0, |report| report.synced_permille);
    MemberHealth { client, state, synced_permille }
}

/// The address at which clients reach a member, if it is known and valid for all of them: on another host a loopback
/// address means that host.
fn client_address(shared: &Shared, topology: &Topology, member: &RingMember) -> Option<SocketAddr> {
    let settings = shared.settings();
    let address = if Some(member.slot) == topology.me() {
        SocketAddr::new(settings.peer.ip(), settings.advertised_client_port)
    } else {
        let port = shared.cluster.ping_report(&member.name)?.client_port;
        SocketAddr::new(topology.peer(member.slot)?.address.ip(), port)
    };

    let misleads_other_hosts = address.ip().is_loopback() && settings.serves_other_hosts;
    (address.port() != 0 && !misleads_other_hosts).then_some(address)
}

pub(crate) fn config_text(name: &str, payload: &str) -> Response {
    Response::Text(format!("CONFIG {name} 0 {}\r\n{payload}\r\nEND\r\n", payload.len()).into())
}
