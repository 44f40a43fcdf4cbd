//! Non-blocking reads and writes on a connection's stream, for its driver.

use std::io;

use bytes::BytesMut;
use memring_tls::{PLAIN_BYTES_MAX, Session};
use tokio::io::Interest;
use tokio::net::TcpStream;
#[cfg(unix)]
use tokio::net::UnixStream;

use crate::transport::stream::Stream;

/// A TCP, TLS or Unix socket with readiness-based I/O.
#[derive(Debug)]
pub(super) enum Socket {
    Tcp(TcpStream),
    Tls(Box<TlsSocket>),
    #[cfg(unix)]
    Unix(UnixStream),
}

#[derive(Debug)]
pub(super) struct TlsSocket {
    stream: TcpStream,
    session: Session,
}

impl Socket {
    /// Waits until it can be read, or also written if that is needed.
    pub(super) async fn ready(&self, has_more: bool) -> io::Result<()> {
        let interest = |has_more| if has_more { Interest::READABLE | Interest::WRITABLE } else { Interest::READABLE };
        match self {
            Self::Tcp(stream) => stream.ready(interest(has_more)).await.map(drop),
            Self::Tls(tls) => {
                let has_more = has_more || !tls.session.outgoing().is_empty();
                tls.stream.ready(interest(has_more)).await.map(drop)
            }
            #[cfg(unix)]
            Self::Unix(stream) => stream.ready(interest(has_more)).await.map(drop),
        }
    }

    /// Writes as many bytes as possible without blocking.
    pub(super) fn try_write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Tcp(stream) => stream.try_write(bytes),
            Self::Tls(tls) => tls.write(bytes),
            #[cfg(unix)]
            Self::Unix(stream) => stream.try_write(bytes),
        }
    }

    /// Sends the TLS records that an earlier write has buffered.
    pub(super) fn try_flush(&mut self) -> io::Result<()> {
        match self {
            Self::Tls(tls) => tls.flush(),
            _ => Ok(()),
        }
    }

    /// Reads what has arrived.
    pub(super) fn try_read_buf(&mut self, buffer: &mut BytesMut) -> io::Result<usize> {
        match self {
            Self::Tcp(stream) => stream.try_read_buf(buffer),
            Self::Tls(tls) => tls.read(buffer),
            #[cfg(unix)]
            Self::Unix(stream) => stream.try_read_buf(buffer),
        }
    }
}

impl From<Stream> for Socket {
    fn from(stream: Stream) -> Self {
        match stream {
            Stream::Tcp(stream) => Self::Tcp(stream),
            Stream::Memory(_) => unreachable!("a link opens its stream by an address"),
            Stream::Tls(stream) => {
                let (stream, session) = stream.into_parts();
                Self::Tls(Box::new(TlsSocket { stream, session }))
            }
            #[cfg(unix)]
            Stream::Unix(stream) => Self::Unix(stream),
        }
    }
}

impl TlsSocket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.session.write_to(bytes, |ciphertext| self.stream.try_write(ciphertext))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.session.flush_to(|ciphertext| self.stream.try_write(ciphertext))
    }

    /// Answers carry their length, so a truncated stream is always detected.
    fn read(&mut self, buffer: &mut BytesMut) -> io::Result<usize> {
        let (start, stream) = (buffer.len(), &self.stream);
        buffer.resize(start + PLAIN_BYTES_MAX, 0);
        let spare = &mut buffer[start..];
        let read = self.session.read_from(
            spare,
            |ciphertext| stream.try_read(ciphertext),
            |ciphertext| stream.try_write(ciphertext),
        );
        buffer.truncate(start + read.as_ref().map_or(0, |count| *count));
        read
    }
}
