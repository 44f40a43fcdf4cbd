//! One connection of a load: it pipelines requests, parses replies, and reconnects when the socket fails.
//!
//! All times (`now`, `due`) are nanoseconds since the start of the load.

use std::io::{self, ErrorKind as IoError};
use std::net::SocketAddr;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use memring_client::raw::{BinaryResponse, BinaryResponseStep, Status};
use mio::net::TcpStream;
use mio::{Interest, Registry, Token};

use super::recorder::{FailureKind, LoadRecorder};
use super::replies::{ProtocolViolation, ReplyMatcher};
use super::transport::{LoadTransport, TlsState};
use super::workload::Workload;

/// The maximum number of requests in flight on one connection. Further requests are delayed until replies arrive.
pub(super) const IN_FLIGHT_MAX: usize = 10_000;

/// The size of the send buffer at which further requests are delayed too.
const UNSENT_BYTES_MAX: usize = 1024 * 1024;

pub(super) const READ_BYTES: usize = 64 * 1024;

/// The maximum number of consecutive reads from one connection before the others are served.
const READS_MAX: usize = 16;

const REDIAL_AFTER: Duration = Duration::from_millis(100);

/// The reply to a successful text protocol login.
const LOGGED_IN: &[u8] = b"STORED\r\n";

/// The longest response to a SASL login: a header and a few words.
const LOGIN_RESPONSE_BYTES_MAX: usize = 1024;

#[derive(Debug)]
enum ConnectionState {
    Up(LoadTransport),
    /// Connecting or handshaking since this time.
    Dialing(LoadTransport, u64),
    /// Disconnected until this time. The TLS settings are kept for the next socket.
    Down(u64, Option<Box<TlsState>>),
}

/// A connected socket, already logged in if the server requires it.
#[derive(Debug)]
pub(super) struct ConnectedSocket {
    pub(super) stream: std::net::TcpStream,
    pub(super) address: SocketAddr,
    /// The login request to send after a reconnect, if the server requires one.
    pub(super) login: Option<Bytes>,
    pub(super) security: Option<TlsState>,
}

#[derive(Debug)]
pub(super) struct LoadConnection {
    address: SocketAddr,
    login: Option<Bytes>,
    /// The answer to a login has not come yet.
    is_logging_in: bool,
    token: Token,
    state: ConnectionState,
    workload: Workload,
    replies: ReplyMatcher,
    unsent: BytesMut,
    received: BytesMut,
}

impl LoadConnection {
    pub(super) fn new(
        ConnectedSocket { stream, address, login, security }: ConnectedSocket,
        workload: Workload,
        token: Token,
        registry: &Registry,
    ) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        stream.set_nonblocking(true)?;
        let mut stream = TcpStream::from_std(stream);
        registry.register(&mut stream, token, Interest::READABLE | Interest::WRITABLE)?;
        let (replies, unsent, received) = (ReplyMatcher::new(workload.is_binary()), BytesMut::new(), BytesMut::new());
        let state = ConnectionState::Up(LoadTransport { stream, security: security.map(Box::new) });
        Ok(Self { address, login, is_logging_in: false, token, state, workload, replies, unsent, received })
    }

    pub(super) fn is_up(&self) -> bool {
        matches!(self.state, ConnectionState::Up(_))
    }

    pub(super) fn has_capacity(&self) -> bool {
        self.is_up() && self.replies.len() < IN_FLIGHT_MAX && self.unsent.len() < UNSENT_BYTES_MAX
    }

    pub(super) fn in_flight(&self) -> usize {
        self.replies.len()
    }

    /// Buffers the workload's next request, which was scheduled for `due`. [`flush`](Self::flush) sends it.
    pub(super) fn enqueue(&mut self, due: u64, now: u64) {
        let request = self.workload.put_next(&mut self.unsent);
        self.replies.expect(request, due, now);
    }

    /// Writes buffered requests until the socket would block.
    pub(super) fn flush(&mut self, now: u64, recorder: &mut LoadRecorder) {
        while let (ConnectionState::Up(transport), false) = (&mut self.state, self.unsent.is_empty()) {
            match transport.write(&self.unsent) {
                Ok(0) => return self.disconnect(FailureKind::Lost, now, recorder),
                Ok(sent) => {
                    self.unsent.advance(sent);
                    recorder.record_bytes(sent, 0, now);
                }
                Err(error) if error.kind() == IoError::WouldBlock => return,
                Err(error) if error.kind() == IoError::Interrupted => {}
                Err(_) => return self.disconnect(FailureKind::Lost, now, recorder),
            }
        }
        if self.unsent.is_empty() && self.unsent.capacity() > UNSENT_BYTES_MAX {
            self.unsent = BytesMut::new();
        }
        let ConnectionState::Up(transport) = &mut self.state else { return };
        match transport.flush() {
            Err(error) if error.kind() != IoError::WouldBlock => self.disconnect(FailureKind::Lost, now, recorder),
            _ => {}
        }
    }

    /// Handles socket readiness: finishes connecting, sends and receives. Returns whether there may be more to read.
    pub(super) fn on_ready(&mut self, scratch: &mut [u8], now: u64, recorder: &mut LoadRecorder) -> bool {
        if matches!(self.state, ConnectionState::Dialing(..)) {
            self.on_dialed(now, recorder);
        }
        self.flush(now, recorder);
        for _ in 0..READS_MAX {
            let ConnectionState::Up(transport) = &mut self.state else { return false };
            match transport.read(scratch) {
                Ok((0, _)) => {
                    self.disconnect(FailureKind::Lost, now, recorder);
                    return false;
                }
                Ok((count, has_more)) => {
                    recorder.record_bytes(0, count, now);
                    if self.on_bytes(&scratch[..count], now, recorder).is_err() {
                        self.disconnect(FailureKind::Protocol, now, recorder);
                        return false;
                    }
                    if !has_more {
                        return false;
                    }
                }
                Err(error) if error.kind() == IoError::WouldBlock => return false,
                Err(error) if error.kind() == IoError::Interrupted => {}
                Err(_) => {
                    self.disconnect(FailureKind::Lost, now, recorder);
                    return false;
                }
            }
        }
        true
    }

    /// Handles received bytes: first the reply to a login, binary or text, if one is due, and then the replies to
    /// requests. An incomplete reply stays in `received`. If that is empty, the bytes are parsed without being copied.
    fn on_bytes(&mut self, bytes: &[u8], now: u64, recorder: &mut LoadRecorder) -> Result<(), ProtocolViolation> {
        if self.is_logging_in {
            self.received.extend_from_slice(bytes);
            let length = match BinaryResponse::parse(&self.received) {
                BinaryResponseStep::Response(response, length) if response.is(Status::Success) => length,
                BinaryResponseStep::Incomplete(needed) if needed <= LOGIN_RESPONSE_BYTES_MAX => return Ok(()),
                _ if self.received.starts_with(LOGGED_IN) => LOGGED_IN.len(),
                _ if LOGGED_IN.starts_with(&self.received) => return Ok(()),
                _ => return Err(ProtocolViolation),
            };
            let answer = std::mem::take(&mut self.received);
            let rest = &answer[length..];
            self.is_logging_in = false;
            return self.on_bytes(rest, now, recorder);
        }
        let on_reply =
            |request, outcome: super::replies::ReplyOutcome<'_>| recorder.record_reply(request, outcome, now);
        if self.received.is_empty() {
            let taken = self.replies.parse(bytes, on_reply)?;
            self.received.extend_from_slice(&bytes[taken..]);
        } else {
            self.received.extend_from_slice(bytes);
            let taken = self.replies.parse(&self.received, on_reply)?;
            self.received.advance(taken);
        }
        Ok(())
    }

    /// Advances connecting and the TLS handshake. Once both are done, queues the login ahead of all requests.
    fn on_dialed(&mut self, now: u64, recorder: &mut LoadRecorder) {
        let ConnectionState::Dialing(transport, _) = &mut self.state else { return };
        let is_ready = match (transport.stream.take_error(), transport.stream.peer_addr()) {
            (Ok(None), Ok(_)) => transport.handshake(),
            (Ok(None), Err(error)) if error.kind() == IoError::NotConnected => Ok(false),
            _ => Err(IoError::NotConnected.into()),
        };
        match is_ready {
            Ok(false) => {}
            Ok(true) => {
                if let ConnectionState::Dialing(transport, _) =
                    std::mem::replace(&mut self.state, ConnectionState::Down(now, None))
                {
                    self.state = ConnectionState::Up(transport);
                    self.is_logging_in = self.login.is_some();
                    self.unsent.extend(self.login.iter().flatten());
                }
            }
            Err(_) => self.disconnect(FailureKind::Connect, now, recorder),
        }
    }

    /// Enforces the request and connect timeouts, and reconnects when that is due.
    pub(super) fn tick(&mut self, now: u64, timeout: Duration, registry: &Registry, recorder: &mut LoadRecorder) {
        let has_expired = |since: u64| now.saturating_sub(since) > timeout.as_nanos() as u64;
        match &self.state {
            ConnectionState::Up(_) if self.replies.oldest().is_some_and(|oldest| has_expired(oldest.sent)) => {
                self.disconnect(FailureKind::Timeout, now, recorder);
            }
            ConnectionState::Dialing(_, since) if has_expired(*since) => {
                self.disconnect(FailureKind::Connect, now, recorder)
            }
            ConnectionState::Down(until, _) if now >= *until => {
                if self.dial(now, registry).is_err() {
                    self.disconnect(FailureKind::Connect, now, recorder);
                }
            }
            ConnectionState::Up(_) | ConnectionState::Dialing(..) | ConnectionState::Down(..) => {}
        }
    }

    fn dial(&mut self, now: u64, registry: &Registry) -> io::Result<()> {
        let mut stream = TcpStream::connect(self.address)?;
        let _ = stream.set_nodelay(true);
        registry.register(&mut stream, self.token, Interest::READABLE | Interest::WRITABLE)?;
        let ConnectionState::Down(_, security) = &mut self.state else { return Ok(()) };
        security.as_mut().map_or(Ok(()), |security| security.renew())?;
        self.state = ConnectionState::Dialing(LoadTransport { stream, security: security.take() }, now);
        Ok(())
    }

    /// Closes the socket, and counts all requests in flight as failed for this reason.
    pub(super) fn disconnect(&mut self, why: FailureKind, now: u64, recorder: &mut LoadRecorder) {
        let until = now + REDIAL_AFTER.as_nanos() as u64;
        let before = match std::mem::replace(&mut self.state, ConnectionState::Down(until, None)) {
            ConnectionState::Up(transport) | ConnectionState::Dialing(transport, _) => transport.security,
            ConnectionState::Down(_, before) => before,
        };
        self.state = ConnectionState::Down(until, before);
        self.unsent = BytesMut::new();
        self.received = BytesMut::new();
        if why == FailureKind::Connect {
            recorder.record_failure(why, now);
        }
        for request in self.replies.abort_all() {
            recorder.record_failure(why, request.due);
        }
    }
}
