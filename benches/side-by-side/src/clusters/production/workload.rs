//! The items and requests of one row, and their encoding in memcached's text protocol.

use crate::clusters::COPIES;
use crate::items::put_decimal;
use crate::requests::{self, Value};

/// The size of the clusters for shapes and traces.
pub(super) const NODES: usize = 3;

/// Enough clients to keep a node busy. With fewer, its requests would share fewer messages and wake-ups.
pub(super) const CLIENTS_PER_NODE: usize = 16;

/// A smaller node spends too much of its memory on tables of a fixed size.
pub(super) const NODE_MIB_MIN: u64 = 16;

/// The limit for a value of a shape or a trace.
pub(super) const VALUE_BYTES_MAX: usize = 1 << 20;

/// Every item pays the memory for a time to live. None expires, or hits would depend on the machine's speed.
const TTL_SECONDS: u32 = 86_400;

#[derive(Clone)]
pub(super) struct Workload {
    pub(super) name: String,
    /// A short description for the table.
    pub(super) recipe: String,
    pub(super) nodes: usize,
    /// The memory limit of a memcached.
    pub(super) node_mib: u64,
    pub(super) replication: Replication,
    pub(super) items: Vec<Item>,
    /// The command that follows a miss.
    pub(super) refill: Operation,
    /// Otherwise the warm-up fills each node until it evicts.
    pub(super) fits_in_memory: bool,
    /// The concurrent clients that send the calm phase when it is timed.
    pub(super) clients: usize,
    /// The steps a second at which latency is measured. They take about a quarter of a core in the slowest setup.
    pub(super) rate: u32,
    pub(super) warm_up: Vec<Step>,
    pub(super) calm: Vec<Step>,
    pub(super) after_kill: Vec<Step>,
}

#[derive(Clone, Copy)]
pub(super) struct Replication {
    pub(super) copies: usize,
    pub(super) level: Level,
    /// Whether the nodes are spread over one zone for each copy.
    pub(super) has_zones: bool,
}

/// The consistency level of memring's reads and writes.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Level {
    Quorum,
    One,
}

#[derive(Clone)]
pub(super) struct Item {
    pub(super) key: String,
    /// 0 if the application has no value to store after a miss.
    pub(super) value_bytes: usize,
}

/// Requests that go out together: first the reads as one `get`, then the refills and the writes.
pub(super) type Step = Vec<Request>;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Request {
    pub(super) operation: Operation,
    /// An index into [`Workload::items`].
    pub(super) item: usize,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Operation {
    Get,
    Set,
    Add,
    Replace,
    /// Prepends one byte.
    Prepend,
    /// Increments or creates a counter. It has a key of its own, because the item's value is no number.
    Incr,
    Delete,
}

impl Workload {
    /// The least limit for an item that admits all values with their keys.
    pub(super) fn item_mib(&self) -> usize {
        let longest = self.items.iter().map(|item| item.key.len() + item.value_bytes).max();
        longest.unwrap_or(0) / (1 << 20) + 1
    }

    pub(super) fn has_meta_commands(&self) -> bool {
        self.calm.iter().flatten().any(|request| request.operation == Operation::Incr)
    }
}

impl Replication {
    pub(super) const DEFAULT: Self = Self { copies: COPIES, level: Level::Quorum, has_zones: false };

    /// Returns the options for the level and the zone of a memring node.
    pub(super) fn options(self, node: usize) -> String {
        let level = if self.level == Level::One { "--read one --write one" } else { "" };
        if self.has_zones { format!("{level} --zone zone-{}", node % self.copies) } else { level.to_owned() }
    }
}

impl Operation {
    /// Appends the command for an item.
    pub(super) fn put(self, out: &mut Vec<u8>, item: &Item) {
        out.extend_from_slice(self.before_key().as_bytes());
        out.extend_from_slice(item.key.as_bytes());

        match self {
            Self::Get | Self::Delete => {}
            Self::Set | Self::Add | Self::Replace => put_value(out, item.value_bytes),
            Self::Prepend => put_value(out, 1),
            Self::Incr => {
                out.extend_from_slice(b" N");
                put_decimal(out, u64::from(TTL_SECONDS));
            }
        }
        out.extend_from_slice(b"\r\n");
    }

    fn before_key(self) -> &'static str {
        match self {
            Self::Get => "get ",
            Self::Set => "set ",
            Self::Add => "add ",
            Self::Replace => "replace ",
            Self::Prepend => "prepend ",
            Self::Incr => "ma #",
            Self::Delete => "delete ",
        }
    }
}

/// Returns one of so many parts of nearly equal length.
pub(super) fn part(steps: &[Step], index: usize, parts: usize) -> &[Step] {
    &steps[steps.len() * index / parts..steps.len() * (index + 1) / parts]
}

fn put_value(out: &mut Vec<u8>, bytes: usize) {
    requests::put_value(out, Value { bytes, seconds: TTL_SECONDS });
}

#[cfg(test)]
mod tests {
    use super::{Item, Operation};

    #[test]
    fn each_command_that_creates_an_item_gives_it_a_time_to_live() {
        let item = Item { key: "k".to_owned(), value_bytes: 2 };
        let mut out = Vec::new();
        for operation in [Operation::Set, Operation::Add, Operation::Incr] {
            operation.put(&mut out, &item);
        }

        assert_eq!(out, b"set k 0 86400 2\r\n00\r\nadd k 0 86400 2\r\n00\r\nma #k N86400\r\n");
    }
}
