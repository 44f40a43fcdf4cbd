//! Splits a get with too many keys for one request into shorter gets. `replies` joins their replies again.
//!
//! The reply to a get line of 8 MiB can be a million times as long as the line. So a batch starts only when the client
//! has read enough of the earlier replies. A *time slice* is one run of the connection by the thread's reactor.
//!
//! A very long line is also parsed piece by piece, before its end has arrived. Parsing all its keys at once, or freeing
//! their memory at once, would stall the thread's other clients.

use std::collections::VecDeque;

use bytes::{Buf, Bytes};
use memring_engine::now::Now;
use memring_protocol::text::{Command, ErrorReply, Keys, LineScanner, ParseStep, TextLimits, parse};

use super::clients::GET_LINE_BYTES_MAX;
use super::input::Input;
use super::pending::ReplyPart;
use super::submit::WorkerRequest;
use super::{Connection, Mode, Stall};
use crate::telemetry::watch::CloseReason;

/// The most keys that one client may request in one time slice.
const SLICE_KEYS_MAX: usize = 256;

/// The smaller limit of keys per time slice for a line that was parsed in pieces. Such a get takes thousands of slices,
/// so nearly every request of other clients waits behind one of them.
const PIECES_SLICE_KEYS_MAX: usize = 64;

/// The keys of a get or gat that have not been requested yet.
#[derive(Debug)]
pub(super) struct LongGet {
    /// The command's name and the arguments before its keys.
    name: Bytes,
    /// Keys separated by spaces. No piece is empty.
    pieces: VecDeque<Bytes>,
    /// The most keys in one batch, and in all batches of one time slice.
    batch_keys: usize,
    slice_keys: usize,
}

/// One of the shorter gets into which a [`LongGet`] is split.
struct GetBatch {
    /// A complete command line.
    line: Vec<u8>,
    /// How many bytes of the first piece it covers.
    covered_bytes: usize,
    is_last: bool,
}

impl LongGet {
    /// Takes a command line that has been parsed, in which `words_before` words precede the keys.
    pub(super) fn new(line: &Bytes, words_before: usize, batch_keys: usize) -> Self {
        let end = line.iter().rposition(|byte| !matches!(byte, b'\n' | b'\r' | b' ')).map_or(0, |last| last + 1);
        let mut start = 0;
        for _ in 0..words_before {
            start += word_len(&line[start..end]);
        }
        Self {
            name: line.slice(..start),
            pieces: [line.slice(start..end)].into(),
            batch_keys,
            slice_keys: SLICE_KEYS_MAX,
        }
    }

    /// Takes the keys of a line that was parsed in pieces. `name` ends in a space.
    fn of_pieces(name: &'static [u8], pieces: VecDeque<Bytes>) -> Self {
        Self {
            name: Bytes::from_static(name),
            pieces,
            batch_keys: PIECES_SLICE_KEYS_MAX,
            slice_keys: PIECES_SLICE_KEYS_MAX,
        }
    }

    /// Returns the next batch without consuming its keys.
    fn next_batch(&self) -> GetBatch {
        let keys = self.pieces.front().map_or(&[][..], |piece| piece);
        let mut covered_bytes = 0;
        for _ in 0..self.batch_keys.max(1) {
            covered_bytes += word_len(&keys[covered_bytes..]);
        }
        let line = [&self.name, &keys[..covered_bytes], b"\r\n"].concat();
        GetBatch { line, covered_bytes, is_last: covered_bytes == keys.len() && self.pieces.len() <= 1 }
    }

    /// Drops the keys of a batch that has started.
    fn consume(&mut self, batch: &GetBatch) {
        if let Some(piece) = self.pieces.front_mut() {
            piece.advance(batch.covered_bytes);
            if piece.is_empty() {
                self.pieces.pop_front();
            }
        }
    }
}

impl GetBatch {
    fn part(&self) -> ReplyPart {
        if self.is_last { ReplyPart::Last } else { ReplyPart::Some }
    }

    fn step(&self, limits: &TextLimits) -> ParseStep<'_> {
        parse(&self.line, limits)
    }
}

/// Returns the length of the first word, including the spaces before it.
fn word_len(line: &[u8]) -> usize {
    let spaces = line.iter().take_while(|&&byte| byte == b' ').count();
    spaces + line[spaces..].iter().take_while(|&&byte| byte != b' ').count()
}

/// An unterminated get line longer than this is parsed in pieces.
const WHOLE_LINE_BYTES_MAX: usize = 64 * 1024;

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
    bytes: usize,
    /// The first error. One invalid key refuses the entire line.
    refused: Option<ErrorReply>,
}

impl LongLine {
    pub(super) fn parsed_bytes(&self) -> usize {
        self.bytes
    }
}

impl Connection {
    /// Whether the items of these keys could exceed the output limit.
    pub(super) fn is_long(&self, keys: &Keys<'_>) -> bool {
        keys.count() > self.thread.handler.get_keys_max
    }

    /// Returns a smaller batch size for a get whose `keys` values were too large to return at once.
    fn reduced_batch_keys(&self, keys: usize) -> usize {
        (keys / 4).max(self.thread.handler.get_keys_max)
    }

    /// Runs a long get for one time slice. The peer requests of its batches are sent together.
    pub(super) fn advance_long_gets(&mut self, now: Now, mut long_get: Box<LongGet>) -> Option<Stall> {
        self.thread.start_batch();
        let mut keys = 0;
        let stalled = loop {
            match self.advance_long_get(now, &mut long_get) {
                Ok(ReplyPart::Some) => keys += long_get.batch_keys,
                Ok(_) => break None,
                Err(stall) => break Some(stall),
            }
            if self.mailbox.replies.borrow().is_full() {
                break Some(Stall::Output);
            }
            if keys >= long_get.slice_keys {
                break Some(Stall::Yield);
            }
        };
        if stalled.is_some() {
            self.long_get = Some(long_get);
        }
        self.thread.flush_batch(now);
        stalled
    }

    /// Starts the next batch of a long get, and returns which part of the get it is.
    fn advance_long_get(&mut self, now: Now, long_get: &mut LongGet) -> Result<ReplyPart, Stall> {
        let clients = &self.thread.handler;
        loop {
            let (batch, mut prefixed) = (long_get.next_batch(), Vec::new());
            let ParseStep::Command { command, .. } = self.prefix_keys(batch.step(&clients.limits), &mut prefixed)
            else {
                // Unreachable: the keys come from a line that has been parsed.
                self.closing.begin();
                return Ok(ReplyPart::Last);
            };
            // The worker accepts a batch above `get_keys_max` only if its values are small. If not, retry with fewer.
            if long_get.batch_keys > clients.get_keys_max {
                if !self.start_long(now, batch.part(), &command)? {
                    long_get.batch_keys = self.reduced_batch_keys(long_get.batch_keys);
                    continue;
                }
            } else {
                self.start(now, batch.part(), &WorkerRequest::Command(&command))?;
            }
            long_get.consume(&batch);
            return Ok(batch.part());
        }
    }

    /// Tries to start a long get with all its keys. If they are too many, returns the batch size to split it into.
    pub(super) fn start_or_batch_size(
        &self,
        now: Now,
        command: &Command<'_>,
        keys: usize,
    ) -> Result<Option<usize>, Stall> {
        if keys > SLICE_KEYS_MAX {
            return Ok(Some(SLICE_KEYS_MAX));
        }
        let is_started = self.start_long(now, ReplyPart::Whole, command)?;
        Ok((!is_started).then(|| self.reduced_batch_keys(keys)))
    }

    /// Switches to parsing in pieces if the input holds a long enough part of a get line. Returns whether it did.
    pub(super) fn begins_long_line(&mut self, input: &mut Input) -> bool {
        let bytes = input.bytes();
        if bytes.len() <= WHOLE_LINE_BYTES_MAX {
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
        self.bytes_needed = 1;
        true
    }

    /// Parses the next piece of the line, if it has arrived.
    pub(super) fn advance_long_line(&mut self, now: Now, input: &mut Input) -> Option<Stall> {
        let Mode::LongLine(mut line) = std::mem::replace(&mut self.mode, Mode::Commands) else { return None };
        let buffered = input.bytes();
        let bytes = &buffered[..buffered.len().min(PIECE_BYTES)];
        let end = memchr::memchr(b'\n', bytes);
        if line.bytes + end.unwrap_or(bytes.len()) >= GET_LINE_BYTES_MAX {
            self.closing.begin_for(CloseReason::Error);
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
            return self.finish_command(now, false);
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

#[cfg(test)]
mod tests {
    use memring_protocol::text::Command;

    use super::*;

    const LIMITS: TextLimits = TextLimits { item_bytes_max: 1024, get_line_bytes_max: 8 << 20 };

    #[test]
    fn a_long_get_is_requested_in_batches() {
        for (line, words_before, keys_max, batches) in [
            ("get a b c\r\n", 1, 2, &["get a b", "get c"][..]),
            ("gets  a   b c d  \n", 1, 2, &["gets a b", "gets c d"]),
            ("gat 10 a b\r\n", 2, 1, &["gat a", "gat b"]),
            ("gats -1 a b c\r\n", 2, 2, &["gats a b", "gats c"]),
            ("get a\r\n", 1, 1, &["get a"]),
            ("get get gets\r\n", 1, 1, &["get get", "get gets"]),
            ("get a b c\r\n", 1, 100, &["get a b c"]),
        ] {
            let mut long = LongGet::new(&Bytes::from_static(line.as_bytes()), words_before, keys_max);
            for (number, expected) in batches.iter().enumerate() {
                let batch = long.next_batch();
                let ParseStep::Command { command, .. } = batch.step(&LIMITS) else { panic!("{line:?}") };
                let (name, keys) = match command {
                    Command::Get { keys, with_cas } => (if with_cas { "gets" } else { "get" }, keys),
                    Command::GetAndTouch { keys, with_cas, .. } => (if with_cas { "gats" } else { "gat" }, keys),
                    other => panic!("{line:?}: {other:?}"),
                };
                let keys: Vec<_> = keys.iter().map(|key| String::from_utf8_lossy(key).into_owned()).collect();
                assert_eq!(format!("{name} {}", keys.join(" ")), *expected, "{line:?}");
                assert_eq!(batch.is_last, number + 1 == batches.len(), "{line:?}");
                long.consume(&batch);
            }
        }
    }

    #[test]
    fn pieces_are_requested_one_after_the_other() {
        let pieces = ["a b c", " d  e", "f"].map(|piece| Bytes::from_static(piece.as_bytes()));
        let mut long = LongGet { batch_keys: 2, ..LongGet::of_pieces(b"get ", pieces.into()) };
        for (expected, is_last) in [("get a b", false), ("get  c", false), ("get  d  e", false), ("get f", true)] {
            let batch = long.next_batch();
            assert_eq!((String::from_utf8_lossy(&batch.line).trim_end(), batch.is_last), (expected, is_last));
            long.consume(&batch);
        }
    }
}
