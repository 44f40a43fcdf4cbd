//! Schedules the work that passes over the store, in short steps between the thread's other inputs.
//!
//! Each job does one step at each tick. While any has more to do, further steps follow after [`STEP_INTERVAL`].

use std::time::Duration;

use memring_store::STEP_ENTRIES;

use memring_cluster::now::Mono;

/// About twice as long as a step takes, so that workers find the locks free and keep most of the CPU time.
const STEP_INTERVAL: Duration = Duration::from_millis(2);

/// Expiry goes on at full speed if a step removes this many entries, and in proportion to them below that.
const FULL_SPEED_REMOVALS: usize = STEP_ENTRIES / 8;

/// When the next steps are due. `None` stands for the next tick.
#[derive(Debug, Default)]
pub(super) struct BackgroundSchedule {
    jobs_at: Option<Mono>,
    expiry_at: Option<Mono>,
}

impl BackgroundSchedule {
    pub(super) fn next_deadline(&self) -> Option<Mono> {
        self.jobs_at.into_iter().chain(self.expiry_at).min()
    }

    pub(super) fn on_tick(&mut self, now: Mono) {
        self.jobs_at = Some(now);
        self.expiry_at = Some(now);
    }

    /// Runs `step` if it is due. It returns whether any job has more to do.
    pub(super) fn run_jobs(&mut self, now: Mono, step: impl FnOnce() -> bool) {
        if self.jobs_at.is_some_and(|at| at <= now) {
            self.jobs_at = step().then(|| now.after(STEP_INTERVAL));
        }
    }

    /// Runs `step` if it is due. It returns how many entries it has removed.
    pub(super) fn run_expiry(&mut self, now: Mono, step: impl FnOnce() -> usize) {
        if self.expiry_at.is_some_and(|at| at <= now) {
            let removed = step();
            self.expiry_at =
                (removed > 0).then(|| now.after(STEP_INTERVAL * FULL_SPEED_REMOVALS.div_ceil(removed) as u32));
        }
    }
}
