//! The client's link to one server: several connections, each with a queue and a task (its *driver*), and a circuit
//! breaker. The breaker is *closed* while callers may use the server. It opens after failures, and closes again once
//! *trials*, which are requests sent in the background, succeed.
//!
//! ```text
//! callers ── queue ── driver ── coalesce, flight ── socket          breaker: is the server available?
//! ```

mod breaker;
mod coalesce;
mod driver;
mod flight;
mod queue;
mod socket;

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout_at};

use self::breaker::{Breaker, ServerFailure};
use self::driver::DriverConfig;
pub(crate) use self::queue::{AnswerValidator, LinkRequest};
use self::queue::{Job, Queue, QueueLimits};
use crate::error::Error;
use crate::jitter::random_fraction;
use crate::transport::access::Access;
use crate::wire::answer::Answer;

pub(crate) use self::coalesce::BATCH_KEYS_MAX;

#[derive(Clone, Debug)]
pub(crate) struct LinkConfig {
    /// The login and TLS settings.
    pub(crate) access: Access,
    /// Connections to each server.
    pub(crate) connections: usize,
    /// How long connecting may take.
    pub(crate) connect_timeout: Duration,
    /// How long the server may send nothing while answers are due.
    pub(crate) read_timeout: Duration,
    /// The most requests that one connection may have waiting or open.
    pub(crate) requests_max: usize,
    /// The most bytes that may wait for one connection.
    pub(crate) request_bytes_max: usize,
    /// The most bytes of one answer line with its block.
    pub(crate) answer_bytes_max: usize,
}

/// A server's health, shared by callers and drivers.
#[derive(Debug)]
pub(crate) struct LinkHealth {
    breaker: Mutex<Breaker>,
    /// Whether the breaker is closed, for callers to read without its lock.
    is_closed: AtomicBool,
    /// A copy of `Breaker::has_failures`, so that a success on a healthy server takes no lock.
    has_failures: AtomicBool,
    is_trial_running: AtomicBool,
    /// Why the last attempt to connect failed, if it did.
    unreachable: Mutex<Option<Error>>,
    /// Notified when a server fails, so that the client refreshes the ring.
    refresh_signal: Arc<Notify>,
}

impl LinkHealth {
    fn new(refresh_signal: Arc<Notify>) -> Self {
        let breaker = Mutex::new(Breaker::new());
        Self {
            breaker,
            is_closed: AtomicBool::new(true),
            has_failures: AtomicBool::new(false),
            is_trial_running: AtomicBool::new(false),
            unreachable: Mutex::new(None),
            refresh_signal,
        }
    }

    fn on_connected(&self) {
        *self.unreachable.lock() = None;
    }

    fn on_unreachable(&self, error: &Error) {
        *self.unreachable.lock() = Some(error.duplicate());
        self.on_failure(ServerFailure::Unreachable);
    }

    fn on_success(&self) {
        if self.has_failures.load(Ordering::Relaxed) {
            self.change(|breaker, now| breaker.on_success(now));
        }
    }

    fn on_failure(&self, failure: ServerFailure) {
        self.change(|breaker, now| breaker.on_failure(failure, now, random_fraction()));
        self.refresh_signal.notify_one();
    }

    /// Records a closed connection. This is not a failure, because the next attempt to connect decides that, but the
    /// cluster may have changed.
    fn on_lost(&self) {
        self.refresh_signal.notify_one();
    }

    fn change(&self, change: impl FnOnce(&mut Breaker, Instant)) {
        let mut breaker = self.breaker.lock();
        change(&mut breaker, Instant::now());
        self.is_closed.store(breaker.is_closed(), Ordering::Relaxed);
        self.has_failures.store(breaker.has_failures(), Ordering::Relaxed);
    }
}

/// The connections to one server. They close when this is dropped.
#[derive(Debug)]
pub(crate) struct Link {
    address: Arc<str>,
    queues: Box<[Arc<Queue>]>,
    health: Arc<LinkHealth>,
}

impl Link {
    /// A link that connects when there is a request. It needs a runtime for its tasks.
    pub(crate) fn new(address: &str, config: &LinkConfig, refresh_signal: &Arc<Notify>) -> Self {
        let address: Arc<str> = address.into();
        let health = Arc::new(LinkHealth::new(Arc::clone(refresh_signal)));
        let limits = QueueLimits { requests_max: config.requests_max, bytes_max: config.request_bytes_max };
        let queues = (0..config.connections.max(1)).map(|_| {
            let queue = Arc::new(Queue::new(limits));
            let config = DriverConfig {
                address: Arc::clone(&address),
                access: config.access.clone(),
                connect_timeout: config.connect_timeout,
                read_timeout: config.read_timeout,
                answer_bytes_max: config.answer_bytes_max,
            };
            tokio::spawn(driver::drive(Arc::clone(&queue), Arc::clone(&health), config));
            queue
        });
        Self { queues: queues.collect(), address, health }
    }

    /// `host:port`.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// Whether the breaker is closed, so that callers may use the server.
    pub(crate) fn is_available(&self) -> bool {
        self.health.is_closed.load(Ordering::Relaxed)
    }

    /// Why no connection can be made, if that is so.
    pub(crate) fn unreachable(&self) -> Option<Error> {
        self.health.unreachable.lock().as_ref().map(Error::duplicate)
    }

    /// When the next trial is due, if the breaker is open and no trial is running.
    pub(crate) fn trial_at(&self) -> Option<Instant> {
        if self.is_available() || self.health.is_trial_running.load(Ordering::Acquire) {
            return None;
        }
        self.health.breaker.lock().trial_at()
    }

    /// Whether the caller may begin a trial. Only one runs until [`Link::end_trial`].
    pub(crate) fn begin_trial(&self) -> bool {
        !self.health.is_trial_running.swap(true, Ordering::AcqRel)
    }

    /// A trial is over and its result is noted. The next one is due later.
    pub(crate) fn end_trial(&self) {
        self.health.is_trial_running.store(false, Ordering::Release);
        self.health.refresh_signal.notify_one();
    }

    /// Sends a request and waits for its answer until `deadline`. `timeout` is the call's total time, for the error
    /// message.
    pub(crate) async fn call(
        &self,
        request: LinkRequest,
        deadline: Instant,
        timeout: Duration,
    ) -> Result<Answer, Error> {
        self.begin(request, deadline).await?.answer(deadline, timeout).await
    }

    /// Queues a request, waiting for capacity until `deadline`. The caller awaits the answer separately.
    pub(crate) async fn begin(&self, request: LinkRequest, deadline: Instant) -> Result<PendingAnswer<'_>, Error> {
        let (reply_to, answer) = oneshot::channel();
        let queue = &self.queues[connection_index(self.queues.len())];
        match timeout_at(deadline, queue.put(Job { request, reply_to })).await {
            Ok(put) => put?,
            Err(_) => return Err(Error::NotSent("the queue was full until the deadline")),
        }
        Ok(PendingAnswer { link: self, answer })
    }
}

/// A request that is queued or in flight. If this is dropped, its answer is discarded.
#[derive(Debug)]
pub(crate) struct PendingAnswer<'a> {
    link: &'a Link,
    answer: oneshot::Receiver<Result<Answer, Error>>,
}

impl PendingAnswer<'_> {
    /// Waits for the answer until `deadline`. `timeout` is the call's total time, for the error message. A timeout
    /// counts as a failure of the server.
    pub(crate) async fn answer(self, deadline: Instant, timeout: Duration) -> Result<Answer, Error> {
        let outcome = match timeout_at(deadline, self.answer).await {
            Ok(Ok(outcome)) => outcome,
            // Its driver has ended with the runtime.
            Ok(Err(_)) => Err(Error::Closed),
            Err(_) => {
                self.link.health.on_failure(ServerFailure::Silent);
                Err(Error::Deadline(timeout))
            }
        };
        if outcome.is_ok() {
            self.link.health.on_success();
        }
        outcome
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.queues.iter().for_each(|queue| queue.close());
    }
}

/// Returns the index of this thread's connection. A thread always uses the same one, so that its tasks' requests are
/// batched together.
fn connection_index(count: usize) -> usize {
    static THREADS: AtomicUsize = AtomicUsize::new(0);
    thread_local! {
        static NUMBER: Cell<Option<usize>> = const { Cell::new(None) };
    }
    if count == 1 {
        return 0;
    }
    let number = NUMBER.get().unwrap_or_else(|| {
        let number = THREADS.fetch_add(1, Ordering::Relaxed);
        NUMBER.set(Some(number));
        number
    });
    number % count
}
