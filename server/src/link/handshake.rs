//! The first bytes of a link that a peer has dialled: is it a node of this cluster, and for which thread?
//!
//! A stranger costs one socket, [`PREAMBLE_BYTES_MAX`] bytes and twice [`PREAMBLE_TIMEOUT`]. Must not know messages.

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use memring_engine::state::Settings;
use memring_protocol::frame::{
    self, FrameError, LinkRing, PREAMBLE_BYTES_MAX, Preamble, PreambleError, decode_preamble, encode_preamble,
};
use memring_protocol::message::{ControlRequest, Message, Request, RequestId};
use memring_protocol::ring_message::RingMessage;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// How long a dialler may take for its first byte, and then to say who it is.
const PREAMBLE_TIMEOUT: Duration = Duration::from_secs(3);

/// Links and strangers at once: far above what a thousand nodes with many threads need, far below the kernel's limits.
pub(crate) const PEER_LINKS_MAX: usize = 32 * 1024;

/// Why a link is not taken.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandshakeError {
    #[error("{0}")]
    Socket(#[from] io::Error),
    #[error("{0}")]
    Frame(#[from] FrameError),
    #[error("{0}")]
    Refused(#[from] PreambleError),
    #[error("the other side sent nothing")]
    Silent,
}

/// What this node says first on a link, with these features besides.
pub(crate) fn preamble(settings: &Settings, features: u64) -> Bytes {
    let mut preamble = Preamble::new(&settings.cluster, settings.name.clone(), settings.generation);
    (preamble.features, preamble.address) = (preamble.features | features, Some(settings.peer));
    let mut encoded = BytesMut::new();
    encode_preamble(&preamble, &mut encoded);
    encoded.freeze()
}

/// An encoded preamble with the ring that the node is in now.
pub(super) fn with_ring(encoded: &Bytes, ring: LinkRing) -> Bytes {
    let Ok(Some(preamble)) = decode_preamble(&mut BytesMut::from(&encoded[..])) else { return encoded.clone() };
    let mut encoded = BytesMut::new();
    encode_preamble(&Preamble { ring: Some(ring), ..preamble }, &mut encoded);
    encoded.freeze()
}

/// What it answers to a node of another cluster.
pub(crate) fn refusal(settings: &Settings) -> Bytes {
    let mut bytes = BytesMut::from(&preamble(settings, 0)[..]);
    let message = RingMessage::OtherCluster { cluster: settings.cluster.clone() };
    let request = Request::Control(ControlRequest::Ring { from: settings.name.clone(), message });
    // Two legal names fit any frame.
    let _ = frame::encode(&Message::Request(RequestId(0), request), &mut bytes);
    bytes.freeze()
}

/// Tells a node of another cluster so, that it can tell its operator.
pub(crate) async fn send_refusal(stream: &mut TcpStream, error: &HandshakeError, refusal: &[u8]) {
    if matches!(error, HandshakeError::Refused(PreambleError::Cluster(_))) {
        // A fresh socket takes so little at once; one that does not is closed without it.
        let _ = tokio::time::timeout(PREAMBLE_TIMEOUT, stream.write_all(refusal)).await;
    }
}

/// The dialler's first byte, which stays to be read. `None` if it has closed before: so do `memring doctor` and health checks, to
/// see that the port is open.
pub(crate) async fn first_byte(stream: &TcpStream) -> Result<Option<u8>, HandshakeError> {
    let mut first = [0];
    match tokio::time::timeout(PREAMBLE_TIMEOUT, stream.peek(&mut first)).await {
        Ok(Ok(0)) => Ok(None),
        Ok(Ok(_)) => Ok(Some(first[0])),
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionReset => Ok(None),
        Ok(Err(error)) => Err(error.into()),
        Err(_elapsed) => Err(HandshakeError::Silent),
    }
}

/// Reads and checks the preamble. Returns it with the bytes that came behind it.
pub(crate) async fn handshake(
    stream: &mut (impl AsyncRead + Unpin),
    cluster: &str,
) -> Result<(Preamble, BytesMut), HandshakeError> {
    let reading = read_preamble(stream);
    let (preamble, rest) =
        tokio::time::timeout(PREAMBLE_TIMEOUT, reading).await.map_err(|_elapsed| HandshakeError::Silent)??;
    preamble.check(cluster)?;
    Ok((preamble, rest))
}

async fn read_preamble(stream: &mut (impl AsyncRead + Unpin)) -> Result<(Preamble, BytesMut), HandshakeError> {
    let mut input = BytesMut::with_capacity(PREAMBLE_BYTES_MAX);
    loop {
        if let Some(preamble) = decode_preamble(&mut input)? {
            return Ok((preamble, input));
        }
        // A whole preamble fits, or `decode_preamble` has refused it.
        if stream.read_buf(&mut input).await? == 0 {
            return Err(HandshakeError::Silent);
        }
    }
}
