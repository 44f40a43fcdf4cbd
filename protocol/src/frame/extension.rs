//! Frames for what the published message types cannot express. This crate does not know what they mean.
//!
//! An *extended* frame adds numbers to a write, a replicate request, a partial entry, a touch or the reply to a write.
//! It has a kind of its own, and functions that return only a [`Message`](crate::message::Message) skip the numbers.
//! A *custom* frame is a message of another crate. It is never fragmented.
//!
//! ```text
//! extended  count u8, that many u64, then the usual body with times in milliseconds
//! custom    kind 0x30..=0x3f for a request, 0xb0..=0xbf for a reply; a body that `codec` encodes
//! ```

use bytes::{BufMut, BytesMut};
use serde::Serialize;

use super::FrameError;
use super::fields::Writer;
use super::header::{FrameHeader, HEADER_BYTES, KIND_OFFSET, is_extended};
use super::reader::Reader;
use crate::codec;
use crate::limits::CONTROL_BYTES_MAX;
use crate::message::RequestId;

const NUMBERS_MAX: usize = 4;

/// The numbers of an extended frame. Those that it lacks read as zero, and those of a later release are skipped.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Extension {
    count: u8,
    wants_key_tokens: bool,
    numbers: [u64; NUMBERS_MAX],
}

/// A complete custom frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct CustomFrame<'a> {
    /// Its kind.
    pub kind: u8,
    /// Its request id.
    pub id: RequestId,
    /// The bytes after its header.
    pub body: &'a [u8],
}

impl Extension {
    /// No numbers, as in an ordinary frame.
    pub const NONE: Self = Self { count: 0, wants_key_tokens: false, numbers: [0; NUMBERS_MAX] };

    /// Takes up to four numbers.
    #[inline]
    pub fn new<const N: usize>(numbers: [u64; N]) -> Self {
        let mut extension = Self { count: N as u8, ..Self::NONE };
        extension.numbers[..N].copy_from_slice(&numbers);
        extension
    }

    /// Also sends the tokens of the keys with a short read, write or replicate request, so that the receiver need not
    /// hash them.
    #[inline]
    #[must_use]
    pub fn with_key_tokens(self) -> Self {
        Self { wants_key_tokens: true, ..self }
    }

    /// Returns the numbers of the frame at the front of `buffer`. Only decoding the frame shows that it is valid.
    #[inline]
    pub fn of_frame(buffer: &[u8]) -> Self {
        match buffer.split_first_chunk::<HEADER_BYTES>() {
            Some((header, body)) => Self::of_body(header[KIND_OFFSET], body),
            None => Self::NONE,
        }
    }

    /// Whether there are no numbers.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the first `N` numbers, at most four.
    #[inline]
    pub fn numbers<const N: usize>(&self) -> [u64; N] {
        std::array::from_fn(|index| self.numbers[index])
    }

    #[inline]
    pub(super) fn of_body(kind: u8, body: &[u8]) -> Self {
        let Some((&count, rest)) = body.split_first().filter(|_| is_extended(kind)) else { return Self::NONE };

        let mut extension = Self { count: count.min(NUMBERS_MAX as u8), ..Self::NONE };
        let (received, _) = rest.as_chunks();
        for (number, bytes) in extension.numbers.iter_mut().zip(received).take(count.into()) {
            *number = u64::from_le_bytes(*bytes);
        }
        extension
    }

    /// Begins a body.
    #[inline]
    pub(super) fn put(&self, writer: &mut Writer<'_>, suits_key_tokens: bool) {
        if self.wants_key_tokens && suits_key_tokens {
            writer.add_key_tokens();
        }
        if self.is_empty() {
            return;
        }

        let mut bytes = [self.count; 1 + 8 * NUMBERS_MAX];
        bytes[1..].copy_from_slice(self.numbers.map(u64::to_le_bytes).as_flattened());
        writer.buffer().put_slice(&bytes[..1 + 8 * usize::from(self.count)]);
    }
}

/// Whether the frame at the front of `buffer` is a custom one, which only [`decode_custom`] accepts.
#[inline]
pub fn is_custom(buffer: &[u8]) -> bool {
    buffer.get(KIND_OFFSET).is_some_and(|kind| matches!(kind, 0x30..=0x3f | 0xb0..=0xbf))
}

/// Appends a custom frame. Fails if the body is too long, and then leaves `out` unchanged.
///
/// # Panics
///
/// If the kind is not that of a custom frame.
pub fn encode_custom(kind: u8, id: RequestId, body: &impl Serialize, out: &mut BytesMut) -> Result<(), FrameError> {
    let start = out.len();
    let frame = FrameHeader::begin_with_number(kind, id, out);
    assert!(is_custom(&out[start..]), "{kind:#04x} is not the kind of a custom frame");

    let encoded = codec::encode(body, out).map_err(FrameError::from);
    encoded.and_then(|()| frame.end(out)).inspect_err(|_| out.truncate(start))
}

/// Returns the custom frame at the front of `buffer`, or `None` if it is incomplete.
pub fn decode_custom(buffer: &[u8]) -> Result<Option<CustomFrame<'_>>, FrameError> {
    let Some(header) = FrameHeader::peek(buffer, CONTROL_BYTES_MAX)? else { return Ok(None) };
    header.check_version_and_flags()?;

    let body = buffer.get(HEADER_BYTES..HEADER_BYTES + header.body_len);
    Ok(body.map(|body| CustomFrame { kind: header.kind, id: header.id, body }))
}

/// Advances to the usual body of a frame.
#[inline]
pub(super) fn skip(kind: u8, reader: &mut Reader<'_>) -> Result<(), FrameError> {
    if is_extended(kind) {
        let count = usize::from(reader.u8()?);
        reader.bytes(8 * count)?;
    }
    Ok(())
}
