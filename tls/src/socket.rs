//! Runs a session over a non-blocking socket, which is given as functions that send and receive.
//!
//! Ciphertext goes through a thread-local buffer, so idle connections hold none.

use std::cell::RefCell;
use std::io;

use crate::session::{CIPHERTEXT_BYTES_MAX, PLAIN_BYTES_MAX, Session};

thread_local! {
    static CIPHERTEXT: RefCell<Vec<u8>> = RefCell::new(vec![0; CIPHERTEXT_BYTES_MAX]);
}

impl Session {
    /// Encrypts a prefix of `plain`, sends as much as the socket accepts, and returns the length of that prefix. The
    /// remaining ciphertext is sent first on the next write or [flush](Self::flush_to).
    pub fn write_to(&mut self, plain: &[u8], mut send: impl FnMut(&[u8]) -> io::Result<usize>) -> io::Result<usize> {
        let plain = &plain[..plain.len().min(PLAIN_BYTES_MAX)];
        loop {
            self.flush_to(&mut send)?;
            let is_taken = CIPHERTEXT.with_borrow_mut(|ciphertext| -> io::Result<bool> {
                let Some(count) = self.encrypt(plain, ciphertext)? else {
                    // TLS's own messages must go first. If there are none, the handshake waits for the other side.
                    return if self.outgoing().is_empty() { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(false) };
                };
                let sent = match send(&ciphertext[..count]) {
                    Err(error) if is_retryable(&error) => 0,
                    sent => sent?,
                };
                self.send_later(&ciphertext[sent..count]);
                Ok(true)
            })?;
            if is_taken {
                return Ok(plain.len());
            }
        }
    }

    /// Sends all of [`Self::outgoing`].
    pub fn flush_to(&mut self, mut send: impl FnMut(&[u8]) -> io::Result<usize>) -> io::Result<()> {
        while !self.outgoing().is_empty() {
            match send(self.outgoing())? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                sent => self.sent(sent),
            }
        }
        Ok(())
    }

    /// Receives and decrypts into `buffer`, and returns 0 at the end of the stream. With an empty buffer, as during a
    /// handshake, it reads until the socket would block.
    pub fn read_from(
        &mut self,
        buffer: &mut [u8],
        mut receive: impl FnMut(&mut [u8]) -> io::Result<usize>,
        mut send: impl FnMut(&[u8]) -> io::Result<usize>,
    ) -> io::Result<usize> {
        loop {
            if self.has_plaintext() && !buffer.is_empty() {
                return Ok(self.take(buffer));
            }
            if self.is_peer_closed() {
                return Ok(0);
            }
            let decrypted = CIPHERTEXT.with_borrow_mut(|ciphertext| match receive(ciphertext)? {
                0 => Ok(None),
                count => io::Result::Ok(Some(self.decrypt(&mut ciphertext[..count], buffer))),
            })?;
            let Some(decrypted) = decrypted else { return Ok(0) };
            // Whatever cannot be sent now goes out with the next write.
            let _ = self.flush_to(&mut send);
            match decrypted? {
                0 => {}
                decrypted => return Ok(decrypted),
            }
        }
    }
}

fn is_retryable(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted)
}
