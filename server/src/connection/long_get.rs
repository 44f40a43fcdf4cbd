//! A get with more keys than one request may have, split into shorter ones.
//!
//! The answer to a get line of 8 MiB can be a million times as long as the line. So a part starts only when the client
//! has read enough of the answers before it. Must not know how replies are joined again (`replies`).

use std::collections::VecDeque;

use bytes::{Buf, Bytes};
use memring_protocol::text::{ParseStep, TextLimits, parse};

use super::pending::ReplyPart;

/// How many keys one client may ask for before others have their turn.
pub(super) const SLICE_KEYS_MAX: usize = 256;

/// The same for a line that came in pieces. It takes thousands of turns, so nearly every request of others waits for one.
const PIECES_SLICE_KEYS_MAX: usize = 64;

/// The keys of a get or gat that have not been asked for.
#[derive(Debug)]
pub(super) struct LongGet {
    /// The command and what stands before its keys.
    name: Bytes,
    /// Keys with spaces between them, never none.
    pieces: VecDeque<Bytes>,
    /// How many are asked for together.
    pub(super) batch_keys: usize,
    /// How many in one turn.
    pub(super) slice_keys: usize,
}

/// A short get.
pub(super) struct GetBatch {
    /// A whole command line.
    line: Vec<u8>,
    /// Bytes of the piece that it covers.
    covers: usize,
    /// Whether nothing is left behind it.
    is_last: bool,
}

impl LongGet {
    /// Takes a command line that has been parsed, and of which the first `words_before` words are no keys.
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

    /// The same in pieces, with a command that ends in a space.
    pub(super) fn of_pieces(name: &'static [u8], pieces: VecDeque<Bytes>) -> Self {
        Self {
            name: Bytes::from_static(name),
            pieces,
            batch_keys: PIECES_SLICE_KEYS_MAX,
            slice_keys: PIECES_SLICE_KEYS_MAX,
        }
    }

    /// The next keys.
    pub(super) fn next_batch(&self) -> GetBatch {
        let keys = self.pieces.front().map_or(&[][..], |piece| piece);
        let mut covers = 0;
        for _ in 0..self.batch_keys.max(1) {
            covers += word_len(&keys[covers..]);
        }
        let line = [&self.name, &keys[..covers], b"\r\n"].concat();
        GetBatch { line, covers, is_last: covers == keys.len() && self.pieces.len() <= 1 }
    }

    /// Notes that a batch was asked for.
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

    /// The batch as a command.
    pub(super) fn step(&self, limits: &TextLimits) -> ParseStep<'_> {
        parse(&self.line, limits)
    }
}

/// Bytes of the first word, with the spaces before it.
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
