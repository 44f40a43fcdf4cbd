//! Splits a get with too many keys for one request into shorter gets. The connection joins their replies again.

use std::collections::VecDeque;

use bytes::{Buf, Bytes};
use memring_protocol::limits::READ_KEYS_MAX;
use memring_protocol::text::{Command, Keys, ParseStep, TextLimits, parse_core};

use super::{OUTPUT_BYTES_MAX, RequestSource, WorkerRequest};

/// The most keys that one client may request in one time slice, before the thread serves its other clients.
const SLICE_KEYS_MAX: usize = 256;

/// The smaller limit of keys per time slice for a line that was parsed in pieces. Such a get takes thousands of slices,
/// so nearly every request of other clients waits behind one of them.
const PIECES_SLICE_KEYS_MAX: usize = 64;

/// The most keys in one request to a worker, so that their items fit [`OUTPUT_BYTES_MAX`] whatever their size.
#[derive(Clone, Copy, Debug)]
pub struct GetLimit {
    keys_max: usize,
}

impl GetLimit {
    /// Returns the limit of a node with this `-I`.
    pub fn new(item_bytes_max: usize) -> Self {
        Self { keys_max: (OUTPUT_BYTES_MAX / item_bytes_max.max(1)).clamp(1, READ_KEYS_MAX) }
    }

    /// Returns the size of a batch that a worker always accepts.
    pub fn keys_max(self) -> usize {
        self.keys_max
    }

    /// Whether the items of these keys could exceed the output limit.
    #[inline]
    pub fn is_long(self, keys: &Keys<'_>) -> bool {
        keys.count() > self.keys_max
    }

    /// Tries to start a long get with all its keys. If they are too many, returns the batch size to split it into.
    pub fn start_or_batch_size<S: RequestSource>(
        self,
        source: &mut S,
        command: &Command<'_>,
        keys: usize,
    ) -> Result<Option<usize>, S::Stall> {
        if keys > SLICE_KEYS_MAX {
            return Ok(Some(SLICE_KEYS_MAX));
        }

        let is_started = WorkerRequest::LongGet(command).submit(source)?;
        if is_started {
            return Ok(None);
        }

        Ok(Some(self.reduced_batch_keys(keys)))
    }

    /// Returns a smaller batch size for a get whose `keys` values were too large to return at once.
    fn reduced_batch_keys(self, keys: usize) -> usize {
        (keys / 4).max(self.keys_max)
    }
}

/// The keys of a get or gat that have not been requested yet.
#[derive(Debug)]
pub struct LongGet {
    /// The command's name and the arguments before its keys.
    name: Bytes,
    /// Keys separated by spaces. No piece is empty.
    pieces: VecDeque<Bytes>,
    /// The most keys in one batch. It shrinks when the worker declines a batch.
    batch_keys: usize,
    /// The most keys in all batches of one time slice.
    slice_keys: usize,
}

/// One of the shorter gets into which a [`LongGet`] is split.
pub struct LongGetBatch {
    /// A complete command line.
    line: Vec<u8>,
    /// How many bytes of the first piece it covers.
    covered_bytes: usize,
    is_last: bool,
}

impl LongGet {
    /// Takes a command line that has been parsed, in which `words_before` words precede the keys.
    pub fn new(line: &Bytes, words_before: usize, batch_keys: usize) -> Self {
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
    pub fn of_pieces(name: &'static [u8], pieces: VecDeque<Bytes>) -> Self {
        Self {
            name: Bytes::from_static(name),
            pieces,
            batch_keys: PIECES_SLICE_KEYS_MAX,
            slice_keys: PIECES_SLICE_KEYS_MAX,
        }
    }

    /// Returns the next batch without consuming its keys.
    pub fn next_batch(&self) -> LongGetBatch {
        let keys = self.pieces.front().map_or(&[][..], |piece| piece);
        let mut covered_bytes = 0;
        for _ in 0..self.batch_keys.max(1) {
            covered_bytes += word_len(&keys[covered_bytes..]);
        }

        let line = [&self.name, &keys[..covered_bytes], b"\r\n"].concat();
        let is_last = covered_bytes == keys.len() && self.pieces.len() <= 1;
        LongGetBatch { line, covered_bytes, is_last }
    }

    /// Submits `command`, which is `batch` as the connection has parsed it. Returns false if the worker has declined
    /// it: the next batch then has fewer of the same keys.
    pub fn submit_batch<S: RequestSource>(
        &mut self,
        source: &mut S,
        limit: GetLimit,
        batch: &LongGetBatch,
        command: &Command<'_>,
    ) -> Result<bool, S::Stall> {
        let is_long = self.batch_keys > limit.keys_max;
        let request = if is_long { WorkerRequest::LongGet(command) } else { WorkerRequest::Command(command) };
        if !request.submit(source)? {
            self.batch_keys = limit.reduced_batch_keys(self.batch_keys);
            return Ok(false);
        }

        self.consume(batch);
        Ok(true)
    }

    /// Returns the most keys in the next batch.
    pub fn batch_keys(&self) -> usize {
        self.batch_keys
    }

    /// Returns the most keys in all batches of one time slice.
    pub fn slice_keys(&self) -> usize {
        self.slice_keys
    }

    /// Drops the keys of a batch that has started.
    fn consume(&mut self, batch: &LongGetBatch) {
        if let Some(piece) = self.pieces.front_mut() {
            piece.advance(batch.covered_bytes);
            if piece.is_empty() {
                self.pieces.pop_front();
            }
        }
    }
}

impl LongGetBatch {
    /// Whether no keys follow this batch.
    pub fn is_last(&self) -> bool {
        self.is_last
    }

    /// Parses the batch as a command.
    pub fn step(&self, limits: &TextLimits) -> ParseStep<'_> {
        parse_core(&self.line, limits)
    }
}

/// Returns the length of the first word, including the spaces before it.
fn word_len(line: &[u8]) -> usize {
    let spaces = line.iter().take_while(|&&byte| byte == b' ').count();
    spaces + line[spaces..].iter().take_while(|&&byte| byte != b' ').count()
}

#[cfg(test)]
mod tests {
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
