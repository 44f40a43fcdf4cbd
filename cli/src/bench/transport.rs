//! The socket of a load's connection, with TLS or without.
//!
//! Must not know what is said on it.

use std::io::{self, ErrorKind, Read, Write};

use memring_client::Tls;
use memring_tls::Session;
use mio::net::TcpStream;

/// TLS with a server: the session, and what later ones need.
#[derive(Debug)]
pub(super) struct TlsState {
    pub(super) tls: Tls,
    pub(super) server: String,
    pub(super) session: Session,
}

/// See the top of the file.
#[derive(Debug)]
pub(super) struct LoadTransport {
    pub(super) stream: TcpStream,
    /// A session of its own for each socket.
    pub(super) security: Option<Box<TlsState>>,
}

impl TlsState {
    /// For another socket to the same server.
    pub(super) fn renew(&mut self) -> io::Result<()> {
        self.session = self.tls.session(&self.server).map_err(io::Error::other)?;
        Ok(())
    }
}

impl LoadTransport {
    /// Goes on with the handshake: whether it is over.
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

    /// Takes what it can at once.
    pub(super) fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.security {
            None => self.stream.write(bytes),
            Some(security) => security.session.write_to(bytes, |sealed| (&self.stream).write(sealed)),
        }
    }

    /// Sends what it took and could not send then.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        match &mut self.security {
            None => Ok(()),
            Some(security) => security.session.flush_to(|sealed| (&self.stream).write(sealed)),
        }
    }

    /// Reads what has come, and whether more may be there.
    pub(super) fn read(&mut self, buffer: &mut [u8]) -> io::Result<(usize, bool)> {
        match &mut self.security {
            // A short read has taken all there was (epoll(7), "Questions and answers", 9).
            None => self.stream.read(buffer).map(|count| (count, count == buffer.len())),
            Some(security) => {
                let (receive, send) =
                    (|sealed: &mut [u8]| (&self.stream).read(sealed), |sealed: &[u8]| (&self.stream).write(sealed));
                security.session.read_from(buffer, receive, send).map(|count| (count, true))
            }
        }
    }
}
