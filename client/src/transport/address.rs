//! Parses server addresses.

use std::net::Ipv6Addr;

const PORT: u16 = 11_211;

/// The path, if the server is a Unix socket: `/run/memring.sock` or `unix:/run/memring.sock`.
pub(crate) fn socket_path(server: &str) -> Option<&str> {
    server.strip_prefix("unix:").or_else(|| server.starts_with('/').then_some(server))
}

/// A server as `host:port`. Without a port it gets memcached's. An IPv6 address needs brackets only before a port:
/// `fd00::a:5` is an address. The path of a Unix socket stays as it is.
pub fn with_port(server: &str) -> String {
    with_port_or(server, PORT)
}

/// Like [`with_port`], with another default port.
pub fn with_port_or(server: &str, port: u16) -> String {
    if server.parse::<Ipv6Addr>().is_ok() {
        return format!("[{server}]:{port}");
    }
    if socket_path(server).is_some() {
        return server.to_owned();
    }
    let named = server.rsplit_once(':').filter(|(host, _)| !host.ends_with(':'));
    if named.is_some_and(|(_, port)| port.parse::<u16>().is_ok()) {
        return server.to_owned();
    }
    format!("{server}:{port}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_may_be_left_out() {
        for (server, expected) in [
            ("a", "a:11211"),
            ("a:1", "a:1"),
            ("10.0.0.1", "10.0.0.1:11211"),
            ("[::1]:7", "[::1]:7"),
            ("[::1]", "[::1]:11211"),
            ("/run/m.sock", "/run/m.sock"),
            ("unix:/run/m.sock", "unix:/run/m.sock"),
            ("::1", "[::1]:11211"),
            ("fd00::a:5", "[fd00::a:5]:11211"),
            ("2001:db8:0:0:0:0:0:1121", "[2001:db8:0:0:0:0:0:1121]:11211"),
            // No address: too many digits for a part of one.
            ("::1:11211", "::1:11211"),
        ] {
            assert_eq!(with_port(server), expected);
        }
        assert_eq!((with_port_or("a", 7), with_port_or("a:1", 7)), ("a:7".to_owned(), "a:1".to_owned()));
    }
}
