//! Replays missed writes to the replica that lacks them, the *target*. One thread of a process does this.
//!
//! A *hint* notes a write that the target did not acknowledge, and a *repair* one that a comparison of copies found
//! missing. Both hold only a key and a version; the entry is read from the local store. A version includes the *ballot*
//! of its write: the number of the leader's term in which it was ordered. Each replica has *promised* to refuse
//! messages whose ballot, the *fence*, is below the highest one that it knows for the partition.
//!
//! - If no later ballot is promised, the target gets the entry with the entry's own ballot as the fence. That is safe
//!   because it has the effect of the original message arriving late.
//! - Otherwise the later leader must see the entry first, because it orders writes by what it holds. So the entry is
//!   *offered* to that leader, with the later ballot as the fence. Then follows a *confirmation*: a write that changes
//!   nothing, in which the leader brings the key's newest version to all replicas. Without the offer, the confirmation
//!   could miss the only replica that holds the entry.
//!
//! Hints go to each target at `--hint-rate`, and the next ones leave as replies arrive.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use litemap::LiteMap;
use memring_protocol::entry::{Body, Entry};
use memring_protocol::key::Key;
use memring_protocol::message::{Acknowledgement, Refusal, Replicate, Reply, Request, Resend};
use memring_protocol::version::{Ballot, Slot, Stamp, Version};
use parking_lot::Mutex;

use crate::cluster::hints::{Hint, Hints};
use crate::now::Mono;
use crate::state::Shared;
use crate::store::StoredEntry;
use crate::worker::runtime::context::Context;
use crate::worker::runtime::loads::Waiter;
use crate::worker::runtime::purpose::{MissedWrite, Purpose, ReplayKind};
use crate::worker::runtime::timers::Timer;

pub(crate) const REPLAY_INTERVAL: Duration = Duration::from_millis(50);

/// The time between two rounds while all queues are empty.
const REPLAY_IDLE_INTERVAL: Duration = Duration::from_millis(250);

/// Hints in flight to one target. With values of 1 KB and answers after 50 ms this allows 40 MB/s.
const HINTS_IN_FLIGHT: usize = 2048;

/// Repairs in flight to one target: 10,000 small ones a second. [`REPAIR_BYTES_PER_SECOND`] limits large ones.
const REPAIRS_IN_FLIGHT: usize = 512;

/// Bytes of values in flight to one target above which no further replay begins; one value may exceed the limit.
/// Clients' writes to that target queue behind these bytes, for some ten milliseconds on a gigabit link.
const REPLAY_BYTES_IN_FLIGHT: usize = 1024 * 1024;

/// How much a target may get at once after a pause: two rounds' worth, because rounds may come late.
const BURST: Duration = REPLAY_INTERVAL.saturating_mul(2);

/// About how many bytes a second a node sends to repair copies elsewhere: an eighth of a gigabit link.
const REPAIR_BYTES_PER_SECOND: u64 = 16 << 20;

fn queue(kind: ReplayKind, shared: &Shared) -> &Mutex<Hints> {
    match kind {
        ReplayKind::Hint => &shared.repair.hints,
        ReplayKind::Repair => &shared.repair.queue,
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ReplayEnd {
    Done,
    Retry,
}

/// The hints or repairs in flight to one target, and the last key that was taken from its queue.
#[derive(Debug, Default)]
pub(crate) struct ReplayWindow {
    bytes: usize,
    last_key: Option<Key>,
    keys: BTreeSet<Key>,
    pace: ByteBudget,
}

/// A token bucket of bytes. It is negative while the last entry is not paid for.
#[derive(Clone, Copy, Debug, Default)]
struct ByteBudget {
    bytes: i64,
    filled_at: Option<Mono>,
}

impl ByteBudget {
    fn fill(&mut self, now: Mono, bytes_per_second: u64) {
        let worth = |time: Duration| (u128::from(bytes_per_second) * time.as_micros() / 1_000_000) as i64;
        let since = self.filled_at.map_or(BURST, |at| now.since(at).min(BURST));
        let more = worth(since);
        // At a low rate a short time earns less than one byte. `filled_at` then stays, so that the time adds up.
        if more > 0 {
            self.filled_at = Some(now);
            self.bytes = (self.bytes + more).min(worth(BURST));
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Replays {
    windows: LiteMap<(ReplayKind, Slot), ReplayWindow>,
    /// Bytes of repairs that may go out now.
    repair_budget: i64,
    /// Entries whose key must be confirmed through its leader.
    pub(crate) to_repair: VecDeque<MissedWrite>,
}

impl Replays {
    pub(crate) fn on_timer(&mut self, ctx: &mut Context<'_>) {
        let mut interval = REPLAY_IDLE_INTERVAL;
        let bytes_per_round = (REPAIR_BYTES_PER_SECOND as u128 * REPLAY_INTERVAL.as_millis() / 1000) as i64;
        self.repair_budget = (self.repair_budget + bytes_per_round).min(bytes_per_round);
        for kind in [ReplayKind::Hint, ReplayKind::Repair] {
            let targets: Vec<Slot> = queue(kind, ctx.shared).lock().targets().collect();
            for target in targets {
                interval = REPLAY_INTERVAL;
                let is_member = ctx.topology.layout().is_some_and(|layout| layout.config.member(target).is_some());
                if !is_member {
                    queue(kind, ctx.shared).lock().forget(target);
                } else if ctx.shared.is_usable(ctx.topology, target) && self.replay_to(ctx, kind, target) == 0 {
                    // Restart at the head of the queue: it holds the replays that failed, and keys added meanwhile.
                    if let Some(window) = self.windows.get_mut(&(kind, target)) {
                        window.last_key = None;
                    }
                }
            }
        }
        ctx.timers.insert(ctx.mono().after(interval), Timer::Replay);
    }

    /// Sends as much as the limits allow. Returns 0 only if the end of the target's queue was reached.
    fn replay_to(&mut self, ctx: &mut Context<'_>, kind: ReplayKind, target: Slot) -> usize {
        let window = self.windows.entry((kind, target)).or_default();
        let rate = ctx.shared.settings().hint_rate_bytes;
        window.pace.fill(ctx.mono(), rate);
        let in_flight_max = if kind == ReplayKind::Hint { HINTS_IN_FLIGHT } else { REPAIRS_IN_FLIGHT };
        let capacity = in_flight_max.saturating_sub(window.keys.len());
        if capacity == 0 || self.must_wait(kind, target) {
            return capacity.max(1); // not 0, because the end of the queue was not reached
        }
        let after = self.windows.get(&(kind, target)).and_then(|window| window.last_key.as_ref());
        let batch = queue(kind, ctx.shared).lock().batch(target, after, capacity);
        let (found, mut loading_bytes) = (batch.len(), 0);
        for Hint { key, version, inherited } in batch {
            if self.must_wait(kind, target) || loading_bytes > REPLAY_BYTES_IN_FLIGHT {
                break;
            }
            let window = self.windows.entry((kind, target)).or_default();
            window.last_key = Some(key.clone());
            if window.keys.insert(key.clone()) {
                let missed = MissedWrite { kind, target, key, version, inherited };
                let on_disk = ctx.shared.store.version_on_disk(ctx.cluster_time(), &missed.key);
                match on_disk.filter(|_| ctx.load(&missed.key, Waiter::Replay(missed.clone()))) {
                    Some((_, bytes)) => loading_bytes += bytes,
                    None => self.replay(ctx, missed, None),
                }
            }
        }
        found
    }

    /// Whether a limit of bytes or of entries in flight is reached.
    fn must_wait(&self, kind: ReplayKind, target: Slot) -> bool {
        let Some(window) = self.windows.get(&(kind, target)) else { return false };
        let budget = if kind == ReplayKind::Hint { window.pace.bytes } else { self.repair_budget };
        window.bytes > REPLAY_BYTES_IN_FLIGHT || budget <= 0
    }

    /// Sends what a replica has missed. `from_disk` is the key's entry, if its value was just read from disk.
    pub(crate) fn replay(&mut self, ctx: &mut Context<'_>, mut missed: MissedWrite, from_disk: Option<&Entry>) {
        let partition = missed.key.partition();
        let layout = ctx.topology.layout();
        let is_replica = |slot| layout.is_some_and(|layout| layout.all_replicas(partition).contains(&slot));
        if missed.kind == ReplayKind::Hint && !is_replica(missed.target) {
            // The target is no longer a replica: it misses nothing.
            return self.end(ctx, &missed, ReplayEnd::Done);
        }
        let is_mine = ctx.topology.me().is_some_and(is_replica);
        if missed.inherited && is_mine && !ctx.shared.roles.is_synced(partition) {
            // The local copy is incomplete, so the hint waits until it has recovered.
            return self.end(ctx, &missed, ReplayEnd::Retry);
        }
        let held = match ctx.shared.store.read_in_memory(ctx.cluster_time(), &missed.key, false) {
            StoredEntry::Found(entry, _) => Some(entry),
            StoredEntry::Absent => None,
            // The leader finds the value on another replica, or else removes the key from all of them.
            StoredEntry::Witness(_) => return self.confirm(missed),
            StoredEntry::OnDisk if from_disk.is_some() => from_disk.cloned(),
            // The value is on disk and could not be loaded in time, so a later round retries.
            StoredEntry::OnDisk => return self.end(ctx, &missed, ReplayEnd::Retry),
        };
        // Charge the bytes even if a confirmation follows instead, because that sends the value too.
        let bytes = missed.key.len() + held.as_ref().map_or(0, Entry::value_len);
        self.windows.entry((missed.kind, missed.target)).or_default().pace.bytes -= bytes as i64;
        let promised = ctx.shared.store.promised(partition);
        let entry = match (held.filter(|entry| entry.version >= missed.version), missed.kind) {
            (Some(entry), _) if promised > entry.version.ballot => {
                missed.version = entry.version;
                return self.offer(ctx, missed, entry, promised);
            }
            (Some(entry), _) => {
                missed.version = entry.version;
                entry
            }
            // The entry is gone here, so the target normally gets a tombstone over all older versions. The leader must
            // decide instead in a later term, or if this node has given its copy away: others may hold the entry. It
            // must also decide on a hint `inherited` from an earlier run of this node, because that write may have
            // reached no replica, and then the value before it is still current.
            (None, ReplayKind::Hint) if missed.inherited || !is_mine || promised > missed.version.ballot => {
                return self.confirm(missed);
            }
            (None, ReplayKind::Hint) => covering_tombstone(missed.version),
            (None, ReplayKind::Repair) => return self.end(ctx, &missed, ReplayEnd::Done),
        };
        let (to, fence) = (missed.target, entry.version.ballot);
        self.send_missed(ctx, missed, entry, to, fence);
    }

    /// Sends an entry to its target, or to the leader of a later term.
    fn send_missed(&mut self, ctx: &mut Context<'_>, missed: MissedWrite, entry: Entry, to: Slot, fence: Ballot) {
        let (bytes, value_bytes) = (missed.key.len() + entry.value_len(), entry.value_len());
        let key = missed.key.clone();
        let resend = Some(Resend::Replay(ctx.shared.store.popularity(&key)));
        let request = Replicate { epoch: ctx.topology.epoch(), fence: Some(fence), key, entry: Some(entry), resend };
        let purpose = Purpose::Replay(Box::new(missed.clone()), value_bytes);
        if !ctx.call(to, purpose, Request::Replicate(request)) {
            return self.end(ctx, &missed, ReplayEnd::Retry);
        }
        let window = self.windows.entry((missed.kind, missed.target)).or_default();
        window.bytes += value_bytes;
        if missed.kind == ReplayKind::Repair {
            self.repair_budget -= bytes as i64;
            ctx.counters.repairs_sent.increment();
            ctx.counters.repair_bytes.add(bytes as u64);
        }
    }

    /// Offers an entry to the leader of `promised`, which is a later ballot than the entry's.
    fn offer(&mut self, ctx: &mut Context<'_>, missed: MissedWrite, entry: Entry, promised: Ballot) {
        let holder = promised.holder().filter(|slot| ctx.shared.is_usable(ctx.topology, *slot));
        match holder {
            Some(slot) if Some(slot) != ctx.topology.me() => self.send_missed(ctx, missed, entry, slot, promised),
            // This replica holds the entry, so any leader finds it: this node, or one whose lookup comes here.
            _ => self.confirm(missed),
        }
    }

    fn confirm(&mut self, missed: MissedWrite) {
        self.to_repair.push_back(missed);
    }

    /// Handles the end of a confirmation. If this node still holds the old version, the confirmation has missed the
    /// entry, and the replay is retried.
    pub(crate) fn on_repaired(&mut self, ctx: &mut Context<'_>, missed: &MissedWrite, is_done: bool) {
        let held = ctx.shared.store.held_version(ctx.cluster_time(), &missed.key, false);
        // A witness record is confirmed in any term, so its version may well stay.
        let is_missed = held.is_some_and(|held| held.version == missed.version && !held.is_witness);
        self.end(ctx, missed, if is_done && !is_missed { ReplayEnd::Done } else { ReplayEnd::Retry });
    }

    /// Handles the reply to a replayed entry. If it was lost (`None`), the entry is sent again. The next hints leave
    /// when half of the window is free. Repairs wait for the next round.
    pub(crate) fn on_reply(&mut self, ctx: &mut Context<'_>, missed: MissedWrite, bytes: usize, reply: Option<Reply>) {
        let (kind, target, is_answered) = (missed.kind, missed.target, reply.is_some());
        let window = self.windows.entry((kind, target)).or_default();
        window.bytes = window.bytes.saturating_sub(bytes);
        self.on_acknowledgement(ctx, missed, reply);
        let window = self.windows.get(&(kind, target));
        let is_half_free = window
            .is_some_and(|window| window.bytes < REPLAY_BYTES_IN_FLIGHT / 2 && window.keys.len() < HINTS_IN_FLIGHT / 2);
        if kind == ReplayKind::Hint && is_answered && is_half_free && ctx.shared.is_usable(ctx.topology, target) {
            self.replay_to(ctx, kind, target);
        }
    }

    fn on_acknowledgement(&mut self, ctx: &mut Context<'_>, missed: MissedWrite, reply: Option<Reply>) {
        let Some(Reply::Replicate(ack)) = reply else { return self.end(ctx, &missed, ReplayEnd::Retry) };
        let partition = missed.key.partition();
        match ack {
            // An offer was accepted, so the confirmation follows. The later leader may be the target itself.
            Acknowledgement::Held { .. } if ctx.shared.store.promised(partition) > missed.version.ballot => {
                self.confirm(missed);
            }
            Acknowledgement::Held { .. } => {
                if missed.kind == ReplayKind::Hint {
                    ctx.counters.hints_replayed.increment();
                }
                self.end(ctx, &missed, ReplayEnd::Done);
            }
            Acknowledgement::Fenced(ballot) => {
                ctx.shared.store.raise_promised(partition, ballot);
                match ctx.shared.store.peek(ctx.cluster_time(), &missed.key) {
                    Some(entry) if entry.version == missed.version => self.offer(ctx, missed, entry, ballot),
                    _ => self.confirm(missed),
                }
            }
            // The target is out of memory (`Busy`) or no longer a replica. It would not keep the entry, so give up.
            Acknowledgement::Refused(Refusal::Busy | Refusal::NotReplica) if missed.kind == ReplayKind::Repair => {
                self.end(ctx, &missed, ReplayEnd::Done);
            }
            Acknowledgement::Refused(_) => self.end(ctx, &missed, ReplayEnd::Retry),
        }
    }

    /// Removes a replay from the window, and from the queue too if it is done.
    fn end(&mut self, ctx: &Context<'_>, missed: &MissedWrite, end: ReplayEnd) {
        if end == ReplayEnd::Done {
            queue(missed.kind, ctx.shared).lock().settle(missed.target, &missed.key, missed.version);
        }
        if let Some(window) = self.windows.get_mut(&(missed.kind, missed.target)) {
            window.keys.remove(&missed.key);
        }
    }
}

/// Returns a tombstone that removes anything older than `version`, for an entry that was evicted, expired, flushed or
/// moved away here. Its stamp (the clock part of a version) is one lower. With the same version, a replica that holds
/// the tombstone would seem to agree with one that holds the real entry.
fn covering_tombstone(version: Version) -> Entry {
    let before = Version { stamp: Stamp(version.stamp.0.saturating_sub(1)), ..version };
    Entry { version: before, body: Body::Tombstone }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_budget_follows_its_rate_however_often_it_is_filled() {
        for (every_us, rate) in [(100, 50_000_000_u64), (1_000, 64 << 20), (50_000, 1 << 20), (7, 10_000)] {
            let (mut pace, mut sent) = (ByteBudget::default(), 0_u64);
            let mut now = Mono(0);
            while now < Mono(5_000_000) {
                pace.fill(now, rate);
                while pace.bytes > 0 {
                    pace.bytes -= 1_000;
                    sent += 1_000;
                }
                now = Mono(now.0 + every_us);
            }
            let (least, most) = (rate * 5 * 98 / 100, rate * 5 * 104 / 100 + 1_000);
            assert!((least..=most).contains(&sent), "{sent} bytes in 5 s at {rate} every {every_us} us");
        }
    }
}
