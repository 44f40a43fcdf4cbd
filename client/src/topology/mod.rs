//! The servers of a cache at one moment, and the placement of keys. A refresh replaces the entire topology.
//!
//! ```text
//! Topology ── Ring          memring that reports its ring: the same placement as on the servers
//!           ├ AnyNode       memring that does not: every node answers for every key
//!           └ Ketama, Jump  memcached servers, each with its own keys
//! ```

mod discover;
mod jump;
mod ketama;
mod ring;
pub(crate) mod routing;

use memring_protocol::key::Token;
use memring_protocol::ring::Epoch;
use memring_protocol::text::MemberState;

pub(crate) use self::discover::{DiscoveryParams, discover};
use self::jump::JumpHash;
use self::ketama::Ketama;
pub(crate) use self::ring::ReplicaIndices;
pub use self::ring::Ring;
#[cfg(test)]
pub(crate) use self::ring::tests as ring_tests;

/// How keys are placed on memcached servers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Hash {
    /// Like libmemcached with `KETAMA_WEIGHTED` and equal weights, and many other clients: 160 points for each server,
    /// MD5. If a server is added or removed anywhere in the list, only its share of the keys moves. The default.
    #[default]
    Ketama,
    /// Like Grafana's clients (dskit): jump hash of the key's XXH64 over the names in natural order. If a server is
    /// added or removed anywhere but at the end of that order, many keys move.
    Jump,
}

/// One server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Server {
    /// Its name on the ring, or its address without a ring.
    pub name: String,
    /// `host:port` for clients; empty if no node knows it yet.
    pub address: String,
    /// Its failure domain; empty if it has none.
    pub zone: String,
    /// Its health, as the node that gave the ring sees it.
    pub state: MemberState,
    /// The part of its partitions with complete copies, in thousandths.
    pub synced_permille: u16,
}

impl Server {
    /// A server of which only the address is known.
    fn at(address: &str) -> Self {
        Self {
            name: address.to_owned(),
            address: address.to_owned(),
            zone: String::new(),
            state: MemberState::Unknown,
            synced_permille: 1000,
        }
    }

    /// Whether the server's address is known and the cluster does not consider it down.
    pub fn is_up(&self) -> bool {
        !self.address.is_empty() && !matches!(self.state, MemberState::Failed | MemberState::Restarting)
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum KeyPlacement {
    Ring(Ring),
    AnyNode,
    Ketama(Ketama),
    Jump(JumpHash),
}

/// The servers of one moment, and their keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Topology {
    servers: Vec<Server>,
    placement: KeyPlacement,
}

impl Topology {
    /// A memring ring.
    pub fn of_ring(ring: Ring) -> Self {
        Self { servers: ring.servers(), placement: KeyPlacement::Ring(ring) }
    }

    /// Nodes of one memring cluster. Each answers for any key.
    pub fn of_any_node(addresses: &[String]) -> Self {
        Self {
            servers: addresses.iter().map(|address| Server::at(address)).collect(),
            placement: KeyPlacement::AnyNode,
        }
    }

    /// memcached servers that do not know each other.
    pub fn of_memcached(addresses: &[String], hash: Hash) -> Self {
        let placement = match hash {
            Hash::Ketama => KeyPlacement::Ketama(Ketama::of(addresses)),
            Hash::Jump => KeyPlacement::Jump(JumpHash::of(addresses)),
        };
        Self { servers: addresses.iter().map(|address| Server::at(address)).collect(), placement }
    }

    /// All servers.
    pub fn servers(&self) -> &[Server] {
        &self.servers
    }

    /// The ring, if there is one.
    pub fn ring(&self) -> Option<&Ring> {
        match &self.placement {
            KeyPlacement::Ring(ring) => Some(ring),
            _ => None,
        }
    }

    /// The ring config's number; 0 without a ring.
    pub fn epoch(&self) -> Epoch {
        self.ring().map_or(Epoch(0), |ring| ring.config().epoch)
    }

    /// Whether the servers form one cluster, in which any server answers for any key, even if it is not a replica.
    pub fn is_one_cache(&self) -> bool {
        matches!(self.placement, KeyPlacement::Ring(_) | KeyPlacement::AnyNode)
    }

    /// The servers of a key in order of preference: its replicas on a ring, all servers if any node answers, or its one
    /// memcached server.
    pub fn replicas(&self, key: &[u8]) -> Vec<&Server> {
        self.replica_indices(key).into_iter().map(|number| &self.servers[number]).collect()
    }

    /// Like [`Topology::replicas`], as indices into [`Topology::servers`].
    pub(crate) fn replica_indices(&self, key: &[u8]) -> ReplicaIndices {
        self.locate(key).0
    }

    /// Returns the replicas of a key, and the index at which the search for other servers starts. It hashes the key
    /// once.
    pub(crate) fn locate(&self, key: &[u8]) -> (ReplicaIndices, usize) {
        let count = self.servers.len();
        let rotation = |token: Token| (token.0 % count.max(1) as u64) as usize;
        match &self.placement {
            KeyPlacement::Ring(ring) => {
                let token = Token::of(key);
                (ring.replica_indices(token), rotation(token))
            }
            // By key, so that gets of one key use the same server and can be joined.
            KeyPlacement::AnyNode => {
                let start = rotation(Token::of(key));
                ((start..start + count).map(|number| number % count).collect(), start)
            }
            KeyPlacement::Ketama(ketama) => (ketama.server_of(key).into_iter().collect(), 0),
            KeyPlacement::Jump(jump) => (jump.server_of(key).into_iter().collect(), 0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(count: usize) -> Vec<String> {
        (0..count).map(|number| format!("10.0.0.{number}:11211")).collect()
    }

    #[test]
    fn any_node_answers_for_any_key_and_keys_begin_everywhere() {
        let topology = Topology::of_any_node(&addresses(3));
        let mut first = [0; 3];
        for key in 0..300 {
            let replicas: Vec<usize> = topology.replica_indices(format!("key-{key}").as_bytes()).to_vec();
            assert_eq!(replicas.len(), 3);
            assert!((0..3).all(|server| replicas.contains(&server)));
            first[replicas[0]] += 1;
        }
        assert!(first.iter().all(|&count| count > 60), "{first:?}");
        assert!(topology.is_one_cache() && topology.ring().is_none());
    }

    #[test]
    fn a_key_has_one_memcached_server_and_all_have_keys() {
        for hash in [Hash::Ketama, Hash::Jump] {
            let topology = Topology::of_memcached(&addresses(4), hash);
            let mut counts = [0; 4];
            for key in 0..4000 {
                let replicas: Vec<usize> = topology.replica_indices(format!("key-{key}").as_bytes()).to_vec();
                let [replica] = replicas[..] else { panic!("{replicas:?}") };
                counts[replica] += 1;
            }
            assert!(counts.iter().all(|&count| count > 700), "{hash:?}: {counts:?}");
            assert!(!topology.is_one_cache());
        }
    }

    #[test]
    fn no_servers_have_no_keys() {
        for topology in [
            Topology::of_any_node(&[]),
            Topology::of_memcached(&[], Hash::Ketama),
            Topology::of_memcached(&[], Hash::Jump),
        ] {
            assert!(topology.replicas(b"key").is_empty());
        }
    }
}
