//! The request to store a [partial entry](crate::partial). Its reply is an acknowledgement, and `Busy` asks for the
//! complete entry.
//!
//! ```text
//! header  kind 0x60, or 0x61 if it is extended
//! body    allows witness u8, base (0, or 1 and version), prefix (value), omitted length u32, suffix (value),
//!         the body of a replicate request with an item whose value is empty
//! ```

use bytes::BytesMut;

use super::fields::Writer;
use super::header::{EXTENDED_PARTIAL_KIND, FrameHeader, HEADER_BYTES, KIND_OFFSET, PARTIAL_KIND};
use super::reader::{KeyField, Reader};
use super::{ExpiryFormat, Extension, FrameError, extension, replicate};
use crate::entry::{BodyRef, EntryRef, ValueRef};
use crate::limits::{ITEM_BYTES_MAX, UNFRAGMENTED_BYTES_MAX};
use crate::message::{ReplicateRef, RequestId};
use crate::partial::{ADDED_BYTES_MAX, Omission, PartialValue};

/// A request to store a partial entry, which borrows from the receive buffer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PartialReplicate<'a> {
    /// The id that the acknowledgement repeats.
    pub id: RequestId,
    /// The request. Its entry is an item with an empty value.
    pub replicate: ReplicateRef<'a>,
    /// What has arrived of the value.
    pub value: PartialValue<'a>,
}

/// Appends a replicate request without the omitted bytes.
///
/// # Panics
///
/// If the request has no item, or the omission does not fit its value or leaves more than [`ADDED_BYTES_MAX`].
pub fn encode_partial(id: RequestId, request: ReplicateRef<'_>, omission: &Omission, out: &mut BytesMut) {
    encode_extended_partial(id, request, omission, &Extension::NONE, out);
}

/// Like [`encode_partial`]. The frame is an extended one, unless `extension` is empty.
pub fn encode_extended_partial(
    id: RequestId,
    mut request: ReplicateRef<'_>,
    omission: &Omission,
    extension: &Extension,
    out: &mut BytesMut,
) {
    let Some(EntryRef { body: BodyRef::Item(item), .. }) = &mut request.entry else {
        panic!("only an item has a value to omit")
    };
    let value = std::mem::replace(&mut item.value, ValueRef::Borrowed(&[]));
    assert!(value.len() - omission.range.len() <= ADDED_BYTES_MAX, "a partial entry is short");

    let kind = if extension.is_empty() { PARTIAL_KIND } else { EXTENDED_PARTIAL_KIND };
    let frame = FrameHeader::begin_with_number(kind, id, out);

    let mut writer = Writer::new(out).with_expiry_format(ExpiryFormat::Milliseconds);
    extension.put(&mut writer, true);
    put_value(&value, omission, &mut writer)
        .and_then(|()| replicate::put_request(&request, &mut writer))
        .and_then(|()| frame.end(out))
        .expect("a short body fits a frame");
}

/// Decodes the frame at the front of `buffer` and returns it with its length. Returns `None` if the frame is incomplete
/// or of another kind. After an error the link must be closed.
#[inline]
pub fn decode_partial(buffer: &[u8]) -> Result<Option<(PartialReplicate<'_>, usize)>, FrameError> {
    if matches!(buffer.get(KIND_OFFSET), Some(&(PARTIAL_KIND | EXTENDED_PARTIAL_KIND))) {
        decode_frame(buffer)
    } else {
        Ok(None)
    }
}

/// Skips to the key of a request, and returns it.
pub(super) fn peek_key<'a>(reader: &mut Reader<'a>) -> Result<KeyField<'a>, FrameError> {
    take_value(reader)?;
    replicate::peek_key(reader)
}

fn decode_frame(buffer: &[u8]) -> Result<Option<(PartialReplicate<'_>, usize)>, FrameError> {
    let Some(header) = FrameHeader::peek(buffer, UNFRAGMENTED_BYTES_MAX)? else { return Ok(None) };
    header.check_version_and_flags()?;

    let frame_len = HEADER_BYTES + header.body_len;
    let Some(body) = buffer.get(HEADER_BYTES..frame_len) else { return Ok(None) };

    let mut reader = Reader::new(body).with_millis(true).with_key_tokens(header.has_key_tokens());
    extension::skip(header.kind, &mut reader)?;
    let value = take_value(&mut reader)?;
    let replicate = replicate::take_borrowed(&mut reader)?;
    reader.finish()?;

    if !matches!(replicate.entry, Some(EntryRef { body: BodyRef::Item(item), .. }) if item.value.is_empty()) {
        return Err(FrameError::Value { what: "request with a partial item", value: header.id.0 });
    }
    Ok(Some((PartialReplicate { id: header.id, replicate, value }, frame_len)))
}

fn put_value(value: &[u8], omission: &Omission, writer: &mut Writer<'_>) -> Result<(), FrameError> {
    writer.bool(omission.allows_witness);
    writer.option(omission.base, Writer::version);

    writer.value(ValueRef::Borrowed(&value[..omission.range.start]))?;
    writer.u32(omission.range.len() as u32);
    writer.value(ValueRef::Borrowed(&value[omission.range.end..]))
}

fn take_value<'a>(reader: &mut Reader<'a>) -> Result<PartialValue<'a>, FrameError> {
    let allows_witness = reader.bool()?;
    let base = reader.option(Reader::version)?;

    let prefix = reader.value_ref()?;
    let omitted_len = reader.u32()? as usize;
    let suffix = reader.value_ref()?;

    if omitted_len > ITEM_BYTES_MAX {
        return Err(FrameError::TooLong(omitted_len));
    }
    Ok(PartialValue { prefix, omitted_len, suffix, base, allows_witness })
}
