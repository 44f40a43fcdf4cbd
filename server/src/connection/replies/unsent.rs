//! The encoded replies that wait for the socket: their pieces, and where their TLS records end.

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::Buf;
use smallvec::SmallVec;

use super::Replies;

/// The most pieces in one vectored write: two replies with large values, and the bytes after them.
const WRITE_PIECES: usize = 5;

impl Replies {
    /// How many bytes there are to send.
    pub(in crate::connection) fn unsent(&self) -> usize {
        self.pieces_bytes + self.output.len()
    }

    /// Whether all unsent bytes are in one buffer.
    pub(in crate::connection) fn is_contiguous(&self) -> bool {
        self.pieces.is_empty()
    }

    /// Returns the last buffer of unsent bytes, which is all of them if they are contiguous.
    pub(in crate::connection) fn output(&self) -> &[u8] {
        &self.output
    }

    /// Returns the first buffer of unsent bytes.
    pub(in crate::connection) fn next_piece(&self) -> &[u8] {
        self.pieces.front().map_or(&self.output, |piece| &piece.bytes)
    }

    /// Returns the first unsent bytes, at most `bytes_max`, for one vectored write.
    pub(in crate::connection) fn slices(&self, mut bytes_max: usize) -> SmallVec<[IoSlice<'_>; WRITE_PIECES]> {
        let pieces = self.pieces.iter().map(|piece| &piece.bytes[..]).chain([&self.output[..]]);
        let truncate = |piece| {
            let bytes = bytes_max.min(<[u8]>::len(piece));
            bytes_max -= bytes;
            IoSlice::new(&piece[..bytes])
        };
        pieces.take(WRITE_PIECES).map(truncate).collect()
    }

    /// Replies to later requests begin a new TLS record.
    pub(in crate::connection) fn end_record(&mut self) {
        self.records.get_or_insert_default().end_before(self.pipeline.next_sequence());
        self.note_encoded();
    }

    /// The offsets in the bytes to send at which a new TLS record begins.
    pub(in crate::connection) fn record_cuts(&self) -> impl Iterator<Item = usize> {
        self.records.iter().flat_map(|records| records.cuts())
    }

    /// Drops what was sent by TLS.
    pub(in crate::connection) fn sent_records(&mut self, bytes: usize) {
        self.records.iter_mut().for_each(|records| records.on_sent(bytes));
        self.sent(bytes);
    }

    pub(super) fn note_encoded(&mut self) {
        if let Some(records) = &mut self.records {
            records.on_encoded(self.pipeline.next_reply(), self.pieces_bytes + self.output.len());
        }
    }

    /// Drops what was sent.
    pub(in crate::connection) fn sent(&mut self, bytes: usize) {
        let bytes = if self.pieces.is_empty() { bytes } else { self.sent_pieces(bytes) };
        if bytes < self.output.len() {
            self.output.advance(bytes);
        } else {
            self.output.clear();
            self.release_buffer();
        }
    }

    /// Drops the sent bytes of the pieces, and returns how many more were sent.
    fn sent_pieces(&mut self, mut bytes: usize) -> usize {
        while let Some(piece) = self.pieces.front_mut() {
            let sent = bytes.min(piece.bytes.len());
            piece.bytes.advance(sent);
            self.pieces_bytes -= sent;
            bytes -= sent;
            if !piece.bytes.is_empty() {
                return 0;
            }
            self.pieces.pop_front();
        }
        self.pieces = VecDeque::new();
        bytes
    }
}
