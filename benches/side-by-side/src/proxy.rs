//! twemproxy, whose program is called nutcracker: one address in front of several memcached servers.

use std::io::{Error, Result};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use memring_launcher::Node;

use crate::protocols::ServerProtocol;
use crate::servers::{confine, start_ready};

/// The keys of a server that fails go to the others, and the proxy tries that server again after two seconds.
/// The default hash would put keys that differ only in their last digits on the same server.
const POOL_SETTINGS: [&str; 6] = [
    "hash: murmur",
    "distribution: ketama",
    "auto_eject_hosts: true",
    "server_failure_limit: 1",
    "server_retry_timeout: 2000",
    "backlog: 4096",
];

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Proxy {
    /// With its version.
    pub(crate) name: String,
    binary: String,
}

impl Proxy {
    /// Fails when the binary cannot be run.
    pub(crate) fn new(binary: &Path) -> Result<Self> {
        let failed = |error| Error::other(format!("{}: {error}", binary.display()));
        let output = Command::new(binary).arg("--version").output().map_err(failed)?;

        // `This is nutcracker-0.5.0`
        let text = String::from_utf8_lossy(&output.stderr);
        let version = text.split_ascii_whitespace().find_map(|word| word.strip_prefix("nutcracker-"));
        let version = version.ok_or_else(|| failed(Error::other("does not print nutcracker's version")))?;
        Ok(Self { name: format!("twemproxy {version}"), binary: binary.display().to_string() })
    }

    /// Starts one proxy for these servers with the extra options `more`, and waits until it is ready.
    pub(crate) fn start(&self, servers: &[Node], cores: Option<&str>, more: &str) -> Result<Node> {
        let file = tempfile::NamedTempFile::new()?;
        let mut proxy = Node::other(&self.binary, "twemproxy", |[_, statistics, _]| {
            format!("-c {} -s {statistics} -a 127.0.0.1 -i 3600000 -o /dev/null {more}", file.path().display())
        });

        let addresses: Vec<SocketAddr> = servers.iter().map(Node::socket_address).collect();
        std::fs::write(&file, configuration(proxy.socket_address().port(), &addresses))?;

        confine(&mut proxy, cores);
        start_ready(proxy, ServerProtocol::Memcached)
    }
}

/// The servers have names, so that their keys do not depend on their ports.
fn configuration(port: u16, servers: &[SocketAddr]) -> String {
    let line = |(number, address)| format!("   - {address}:1 server-{number}\n");
    let servers: String = servers.iter().enumerate().map(line).collect();
    format!("side:\n  listen: 127.0.0.1:{port}\n  {}\n  servers:\n{servers}", POOL_SETTINGS.join("\n  "))
}

#[cfg(test)]
mod tests {
    use super::configuration;

    #[test]
    fn a_proxys_file_names_its_servers() {
        let servers = ["127.0.0.1:7".parse().expect("an address"), "127.0.0.1:8".parse().expect("an address")];
        let file = configuration(9, &servers);
        assert!(file.starts_with("side:\n  listen: 127.0.0.1:9\n"), "{file}");
        assert!(file.ends_with("  servers:\n   - 127.0.0.1:7:1 server-0\n   - 127.0.0.1:8:1 server-1\n"), "{file}");
    }
}
