//! A connection's stream: TCP, with or without TLS, a Unix socket of this host, or a pipe within this process.

use std::io;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use memring_tls::SecureStream;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tokio::net::TcpStream;
#[cfg(unix)]
use tokio::net::UnixStream;
use tokio::time::timeout;

use crate::error::{Error, timed_out};
use crate::transport::access::Access;
use crate::transport::address::{socket_path, with_port};

#[derive(Debug)]
pub(crate) enum Stream {
    Tcp(TcpStream),
    Tls(Box<SecureStream<TcpStream>>),
    Memory(DuplexStream),
    #[cfg(unix)]
    Unix(UnixStream),
}

// Released programs may pass a `Connection` to `catch_unwind`. The trait objects of rustls would forbid that.
impl UnwindSafe for Stream {}
impl RefUnwindSafe for Stream {}

impl Stream {
    /// Connects to a server, as [`with_port`] parses it, or to a Unix socket by its path. The time `limit` applies
    /// separately to connecting and to the TLS handshake.
    pub(crate) async fn connect(server: &str, access: &Access, limit: Duration) -> Result<Self, Error> {
        let connected =
            timeout(limit, Self::connect_plaintext(server)).await.unwrap_or_else(|_elapsed| Err(timed_out(limit)));
        match (connected.map_err(|error| Error::Connect(error).of_server(server))?, access) {
            (Self::Tcp(stream), Access { tls: Some(tls), .. }) => {
                match timeout(limit, tls.handshake(stream, server)).await {
                    Ok(secured) => secured.map(|stream| Self::Tls(Box::new(stream))),
                    Err(_elapsed) => {
                        let why = format!("no answer to the TLS handshake within {limit:?}; does it speak TLS?");
                        Err(Error::Tls { at: server.to_owned(), why })
                    }
                }
            }
            (stream, _) => Ok(stream),
        }
    }

    async fn connect_plaintext(server: &str) -> io::Result<Self> {
        match socket_path(server) {
            #[cfg(unix)]
            Some(path) => UnixStream::connect(path).await.map(Self::Unix),
            #[cfg(not(unix))]
            Some(_) => Err(io::ErrorKind::Unsupported.into()),
            None => Self::of(TcpStream::connect(with_port(server)).await?),
        }
    }

    /// Wraps a TCP stream and sets `TCP_NODELAY`. Requests are written complete, so waiting for more would only delay
    /// them.
    pub(crate) fn of(stream: TcpStream) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        Ok(Self::Tcp(stream))
    }
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_read(cx, buffer),
            Self::Tls(stream) => Pin::new(stream).poll_read(cx, buffer),
            Self::Memory(stream) => Pin::new(stream).poll_read(cx, buffer),
            #[cfg(unix)]
            Self::Unix(stream) => Pin::new(stream).poll_read(cx, buffer),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_write(cx, bytes),
            Self::Tls(stream) => Pin::new(stream).poll_write(cx, bytes),
            Self::Memory(stream) => Pin::new(stream).poll_write(cx, bytes),
            #[cfg(unix)]
            Self::Unix(stream) => Pin::new(stream).poll_write(cx, bytes),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_flush(cx),
            Self::Tls(stream) => Pin::new(stream).poll_flush(cx),
            Self::Memory(stream) => Pin::new(stream).poll_flush(cx),
            #[cfg(unix)]
            Self::Unix(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Memory(stream) => Pin::new(stream).poll_shutdown(cx),
            #[cfg(unix)]
            Self::Unix(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}
