//! Parses `--listen ADDRESS[:PORT[/PREFIX]],…`, without resolving or binding anything.
//!
//! As in memcached, each address may be preceded by a TLS mode and a protocol: `notls:proto[ascii]:127.0.0.1`.

use std::fmt;
use std::net::Ipv6Addr;

use super::options::HOST_BYTES_MAX;

/// One address on which to listen for clients.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListenAddress {
    /// An IP address, or a name, which stands for all its addresses. `0.0.0.0` means all IPv4 addresses, and `::` all
    /// addresses.
    pub host: String,
    /// The port, or `None` for that of `--port`.
    pub port: Option<u16>,
    /// The listener's TLS mode, if the node has a certificate.
    pub tls: ListenTls,
    /// The listener's protocol by its name in `stats settings`, or `None` for that of `--protocol`.
    pub protocol: Option<&'static str>,
    /// The prefix that the node adds to each key on this listener; empty for none.
    pub prefix: String,
}

/// The TLS mode of one listener.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ListenTls {
    /// The node's own TLS settings apply.
    #[default]
    Inherit,
    /// Plaintext.
    Disabled,
    /// TLS without client certificates.
    Basic,
    /// TLS, and clients need a certificate.
    Mutual,
}

/// memcached's tags for the TLS mode, which precede the address.
const TLS_TAGS: [(&str, ListenTls); 3] =
    [("notls:", ListenTls::Disabled), ("btls:", ListenTls::Basic), ("mtls:", ListenTls::Mutual)];

/// memcached's tags for the protocol, which follow the TLS tag.
const PROTOCOL_TAGS: [(&str, &str); 3] =
    [("proto[ascii]:", "ascii"), ("proto[binary]:", "binary"), ("proto[negotiating]:", "auto-negotiate")];

/// The maximum number of addresses. Each is a socket, and no host needs more.
const ADDRESSES_MAX: usize = 64;

/// The longest key prefix in bytes. Most of the key length is left to clients.
const PREFIX_BYTES_MAX: usize = 100;

impl fmt::Display for ListenAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some((tag, _)) = TLS_TAGS.iter().find(|(_, tls)| *tls == self.tls) {
            f.write_str(tag)?;
        }
        if let Some((tag, _)) = PROTOCOL_TAGS.iter().find(|(_, protocol)| Some(*protocol) == self.protocol) {
            f.write_str(tag)?;
        }
        match self.port {
            Some(port) if self.host.contains(':') => write!(f, "[{}]:{port}", self.host)?,
            Some(port) => write!(f, "{}:{port}", self.host)?,
            None => f.write_str(&self.host)?,
        }
        if self.prefix.is_empty() { Ok(()) } else { write!(f, "/{}", self.prefix) }
    }
}

/// Parses a list of addresses separated by commas or semicolons, as in memcached.
pub(crate) fn addresses(text: &str) -> Result<Vec<ListenAddress>, String> {
    let parts = text.split([',', ';']).map(str::trim).filter(|part| !part.is_empty());
    let addresses: Vec<_> = parts.map(address).collect::<Result<_, _>>()?;
    match addresses.len() {
        0 => Err("expected ADDRESS[:PORT[/PREFIX]],…".to_owned()),
        1..=ADDRESSES_MAX => Ok(addresses),
        count => Err(format!("{count} addresses exceed the limit of {ADDRESSES_MAX}")),
    }
}

fn address(text: &str) -> Result<ListenAddress, String> {
    let expected = || format!("expected ADDRESS[:PORT[/PREFIX]], not {text:?}");
    let found = TLS_TAGS.iter().find_map(|&(tag, tls)| Some((text.strip_prefix(tag)?, tls)));
    let (address, tls) = found.unwrap_or((text, ListenTls::Inherit));
    let found = PROTOCOL_TAGS.iter().find_map(|&(tag, protocol)| Some((address.strip_prefix(tag)?, Some(protocol))));
    let (address, protocol) = found.unwrap_or((address, None));
    // A host never contains a slash, so the prefix starts at the first one and may contain more.
    let (text, prefix) = address.split_once('/').map_or((address, None), |(text, prefix)| (text, Some(prefix)));
    let (host, port) = match text.strip_prefix('[') {
        Some(bracketed) => {
            let (host, rest) = bracketed.split_once(']').ok_or_else(expected)?;
            if !is_ipv6(host) {
                return Err(expected());
            }
            (host, if rest.is_empty() { None } else { Some(rest.strip_prefix(':').ok_or_else(expected)?) })
        }
        None if is_ipv6(text) => (text, None),
        None => text.split_once(':').map_or((text, None), |(host, port)| (host, Some(port))),
    };
    let port = match port {
        Some(port) => Some(port.parse::<u16>().map_err(|_| expected())?),
        None => None,
    };
    let host = if host == "*" { "0.0.0.0" } else { host };
    if host.is_empty() || host.len() > HOST_BYTES_MAX || host.contains([' ', '[', ']', '*']) {
        return Err(expected());
    }
    if let Some(prefix) = prefix {
        check_prefix(prefix, port)?;
    }
    Ok(ListenAddress { host: host.to_owned(), port, tls, protocol, prefix: prefix.unwrap_or_default().to_owned() })
}

/// A link-local address ends in its interface: `fe80::1%eth0`.
fn is_ipv6(text: &str) -> bool {
    text.split_once('%').map_or(text, |(address, _)| address).parse::<Ipv6Addr>().is_ok()
}

/// Without a port of its own, a network such as 10.0.0.0/8 would be taken for an address with a prefix.
fn check_prefix(prefix: &str, port: Option<u16>) -> Result<(), String> {
    if port.is_none() {
        return Err(format!("the key prefix {prefix:?} needs a port of its own: ADDRESS:PORT/PREFIX"));
    }
    if prefix.is_empty() || prefix.len() > PREFIX_BYTES_MAX || !prefix.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(format!(
            "a key prefix has 1 to {PREFIX_BYTES_MAX} visible ASCII characters, and {prefix:?} has not"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_may_have_a_port() {
        type Case = (&'static str, Option<&'static [(&'static str, Option<u16>)]>);
        let cases: [Case; 25] = [
            ("127.0.0.1", Some(&[("127.0.0.1", None)])),
            ("127.0.0.1:1", Some(&[("127.0.0.1", Some(1))])),
            ("a, b:0;c", Some(&[("a", None), ("b", Some(0)), ("c", None)])),
            ("::1", Some(&[("::1", None)])),
            ("[::1]", Some(&[("::1", None)])),
            ("[::1]:11211,::", Some(&[("::1", Some(11_211)), ("::", None)])),
            ("*", Some(&[("0.0.0.0", None)])),
            ("*:7", Some(&[("0.0.0.0", Some(7))])),
            ("notls:127.0.0.1:7", Some(&[("127.0.0.1", Some(7))])),
            ("notls:[::1]", Some(&[("::1", None)])),
            ("", None),
            (",", None),
            ("notls:", None),
            (":7", None),
            ("a:b", None),
            ("a:65536", None),
            ("a:", None),
            ("[::1", None),
            ("[a]:1", None),
            ("tcp://a", None),
            ("10.0.0.0/8", None),
            ("a:1/", None),
            ("a:1/b c", None),
            ("a:1/ü:", None),
            ("/run/memring.sock", None),
        ];
        for (text, expected) in cases {
            let got = addresses(text).ok();
            let got: Option<Vec<_>> =
                got.as_ref().map(|got| got.iter().map(|at| (at.host.as_str(), at.port)).collect());
            assert_eq!(got.as_deref(), expected, "{text}");
        }
        assert!(addresses(&"a,".repeat(ADDRESSES_MAX)).is_ok());
        assert!(addresses(&"a,".repeat(ADDRESSES_MAX + 1)).is_err());
    }

    #[test]
    fn a_port_may_have_a_key_prefix() {
        for (text, prefixes) in [
            ("0.0.0.0:1,0.0.0.0:2/blooms:", &["", "blooms:"][..]),
            ("[::1]:0/a/b:c[d]*;notls:a:3/::1", &["a/b:c[d]*", "::1"]),
        ] {
            let found = addresses(text).expect("legal");
            assert_eq!(found.iter().map(|at| at.prefix.as_str()).collect::<Vec<_>>(), prefixes, "{text}");
        }
        assert!(addresses(&format!("a:1/{}", "p".repeat(PREFIX_BYTES_MAX))).is_ok());
        assert!(addresses(&format!("a:1/{}", "p".repeat(PREFIX_BYTES_MAX + 1))).is_err());
    }

    #[test]
    fn an_address_is_shown_as_it_may_be_given() {
        for text in [
            "127.0.0.1",
            "127.0.0.1:1",
            "::1",
            "[::1]:1",
            "notls:127.0.0.1:1",
            "btls:a",
            "mtls:[::1]:1",
            "127.0.0.1:1/a:",
            "mtls:[::1]:1/a/b",
            "proto[binary]:a:1",
            "notls:proto[negotiating]:::1",
            "fe80::1%eth0",
            "[fe80::1%eth0]:1",
        ] {
            assert_eq!(addresses(text).map(|all| all[0].to_string()), Ok(text.to_owned()));
        }
    }
}
