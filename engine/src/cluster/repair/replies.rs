//! What follows from the answers to a pair's questions.
//!
//! Must not know what is asked next: see `pair`.

use std::time::Duration;

use memring_protocol::key::Partition;
use memring_protocol::limits::BUCKETS;
use memring_protocol::message::{CopyDifference, CopyDigest, Refusal};
use memring_protocol::version::Stamp;

use super::pair::{PairPartition, PassStage, QueuedEntries, RepairPass, ReplicaPair};
use crate::now::Mono;

/// How long to wait before asking a home again that did not answer.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// How long to wait before asking a home again that does not know the question, because its release is older.
const UNSUPPORTED_RETRY_AFTER: Duration = Duration::from_secs(10);

/// How often to ask whether the other home has delivered its entries.
const DELIVERY_POLL: Duration = Duration::from_millis(300);

/// After this time an entry that was left to its maker should have arrived. If not, any home that has it sends it.
const DEFERRED_TIMEOUT: Duration = Duration::from_secs(15);

/// About how many bytes of lists a pair exchanges in a second.
const LIST_BYTES_PER_SECOND: u64 = 8 << 20;

/// The bytes of a listed entry in a message.
const LISTED_ENTRY_BYTES: usize = 27;

impl ReplicaPair {
    /// The other home has answered. From now on neither of the two makes a stamp up to `latest`.
    pub fn on_reply(&mut self, now: Mono, latest: Stamp) {
        self.request_at = now.max(self.throttled_until);
        if self.waiting.is_empty() && !self.marked.is_empty() {
            std::mem::swap(&mut self.waiting, &mut self.marked);
            self.waits_for = latest;
            self.settling = Some((latest, now));
        }
        self.settling.get_or_insert((latest, now));
    }

    /// The other home does not know such questions, because its release is older.
    pub fn on_refused(&mut self, now: Mono) {
        self.request_at = now.after(UNSUPPORTED_RETRY_AFTER);
    }

    /// The question was lost.
    pub fn on_lost(&mut self, now: Mono) {
        self.request_at = now.after(RETRY_AFTER);
    }

    /// The digest of the other home's copy of a partition, with that of this one.
    pub fn on_digest(&mut self, now: Mono, partition: Partition, mine: u64, theirs: Result<CopyDigest, Refusal>) {
        let Some(state) = self.partitions.get_mut(&partition) else { return };
        let theirs = match (theirs, self.passes.get_mut(&partition)) {
            (Ok(theirs), _) => theirs,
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
        if state.copy_id != theirs.copy_id {
            *state = PairPartition { copy_id: theirs.copy_id, ..PairPartition::default() };
        } else if let Some(pass) = pass {
            state.conclude(now, &pass);
            if !pass.is_complete {
                self.marked.insert(partition);
            }
        }
        let digests = (mine, theirs.digest);
        if mine == theirs.digest {
            (state.agreed, state.clean_digests) = (state.agreed.max(self.upto), Some(digests));
            state.recheck_at = None;
        } else if state.clean_digests != Some(digests) && state.recheck_at.is_none_or(|at| now >= at) {
            self.passes.insert(partition, RepairPass::new(self.upto, digests));
        }
    }

    /// The digests of a partition's buckets in both copies. False if no bucket differs, which ends the pass.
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
                if let (Ok(_), Some(pass), Some(state)) = (answer, pass, self.partitions.get_mut(&partition)) {
                    state.agreed = state.agreed.max(pass.upto);
                }
                false
            }
        }
    }

    /// The question lists this many entries. The next one waits accordingly.
    pub fn throttle(&mut self, now: Mono, entries: usize) {
        let micros = (entries * LISTED_ENTRY_BYTES) as u64 * 1_000_000 / LIST_BYTES_PER_SECOND;
        self.throttled_until = now.after(Duration::from_micros(micros));
    }

    /// The result of a partition's list up to the token before `next`, and what this node has queued for the other
    /// home.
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
            state.clean_digests = (!pass.has_young && !pass.has_deferred).then_some(pass.digests);
        }
    }
}

impl PairPartition {
    /// A pass is over, and its entries are delivered.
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
        let stage = PassStage::Buckets;
        Self {
            stage,
            buckets: 0,
            upto,
            digests,
            has_deliveries: false,
            has_young: false,
            has_deferred: false,
            is_complete: true,
        }
    }
}
