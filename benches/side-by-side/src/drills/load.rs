//! A client that sends one server a light, steady load, and records latencies and failures.

use std::io::Result;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use memring_launcher::clock::pause;
use memring_splitmix::SplitMix64;
use parking_lot::Mutex;

use super::client::{Checker, Items, LONG_TTL_S, is_wrong_reply};
use crate::clock::Stopwatch;
use crate::random::seeded;

/// Connections are renewed, because only a new one waits for the control thread.
const REQUESTS_PER_CONNECTION: usize = 50;

const MULTI_GET_KEYS: usize = 10;

const SHORT_TTL_S: u64 = 5;

#[derive(Clone, Copy)]
pub(super) struct Workload {
    pub(super) items: Items,
    /// The pause after each request.
    pub(super) pause: Duration,
    /// Whether there are other commands than `get` and `set`, and items that expire.
    pub(super) is_mixed: bool,
}

impl Workload {
    fn request(self, random: &mut SplitMix64) -> String {
        let kind = random.next_u64() % if self.is_mixed { 10 } else { 5 };
        let mut number = || random.next_u64() % self.items.count;

        match kind {
            0..4 => format!("get {}\r\n", Items::key(number())),
            4 => self.items.store("set", number(), LONG_TTL_S),
            5 => self.items.store("set", number(), SHORT_TTL_S),
            6 => self.items.store("add", number(), 0),
            7 => format!("delete {}\r\n", Items::key(number())),
            8 => format!("touch {} {LONG_TTL_S}\r\n", Items::key(number())),
            _ => format!("get {}\r\n", [(); MULTI_GET_KEYS].map(|()| Items::key(number())).join(" ")),
        }
    }
}

#[derive(Default)]
pub(super) struct Outcomes {
    /// One for each request that has succeeded.
    pub(super) latencies_ms: Vec<f64>,
    pub(super) failures: Vec<String>,
    pub(super) sets: u64,
}

impl Outcomes {
    pub(super) fn add(&mut self, other: Self) {
        self.latencies_ms.extend(other.latencies_ms);
        self.failures.extend(other.failures);
        self.sets += other.sets;
    }
}

/// A running client, stopped when dropped.
pub(super) struct Load {
    state: Arc<LoadState>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct LoadState {
    outcomes: Mutex<Outcomes>,
    expects_close: AtomicBool,
    is_stopped: AtomicBool,
}

impl Load {
    pub(super) fn start(address: SocketAddr, workload: Workload, seed: u64) -> Result<Self> {
        let state = Arc::new(LoadState::default());
        let own = Arc::clone(&state);
        let thread = std::thread::Builder::new().spawn(move || own.run(address, workload, seed))?;
        Ok(Self { state, thread: Some(thread) })
    }

    /// Returns the outcomes since the last call.
    pub(super) fn take(&self) -> Outcomes {
        std::mem::take(&mut self.state.outcomes.lock())
    }

    /// Returns the latencies that have not been taken yet.
    pub(super) fn latencies_ms(&self) -> Vec<f64> {
        self.state.outcomes.lock().latencies_ms.clone()
    }

    /// From now on a lost connection is no failure, because the server is about to end. A wrong reply still is.
    pub(super) fn expect_close(&self) {
        self.state.expects_close.store(true, Ordering::SeqCst);
    }

    /// Waits for the request in flight, and sends no more.
    pub(super) fn stop(&mut self) {
        self.state.is_stopped.store(true, Ordering::SeqCst);
        if let Some(thread) = self.thread.take() {
            thread.join().expect("no panic");
        }
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.stop();
    }
}

impl LoadState {
    fn run(&self, address: SocketAddr, workload: Workload, seed: u64) {
        let mut random = seeded(seed);
        while !self.is_stopped.load(Ordering::SeqCst) {
            let Err(error) = self.use_connection(address, workload, &mut random) else { continue };
            if is_wrong_reply(&error) || !self.expects_close.load(Ordering::SeqCst) {
                self.outcomes.lock().failures.push(error.to_string());
            }
            pause(workload.pause);
        }
    }

    fn use_connection(&self, address: SocketAddr, workload: Workload, random: &mut SplitMix64) -> Result<()> {
        let mut client = Checker::connect(address, workload.items)?;

        for _ in (0..REQUESTS_PER_CONNECTION).take_while(|_| !self.is_stopped.load(Ordering::SeqCst)) {
            let request = workload.request(random);
            let watch = Stopwatch::start();
            client.call(&request)?;

            let mut outcomes = self.outcomes.lock();
            outcomes.latencies_ms.push(1e3 * watch.seconds());
            outcomes.sets += u64::from(request.starts_with("set"));
            drop(outcomes);

            pause(workload.pause);
        }
        Ok(())
    }
}
