//! The start and the end of this process: what it has from its last run, and how far it is with stopping.

use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;

use super::drain::DrainView;
use crate::state::persistence::SavedCopies;

#[derive(Default)]
pub(crate) struct Lifecycle {
    /// Whether the store has items of the process's last run.
    pub(crate) restored: AtomicBool,
    /// What the last run knew of the copies that it saved, until the control thread starts.
    pub(crate) saved: Mutex<Option<SavedCopies>>,
    /// A client has requested a drain, and the control thread has not started it yet.
    pub(crate) drain_requested: AtomicBool,
    pub(super) departure: Mutex<DepartureProgress>,
    pub(crate) stopping: AtomicBool,
}

/// What the control thread has last published about this node's drain or stop.
#[derive(Default)]
pub(super) struct DepartureProgress {
    pub(super) view: DrainView,
    pub(super) may_stop: bool,
}
