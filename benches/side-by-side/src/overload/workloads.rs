//! The requests of the overload benchmark.

use std::ops::Range;

const BATCH_KEYS: usize = 100;
const SMALL_KEYS: usize = 20_000;
const SMALL_BYTES: usize = 100;
const LARGE_BYTES: usize = 256 * 1024;

/// The number of large values that writers overwrite.
const WRITTEN_LARGE_KEYS: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Workload {
    MultiGets,
    Sets,
    Counter,
    /// Gets and sets of large values.
    Large,
    /// Multi-gets and pipelined sets of clients with a timeout.
    Surge,
}

/// What a client sends before it waits.
pub(super) struct Request {
    pub(super) bytes: Vec<u8>,
    /// The number of commands, each of which has one last line in the reply.
    pub(super) commands: usize,
    pub(super) keys: usize,
}

/// The requests of a workload. If it has both kinds, every fourth request of a client is a write.
#[derive(Default)]
pub(super) struct Requests {
    /// Stores the keys that the others need.
    pub(super) setup: Vec<Request>,
    pub(super) reads: Vec<Request>,
    pub(super) writes: Vec<Request>,
}

impl Workload {
    /// The workloads that run with a rising number of connections.
    pub(super) const RISING: [Self; 4] = [Self::MultiGets, Self::Sets, Self::Counter, Self::Large];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::MultiGets => "multi-gets",
            Self::Sets => "sets",
            Self::Counter => "incr",
            Self::Large => "256 KB",
            Self::Surge => "surge",
        }
    }

    /// `large_bytes` is the total size of the large values that are read.
    pub(super) fn requests(self, large_bytes: usize) -> Requests {
        match self {
            Self::MultiGets => Requests {
                setup: sets("read", SMALL_KEYS, BATCH_KEYS, SMALL_BYTES),
                reads: gets("read", SMALL_KEYS, BATCH_KEYS),
                writes: Vec::new(),
            },
            Self::Sets => {
                Requests { writes: sets("written", SMALL_KEYS, BATCH_KEYS, SMALL_BYTES), ..Requests::default() }
            }
            Self::Counter => Requests {
                setup: sets("counter", 1, 1, 1),
                reads: Vec::new(),
                writes: vec![Request { bytes: b"incr counter:0 1\r\n".to_vec(), commands: 1, keys: 1 }],
            },
            Self::Large => Requests {
                setup: sets("chunk", large_bytes / LARGE_BYTES, 1, LARGE_BYTES),
                reads: gets("chunk", large_bytes / LARGE_BYTES, 1),
                writes: sets("upload", WRITTEN_LARGE_KEYS, 1, LARGE_BYTES),
            },
            Self::Surge => Requests { writes: Self::Sets.requests(0).writes, ..Self::MultiGets.requests(0) },
        }
    }
}

/// Returns the sets that fill a cache of this size with items that nobody reads.
pub(super) fn filler(bytes: usize) -> Vec<Request> {
    // memcached evicts only items of the same size class, and the large values need most of the space.
    sets("filler", bytes / LARGE_BYTES, 4, LARGE_BYTES)
}

fn sets(prefix: &str, keys: usize, batch_keys: usize, value_bytes: usize) -> Vec<Request> {
    let value = "1".repeat(value_bytes);
    let request = |batch: Range<usize>| {
        let lines: Vec<String> =
            batch.map(|key| format!("set {prefix}:{key} 0 0 {value_bytes}\r\n{value}\r\n")).collect();
        Request { bytes: lines.concat().into_bytes(), commands: batch_keys, keys: batch_keys }
    };
    batches(keys, batch_keys).map(request).collect()
}

fn gets(prefix: &str, keys: usize, batch_keys: usize) -> Vec<Request> {
    let request = |batch: Range<usize>| {
        let names: Vec<String> = batch.map(|key| format!("{prefix}:{key}")).collect();
        Request { bytes: format!("get {}\r\n", names.join(" ")).into_bytes(), commands: 1, keys: batch_keys }
    };
    batches(keys, batch_keys).map(request).collect()
}

fn batches(keys: usize, batch_keys: usize) -> impl Iterator<Item = Range<usize>> {
    (0..keys / batch_keys).map(move |batch| batch * batch_keys..(batch + 1) * batch_keys)
}
