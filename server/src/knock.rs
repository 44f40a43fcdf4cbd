//! Finds out who is at an address of `--join` that sends no gossip: it dials like a peer and reads the first words.
//!
//! Must not know why somebody asks, nor what follows from the answer.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::BytesMut;
use memring_protocol::frame::{self, PREAMBLE_BYTES_MAX, PreambleError, decode_preamble};
use memring_protocol::message::{ControlRequest, Message, Request};
use memring_protocol::ring::NodeName;
use memring_protocol::ring_message::RingMessage;
use memring_tls::{SecureStream, Session};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

/// How long a dial may take, and each word after it.
const STEP_TIMEOUT: Duration = Duration::from_millis(700);

/// How long a handshake of TLS may take.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// What a node with TLS says to one without: a record that holds an alert (RFC 8446, 5.1).
const TLS_ALERT: &[u8] = &[0x15, 0x03];

/// A preamble and a refusal are shorter; a stranger's first words are enough.
const RESPONSE_BYTES_MAX: usize = 2 * PREAMBLE_BYTES_MAX;

/// Who is there.
#[derive(Debug)]
pub(crate) enum ProbeResult {
    /// It cannot be connected to.
    Unreachable(io::Error),
    /// A node of this cluster, in this life of it.
    Node(NodeName, u64),
    /// A node of another cluster; one of an earlier release does not say which.
    OtherCluster(Option<(NodeName, String)>),
    /// A node that speaks another version of the wire.
    OtherVersion(PreambleError),
    /// It speaks text, as memcached does, and memring to clients.
    Memcached,
    /// It speaks HTTP, as an admin port does.
    Http,
    /// It speaks TLS only.
    RequiresTls,
    /// It speaks no TLS, or is not trusted.
    TlsFailed(io::Error),
    /// Something else, or it says nothing.
    Unknown,
}

/// Asks; `hello` is this node's preamble, encoded, and `session` its half of TLS, if it speaks that.
pub(crate) async fn probe(at: SocketAddr, own_preamble: &[u8], cluster: &str, session: Option<Session>) -> ProbeResult {
    let timed_out = |_elapsed| io::Error::from(io::ErrorKind::TimedOut);
    let dialled = tokio::time::timeout(STEP_TIMEOUT, TcpStream::connect(at)).await.map_err(timed_out);
    let stream = match dialled.and_then(|dialled| dialled) {
        Ok(stream) => stream,
        Err(error) => return ProbeResult::Unreachable(error),
    };
    let Some(session) = session else { return identify(stream, own_preamble, cluster).await };
    match tokio::time::timeout(HANDSHAKE_TIMEOUT, SecureStream::establish(stream, session)).await {
        Ok(Ok(stream)) => identify(stream, own_preamble, cluster).await,
        Ok(Err(error)) => ProbeResult::TlsFailed(error),
        Err(elapsed) => ProbeResult::TlsFailed(timed_out(elapsed)),
    }
}

async fn identify(mut stream: impl AsyncRead + AsyncWrite + Unpin, own_preamble: &[u8], cluster: &str) -> ProbeResult {
    let mut response = BytesMut::with_capacity(RESPONSE_BYTES_MAX);
    // Who speaks text waits for the end of a line; a node passes over what is no whole frame.
    for message in [own_preamble, b"\r\n"] {
        // Whoever has closed may have said why.
        let _ = stream.write_all(message).await;
        let reading = read_response(&mut stream, &mut response, cluster);
        match tokio::time::timeout(STEP_TIMEOUT, reading).await {
            Ok(Some(result)) => return result,
            Ok(None) => break,
            Err(_elapsed) => {}
        }
    }
    ProbeResult::Unknown
}

/// Reads until it can be told; `None` if the other side ends before.
async fn read_response(
    stream: &mut (impl AsyncRead + Unpin),
    response: &mut BytesMut,
    cluster: &str,
) -> Option<ProbeResult> {
    loop {
        if let Some(result) = classify(response, cluster) {
            return Some(result);
        }
        let count = if response.len() < RESPONSE_BYTES_MAX { stream.read_buf(response).await } else { Ok(0) };
        match count {
            Ok(1..) => {}
            // Over TLS 1.3 it looks at this node's certificate after this node has looked at its own.
            Err(error) if error.kind() == io::ErrorKind::InvalidData => return Some(ProbeResult::TlsFailed(error)),
            // Nodes with TLS, and those of earlier releases, turn others away without a word.
            Ok(0) | Err(_) => return response.is_empty().then_some(ProbeResult::OtherCluster(None)),
        }
    }
}

/// Who begins so; `None` while that cannot be told.
fn classify(response: &[u8], cluster: &str) -> Option<ProbeResult> {
    let mut response = BytesMut::from(response);
    let preamble = match decode_preamble(&mut response) {
        Ok(preamble) => preamble?,
        Err(_) if response.starts_with(TLS_ALERT) => return Some(ProbeResult::RequiresTls),
        Err(_) if response.starts_with(b"HTTP/") => return Some(ProbeResult::Http),
        Err(_) if response.iter().all(|byte| byte.is_ascii_graphic() || byte.is_ascii_whitespace()) => {
            return Some(ProbeResult::Memcached);
        }
        Err(_) => return Some(ProbeResult::Unknown),
    };
    match preamble.check(cluster) {
        Ok(()) => Some(ProbeResult::Node(preamble.sender, preamble.generation)),
        Err(error @ PreambleError::WireVersion { .. }) => Some(ProbeResult::OtherVersion(error)),
        // What it is called comes next.
        Err(PreambleError::Cluster(_)) => match frame::decode(&mut response) {
            Ok(None) => None,
            Ok(Some(Message::Request(_, Request::Control(ControlRequest::Ring { from, message })))) => {
                let RingMessage::OtherCluster { cluster } = message else { return Some(ProbeResult::Unknown) };
                Some(ProbeResult::OtherCluster(Some((from, cluster))))
            }
            _ => Some(ProbeResult::OtherCluster(None)),
        },
    }
}
