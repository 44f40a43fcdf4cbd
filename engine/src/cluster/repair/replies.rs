//! Advances the comparison of two replicas' copies with each reply: digests, then buckets, then lists of versions.
//!
//! A *digest* is a hash of a partition's entries, or of one of its 64 *buckets*. A *pass* is the detailed comparison of
//! a partition whose digests differ. It covers the entries up to the stamp (logical time) `upto`, which has *settled*:
//! no write up to it is still in flight. Once all missing entries are delivered, the replicas have *agreed* up to that
//! stamp, and send no older entry again. An entry is *deferred* if it is left for the third replica that wrote it to
//! send. A partition is *marked* to be compared again, and then *waiting* for a stamp to settle.

use std::time::Duration;

use memring_protocol::key::Partition;
use memring_protocol::limits::BUCKETS;
use memring_protocol::message::{CopyDifference, CopyDigest, Refusal};
use memring_protocol::version::Stamp;

use super::pair::{PairPartition, PassStage, QueuedEntries, RepairPass, ReplicaPair};
use crate::now::Mono;

/// How long to wait before retrying a replica that did not answer.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// How long to wait before retrying a replica whose release does not support anti-entropy queries.
const UNSUPPORTED_RETRY_AFTER: Duration = Duration::from_secs(10);

/// How often to check whether the other replica has delivered its entries.
const DELIVERY_POLL: Duration = Duration::from_millis(300);

/// After this time an entry that was left to the replica that wrote it should have arrived. If not, any replica that
/// has it sends it.
const DEFERRED_TIMEOUT: Duration = Duration::from_secs(15);

/// About how many bytes of lists a pair exchanges in a second.
const LIST_BYTES_PER_SECOND: u64 = 8 << 20;

/// The bytes of a listed entry in a message.
const LISTED_ENTRY_BYTES: usize = 27;

impl ReplicaPair {
    /// Records any reply. From now on neither replica issues a stamp up to `latest`, so that stamp begins to settle.
    pub fn on_reply(&mut self, now: Mono, latest: Stamp) {
        self.request_at = now.max(self.throttled_until);
        if self.waiting.is_empty() && !self.marked.is_empty() {
            std::mem::swap(&mut self.waiting, &mut self.marked);
            self.waits_for = latest;
            self.settling = Some((latest, now));
        }
        self.settling.get_or_insert((latest, now));
    }

    /// Backs off because the other replica's release does not support anti-entropy queries.
    pub fn on_refused(&mut self, now: Mono) {
        self.request_at = now.after(UNSUPPORTED_RETRY_AFTER);
    }

    /// Schedules a retry after a query was lost.
    pub fn on_lost(&mut self, now: Mono) {
        self.request_at = now.after(RETRY_AFTER);
    }

    /// Compares both copies' digests of a partition. Concludes a pass that was delivering, and starts one if they
    /// differ.
    pub fn on_digest(&mut self, now: Mono, partition: Partition, mine: u64, theirs: Result<CopyDigest, Refusal>) {
        let Some(state) = self.partitions.get_mut(&partition) else { return };
        debug_assert!(state.agreed <= self.upto, "replicas agree only on stamps that have settled");
        let theirs = match (theirs, self.passes.get_mut(&partition)) {
            (Ok(theirs), _) => theirs,
            // The other replica is still sending entries, so query it again later.
            (Err(Refusal::Busy), Some(pass)) => {
                pass.stage = PassStage::Delivering(now.after(DELIVERY_POLL));
                return;
            }
            (Err(Refusal::Busy), None) => {
                self.marked.insert(partition);
                return;
            }
            (Err(_), _) => {
                self.passes.remove(&partition);
                return;
            }
        };
        let pass = self.passes.remove(&partition);
        // The other replica has rebuilt its copy, so nothing that was agreed holds any more.
        if state.copy_id != theirs.copy_id {
            *state = PairPartition { copy_id: theirs.copy_id, ..PairPartition::default() };
        } else if let Some(pass) = pass {
            state.conclude(now, &pass);
            self.rechecks.extend(state.recheck_at.map(|at| (at, partition)));
            if !pass.is_complete {
                self.marked.insert(partition);
            }
        }
        let digests = (mine, theirs.digest);
        // Evictions keep digests different, so no pass starts if both are as they were when one last found nothing
        // missing (`clean_digests`). Nor does one start while a deferred entry may still arrive (`recheck_at`).
        if mine == theirs.digest {
            (state.agreed, state.clean_digests) = (state.agreed.max(self.upto), Some(digests));
            state.recheck_at = None;
        } else if state.clean_digests != Some(digests) && state.recheck_at.is_none_or(|at| now >= at) {
            self.passes.insert(partition, RepairPass::new(self.upto, digests));
        }
    }

    /// Compares both copies' digests of a partition's buckets. Returns false if no bucket differs, which ends the pass.
    pub fn on_buckets(
        &mut self,
        partition: Partition,
        mine: &[u64; BUCKETS],
        theirs: Result<[u64; BUCKETS], Refusal>,
    ) -> bool {
        let Some(pass) = self.passes.get_mut(&partition).filter(|pass| pass.stage == PassStage::Buckets) else {
            return false;
        };
        let differs = |theirs: [u64; BUCKETS]| {
            let pairs = mine.iter().zip(theirs).enumerate();
            pairs.filter(|(_, (mine, theirs))| *mine != theirs).fold(0, |bits, (bucket, _)| bits | 1 << bucket)
        };
        match theirs.map(differs) {
            Ok(buckets) if buckets != 0 => {
                (pass.buckets, pass.stage) = (buckets, PassStage::Lists(0));
                true
            }
            answer => {
                let pass = self.passes.remove(&partition);
                // The copies have become equal since their digests were compared, unless the other replica refused.
                if let (Ok(_), Some(pass), Some(state)) = (answer, pass, self.partitions.get_mut(&partition)) {
                    state.agreed = state.agreed.max(pass.upto);
                }
                false
            }
        }
    }

    /// Delays the next query in proportion to the number of entries that this one lists.
    pub fn throttle(&mut self, now: Mono, entries: usize) {
        let micros = (entries * LISTED_ENTRY_BYTES) as u64 * 1_000_000 / LIST_BYTES_PER_SECOND;
        self.throttled_until = now.after(Duration::from_micros(micros));
    }

    /// Handles the differences in one list. `next` is the token at which the next list begins, if there is one. `found`
    /// is the other replica's result, and `queued` is what this node will send to it.
    pub fn on_difference(
        &mut self,
        now: Mono,
        partition: Partition,
        next: Option<u64>,
        found: Result<CopyDifference, Refusal>,
        queued: QueuedEntries,
    ) {
        let Some(pass) = self.passes.get_mut(&partition) else { return };
        let Ok(found) = found else {
            self.passes.remove(&partition);
            self.marked.insert(partition);
            return;
        };
        pass.has_deliveries |= found.to_send > 0 || queued.count > 0;
        pass.has_young |= found.too_recent > 0;
        pass.has_deferred |= found.deferred > 0 || queued.deferred > 0;
        pass.is_complete &= found.is_complete && queued.is_complete;
        if let Some(next) = next {
            pass.stage = PassStage::Lists(next);
            return;
        }
        if pass.has_deliveries || !pass.is_complete {
            pass.stage = PassStage::Delivering(now.after(DELIVERY_POLL));
            return;
        }
        let pass = self.passes.remove(&partition);
        if let (Some(pass), Some(state)) = (pass, self.partitions.get_mut(&partition)) {
            state.conclude(now, &pass);
            self.rechecks.extend(state.recheck_at.map(|at| (at, partition)));
            // Young entries (above `upto`) and deferred ones need another pass, even if the digests stay the same.
            state.clean_digests = (!pass.has_young && !pass.has_deferred).then_some(pass.digests);
        }
    }
}

impl PairPartition {
    /// Ends a pass. `agreed` rises only if every missing entry was sent: none was deferred, and all fit into the
    /// queues.
    fn conclude(&mut self, now: Mono, pass: &RepairPass) {
        if pass.has_deferred {
            self.recheck_at = Some(now.after(DEFERRED_TIMEOUT));
            return;
        }
        self.recheck_at = None;
        if pass.is_complete {
            self.agreed = self.agreed.max(pass.upto);
        }
    }
}

impl RepairPass {
    fn new(upto: Stamp, digests: (u64, u64)) -> Self {
        Self { upto, digests, is_complete: true, ..Self::default() }
    }
}
