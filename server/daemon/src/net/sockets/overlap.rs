//! Decides which addresses of `--listen` that share a port need a socket, and which conflict.
//!
//! A wildcard socket gets the connections to all addresses of its port, and one on `::` those of IPv4 too, unless it is
//! IPv6 only. So `0.0.0.0:11211,127.0.0.1:11211` needs one socket, which cannot give the two different TLS modes.

use std::net::{Ipv6Addr, SocketAddr};

use memring_config::ListenAddress;

/// One of the addresses to which an entry of `--listen` resolves.
#[derive(Clone, Copy)]
pub(super) struct ResolvedListen<'a> {
    pub(super) address: SocketAddr,
    pub(super) entry: &'a ListenAddress,
}

/// Whether a listener on `::` must be IPv6 only, because the port has an IPv4 listener that it cannot replace.
pub(super) fn is_only_v6(own: ResolvedListen<'_>, all: &[ResolvedListen<'_>]) -> bool {
    let needs_own_v4_socket = |other: &ResolvedListen<'_>| {
        let is_v4_on_same_port = other.address.is_ipv4() && other.address.port() == own.address.port();
        is_v4_on_same_port && (other.address.ip().is_unspecified() || !has_same_tls_and_protocol(own, *other))
    };
    own.address.ip() == Ipv6Addr::UNSPECIFIED && own.address.port() != 0 && all.iter().any(needs_own_v4_socket)
}

/// Whether the address at this index needs a socket, or another one gets its clients. It is an error if that one would
/// treat them differently.
pub(super) fn needs_socket(all: &[ResolvedListen<'_>], index: usize) -> Result<bool, String> {
    let own = all[index];
    let replaces = |(at, other): &(usize, &ResolvedListen<'_>)| {
        covers(other.address, is_only_v6(**other, all), own.address) && (other.address != own.address || *at < index)
    };
    match all.iter().enumerate().find(replaces) {
        None => Ok(true),
        Some((_, other)) if has_same_tls_and_protocol(own, *other) => Ok(false),
        Some((_, other)) => Err(format!(
            "--listen {},{}: {} cannot have two kinds of TLS or two protocols; give each its own port",
            other.entry, own.entry, own.address
        )),
    }
}

/// Whether a listener gets the connections to this address.
pub(super) fn covers(listener: SocketAddr, is_only_v6: bool, address: SocketAddr) -> bool {
    let accepts_family = if listener.is_ipv6() { address.is_ipv6() || !is_only_v6 } else { address.is_ipv4() };
    let is_wildcard = listener.ip().is_unspecified() && accepts_family && listener.port() == address.port();
    address.port() != 0 && (listener == address || is_wildcard)
}

fn has_same_tls_and_protocol(one: ResolvedListen<'_>, other: ResolvedListen<'_>) -> bool {
    (one.entry.tls, one.entry.protocol) == (other.entry.tls, other.entry.protocol)
}

#[cfg(test)]
mod tests {
    use memring_config::{Config, ListenTls};

    use super::*;

    /// The sockets for a list of addresses, where `!` marks those without TLS.
    fn sockets(list: &str) -> Result<String, String> {
        let secure = Config::default().listen.remove(0);
        let plain = ListenAddress { tls: ListenTls::Disabled, ..secure.clone() };
        let wanted = |text: &str| ResolvedListen {
            address: text.trim_start_matches('!').parse().expect("an address"),
            entry: if text.starts_with('!') { &plain } else { &secure },
        };
        let all: Vec<_> = list.split(' ').map(wanted).collect();
        let mut shown = Vec::new();
        for (index, own) in all.iter().enumerate() {
            if needs_socket(&all, index)? {
                shown.push(format!("{}{}", own.address, if is_only_v6(*own, &all) { "(v6)" } else { "" }));
            }
        }
        Ok(shown.join(" "))
    }

    #[test]
    fn a_socket_replaces_only_those_that_are_like_it() {
        for (list, expected) in [
            ("[::]:1 0.0.0.0:1", "[::]:1(v6) 0.0.0.0:1"),
            ("[::]:1 0.0.0.0:2", "[::]:1 0.0.0.0:2"),
            ("[::]:0 0.0.0.0:0 127.0.0.1:0", "[::]:0 0.0.0.0:0 127.0.0.1:0"),
            ("127.0.0.1:1 [::1]:1 [::]:1", "[::]:1"),
            ("127.0.0.1:1 [::1]:1 0.0.0.0:1 0.0.0.0:1", "[::1]:1 0.0.0.0:1"),
            ("127.0.0.1:1 !127.0.0.2:1", "127.0.0.1:1 127.0.0.2:1"),
            ("![::]:1 127.0.0.1:1 !127.0.0.2:1", "[::]:1(v6) 127.0.0.1:1 127.0.0.2:1"),
        ] {
            assert_eq!(sockets(list).as_deref(), Ok(expected), "{list}");
        }
        for list in ["127.0.0.1:1 !127.0.0.1:1", "127.0.0.1:1 !0.0.0.0:1", "![::]:1 [::1]:1"] {
            assert!(sockets(list).is_err_and(|error| error.contains("two kinds of TLS")), "{list}");
        }
    }
}
