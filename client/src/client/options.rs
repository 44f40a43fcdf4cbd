//! A client's options: its zone, its limits, and the placement on memcached servers.

use std::time::Duration;

use super::budget::RetryBudget;
use crate::link::LinkConfig;
use crate::topology::Hash;
use crate::transport::access::Access;

/// How a client finds and uses its servers. [`Options::default`] suits a service near its cluster.
#[derive(Clone, Debug)]
pub struct Options {
    /// The client's zone, as in a node's `--zone`. Reads prefer replicas in it. Empty means no zone.
    pub zone: String,
    /// How keys are placed on memcached servers.
    pub hash: Hash,
    /// How long a call may take, with all its attempts. 1 s: more than a cluster needs to avoid a dead node.
    pub deadline: Duration,
    /// How long a read, or a write that may be retried, waits for one server before it tries the next. 400 ms: a node
    /// needs a third of a second to notice that another one is silent, and then answers.
    pub attempt: Duration,
    /// How long connecting to a server may take. 250 ms.
    pub connect_within: Duration,
    /// About how often the client refreshes the ring, which costs one small request. 5 s. After a failure it refreshes
    /// at once.
    pub refresh: Duration,
    /// Connections to each server; 0, the default, means one for each core. A thread always uses the same one.
    pub connections: usize,
    /// How many requests one connection may have queued or in flight. 8,192. Further callers wait.
    pub requests_max: usize,
    /// How many bytes of requests may wait for one connection. 64 MiB. A larger request goes alone.
    pub request_bytes_max: usize,
    /// How many bytes one value of an answer may have, with its line. 64 MiB. A server that announces more is
    /// disconnected.
    pub answer_bytes_max: usize,
    /// Limits how many requests are retried.
    pub retries: RetryBudget,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            zone: String::new(),
            hash: Hash::default(),
            deadline: Duration::from_secs(1),
            attempt: Duration::from_millis(400),
            connect_within: Duration::from_millis(250),
            refresh: Duration::from_secs(5),
            connections: 0,
            requests_max: 8192,
            request_bytes_max: 64 * 1024 * 1024,
            answer_bytes_max: 64 * 1024 * 1024,
            retries: RetryBudget::default(),
        }
    }
}

impl Options {
    pub(super) fn link(&self, access: Access) -> LinkConfig {
        let cores = || std::thread::available_parallelism().map_or(1, usize::from);
        LinkConfig {
            access,
            connections: if self.connections == 0 { cores() } else { self.connections },
            connect_timeout: self.connect_within,
            // By then no call waits any more.
            read_timeout: self.deadline.max(self.attempt) * 2,
            requests_max: self.requests_max.max(1),
            request_bytes_max: self.request_bytes_max,
            answer_bytes_max: self.answer_bytes_max,
        }
    }
}
