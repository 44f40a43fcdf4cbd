//! A TLS connection as a tokio stream.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};

use crate::session::{CIPHERTEXT_BYTES_MAX, PLAIN_BYTES_MAX, Session};
use crate::{TLS_HANDSHAKE, TlsError};

const READ_BYTES: usize = 16 * 1024;

/// The alert `protocol_version` (RFC 8446, 6) in a record of its own.
const NOT_TLS: [u8; 7] = [0x15, 0x03, 0x01, 0, 2, 2, 70];

/// A stream with an established TLS session.
#[derive(Debug)]
pub struct SecureStream<S> {
    stream: S,
    session: Session,
}

impl<S: AsyncRead + AsyncWrite + Unpin> SecureStream<S> {
    /// Performs the handshake over `stream`. The caller must apply a timeout.
    pub async fn establish(mut stream: S, mut session: Session) -> io::Result<Self> {
        let mut ciphertext = vec![0; READ_BYTES];
        let mut is_first = true;
        loop {
            let outgoing = session.outgoing();
            if !outgoing.is_empty() {
                let count = stream.write(outgoing).await?;
                session.sent(count);
                continue;
            }
            stream.flush().await?;
            if session.is_established() {
                return Ok(Self { stream, session });
            }
            let count = stream.read(&mut ciphertext).await?;
            if count == 0 {
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "closed during the TLS handshake"));
            }
            // Plaintext would be mistaken for a record header, and the handshake would wait for the rest of it.
            if std::mem::take(&mut is_first) && ciphertext[0] != TLS_HANDSHAKE && !is_alert(&ciphertext[..count]) {
                // The alert shows the other side that this port uses TLS.
                let _ = stream.write_all(&NOT_TLS).await;
                let _ = stream.flush().await;
                return Err(TlsError::NotTls.into());
            }
            if let Err(error) = session.decrypt(&mut ciphertext[..count], &mut []) {
                // Send the alert, in case the other side is still listening.
                let _ = stream.write_all(session.outgoing()).await;
                let _ = stream.flush().await;
                return Err(error.into());
            }
        }
    }
}

/// Whether the bytes start with a TLS alert record.
fn is_alert(ciphertext: &[u8]) -> bool {
    ciphertext.starts_with(&[0x15, 0x03])
}

impl<S> SecureStream<S> {
    /// Wraps a stream whose session is already established.
    pub fn new(stream: S, session: Session) -> Self {
        Self { stream, session }
    }

    /// Returns the stream and the session, for a caller that continues without tokio.
    pub fn into_parts(self) -> (S, Session) {
        (self.stream, self.session)
    }

    /// Returns the underlying stream.
    pub fn stream(&self) -> &S {
        &self.stream
    }

    /// Returns the TLS session.
    pub fn session(&self) -> &Session {
        &self.session
    }
}

impl<S: AsyncWrite + Unpin> SecureStream<S> {
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.session.outgoing().is_empty() {
            let count = ready!(Pin::new(&mut self.stream).poll_write(cx, self.session.outgoing()))?;
            if count == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.session.sent(count);
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for SecureStream<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        loop {
            // One read fills no more than this. Zeroing the entire buffer of a large value each time would take
            // quadratic time.
            let unfilled = buffer.initialize_unfilled_to(buffer.remaining().min(PLAIN_BYTES_MAX));
            if unfilled.is_empty() {
                return Poll::Ready(Ok(()));
            }
            if this.session.has_plaintext() {
                let count = this.session.take(unfilled);
                buffer.advance(count);
                return Poll::Ready(Ok(()));
            }
            if this.session.is_peer_closed() {
                return Poll::Ready(Ok(()));
            }
            let mut ciphertext = [0; READ_BYTES];
            let mut arrived = ReadBuf::new(&mut ciphertext);
            ready!(Pin::new(&mut this.stream).poll_read(cx, &mut arrived))?;
            if arrived.filled().is_empty() {
                // Without `close_notify`, the data may have been truncated.
                return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
            }
            let decrypted = this.session.decrypt(arrived.filled_mut(), unfilled);
            // Send TLS's own replies. Whatever cannot be sent now goes out with the next write.
            let _ = this.poll_send(cx)?;
            let count = decrypted?;
            if count > 0 {
                buffer.advance(count);
                return Poll::Ready(Ok(()));
            }
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for SecureStream<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let plain = &bytes[..bytes.len().min(PLAIN_BYTES_MAX)];
        let mut ciphertext = vec![0; CIPHERTEXT_BYTES_MAX];
        loop {
            ready!(this.poll_send(cx))?;
            if let Some(count) = this.session.encrypt(plain, &mut ciphertext)? {
                this.session.send_later(&ciphertext[..count]);
                // Whatever cannot be sent now goes out before the next write, or at a flush.
                let _ = this.poll_send(cx)?;
                return Poll::Ready(Ok(plain.len()));
            }
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_send(cx))?;
        Pin::new(&mut this.stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.session.close();
        ready!(this.poll_send(cx))?;
        Pin::new(&mut this.stream).poll_shutdown(cx)
    }
}
