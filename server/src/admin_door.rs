//! Who comes to the admin port: so many at once, with TLS if the port has it, and nobody who says nothing.
//!
//! Must not know what is asked.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::extract::connect_info::Connected;
use axum::serve::{IncomingStream, Listener};
use memring_tls::{SecureStream, TLS_HANDSHAKE};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Sleep;

use crate::acceptor::{Guard, has_hung_up};

/// HTTP connections at once: probes and scrapers need a few, and the next one waits.
const CONNECTIONS_MAX: usize = 128;

/// How long an HTTP connection may send nothing.
const IDLE_MAX: Duration = Duration::from_secs(30);

/// How long the system may be without means for another connection before it is asked again.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// What somebody is told who speaks plain HTTP where only TLS is spoken.
const SPEAK_TLS: &[u8] = b"HTTP/1.0 400 Bad Request\r\nConnection: close\r\n\r\nThis port speaks HTTPS.\n";

/// What is known of a connection.
#[derive(Clone, Debug, Default)]
pub(crate) struct Visitor {
    /// It speaks without TLS, and the port has it.
    pub(crate) wants_tls: bool,
    /// It has shown a certificate of our CA.
    pub(crate) has_certificate: bool,
    /// Answers that take long and that it has been promised: until it has them, it need not say anything.
    promised: Arc<AtomicU32>,
}

impl Visitor {
    /// Makes an answer that takes long.
    pub(crate) async fn wait_for<T>(&self, response: impl Future<Output = T>) -> T {
        self.promised.fetch_add(1, Ordering::Relaxed);
        let result = response.await;
        let promised = Arc::clone(&self.promised);
        // So long it may take to arrive.
        tokio::spawn(async move {
            tokio::time::sleep(IDLE_MAX).await;
            promised.fetch_sub(1, Ordering::Relaxed);
        });
        result
    }
}

impl Connected<IncomingStream<'_, AdminListener>> for Visitor {
    fn connect_info(stream: IncomingStream<'_, AdminListener>) -> Self {
        stream.remote_addr().clone()
    }
}

/// See the top of the file.
pub(crate) struct AdminListener {
    visitors: mpsc::Receiver<(IdleTimeoutStream, Visitor)>,
}

impl AdminListener {
    /// Takes who comes from now on.
    pub(crate) fn open(listener: TcpListener, guard: Rc<Guard>) -> Self {
        let (inside, visitors) = mpsc::channel(CONNECTIONS_MAX);
        tokio::task::spawn_local(let_in(listener, guard, inside));
        Self { visitors }
    }
}

async fn let_in(listener: TcpListener, guard: Rc<Guard>, inside: mpsc::Sender<(IdleTimeoutStream, Visitor)>) {
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    // Nobody closes the semaphore.
    while let Ok(permit) = Arc::clone(&permits).acquire_owned().await {
        let Ok((stream, from)) = listener.accept().await else {
            // Out of files, most likely.
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let (guard, inside) = (Rc::clone(&guard), inside.clone());
        tokio::task::spawn_local(async move {
            match tokio::time::timeout(IDLE_MAX, greet(stream, &guard)).await {
                Ok(Ok((stream, visitor))) => {
                    // The server goes on as long as the process.
                    let _ = inside.send((IdleTimeoutStream::new(stream, &visitor, permit), visitor)).await;
                }
                Ok(Err(error)) if guard.security.warn_of_certificate(Some(from.ip()), &error) => {}
                Ok(Err(error)) if has_hung_up(&error) => {}
                Ok(Err(error)) => tracing::info!("closed a connection from {from} to the admin port: {error}"),
                Err(_elapsed) => {}
            }
        });
    }
}

async fn greet(mut stream: TcpStream, guard: &Guard) -> io::Result<(HttpStream, Visitor)> {
    let plain = Visitor::default();
    let Some(session) = guard.security.admin_session() else { return Ok((HttpStream::Plain(stream), plain)) };
    let mut first = [0];
    if stream.peek(&mut first).await? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    if first[0] != TLS_HANDSHAKE {
        if guard.security.options().open_probes {
            return Ok((HttpStream::Plain(stream), Visitor { wants_tls: true, ..plain }));
        }
        // It has most likely gone if it takes nothing.
        let _ = stream.write_all(SPEAK_TLS).await;
        return Err(io::Error::new(io::ErrorKind::InvalidData, "it does not speak TLS"));
    }
    let (stream, session) = guard.handshake(stream.into_std()?, session).await?;
    let visitor = Visitor { has_certificate: session.peer_certificate().is_some(), ..plain };
    Ok((HttpStream::Secure(Box::new(SecureStream::new(TcpStream::from_std(stream)?, session))), visitor))
}

impl Listener for AdminListener {
    type Io = IdleTimeoutStream;
    type Addr = Visitor;

    async fn accept(&mut self) -> (IdleTimeoutStream, Visitor) {
        match self.visitors.recv().await {
            Some(visitor) => visitor,
            None => std::future::pending().await,
        }
    }

    fn local_addr(&self) -> io::Result<Visitor> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

enum HttpStream {
    Plain(TcpStream),
    Secure(Box<SecureStream<TcpStream>>),
}

/// A stream whose reads fail after [`IDLE_MAX`] without a byte, unless the other side has been promised an answer.
pub(crate) struct IdleTimeoutStream {
    stream: HttpStream,
    idle_timer: Pin<Box<Sleep>>,
    promised: Arc<AtomicU32>,
    _permit: OwnedSemaphorePermit,
}

impl IdleTimeoutStream {
    fn new(stream: HttpStream, visitor: &Visitor, permit: OwnedSemaphorePermit) -> Self {
        let promised = Arc::clone(&visitor.promised);
        Self { stream, idle_timer: Box::pin(tokio::time::sleep(IDLE_MAX)), promised, _permit: permit }
    }
}

impl AsyncRead for IdleTimeoutStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let read = match &mut self.stream {
            HttpStream::Plain(stream) => Pin::new(stream).poll_read(cx, buffer),
            HttpStream::Secure(stream) => Pin::new(stream).poll_read(cx, buffer),
        };
        if let Poll::Ready(outcome) = read {
            self.idle_timer = Box::pin(tokio::time::sleep(IDLE_MAX));
            return Poll::Ready(outcome);
        }
        while self.idle_timer.as_mut().poll(cx).is_ready() {
            if self.promised.load(Ordering::Relaxed) == 0 {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            self.idle_timer = Box::pin(tokio::time::sleep(IDLE_MAX));
        }
        Poll::Pending
    }
}

impl AsyncWrite for IdleTimeoutStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match &mut self.stream {
            HttpStream::Plain(stream) => Pin::new(stream).poll_write(cx, bytes),
            HttpStream::Secure(stream) => Pin::new(stream).poll_write(cx, bytes),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.stream {
            HttpStream::Plain(stream) => Pin::new(stream).poll_flush(cx),
            HttpStream::Secure(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.stream {
            HttpStream::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            HttpStream::Secure(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}
