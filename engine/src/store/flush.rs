//! The flush register: which stamps are flushed, the one flush to come, the one that goes on, and the flushed prefixes.
//!
//! Must not know entries. Reads are a few atomic loads, for every access to the store asks.

use std::sync::Arc;

use arc_swap::ArcSwap;
use memring_protocol::entry::UnixMillis;
use memring_protocol::flush::{FlushState, PacedFlush};
use memring_protocol::key::{PARTITIONS, Partition};
use memring_protocol::prefix_flush::{PREFIXES_MAX, PrefixTable};
use memring_protocol::version::Stamp;

use super::prefixes::{Prefixes, ReclaimPasses};
use super::sync::{AtomicU64, Mutex, Ordering};

/// Nothing is to come.
const NEVER: u64 = u64::MAX;

/// What is flushed at one moment.
#[derive(Clone, Copy)]
pub(super) struct Floors<'a> {
    /// Above this nothing is. This one comparison is all that a read pays for flushes of any kind.
    pub(super) highest: Stamp,
    /// At or below this everything is. The same as `highest`, unless a paced flush goes on or a prefix is pending.
    pub(super) everywhere: Stamp,
    /// Decides the stamps in between.
    pub(super) register: &'a FlushRegister,
}

/// The flushes of a store.
pub(super) struct FlushRegister {
    highest: AtomicU64,
    everywhere: AtomicU64,
    /// In `reached` partitions, those of the lowest numbers, everything up to this stamp is flushed.
    paced: AtomicU64,
    reached: AtomicU64,
    /// Replaced only under the lock of `state`.
    prefixes: ArcSwap<Prefixes>,
    /// When there is something to do next, in unix milliseconds.
    due: AtomicU64,
    state: Mutex<RegisterState>,
}

struct RegisterState {
    flush: FlushState,
    /// The identity of the last pending flush that has happened.
    applied: Option<Stamp>,
    /// How many partitions the paced flush has been through here: a clock that is set back takes none of them back.
    reached: u16,
    passes: ReclaimPasses,
}

impl FlushRegister {
    pub(super) fn new() -> Self {
        Self {
            highest: AtomicU64::new(Stamp::ZERO.0),
            everywhere: AtomicU64::new(Stamp::ZERO.0),
            paced: AtomicU64::new(Stamp::ZERO.0),
            reached: AtomicU64::new(0),
            prefixes: ArcSwap::from_pointee(Prefixes::new(PrefixTable::default(), PrefixTable::default())),
            due: AtomicU64::new(NEVER),
            state: Mutex::new(RegisterState {
                flush: FlushState::default(),
                applied: None,
                reached: 0,
                passes: ReclaimPasses::default(),
            }),
        }
    }

    /// What is flushed at `now`. Does first what is due.
    #[inline]
    pub(super) fn floors(&self, now: UnixMillis) -> Floors<'_> {
        if self.due.load(Ordering::Acquire) <= now.0 {
            self.apply_due(now);
        }
        let highest = Stamp(self.highest.load(Ordering::Acquire));
        Floors { highest, everywhere: Stamp(self.everywhere.load(Ordering::Acquire)), register: self }
    }

    /// Whether a flush of any kind covers an entry.
    pub(super) fn covers(&self, partition: Partition, key: &[u8], stamp: Stamp) -> bool {
        // In the order opposite to that of `publish`.
        self.prefixes.load().covers(key, stamp)
            || (stamp.0 <= self.paced.load(Ordering::Acquire)
                && partition.index() < self.reached.load(Ordering::Acquire) as usize)
            || stamp.0 <= self.everywhere.load(Ordering::Acquire)
    }

    pub(super) fn prefixes(&self) -> Arc<Prefixes> {
        self.prefixes.load_full()
    }

    pub(super) fn merge_prefixes(&self, other: &PrefixTable) {
        let (mut state, before) = (self.state.lock(), self.prefixes());
        if !before.table().includes(other) {
            self.replace_table(&mut state, &before.table().merged(other));
        }
    }

    /// Merges a new flush. False if that would make the table grow beyond [`PREFIXES_MAX`].
    pub(super) fn add_prefix(&self, flush: &PrefixTable) -> bool {
        let (mut state, before) = (self.state.lock(), self.prefixes());
        let merged = before.table().merged(flush);
        let has_space = merged.len() <= PREFIXES_MAX.max(before.table().len());
        if has_space {
            self.replace_table(&mut state, &merged);
        }
        has_space
    }

    /// The next of the index's `tables` to search for flushed prefixes. One thread calls this, and searches each table before it
    /// asks for the next.
    pub(super) fn next_table(&self, tables: u64) -> Option<u64> {
        let mut state = self.state.lock();
        if state.passes.take_last_complete(tables) {
            let table = PrefixTable::clone(self.prefixes.load().table());
            self.prefixes.store(Arc::new(Prefixes::new(table, PrefixTable::default())));
            self.publish(&state);
        }
        state.passes.next_table(tables)
    }

    pub(super) fn is_reclaiming(&self) -> bool {
        self.state.lock().passes.is_running()
    }

    fn replace_table(&self, state: &mut RegisterState, table: &PrefixTable) {
        let (before, table) = (self.prefixes(), table.above(state.flush.floor));
        if table == **before.table() {
            return;
        }
        let ended = before.table().ended_in(&table);
        state.passes.begin(!ended.is_empty());
        let prefixes = Prefixes::new(table, before.ending().merged(&ended));
        // Raised first: a thread that sees the new digest may tell peers that this node applies the table.
        self.highest.fetch_max(prefixes.newest().0, Ordering::Release);
        self.prefixes.store(Arc::new(prefixes));
        self.publish(state);
    }

    pub(super) fn state(&self) -> FlushState {
        self.state.lock().flush
    }

    /// The later of both, part by part: any order of merges ends the same.
    pub(super) fn merge(&self, other: FlushState) {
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

    fn publish(&self, state: &RegisterState) {
        let (floor, running) = (state.flush.floor, state.running());
        // In this order: who sees a higher stamp sees how far it reaches, who sees that it begins anew sees that what it
        // replaced holds everywhere, and who sees that nothing is due any more sees what came of it.
        let has_risen = self.everywhere.swap(floor.0, Ordering::Release) < floor.0;
        self.reached.store(state.reached.into(), Ordering::Release);
        let paced = running.map_or(floor, |paced| paced.stamp);
        self.paced.store(paced.0, Ordering::Release);
        if has_risen {
            let before = self.prefixes();
            self.prefixes.store(Arc::new(Prefixes::new(before.table().above(floor), before.ending().above(floor))));
        }
        let prefixes = self.prefixes.load();
        self.highest.store(paced.max(prefixes.newest()).0, Ordering::Release);
        let next_step = running.map_or(NEVER, |paced| paced.reaches(state.reached + 1).0);
        let next_step = next_step.min(prefixes.table().next_due().map_or(NEVER, |at| at.0));
        self.due.store(state.pending().map_or(NEVER, |(_, at)| at.0).min(next_step), Ordering::Release);
    }
}

impl RegisterState {
    /// The flush to come.
    fn pending(&self) -> Option<(Stamp, UnixMillis)> {
        self.flush.pending.filter(|(identity, _)| self.applied != Some(*identity))
    }

    /// The paced flush that goes on.
    fn running(&self) -> Option<PacedFlush> {
        self.flush.paced.filter(|paced| paced.stamp > self.flush.floor)
    }

    /// Of two paced flushes the later one goes on; the other is done at once, for what it has flushed somewhere must not
    /// come back.
    fn merge_paced(&mut self, other: Option<PacedFlush>) {
        let Some(other) = other else { return };
        match self.flush.paced {
            Some(mine) if mine.stamp >= other.stamp => {
                if mine.stamp > other.stamp {
                    self.flush.floor = self.flush.floor.max(other.stamp);
                }
            }
            mine => {
                self.flush.floor = self.flush.floor.max(mine.map_or(Stamp::ZERO, |mine| mine.stamp));
                (self.flush.paced, self.reached) = (Some(other), 0);
            }
        }
    }
}
