//! Many acknowledgements in one frame: two bytes each where all is well.
//!
//! A home acknowledges most of what a link brings in one turn, in the order of the requests, and in the same words. Who
//! asks counts its requests in the upper bits of their ids; the lower [`PLACE_BITS`] say where it keeps them, and are near
//! each other. Other ids are spelled out. Goes only to peers that know [`ACKNOWLEDGEMENTS`](super::ACKNOWLEDGEMENTS): an
//! older one gets a frame for each.
//!
//! ```text
//! header  kind 0x88, request id: that before the first word's
//! body    words, at least one, at most limits::ACKNOWLEDGEMENTS_BYTES_MAX bytes:
//!         0x00..=0xfe, i8   held and synced: the count is so much above that of the request before it, the place so
//!                           much above or below its
//!         0xff, id u64, acknowledgement (see `replicate`)
//! ```
//!
//! Must not know what is acknowledged.

use bytes::{BufMut, BytesMut};

use super::fields::Writer;
use super::header::{ACKNOWLEDGEMENTS_KIND, HEADER_BYTES, put_header};
use super::reader::Reader;
use super::{FrameError, WIRE_VERSION, replicate};
use crate::limits::ACKNOWLEDGEMENTS_BYTES_MAX;
use crate::message::{Acknowledgement, RequestId};

/// Bits of a request's id that are no count: [`RequestId`].
const INDEX_BITS: u32 = 20;

/// The word that is followed by an id and an acknowledgement; those below are distances.
const LONG_FORM: u8 = 0xff;

/// Bytes of the longest word: the marker, the id, and a refusal's kind, reason and number.
const RECORD_BYTES_MAX: usize = 1 + 8 + 1 + 1 + 8;

const _: () = assert!(RECORD_BYTES_MAX <= ACKNOWLEDGEMENTS_BYTES_MAX);

/// What is to be acknowledged in one frame: at most [`ACKNOWLEDGEMENTS_BYTES_MAX`] bytes of words.
#[derive(Debug, Default)]
pub struct AckBatch {
    /// The frame so far, its length still to come; nothing if there are no words.
    frame: BytesMut,
    previous: u64,
}

impl AckBatch {
    /// Adds a word. A batch that is full is appended to `out` first.
    pub fn push(&mut self, id: RequestId, acknowledgement: Acknowledgement, out: &mut BytesMut) {
        if self.frame.len() + RECORD_BYTES_MAX > HEADER_BYTES + ACKNOWLEDGEMENTS_BYTES_MAX {
            self.flush(out);
        }
        if self.frame.is_empty() {
            put_header(WIRE_VERSION, 0, ACKNOWLEDGEMENTS_KIND, id, &mut self.frame);
            self.previous = id.0;
        }
        match (acknowledgement, IdDelta::between(self.previous, id.0)) {
            (Acknowledgement::Held { synced: true }, Some(IdDelta { count, index })) => {
                self.frame.put_u8(count);
                self.frame.put_i8(index);
            }
            _ => {
                self.frame.put_u8(LONG_FORM);
                self.frame.put_u64_le(id.0);
                replicate::put_acknowledgement(acknowledgement, &mut Writer::new(&mut self.frame));
            }
        }
        self.previous = id.0;
    }

    /// Appends the frame, if there are words, and begins anew.
    pub fn flush(&mut self, out: &mut BytesMut) {
        if self.frame.is_empty() {
            return;
        }
        let body_len = (self.frame.len() - HEADER_BYTES) as u32;
        self.frame[..4].copy_from_slice(&body_len.to_le_bytes());
        out.extend_from_slice(&self.frame);
        self.frame.clear();
    }

    /// Bytes that [`Batch::end`] will append.
    pub fn bytes(&self) -> usize {
        self.frame.len()
    }
}

/// How far an id is from the one before it.
#[derive(Clone, Copy)]
struct IdDelta {
    count: u8,
    index: i8,
}

impl IdDelta {
    /// `None` if it is too far.
    fn between(previous: u64, id: u64) -> Option<Self> {
        let count =
            (id >> INDEX_BITS).checked_sub(previous >> INDEX_BITS).filter(|count| *count < u64::from(LONG_FORM))?;
        let index = i8::try_from(index_of(id) - index_of(previous)).ok()?;
        Some(Self { count: count as u8, index })
    }

    /// `None` if there is no such id.
    fn add_to(self, previous: u64) -> Option<u64> {
        let count = (previous >> INDEX_BITS) + u64::from(self.count);
        let index = u64::try_from(index_of(previous) + i64::from(self.index)).ok()?;
        (count >> (u64::BITS - INDEX_BITS) == 0 && index >> INDEX_BITS == 0).then_some(count << INDEX_BITS | index)
    }
}

fn index_of(id: u64) -> i64 {
    (id & ((1 << INDEX_BITS) - 1)) as i64
}

/// The words of one frame, in the order that they were put. All of them have been read once: none can be wrong.
#[derive(Clone, Debug)]
pub struct Acknowledgements<'a> {
    previous: u64,
    records: &'a [u8],
}

impl<'a> Acknowledgements<'a> {
    /// The words of a frame with this id.
    pub(super) fn of(id: RequestId, body: &'a [u8]) -> Result<Self, FrameError> {
        let records = Self { previous: id.0, records: body };
        if body.is_empty() {
            return Err(FrameError::Count { what: "acknowledgements", count: 0, max: ACKNOWLEDGEMENTS_BYTES_MAX });
        }
        let mut rest = records.clone();
        while rest.read_record()?.is_some() {}
        Ok(records)
    }

    fn read_record(&mut self) -> Result<Option<(RequestId, Acknowledgement)>, FrameError> {
        let Some((&marker, rest)) = self.records.split_first() else { return Ok(None) };
        let (id, acknowledgement, rest) = if marker == LONG_FORM {
            let mut reader = Reader::new(rest);
            let (id, acknowledgement) = (reader.u64()?, replicate::take_acknowledgement(&mut reader)?);
            (id, acknowledgement, *reader.rest())
        } else {
            let (&index, rest) = rest.split_first().ok_or(FrameError::Short)?;
            let delta = IdDelta { count: marker, index: index as i8 };
            let id = delta.add_to(self.previous);
            let id = id.ok_or(FrameError::Value { what: "distance of a request", value: u64::from(marker) })?;
            (id, Acknowledgement::Held { synced: true }, rest)
        };
        (self.previous, self.records) = (id, rest);
        Ok(Some((RequestId(id), acknowledgement)))
    }
}

impl Iterator for Acknowledgements<'_> {
    type Item = (RequestId, Acknowledgement);

    fn next(&mut self) -> Option<Self::Item> {
        self.read_record().ok().flatten()
    }
}
