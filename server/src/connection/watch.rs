//! Serves the `watch` command: the connection accepts no more commands, and gets a line for each event.

use std::io;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use memring_engine::now::{Mono, Now};
use memring_protocol::text::{ErrorReply, WatchKinds};

use super::{Connection, Mode, Stall};
use crate::limits::registry::ConnectionState;
use crate::net::reactor::{ReadResult, Schedule};
use crate::telemetry::watch::WatchHandle;

/// How often a watcher that has closed its sending side is checked for still being connected.
const HALF_CLOSED_POLL: Duration = Duration::from_secs(1);

/// A watcher's input is read and discarded in pieces of this size.
const IGNORED_BYTES: usize = 4 * 1024;

/// The most writes in one time slice.
const SLICE_WRITES_MAX: usize = 16;

/// The state of a connection that watches.
pub(super) struct WatchStream {
    subscription: WatchHandle,
    /// Lines that the socket has not accepted yet.
    lines: BytesMut,
    /// When to check the connection again, if the client has closed its sending side.
    next_check: Option<Mono>,
}

impl Connection {
    /// Handles `watch`, which starts once all earlier replies are sent. It is refused if it was pipelined behind other
    /// commands.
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

    /// Subscribes to events. If there are too many watchers, queues an error and returns to serving commands.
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

    /// Sends events until the client disconnects or the node stops. A client that only closes its sending side, as
    /// `printf 'watch\n' | nc` does, keeps receiving.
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
        // The events up to the stop have been sent, as far as the socket accepted them.
        if is_over || self.mailbox.is_stopping() {
            (self.mode, self.closing) = (Mode::Commands, true);
            return self.close(now);
        }
        let (deadline, is_open) = (stream.next_check, stream.next_check.is_none());
        self.watch = Some(stream);
        let has_more = has_more || is_open && self.socket.is_readable();
        Ok(if has_more { Schedule::Yield } else { Schedule::Wait(deadline) })
    }

    /// Sends as many lines as the socket and the time slice allow. Returns whether the time slice ran out first.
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

    /// Discards input. Returns false at its end.
    fn ignore_input(&mut self) -> io::Result<bool> {
        match self.socket.read(&mut [0; IGNORED_BYTES])? {
            ReadResult::Bytes(count) => self.thread.handler.traffic.count_read(count),
            ReadResult::WouldBlock => {}
            ReadResult::Eof => return Ok(false),
        }
        Ok(true)
    }
}
