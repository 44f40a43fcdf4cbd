//! The encoded replies that wait for the socket: their pieces, and where their TLS records end.
//!
//! Must not know how replies are encoded.

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::Buf;
use smallvec::SmallVec;

use super::Replies;

/// Pieces that one write takes: two replies with large values, and what is behind them.
const WRITE_PIECES: usize = 5;

impl Replies {
    /// How many bytes there are to send.
    pub(in crate::connection) fn unsent(&self) -> usize {
        self.pieces_bytes + self.output.len()
    }

    /// Whether they are one run.
    pub(in crate::connection) fn is_contiguous(&self) -> bool {
        self.pieces.is_empty()
    }

    /// The last run of them; all there are, if they are one run.
    pub(in crate::connection) fn output(&self) -> &[u8] {
        &self.output
    }

    /// The first of them.
    pub(in crate::connection) fn next_piece(&self) -> &[u8] {
        self.pieces.front().map_or(&self.output, |piece| &piece.bytes)
    }

    /// The first of them, for one write of so many bytes at most.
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

    /// Drops what was sent of the pieces; returns what was sent behind them.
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
