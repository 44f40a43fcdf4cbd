//! The bounded request queue of one connection. Many callers add requests, and the driver takes them.
//!
//! Callers wait while the queue is full, which slows them to the server's pace.

use std::collections::VecDeque;
use std::pin::pin;

use bytes::Bytes;
use parking_lot::Mutex;
use smallvec::SmallVec;
use tokio::sync::{Notify, oneshot};

use crate::error::Error;
use crate::wire::answer::{Answer, AnswerForm};

/// The limits of a queue, as in [`Limits`](crate::Limits).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct QueueLimits {
    /// The most requests, counting both the queued ones and those that are sent but not answered.
    pub(crate) requests_max: usize,
    /// The most bytes of queued requests. A larger request is accepted only into an empty queue.
    pub(crate) bytes_max: usize,
}

/// Delivers an answer to its caller, which may have been dropped.
pub(crate) type AnswerSender = oneshot::Sender<Result<Answer, Error>>;

#[derive(Debug)]
pub(crate) enum LinkRequest {
    /// A read, which is merged with other reads into a multi-get. Its answer is [`Answer::Values`] with the hits in
    /// order.
    Read {
        /// Valid keys, at least one.
        keys: SmallVec<[Bytes; 1]>,
        /// Whether to request cas tokens.
        with_cas: bool,
    },
    /// One request as bytes, and the form of its answer.
    Encoded {
        bytes: Bytes,
        /// How its answer ends.
        expected: AnswerForm,
        /// The possible answers.
        validator: AnswerValidator,
    },
}

/// Defines the valid answers to a request, besides errors. Any other answer belongs to another request.
#[derive(Debug)]
pub(crate) enum AnswerValidator {
    /// The answers for which this function returns true.
    If(fn(&Answer) -> bool),
    /// The value of this key, or none.
    ValueOf(Bytes),
}

impl AnswerValidator {
    pub(crate) fn allows(&self, answer: &Answer) -> bool {
        match (self, answer) {
            (_, Answer::Refused(_) | Answer::Failed(_)) => true,
            (Self::If(is_valid), answer) => is_valid(answer),
            (Self::ValueOf(key), Answer::Values(values)) => {
                values.len() <= 1 && values.iter().all(|value| value.key == key)
            }
            (Self::ValueOf(_), _) => false,
        }
    }
}

impl LinkRequest {
    /// About the number of bytes to send.
    fn bytes(&self) -> usize {
        match self {
            Self::Read { keys, .. } => keys.iter().map(|key| key.len() + 1).sum(),
            Self::Encoded { bytes, .. } => bytes.len(),
        }
    }
}

/// A request, and who waits for its answer.
#[derive(Debug)]
pub(crate) struct Job {
    pub(crate) request: LinkRequest,
    pub(crate) reply_to: AnswerSender,
}

#[derive(Debug)]
pub(crate) struct Queue {
    limits: QueueLimits,
    state: Mutex<QueueState>,
    /// Wakes the driver when a request is added.
    not_empty: Notify,
    /// Wakes the callers when capacity is freed.
    not_full: Notify,
}

#[derive(Debug, Default)]
struct QueueState {
    jobs: VecDeque<Job>,
    bytes: usize,
    /// Requests that the driver has taken, without an answer so far.
    in_flight: usize,
    closed: bool,
}

impl Queue {
    pub(crate) fn new(limits: QueueLimits) -> Self {
        Self { limits, state: Mutex::default(), not_empty: Notify::new(), not_full: Notify::new() }
    }

    /// Waits for capacity and adds a request. If the future is dropped before that, nothing was added. Fails if the
    /// queue is closed.
    pub(crate) async fn put(&self, job: Job) -> Result<(), Error> {
        let Err(mut job) = self.try_put(job)? else { return Ok(()) };
        loop {
            let mut not_full = pin!(self.not_full.notified());
            // From here on no notification is missed.
            not_full.as_mut().enable();
            match self.try_put(job)? {
                Ok(()) => return Ok(()),
                Err(refused) => job = refused,
            }
            not_full.await;
        }
    }

    /// Adds a request, or returns it if the queue is full.
    fn try_put(&self, job: Job) -> Result<Result<(), Job>, Error> {
        let bytes = job.request.bytes();
        let mut state = self.state.lock();
        if state.closed {
            return Err(Error::NotSent("the server is no longer part of the cluster"));
        }
        let requests = state.jobs.len() + state.in_flight;
        let is_too_much = state.bytes + bytes > self.limits.bytes_max && !state.jobs.is_empty();
        if requests >= self.limits.requests_max || is_too_much {
            return Ok(Err(job));
        }
        state.bytes += bytes;
        let was_empty = state.jobs.is_empty();
        state.jobs.push_back(job);
        drop(state);
        if was_empty {
            self.not_empty.notify_one();
        }
        Ok(Ok(()))
    }

    /// Takes the waiting requests, up to about this many bytes. They count as open until [`Queue::on_answered`].
    /// Requests whose caller has gone are left out.
    pub(crate) fn take(&self, bytes_max: usize, out: &mut Vec<Job>) {
        let mut state = self.state.lock();
        let mut taken = 0;
        let mut has_skipped = false;
        while taken < bytes_max {
            let Some(job) = state.jobs.pop_front() else { break };
            let bytes = job.request.bytes();
            state.bytes -= bytes;
            if job.reply_to.is_closed() {
                has_skipped = true;
                continue;
            }
            taken += bytes.max(1);
            state.in_flight += 1;
            out.push(job);
        }
        drop(state);
        if has_skipped || taken > 0 {
            self.not_full.notify_waiters();
        }
    }

    /// This many requests were answered or given up.
    pub(crate) fn on_answered(&self, count: usize) {
        if count > 0 {
            self.state.lock().in_flight -= count;
            self.not_full.notify_waiters();
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.state.lock().jobs.is_empty()
    }

    /// Waits until a request was added or the queue was closed. It may return without either.
    pub(crate) async fn wait(&self) {
        self.not_empty.notified().await;
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.state.lock().closed
    }

    /// Accepts no more requests. The waiting ones are still sent.
    pub(crate) fn close(&self) {
        self.state.lock().closed = true;
        self.not_empty.notify_one();
        self.not_full.notify_waiters();
    }

    /// Answers all waiting requests with an error.
    pub(crate) fn fail(&self, error: impl Fn() -> Error) {
        let jobs = {
            let mut state = self.state.lock();
            state.bytes = 0;
            std::mem::take(&mut state.jobs)
        };
        self.not_full.notify_waiters();
        for job in jobs {
            // A caller that has gone needs no answer.
            let _ = job.reply_to.send(Err(error()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: QueueLimits = QueueLimits { requests_max: 3, bytes_max: 100 };

    fn job(bytes: usize) -> (Job, oneshot::Receiver<Result<Answer, Error>>) {
        let (reply_to, answer) = oneshot::channel();
        let (bytes, validator) = (Bytes::from(vec![b'x'; bytes]), AnswerValidator::If(|_| true));
        (Job { request: LinkRequest::Encoded { bytes, expected: AnswerForm::Line, validator }, reply_to }, answer)
    }

    fn has_capacity(queue: &Queue, bytes: usize) -> bool {
        let (job, answer) = job(bytes);
        std::mem::forget(answer);
        queue.try_put(job).expect("it is open").is_ok()
    }

    #[test]
    fn requests_and_bytes_are_limited_and_what_is_on_its_way_counts() {
        let queue = Queue::new(LIMITS);
        assert!(has_capacity(&queue, 1000), "one that is too large goes alone");
        assert!(!has_capacity(&queue, 1));
        let mut taken = Vec::new();
        queue.take(10, &mut taken);
        assert_eq!(taken.len(), 1);
        assert!(has_capacity(&queue, 60) && !has_capacity(&queue, 60) && has_capacity(&queue, 40));
        assert!(!has_capacity(&queue, 0), "three are waiting or on their way");
        queue.on_answered(1);
        assert!(!has_capacity(&queue, 1) && has_capacity(&queue, 0));
        queue.take(60, &mut taken);
        assert_eq!(taken.len(), 2, "no more than was requested");
    }

    #[test]
    fn whom_nobody_waits_for_is_not_sent() {
        let queue = Queue::new(LIMITS);
        let (dropped, answer) = job(1);
        assert!(matches!(queue.try_put(dropped), Ok(Ok(()))));
        drop(answer);
        assert!(has_capacity(&queue, 2));
        let mut taken = Vec::new();
        queue.take(100, &mut taken);
        assert!(matches!(&taken[..], [Job { request: LinkRequest::Encoded { bytes, .. }, .. }] if bytes.len() == 2));
    }

    #[tokio::test]
    async fn a_caller_waits_for_capacity_and_fails_when_the_queue_closes() {
        let queue = Queue::new(LIMITS);
        (0..3).for_each(|_| assert!(has_capacity(&queue, 1)));
        let free = async {
            tokio::task::yield_now().await;
            let mut taken = Vec::new();
            queue.take(1, &mut taken);
            queue.on_answered(1);
        };
        let (job_a, _answer) = job(1);
        let (put, ()) = tokio::join!(queue.put(job_a), free);
        assert!(put.is_ok());
        let (job_b, _answer) = job(1);
        let (put, ()) = tokio::join!(queue.put(job_b), async { queue.close() });
        assert!(matches!(put, Err(Error::NotSent(_))));
    }

    #[tokio::test]
    async fn queued_requests_fail_if_no_connection_is_made() {
        let queue = Queue::new(LIMITS);
        let (waiting, answer) = job(1);
        assert!(matches!(queue.try_put(waiting), Ok(Ok(()))));
        queue.fail(|| Error::NotSent("a test"));
        assert!(matches!(answer.await, Ok(Err(Error::NotSent("a test")))));
        assert!(queue.is_empty());
    }
}
