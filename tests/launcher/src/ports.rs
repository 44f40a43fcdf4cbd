//! Finds ports for servers that must be given theirs before they start.
//!
//! Binding port 0 and closing the socket is a race: the kernel may assign that port to another socket before the server
//! listens, or while it restarts. These ranges are below the ephemeral ports, so the kernel never assigns them.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::os::unix::net::UnixListener;
use std::sync::atomic::{AtomicU32, Ordering};

/// For nodes and listeners inside a test's own process.
pub const IN_PROCESS: Range<u16> = 10_000..12_000;

/// For single ports on the command lines of tests.
pub const CHILD_PROCESSES: Range<u16> = 12_000..14_000;

/// For the nodes that keep their ports through restarts.
const BLOCKS: Range<u16> = 14_000..30_000;

/// The Python tests divide the ports into the same blocks.
const BLOCK_PORTS: u16 = 10;

/// Processes with consecutive ids start their search this many ports apart.
const PROCESS_STRIDE: u32 = 67;

/// Consecutive ports that no other test chooses, although they look free while their node starts or is down.
#[derive(Debug)]
pub(crate) struct PortBlock {
    first: u16,
    _lock: Option<UnixListener>,
}

impl PortBlock {
    /// Panics if no block is free.
    pub(crate) fn reserve() -> Self {
        let reserve = |block: u16| {
            let first = block * BLOCK_PORTS;
            let lock = lock(first).ok()?;
            (first..first + BLOCK_PORTS).all(is_free).then_some(Self { first, _lock: lock })
        };

        let blocks = BLOCKS.start / BLOCK_PORTS..BLOCKS.end / BLOCK_PORTS;
        candidates(blocks).find_map(reserve).expect("a free block of ports")
    }

    pub(crate) fn first(&self) -> u16 {
        self.first
    }
}

/// Returns a port of `range` that is free on loopback for TCP and UDP, and panics if there is none.
///
/// A process gets the same port again only after it has gone through the whole range.
pub fn free_port_in(range: Range<u16>) -> u16 {
    candidates(range.clone()).find(|port| is_free(*port)).unwrap_or_else(|| panic!("no free port in {range:?}"))
}

/// Returns numbers of `range`, beginning after those that this process has tried before.
fn candidates(range: Range<u16>) -> impl Iterator<Item = u16> {
    static ATTEMPTS: AtomicU32 = AtomicU32::new(0);

    let first = std::process::id().wrapping_mul(PROCESS_STRIDE);
    (0..range.len()).map(move |_| {
        let offset = first.wrapping_add(ATTEMPTS.fetch_add(1, Ordering::Relaxed));
        range.start + (offset % u32::from(range.end - range.start)) as u16
    })
}

/// Whether both a TCP and a UDP socket can bind this port on loopback.
fn is_free(port: u16) -> bool {
    let address = (Ipv4Addr::LOCALHOST, port);
    TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok()
}

/// Takes the lock of `tests/e2e/cluster.py`. The name of an abstract socket is unique in the network namespace, and is
/// released when the process exits.
#[cfg(target_os = "linux")]
fn lock(first_port: u16) -> std::io::Result<Option<UnixListener>> {
    use std::os::linux::net::SocketAddrExt;

    let name = std::os::unix::net::SocketAddr::from_abstract_name(format!("memring-test-ports-{first_port}"))?;
    UnixListener::bind_addr(&name).map(Some)
}

/// Other systems have no abstract sockets.
#[cfg(not(target_os = "linux"))]
fn lock(_first_port: u16) -> std::io::Result<Option<UnixListener>> {
    Ok(None)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn ports_differ_although_no_server_listens_yet() {
        let ports: BTreeSet<u16> = (0..500).map(|_| free_port_in(CHILD_PROCESSES)).collect();

        assert_eq!(ports.len(), 500);
        assert!(ports.iter().all(|port| CHILD_PROCESSES.contains(port)));
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_block_stays_locked_although_no_server_listens() {
        let block = PortBlock::reserve();

        assert!(lock(block.first()).is_err());
        assert!(BLOCKS.contains(&block.first()));
    }

    #[test]
    fn a_port_in_use_for_either_protocol_is_not_free() {
        let tcp = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let udp = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");

        assert!(!is_free(tcp.local_addr().expect("bound").port()));
        assert!(!is_free(udp.local_addr().expect("bound").port()));
    }
}
