//! The state's copies.

mod demand;
mod keepers;
mod repair;
mod roles;

pub(crate) use self::demand::PartitionDemand;
pub(crate) use self::repair::{REPAIR_QUEUE_BYTES_MAX, RepairState};
pub(crate) use self::roles::{LastWriter, PartitionRoles, Term};
