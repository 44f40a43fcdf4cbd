//! A connection that watches: it takes no commands any more, and gets a line for each event.
//!
//! Must not know what the events are, or how lines are written (`watch`).

use std::io;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use memring_engine::now::{Mono, Now};
use memring_protocol::text::{ErrorReply, WatchKinds};

use super::{Connection, Mode, Stall};
use crate::reactor::{ReadResult, Schedule};
use crate::registry::ConnectionState;
use crate::watch::WatchHandle;

/// How often it is looked whether a client that has ended its side is still there to listen.
const HALF_CLOSED_POLL: Duration = Duration::from_secs(1);

/// What a watcher says is read and dropped in pieces of this size.
const IGNORED_BYTES: usize = 4 * 1024;

/// Writes of one turn.
const SLICE_WRITES_MAX: usize = 16;

/// What a connection that watches has.
pub(super) struct WatchStream {
    subscription: WatchHandle,
    /// Lines that the socket has not taken yet.
    lines: BytesMut,
    /// For a client that has ended its side: when it is looked at again.
    next_check: Option<Mono>,
}

impl Connection {
    /// `watch`: begins once all earlier replies are sent, unless the client has not waited for those.
    pub(super) fn start_watch(&mut self, kinds: WatchKinds) -> Result<(), Stall> {
        let enabled = self.thread.handler.context.shared.settings().watch_enabled;
        let refusal = match () {
            () if !enabled => ErrorReply::WatchDisabled,
            () if self.pipelined => ErrorReply::PipelinedWatch,
            () if !self.mailbox.replies.borrow().is_idle() => return Err(Stall::InFlight),
            () => {
                self.mode = Mode::Watching(kinds);
                return Ok(());
            }
        };
        self.mailbox.replies.borrow_mut().reject(refusal);
        Ok(())
    }

    /// Begins to watch, unless there are too many watchers: then the client is told, and may say something else.
    pub(super) fn subscribe(&mut self, now: Now, kinds: WatchKinds) -> io::Result<Schedule> {
        let Some(subscription) = self.thread.handler.context.watchers.register(kinds, self.mailbox.waker.remote())
        else {
            self.mode = Mode::Commands;
            self.mailbox.replies.borrow_mut().reject(ErrorReply::TooManyWatchers);
            return Ok(Schedule::Yield);
        };
        self.entry().set_state(ConnectionState::Watch);
        self.watch = Some(Box::new(WatchStream { subscription, lines: BytesMut::new(), next_check: None }));
        self.poll_watch(now)
    }

    /// Watches until the client goes or the node stops: one that only ends its side, as `printf 'watch\n' | nc` does, still
    /// listens.
    pub(super) fn poll_watch(&mut self, now: Now) -> io::Result<Schedule> {
        let Some(mut stream) = self.watch.take() else { return Ok(Schedule::Done) };
        let has_more = self.send_lines(&mut stream)?;
        let is_over = match stream.next_check {
            None => {
                if self.socket.is_readable() && !self.ignore_input()? {
                    stream.subscription.mark_half_closed();
                    stream.next_check = Some(now.mono.after(HALF_CLOSED_POLL));
                }
                false
            }
            Some(until) if now.mono < until => false,
            Some(_) => {
                stream.next_check = Some(now.mono.after(HALF_CLOSED_POLL));
                stream.subscription.is_evicted() || self.socket.is_disconnected()
            }
        };
        // What was told up to the stop is sent, as far as the socket takes it.
        if is_over || self.mailbox.is_stopping() {
            (self.mode, self.closing) = (Mode::Commands, true);
            return self.close(now);
        }
        let (deadline, is_open) = (stream.next_check, stream.next_check.is_none());
        self.watch = Some(stream);
        let has_more = has_more || is_open && self.socket.is_readable();
        Ok(if has_more { Schedule::Yield } else { Schedule::Wait(deadline) })
    }

    /// Sends as much as the socket takes now, and one turn may; whether there is more for the next one.
    fn send_lines(&mut self, stream: &mut WatchStream) -> io::Result<bool> {
        for _ in 0..SLICE_WRITES_MAX {
            stream.subscription.take(&mut stream.lines);
            if stream.lines.is_empty() {
                return Ok(false);
            }
            let Some(count) = self.socket.write(&stream.lines)? else { return Ok(false) };
            self.thread.handler.traffic.count_written(count);
            stream.lines.advance(count);
        }
        Ok(true)
    }

    /// Drops what the client says; false if it will say no more.
    fn ignore_input(&mut self) -> io::Result<bool> {
        match self.socket.read(&mut [0; IGNORED_BYTES])? {
            ReadResult::Bytes(count) => self.thread.handler.traffic.count_read(count),
            ReadResult::WouldBlock => {}
            ReadResult::Eof => return Ok(false),
        }
        Ok(true)
    }
}
