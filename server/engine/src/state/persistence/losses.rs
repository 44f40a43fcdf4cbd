//! Records why a start has not kept saved items, for the log, the metrics and `memring doctor`.

use std::collections::BTreeMap;
use std::fmt::Display;

use parking_lot::Mutex;

use memring_cluster::stop_time::StopTimeError;

/// The rule by which saved items were lost. docs/reference/restarts.md has a row for each.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum LossCause {
    /// The last stop did not save all items.
    Unsaved,
    /// A file is damaged, or cannot be read.
    Damaged,
    /// A file is of another node, cluster or format.
    Foreign,
    /// A file is older than `--remove-after`.
    TooOld,
    /// The node has run since it wrote a file.
    Outdated,
    /// The ring has changed without the node.
    RingChanged,
    /// Too few replicas can confirm a saved copy.
    Unconfirmed,
    /// The clocks are far behind the stop, or were set back while the cluster ran.
    Clock,
    /// The items do not fit the node's present limits.
    Limits,
    /// A node that was alone had a delayed flush, and now joins others.
    PendingFlush,
}

impl LossCause {
    /// Each cause with its label in the metrics.
    pub const LABELS: [(Self, &str); 10] = [
        (Self::Unsaved, "unsaved"),
        (Self::Damaged, "damaged"),
        (Self::Foreign, "foreign"),
        (Self::TooOld, "too_old"),
        (Self::Outdated, "outdated"),
        (Self::RingChanged, "ring_changed"),
        (Self::Unconfirmed, "unconfirmed"),
        (Self::Clock, "clock"),
        (Self::Limits, "limits"),
        (Self::PendingFlush, "pending_flush"),
    ];
}

impl From<StopTimeError> for LossCause {
    fn from(error: StopTimeError) -> Self {
        match error {
            StopTimeError::TooOld { .. } => Self::TooOld,
            StopTimeError::InFuture(_) | StopTimeError::SetBack(_) => Self::Clock,
        }
    }
}

/// The losses of this process, by cause.
#[derive(Default)]
pub struct Losses(Mutex<BTreeMap<LossCause, LossRecord>>);

struct LossRecord {
    count: u64,
    first_description: String,
}

impl Losses {
    /// Logs an error about lost items, and keeps it for the metrics and `memring doctor`. It must name no key.
    pub fn report(&self, cause: LossCause, description: impl Display) {
        tracing::error!("{description}");

        let first = || LossRecord { count: 0, first_description: description.to_string() };
        self.0.lock().entry(cause).or_insert_with(first).count += 1;
    }

    /// How many losses with this cause were reported.
    pub fn count(&self, cause: LossCause) -> u64 {
        self.0.lock().get(&cause).map_or(0, |record| record.count)
    }

    /// The first report of each cause.
    pub fn first_descriptions(&self) -> Vec<String> {
        self.0.lock().values().map(|record| record.first_description.clone()).collect()
    }
}
