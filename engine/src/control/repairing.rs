//! Compares this node's copies with those of the other replicas, in the background and when a write may have been
//! missed.
//!
//! `cluster::repair` decides what to compare next; this module sends the queries and passes the replies on. A worker
//! sends the missing entries as it replays hints. A node without anti-entropy refuses the queries and is retried later,
//! so they need no feature bit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use memring_protocol::key::Partition;
use memring_protocol::limits::{BUCKETS, DIGEST_PARTITIONS_MAX};
use memring_protocol::message::{AntiEntropyQuery, AntiEntropyReply, AntiEntropyRequest, AntiEntropyResult, Request};
use memring_protocol::version::Slot;

use super::machine::{CallKind, Control, PendingQuery};
use crate::cluster::repair::{RepairQuery, ReplicaPair};
use crate::effect::Effect;
use crate::now::Now;
use crate::replica::anti_entropy::{SentList, can_queue_repairs, lists, queue_repairs};
use crate::state::Layout;

impl Control {
    /// Marks the partitions of replicas that are back or suspected, and sends each replica its next query. Runs at each
    /// tick.
    pub(super) fn repair(&mut self, now: Now, effects: &mut Vec<Effect>) {
        self.pass_on_suspects(now, effects);
        let topology = Arc::clone(&self.shared.topology());
        let usable: BTreeSet<Slot> =
            self.repair.peers().into_iter().filter(|slot| self.shared.is_usable(&topology, *slot)).collect();
        for slot in &usable {
            if let (false, Some(pair)) = (self.comparing.comparable.contains(slot), self.repair.pair(*slot)) {
                pair.mark_all();
            }
        }
        self.comparing.comparable = usable.clone();
        for slot in usable {
            self.send_repair_query(now, slot, effects);
        }
        self.shared.repairs_pending.store(self.repair.pending(), Ordering::Relaxed);
    }

    /// The partitions that this node compares with others, in a new placement.
    pub(super) fn share_repair(&mut self, now: Now, layout: &Layout, me: Option<Slot>) {
        let mut shared: BTreeMap<Slot, BTreeSet<Partition>> = BTreeMap::new();
        let mut agreements = self.shared.agreements.lock();
        for partition in Partition::all() {
            let all = layout.all_replicas(partition);
            let others = all.iter().copied().filter(|slot| me.is_some_and(|me| *slot != me && all.contains(&me)));
            self.shared.store.set_settled(partition, agreements.set_replicas(partition, others));
            let replicas = layout.replicas(partition);
            let Some(me) = me.filter(|me| replicas.contains(me)) else { continue };
            // In each pair the replica with the lower slot sends the queries.
            for other in replicas.iter().filter(|other| **other > me) {
                shared.entry(*other).or_default().insert(partition);
            }
        }
        drop(agreements);
        self.comparing.queries.retain(|slot, _| shared.contains_key(slot));
        self.repair.set_shared(now.mono, shared);
    }

    /// Sends a replica the next query, if it is time.
    fn send_repair_query(&mut self, now: Now, slot: Slot, effects: &mut Vec<Effect>) {
        let topology = Arc::clone(&self.shared.topology());
        let (Some(peer), Some(me)) = (topology.peer(slot), topology.me()) else { return };
        let shared = Arc::clone(&self.shared);
        let is_ready = |partition| shared.roles.is_synced(partition) && !shared.has_queued_for(slot, partition);
        let Some(pair) = self.repair.pair(slot) else { return };
        let Some(query) = pair.next_query(now.mono, can_queue_repairs(&shared), is_ready) else { return };
        let (what, pending) = match query {
            RepairQuery::Digests(agreed) => {
                let partitions = agreed.iter().map(|agreed| agreed.partition).collect();
                (AntiEntropyQuery::Digests(agreed), PendingQuery::Digests(partitions))
            }
            RepairQuery::Buckets(partitions) => {
                (AntiEntropyQuery::Buckets(partitions.clone()), PendingQuery::Buckets(partitions))
            }
            RepairQuery::Lists(wanted) => {
                let (lists, listed) = lists(&shared, now.cluster, &wanted);
                pair.throttle(now.mono, lists.iter().map(|list| list.entries.len()).sum());
                (AntiEntropyQuery::Lists(lists), PendingQuery::Lists(listed))
            }
        };
        self.comparing.queries.insert(slot, pending);
        let request =
            AntiEntropyRequest { epoch: topology.epoch(), sender: me, latest: shared.clock.latest(), query: what };
        self.call(now, peer.address, CallKind::AntiEntropy(slot), Request::AntiEntropy(request), effects);
    }

    /// The answer of a replica; `None` if the replica does not know the question.
    pub(super) fn on_repair_reply(
        &mut self,
        now: Now,
        from: Slot,
        reply: Option<AntiEntropyReply>,
        effects: &mut Vec<Effect>,
    ) {
        let (Some(pair), Some(pending)) = (self.repair.pair(from), self.comparing.queries.remove(&from)) else {
            return;
        };
        let Some(AntiEntropyReply { latest, result: found }) = reply else { return pair.on_refused(now.mono) };
        self.shared.clock.observe(latest);
        pair.on_reply(now.mono, latest);
        let store = &self.shared.store;
        let counters = &self.shared.counters.control;
        let agree = |pair: &ReplicaPair, partition| {
            self.shared.agree(partition, from, pair.agreed(partition).unwrap_or_default());
        };
        match (pending, found) {
            (PendingQuery::Digests(partitions), AntiEntropyResult::Digests(digests)) => {
                counters.partitions_compared.add(digests.iter().flatten().count() as u64);
                for (partition, theirs) in partitions.into_iter().zip(digests) {
                    pair.on_digest(now.mono, partition, store.digest(partition), theirs);
                    agree(pair, partition);
                }
            }
            (PendingQuery::Buckets(partitions), AntiEntropyResult::Buckets(buckets)) => {
                for (partition, theirs) in partitions.into_iter().zip(buckets) {
                    let mine = store.bucket_digests(now.cluster, partition);
                    let theirs = theirs.map(|theirs| <[u64; BUCKETS]>::try_from(theirs).unwrap_or([0; BUCKETS]));
                    let differs = pair.on_buckets(partition, &mine, theirs);
                    counters.partitions_differing.add(u64::from(differs));
                    agree(pair, partition);
                }
            }
            (PendingQuery::Lists(listed), AntiEntropyResult::Lists(differences)) => {
                let topology = self.shared.topology();
                for (SentList { partition, next, all }, difference) in listed.into_iter().zip(differences) {
                    let lacks = difference.as_ref().map_or(&[][..], |difference| &difference.missing);
                    let owed = queue_repairs(&self.shared, &topology, from, partition, lacks, all);
                    pair.on_difference(now.mono, partition, next, difference, owed);
                    agree(pair, partition);
                }
            }
            _ => {}
        }
        self.send_repair_query(now, from, effects);
    }

    /// A question was lost.
    pub(super) fn on_repair_query_lost(&mut self, now: Now, from: Slot) {
        self.comparing.queries.remove(&from);
        if let Some(pair) = self.repair.pair(from) {
            pair.on_lost(now.mono);
        }
    }

    /// Marks suspected partitions for comparison, here or at the other replica if that one sends the pair's queries.
    fn pass_on_suspects(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let suspects = std::mem::take(&mut *self.shared.hint_gaps.lock());
        let mut others: BTreeMap<Slot, Vec<Partition>> = BTreeMap::new();
        for (slot, partition) in suspects {
            match self.repair.pair(slot) {
                Some(pair) => pair.mark(partition),
                None => others.entry(slot).or_default().push(partition),
            }
        }
        let topology = Arc::clone(&self.shared.topology());
        let (Some(layout), Some(me)) = (topology.layout(), topology.me()) else { return };
        for slot in self.comparing.suspected_absent.extract_if(.., |slot| self.shared.is_usable(&topology, *slot)) {
            let is_shared =
                |partition: &Partition| [slot, me].iter().all(|replica| layout.replicas(*partition).contains(replica));
            others.insert(slot, Partition::all().filter(is_shared).collect());
        }
        for (slot, partitions) in others {
            let Some(peer) = topology.peer(slot).filter(|_| self.shared.is_usable(&topology, slot)) else {
                // The replica may not know that it was away: a stopped process does not.
                if layout.config.member(slot).is_some() {
                    self.comparing.suspected_absent.insert(slot);
                }
                continue;
            };
            for partitions in partitions.chunks(DIGEST_PARTITIONS_MAX) {
                let (epoch, latest) = (topology.epoch(), self.shared.clock.latest());
                let what = AntiEntropyQuery::Start(partitions.to_vec());
                let request = Request::AntiEntropy(AntiEntropyRequest { epoch, sender: me, latest, query: what });
                self.call(now, peer.address, CallKind::Start, request, effects);
            }
        }
    }
}
