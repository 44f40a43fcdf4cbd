//! Drives the state machine of rustls's unbuffered connections, for both servers and clients.
//!
//! rustls owns no buffers here. Each call takes the received ciphertext and returns a state that says what to do next.
//! In all functions, `outgoing` collects rustls's own messages for the other side, such as handshake records and
//! alerts, and `partial_record` is received ciphertext that rustls has not consumed yet.

use rustls::client::{ClientConnectionData, UnbufferedClientConnection};
use rustls::server::{ServerConnectionData, UnbufferedServerConnection};
use rustls::unbuffered::{ConnectionState, EncodeError, InsufficientSizeError, UnbufferedStatus};

use super::{DriveState, Endpoint, PlaintextSink};
use crate::TlsError;

/// The operations that rustls's client and server connections have in common.
pub(super) trait Unbuffered {
    type Data;

    fn next<'c, 'i>(&'c mut self, ciphertext: &'i mut [u8]) -> UnbufferedStatus<'c, 'i, Self::Data>;

    /// Whether rustls has a message of its own to send.
    fn has_message(&self) -> bool;
}

impl Unbuffered for UnbufferedServerConnection {
    type Data = ServerConnectionData;

    fn next<'c, 'i>(&'c mut self, ciphertext: &'i mut [u8]) -> UnbufferedStatus<'c, 'i, Self::Data> {
        self.process_tls_records(ciphertext)
    }

    fn has_message(&self) -> bool {
        self.wants_write()
    }
}

impl Unbuffered for UnbufferedClientConnection {
    type Data = ClientConnectionData;

    fn next<'c, 'i>(&'c mut self, ciphertext: &'i mut [u8]) -> UnbufferedStatus<'c, 'i, Self::Data> {
        self.process_tls_records(ciphertext)
    }

    fn has_message(&self) -> bool {
        self.wants_write()
    }
}

pub(super) struct Processed {
    /// The number of ciphertext bytes that rustls no longer needs.
    pub(super) consumed: usize,
    pub(super) step: Result<DriveState, TlsError>,
}

impl Endpoint {
    pub(super) fn process(
        &mut self,
        ciphertext: &mut [u8],
        outgoing: &mut Vec<u8>,
        sink: &mut PlaintextSink<'_>,
    ) -> Processed {
        match self {
            Self::Server(server) => process(&mut **server, ciphertext, outgoing, sink),
            Self::Client(client) => process(&mut **client, ciphertext, outgoing, sink),
        }
    }
}

/// Runs rustls on the received bytes until it can make no more progress.
fn process(
    connection: &mut impl Unbuffered,
    ciphertext: &mut [u8],
    outgoing: &mut Vec<u8>,
    sink: &mut PlaintextSink<'_>,
) -> Processed {
    let mut consumed = 0;
    loop {
        let UnbufferedStatus { discard, state, .. } = connection.next(&mut ciphertext[consumed..]);
        let step = advance(state, outgoing, sink);
        consumed += discard;
        match step {
            Ok(DriveState::Continue) => {}
            Err(error) => {
                // Collect only the alert for the other side. Going on would make rustls read the bad record again.
                while connection.has_message() {
                    let UnbufferedStatus { state: Ok(state), .. } = connection.next(&mut ciphertext[consumed..]) else {
                        break;
                    };
                    if advance(Ok(state), outgoing, sink).is_err() {
                        break;
                    }
                }
                return Processed { consumed, step: Err(error) };
            }
            step => return Processed { consumed, step },
        }
    }
}

/// Encrypts `plain` into `ciphertext`, and returns the number of bytes written. A TLS record ends at each of the
/// offsets `split_at`. Returns `None`, and encrypts nothing, if `outgoing` holds a message that must be sent first.
pub(super) fn encrypt(
    connection: &mut impl Unbuffered,
    partial_record: &mut [u8],
    plain: &[u8],
    split_at: &[usize],
    ciphertext: &mut [u8],
    outgoing: &mut Vec<u8>,
) -> Result<Option<usize>, TlsError> {
    // Nothing is decrypted here: all complete records were processed when they arrived.
    while outgoing.is_empty() {
        match connection.next(partial_record).state? {
            ConnectionState::WriteTraffic(mut traffic) => {
                let (mut start, mut written) = (0, 0);
                for end in split_at.iter().map(|end| plain.len().min(*end)).chain([plain.len()]) {
                    let count = traffic.encrypt(&plain[start..end], &mut ciphertext[written..]);
                    written += count.map_err(|error| rustls::Error::General(error.to_string()))?;
                    start = end;
                }
                return Ok(Some(written));
            }
            ConnectionState::Closed => return Err(rustls::Error::General("the connection is closed".to_owned()).into()),
            state => handle_control(state, outgoing)?,
        };
    }
    Ok(None)
}

pub(super) fn queue_close_notify(connection: &mut impl Unbuffered, partial_record: &mut [u8], outgoing: &mut Vec<u8>) {
    let mut notice = [0; 64];
    if let Ok(ConnectionState::WriteTraffic(mut traffic)) = connection.next(partial_record).state {
        // If this fails, the other side still sees the socket close.
        let written = traffic.queue_close_notify(&mut notice).unwrap_or(0);
        outgoing.extend_from_slice(&notice[..written]);
    }
}

/// Handles one state of rustls.
fn advance<Data>(
    state: Result<ConnectionState<'_, '_, Data>, rustls::Error>,
    outgoing: &mut Vec<u8>,
    sink: &mut PlaintextSink<'_>,
) -> Result<DriveState, TlsError> {
    match state? {
        ConnectionState::ReadTraffic(mut traffic) => {
            while let Some(record) = traffic.next_record() {
                sink.put(record?.payload);
            }
            Ok(DriveState::Continue)
        }
        state => handle_control(state, outgoing),
    }
}

/// Handles a state that carries no received data.
fn handle_control<Data>(state: ConnectionState<'_, '_, Data>, outgoing: &mut Vec<u8>) -> Result<DriveState, TlsError> {
    match state {
        ConnectionState::EncodeTlsData(mut data) => {
            let start = outgoing.len();
            // The first attempt has no space, and only learns the required size.
            let mut size = 0;
            loop {
                outgoing.resize(start + size, 0);
                match data.encode(&mut outgoing[start..]) {
                    Ok(count) => {
                        outgoing.truncate(start + count);
                        return Ok(DriveState::Continue);
                    }
                    Err(EncodeError::InsufficientSize(InsufficientSizeError { required_size })) => size = required_size,
                    Err(error) => return Err(rustls::Error::General(error.to_string()).into()),
                }
            }
        }
        ConnectionState::TransmitTlsData(data) => {
            data.done();
            Ok(DriveState::Continue)
        }
        ConnectionState::BlockedHandshake => Ok(DriveState::Blocked),
        ConnectionState::WriteTraffic(_) => Ok(DriveState::Established),
        ConnectionState::PeerClosed | ConnectionState::Closed => Ok(DriveState::Closed),
        // None of our configurations allows early data.
        _ => Err(rustls::Error::General("unexpected state".to_owned()).into()),
    }
}
