//! Resolves host names. Each has its own thread for that, so one that gets no answer delays no other.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::time::Duration;

use memring_config::Config;
use memring_server::runtime::blocking::BlockingCalls;

/// Long enough for the second name server, which the C library tries after five seconds (resolv.conf(5)).
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(8);

/// Finds the addresses of one host.
pub(crate) struct Resolver {
    host: String,
    port: u16,
    lookups: BlockingCalls,
}

impl Resolver {
    pub(crate) fn new(host: &str, port: u16) -> Self {
        Self { host: host.to_owned(), port, lookups: BlockingCalls::new("resolve", LOOKUP_TIMEOUT) }
    }

    /// Returns one for each target of `--join`, in their order.
    pub(crate) fn for_join(config: &Config) -> impl Iterator<Item = Self> {
        config.join.iter().map(|target| Self::new(&target.host, target.port.unwrap_or(config.join_port())))
    }

    /// The address, if the host is one and needs no lookup.
    pub(crate) fn literal(&self) -> Option<SocketAddr> {
        self.host.parse().ok().map(|ip| self.address(ip))
    }

    pub(crate) async fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        if let Some(address) = self.literal() {
            return Ok(vec![address]);
        }

        let name = (self.host.clone(), self.port);
        let found = self.lookups.run(move || name.to_socket_addrs()).await??;
        Ok(found.map(|found| self.address(found.ip())).collect())
    }

    /// Converts IPv4-mapped addresses, so that equal addresses compare equal.
    fn address(&self, ip: IpAddr) -> SocketAddr {
        SocketAddr::new(ip.to_canonical(), self.port)
    }
}
