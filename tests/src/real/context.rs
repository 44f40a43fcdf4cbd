//! State shared by the clients of a real cluster: the nodes' addresses, the write rate, and the stop flag.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use memring_launcher::clock::now_us;

use crate::check::evictable::Memory;

/// How many recently written keys are remembered, so that they are read soon.
const RECENT: usize = 512;

/// How nodes answer a read when too few replicas respond.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UnmetReply {
    /// With a miss, which is the default. A miss then proves nothing.
    Miss,
    /// With an error. A miss then means that the key is absent.
    Error,
}

/// The settings and counters that all clients of a scenario share.
#[derive(Debug)]
pub struct ClientContext {
    /// The nodes' client addresses.
    pub clients: Vec<SocketAddr>,
    /// How unmet reads are answered.
    pub unmet: UnmetReply,
    /// Whether keys may be evicted.
    pub memory: Memory,
    /// The seed of all random choices.
    pub seed: u64,
    /// Writes of registers that were acknowledged.
    pub acknowledged: AtomicU64,
    /// Writes of registers that are in doubt.
    pub in_doubt: AtomicU64,
    /// Writes per second of all clients together; 0 for no limit.
    pace: u64,
    begin_us: u64,
    is_done: AtomicBool,
    recent: Vec<AtomicUsize>,
    recent_at: AtomicUsize,
}

impl ClientContext {
    /// Creates the context for nodes at these addresses.
    pub fn new(clients: Vec<SocketAddr>, unmet: UnmetReply, seed: u64) -> Self {
        let recent = (0..RECENT).map(|_| AtomicUsize::new(0)).collect();
        let [acknowledged, in_doubt] = [(); 2].map(|()| AtomicU64::new(0));
        let (is_done, recent_at) = (AtomicBool::new(false), AtomicUsize::new(0));
        let (pace, begin_us) = (0, now_us());
        Self {
            clients,
            unmet,
            memory: Memory::Free,
            seed,
            acknowledged,
            in_doubt,
            pace,
            begin_us,
            is_done,
            recent,
            recent_at,
        }
    }

    /// Sets whether keys may be evicted.
    pub fn with_memory(self, memory: Memory) -> Self {
        Self { memory, ..self }
    }

    /// Limits the writes per second of all clients together.
    pub fn paced(self, writes_per_s: u64) -> Self {
        Self { pace: writes_per_s, ..self }
    }

    /// Whether one of `clients` clients must wait after `writes` writes to keep the rate.
    pub(crate) fn is_ahead(&self, writes: u64, clients: u64) -> bool {
        self.pace > 0 && writes * clients * 1_000_000 > (now_us() - self.begin_us) * self.pace
    }

    /// Makes the clients finish their current requests and stop.
    pub fn stop(&self) {
        self.is_done.store(true, Ordering::Relaxed);
    }

    /// Whether the clients must stop.
    pub fn is_done(&self) -> bool {
        self.is_done.load(Ordering::Relaxed)
    }

    /// Remembers a key as recently written.
    pub(crate) fn record_write(&self, key: usize) {
        let at = self.recent_at.fetch_add(1, Ordering::Relaxed) % RECENT;
        self.recent[at].store(key, Ordering::Relaxed);
    }

    /// Returns one of the recently written keys.
    pub(crate) fn recent_key(&self, choice: usize) -> usize {
        self.recent[choice % RECENT].load(Ordering::Relaxed)
    }
}
