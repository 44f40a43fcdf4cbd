//! A connection that watches: it takes no commands any more, and gets a line for each event.
//!
//! Must not know what the events are, or how lines are written (`watch`).

use std::io;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use memring_engine::now::{Mono, Now};
use memring_protocol::text::{ErrorReply, WatchKinds};

use super::{Connection, Mode, Stall};
use crate::reactor::{Arrived, Next};
use crate::registry::State;
use crate::watch::WatchHandle;

/// How often it is looked whether a client that has ended its side is still there to listen.
const LISTENS_POLL: Duration = Duration::from_secs(1);

/// What a watcher says is read and dropped in pieces of this size.
const IGNORED_BYTES: usize = 4 * 1024;

/// Writes of one turn.
const SLICE_WRITES_MAX: usize = 16;

/// What a connection that watches has.
pub(super) struct Listener {
    watching: WatchHandle,
    /// Lines that the socket has not taken yet.
    lines: BytesMut,
    /// For a client that has ended its side: when it is looked at again.
    silent_until: Option<Mono>,
}

impl Connection {
    /// `watch`: begins once all earlier replies are sent, unless the client has not waited for those.
    pub(super) fn start_watch(&mut self, kinds: WatchKinds) -> Result<(), Stall> {
        let enabled = self.thread.handler.context.shared.settings().watch_enabled;
        let refusal = match () {
            () if !enabled => ErrorReply::WatchDisabled,
            () if self.batched => ErrorReply::PipelinedWatch,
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
    pub(super) fn subscribe(&mut self, now: Now, kinds: WatchKinds) -> io::Result<Next> {
        let Some(watching) = self.thread.handler.context.watchers.register(kinds, self.mailbox.waker.remote()) else {
            self.mode = Mode::Commands;
            self.mailbox.replies.borrow_mut().reject(ErrorReply::TooManyWatchers);
            return Ok(Next::Yield);
        };
        self.entry().is_now(State::Watch);
        self.listener = Some(Box::new(Listener { watching, lines: BytesMut::new(), silent_until: None }));
        self.listen(now)
    }

    /// Watches until the client goes or the node stops: one that only ends its side, as `printf 'watch\n' | nc` does, still
    /// listens.
    pub(super) fn listen(&mut self, now: Now) -> io::Result<Next> {
        let Some(mut listener) = self.listener.take() else { return Ok(Next::Done) };
        let has_more = self.send_lines(&mut listener)?;
        let is_over = match listener.silent_until {
            None => {
                if self.socket.is_readable() && !self.ignore_input()? {
                    listener.watching.mark_half_closed();
                    listener.silent_until = Some(now.mono.after(LISTENS_POLL));
                }
                false
            }
            Some(until) if now.mono < until => false,
            Some(_) => {
                listener.silent_until = Some(now.mono.after(LISTENS_POLL));
                listener.watching.is_over() || self.socket.is_disconnected()
            }
        };
        // What was told up to the stop is sent, as far as the socket takes it.
        if is_over || self.mailbox.is_stopping() {
            (self.mode, self.ending) = (Mode::Commands, true);
            return self.close(now);
        }
        let (deadline, speaks) = (listener.silent_until, listener.silent_until.is_none());
        self.listener = Some(listener);
        let has_more = has_more || speaks && self.socket.is_readable();
        Ok(if has_more { Next::Yield } else { Next::Wait(deadline) })
    }

    /// Sends as much as the socket takes now, and one turn may; whether there is more for the next one.
    fn send_lines(&mut self, listener: &mut Listener) -> io::Result<bool> {
        for _ in 0..SLICE_WRITES_MAX {
            listener.watching.take(&mut listener.lines);
            if listener.lines.is_empty() {
                return Ok(false);
            }
            let Some(count) = self.socket.write(&listener.lines)? else { return Ok(false) };
            self.thread.handler.traffic.count_written(count);
            listener.lines.advance(count);
        }
        Ok(true)
    }

    /// Drops what the client says; false if it will say no more.
    fn ignore_input(&mut self) -> io::Result<bool> {
        match self.socket.read(&mut [0; IGNORED_BYTES])? {
            Arrived::Bytes(count) => self.thread.handler.traffic.count_read(count),
            Arrived::WouldBlock => {}
            Arrived::Eof => return Ok(false),
        }
        Ok(true)
    }
}
