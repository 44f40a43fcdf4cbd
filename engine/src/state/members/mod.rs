//! Owns this node's view of the members, itself included: who is in the ring, at which address, and who answers.
//!
//! It must not know how gossip and the ring's consensus reach their results, which the control thread publishes here,
//! nor any key or item.
//!
//! | file | contains |
//! |---|---|
//! | `topology` | the ring config, the placement and the members' liveness, as one snapshot |
//! | `addresses` | which process owns each node name, and which links are served |
//! | `features` | what each peer supports |
//! | `cluster_state`, `list_version` | what pings have reported, clock offsets and other rings; the node list that clients last got |
//! | `peers`, `measurements` | the verdicts on peers; each worker's measurements behind them |
//! | `reachability` | which members a request may use, by gossip and the verdicts together |
//! | `availability` | whether this node and the cluster can serve, and the error texts if not |
//! | `progress` | whether the members are getting their copies |
//! | `heartbeat` | whether this process was paused for long |
//! | `lifecycle` | what this process has from its last run, and whether it stops |
//! | `drain`, `departure` | the progress of leaving the ring; whether this node may leave and stop |

mod addresses;
mod availability;
mod cluster_state;
mod departure;
mod drain;
mod features;
mod heartbeat;
mod lifecycle;
mod list_version;
mod measurements;
mod peers;
mod progress;
mod reachability;
mod topology;

use dashmap::DashMap;

pub use self::addresses::{Admission, LinkPermit, PeerAddresses};
pub(super) use self::cluster_state::ClusterState;
pub(crate) use self::cluster_state::PingReport;
pub use self::drain::{DrainState, DrainView};
pub(super) use self::features::PeerFeatures;
pub(super) use self::heartbeat::Heartbeat;
pub(super) use self::lifecycle::Lifecycle;
pub(crate) use self::list_version::AdvertisedList;
pub(crate) use self::measurements::Measurements;
pub(crate) use self::peers::{CALL_TIMEOUT, PeerHealth};
pub use self::progress::CopyProgress;
pub use self::topology::{Layout, Topology};
pub(crate) use self::topology::{TopologyCache, TopologyPeer};

/// A map between threads with the same order in every run.
type SharedMap<K, V> = DashMap<K, V, std::hash::BuildHasherDefault<std::hash::DefaultHasher>>;
