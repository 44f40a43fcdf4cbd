//! Popularity that replicas share, so that an item that is read on one of them is not evicted as unread on the others.
//!
//! Only a read that changes an item's frequency is reported, and a sample of the others in case a report was lost. So a
//! hot item costs almost nothing. A receiver raises its frequency to the reported one, which is idempotent: a quorum
//! read that two replicas report counts once.
//!
//! A report without a frequency says that the item's value has been read. The first read of each value sends one.

use std::collections::VecDeque;

use memring_protocol::key::Token;
use memring_protocol::limits::POPULAR_ITEMS_MAX;
use memring_protocol::popularity::{PopularItems, Popularity};

use crate::memory::allocation;
use crate::policy::FREQUENCY_MAX;
use crate::records::{Addr, RecordTable, set_frequency};

/// Bytes of a shard per buffered report: the buffer takes at most 0.2 % of the memory.
const BYTES_PER_REPORT: usize = 8192;

/// The reports of a shard that wait to be sent. Empty and without capacity while there is no other replica.
#[derive(Debug, Default)]
pub(crate) struct PopularityReports {
    /// The items to report. Those without a frequency come first.
    items: VecDeque<(Token, Popularity)>,
    bytes: usize,
}

impl PopularityReports {
    /// Creates the buffer of one of `shards` shards. All buffers together fit into one message.
    pub(crate) fn new(shard_bytes: usize, shards: usize) -> Self {
        let capacity = (shard_bytes / BYTES_PER_REPORT).min(POPULAR_ITEMS_MAX / shards);
        Self {
            items: VecDeque::with_capacity(capacity),
            bytes: allocation(capacity * size_of::<(Token, Popularity)>()),
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.bytes > 0
    }

    /// Queues a report about an item that was just read.
    #[inline(never)]
    pub(crate) fn report_read(&mut self, table: &mut RecordTable, addr: Addr) {
        // A frequency decides sooner whether an item stays, so it takes the place of a report without one.
        if self.items.len() == self.items.capacity() {
            self.items.pop_front_if(|(_, popularity)| *popularity == Popularity::default());
        }

        let popularity = popularity_of(table, addr);
        if self.items.len() < self.items.capacity() {
            let token = table.record(addr).token();
            self.items.push_back((token, popularity));
        } else if popularity.frequency == FREQUENCY_MAX {
            // A saturated counter would never change again. Lower it, so that the next read retries the report.
            set_frequency(table.bytes_mut(addr), FREQUENCY_MAX - 1);
        }
    }

    /// Queues a report that a key was read, which raises no frequency.
    pub(crate) fn report_fetched(&mut self, token: Token) {
        if self.items.len() < self.items.capacity() {
            self.items.push_front((token, Popularity::default()));
        }
    }

    pub(crate) fn drain_into(&mut self, table: &RecordTable, into: &mut PopularItems) {
        // A report names no version, so it must not reach a value that was written after the read.
        let is_unread = |addr| table.record(addr).has_value() && !table.record(addr).was_fetched();
        let is_outdated = |(token, popularity): &(Token, Popularity)| {
            *popularity == Popularity::default() && table.find_token(*token).is_some_and(is_unread)
        };
        into.extend(self.items.drain(..).filter(|report| !is_outdated(report)));
    }
}

#[inline(always)]
pub(crate) fn popularity_of(table: &RecordTable, addr: Addr) -> Popularity {
    Popularity { frequency: table.record(addr).frequency(), is_promoted: table.queue(addr).is_main() }
}

/// Raises a record's frequency to match its popularity on another replica.
pub(crate) fn raise_popularity(table: &mut RecordTable, addr: Addr, popularity: Popularity) {
    let record = table.record(addr);
    let queue = table.queue(addr);
    if record.is_tombstone() {
        return;
    }

    let frequency = if record.is_on_disk_only() {
        // Of a value on disk only one read is counted.
        u8::from(popularity != Popularity::default())
    } else if popularity.is_promoted && queue.is_small() && !queue.is_spare() {
        FREQUENCY_MAX
    } else {
        popularity.frequency.min(FREQUENCY_MAX)
    };

    if frequency > record.frequency() {
        set_frequency(table.bytes_mut(addr), frequency);
    }
}

/// How often an entry has been read, as far as eviction knows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Heat {
    /// Promoted, or read at least twice since it was stored or moved.
    Hot,
    /// Read once.
    Warm,
    /// Not read; tombstones too.
    Cold,
}

impl Heat {
    /// All heats, the hottest first.
    pub const ALL: [Self; 3] = [Self::Hot, Self::Warm, Self::Cold];
}

pub(crate) fn heat_of(table: &RecordTable, addr: Addr) -> Heat {
    let queue = table.queue(addr);
    if queue.is_main() {
        return Heat::Hot;
    }

    match table.record(addr).frequency() {
        2.. if queue.is_small() => Heat::Hot,
        1 if queue.is_small() => Heat::Warm,
        _ => Heat::Cold,
    }
}
