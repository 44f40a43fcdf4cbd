//! Looks ahead in a link's receive buffer for the frames that will write to the store.
//!
//! The receiver prefetches the memory of their keys together, so that the CPU cache misses overlap. Nothing else depends
//! on the result: a malformed frame is skipped here, and refused when it is decoded.

use super::header::{EXTENDED_PARTIAL_KIND, FrameHeader, FrameKind, HEADER_BYTES, PARTIAL_KIND};
use super::reader::{KeyField, Reader};
use super::{extension, partial, replicate, write};
use crate::key::Token;
use crate::limits::FRAME_BYTES_MAX;
use crate::message::RequestId;

const WRITE: u8 = FrameKind::WriteRequest as u8;
const WRITE_MS: u8 = FrameKind::WriteRequestMs as u8;
const REPLICATE: u8 = FrameKind::Replicate as u8;
const REPLICATE_MS: u8 = FrameKind::ReplicateMs as u8;
const WRITE_REPLY: u8 = FrameKind::WriteReply as u8;
const WRITE_REPLY_MS: u8 = FrameKind::WriteReplyMs as u8;
const EXTENDED_WRITE: u8 = FrameKind::ExtendedWriteRequest as u8;
const EXTENDED_REPLICATE: u8 = FrameKind::ExtendedReplicate as u8;
const EXTENDED_WRITE_REPLY: u8 = FrameKind::ExtendedWriteReply as u8;

/// A write that a received frame is about to cause.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UpcomingWrite<'a> {
    /// A request to write or replicate this key, whose length is not checked yet.
    Key(&'a [u8]),
    /// The leader has ordered the write with this id, and the receiver is to store it.
    Ordered(RequestId),
}

/// An [`UpcomingWrite`], with what its frame says about the key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct PeekedWrite<'a> {
    /// The write.
    pub write: UpcomingWrite<'a>,
    /// The key's token, if the frame carries it.
    pub token: Option<Token>,
}

/// Yields one item for each complete frame at the front of `buffer`: the write that it causes, if any.
pub fn upcoming_writes(buffer: &[u8]) -> impl Iterator<Item = Option<UpcomingWrite<'_>>> {
    peek_writes(buffer).map(|peeked| Some(peeked?.write))
}

/// Like [`upcoming_writes`], with the tokens.
pub fn peek_writes(mut buffer: &[u8]) -> impl Iterator<Item = Option<PeekedWrite<'_>>> {
    std::iter::from_fn(move || {
        let header = FrameHeader::peek(buffer, FRAME_BYTES_MAX).ok()??;
        let (frame, rest) = buffer.split_at_checked(HEADER_BYTES + header.body_len)?;
        buffer = rest;

        Some(peek_write(&header, &frame[HEADER_BYTES..]))
    })
}

#[inline]
fn peek_write<'a>(header: &FrameHeader, body: &'a [u8]) -> Option<PeekedWrite<'a>> {
    let mut reader = Reader::new(body).with_key_tokens(header.has_key_tokens());
    extension::skip(header.kind, &mut reader).ok()?;

    let of_key = |(key, token): KeyField<'a>| PeekedWrite { write: UpcomingWrite::Key(key), token };
    match header.kind {
        WRITE | WRITE_MS | EXTENDED_WRITE => write::peek_key(&mut reader).ok().map(of_key),
        REPLICATE | REPLICATE_MS | EXTENDED_REPLICATE => replicate::peek_key(&mut reader).ok().map(of_key),
        PARTIAL_KIND | EXTENDED_PARTIAL_KIND => partial::peek_key(&mut reader).ok().map(of_key),
        WRITE_REPLY | WRITE_REPLY_MS | EXTENDED_WRITE_REPLY if write::is_ordered(&mut reader) => {
            Some(PeekedWrite { write: UpcomingWrite::Ordered(header.id), token: None })
        }
        _ => None,
    }
}
