//! The answers to `config get` for discovery: the nodes that clients can use, and the ring for clients that place keys
//! themselves.
//!
//! Clients get addresses, because names on the ring need not be in any DNS.

use std::net::SocketAddr;

use memring_protocol::ring::{MemberState, RingMember};
use memring_protocol::text::{MemberHealth, Response, RingDescription, ring_text};

use crate::state::{PingReport, Settings, Shared, Topology, Transport};

/// `host|ip|port` of every node that is up and has a known client port, in ElastiCache's form, and the start of the
/// youngest of them in unix milliseconds. `None` if there is no such node.
pub(crate) fn node_list(shared: &Shared, topology: &Topology, transport: Transport) -> Option<(String, u64)> {
    let layout = topology.layout()?;

    let mut nodes = Vec::new();
    let mut newest_start = 0;
    for member in &layout.config.members {
        if !topology.is_up(member.slot) {
            continue;
        }
        let Some(client) = client_address(shared, topology, member, transport) else { continue };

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
pub(crate) fn advertised_ring(shared: &Shared, transport: Transport) -> Response {
    let topology = shared.topology();
    let ring = topology.layout().map(|layout| RingDescription {
        config: (*layout.config).clone(),
        members: layout
            .config
            .members
            .iter()
            .map(|member| advertised_member(shared, &topology, member, transport))
            .collect(),
    });

    // A client cannot use a ring without a node that it can reach. It keeps the address that it has.
    let ring = ring.filter(|ring| ring.members.iter().any(|member| member.client.is_some()));
    config_text("ring", &ring_text(ring.as_ref()))
}

fn advertised_member(shared: &Shared, topology: &Topology, member: &RingMember, transport: Transport) -> MemberHealth {
    let client = client_address(shared, topology, member, transport);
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
pub(super) fn client_address(
    shared: &Shared,
    topology: &Topology,
    member: &RingMember,
    transport: Transport,
) -> Option<SocketAddr> {
    let settings = shared.settings();
    let address = if Some(member.slot) == topology.me() {
        let own = PingReport {
            client_port: settings.advertised_client_port,
            client_ports: Some(settings.client_ports),
            ..PingReport::default()
        };
        SocketAddr::new(settings.peer.ip(), client_port(settings, &own, transport))
    } else {
        let port = client_port(settings, &shared.cluster.ping_report(&member.name)?, transport);
        SocketAddr::new(topology.peer(member.slot)?.address.ip(), port)
    };

    let misleads_other_hosts = address.ip().is_loopback() && settings.serves_other_hosts;
    (address.port() != 0 && !misleads_other_hosts).then_some(address)
}

/// The port of a member that suits a client, or 0 if it has none.
pub(super) fn client_port(own: &Settings, member: &PingReport, transport: Transport) -> u16 {
    match (transport, member.client_ports) {
        (Transport::Tls, Some(ports)) => ports.tls,
        // The member is probably set up like this node, whose port in gossip has no TLS.
        (Transport::Tls, None) if own.client_ports.tls != own.advertised_client_port => 0,
        (Transport::Plain, Some(ports)) if ports.plain != 0 => ports.plain,
        // An operator on a local socket still sees the ports of a cluster that has only TLS.
        _ => member.client_port,
    }
}

/// Whether the members must be asked for their ports before a client is answered. Without TLS, gossip has them.
pub(crate) fn lacks_ports(shared: &Shared, topology: &Topology) -> bool {
    let is_unknown = |member: &RingMember| {
        Some(member.slot) != topology.me()
            && topology.is_up(member.slot)
            && shared.cluster.ping_report(&member.name).is_some_and(|report| !report.has_sent_stats)
    };

    shared.settings().tls.cert.is_some()
        && topology.layout().is_some_and(|layout| layout.config.members.iter().any(is_unknown))
}

pub(crate) fn config_text(name: &str, payload: &str) -> Response {
    let head = format!("CONFIG {name} 0 {}\r\n", payload.len());
    Response::Text([&head, payload, "\r\nEND\r\n"].concat().into())
}
