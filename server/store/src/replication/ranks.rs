//! This node's rank among the replicas of each partition, which decides whether its copies are spare, and the values
//! that it wants back for its [witness records](crate::HeldVersion).
//!
//! Some reads of a witness record make its value *wanted*, and the control thread then fetches it. Admitting a value
//! with a low probability favours the most popular ones (q-LRU: Martina et al., "A unified approach to the performance
//! analysis of caching systems", INFOCOM 2014).

use std::cell::Cell;
use std::sync::Arc;

use memring_protocol::entry::UnixMillis;
use memring_protocol::key::{Partition, Token};
use memring_protocol::version::{Slot, Stamp, Version};

use crate::memory::{Budget, allocation};
use crate::records::Witness;

/// One in this many reads of often read witness records makes the value wanted.
const READS_PER_WANTED: u32 = 8;

/// The same once each value that comes back displaces another hot one. Most of them would only take turns.
const READS_PER_DISPLACING: u32 = 64;

/// A shard counts as full for this long after it has evicted an item that was no spare copy.
const EVICTING_FOR_MS: u64 = 10_000;

/// The most values that a shard asks for between two ticks of the control thread.
const WANTED_MAX: usize = 128;

/// Bytes of a shard per buffered eviction notice: the buffer takes at most 0.3 % of the memory.
const BYTES_PER_NOTICE: usize = 8192;

/// The most eviction notices of a store between two ticks of the control thread: 650,000 a second.
const NOTICES_MAX: usize = 32 << 10;

/// A shard reports its hot spare copies when they have changed by its memory divided by this. All threads write to the
/// sum, so a report for each small item would slow them down.
const REPORT_DIVISOR: usize = 1024;

/// How many of a partition's replicas come before this node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Rank {
    /// Counts the replicas that are up, and so receive writes.
    pub among_up: u8,
    /// Counts the replicas that are up and have complete copies, and so hold what was written while they were away.
    pub among_complete: u8,
    /// Counts the replicas with complete copies, and those that have saved theirs at a graceful shutdown, or are about
    /// to.
    pub among_saving: u8,
}

/// Where this node stands among the replicas of each partition, and so which of its copies are spare.
///
/// A key's *keepers* are its first replicas that are up: they keep the values of cold items.
#[derive(Debug, Default)]
pub struct KeeperRanks {
    /// By partition.
    pub ranks: Box<[Rank]>,
    /// By namespace: how many replicas are keepers.
    pub keepers: Box<[u8]>,
    /// The other members that are up and have complete copies, sorted.
    pub complete: Box<[Slot]>,
    /// The latest stamp when a member last restarted. It may have lost the earlier writes that it had acknowledged.
    pub restarted_at: Stamp,
    /// The members that save their items at a stop have the writes up to this stamp.
    pub saved_until: Stamp,
    /// Whether another member is stopping, and may be handing its values over.
    pub has_stopping: bool,
    /// Whether all members are up with complete copies, so that the keepers have every value that is left.
    pub is_calm: bool,
    /// The number of members.
    pub members: usize,
    /// The number of replicas of a partition.
    pub replicas: usize,
}

/// A shard's state for spare copies.
#[derive(Debug)]
pub(crate) struct Spares {
    ranks: Arc<KeeperRanks>,
    /// The tokens of witness records whose values this node wants back.
    wanted: Vec<Token>,
    /// The items whose witness records the other replicas no longer need.
    notices: Vec<(Token, Version)>,
    /// Counts the reads of witness records, of which some make the value wanted.
    witness_reads: u32,
    /// The segment at which the search for spare copies in the ordinary queues continues, if one is under way.
    search_from: Option<u32>,
    /// The bytes that members which are stopping now have handed over, including the spare copies of their values.
    handed_bytes: usize,
    /// The bytes of hot spare copies that the memory account has for this shard.
    reported_hot_bytes: Cell<usize>,
    /// Whether any witness record has become an item again.
    has_restored: bool,
    /// See [`EVICTING_FOR_MS`].
    evicting_until: UnixMillis,
}

impl KeeperRanks {
    /// Whether this node's copy of an item is spare.
    pub(crate) fn is_spare(&self, partition: Partition, namespace: usize) -> bool {
        self.ranks[partition.index()].among_up >= self.keepers[namespace]
    }

    /// Whether this node is the first keeper of a partition, whose evictions the other replicas follow.
    pub(crate) fn is_first(&self, partition: Partition) -> bool {
        self.ranks[partition.index()].among_up == 0
    }

    /// Whether the keepers of an item with this stamp have it, counting also those that are away for a graceful
    /// restart.
    pub(crate) fn is_saved(&self, partition: Partition, namespace: usize, stamp: Stamp) -> bool {
        let rank = self.ranks[partition.index()];
        let keepers = self.keepers[namespace];
        rank.among_complete < keepers && keepers <= rank.among_saving && stamp <= self.saved_until
    }

    /// Whether enough of the replicas before this node have complete copies.
    pub(crate) fn are_keepers_complete(&self, partition: Partition, namespace: usize) -> bool {
        self.ranks[partition.index()].among_complete >= self.keepers[namespace]
    }
}

impl Spares {
    /// Creates the state of one of `shards` shards.
    pub(crate) fn new(ranks: Arc<KeeperRanks>, shard_bytes: usize, shards: usize) -> Self {
        Self {
            ranks,
            wanted: Vec::with_capacity(WANTED_MAX),
            notices: Vec::with_capacity((shard_bytes / BYTES_PER_NOTICE).min(NOTICES_MAX / shards)),
            witness_reads: 0,
            search_from: None,
            handed_bytes: 0,
            reported_hot_bytes: Cell::new(0),
            has_restored: false,
            evicting_until: UnixMillis(0),
        }
    }

    /// Returns the memory that it takes in a box, without the ranks, which all shards share.
    pub(crate) fn bytes(&self) -> usize {
        let notices = self.notices.capacity() * size_of::<(Token, Version)>();
        allocation(size_of::<Self>()) + allocation(WANTED_MAX * size_of::<Token>()) + allocation(notices)
    }

    #[inline]
    pub(crate) fn ranks(&self) -> &KeeperRanks {
        &self.ranks
    }

    /// `spare_bytes` is the memory of the shard's spare copies, of which each other member keeps about an equal part.
    pub(crate) fn set_ranks(&mut self, ranks: Arc<KeeperRanks>, spare_bytes: usize) {
        if !self.ranks.has_stopping {
            self.handed_bytes = spare_bytes / ranks.members.saturating_sub(1).max(1);
        }
        self.ranks = ranks;
    }

    /// Counts a value that is handed over, and returns whether it is within the stopping member's part of `memory`.
    ///
    /// All members' items then shrink alike. With more or less for this one, a later stop of a rolling restart would
    /// overfill one node while another has space.
    pub(crate) fn count_handed(&mut self, bytes: usize, memory: usize) -> bool {
        self.handed_bytes += bytes;
        self.handed_bytes <= memory / self.ranks.members.max(1)
    }

    /// Keeps the memory account's sum of hot spare copies current. This shard has `bytes` of them.
    pub(crate) fn report_hot_bytes(&self, budget: &Budget, bytes: usize) {
        if bytes.abs_diff(self.reported_hot_bytes.get()) > budget.share() / REPORT_DIVISOR {
            budget.account().report_hot_spares(self.reported_hot_bytes.replace(bytes), bytes);
        }
    }

    pub(crate) fn on_eviction(&mut self, now: UnixMillis) {
        self.evicting_until = UnixMillis(now.0 + EVICTING_FOR_MS);
    }

    pub(crate) fn is_evicting(&self, now: UnixMillis) -> bool {
        now < self.evicting_until
    }

    pub(crate) fn has_restored(&self) -> bool {
        self.has_restored
    }

    pub(crate) fn on_restored(&mut self) {
        self.has_restored = true;
    }

    /// Starts the search for spare copies at the first segment.
    pub(crate) fn start_search(&mut self) {
        self.search_from = Some(0);
    }

    /// Returns the next segment to search, or `None` if no search is under way. A search ends at `segments_end`.
    pub(crate) fn next_to_search(&mut self, segments_end: u32) -> Option<u32> {
        let number = self.search_from.take().filter(|number| *number < segments_end)?;
        self.search_from = Some(number + 1);
        Some(number)
    }

    /// Returns the tokens whose values have become wanted since the last call.
    pub(crate) fn drain_wanted(&mut self) -> impl Iterator<Item = Token> {
        self.wanted.drain(..)
    }

    /// Queues a notice for the other replicas, if they may have witness records of an item that this node evicts.
    /// Returns false if the buffer is too full for that.
    pub(crate) fn announce_eviction(&mut self, token: Token, version: Version, namespace: usize) -> bool {
        let has_witnesses = usize::from(self.ranks.keepers[namespace]) < self.ranks.replicas;
        let is_needed = has_witnesses && self.ranks.is_first(token.partition());
        !is_needed || self.queue_notice(token, version, self.notices.capacity())
    }

    /// The same for an item that has been gone for a while. These notices come in bursts, and get half of the buffer.
    pub(crate) fn announce_absence(&mut self, token: Token, version: Version) -> bool {
        self.queue_notice(token, version, self.notices.capacity() / 2)
    }

    fn queue_notice(&mut self, token: Token, version: Version, len_max: usize) -> bool {
        let fits = self.notices.len() < len_max;
        if fits {
            self.notices.push((token, version));
        }
        fits
    }

    pub(crate) fn drain_notices(&mut self, into: &mut Vec<(Token, Version)>) {
        into.append(&mut self.notices);
    }

    /// Makes the value of a witness record that was just read wanted: always on a keeper, and else now and then.
    pub(crate) fn on_witness_read(&mut self, witness: &Witness, is_keeper: bool, would_displace: bool) {
        if !is_keeper && witness.state.popularity.frequency <= 1 {
            return;
        }

        self.witness_reads = self.witness_reads.wrapping_add(1);
        let period = if would_displace { READS_PER_DISPLACING } else { READS_PER_WANTED };
        let is_wanted = is_keeper || self.witness_reads.is_multiple_of(period);
        if is_wanted && self.wanted.len() < WANTED_MAX && !self.wanted.contains(&witness.token) {
            self.wanted.push(witness.token);
        }
    }
}
