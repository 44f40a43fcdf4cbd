//! Owns this node's view of the members, itself included: who is in the ring, at which address, and who answers.
//!
//! It must not know how gossip and the ring's consensus reach their results, which the control thread publishes here,
//! nor any key or item.
//!
//! | file | contains |
//! |---|---|
//! | `topology`, `topologies` | a snapshot of the ring config, the placement and the members' liveness; the current one |
//! | `addresses` | which process owns each node name, and which links are served |
//! | `features` | what each peer supports |
//! | `cluster_state` | what pings have reported, other rings, and the node list that clients last got |
//! | `peers`, `measurements` | the verdicts on peers; each worker's measurements behind them |
//! | `reachability` | which members a request may use, by gossip and the verdicts together |
//! | `availability` | whether this node and the cluster can serve, and the error texts if not |
//! | `progress` | whether the members are getting their copies |
//! | `heartbeat` | whether this process was paused for long |
//! | `lifecycle` | what this process has from its last run, and its progress in leaving or stopping |
//! | `departure` | whether this node may leave the ring |

mod addresses;
mod availability;
mod cluster_state;
mod departure;
mod features;
mod heartbeat;
mod lifecycle;
mod measurements;
mod peers;
mod progress;
mod reachability;
mod topologies;
mod topology;

use dashmap::DashMap;

pub use self::addresses::{Admission, LinkPermit, PeerAddresses};
pub(crate) use self::availability::Shortfall;
pub use self::cluster_state::ClusterState;
pub(crate) use self::cluster_state::{AdvertisedList, PingReport};
pub(super) use self::features::PeerFeatures;
pub(super) use self::heartbeat::Heartbeat;
pub(crate) use self::heartbeat::PAUSE_THRESHOLD;
pub use self::lifecycle::{DrainState, DrainView, Lifecycle};
pub(crate) use self::measurements::Measurements;
pub(crate) use self::peers::{CALL_TIMEOUT, PeerHealth};
pub use self::progress::CopyProgress;
pub(crate) use self::topologies::{Topologies, TopologyCache};
pub(crate) use self::topology::Lease;
pub use self::topology::{Layout, Topology, TopologyPeer};

/// A map between threads with the same order in every run.
type SharedMap<K, V> = DashMap<K, V, std::hash::BuildHasherDefault<std::hash::DefaultHasher>>;
