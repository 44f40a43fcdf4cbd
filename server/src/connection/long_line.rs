//! Parses a very long get line piece by piece, before its end has arrived.
//!
//! The end can be megabytes away. Parsing all keys at once, or freeing their memory at once, would stall the thread's
//! other clients.

use std::collections::VecDeque;

use bytes::Bytes;
use memring_engine::now::Now;
use memring_protocol::text::{ErrorReply, LineScanner, ParseStep, parse};

use super::clients::GET_LINE_BYTES_MAX;
use super::input::Input;
use super::long_get::LongGet;
use super::{Connection, Mode, Stall};
use crate::telemetry::watch::CloseReason;

/// An unterminated get line longer than this is parsed in pieces.
const KEPT_BYTES: usize = 64 * 1024;

/// How much of such a line is parsed in one time slice.
const PIECE_BYTES: usize = 16 * 1024;

/// The part of a long get line that has been parsed.
#[derive(Debug)]
pub(super) struct LongLine {
    /// The command's name, followed by a space.
    name: &'static [u8],
    /// Keys, with spaces between them.
    pieces: VecDeque<Bytes>,
    /// How many bytes of the line have left the input.
    pub(super) bytes: usize,
    /// The first error. One invalid key refuses the entire line.
    refused: Option<ErrorReply>,
}

impl Connection {
    /// Switches to parsing in pieces if the input holds a long enough part of a get line. Returns whether it did.
    pub(super) fn begins_long_line(&mut self, input: &mut Input) -> bool {
        let bytes = input.bytes();
        if bytes.len() <= KEPT_BYTES {
            return false;
        }
        let Some(name) = [&b"get "[..], b"gets "].into_iter().find(|name| bytes.starts_with(name)) else {
            return false;
        };
        input.consume(name.len(), 0);
        let line = LongLine { name, pieces: VecDeque::new(), bytes: name.len(), refused: None };
        self.mode = Mode::LongLine(Box::new(line));
        // The scanned bytes leave the input, so the old scanner would skip the end of the next line.
        self.scanner = LineScanner::default();
        self.needed = 1;
        true
    }

    /// Parses the next piece of the line, if it has arrived.
    pub(super) fn advance_long_line(&mut self, now: Now, input: &mut Input) -> Option<Stall> {
        let Mode::LongLine(mut line) = std::mem::replace(&mut self.mode, Mode::Commands) else { return None };
        let buffered = input.bytes();
        let bytes = &buffered[..buffered.len().min(PIECE_BYTES)];
        let end = memchr::memchr(b'\n', bytes);
        if line.bytes + end.unwrap_or(bytes.len()) >= GET_LINE_BYTES_MAX {
            (self.closing, self.close_reason) = (true, CloseReason::Error);
            return Some(Stall::Input);
        }
        if let Some(end) = end {
            self.parse_piece(now, &mut line, &bytes[..end]);
            input.consume(end + 1, 0);
            match line.refused {
                Some(error) => self.reject(now, error, false),
                None if line.pieces.is_empty() => self.reject(now, ErrorReply::BadLineFormat, false),
                None => self.long_get = Some(Box::new(LongGet::of_pieces(line.name, line.pieces))),
            }
            return self.note_command(now, false);
        }
        let is_full = bytes.len() == PIECE_BYTES;
        if is_full {
            // The last word may be incomplete.
            let end = memchr::memrchr(b' ', bytes).map_or(bytes.len(), |space| space + 1);
            self.parse_piece(now, &mut line, &bytes[..end]);
            line.bytes += end;
            input.consume(end, 0);
        }
        self.mode = Mode::LongLine(line);
        Some(if is_full { Stall::Yield } else { Stall::Input })
    }

    /// Validates the keys of one piece and adds them to `line`.
    fn parse_piece(&self, now: Now, line: &mut LongLine, words: &[u8]) {
        let words = words.trim_ascii_end();
        if line.refused.is_some() || words.iter().all(|&byte| byte == b' ') {
            return;
        }
        let command = Bytes::from([line.name, words, b"\r\n"].concat());
        let mut prefixed = Vec::new();
        let mut step = self.prefix_keys(parse(&command, &self.thread.handler.limits), &mut prefixed);
        if let Some(guard) = &self.guard {
            guard.reset_admission();
            self.check_access(now, guard, &mut step);
        }
        match step {
            ParseStep::Command { .. } => {
                line.pieces.push_back(command.slice(line.name.len()..line.name.len() + words.len()))
            }
            ParseStep::Reject { error, .. } => line.refused = Some(error),
            _ => line.refused = Some(ErrorReply::BadLineFormat),
        }
    }
}
