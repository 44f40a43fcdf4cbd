//! Who talks to this node without TLS while a cluster moves to it, or back.
//!
//! A node that seals its gossip speaks TLS too. Until it is heard to, it gets both, each packet twice, and plain links:
//! everybody understands one of them. Must not know packets.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use parking_lot::Mutex;

/// The most nodes that are remembered: far above any cluster.
const PEERS_MAX: usize = 8 * 1024;

/// Whether each node was last heard to seal.
#[derive(Debug, Default)]
pub(crate) struct PlainPeers(Mutex<BTreeMap<SocketAddr, bool>>);

impl PlainPeers {
    /// Whether a node is to be talked to without TLS.
    pub(crate) fn is_plain(&self, peer: SocketAddr) -> bool {
        !self.0.lock().get(&peer).copied().unwrap_or_default()
    }

    /// A node was heard, with or without a seal.
    pub(crate) fn record(&self, peer: SocketAddr, is_sealed: bool) {
        let mut peers = self.0.lock();
        if peers.len() >= PEERS_MAX && !peers.contains_key(&peer) {
            peers.clear();
        }
        peers.insert(peer, is_sealed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_plain_until_it_seals_and_again_when_it_does_not() {
        let (peers, at) = (PlainPeers::default(), SocketAddr::from(([127, 0, 0, 1], 1)));
        assert!(peers.is_plain(at));
        peers.record(at, true);
        assert!(!peers.is_plain(at));
        peers.record(at, false);
        assert!(peers.is_plain(at));
    }
}
