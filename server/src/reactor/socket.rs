//! A socket that never waits, and what is known of whether it would have to.
//!
//! The system tells a change once (edge-triggered). So a socket counts as ready until a call has shown that it is not.
//! Must not know what the bytes mean.

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::rc::Rc;

use memring_tls::Session;
use memring_uring::WriteResult;
use mio::event::Event;
use socket2::SockRef;

use super::registration::Registration;
use super::tls::{TlsBuffers, TlsLayer};

/// What a socket is ready for, as far as is known.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Readiness(u8);

impl Readiness {
    pub(crate) const NOTHING: Self = Self(0);
    pub(super) const READ: Self = Self(1);
    pub(super) const WRITE: Self = Self(2);
    /// The other side sends no more: stays until that was read.
    const READ_CLOSED: Self = Self(4);
    /// The other side takes no more.
    const WRITE_CLOSED: Self = Self(8);
    /// TLS has opened more than was read.
    const DECRYPTED: Self = Self(16);

    pub(super) fn of(event: &Event) -> Self {
        let flag = |is: bool, flag: Self| if is { flag.0 } else { 0 };
        Self(
            flag(event.is_readable() || event.is_error(), Self::READ)
                | flag(event.is_writable() || event.is_error(), Self::WRITE)
                | flag(event.is_read_closed(), Self::READ_CLOSED)
                | flag(event.is_write_closed(), Self::WRITE_CLOSED),
        )
    }

    fn has(self, some: Self) -> bool {
        self.0 & some.0 != 0
    }

    fn with(self, more: Self) -> Self {
        Self(self.0 | more.0)
    }

    fn without(self, less: Self) -> Self {
        Self(self.0 & !less.0)
    }
}

/// What a read brought.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReadResult {
    Bytes(usize),
    /// Nothing is there now.
    WouldBlock,
    /// The other side will send no more.
    Eof,
}

/// A connection of either kind, which does not block. Not mio's types: through those, a large value's memory is cleared before each
/// read, and read in small pieces.
#[derive(Debug)]
pub(crate) enum RawStream {
    Tcp(TcpStream),
    Unix(UnixStream),
}

impl RawStream {
    /// Sends as much of this as the socket takes at once.
    #[inline(always)]
    pub(crate) fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Tcp(stream) => stream.write(bytes),
            Self::Unix(stream) => stream.write(bytes),
        }
    }
}

/// See the top of the file.
pub(crate) struct Socket {
    /// If io_uring works for it. Given up before the socket is closed.
    registration: Option<Registration>,
    stream: RawStream,
    ready: Readiness,
    /// If it is secure: taken out while the plain socket below works for it.
    pub(super) tls: Option<Box<TlsLayer>>,
}

impl Socket {
    /// One that is ready for anything, as far as is known.
    pub(crate) fn new(stream: RawStream) -> Self {
        Self { registration: None, stream, ready: Readiness::WRITE, tls: None }
    }

    /// One that a ring works for.
    pub(super) fn registered(registration: Registration, stream: RawStream) -> Self {
        Self { registration: Some(registration), ..Self::new(stream) }
    }

    /// The same with TLS over it.
    pub(crate) fn with_tls(mut self, session: Session, scratch: &Rc<TlsBuffers>) -> Self {
        if session.has_plaintext() {
            // Its first words came with the end of its handshake.
            self.ready = self.ready.with(Readiness::DECRYPTED);
        }
        self.tls = Some(Box::new(TlsLayer::new(session, scratch)));
        self
    }

    /// What TLS knows of the other side, if it is there.
    pub(crate) fn session(&self) -> Option<&Session> {
        self.tls.as_ref().map(|tls| tls.session())
    }

    #[cold]
    #[inline(never)]
    fn read_tls(&mut self, buffer: &mut [u8]) -> io::Result<ReadResult> {
        self.run_tls(|tls, socket| tls.read(socket, buffer))
    }

    #[cold]
    #[inline(never)]
    fn write_tls(&mut self, bytes: &[u8]) -> io::Result<Option<usize>> {
        self.run_tls(|tls, socket| tls.write(socket, bytes))
    }

    /// Sends what TLS has left; whoever reads or writes next hears of an error.
    #[cold]
    #[inline(never)]
    fn flush_tls(&mut self) {
        let _ = self.run_tls(TlsLayer::flush);
    }

    /// Lets TLS work on the plain socket.
    fn run_tls<T>(&mut self, work: impl FnOnce(&mut TlsLayer, &mut Self) -> io::Result<T>) -> io::Result<T> {
        let Some(mut tls) = self.tls.take() else { return Err(ErrorKind::NotConnected.into()) };
        let done = work(&mut tls, self);
        let has_more = tls.session().has_plaintext();
        self.ready =
            if has_more { self.ready.with(Readiness::DECRYPTED) } else { self.ready.without(Readiness::DECRYPTED) };
        self.tls = Some(tls);
        done
    }

    /// Whether bytes can be exchanged: the handshake of TLS, if there is one, is over. If not, the socket becomes readable when
    /// it goes on.
    pub(crate) fn is_established(&mut self) -> io::Result<bool> {
        if self.tls.is_some()
            && self.run_tls(|tls, socket| tls.flush(socket).and_then(|_| tls.read(socket, &mut [])))? == ReadResult::Eof
        {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        Ok(self.session().is_none_or(Session::is_established))
    }

    /// The system has told this.
    pub(crate) fn add_readiness(&mut self, ready: Readiness) {
        self.ready = self.ready.with(ready);
        if self.tls.is_some() {
            self.flush_tls();
        }
    }

    /// Whether a read may bring something.
    pub(crate) fn is_readable(&self) -> bool {
        self.ready.has(Readiness::READ.with(Readiness::READ_CLOSED).with(Readiness::DECRYPTED))
    }

    pub(crate) fn is_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Whether TLS has decrypted more than was read.
    pub(crate) fn has_decrypted(&self) -> bool {
        self.ready.has(Readiness::DECRYPTED)
    }

    /// Whether a write may take something.
    pub(crate) fn is_writable(&self) -> bool {
        self.ready.has(Readiness::WRITE)
    }

    /// Whether the other side takes nothing any more, as far as is known: TCP learns it from the answer to what is sent.
    pub(crate) fn is_disconnected(&self) -> bool {
        self.ready.has(Readiness::WRITE_CLOSED) || self.registration.as_ref().is_some_and(Registration::is_broken)
    }

    /// Reads once into a buffer that is not empty.
    #[inline(always)]
    pub(crate) fn read(&mut self, buffer: &mut [u8]) -> io::Result<ReadResult> {
        debug_assert!(!buffer.is_empty());
        if self.tls.is_some() {
            return self.read_tls(buffer);
        }
        if let Some(registration) = &self.registration {
            let (read, has_more) = registration.read(buffer)?;
            if !has_more {
                self.ready = self.ready.without(Readiness::READ);
            }
            return Ok(read.map_or(ReadResult::WouldBlock, |count| {
                if count > 0 { ReadResult::Bytes(count) } else { ReadResult::Eof }
            }));
        }
        let read = match &mut self.stream {
            RawStream::Tcp(stream) => stream.read(buffer),
            RawStream::Unix(stream) => stream.read(buffer),
        };
        match read {
            Ok(0) => Ok(ReadResult::Eof),
            Ok(count) => {
                if count < buffer.len() {
                    // It is empty now: saves the call that would only say so.
                    self.ready = self.ready.without(Readiness::READ);
                }
                Ok(ReadResult::Bytes(count))
            }
            Err(error) => self.on_read_error(error),
        }
    }

    /// Reads at most so much, behind what is in `buffer`, which has room for it.
    pub(crate) fn read_append(&mut self, buffer: &mut Vec<u8>, max: usize) -> io::Result<ReadResult> {
        if self.tls.is_some() {
            return self.run_tls(|tls, socket| tls.read_append(socket, buffer, max));
        }
        if let Some(registration) = &self.registration {
            match registration.take_rest(buffer, max) {
                Some(0) => {}
                Some(count) => return Ok(ReadResult::Bytes(count)),
                None => return self.on_read_error(ErrorKind::WouldBlock.into()),
            }
        }
        let before = buffer.len();
        let read = match &mut self.stream {
            RawStream::Tcp(stream) => stream.take(max as u64).read_to_end(buffer),
            RawStream::Unix(stream) => stream.take(max as u64).read_to_end(buffer),
        };
        let count = buffer.len() - before;
        match read {
            Err(error) => {
                if error.kind() == ErrorKind::WouldBlock {
                    self.registration.iter().for_each(Registration::await_readable);
                }
                match self.on_read_error(error)? {
                    // What was read before the error is there.
                    ReadResult::WouldBlock if count > 0 => Ok(ReadResult::Bytes(count)),
                    nothing => Ok(nothing),
                }
            }
            Ok(_) if count == 0 => Ok(ReadResult::Eof),
            Ok(_) => Ok(ReadResult::Bytes(count)),
        }
    }

    fn on_read_error(&mut self, error: io::Error) -> io::Result<ReadResult> {
        match error.kind() {
            ErrorKind::WouldBlock => {
                self.ready = self.ready.without(Readiness::READ.with(Readiness::READ_CLOSED));
                Ok(ReadResult::WouldBlock)
            }
            ErrorKind::Interrupted => Ok(ReadResult::WouldBlock),
            _ => Err(error),
        }
    }

    /// Writes once; `None` if the socket takes nothing now.
    #[inline(always)]
    pub(crate) fn write(&mut self, bytes: &[u8]) -> io::Result<Option<usize>> {
        if self.tls.is_some() {
            return self.write_tls(bytes);
        }
        match self.registration.as_ref().map(|registration| registration.write(bytes)) {
            Some(WriteResult::Queued) => return Ok(Some(bytes.len())),
            Some(WriteResult::Busy) => return Ok(self.would_block()),
            Some(WriteResult::Declined) | None => {}
        }
        self.write_with(|stream| stream.write(bytes))
    }

    /// The same of several pieces.
    pub(crate) fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<Option<usize>> {
        if self.tls.is_some() {
            return self.write_records(parts, std::iter::empty());
        }
        if !self.is_flushed() {
            return Ok(self.would_block());
        }
        self.write_with(|stream| match stream {
            RawStream::Tcp(stream) => stream.write_vectored(parts),
            RawStream::Unix(stream) => stream.write_vectored(parts),
        })
    }

    /// The same on a secure socket, with a new TLS record at each of these ascending offsets.
    pub(crate) fn write_records(
        &mut self,
        parts: &[IoSlice<'_>],
        cuts: impl Iterator<Item = usize>,
    ) -> io::Result<Option<usize>> {
        self.run_tls(|tls, socket| tls.write_records(socket, parts, cuts))
    }

    fn write_with(&mut self, mut write: impl FnMut(&mut RawStream) -> io::Result<usize>) -> io::Result<Option<usize>> {
        loop {
            match write(&mut self.stream) {
                Ok(count) => return Ok(Some(count)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.registration.iter().for_each(Registration::await_writable);
                    return Ok(self.would_block());
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }

    fn would_block(&mut self) -> Option<usize> {
        self.ready = self.ready.without(Readiness::WRITE);
        None
    }

    /// Whether the system has all that was written. If not, the socket becomes writable when it does.
    pub(crate) fn is_flushed(&self) -> bool {
        self.registration.as_ref().is_none_or(Registration::is_flushed)
            && self.session().is_none_or(|tls| tls.outgoing().is_empty())
    }

    /// Drops what has come, up to so many bytes, on a connection that nobody reads any more.
    pub(crate) fn drain(&mut self, max: usize) {
        let mut dropped = vec![0; max];
        // Whatever a ring still receives is dropped too.
        let _ = match &mut self.stream {
            RawStream::Tcp(stream) => stream.read(&mut dropped),
            RawStream::Unix(stream) => stream.read(&mut dropped),
        };
    }

    /// The last bytes were written: TLS says so too, before the socket [ends](Self::end_writing).
    pub(crate) fn close_tls(&mut self) -> io::Result<()> {
        if self.tls.is_some() { self.run_tls(TlsLayer::close) } else { Ok(()) }
    }

    /// Tells the other side that no more will be sent.
    pub(crate) fn shutdown_write(&self) -> io::Result<()> {
        self.options().shutdown(Shutdown::Write)
    }

    /// The connection is there: it can be read from now on.
    pub(crate) fn begin(&self) {
        self.registration.iter().for_each(Registration::begin);
    }

    /// Whether a connection that was begun is there; if not, the socket becomes writable when it is. An error if it will not be.
    pub(crate) fn is_connected(&self) -> io::Result<bool> {
        let is_connected = self.has_peer()?;
        if is_connected {
            self.begin();
        } else {
            self.registration.iter().for_each(Registration::await_writable);
        }
        Ok(is_connected)
    }

    fn has_peer(&self) -> io::Result<bool> {
        let RawStream::Tcp(stream) = &self.stream else { return Ok(true) };
        if let Some(error) = stream.take_error()? {
            return Err(error);
        }
        match stream.peer_addr() {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == ErrorKind::NotConnected => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// For options of the system.
    pub(crate) fn options(&self) -> SockRef<'_> {
        SockRef::from(&self.stream)
    }
}

impl AsFd for RawStream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            Self::Tcp(stream) => stream.as_fd(),
            Self::Unix(stream) => stream.as_fd(),
        }
    }
}
