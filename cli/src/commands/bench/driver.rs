//! The event loop of one load thread, which decides when each of its connections sends a request.
//!
//! In a closed loop, a connection keeps its pipeline full and sends a request for each reply. In an open loop, a
//! request is sent when it is due, whether or not earlier ones have been answered. Times are nanoseconds since the
//! start of the load. Only requests that are due after the warm-up are *measured*.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use mio::{Events, Poll, Token};
use tokio::sync::mpsc;

use super::alarm::{Alarm, TICK};
use super::connection::{ConnectedSocket, LoadConnection, READ_BYTES};
use super::recorder::{FailureKind, IntervalStats, LoadRecorder};
use super::schedule::{Arrivals, Timeline};
use super::workload::{RequestMix, Workload};

const EVENTS_MAX: usize = 1024;

/// A load with a fixed number of requests is aborted after this long without any connection. A timed load ends by
/// itself.
const DISCONNECTED_TIMEOUT: Duration = Duration::from_secs(30);

/// The alarm's poll token. Connections use their indices.
const ALARM: Token = Token(usize::MAX);

/// What decides when the next request is sent.
#[derive(Clone, Debug)]
pub(super) enum Pacing {
    /// Whenever a connection has fewer than `pipeline` requests in flight.
    Closed {
        /// At least 1.
        pipeline: usize,
    },
    /// On a fixed schedule.
    Open(Arrivals),
}

#[derive(Clone, Debug)]
pub(super) struct DriverConfig {
    pub(super) pace: Pacing,
    pub(super) timeline: Timeline,
    /// The number of measured requests that remain to be sent.
    pub(super) budget: u64,
    pub(super) timeout: Duration,
}

/// A message from a load thread to the main thread.
#[derive(Debug)]
pub(super) enum DriverEvent {
    /// The results of one second, which may be partial at the end of the load.
    Interval(u32, Box<IntervalStats>),
    /// The thread has finished; `last_answer` is the time of its last measured response.
    Finished { last_answer: u64 },
    /// The thread has stopped because of an I/O error.
    Failed(io::Error),
}

#[derive(Debug)]
pub(super) struct LoadDriver {
    config: DriverConfig,
    poll: Poll,
    alarm: Alarm,
    connections: Vec<LoadConnection>,
    recorder: LoadRecorder,
    /// The connection that is tried first for the next request of an open loop.
    next_connection: usize,
    /// Connections that may have more to read.
    unread: Vec<usize>,
    /// The last time at which any connection was up.
    connected_at: u64,
    stop: Arc<AtomicBool>,
    sender: mpsc::Sender<DriverEvent>,
}

impl LoadDriver {
    /// Creates a driver from connected sockets, each with its global connection number.
    pub(super) fn new(
        config: DriverConfig,
        mix: &Arc<RequestMix>,
        sockets: Vec<(u64, ConnectedSocket)>,
        stop: Arc<AtomicBool>,
        sender: mpsc::Sender<DriverEvent>,
    ) -> io::Result<Self> {
        let poll = Poll::new()?;
        let alarm = Alarm::new(poll.registry(), ALARM)?;
        let connections = sockets
            .into_iter()
            .enumerate()
            .map(|(at, (number, socket))| {
                let workload = Workload::new(Arc::clone(mix), number);
                LoadConnection::new(socket, workload, Token(at), poll.registry())
            })
            .collect::<io::Result<_>>()?;
        let recorder = LoadRecorder::new(config.timeline, matches!(config.pace, Pacing::Open(_)));
        Ok(Self {
            config,
            poll,
            alarm,
            connections,
            recorder,
            next_connection: 0,
            unread: Vec::new(),
            connected_at: 0,
            stop,
            sender,
        })
    }

    /// Runs until the load is over and every request has been answered or has failed.
    pub(super) fn run(mut self, start: Instant) {
        let event = match self.drive(start) {
            Ok(()) => {
                let (second, interval) = self.recorder.take();
                let _ = self.sender.blocking_send(DriverEvent::Interval(second, Box::new(interval)));
                DriverEvent::Finished { last_answer: self.recorder.last_answer }
            }
            Err(error) => DriverEvent::Failed(error),
        };
        // The receiver is only dropped when the process is exiting.
        let _ = self.sender.blocking_send(event);
    }

    fn drive(&mut self, start: Instant) -> io::Result<()> {
        let (mut events, mut scratch) = (Events::with_capacity(EVENTS_MAX), vec![0; READ_BYTES]);
        let mut last_tick_at = 0;
        loop {
            let now = nanos_since(start);
            let sends = self.may_send(now);
            if sends {
                self.send(now);
            } else if self.connections.iter().all(|connection| connection.in_flight() == 0) {
                return Ok(());
            }
            let wait = if self.unread.is_empty() { self.poll_timeout(start, sends)? } else { Duration::ZERO };
            match self.poll.poll(&mut events, Some(wait)) {
                Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
                Err(_) | Ok(()) => {}
            }
            let now = nanos_since(start);
            for at in std::mem::take(&mut self.unread) {
                self.on_ready(at, &mut scratch, now);
            }
            for event in events.iter().filter(|event| event.token() != ALARM) {
                self.on_ready(event.token().0, &mut scratch, now);
            }
            if now - last_tick_at >= TICK.as_nanos() as u64 {
                last_tick_at = now;
                self.tick(now);
            }
        }
    }

    fn may_send(&mut self, now: u64) -> bool {
        if self.stop.load(Ordering::Relaxed) {
            self.recorder.stop_at(now);
            return false;
        }
        let due = match &self.config.pace {
            Pacing::Closed { .. } => now,
            // Requests that were due before the end are sent however late, or the latencies would omit them.
            Pacing::Open(arrivals) => arrivals.due(),
        };
        self.config.budget > 0 && !self.config.timeline.is_over(due)
    }

    /// Returns how long the poll may block, and arms the alarm for the next request.
    fn poll_timeout(&mut self, start: Instant, sends: bool) -> io::Result<Duration> {
        match &self.config.pace {
            Pacing::Open(arrivals) if sends => {
                let due = arrivals.due();
                let now = nanos_since(start);
                if due <= now && !self.connections.iter().any(LoadConnection::has_capacity) {
                    // The request is overdue, but has to wait for a reply, which wakes the poll.
                    return Ok(TICK);
                }
                self.alarm.set(Duration::from_nanos(due.saturating_sub(now)))
            }
            Pacing::Open(_) | Pacing::Closed { .. } => Ok(TICK),
        }
    }

    fn send(&mut self, now: u64) {
        match self.config.pace.clone() {
            Pacing::Closed { pipeline } => {
                for at in 0..self.connections.len() {
                    self.fill_pipeline(at, pipeline, now);
                }
            }
            Pacing::Open(arrivals) => {
                let arrivals = self.send_due(arrivals, now);
                self.config.pace = Pacing::Open(arrivals);
            }
        }
    }

    /// Sends all due requests round-robin over the connections that have capacity. Once the load has been over for
    /// longer than the timeout, the remaining ones are counted as unsent.
    fn send_due(&mut self, mut arrivals: Arrivals, now: u64) -> Arrivals {
        let timeout = self.config.timeout.as_nanos() as u64;
        let is_too_late = self.config.timeline.ends_at.is_some_and(|end| now > end.saturating_add(timeout));
        while arrivals.due() <= now && self.config.budget > 0 && !self.config.timeline.is_over(arrivals.due()) {
            let due = arrivals.due();
            let count = self.connections.len();
            let candidates = (0..count).map(|step| (self.next_connection + step) % count);
            match candidates.clone().find(|&at| self.connections[at].has_capacity()) {
                _ if is_too_late => self.recorder.record_failure(FailureKind::Unsent, due),
                Some(at) => {
                    self.connections[at].enqueue(due, now);
                    self.next_connection = (at + 1) % count;
                }
                // Connections are up but full: the request stays due until a reply frees capacity.
                None if candidates.clone().any(|at| self.connections[at].is_up()) => break,
                None => self.recorder.record_failure(FailureKind::Unsent, due),
            }
            self.charge_budget(due);
            arrivals.advance();
        }
        for connection in &mut self.connections {
            connection.flush(now, &mut self.recorder);
        }
        arrivals
    }

    fn fill_pipeline(&mut self, at: usize, pipeline: usize, now: u64) {
        while self.config.budget > 0
            && self.connections[at].in_flight() < pipeline
            && self.connections[at].has_capacity()
        {
            self.connections[at].enqueue(now, now);
            self.charge_budget(now);
        }
        self.connections[at].flush(now, &mut self.recorder);
    }

    fn charge_budget(&mut self, due: u64) {
        if self.config.timeline.is_measured(due) {
            self.config.budget -= 1;
        }
    }

    fn on_ready(&mut self, at: usize, scratch: &mut [u8], now: u64) {
        if self.connections[at].on_ready(scratch, now, &mut self.recorder) {
            self.unread.push(at);
        }
    }

    /// Enforces timeouts, reconnects, and sends the results of each finished second to the main thread.
    fn tick(&mut self, now: u64) {
        for connection in &mut self.connections {
            connection.tick(now, self.config.timeout, self.poll.registry(), &mut self.recorder);
        }
        if self.connections.iter().any(LoadConnection::is_up) {
            self.connected_at = now;
        } else if self.config.timeline.ends_at.is_none()
            && now - self.connected_at > DISCONNECTED_TIMEOUT.as_nanos() as u64
        {
            self.config.budget = 0;
        }
        while let Some((second, interval)) = self.recorder.next_complete(now) {
            let _ = self.sender.blocking_send(DriverEvent::Interval(second, Box::new(interval)));
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "a load is timed by the real clock, here and nowhere else")]
pub(super) fn now() -> Instant {
    Instant::now()
}

fn nanos_since(start: Instant) -> u64 {
    u64::try_from(now().saturating_duration_since(start).as_nanos()).unwrap_or(u64::MAX)
}
