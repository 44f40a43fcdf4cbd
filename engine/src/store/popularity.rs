//! Popularity that replicas share, so that an item that is read on one of them is not evicted as unread on the others.
//!
//! Eviction counts up to three reads of an item. Only a read that changes this counter is reported, and a sample of the others in
//! case a report was lost. So a hot item costs almost nothing. A receiver raises its counter to the reported one, which is idempotent:
//! a quorum read that two replicas report counts once.

use memring_protocol::key::{KeyRef, Token};
use memring_protocol::limits::POPULAR_ITEMS_MAX;
use memring_protocol::popularity::{PopularItems, Popularity};

use super::accounting::allocation;
use super::record::{FREQUENCY_MAX, set_frequency};
use super::shard::Shard;
use super::shards::Store;

/// Bytes of a shard per buffered report: the buffer takes at most 0.2 % of the memory.
const BYTES_PER_REPORT: usize = 8192;

/// The reports of a shard that wait to be sent. Empty and without capacity while there is no other replica.
#[derive(Debug, Default)]
pub(super) struct PopularityReports {
    items: PopularItems,
    bytes: usize,
}

impl PopularityReports {
    /// Creates the buffer of one of `shards` shards. All buffers together fit into one message.
    pub(super) fn new(shard_bytes: usize, shards: usize) -> Self {
        let capacity = (shard_bytes / BYTES_PER_REPORT).min(POPULAR_ITEMS_MAX / shards);
        Self { items: Vec::with_capacity(capacity), bytes: allocation(capacity * size_of::<(Token, Popularity)>()) }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    #[inline]
    pub(super) fn is_on(&self) -> bool {
        self.bytes > 0
    }
}

impl Store {
    /// The reports since the last call: at most [`POPULAR_ITEMS_MAX`].
    pub fn take_popular(&self) -> PopularItems {
        let mut popular = Vec::new();
        for shard in &self.shards {
            popular.append(&mut shard.lock().reports.items);
        }
        popular
    }

    /// Makes an item at least as popular as it is on another replica. Clients see no trace of it.
    pub fn raise_popularity(&self, token: Token, popularity: Popularity) {
        let mut shard = self.lock(token.partition());
        if let Some(addr) = shard.index.find_token(&shard.segments, token) {
            shard.raise_popularity(addr, popularity);
        }
    }

    /// Returns an item's popularity on this node.
    pub fn popularity<'k>(&self, key: impl Into<KeyRef<'k>>) -> Popularity {
        let key = key.into();
        let shard = self.lock(key.partition());
        shard.find(&key).map(|addr| shard.popularity(addr)).unwrap_or_default()
    }
}

impl Shard {
    pub(super) fn popularity(&self, addr: u32) -> Popularity {
        Popularity { frequency: self.record(addr).frequency(), is_promoted: self.queue(addr).is_main() }
    }

    /// Queues a report about an item that was just read.
    #[inline(never)]
    pub(super) fn report_read(&mut self, addr: u32) {
        let popularity = self.popularity(addr);
        if self.reports.items.len() < self.reports.items.capacity() {
            let token = self.record(addr).token();
            self.reports.items.push((token, popularity));
        } else if popularity.frequency == FREQUENCY_MAX {
            // A saturated counter would never change again. Lower it, so that the next read retries the report.
            set_frequency(self.segments.bytes_mut(addr), FREQUENCY_MAX - 1);
        }
    }

    fn raise_popularity(&mut self, addr: u32, popularity: Popularity) {
        let (record, queue) = (self.record(addr), self.queue(addr));
        let frequency = if record.is_tombstone() {
            return;
        } else if record.is_on_disk_only() {
            // Of a value on disk only one read is counted.
            u8::from(popularity != Popularity::default())
        } else if popularity.is_promoted && queue.is_small() {
            FREQUENCY_MAX
        } else {
            popularity.frequency.min(FREQUENCY_MAX)
        };
        if frequency > record.frequency() {
            set_frequency(self.segments.bytes_mut(addr), frequency);
        }
    }
}
