//! Writes replies to the socket. With TLS, replies are split into records as their requests were.

use std::io;

use memring_engine::now::Now;

use super::input::Input;
use super::replies::Replies;
use super::{Connection, Stall};
use crate::net::reactor::Socket;

/// The most bytes that a connection sends in one time slice, so that a fast reader of a large value cannot monopolise
/// the thread.
const SLICE_BYTES: usize = 128 * 1024;

impl Connection {
    /// Runs the commands that the last read has delivered.
    #[inline(always)]
    pub(super) fn advance_received(&mut self, now: Now, input: &mut Input) -> io::Result<Stall> {
        let stall = self.advance(now, input);
        if self.socket.is_tls() { self.advance_records(now, input, stall) } else { Ok(stall) }
    }

    /// Ends the replies to one TLS record, and continues with the other records of the same read, so that all replies
    /// are sent in one write.
    #[inline(never)]
    fn advance_records(&mut self, now: Now, input: &mut Input, mut stall: Stall) -> io::Result<Stall> {
        let mut is_batching = false;
        let mut read = Ok(());
        while stall == Stall::Input && read.is_ok() {
            self.mailbox.replies.borrow_mut().end_record();
            // A large data block is read from the socket, and so must yield to other clients.
            if self.closing || input.has_block() || !self.socket.has_decrypted() {
                break;
            }
            self.thread.start_batch();
            is_batching = true;
            read = self.read(input);
            stall = self.advance(now, input);
        }
        if is_batching {
            self.thread.flush_batch(now);
        }
        read.map(|()| stall)
    }

    /// Sends as much as the socket and the time slice allow. Returns how many bytes are still unsent.
    pub(super) fn flush(&mut self, now: Now) -> io::Result<usize> {
        let mut replies = self.mailbox.replies.borrow_mut();
        let mut sent = 0;
        while replies.unsent() > 0 && sent < SLICE_BYTES {
            if self.socket.is_tls() {
                let Some(count) = send_records(&mut self.socket, &mut replies)? else { break };
                sent += count;
                continue;
            }
            let written = if replies.is_contiguous() {
                self.socket.write(replies.output())?
            } else {
                self.socket.write_vectored(&replies.slices(SLICE_BYTES - sent))?
            };
            let Some(count) = written else { break };
            replies.sent(count);
            sent += count;
        }
        let unsent = replies.unsent();
        drop(replies);
        self.record_written(now, sent, unsent);
        Ok(unsent)
    }

    /// Writes once although the socket is not reported writable, and returns whether it accepted anything. The kernel
    /// reports that only when much of the buffer is free, which takes long with a slow reader.
    pub(super) fn try_write(&mut self, now: Now) -> io::Result<bool> {
        let mut replies = self.mailbox.replies.borrow_mut();
        let sent = if self.socket.is_tls() {
            send_records(&mut self.socket, &mut replies)?
        } else {
            self.socket.write(replies.next_piece())?.inspect(|count| replies.sent(*count))
        };
        let sent = sent.unwrap_or(0);
        let unsent = replies.unsent();
        drop(replies);
        self.record_written(now, sent, unsent);
        Ok(sent > 0)
    }

    /// Updates the byte counts and the time of the last progress after a write.
    fn record_written(&mut self, now: Now, sent: usize, unsent: usize) {
        self.thread.handler.traffic.count_written(sent);
        self.unsent_share.set(unsent);
        if unsent == 0 {
            self.last_write = None;
        } else if sent > 0 || self.last_write.is_none() {
            self.last_write = Some(now.mono);
        }
    }
}

/// Writes once over TLS. Returns `None` if the socket would block.
#[inline(never)]
fn send_records(socket: &mut Socket, replies: &mut Replies) -> io::Result<Option<usize>> {
    let written = socket.write_records(&replies.slices(SLICE_BYTES), replies.record_cuts())?;
    Ok(written.inspect(|count| replies.sent_records(*count)))
}
