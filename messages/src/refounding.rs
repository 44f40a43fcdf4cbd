//! The request by which a recovering replica asks a source to continue without lost replicas.

use memring_protocol::key::Partition;
use memring_protocol::ring::Epoch;
use memring_protocol::version::Slot;
use serde::{Deserialize, Serialize};

/// The body of [`Request::Refound`](crate::Request::Refound). A source that consents replies `Done`, and no longer
/// confirms the copies that the lost replicas may return with.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Refounding {
    /// The epoch of the sender's ring config.
    pub epoch: Epoch,
    /// The members that the sender no longer waits for.
    pub lost: Vec<Slot>,
    /// The partitions that the sender is about to re-found.
    pub partitions: Vec<Partition>,
}
