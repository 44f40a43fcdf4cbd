//! A session over a socket that never waits: it sends and receives what goes at once.
//!
//! What is sealed has room for no longer than a call, so connections at rest keep none. Must not know which socket that is.

use std::cell::RefCell;
use std::io;

use crate::session::{CIPHERTEXT_BYTES_MAX, PLAIN_BYTES_MAX, Session};

thread_local! {
    static CIPHERTEXT: RefCell<Vec<u8>> = RefCell::new(vec![0; CIPHERTEXT_BYTES_MAX]);
}

impl Session {
    /// Takes some of these bytes, and sends what the socket takes of them. The rest leaves first the next time, or when it is
    /// [flushed](Self::flush_to).
    pub fn write_to(&mut self, plain: &[u8], mut send: impl FnMut(&[u8]) -> io::Result<usize>) -> io::Result<usize> {
        let plain = &plain[..plain.len().min(PLAIN_BYTES_MAX)];
        loop {
            self.flush_to(&mut send)?;
            let is_taken = CIPHERTEXT.with_borrow_mut(|ciphertext| -> io::Result<bool> {
                let Some(count) = self.encrypt(plain, ciphertext)? else {
                    // Something of TLS's own comes first. During a handshake, nobody is asked for more.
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

    /// Sends what is [to be sent](Self::outgoing).
    pub fn flush_to(&mut self, mut send: impl FnMut(&[u8]) -> io::Result<usize>) -> io::Result<()> {
        while !self.outgoing().is_empty() {
            match send(self.outgoing())? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                sent => self.sent(sent),
            }
        }
        Ok(())
    }

    /// Receives and opens what has come: 0 at the end. With no room at all, as during a handshake, it goes on until the socket
    /// has nothing more.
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
            // What does not leave now leaves with what is written next.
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
