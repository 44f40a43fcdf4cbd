//! The periodic work of the control thread.
//!
//! Ticks are frequent while there is work. Otherwise they come as often as gossip wakes the thread anyway, and in the
//! same wake-up: the cost of a hundred idle nodes on one machine is above all how often they wake.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::machine::{Control, Ticks};
use crate::effect::Effect;
use crate::now::{Mono, Now};

/// The interval while there is work.
const TICK: Duration = Duration::from_millis(50);

/// The interval otherwise.
const RESTING_TICK: Duration = Duration::from_millis(100);

/// A tick this late shows that the node itself has slept or waited for the processor.
const PAUSE_MIN: Duration = Duration::from_millis(200);

/// Bytes of the store that each [`TICK`] searches for expired items: a few milliseconds of this thread.
const TIDY_BYTES: usize = 4 << 20;

impl Ticks {
    pub(super) fn next(&self) -> Mono {
        self.last.map_or(Mono(0), |last| last.after(if self.rests { RESTING_TICK } else { TICK }))
    }
}

impl Control {
    /// Call it whenever this thread is awake.
    pub(super) fn tick(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let since = self.ticks.last.map_or(TICK, |last| now.mono.since(last));
        if since < TICK {
            return;
        }
        self.ticks.last = Some(now.mono);
        self.sync_time(now, effects);
        self.watch_rings(now);
        self.publish_wait_reason(now);
        self.keep_awake(now);
        let watches = self.ping_peers(now, effects);
        self.evaluate_health(now, since >= PAUSE_MIN);
        self.publish_flush_sync();
        self.note_isolation(now);
        self.query_last_stops(now, effects);
        self.fetch(now, effects);
        self.settle_recovery(now, effects);
        self.drop_unverified();
        self.repair(now, effects);
        let is_read = self.report_popularity(now, effects);
        self.poll_hint_disk(now, effects);
        self.check_departure(now, effects);
        self.availability.on_tick(now.mono, &self.shared, &self.membership);
        self.calls.retain(|_, call| call.expires > now.mono);
        // A wrong clock would expire saved items.
        if self.time.is_synchronized && self.shared.crawler_enabled.load(Ordering::Relaxed) {
            let ticks = if since >= RESTING_TICK { 2 } else { 1 };
            self.shared.store.maintain(now.cluster, ticks * TIDY_BYTES);
        }
        let reclaims = self.prefix_sync.on_tick(now, &self.shared);
        let repairs = self.shared.repairs_pending.load(Ordering::Relaxed);
        self.ticks.rests = !watches && !is_read && self.recovery.is_empty() && repairs == 0 && self.departing.is_none();
        self.ticks.rests &= !reclaims;
    }
}
