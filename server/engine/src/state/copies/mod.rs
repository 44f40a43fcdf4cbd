//! Owns the state of this node's copies: which are complete, which it leads, and what the other replicas lack.
//!
//! It must not know the steps of a takeover, a recovery or a repair. The workers and the control thread run those, and
//! record their results here. The entries themselves are in the store.
//!
//! | file | contains |
//! |---|---|
//! | `roles` | for each partition: whether the copy is complete, this node's term, and its changes in flight |
//! | `change_counter`, `last_writer` | the atomics of a role: its changes in flight, and who took the last write |
//! | `status` | whether a copy counts in quorums, and how it compares with the other replicas' |
//! | `lineage` | where the latest versions came from, for the retries of writes |
//! | `repair` | hints, and the findings of anti-entropy |
//! | `keepers` | which replicas keep a cold item |
//! | `demand` | which incomplete copies clients want most |

mod change_counter;
mod demand;
mod keepers;
mod last_writer;
mod lineage;
mod repair;
mod roles;
mod status;

pub(super) use self::demand::PartitionDemand;
pub(crate) use self::last_writer::LastWriter;
pub(super) use self::lineage::LineageLog;
pub(crate) use self::repair::REPAIR_QUEUE_BYTES_MAX;
pub(super) use self::repair::RepairState;
pub(super) use self::roles::PartitionRoles;
pub(crate) use self::roles::{EndedChanges, Term};
