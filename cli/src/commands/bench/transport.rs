//! The non-blocking socket of a load connection, in plaintext or with TLS.

use std::io::{self, ErrorKind, Read, Write};

use memring_client::Tls;
use memring_tls::Session;
use mio::net::TcpStream;

/// A TLS session, and the settings needed to start a new one after a reconnect.
#[derive(Debug)]
pub(super) struct TlsState {
    pub(super) tls: Tls,
    pub(super) server: String,
    pub(super) session: Session,
}

/// A socket with an optional TLS session.
#[derive(Debug)]
pub(super) struct LoadTransport {
    pub(super) stream: TcpStream,
    /// `None` for plaintext.
    pub(super) security: Option<Box<TlsState>>,
}

impl TlsState {
    /// Starts a new session with the same server.
    pub(super) fn renew(&mut self) -> io::Result<()> {
        self.session = self.tls.session(&self.server).map_err(io::Error::other)?;
        Ok(())
    }
}

impl LoadTransport {
    /// Advances the TLS handshake, and returns whether it is complete.
    pub(super) fn handshake(&mut self) -> io::Result<bool> {
        let Self { stream, security: Some(security) } = self else { return Ok(true) };
        let (stream, session) = (&*stream, &mut security.session);
        if session.is_established() {
            return Ok(true);
        }
        match session.flush_to(|sealed| (&*stream).write(sealed)) {
            Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(error),
            _ => {}
        }
        match session.read_from(&mut [], |sealed| (&*stream).read(sealed), |sealed| (&*stream).write(sealed)) {
            Ok(_) => Err(ErrorKind::UnexpectedEof.into()),
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(session.is_established()),
            Err(error) => Err(error),
        }
    }

    /// Writes as many bytes as possible without blocking.
    pub(super) fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.security {
            None => self.stream.write(bytes),
            Some(security) => security.session.write_to(bytes, |sealed| (&self.stream).write(sealed)),
        }
    }

    /// Sends the TLS records that earlier writes have left buffered.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        match &mut self.security {
            None => Ok(()),
            Some(security) => security.session.flush_to(|sealed| (&self.stream).write(sealed)),
        }
    }

    /// Reads available bytes. Returns their number, and whether more may be available.
    pub(super) fn read(&mut self, buffer: &mut [u8]) -> io::Result<(usize, bool)> {
        match &mut self.security {
            // A short read has drained the socket (epoll(7), "Questions and answers", 9).
            None => self.stream.read(buffer).map(|count| (count, count == buffer.len())),
            Some(security) => {
                let (receive, send) =
                    (|sealed: &mut [u8]| (&self.stream).read(sealed), |sealed: &[u8]| (&self.stream).write(sealed));
                security.session.read_from(buffer, receive, send).map(|count| (count, true))
            }
        }
    }
}
