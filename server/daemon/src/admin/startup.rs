//! `/startupz?strict`: whether this node has finished filling, why not, and whether it is stuck.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use memring_cluster::now::Mono;
use memring_engine::state::{CopyProgress, DrainState};
use parking_lot::Mutex;

use super::{Admin, health};

/// A start is stuck after this time without progress, beyond the time for which it waits for absent nodes on purpose.
const STUCK_AFTER: Duration = Duration::from_secs(60);

/// How often a starting node checks its progress if nobody probes it.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Why a node has not finished filling.
pub(crate) struct Unfilled {
    reason: String,
    /// The time without progress, once that is too long.
    pub(crate) stuck_for: Option<Duration>,
}

impl fmt::Display for Unfilled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(time) = self.stuck_for {
            write!(f, "stuck for {} s: ", time.as_secs())?;
        }
        f.write_str(&self.reason)
    }
}

/// Remembers when the filling last made progress.
pub(crate) struct StartWatch {
    files_advanced_at: Arc<AtomicU64>,
    /// `None` while the node is filled.
    filling: Mutex<Option<Filling>>,
}

struct Filling {
    copies: CopyProgress,
    advanced_at: Mono,
}

impl StartWatch {
    pub(crate) fn new(files_advanced_at: Arc<AtomicU64>) -> Self {
        Self { files_advanced_at, filling: Mutex::default() }
    }
}

impl Admin {
    /// Checks that this node is a full member with all its copies.
    pub(crate) fn check_filled(&self) -> Result<(), Unfilled> {
        let mut filling = self.start.filling.lock();
        let Some(reason) = self.unfilled_reason() else {
            *filling = None;
            return Ok(());
        };

        let now = self.clock.mono();
        let filling = filling.get_or_insert_with(|| Filling { copies: CopyProgress::default(), advanced_at: now });
        if filling.copies.poll(&self.shared) {
            filling.advanced_at = now;
        }

        let files_advanced_at = Mono(self.start.files_advanced_at.load(Ordering::Relaxed));
        let idle = now.since(filling.advanced_at.max(files_advanced_at));
        let is_stuck = idle.saturating_sub(self.intended_wait()) >= STUCK_AFTER;
        Err(Unfilled { reason, stuck_for: is_stuck.then_some(idle) })
    }

    fn unfilled_reason(&self) -> Option<String> {
        if let Err(restoring) = health::has_items(self.restore_progress.percent()) {
            return Some(restoring);
        }
        if self.shared.is_settled() {
            return None;
        }
        if let Some(waiting) = self.join_problems.waiting(&self.shared) {
            return Some(waiting);
        }

        Some(match self.shared.lifecycle.drain_view().state {
            DrainState::Draining => "draining".to_owned(),
            DrainState::Drained => "drained".to_owned(),
            DrainState::None if self.shared.topology().me().is_none() => "no ring yet".to_owned(),
            DrainState::None if self.shared.is_synced() => "waiting for the ring to complete its change".to_owned(),
            DrainState::None => {
                format!("fetching copies: {:.1} %", f32::from(self.shared.cluster.synced_permille()) / 10.0)
            }
        })
    }

    /// How long the options make this node wait for nodes that are absent.
    fn intended_wait(&self) -> Duration {
        let settings = self.shared.settings();
        match self.shared.cluster.waiting() {
            Some(waiting) if !waiting.knows_ring && settings.keeps_items => settings.start_wait,
            _ => settings.refound_after,
        }
    }
}

/// Follows the start to its end, and logs each time that it gets stuck.
pub(super) async fn watch(admin: Arc<Admin>) {
    let mut was_stuck = false;
    while let Err(unfilled) = admin.check_filled() {
        let is_stuck = unfilled.stuck_for.is_some();
        if is_stuck && !was_stuck {
            tracing::error!("the start is {unfilled}");
        }

        was_stuck = is_stuck;
        tokio::time::sleep(CHECK_EVERY).await;
    }
}
