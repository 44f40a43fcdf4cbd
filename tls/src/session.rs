//! One end of a TLS connection: sealed bytes in and out on one side, plain bytes on the other.
//!
//! It waits for nothing and owns no socket, so it works over every way to send and receive. At rest it keeps no buffers.
//! What it hands out to be sent must be sent in that order. Must not know what the bytes mean.

mod states;

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::UnbufferedServerConnection;
use rustls::{ClientConfig, CommonState, ServerConfig};

use self::states::{encrypt, queue_close_notify};
use crate::TlsError;

/// The most plain bytes that are sealed at a time: two records.
pub const PLAIN_BYTES_MAX: usize = 32 * 1024;

/// Room for them once they are sealed: a record has a head, a tag, and a few bytes more in TLS 1.2.
pub const CIPHERTEXT_BYTES_MAX: usize = PLAIN_BYTES_MAX + 256;

/// What each further record adds: 22 bytes in TLS 1.3, and up to 29 in TLS 1.2.
pub const RECORD_OVERHEAD_BYTES: usize = 32;

/// The most sealed bytes that may wait for the rest of a message: certificates of the largest chains have a third of it.
pub(crate) const PARTIAL_BYTES_MAX: usize = 64 * 1024;

/// See the top of the file.
pub struct Session {
    endpoint: Endpoint,
    /// What came and is no whole record, or a handshake's message that is not whole.
    partial: Vec<u8>,
    /// Opened, and not taken yet, from `taken` on.
    plaintext: Vec<u8>,
    taken: usize,
    /// Where the records in `opened` end, if they are read [one by one](Self::by_record).
    record_ends: Option<VecDeque<usize>>,
    /// Messages of TLS's own, to be sent before anything else.
    outgoing: Vec<u8>,
    is_established: bool,
    is_peer_closed: bool,
    /// Why it has failed. rustls must not be called again then.
    failure: Option<Box<TlsError>>,
}

/// rustls has a type for each.
enum Endpoint {
    Server(Box<UnbufferedServerConnection>),
    Client(Box<UnbufferedClientConnection>),
}

/// What a turn of rustls has come to.
enum DriveState {
    /// It has more to do.
    Continue,
    /// It waits for the other side.
    Blocked,
    /// Data may be sent.
    Established,
    /// The other side sends no more.
    Closed,
}

/// Where opened bytes go: first to whoever asked, the rest is kept.
struct PlaintextSink<'a> {
    buffer: &'a mut [u8],
    filled: usize,
    rest: &'a mut Vec<u8>,
    record_ends: Option<&'a mut VecDeque<usize>>,
}

impl Session {
    /// The side that was connected to.
    pub fn server(config: Arc<ServerConfig>) -> Result<Self, TlsError> {
        Ok(Self::new(Endpoint::Server(Box::new(UnbufferedServerConnection::new(config)?))))
    }

    /// The side that connects, to a server of this name. Its first words are there to be sent.
    pub fn client(config: Arc<ClientConfig>, name: ServerName<'static>) -> Result<Self, TlsError> {
        let mut session = Self::new(Endpoint::Client(Box::new(UnbufferedClientConnection::new(config, name)?)));
        session.decrypt(&mut [], &mut [])?;
        Ok(session)
    }

    fn new(endpoint: Endpoint) -> Self {
        Self {
            endpoint,
            partial: Vec::new(),
            plaintext: Vec::new(),
            taken: 0,
            record_ends: None,
            outgoing: Vec::new(),
            is_established: false,
            is_peer_closed: false,
            failure: None,
        }
    }

    /// The same session, where no read returns bytes of two records.
    pub fn by_record(self) -> Self {
        Self { record_ends: Some(VecDeque::new()), ..self }
    }

    /// Opens what has come, which is overwritten, and puts plain bytes into `buffer`: how many. More may be
    /// [there](Self::has_opened).
    pub fn decrypt(&mut self, ciphertext: &mut [u8], buffer: &mut [u8]) -> Result<usize, TlsError> {
        if self.has_plaintext() {
            // What was there is first; so nothing that comes now can be.
            let count = self.take(buffer);
            self.receive(ciphertext, &mut [])?;
            return Ok(count);
        }
        self.receive(ciphertext, buffer)
    }

    fn receive(&mut self, ciphertext: &mut [u8], buffer: &mut [u8]) -> Result<usize, TlsError> {
        if let Some(failure) = &self.failure {
            return if ciphertext.is_empty() { Ok(0) } else { Err(TlsError::clone(failure)) };
        }
        let Self { endpoint, partial, plaintext, record_ends, outgoing, .. } = self;
        let mut sink = PlaintextSink { buffer, filled: 0, rest: plaintext, record_ends: record_ends.as_mut() };
        let outcome = if partial.is_empty() {
            let outcome = endpoint.process(ciphertext, outgoing, &mut sink);
            partial.extend_from_slice(&ciphertext[outcome.consumed..]);
            outcome
        } else {
            partial.extend_from_slice(ciphertext);
            let outcome = endpoint.process(partial, outgoing, &mut sink);
            partial.drain(..outcome.consumed);
            outcome
        };
        let filled = sink.filled;
        if partial.is_empty() {
            *partial = Vec::new();
        }
        match outcome.step.inspect_err(|error| self.failure = Some(Box::new(error.clone())))? {
            DriveState::Established => self.is_established = true,
            DriveState::Closed => self.is_peer_closed = true,
            DriveState::Continue | DriveState::Blocked => {}
        }
        if self.partial.len() > PARTIAL_BYTES_MAX { Err(TlsError::TooLong) } else { Ok(filled) }
    }

    /// Whether plain bytes are here that nobody has taken.
    pub fn has_plaintext(&self) -> bool {
        self.taken < self.plaintext.len()
    }

    /// Takes some of them.
    pub fn take(&mut self, buffer: &mut [u8]) -> usize {
        let end = self.record_ends.as_ref().and_then(VecDeque::front).copied().unwrap_or(self.plaintext.len());
        let available = &self.plaintext[self.taken..end];
        let count = available.len().min(buffer.len());
        buffer[..count].copy_from_slice(&available[..count]);
        self.taken += count;
        if let Some(ends) = self.record_ends.as_mut().filter(|_| self.taken == end) {
            ends.pop_front();
        }
        if !self.has_plaintext() {
            (self.plaintext, self.taken) = (Vec::new(), 0);
            self.record_ends.iter_mut().for_each(VecDeque::shrink_to_fit);
        }
        count
    }

    /// Seals at most [`PLAIN_BYTES_MAX`] bytes into `sealed`, which has room for [`SEALED_BYTES_MAX`]: how many it has then.
    /// `None` if the handshake is not over, or something else is [to be sent](Self::outgoing) first.
    pub fn encrypt(&mut self, plain: &[u8], ciphertext: &mut [u8]) -> Result<Option<usize>, TlsError> {
        self.encrypt_records(plain, &[], ciphertext)
    }

    /// The same, with a new record at each of these ascending offsets. `sealed` has [`RECORD_OVERHEAD_BYTES`] more for each.
    pub fn encrypt_records(
        &mut self,
        plain: &[u8],
        cuts: &[usize],
        ciphertext: &mut [u8],
    ) -> Result<Option<usize>, TlsError> {
        debug_assert!(plain.len() <= PLAIN_BYTES_MAX);
        debug_assert!(ciphertext.len() >= CIPHERTEXT_BYTES_MAX + cuts.len() * RECORD_OVERHEAD_BYTES);
        if let Some(failure) = &self.failure {
            return Err(TlsError::clone(failure));
        }
        if !self.is_established || !self.outgoing.is_empty() {
            return Ok(None);
        }
        let Self { endpoint, partial, outgoing, .. } = self;
        match endpoint {
            Endpoint::Server(server) => encrypt(&mut **server, partial, plain, cuts, ciphertext, outgoing),
            Endpoint::Client(client) => encrypt(&mut **client, partial, plain, cuts, ciphertext, outgoing),
        }
    }

    /// What is to be sent before anything else.
    pub fn outgoing(&self) -> &[u8] {
        &self.outgoing
    }

    /// So many bytes of it were sent.
    pub fn sent(&mut self, count: usize) {
        if count >= self.outgoing.len() {
            self.outgoing = Vec::new();
        } else {
            self.outgoing.drain(..count);
        }
    }

    /// Sealed bytes that the socket has not taken: to be sent first.
    pub fn send_later(&mut self, ciphertext: &[u8]) {
        self.outgoing.extend_from_slice(ciphertext);
    }

    /// Whether the handshake is over.
    pub fn is_established(&self) -> bool {
        self.is_established
    }

    /// Whether the other side has said that it sends no more.
    pub fn is_peer_closed(&self) -> bool {
        self.is_peer_closed
    }

    /// Says that no more will be sent: what is [to be sent](Self::outgoing) ends with it.
    pub fn close(&mut self) {
        if self.failure.is_some() {
            return;
        }
        let Self { endpoint, partial, outgoing, .. } = self;
        match endpoint {
            Endpoint::Server(server) => queue_close_notify(&mut **server, partial, outgoing),
            Endpoint::Client(client) => queue_close_notify(&mut **client, partial, outgoing),
        }
    }

    #[cfg(all(test, feature = "authority"))]
    pub(crate) fn partial_bytes(&self) -> usize {
        self.partial.capacity()
    }

    /// Who the other side has shown to be.
    pub fn peer_certificate(&self) -> Option<&CertificateDer<'static>> {
        self.state().peer_certificates()?.first()
    }

    fn state(&self) -> &CommonState {
        match &self.endpoint {
            Endpoint::Server(server) => server,
            Endpoint::Client(client) => client,
        }
    }
}

impl PlaintextSink<'_> {
    fn put(&mut self, plain: &[u8]) {
        let is_next = self.rest.is_empty() && (self.filled == 0 || self.record_ends.is_none());
        let count = if is_next { plain.len().min(self.buffer.len() - self.filled) } else { 0 };
        self.buffer[self.filled..self.filled + count].copy_from_slice(&plain[..count]);
        self.filled += count;
        if count < plain.len() {
            self.rest.extend_from_slice(&plain[count..]);
            self.record_ends.iter_mut().for_each(|ends| ends.push_back(self.rest.len()));
        }
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").field("is_established", &self.is_established).finish_non_exhaustive()
    }
}
