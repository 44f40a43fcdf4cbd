//! Parses `HOST[:PEERPORT]` for `--join` and `--advertise`. Names are not resolved here: the running node does that
//! repeatedly.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::num::NonZeroU16;

use memring_cluster::membership::JoinKind;
use memring_protocol::key::Token;

use super::limits::Network;
use super::options::HOST_BYTES_MAX;

/// A host at which to look for other nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JoinTarget {
    /// An IP address, or a name, which stands for all its addresses.
    pub host: String,
    /// The peer port on that host. It defaults to this node's own.
    pub port: Option<u16>,
}

/// The address and ports that a node advertises instead of those that it listens on.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AdvertisedAddresses {
    /// `--advertise` with an address, or with the name of a host or an interface.
    pub peer: Option<JoinTarget>,
    /// `--advertise` with a range of addresses.
    pub network: Option<Network>,
    /// `--advertise-client-port`.
    pub client_port: Option<u16>,
    /// `--advertise-admin-port`.
    pub admin_port: Option<u16>,
}

/// The maximum number of targets. They are resolved sequentially, every few seconds.
const TARGETS_MAX: usize = 256;

impl JoinTarget {
    /// Classifies the target by the addresses that it resolves to. A single host may have one address of each family.
    pub fn kind(&self, addresses: &[SocketAddr]) -> JoinKind {
        if self.host.parse::<IpAddr>().is_ok() {
            return JoinKind::Address;
        }

        let (v4, v6): (BTreeSet<SocketAddr>, BTreeSet<SocketAddr>) =
            addresses.iter().partition(|address| address.is_ipv4());
        if v4.len() > 1 || v6.len() > 1 { JoinKind::Service } else { JoinKind::Host }
    }

    /// Returns a hash that is equal on nodes with equivalent targets. It includes the first search domain of
    /// `resolv_conf`, because a short name refers to a different service in each Kubernetes namespace.
    pub fn digest(targets: &[Self], default_port: u16, resolv_conf: &str) -> u64 {
        let search_lines = resolv_conf.lines().filter_map(|line| line.strip_prefix("search"));
        let domain = search_lines.filter_map(|domains| domains.split_whitespace().next()).next_back();

        let with_port = |target: &Self| format!("{}:{}", target.host, target.port.unwrap_or(default_port));
        let distinct: BTreeSet<String> = targets.iter().map(with_port).collect();

        let text = format!("{} {}", Vec::from_iter(distinct).join(","), domain.unwrap_or_default());
        Token::of(text.as_bytes()).0
    }
}

impl fmt::Display for JoinTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.port {
            Some(port) if self.host.contains(':') => write!(f, "[{}]:{port}", self.host),
            Some(port) => write!(f, "{}:{port}", self.host),
            None => f.write_str(&self.host),
        }
    }
}

pub(crate) fn targets(text: &str) -> Result<Vec<JoinTarget>, String> {
    let targets: Vec<JoinTarget> =
        text.split(',').map(str::trim).filter(|part| !part.is_empty()).map(target).collect::<Result<_, _>>()?;
    if targets.len() > TARGETS_MAX {
        return Err(format!("{} nodes exceed the limit of {TARGETS_MAX}", targets.len()));
    }
    Ok(targets)
}

impl AdvertisedAddresses {
    /// Parses `--advertise`, and replaces its value from an earlier source.
    pub(crate) fn set_peer(&mut self, text: &str) -> Result<(), String> {
        self.network = Network::parse(text).filter(|_| text.contains('/'));
        self.peer = if self.network.is_some() { None } else { Some(advertised(text)?) };
        Ok(())
    }
}

/// Parses a host of `--advertise`, which may be an IPv6 address with a zone.
fn advertised(text: &str) -> Result<JoinTarget, String> {
    if text.contains([',', ' ', '/']) || text.len() > HOST_BYTES_MAX {
        return Err("expected one address, host name, interface or network such as 10.0.0.0/8".to_owned());
    }

    let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
    let has_zone = bare.split_once('%').is_some_and(|(address, _zone)| is_ipv6(address));
    if has_zone {
        return Ok(JoinTarget { host: bare.to_owned(), port: None });
    }
    target(text)
}

fn target(text: &str) -> Result<JoinTarget, String> {
    let invalid = || format!("expected HOST[:PEERPORT], not {text:?}");

    let (host, port) = split_port(text).ok_or_else(invalid)?;
    if !is_name(host) && !is_ipv6(host) {
        return Err(invalid());
    }

    let port = port.map(str::parse::<NonZeroU16>).transpose().map_err(|_| invalid())?;
    Ok(JoinTarget { host: host.to_owned(), port: port.map(NonZeroU16::get) })
}

/// Returns the host without brackets, and the port. An IPv6 address needs brackets only before a port.
fn split_port(text: &str) -> Option<(&str, Option<&str>)> {
    if let Some(bracketed) = text.strip_prefix('[') {
        let (host, rest) = bracketed.split_once(']')?;
        let port = if rest.is_empty() { None } else { Some(rest.strip_prefix(':')?) };
        return Some((host, port));
    }

    match text.split_once(':') {
        Some((host, port)) if !is_ipv6(text) => Some((host, Some(port))),
        Some(_) | None => Some((text, None)),
    }
}

/// Whether it can be a host name or an IPv4 address.
fn is_name(host: &str) -> bool {
    (1..=HOST_BYTES_MAX).contains(&host.len()) && !host.contains([':', '/', ' ', '['])
}

fn is_ipv6(text: &str) -> bool {
    text.parse::<Ipv6Addr>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_digest_ignores_order_and_distinguishes_namespaces() {
        let digest = |text, resolv_conf| JoinTarget::digest(&targets(text).expect("legal"), 7, resolv_conf);
        let (prod, test) = ("nameserver 10.0.0.1\nsearch prod.svc svc\n", "search test.svc svc\n");
        assert_eq!(digest("a,b:7", prod), digest("b,a", prod));
        assert_ne!(digest("a", prod), digest("a", test));
        assert_ne!(digest("a", prod), digest("b", prod));
    }

    #[test]
    fn an_advertised_address_may_have_a_port() {
        let parsed = |text| advertised(text).map(|target| (target.host, target.port)).ok();
        for (text, host, port) in [
            ("a", "a", None),
            ("a:7", "a", Some(7)),
            ("::1", "::1", None),
            ("[::1]:7", "::1", Some(7)),
            ("fe80::1%eth0", "fe80::1%eth0", None),
        ] {
            assert_eq!(parsed(text), Some((host.to_owned(), port)));
        }
        assert_eq!(["", "a:0", "a:b", "a,b"].map(parsed), [None, None, None, None]);
    }

    #[test]
    fn an_advertised_network_and_an_address_replace_each_other() {
        let mut advertised = AdvertisedAddresses::default();
        for (text, is_network) in [("10.0.0.1", false), ("10.0.0.0/8", true), ("fd00::/64", true), ("eth0", false)] {
            assert_eq!(advertised.set_peer(text), Ok(()));
            assert_eq!((advertised.network.is_some(), advertised.peer.is_some()), (is_network, !is_network), "{text}");
        }

        for text in ["10.0.0.0/33", "10.0.0.0/", "/8", "eth0/8"] {
            assert!(advertised.set_peer(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_target_is_a_host_and_perhaps_a_port() {
        type Case = (&'static str, Option<&'static [(&'static str, Option<u16>)]>);
        let cases: [Case; 12] = [
            ("", Some(&[])),
            ("a", Some(&[("a", None)])),
            ("a:1,b", Some(&[("a", Some(1)), ("b", None)])),
            ("a, b:2,", Some(&[("a", None), ("b", Some(2))])),
            ("10.0.0.1:11212", Some(&[("10.0.0.1", Some(11_212))])),
            ("::1", Some(&[("::1", None)])),
            ("[::1]:7", Some(&[("::1", Some(7))])),
            ("[::1]", Some(&[("::1", None)])),
            ("a:0", None),
            ("a:b", None),
            ("[::1", None),
            ("http://a", None),
        ];
        for (text, expected) in cases {
            let got = targets(text).ok();
            let got: Option<Vec<_>> = got.as_ref().map(|got| got.iter().map(|t| (t.host.as_str(), t.port)).collect());
            assert_eq!(got.as_deref(), expected, "{text}");
        }
    }
}
