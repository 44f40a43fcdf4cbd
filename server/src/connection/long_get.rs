//! Splits a get with too many keys for one request into shorter gets. `replies` joins their replies again.
//!
//! The reply to a get line of 8 MiB can be a million times as long as the line. So a batch starts only when the client
//! has read enough of the earlier replies.

use std::collections::VecDeque;

use bytes::{Buf, Bytes};
use memring_protocol::text::{ParseStep, TextLimits, parse};

use super::pending::ReplyPart;

/// The most keys that one client may request in one time slice.
pub(super) const SLICE_KEYS_MAX: usize = 256;

/// The lower limit for a line that was parsed in pieces. It takes thousands of time slices, so nearly every request of
/// other clients waits for one.
const PIECES_SLICE_KEYS_MAX: usize = 64;

/// The keys of a get or gat that have not been requested yet.
#[derive(Debug)]
pub(super) struct LongGet {
    /// The command's name and the arguments before its keys.
    name: Bytes,
    /// Keys separated by spaces. No piece is empty.
    pieces: VecDeque<Bytes>,
    /// The number of keys in a batch.
    pub(super) batch_keys: usize,
    /// The number of keys in one time slice.
    pub(super) slice_keys: usize,
}

/// One of the shorter gets into which a [`LongGet`] is split.
pub(super) struct GetBatch {
    /// A complete command line.
    line: Vec<u8>,
    /// How many bytes of the first piece it covers.
    covers: usize,
    /// Whether no keys follow it.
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
    pub(super) fn of_pieces(name: &'static [u8], pieces: VecDeque<Bytes>) -> Self {
        Self {
            name: Bytes::from_static(name),
            pieces,
            batch_keys: PIECES_SLICE_KEYS_MAX,
            slice_keys: PIECES_SLICE_KEYS_MAX,
        }
    }

    /// Returns the next batch without consuming its keys.
    pub(super) fn next_batch(&self) -> GetBatch {
        let keys = self.pieces.front().map_or(&[][..], |piece| piece);
        let mut covers = 0;
        for _ in 0..self.batch_keys.max(1) {
            covers += word_len(&keys[covers..]);
        }
        let line = [&self.name, &keys[..covers], b"\r\n"].concat();
        GetBatch { line, covers, is_last: covers == keys.len() && self.pieces.len() <= 1 }
    }

    /// Drops the keys of a batch that has started.
    pub(super) fn consume(&mut self, batch: &GetBatch) {
        if let Some(piece) = self.pieces.front_mut() {
            piece.advance(batch.covers);
            if piece.is_empty() {
                self.pieces.pop_front();
            }
        }
    }
}

impl GetBatch {
    pub(super) fn part(&self) -> ReplyPart {
        if self.is_last { ReplyPart::Last } else { ReplyPart::Some }
    }

    /// Parses the batch into a command.
    pub(super) fn step(&self, limits: &TextLimits) -> ParseStep<'_> {
        parse(&self.line, limits)
    }
}

/// Returns the length of the first word, including the spaces before it.
fn word_len(line: &[u8]) -> usize {
    let spaces = line.iter().take_while(|&&byte| byte == b' ').count();
    spaces + line[spaces..].iter().take_while(|&&byte| byte != b' ').count()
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
