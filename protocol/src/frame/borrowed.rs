//! Zero-copy decoding of the frames that busy replicas exchange most: replication, comparisons and acknowledgements.
//!
//! These messages borrow from the link's receive buffer and are handled before it advances, so a replicated entry is
//! copied only once, into the store. [`FrameDecoder`](super::FrameDecoder) decodes all other frames.

use super::acknowledgements::Acknowledgements;
use super::header::{ACKNOWLEDGEMENTS_KIND, FrameHeader, FrameKind, HEADER_BYTES, KIND_OFFSET};
use super::reader::Reader;
use super::{CompareRequestRef, FrameError, compare, extension, replicate};
use crate::limits::{ACKNOWLEDGEMENTS_BYTES_MAX, FRAME_BYTES_MAX};
use crate::message::{ReplicateRef, RequestId};

/// A message that borrows from the receive buffer.
#[derive(Clone, Debug)]
pub enum BorrowedMessage<'a> {
    /// A borrowed [`Request::Replicate`](crate::message::Request::Replicate).
    Replicate(RequestId, ReplicateRef<'a>),
    /// A borrowed [`Request::Compare`](crate::message::Request::Compare).
    Compare(RequestId, CompareRequestRef<'a>),
    /// Many replies of the kind [`Reply::Replicate`](crate::message::Reply::Replicate).
    Acknowledgements(Acknowledgements<'a>),
}

const REPLICATE_KIND: u8 = FrameKind::Replicate as u8;
const REPLICATE_MS_KIND: u8 = FrameKind::ReplicateMs as u8;
const EXTENDED_REPLICATE_KIND: u8 = FrameKind::ExtendedReplicate as u8;
const COMPARE_KIND: u8 = FrameKind::CompareRequest as u8;

/// Decodes the frame at the front of `buffer` and returns it with its length. Returns `None` if the frame is incomplete
/// or of a kind that cannot be borrowed. After an error the link must be closed.
pub fn decode_borrowed(buffer: &[u8]) -> Result<Option<(BorrowedMessage<'_>, usize)>, FrameError> {
    let body_bytes_max = match buffer.get(KIND_OFFSET) {
        Some(&(REPLICATE_KIND | REPLICATE_MS_KIND | EXTENDED_REPLICATE_KIND | COMPARE_KIND)) => FRAME_BYTES_MAX,
        Some(&ACKNOWLEDGEMENTS_KIND) => ACKNOWLEDGEMENTS_BYTES_MAX,
        _ => return Ok(None),
    };
    let Some(header) = FrameHeader::peek(buffer, body_bytes_max)? else { return Ok(None) };
    header.check_version_and_flags()?;
    let frame_len = HEADER_BYTES + header.body_len;
    let Some(body) = buffer.get(HEADER_BYTES..frame_len) else { return Ok(None) };
    let has_millis = matches!(header.kind, REPLICATE_MS_KIND | EXTENDED_REPLICATE_KIND);
    let mut reader = Reader::new(body).with_millis(has_millis).with_key_tokens(header.has_key_tokens());
    let message = match header.kind {
        REPLICATE_KIND | REPLICATE_MS_KIND | EXTENDED_REPLICATE_KIND => {
            extension::skip(header.kind, &mut reader)?;
            BorrowedMessage::Replicate(header.id, replicate::take_borrowed(&mut reader)?)
        }
        COMPARE_KIND => BorrowedMessage::Compare(header.id, compare::take_borrowed(&mut reader)?),
        _ => return Ok(Some((BorrowedMessage::Acknowledgements(Acknowledgements::of(header.id, body)?), frame_len))),
    };
    reader.finish()?;
    Ok(Some((message, frame_len)))
}
