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
use super::tls::{Scratch, Sealed};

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
    const GONE: Self = Self(8);
    /// TLS has opened more than was read.
    const OPENED: Self = Self(16);

    pub(super) fn of(event: &Event) -> Self {
        let flag = |is: bool, flag: Self| if is { flag.0 } else { 0 };
        Self(
            flag(event.is_readable() || event.is_error(), Self::READ)
                | flag(event.is_writable() || event.is_error(), Self::WRITE)
                | flag(event.is_read_closed(), Self::READ_CLOSED)
                | flag(event.is_write_closed(), Self::GONE),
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
pub(crate) enum Arrived {
    Bytes(usize),
    /// Nothing is there now.
    WouldBlock,
    /// The other side will send no more.
    Eof,
}

/// A connection of either kind, which does not block. Not mio's types: through those, a large value's memory is cleared before each
/// read, and read in small pieces.
#[derive(Debug)]
pub(crate) enum Stream {
    Tcp(TcpStream),
    Unix(UnixStream),
}

impl Stream {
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
    stream: Stream,
    ready: Readiness,
    /// If it is secure: taken out while the plain socket below works for it.
    pub(super) tls: Option<Box<Sealed>>,
}

impl Socket {
    /// One that is ready for anything, as far as is known.
    pub(crate) fn new(stream: Stream) -> Self {
        Self { registration: None, stream, ready: Readiness::WRITE, tls: None }
    }

    /// One that a ring works for.
    pub(super) fn registered(registration: Registration, stream: Stream) -> Self {
        Self { registration: Some(registration), ..Self::new(stream) }
    }

    /// The same with TLS over it.
    pub(crate) fn secured(mut self, session: Session, scratch: &Rc<Scratch>) -> Self {
        if session.has_plaintext() {
            // Its first words came with the end of its handshake.
            self.ready = self.ready.with(Readiness::OPENED);
        }
        self.tls = Some(Box::new(Sealed::new(session, scratch)));
        self
    }

    /// What TLS knows of the other side, if it is there.
    pub(crate) fn session(&self) -> Option<&Session> {
        self.tls.as_ref().map(|tls| tls.session())
    }

    #[cold]
    #[inline(never)]
    fn read_by_tls(&mut self, buffer: &mut [u8]) -> io::Result<Arrived> {
        self.by_tls(|tls, socket| tls.read(socket, buffer))
    }

    #[cold]
    #[inline(never)]
    fn write_by_tls(&mut self, bytes: &[u8]) -> io::Result<Option<usize>> {
        self.by_tls(|tls, socket| tls.write(socket, bytes))
    }

    /// Sends what TLS has left; whoever reads or writes next hears of an error.
    #[cold]
    #[inline(never)]
    fn flush_tls(&mut self) {
        let _ = self.by_tls(Sealed::flush);
    }

    /// Lets TLS work on the plain socket.
    fn by_tls<T>(&mut self, work: impl FnOnce(&mut Sealed, &mut Self) -> io::Result<T>) -> io::Result<T> {
        let Some(mut tls) = self.tls.take() else { return Err(ErrorKind::NotConnected.into()) };
        let done = work(&mut tls, self);
        let has_more = tls.session().has_plaintext();
        self.ready = if has_more { self.ready.with(Readiness::OPENED) } else { self.ready.without(Readiness::OPENED) };
        self.tls = Some(tls);
        done
    }

    /// Whether bytes can be exchanged: the handshake of TLS, if there is one, is over. If not, the socket becomes readable when
    /// it goes on.
    pub(crate) fn is_established(&mut self) -> io::Result<bool> {
        if self.tls.is_some()
            && self.by_tls(|tls, socket| tls.flush(socket).and_then(|_| tls.read(socket, &mut [])))? == Arrived::Eof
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
        self.ready.has(Readiness::READ.with(Readiness::READ_CLOSED).with(Readiness::OPENED))
    }

    pub(crate) fn is_secure(&self) -> bool {
        self.tls.is_some()
    }

    /// Whether TLS has decrypted more than was read.
    pub(crate) fn has_decrypted(&self) -> bool {
        self.ready.has(Readiness::OPENED)
    }

    /// Whether a write may take something.
    pub(crate) fn is_writable(&self) -> bool {
        self.ready.has(Readiness::WRITE)
    }

    /// Whether the other side takes nothing any more, as far as is known: TCP learns it from the answer to what is sent.
    pub(crate) fn is_disconnected(&self) -> bool {
        self.ready.has(Readiness::GONE) || self.registration.as_ref().is_some_and(Registration::is_broken)
    }

    /// Reads once into a buffer that is not empty.
    #[inline(always)]
    pub(crate) fn read(&mut self, buffer: &mut [u8]) -> io::Result<Arrived> {
        debug_assert!(!buffer.is_empty());
        if self.tls.is_some() {
            return self.read_by_tls(buffer);
        }
        if let Some(registration) = &self.registration {
            let (read, has_more) = registration.read(buffer)?;
            if !has_more {
                self.ready = self.ready.without(Readiness::READ);
            }
            return Ok(
                read.map_or(Arrived::WouldBlock, |count| if count > 0 { Arrived::Bytes(count) } else { Arrived::Eof })
            );
        }
        let read = match &mut self.stream {
            Stream::Tcp(stream) => stream.read(buffer),
            Stream::Unix(stream) => stream.read(buffer),
        };
        match read {
            Ok(0) => Ok(Arrived::Eof),
            Ok(count) => {
                if count < buffer.len() {
                    // It is empty now: saves the call that would only say so.
                    self.ready = self.ready.without(Readiness::READ);
                }
                Ok(Arrived::Bytes(count))
            }
            Err(error) => self.nothing_read(error),
        }
    }

    /// Reads at most so much, behind what is in `buffer`, which has room for it.
    pub(crate) fn read_behind(&mut self, buffer: &mut Vec<u8>, max: usize) -> io::Result<Arrived> {
        if self.tls.is_some() {
            return self.by_tls(|tls, socket| tls.read_behind(socket, buffer, max));
        }
        if let Some(registration) = &self.registration {
            match registration.take_rest(buffer, max) {
                Some(0) => {}
                Some(count) => return Ok(Arrived::Bytes(count)),
                None => return self.nothing_read(ErrorKind::WouldBlock.into()),
            }
        }
        let before = buffer.len();
        let read = match &mut self.stream {
            Stream::Tcp(stream) => stream.take(max as u64).read_to_end(buffer),
            Stream::Unix(stream) => stream.take(max as u64).read_to_end(buffer),
        };
        let count = buffer.len() - before;
        match read {
            Err(error) => {
                if error.kind() == ErrorKind::WouldBlock {
                    self.registration.iter().for_each(Registration::await_readable);
                }
                match self.nothing_read(error)? {
                    // What was read before the error is there.
                    Arrived::WouldBlock if count > 0 => Ok(Arrived::Bytes(count)),
                    nothing => Ok(nothing),
                }
            }
            Ok(_) if count == 0 => Ok(Arrived::Eof),
            Ok(_) => Ok(Arrived::Bytes(count)),
        }
    }

    fn nothing_read(&mut self, error: io::Error) -> io::Result<Arrived> {
        match error.kind() {
            ErrorKind::WouldBlock => {
                self.ready = self.ready.without(Readiness::READ.with(Readiness::READ_CLOSED));
                Ok(Arrived::WouldBlock)
            }
            ErrorKind::Interrupted => Ok(Arrived::WouldBlock),
            _ => Err(error),
        }
    }

    /// Writes once; `None` if the socket takes nothing now.
    #[inline(always)]
    pub(crate) fn write(&mut self, bytes: &[u8]) -> io::Result<Option<usize>> {
        if self.tls.is_some() {
            return self.write_by_tls(bytes);
        }
        match self.registration.as_ref().map(|registration| registration.write(bytes)) {
            Some(WriteResult::Queued) => return Ok(Some(bytes.len())),
            Some(WriteResult::Later) => return Ok(self.not_written()),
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
            return Ok(self.not_written());
        }
        self.write_with(|stream| match stream {
            Stream::Tcp(stream) => stream.write_vectored(parts),
            Stream::Unix(stream) => stream.write_vectored(parts),
        })
    }

    /// The same on a secure socket, with a new TLS record at each of these ascending offsets.
    pub(crate) fn write_records(
        &mut self,
        parts: &[IoSlice<'_>],
        cuts: impl Iterator<Item = usize>,
    ) -> io::Result<Option<usize>> {
        self.by_tls(|tls, socket| tls.write_records(socket, parts, cuts))
    }

    fn write_with(&mut self, mut write: impl FnMut(&mut Stream) -> io::Result<usize>) -> io::Result<Option<usize>> {
        loop {
            match write(&mut self.stream) {
                Ok(count) => return Ok(Some(count)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.registration.iter().for_each(Registration::await_writable);
                    return Ok(self.not_written());
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }

    fn not_written(&mut self) -> Option<usize> {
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
            Stream::Tcp(stream) => stream.read(&mut dropped),
            Stream::Unix(stream) => stream.read(&mut dropped),
        };
    }

    /// The last bytes were written: TLS says so too, before the socket [ends](Self::end_writing).
    pub(crate) fn conclude(&mut self) -> io::Result<()> {
        if self.tls.is_some() { self.by_tls(Sealed::close) } else { Ok(()) }
    }

    /// Tells the other side that no more will be sent.
    pub(crate) fn end_writing(&self) -> io::Result<()> {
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
        let Stream::Tcp(stream) = &self.stream else { return Ok(true) };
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

impl AsFd for Stream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            Self::Tcp(stream) => stream.as_fd(),
            Self::Unix(stream) => stream.as_fd(),
        }
    }
}
