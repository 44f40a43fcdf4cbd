//! Finds ports for servers that must be given theirs before they start.
//!
//! Binding port 0 and closing the socket is a race: the kernel may assign that port to another socket before the server
//! listens, or while it restarts. These ranges are below the ephemeral ports, so the kernel never assigns them.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};

/// For nodes and listeners inside a test's own process.
pub const IN_PROCESS: Range<u16> = 10_000..12_000;

/// For the servers that tests start as processes.
pub const CHILD_PROCESSES: Range<u16> = 12_000..14_000;

/// For the servers of benchmarks.
pub const BENCHMARKS: Range<u16> = 30_000..32_000;

/// Processes with consecutive ids start their search this many ports apart.
const PROCESS_STRIDE: u32 = 67;

/// Returns a port of `range` that is free on loopback for TCP and UDP, and panics if there is none.
///
/// A process gets the same port again only after it has gone through the whole range.
pub fn free_port_in(range: Range<u16>) -> u16 {
    static ATTEMPTS: AtomicU32 = AtomicU32::new(0);

    let first = std::process::id().wrapping_mul(PROCESS_STRIDE);
    for _ in 0..range.len() {
        let offset = first.wrapping_add(ATTEMPTS.fetch_add(1, Ordering::Relaxed));
        let port = range.start + (offset % u32::from(range.end - range.start)) as u16;
        if is_free_on(Ipv4Addr::LOCALHOST, port) {
            return port;
        }
    }
    panic!("no free port in {range:?}");
}

/// Whether both a TCP and a UDP socket can bind this address.
pub fn is_free_on(host: Ipv4Addr, port: u16) -> bool {
    let address = (host, port);
    TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn ports_differ_although_no_server_listens_yet() {
        let ports: BTreeSet<u16> = (0..500).map(|_| free_port_in(BENCHMARKS)).collect();

        assert_eq!(ports.len(), 500);
        assert!(ports.iter().all(|port| BENCHMARKS.contains(port)));
    }

    #[test]
    fn a_port_in_use_for_either_protocol_is_not_free() {
        let tcp = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let udp = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");

        assert!(!is_free_on(Ipv4Addr::LOCALHOST, tcp.local_addr().expect("bound").port()));
        assert!(!is_free_on(Ipv4Addr::LOCALHOST, udp.local_addr().expect("bound").port()));
    }
}
