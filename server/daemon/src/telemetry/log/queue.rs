//! The queue between the threads that log and the one that writes to stderr, which blocks if nobody reads it.
//!
//! A full queue drops its oldest lines, so that it always takes the reason for an exit. `tracing-appender` would drop the
//! newest, and at the exit it reports a full queue on stdout, which is usually blocked too.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// About 8,000 lines, which is more than the rate limit lets a callsite log in an hour.
const QUEUED_BYTES_MAX: usize = 1 << 20;

/// Enough for the reason for an exit, and for what other threads log meanwhile.
const LAST_LINES: usize = 16;

/// Lines that wait to be written. Each call of `write` adds one, and never waits for the output.
#[derive(Default)]
pub(super) struct LineQueue {
    state: Mutex<State>,
    has_lines: Condvar,
    is_drained: Condvar,
}

#[derive(Default)]
struct State {
    lines: VecDeque<Box<[u8]>>,
    bytes: usize,
    is_writing: bool,
    dropped: u64,
}

impl LineQueue {
    pub(super) fn push(&self, line: &[u8]) {
        let line = Box::<[u8]>::from(line);
        let mut state = self.state.lock();
        while state.bytes + line.len() > QUEUED_BYTES_MAX && state.pop().is_some() {
            state.dropped += 1;
        }

        state.bytes += line.len();
        state.lines.push_back(line);
        drop(state);
        self.has_lines.notify_one();
    }

    /// Waits for a line, and writes it. Single lines stay whole in a pipe that several processes share.
    pub(super) fn write_next(&self, output: &mut impl Write) {
        let mut state = self.state.lock();
        self.has_lines.wait_while(&mut state, |state| state.lines.is_empty());
        let line = state.pop().unwrap_or_default();
        state.is_writing = true;
        drop(state);

        let written = output.write_all(&line);

        let mut state = self.state.lock();
        state.is_writing = false;
        state.dropped += u64::from(written.is_err());
        if state.lines.is_empty() {
            self.is_drained.notify_all();
        }
    }

    pub(super) fn wait_until_drained(&self, timeout: Duration) {
        let is_busy = |state: &mut State| state.is_writing || !state.lines.is_empty();
        self.is_drained.wait_while_for(&mut self.state.lock(), is_busy, timeout);
    }

    pub(super) fn skip_to_last_lines(&self) {
        let mut state = self.state.lock();
        while state.lines.len() > LAST_LINES {
            state.pop();
            state.dropped += 1;
        }
    }

    /// The lines that did not fit, or that the output has refused.
    pub(super) fn dropped(&self) -> u64 {
        self.state.lock().dropped
    }
}

impl Write for &LineQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl State {
    fn pop(&mut self) -> Option<Box<[u8]>> {
        let line = self.lines.pop_front()?;
        self.bytes -= line.len();
        Some(line)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_drops_its_oldest_line_for_a_fatal_error() {
        let queue = LineQueue::default();
        queue.push(&vec![b'a'; QUEUED_BYTES_MAX / 2]);
        queue.push(&vec![b'b'; QUEUED_BYTES_MAX / 2]);
        queue.push(b"fatal");

        let mut output = Vec::new();
        queue.write_next(&mut output);
        queue.write_next(&mut output);

        assert!(output.starts_with(b"b") && output.ends_with(b"bfatal"));
        assert_eq!(queue.dropped(), 1);
    }

    #[test]
    fn an_exit_skips_to_the_last_lines_if_the_reader_is_slow() {
        let queue = LineQueue::default();
        queue.push(b"old");
        (0..LAST_LINES).for_each(|_| queue.push(b"last"));
        queue.skip_to_last_lines();

        let mut output = Vec::new();
        queue.write_next(&mut output);

        assert_eq!(output, b"last");
    }

    #[test]
    fn a_line_that_the_output_refuses_counts_as_dropped() {
        let queue = LineQueue::default();
        queue.push(b"line");

        let mut full: &mut [u8] = &mut [];
        queue.write_next(&mut full);

        assert_eq!(queue.dropped(), 1);
    }
}
