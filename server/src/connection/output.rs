//! Writes replies to the socket. With TLS, replies are split into records as their requests were.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use memring_cluster::now::Mono;

use super::replies::Replies;
use crate::limits::backlog::{Backlog, BacklogShare};
use crate::limits::connections::Traffic;
use crate::net::reactor::Socket;

/// The most bytes that a connection sends in one time slice, so that a fast reader of a large value cannot monopolise
/// the thread.
const SLICE_BYTES: usize = 512 * 1024;

pub(super) struct Output {
    /// When the client last accepted bytes, while some are unsent.
    last_write: Option<Mono>,
    /// This connection's share of the unsent bytes of all clients.
    unsent_share: BacklogShare,
}

impl Output {
    pub(super) fn new(backlog: &Arc<Backlog>) -> Self {
        Self { last_write: None, unsent_share: BacklogShare::new(backlog) }
    }

    /// Whether bytes are unsent and the client has accepted none for `duration`.
    pub(super) fn is_stalled_for(&self, now: Mono, duration: Duration) -> bool {
        self.last_write.is_some_and(|at| now.since(at) >= duration)
    }

    /// Sends as much as the socket and the time slice allow. Returns how many bytes are still unsent.
    #[inline]
    pub(super) fn flush(
        &mut self,
        now: Mono,
        socket: &mut Socket,
        replies: &mut Replies,
        traffic: &Traffic,
    ) -> io::Result<usize> {
        let mut sent = 0;
        while replies.unsent() > 0 && sent < SLICE_BYTES {
            if socket.is_tls() {
                let Some(count) = send_records(socket, replies)? else { break };
                sent += count;
                continue;
            }
            let written = if replies.is_contiguous() {
                socket.write(replies.output())?
            } else {
                socket.write_vectored(&replies.slices(SLICE_BYTES - sent))?
            };
            let Some(count) = written else { break };
            replies.sent(count);
            sent += count;
        }
        self.record_written(now, sent, replies, traffic);
        Ok(replies.unsent())
    }

    /// Writes once although the socket is not reported writable, and returns whether it accepted anything. The kernel
    /// reports that only when much of the buffer is free, which takes long with a slow reader.
    pub(super) fn try_write(
        &mut self,
        now: Mono,
        socket: &mut Socket,
        replies: &mut Replies,
        traffic: &Traffic,
    ) -> io::Result<bool> {
        let sent = if socket.is_tls() {
            send_records(socket, replies)?
        } else {
            socket.write(replies.next_piece())?.inspect(|count| replies.sent(*count))
        };
        let sent = sent.unwrap_or(0);
        self.record_written(now, sent, replies, traffic);
        Ok(sent > 0)
    }

    /// Updates the byte counts and the time of the last progress after a write.
    fn record_written(&mut self, now: Mono, sent: usize, replies: &Replies, traffic: &Traffic) {
        traffic.count_written(sent);
        if replies.unsent() == 0 {
            self.unsent_share.set(0);
            self.last_write = None;
            return;
        }

        self.unsent_share.set(replies.allocated_bytes());
        if sent > 0 || self.last_write.is_none() {
            self.last_write = Some(now);
        }
    }
}

/// Writes once over TLS. Returns `None` if the socket would block.
#[inline(never)]
fn send_records(socket: &mut Socket, replies: &mut Replies) -> io::Result<Option<usize>> {
    let written = socket.write_records(&replies.slices(SLICE_BYTES), replies.record_cuts())?;
    Ok(written.inspect(|count| replies.sent_records(*count)))
}
