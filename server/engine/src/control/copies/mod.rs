//! This node's copies: which partitions it owns, and the recovery of those that are incomplete.
//!
//! A copy is in one of these states. Only the control thread changes them.
//!
//! | state | owned | counts in quorums | being recovered |
//! |---|---|---|---|
//! | absent | no | no | no |
//! | incomplete: it is new or saved, or may have missed writes | yes | no | yes |
//! | isolated: this node is or was long cut off | yes | only as the last resort of level one | yes |
//! | synced | yes | yes | no |
//! | synced, and compared before a move ends | yes | yes | yes |
//!
//! This file decides which copies are recovered. That takes three steps:
//!
//! 1. [`receive`] fetches pages of entries from the other replicas, the sources, which [`serve`] them. A page also has
//!    the source's promise and its [`EvictionMark`](memring_protocol::version::EvictionMark). This copy inherits both.
//! 2. [`Recovery`] waits for so many sources that one of them has stored each acknowledged write. If too few are left
//!    permanently, the partition is re-founded: what they hold becomes the truth, and writes may be lost.
//! 3. That one source may have evicted the write, while another sends an older version. So [`completion`] keeps an
//!    entry only if enough sources are its [`Vouchers`](memring_cluster::voucher::Vouchers). Then the copy is synced.
//!
//! [`refounding`] gets the sources' consent to continue without lost replicas. [`clearing`] removes the entries of dropped
//! and emptied copies.
//!
//! [`planned_stop`] saves the copies, and keeps or empties them at the next start. No file here knows of clients, or of
//! how the ring is agreed.

mod clearing;
mod completion;
mod jobs;
mod planned_stop;
mod receive;
mod refounding;
mod serve;

use std::collections::VecDeque;
use std::sync::Arc;

use litemap::LiteMap;
use memring_cluster::now::Now;
use memring_cluster::quorum::Slots;
use memring_cluster::recovery::{Recovery, SourceStatus};
use memring_cluster::voucher::{vouchers_needed, vouchers_to_copy};
use memring_protocol::key::{PARTITIONS, Partition};
use memring_protocol::level::majority;
use memring_protocol::ring::Epoch;
use memring_protocol::version::Slot;

use self::jobs::{JobContext, RunningJobs};
use self::refounding::PendingRefoundings;
use super::calls::ControlCalls;
use super::copy_log::CopyLog;
use super::fetcher::Fetcher;
use super::peers::{Isolation, PeerMonitor};
use super::saved_copies::SavedCopyTracker;
use crate::effect::{Effect, FinishedJob};
use crate::replica::job::{JobOutput, JobWork};
use crate::replica::pages::PendingPages;
use crate::state::saved::SavedCopies;
use crate::state::{Layout, Shared, Topology};

/// Recovers this node's copies, and serves the fetches of other replicas that recover theirs.
pub(super) struct LocalCopies {
    shared: Arc<Shared>,
    recovery: Recovery,
    fetcher: Fetcher,
    jobs: RunningJobs,
    saved: SavedCopyTracker,
    refoundings: PendingRefoundings,
    log: CopyLog,
    /// Pages for other replicas that wait for values from this node's disk.
    pages: PendingPages,
    /// The state of each partition's copy, by the partition's index.
    states: Vec<CopyState>,
    /// The copies that enough sources have sent, and that do not count yet.
    fetched: VecDeque<Partition>,
    /// The copies whose recovery has advanced since the last check in `poll_synced`.
    changed: Vec<Partition>,
    /// Whether that of any copy may have.
    must_check_all: bool,
    /// Whether the store has yet to learn which values it keeps in a new layout. A fetch would leave those out.
    awaits_ranks: bool,
    /// Whether the others may have removed this node. The replicas that it still reaches then cannot confirm its copies.
    may_be_removed: bool,
    /// The statuses of the sources (reachable, down or lost) at that check.
    last_statuses: LiteMap<Slot, SourceStatus>,
    /// The last epoch for which this node has reported that all its copies are synced.
    reported_epoch: Epoch,
}

/// What only the control thread knows about a copy. Whether it is synced is in `Shared::roles`, for all threads.
#[derive(Clone, Copy, Default)]
struct CopyState {
    /// Whether this node is a replica, in the current or the next placement.
    is_owned: bool,
    /// Whether the copy was synced at some time, and has not been emptied since.
    was_synced: bool,
}

#[derive(Clone, Copy)]
enum RecoveryCause {
    /// The copy is not synced.
    Incomplete,
    /// The current move requires a comparison, whether the copy is synced or not.
    Move,
}

impl LocalCopies {
    pub(super) fn new(shared: Arc<Shared>, saved: Option<SavedCopies>) -> Self {
        Self {
            recovery: Recovery::default(),
            fetcher: Fetcher::new(Arc::clone(&shared)),
            saved: SavedCopyTracker::new(saved),
            jobs: RunningJobs::default(),
            refoundings: PendingRefoundings::default(),
            log: CopyLog::default(),
            pages: PendingPages::default(),
            states: vec![CopyState::default(); usize::from(PARTITIONS)],
            fetched: VecDeque::new(),
            changed: Vec::new(),
            must_check_all: false,
            awaits_ranks: false,
            may_be_removed: false,
            last_statuses: LiteMap::new(),
            reported_epoch: Epoch(0),
            shared,
        }
    }

    pub(super) fn is_recovering(&self) -> bool {
        !self.recovery.is_empty()
    }

    /// Continues after a job has run on another thread.
    pub(super) fn on_job(&mut self, now: Now, job: FinishedJob, calls: &mut ControlCalls, effects: &mut Vec<Effect>) {
        if let Some(context) = self.jobs.finish(job.number) {
            self.finish_job(now, job.output, context, calls, effects);
            self.send_fetches(now, calls, effects);
        }
    }

    /// Hands work to another thread, unless that would cost more than the work.
    fn start_job(
        &mut self,
        now: Now,
        work: JobWork,
        context: JobContext,
        calls: &mut ControlCalls,
        effects: &mut Vec<Effect>,
    ) {
        if work.is_trivial(&self.shared) {
            self.finish_job(now, work.run(&self.shared, now.cluster), context, calls, effects);
        } else {
            effects.push(self.jobs.start(work, context));
        }
    }

    fn finish_job(
        &mut self,
        now: Now,
        output: JobOutput,
        context: JobContext,
        calls: &mut ControlCalls,
        effects: &mut Vec<Effect>,
    ) {
        match (context, output) {
            (JobContext::Describe(planned), JobOutput::Described { queries, listed }) => {
                planned.send(now, queries, listed, calls, effects);
            }
            (JobContext::Build(admitted), JobOutput::Built { page, holes }) => {
                self.on_built(&admitted, *page, holes, effects)
            }
            (JobContext::Store(received), JobOutput::Stored { refused }) => self.on_stored(now, received, refused),
            _ => unreachable!("a job's output is of the kind of its work"),
        }
    }

    fn is_owned(&self, partition: Partition) -> bool {
        self.states[partition.index()].is_owned
    }

    /// Starts to recover the partitions that a new layout gives this node, and drops those that it takes away. `me` is
    /// `None` if this node is no member.
    pub(super) fn set_layout(&mut self, layout: &Layout, me: Option<Slot>) {
        self.saved.history_mut().set_ring(layout.config.ring_id);
        for partition in Partition::all() {
            if me.is_some_and(|me| layout.all_replicas(partition).contains(&me)) {
                self.own(layout, partition);
            } else {
                self.disown(partition);
            }
        }

        self.fetched.clear();
        self.must_check_all = true;
        self.awaits_ranks = self.shared.keepers.has_spares();
    }

    pub(super) fn on_ranks_published(&mut self) {
        self.awaits_ranks = false;
    }

    /// Drops all copies, because this node has adopted the config of another ring.
    pub(super) fn disown_all(&mut self) {
        self.reported_epoch = Epoch(0);
        for partition in Partition::all() {
            self.disown(partition);
        }
    }

    /// Empties all partitions and forgets their recovery, because this node leaves its ring in a merge.
    pub(super) fn clear(&mut self) {
        // This comes first, so that no job stores an entry in a copy that was dropped.
        self.recovery = Recovery::default();
        self.jobs.forget();

        for partition in Partition::all() {
            self.drop_copy(partition);
        }

        self.saved.history_mut().forget_isolated();
        self.last_statuses.clear();
        self.fetched.clear();
        self.reported_epoch = Epoch(0);
    }

    /// Makes a partition this node's, and recovers its copy if that is incomplete or a move requires it.
    fn own(&mut self, layout: &Layout, partition: Partition) {
        self.states[partition.index()].is_owned = true;

        let topology = self.shared.topology();
        if self.must_compare_for_move(&topology, layout, partition) {
            self.begin_recovery(layout, partition, topology.me(), RecoveryCause::Move);
        } else if !self.shared.roles.is_synced(partition) {
            self.begin_recovery(layout, partition, topology.me(), RecoveryCause::Incomplete);
        } else {
            self.recovery.forget(partition);
        }
        self.debug_assert_state(partition);
    }

    /// Ends the recovery of a partition that is not this node's, and drops its copy.
    fn disown(&mut self, partition: Partition) {
        self.recovery.forget(partition);
        self.saved.forget(partition);
        if self.is_owned(partition) {
            self.drop_copy(partition);
        }
        self.debug_assert_state(partition);
    }

    fn drop_copy(&mut self, partition: Partition) {
        self.shared.roles.set_synced(partition, false);
        // The promises go with the copy. If the partition comes back, its old term must not go on.
        self.shared.roles.forget(partition);
        self.begin_clearing(partition);
        self.states[partition.index()] = CopyState::default();
    }

    /// Whether even a synced copy must fetch from the other replicas before the current move ends.
    fn must_compare_for_move(&self, topology: &Topology, layout: &Layout, partition: Partition) -> bool {
        let Some(next) = layout.next_replicas(partition) else { return false };
        let replicas = layout.replicas(partition);

        // If a member leaves without a successor, its copy may be one of the majority that holds a write.
        let loses_replica = next.len() < replicas.len();

        // A replica that becomes a keeper needs the values of the cold items. But if all others have stopped, they have
        // handed their values over, and waiting for them would only delay the move.
        let me = topology.me();
        let gains_rank = |counts: &dyn Fn(Slot) -> bool| {
            let rank =
                |replicas: &[Slot]| replicas.iter().filter(|slot| counts(**slot)).position(|slot| Some(*slot) == me);
            rank(replicas).zip(rank(next)).is_some_and(|(from, to)| self.shared.keepers.is_gained(from, to))
        };
        // It may also stand in for a next keeper that is away.
        let becomes_keeper = gains_rank(&|_| true) || gains_rank(&|slot| Some(slot) == me || topology.is_up(slot));
        let has_source = || replicas.iter().any(|slot| Some(*slot) != me && !topology.has_stopped(*slot));

        loses_replica || (becomes_keeper && has_source())
    }

    fn begin_recovery(&mut self, layout: &Layout, partition: Partition, me: Option<Slot>, cause: RecoveryCause) {
        let replicas = layout.replicas(partition);
        let sources: Slots = replicas.iter().copied().filter(|slot| Some(*slot) != me).collect();

        // An incoming node becomes a replica only when the current ring change ends.
        let is_incoming = !me.is_some_and(|me| replicas.contains(&me));
        let is_isolated = self.saved.history().is_isolated(partition);

        // A local copy with all writes that this replica has acknowledged replaces one source. So recovery can end even
        // if a leaving member dies meanwhile.
        let is_complete = self.shared.roles.is_synced(partition) || (is_isolated && !is_incoming);
        let sources_needed = (vouchers_needed(replicas.len()) - usize::from(is_complete)).max(1);
        self.recovery.begin(partition, &sources, sources_needed, is_incoming);

        // A copy that was synced once is a voucher itself. If it has been away, another one must show that no item was
        // deleted meanwhile whose tombstone is gone.
        let vouchers = if self.states[partition.index()].was_synced {
            match cause {
                RecoveryCause::Incomplete => (vouchers_needed(replicas.len()) - 1).max(1),
                RecoveryCause::Move => vouchers_needed(replicas.len()) - 1,
            }
        } else {
            vouchers_to_copy(replicas.len())
        };
        self.recovery.require_vouchers(partition, vouchers);

        // Any source may have the only value of a cold item, or a write at level one that an isolated copy has missed.
        if self.shared.keepers.has_spares() || is_isolated {
            self.recovery.require_all_reachable(partition);
        }
        if let Some(quorum) = self.saved.quorum(partition) {
            self.recovery.require_saved_quorum(partition, quorum.clone());
        }
    }

    /// Stops the copies counting that the others may have continued without, and verifies them. They still hold every
    /// write that this node has acknowledged, so they confirm the copies of other returning replicas.
    pub(super) fn isolate(&mut self, now: Now, isolation: &Isolation) {
        let Some(layout) = self.shared.topology().layout().cloned() else { return };
        let valid_until = self.valid_until(now, isolation.since());

        let is_affected = |replicas: &[Slot]| match isolation {
            Isolation::Ongoing { silent, .. } => {
                replicas.iter().filter(|slot| silent.contains(slot)).count() >= majority(replicas.len())
            }
            // The only copy also serves the levels above one, so it has no last resort.
            Isolation::MayBeRemoved { .. } => replicas.len() > 1,
            Isolation::Ended { .. } => true,
        };

        let mut count = 0;
        for partition in Partition::all().filter(|partition| is_affected(layout.replicas(*partition))) {
            if self.shared.roles.is_synced(partition) {
                self.saved.history_mut().on_isolated(partition, valid_until);
                self.shared.roles.set_unverified(partition, true);
                count += 1;
            }

            // What a recovery has fetched so far may be from before a re-founding, too.
            if self.saved.may_keep(partition) && self.is_owned(partition) {
                self.recover_again(&layout, partition);
            } else if self.is_owned(partition) {
                self.start_empty(partition);
            }
        }

        if count > 0 {
            tracing::warn!("this node was cut off from the ring for too long: verifying {count} copies");
        }
        self.must_check_all = true;
        self.publish_synced_share();
    }

    pub(super) fn follow_removal(&mut self, peers: &PeerMonitor) {
        self.may_be_removed = peers.may_be_removed(self.may_be_removed);
    }

    /// Recovers all copies again, because they lack the writes that another process has acknowledged in this name.
    pub(super) fn recover_after_name_conflict(&mut self) {
        let Some(layout) = self.shared.topology().layout().cloned() else { return };
        self.saved.history_mut().forget_isolated();

        for partition in Partition::all() {
            self.shared.roles.set_unverified(partition, false);
            if self.is_owned(partition) {
                self.recover_again(&layout, partition);
            }
        }
        self.publish_synced_share();
    }

    /// Starts the recovery of an owned copy from the beginning. It does not count meanwhile.
    fn recover_again(&mut self, layout: &Layout, partition: Partition) {
        self.shared.roles.set_synced(partition, false);
        self.recovery.forget(partition);
        self.own(layout, partition);
        self.must_check_all = true;
    }

    /// Empties a copy that is not synced, but keeps its promise. If it is being recovered, that starts over.
    fn start_empty(&mut self, partition: Partition) {
        let topology = self.shared.topology();

        // This comes first, so that no job of the last attempt stores an entry in the emptied copy.
        let replicas = topology.layout().map_or(1, |layout| layout.replicas(partition).len());
        self.recovery.restart(partition, replicas);

        let promised = self.shared.store.replication().promised(partition);
        self.begin_clearing(partition);
        if self.is_owned(partition) {
            self.shared.store.replication().raise_promised(partition, promised);
        }
        self.states[partition.index()].was_synced = false;
        self.saved.forget(partition);
    }

    /// Publishes the share of copies that are synced. Until all are, reads are counted to prioritize recovery.
    pub(super) fn publish_synced_share(&self) {
        let owned = self.states.iter().filter(|copy| copy.is_owned).count();
        debug_assert!(self.recovery.len() <= owned, "only owned partitions are recovered");
        let synced = owned.saturating_sub(self.recovery.len());

        self.shared.demand.set_counting(synced < owned);
        let permille = (synced * 1000).checked_div(owned).unwrap_or(1000);
        self.shared.cluster.set_synced_permille(permille as u16);
    }

    /// Asserts that a copy is in one of the states in the table at the top of this file.
    fn debug_assert_state(&self, partition: Partition) {
        if !cfg!(debug_assertions) {
            return;
        }

        let CopyState { is_owned, was_synced } = self.states[partition.index()];
        let is_recovering = self.recovery.is_pending(partition);
        if self.shared.roles.is_synced(partition) {
            debug_assert!(is_owned && was_synced, "only an owned copy that has recovered counts");
            debug_assert!(!self.saved.is_verifying(partition), "a saved copy does not count without its quorum");
        } else if is_owned {
            debug_assert!(is_recovering, "an incomplete copy is being recovered");
        } else {
            debug_assert!(!is_recovering && !was_synced, "nothing remains of an absent copy");
        }
    }
}

#[cfg(test)]
mod tests {
    use memring_cluster::now::Mono;
    use memring_protocol::entry::{Body, Entry, UnixMillis};
    use memring_protocol::key::Key;
    use memring_protocol::message::{Provenance, Refusal};
    use memring_protocol::ring::NodeName;
    use memring_protocol::version::{Ballot, Stamp, Version};

    use super::*;
    use crate::control::Control;
    use crate::replica::delta::Denial;
    use crate::state::Settings;

    /// Founds a ring of one and waits, in virtual time, until every partition is synced.
    pub(super) fn found() -> (Arc<Shared>, Control, Now) {
        let shared = Shared::new(Settings::single_node(NodeName::new("n1").expect("a legal name")));
        let mut control = Control::new(Arc::clone(&shared));
        let mut now = Now { mono: Mono(0), cluster: UnixMillis(1_800_000_000_000) };

        while !shared.is_synced() {
            assert!(now.mono < Mono(60_000_000), "a node alone is synced at once");
            control.on_timer(now, &mut Vec::new());
            now.mono = now.mono.after(std::time::Duration::from_millis(10));
        }
        (shared, control, now)
    }

    #[test]
    fn a_copy_that_comes_back_counts_only_when_its_old_entries_are_gone() {
        let (shared, mut control, mut now) = found();
        let version = Version { ballot: Ballot::NONE, stamp: Stamp::end_of(now.cluster.0) };
        for number in 0..5000 {
            let key = Key::copy_from(number.to_string().as_bytes()).expect("a legal key");
            shared.store.apply(now.cluster, &key, None, &Entry { version, body: Body::Tombstone });
        }

        let topology = shared.topology();
        control.copies.disown_all();
        control.copies.set_layout(topology.layout().expect("it has a ring"), topology.me());

        let mut steps = 0;
        while control.copies.is_recovering() {
            now.mono = control.next_deadline().expect("it is not halted");
            control.on_timer(now, &mut Vec::new());
            assert!(
                Partition::all().all(|one| !shared.roles.is_synced(one) || shared.store.replication().digest(one) == 0)
            );

            steps += 1;
            assert!(steps < 1000, "clearing does not end");
        }
        assert!(steps > 2, "{steps}");
    }

    #[test]
    fn isolated_copies_confirm_nothing_after_a_name_conflict_or_a_merge() {
        for invalidate in [LocalCopies::recover_after_name_conflict, LocalCopies::clear] {
            let (shared, mut control, now) = found();
            let ring = shared.topology().layout().expect("it has a ring").config.ring_id;
            let saved = Some(Provenance { ring, complete_since: now.cluster, counted_until: now.cluster });
            let partition = Partition::all().next().expect("there are partitions");
            let confirm = |copies: &LocalCopies| {
                copies.saved.check_can_serve(partition, shared.roles.is_synced(partition), saved)
            };
            control.copies.isolate(now, &Isolation::Ended { since: now.mono });
            assert_eq!(confirm(&control.copies), Ok(()));
            invalidate(&mut control.copies);
            assert_eq!(confirm(&control.copies), Err(Denial::Refused(Refusal::Recovering)));
        }
    }
}
