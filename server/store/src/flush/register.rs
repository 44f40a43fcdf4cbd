//! The flush register, which decides whether an entry is flushed.
//!
//! A flush removes nothing. It sets a *floor*: entries whose [`Stamp`] is not above it count as absent.
//!
//! - A plain flush raises the floor of all keys.
//! - A *pending* flush does so at a set time. Its *identity* is the stamp of its request.
//! - A *paced* flush applies its stamp to one partition after another, and has so far *reached* the lowest-numbered.
//! - A *prefix* flush is a floor for the keys with one prefix.
//!
//! Every access to the store consults the register, so changes are made under a lock and then published to atomics.
//! There is no timer: the first access after a scheduled step is due applies that step.

use std::sync::Arc;

use arc_swap::ArcSwap;
use memring_protocol::entry::UnixMillis;
use memring_protocol::flush::{FlushState, PacedFlush};
use memring_protocol::key::{PARTITIONS, Partition};
use memring_protocol::prefix_flush::{PREFIXES_MAX, PrefixTable};
use memring_protocol::version::Stamp;

use super::prefixes::{Prefixes, ReclaimPasses};
use crate::sync::{AtomicU64, Mutex, Ordering};

/// The value of `due` when nothing is scheduled.
const NEVER: u64 = u64::MAX;

/// The bounds of what is flushed at one time.
#[derive(Clone, Copy)]
pub(crate) struct Floors<'a> {
    /// No stamp above this is flushed. This one comparison is all that a read pays for flushes of any kind.
    pub(crate) highest: Stamp,
    /// Every stamp up to this is flushed. It equals `highest` unless a paced flush is running or a prefix is flushed.
    pub(crate) everywhere: Stamp,
    /// Decides the stamps in between.
    pub(crate) register: &'a FlushRegister,
}

/// The flushes of a store. Readers use the atomics, which `publish` derives from `state`.
pub(crate) struct FlushRegister {
    highest: AtomicU64,
    everywhere: AtomicU64,
    /// Stamps up to this are flushed in the first `reached` partitions.
    paced: AtomicU64,
    reached: AtomicU64,
    /// Replaced only under the lock of `state`.
    prefixes: ArcSwap<Prefixes>,
    /// When the next scheduled step is due, in unix milliseconds.
    due: AtomicU64,
    state: Mutex<RegisterState>,
}

#[derive(Default)]
struct RegisterState {
    flush: FlushState,
    /// The identity of the last pending flush that took effect.
    applied: Option<Stamp>,
    /// How many partitions the paced flush has covered on this node. It does not fall if the clock is set back.
    reached: u16,
    passes: ReclaimPasses,
}

impl FlushRegister {
    pub(crate) fn new() -> Self {
        Self {
            highest: AtomicU64::new(Stamp::ZERO.0),
            everywhere: AtomicU64::new(Stamp::ZERO.0),
            paced: AtomicU64::new(Stamp::ZERO.0),
            reached: AtomicU64::new(0),
            prefixes: ArcSwap::from_pointee(Prefixes::new(PrefixTable::default(), PrefixTable::default())),
            due: AtomicU64::new(NEVER),
            state: Mutex::new(RegisterState::default()),
        }
    }

    /// Returns what is flushed at `now`, after applying any step that is due.
    #[inline]
    pub(crate) fn floors(&self, now: UnixMillis) -> Floors<'_> {
        if self.due.load(Ordering::Acquire) <= now.0 {
            self.apply_due(now);
        }

        let highest = Stamp(self.highest.load(Ordering::Acquire));
        let everywhere = Stamp(self.everywhere.load(Ordering::Acquire));
        Floors { highest, everywhere, register: self }
    }

    /// Returns the highest stamp that is flushed for every key.
    pub(crate) fn floor_of_all(&self) -> Stamp {
        Stamp(self.everywhere.load(Ordering::Acquire))
    }

    /// Returns the highest stamp that a flush of any kind covers for this key.
    pub(crate) fn floor_of(&self, partition: Partition, key: &[u8]) -> Stamp {
        // Load in the reverse order of the stores in `publish`, so that a concurrent change hides no flush.
        let by_prefix = self.prefixes.load().floor_of(key);
        let paced = Stamp(self.paced.load(Ordering::Acquire));
        let is_reached = partition.index() < self.reached.load(Ordering::Acquire) as usize;
        let everywhere = Stamp(self.everywhere.load(Ordering::Acquire));

        let by_pace = if is_reached { paced } else { Stamp::ZERO };
        by_prefix.max(everywhere).max(by_pace)
    }

    /// Returns the stamp of the last paced flush, whether or not it has finished.
    #[cold]
    pub(crate) fn paced_stamp(&self) -> Stamp {
        self.state().paced.map_or(Stamp::ZERO, |paced| paced.stamp)
    }

    pub(crate) fn prefixes(&self) -> Arc<Prefixes> {
        self.prefixes.load_full()
    }

    pub(crate) fn merge_prefixes(&self, other: &PrefixTable) {
        let mut state = self.state.lock();
        let before = self.prefixes();
        if !before.table().includes(other) {
            self.replace_table(&mut state, &before.table().merged(other));
        }
    }

    /// Merges a new flush. False if that would make the table grow beyond [`PREFIXES_MAX`].
    pub(crate) fn add_prefix(&self, flush: &PrefixTable) -> bool {
        let mut state = self.state.lock();
        let before = self.prefixes();
        let merged = before.table().merged(flush);
        if merged.len() > PREFIXES_MAX.max(before.table().len()) {
            return false;
        }

        self.replace_table(&mut state, &merged);
        true
    }

    /// Returns the next of the index's `tables` hash tables to search for entries of flushed prefixes. One thread calls
    /// this, and searches each table before it requests the next. Ended flushes are forgotten after a full pass.
    pub(crate) fn next_table(&self, tables: u64) -> Option<u64> {
        let mut state = self.state.lock();
        state.passes.set_tables(tables);
        if state.passes.take_last_complete() {
            let table = PrefixTable::clone(self.prefixes.load().table());
            self.prefixes.store(Arc::new(Prefixes::new(table, PrefixTable::default())));
            self.publish(&state);
        }

        state.passes.next_table()
    }

    pub(crate) fn is_reclaiming(&self) -> bool {
        self.state.lock().passes.is_running()
    }

    /// Installs a new table of prefix flushes, and begins a pass over the index to remove their entries. Flushes that
    /// have left the table keep applying, as *ending* ones, until that pass is complete.
    fn replace_table(&self, state: &mut RegisterState, table: &PrefixTable) {
        let before = self.prefixes();
        let table = table.above(state.flush.floor);
        if table == **before.table() {
            return;
        }

        let ended = before.table().ended_in(&table);
        if ended.is_empty() {
            state.passes.begin();
        } else {
            state.passes.begin_last();
        }
        let prefixes = Prefixes::new(table, before.ending().merged(&ended));

        // Raise `highest` before the table is visible. A thread that sees the new table may report to peers that this
        // node applies it, and readers only consult the table for stamps up to `highest`.
        self.highest.fetch_max(prefixes.newest().0, Ordering::Release);
        self.prefixes.store(Arc::new(prefixes));
        self.publish(state);
    }

    pub(crate) fn state(&self) -> FlushState {
        self.state.lock().flush
    }

    /// Merges another flush state, keeping the later of each part. The result does not depend on the order of merges.
    pub(crate) fn merge(&self, other: FlushState) {
        let mut state = self.state.lock();
        let mine = state.flush;

        let identity = |flush: FlushState| flush.pending.map(|(identity, _)| identity);
        if identity(other) > identity(mine) {
            state.flush.pending = other.pending;
        }

        state.flush.floor = mine.floor.max(other.floor);
        state.merge_paced(other.paced);
        self.publish(&state);
    }

    #[cold]
    fn apply_due(&self, now: UnixMillis) {
        let mut state = self.state.lock();

        if let Some((identity, at)) = state.pending()
            && at <= now
        {
            state.flush.floor = state.flush.floor.max(Stamp::end_of(at.0));
            state.applied = Some(identity);
        }

        if let Some(paced) = state.running() {
            state.reached = state.reached.max(paced.reached(now));
            if state.reached == PARTITIONS {
                state.flush.floor = paced.stamp;
            }
        }

        let prefixes = self.prefixes();
        if prefixes.table().next_due().is_some_and(|at| at <= now) {
            self.replace_table(&mut state, &prefixes.table().advanced_to(now));
        }

        self.publish(&state);
    }

    /// Copies `state` to the atomics, and computes when the next step is due.
    fn publish(&self, state: &RegisterState) {
        let floor = state.flush.floor;
        let paced = state.running().map_or(floor, |paced| paced.stamp);

        // The order of these stores matters. A reader that sees a higher `paced` also sees its `reached`. A reader that
        // sees `reached` restart also sees the floor of the replaced paced flush in `everywhere`. A reader that sees
        // that nothing is `due` also sees the result of the last step.
        let old_floor = Stamp(self.everywhere.swap(floor.0, Ordering::Release));
        debug_assert!(old_floor <= floor, "flushed entries never reappear");
        self.reached.store(state.reached.into(), Ordering::Release);
        self.paced.store(paced.0, Ordering::Release);

        // Prefix flushes at or below the new floor hide nothing more, so drop them.
        if old_floor < floor {
            let before = self.prefixes();
            self.prefixes.store(Arc::new(Prefixes::new(before.table().above(floor), before.ending().above(floor))));
        }

        let prefixes = self.prefixes.load();
        self.highest.store(paced.max(prefixes.newest()).0, Ordering::Release);
        self.due.store(state.next_due(prefixes.table()), Ordering::Release);
    }
}

impl RegisterState {
    /// Returns when a flush of any kind takes its next step, in unix milliseconds, or [`NEVER`].
    fn next_due(&self, prefixes: &PrefixTable) -> u64 {
        let of_paced = self.running().map_or(NEVER, |paced| paced.reaches(self.reached + 1).0);
        let of_prefix = prefixes.next_due().map_or(NEVER, |at| at.0);
        let of_pending = self.pending().map_or(NEVER, |(_, at)| at.0);
        of_paced.min(of_prefix).min(of_pending)
    }

    /// Returns the identity and the time of the pending flush, unless it has taken effect.
    fn pending(&self) -> Option<(Stamp, UnixMillis)> {
        self.flush.pending.filter(|(identity, _)| self.applied != Some(*identity))
    }

    /// Returns the paced flush, unless the floor covers it.
    fn running(&self) -> Option<PacedFlush> {
        self.flush.paced.filter(|paced| paced.stamp > self.flush.floor)
    }

    /// Keeps the later of two paced flushes running. The other completes at once, because entries that it has already
    /// flushed must not reappear.
    fn merge_paced(&mut self, other: Option<PacedFlush>) {
        let Some(other) = other else { return };

        if let Some(mine) = self.flush.paced {
            if mine.stamp == other.stamp {
                return;
            }

            let earlier = mine.stamp.min(other.stamp);
            self.flush.floor = self.flush.floor.max(earlier);
            if mine.stamp > other.stamp {
                return;
            }
        }

        self.flush.paced = Some(other);
        self.reached = 0;
    }
}
