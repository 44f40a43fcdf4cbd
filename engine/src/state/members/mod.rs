//! The state's members.

mod addresses;
mod availability;
mod drain;
mod list_version;
mod peers;
mod topology;

pub(crate) use self::addresses::ALWAYS;
pub use self::addresses::{Admission, LinkPermit, PeerAddresses};
pub(crate) use self::drain::DepartureProgress;
pub use self::drain::{DrainState, DrainView};
pub(crate) use self::list_version::{AdvertisedList, DIGEST_STAT, ListVersion, VERSION_STAT};
pub(crate) use self::peers::{CALL_TIMEOUT, PeerHealth, ReplyStats};
pub(crate) use self::topology::TopologyCache;
pub use self::topology::{Layout, Topology, TopologyPeer};
