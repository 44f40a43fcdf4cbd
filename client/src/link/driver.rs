//! The task that drives one connection: it writes queued requests in batches, reads the answers in order, and
//! reconnects when necessary.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use memring_protocol::text::{ReplyStep, parse_reply};
use tokio::time::{Instant, sleep_until, timeout};

use super::LinkHealth;
use super::flight::InFlight;
use super::queue::{Job, Queue};
use super::socket::Socket;
use crate::error::{Error, timed_out};
use crate::transport::access::Access;
use crate::transport::stream::Stream;

/// The size of a batch before it is written. Larger batches cost memory and save few system calls.
const BATCH_BYTES: usize = 256 * 1024;

/// The capacity to reserve before each read: enough for a hundred replies with ordinary values.
const READ_BYTES: usize = 64 * 1024;

/// An empty buffer that has grown larger than this is freed.
const IDLE_BUFFER_BYTES_MAX: usize = 256 * 1024;

#[derive(Clone, Debug)]
pub(super) struct DriverConfig {
    /// `host:port` or `host`, looked up each time it connects.
    pub(super) address: Arc<str>,
    /// The login and TLS settings.
    pub(super) access: Access,
    /// The timeout for each of connecting, the TLS handshake and the login.
    pub(super) connect_timeout: Duration,
    /// How long the server may send nothing while answers are due.
    pub(super) read_timeout: Duration,
    /// The most bytes of one answer line with its block.
    pub(super) answer_bytes_max: usize,
}

/// Serves a queue until it is closed. Connects when a request waits, and again after the connection has ended.
pub(super) async fn drive(queue: Arc<Queue>, health: Arc<LinkHealth>, config: DriverConfig) {
    loop {
        while queue.is_empty() {
            if queue.is_closed() {
                return;
            }
            queue.wait().await;
        }
        match dial(&config).await {
            Ok(stream) => {
                health.on_connected();
                let mut session = DriverSession::new(stream.into(), &queue, &config);
                let outcome = session.run().await;
                session.end(&outcome);
                if matches!(outcome, SessionEnd::Closed) {
                    return;
                }
                health.on_lost();
            }
            Err(error) => {
                health.on_unreachable(&error);
                queue.fail(|| error.duplicate());
            }
        }
    }
}

async fn dial(config: &DriverConfig) -> Result<Stream, Error> {
    // Requests are already written in batches.
    let mut stream = Stream::connect(&config.address, &config.access, config.connect_timeout).await?;
    if let Some(login) = &config.access.login {
        let logged_in = timeout(config.connect_timeout, login.on(&mut stream)).await;
        // Report a failed login as `Error::Connect`: no queued request has been sent, so all may go to another server.
        let logged_in = logged_in.unwrap_or_else(|_elapsed| Err(Error::Connect(timed_out(config.connect_timeout))));
        let failure = match logged_in.map_err(|error| error.of_server(&config.address)) {
            Ok(_) => return Ok(stream),
            Err(Error::Broken(error)) => Error::Connect(error),
            Err(Error::Closed) => Error::Connect(io::ErrorKind::ConnectionReset.into()),
            Err(error) => error,
        };
        return Err(failure.of_server(&config.address));
    }
    Ok(stream)
}

enum SessionEnd {
    /// The queue was closed, and everything is answered.
    Closed,
    /// The server closed it while no answer was due, as servers do with idle connections.
    Idle,
    /// It failed.
    Failed(Error),
}

/// One connection from its dial to its end.
struct DriverSession<'a> {
    stream: Socket,
    queue: &'a Queue,
    config: &'a DriverConfig,
    flight: InFlight,
    /// Encoded, and not written yet.
    out: BytesMut,
    /// All bytes written so far.
    written: u64,
    received: BytesMut,
    /// When bytes last arrived, or an answer became due.
    progress_at: Instant,
    /// Kept only to reuse its allocation.
    jobs: Vec<Job>,
}

impl<'a> DriverSession<'a> {
    fn new(stream: Socket, queue: &'a Queue, config: &'a DriverConfig) -> Self {
        Self {
            stream,
            queue,
            config,
            flight: InFlight::default(),
            out: BytesMut::new(),
            written: 0,
            received: BytesMut::new(),
            progress_at: Instant::now(),
            jobs: Vec::new(),
        }
    }

    async fn run(&mut self) -> SessionEnd {
        loop {
            // Read first: nothing new must begin on a connection that the server has closed.
            match self.read() {
                Ok(true) => {}
                Ok(false) if self.flight.is_empty() => return SessionEnd::Idle,
                Ok(false) => return SessionEnd::Failed(Error::unanswered(&self.received)),
                Err(error) => return self.failed(error),
            }
            self.fill_batch();
            if let Err(error) = self.write() {
                return self.failed(error);
            }
            if self.flight.is_empty() && self.queue.is_closed() && self.queue.is_empty() {
                return SessionEnd::Closed;
            }
            if let Err(error) = self.wait().await {
                return self.failed(error);
            }
        }
    }

    fn failed(&self, error: Error) -> SessionEnd {
        SessionEnd::Failed(error.of_server(&self.config.address))
    }

    async fn wait(&mut self) -> Result<(), Error> {
        let (has_capacity, is_due) = (self.out.len() < BATCH_BYTES, !self.flight.is_empty());
        if has_capacity && !self.queue.is_empty() {
            // More requests are queued, but let the other tasks of this thread run first.
            tokio::task::yield_now().await;
            return Ok(());
        }
        let deadline = self.progress_at + self.config.read_timeout;
        tokio::select! {
            ready = self.stream.ready(!self.out.is_empty()) => ready.map_err(Error::Broken)?,
            () = self.queue.wait(), if has_capacity => {}
            () = sleep_until(deadline), if is_due => return Err(Error::Deadline(self.config.read_timeout)),
        }
        // Let callers that are about to send run first, so that their requests join the same batch.
        tokio::task::yield_now().await;
        Ok(())
    }

    fn fill_batch(&mut self) {
        let capacity = BATCH_BYTES.saturating_sub(self.out.len());
        if capacity == 0 {
            return;
        }
        self.queue.take(capacity, &mut self.jobs);
        if self.jobs.is_empty() {
            return;
        }
        if self.flight.is_empty() {
            self.progress_at = Instant::now();
        }
        self.flight.encode(self.jobs.drain(..), &mut self.out);
    }

    /// Writes as much as the socket takes.
    fn write(&mut self) -> Result<(), Error> {
        while !self.out.is_empty() {
            match self.stream.try_write(&self.out) {
                Ok(count) => {
                    self.written += count as u64;
                    self.out.advance(count);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(Error::Broken(error)),
            }
        }
        match self.stream.try_flush() {
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(Error::Broken(error)),
            _ => {}
        }
        if self.out.capacity() > IDLE_BUFFER_BYTES_MAX {
            self.out = BytesMut::new();
        }
        Ok(())
    }

    /// Reads what has arrived, and passes the answers to their callers. Returns `false` if the server has closed the
    /// stream.
    fn read(&mut self) -> Result<bool, Error> {
        loop {
            let needed = self.dispatch_replies()?;
            self.received.reserve(needed.max(READ_BYTES));
            match self.stream.try_read_buf(&mut self.received) {
                Ok(0) => return Ok(false),
                Ok(_) => self.progress_at = Instant::now(),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => return Err(Error::Broken(error)),
            }
        }
        if self.received.is_empty() && self.received.capacity() > IDLE_BUFFER_BYTES_MAX {
            self.received = BytesMut::new();
        }
        Ok(true)
    }

    /// Distributes the complete replies in the buffer. Returns how many bytes the next one lacks at least.
    fn dispatch_replies(&mut self) -> Result<usize, Error> {
        let (mut consumed, mut answered) = (0, 0);
        let outcome = loop {
            let rest = &self.received[consumed..];
            if rest.is_empty() {
                break Ok(0);
            }
            match parse_reply(rest) {
                ReplyStep::Reply { consumed: length, reply } => match self.flight.on_reply(reply) {
                    Ok(count) => {
                        consumed += length;
                        answered += count;
                    }
                    Err(error) => break Err(error),
                },
                ReplyStep::Incomplete { needed } if needed > self.config.answer_bytes_max => {
                    break Err(Error::AnswerTooLarge { bytes: needed, bytes_max: self.config.answer_bytes_max });
                }
                ReplyStep::Incomplete { needed } => break Ok(needed - rest.len()),
                ReplyStep::Malformed => {
                    let start = &rest[..rest.len().min(60)];
                    break Err(Error::OutOfProtocol(start.escape_ascii().to_string()));
                }
            }
        };
        self.received.advance(consumed);
        self.queue.on_answered(answered);
        outcome
    }

    /// Fails all requests in flight with the reason why the connection was closed.
    fn end(&mut self, outcome: &SessionEnd) {
        let error = match outcome {
            SessionEnd::Failed(error) => error,
            SessionEnd::Closed | SessionEnd::Idle => &Error::Closed,
        };
        let count = self.flight.fail(self.written, error);
        self.queue.on_answered(count);
    }
}
