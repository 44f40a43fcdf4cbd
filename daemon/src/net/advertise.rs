//! Finds the address that this node advertises to other nodes.
//!
//! A host may have several networks, or no default route. So this takes the source address of the route to the nodes to
//! join, without sending anything.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use memring_config::{Config, JoinTarget};
use tokio::time::{Instant, timeout_at};

use crate::net::resolver::Resolver;
use crate::net::sockets::first_address;

/// How long resolving the names to join may delay the start. Without them the default route is used.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(1);

/// Returns the address to advertise for a node whose peer listener is on `listen`. `flag` names that option in errors.
pub(crate) async fn own_address(config: &Config, listen: IpAddr, flag: &str) -> Result<IpAddr, String> {
    if let Some(JoinTarget { host, .. }) = &config.advertise.peer {
        let address = first_address(host).await.map_err(|why| format!("--advertise {host}: {why}"))?;
        if address.is_loopback() && !listen.is_loopback() && host.parse::<IpAddr>().is_err() {
            // /etc/hosts often maps the host's own name to a loopback address.
            tracing::warn!("--advertise {host}: resolves to {address} on this host, which other hosts cannot reach");
        }
        return Ok(address);
    }
    if !listen.is_unspecified() {
        return Ok(listen);
    }
    let best_source = best_route_source(routes(config, listen).await);
    if let Some(address) = best_source.filter(|address| !address.is_loopback()) {
        return Ok(address);
    }
    // The nodes to join are on this host, but others may come from elsewhere.
    let error = match default_source_address(listen) {
        Ok(address) => return Ok(address),
        Err(error) => error,
    };
    if let Some(address) = local_source_address(listen).or(best_source) {
        return Ok(address);
    }
    let why = format!(
        "--{flag} {listen}: cannot find the address at which other nodes reach this node ({error}): set --advertise"
    );
    if !config.join.is_empty() {
        return Err(why);
    }
    // Start anyway, because clients on this host need no network.
    tracing::warn!("{why}, or no other host can join this node");
    Ok(if listen.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() })
}

/// An address to join, and the source address that this host would use for it.
struct Route {
    to: IpAddr,
    from: IpAddr,
}

/// Returns the routes to the nodes to join whose names resolve in time, up to the first that leads to another host.
async fn routes(config: &Config, listen: IpAddr) -> Vec<Route> {
    let end = Instant::now() + LOOKUP_TIME_MAX;
    let look_up = |resolver: Resolver| tokio::spawn(async move { resolver.resolve().await });
    // Resolve concurrently, so that one lookup that hangs does not hide the others.
    let lookups: Vec<_> = Resolver::for_join(config).map(look_up).collect();
    let mut routes = Vec::new();
    for lookup in lookups {
        let found = timeout_at(end, lookup).await.ok().and_then(Result::ok).and_then(Result::ok);
        let addresses = found.into_iter().flatten().map(|address| address.ip());
        routes.extend(addresses.filter_map(|to| Some(Route { to, from: source_address(listen, to).ok()? })));

        if routes.iter().any(|route| !route.from.is_loopback() && route.from != route.to) {
            break;
        }
    }
    routes
}

/// Picks the source address of a route to another host. The nodes to join often include this host, under whatever
/// address its name has here, and such a route is used only if there is no other.
fn best_route_source(routes: Vec<Route>) -> Option<IpAddr> {
    let rank = |route: &Route| match route {
        Route { from, .. } if from.is_loopback() => 2,
        Route { to, from } if to == from => 1,
        _ => 0,
    };
    // Among equal ranks this takes the first.
    routes.into_iter().min_by_key(rank).map(|route| route.from)
}

/// Returns the source address of the default route, by routing to an address that is reserved for documentation.
fn default_source_address(listen: IpAddr) -> io::Result<IpAddr> {
    let v4 = || source_address(listen, Ipv4Addr::new(192, 0, 2, 1).into());
    let v6 = || source_address(listen, Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1).into());
    if listen.is_ipv4() { v4() } else { v6().or_else(|error| v4().map_err(|_| error)) }
}

/// Returns the source address for a directly attached network, on a host without a default route.
fn local_source_address(listen: IpAddr) -> Option<IpAddr> {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    let v4 = || neighbours_v4(&read("/proc/net/route")).into_iter().map(IpAddr::V4);
    let v6 = || own_v6(&read("/proc/net/if_inet6")).into_iter().map(IpAddr::V6);
    let candidates: Vec<IpAddr> = if listen.is_ipv4() { v4().collect() } else { v6().chain(v4()).collect() };
    let mut from = candidates.into_iter().filter_map(|to| source_address(listen, to).ok());
    from.find(|address| !address.is_loopback())
}

/// Returns an address in each network of /proc/net/route, whose numbers are in the machine's byte order.
fn neighbours_v4(routes: &str) -> Vec<Ipv4Addr> {
    let neighbour = |line: &str| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let word = |at: usize| Some(u32::from_be(u32::from_str_radix(words.get(at)?, 16).ok()?));
        let (network, mask) = (word(1)?, word(7)?);
        // The first address of a network is not a host's, unless it is the only one.
        (network != 0).then(|| Ipv4Addr::from(if mask == u32::MAX { network } else { network | 1 }))
    };
    routes.lines().skip(1).filter_map(neighbour).collect()
}

/// Returns this host's global IPv6 addresses, from /proc/net/if_inet6.
fn own_v6(addresses: &str) -> Vec<Ipv6Addr> {
    let own = |line: &str| {
        let mut words = line.split_whitespace();
        let address = u128::from_str_radix(words.next()?, 16).ok()?;
        (words.nth(2)? == "00").then(|| Ipv6Addr::from(address))
    };
    addresses.lines().filter_map(own).collect()
}

/// Returns the source address of packets to `other`. Nothing is sent: connecting a UDP socket only consults the routing
/// table.
fn source_address(listen: IpAddr, other: IpAddr) -> io::Result<IpAddr> {
    // A listener on `::` accepts IPv4 too, but `::` is no IPv4 source address.
    let takes_both = listen == Ipv6Addr::UNSPECIFIED && other.is_ipv4();
    let from = if takes_both { Ipv4Addr::UNSPECIFIED.into() } else { listen };
    let socket = UdpSocket::bind(SocketAddr::new(from, 0))?;
    socket.connect(SocketAddr::new(other, 9))?;
    let ip = socket.local_addr()?.ip();
    if ip.is_unspecified() { Err(io::ErrorKind::AddrNotAvailable.into()) } else { Ok(ip) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_way_to_another_host_counts_before_the_own_name() {
        let route = |(to, from): &(&str, &str)| Route {
            to: to.parse().expect("an address"),
            from: from.parse().expect("an address"),
        };
        for (routes, address) in [
            (&[][..], None),
            (&[("10.9.0.2", "10.9.0.1")], Some("10.9.0.1")),
            (&[("127.0.1.1", "127.0.0.1"), ("10.9.0.2", "10.9.0.1")], Some("10.9.0.1")),
            (&[("10.8.0.1", "10.8.0.1"), ("10.9.0.2", "10.9.0.1"), ("10.7.0.2", "10.7.0.1")], Some("10.9.0.1")),
            (&[("127.0.1.1", "127.0.0.1"), ("10.8.0.1", "10.8.0.1")], Some("10.8.0.1")),
            (&[("127.0.1.1", "127.0.0.1")], Some("127.0.0.1")),
        ] {
            let expected = address.map(|address| address.parse::<IpAddr>().expect("an address"));
            assert_eq!(best_route_source(routes.iter().map(route).collect()), expected, "{routes:?}");
        }
    }

    #[test]
    #[cfg(target_endian = "little")]
    fn networks_are_parsed_from_the_kernels_tables() {
        let routes = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT\n\
                      d1\t00000000\tFE00080A\t0003\t0\t0\t0\t00000000\t0\t0\t0\n\
                      d0\t0000090A\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0\n\
                      d2\t0500070A\t00000000\t0005\t0\t0\t0\tFFFFFFFF\t0\t0\t0\nbroken\n";
        assert_eq!(neighbours_v4(routes), [Ipv4Addr::new(10, 9, 0, 1), Ipv4Addr::new(10, 7, 0, 5)]);
        let addresses = "fd000000000000000000000000000a05 05 40 00 80       d0\n\
                         fe80000000000000000000000000000a 05 40 20 80       d0\n\
                         00000000000000000000000000000001 01 80 10 80       lo\n";
        assert_eq!(own_v6(addresses), ["fd00::a05".parse::<Ipv6Addr>().expect("an address")]);
    }
}
