//! The receiving side of a link: decodes frames, and reassembles fragmented messages.
//!
//! A fragmented message gets one allocation of exactly its length when the receiver grants the send credit. Its pages
//! are touched only as bytes arrive, so a peer that announces much and sends little costs only what it sent, and at
//! most `limits::FIRST_FRAGMENT_BYTES_MAX` before the credit. The message is decoded after its last byte has arrived.
//! The caller decides when to grant a credit.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes, BytesMut};

use super::buffers::ValueBuffers;
use super::context::{CONTEXT_BYTES_MAX, TraceContext, take_context};
use super::fragment::{ReceivedFragment, SendCredit, take_credit, take_fragment};
use super::header::{
    ACKNOWLEDGEMENTS_KIND, CONTEXT_KIND, FrameHeader, FrameKind, HEADER_BYTES, KIND_OFFSET, REPLY_CREDIT_KIND,
    REPLY_FRAGMENT_KIND, REQUEST_CREDIT_KIND, REQUEST_FRAGMENT_KIND,
};
use super::{FrameError, Reader, decode_into, take_body};
use crate::limits::{FIRST_FRAGMENT_BYTES_MAX, FRAGMENT_FRAME_BYTES_MAX, MESSAGE_BYTES_MAX, STREAMS_MAX};
use crate::message::{Message, RequestId};

/// The result of decoding one frame.
#[derive(Clone, PartialEq, Debug)]
pub enum DecodedFrame {
    /// A complete message, from a single frame or from its last fragment.
    Message(Message),
    /// The first fragment of a message with this many bytes. It waits for [`FrameDecoder::grant`] or
    /// [`FrameDecoder::deny`].
    Started(RequestId, usize),
    /// A further fragment of a message that is still incomplete.
    Partial(RequestId),
    /// The peer's credit for a message that this side is sending.
    Credit(RequestId, SendCredit),
    /// The trace context of the request with this id, which follows.
    Context(RequestId, TraceContext),
}

/// Decodes the frames of one link, and holds its partly received messages.
#[derive(Debug)]
pub struct FrameDecoder {
    buffers: &'static ValueBuffers,
    open: BTreeMap<RequestId, PartialMessage>,
}

#[derive(Debug)]
struct PartialMessage {
    kind: FrameKind,
    body_len: usize,
    has_credit: bool,
    body: Vec<u8>,
}

impl Default for FrameDecoder {
    fn default() -> Self {
        Self::with_buffers(ValueBuffers::ALLOCATOR)
    }
}

impl FrameDecoder {
    /// Creates a decoder that puts large values and fragmented messages into these buffers.
    pub fn with_buffers(buffers: &'static ValueBuffers) -> Self {
        Self { buffers, open: BTreeMap::new() }
    }

    /// Decodes and consumes one frame from the front of `buffer`, or returns `None` if it is incomplete. Errors are as
    /// in [`decode`](super::decode). Call [`decode_borrowed`](super::decode_borrowed) first, because only that decodes batched
    /// acknowledgements.
    pub fn decode(&mut self, buffer: &mut BytesMut) -> Result<Option<DecodedFrame>, FrameError> {
        match buffer.get(KIND_OFFSET) {
            Some(&(REQUEST_FRAGMENT_KIND | REPLY_FRAGMENT_KIND | REQUEST_CREDIT_KIND | REPLY_CREDIT_KIND)) => {}
            // The frame is incomplete, or `decode_borrowed` would have consumed it.
            Some(&ACKNOWLEDGEMENTS_KIND) => return Ok(None),
            Some(&CONTEXT_KIND) => return decode_context(buffer),
            _ => return Ok(decode_into(buffer, self.buffers)?.map(DecodedFrame::Message)),
        }
        let Some(header) = FrameHeader::peek(buffer, FRAGMENT_FRAME_BYTES_MAX - HEADER_BYTES)? else { return Ok(None) };
        header.check_version_and_flags()?;
        let Some(body) = buffer.get(HEADER_BYTES..HEADER_BYTES + header.body_len) else { return Ok(None) };
        let decoded = if matches!(header.kind, REQUEST_FRAGMENT_KIND | REPLY_FRAGMENT_KIND) {
            self.add_fragment(header.id, &take_fragment(&header, body)?)
        } else {
            take_credit(body).map(|credit| DecodedFrame::Credit(header.id, credit))
        };
        // The last fragment of a refused message is consumed too, so that the link can continue.
        buffer.advance(HEADER_BYTES + header.body_len);
        decoded.map(Some)
    }

    /// Allocates memory for a message whose first fragment has arrived. Returns false, and drops the message, if the
    /// allocation fails.
    pub fn grant(&mut self, id: RequestId) -> bool {
        let Some(partial) = self.open.get_mut(&id).filter(|partial| !partial.has_credit) else { return false };
        let Some(mut body) = (self.buffers.take)(partial.body_len) else {
            self.open.remove(&id);
            return false;
        };
        body.extend_from_slice(&partial.body);
        // Sharing the first fragment's buffer lets its source have it back.
        drop((self.buffers.share)(std::mem::replace(&mut partial.body, body)));
        partial.has_credit = true;
        true
    }

    /// Drops a partly received message. The peer gets [`SendCredit::Denied`] and sends no more of it.
    pub fn deny(&mut self, id: RequestId) {
        self.open.remove(&id);
    }

    /// Whether a message with a granted credit is still incomplete.
    pub fn expects_fragments(&self) -> bool {
        self.open.values().any(|partial| partial.has_credit)
    }

    /// The number of bytes received for incomplete messages.
    pub fn held_bytes(&self) -> usize {
        self.open.values().map(|partial| partial.body.len()).sum()
    }

    fn add_fragment(&mut self, id: RequestId, fragment: &ReceivedFragment<'_>) -> Result<DecodedFrame, FrameError> {
        if fragment.body_len > MESSAGE_BYTES_MAX {
            return Err(FrameError::TooLong(fragment.body_len));
        }
        let Some(partial) = self.open.get_mut(&id) else { return self.begin(id, fragment) };
        if (fragment.kind, fragment.body_len) != (partial.kind, partial.body_len) {
            return Err(FrameError::Fragment("is of another message than those before it"));
        }
        if fragment.offset != partial.body.len() {
            return Err(FrameError::Fragment("has the wrong offset"));
        }
        if !partial.has_credit {
            return Err(FrameError::Fragment("came without a send credit"));
        }
        if fragment.bytes.len() > partial.body_len - partial.body.len() {
            return Err(FrameError::Fragment("goes past its message's end"));
        }
        partial.body.extend_from_slice(fragment.bytes);
        if partial.body.len() < partial.body_len {
            return Ok(DecodedFrame::Partial(id));
        }
        let complete = self.open.remove(&id).map(|partial| partial.body).unwrap_or_default();
        decode_message(fragment.kind, id, &(self.buffers.share)(complete), self.buffers).map(DecodedFrame::Message)
    }

    fn begin(&mut self, id: RequestId, fragment: &ReceivedFragment<'_>) -> Result<DecodedFrame, FrameError> {
        if fragment.offset != 0 {
            return Err(FrameError::Fragment("has no beginning"));
        }
        if fragment.bytes.len() >= fragment.body_len || fragment.bytes.len() > FIRST_FRAGMENT_BYTES_MAX {
            return Err(FrameError::Fragment("begins with too much"));
        }
        if self.open.len() >= STREAMS_MAX {
            return Err(FrameError::Fragment("begins one message too many"));
        }
        let (kind, body_len) = (fragment.kind, fragment.body_len);
        let mut body = (self.buffers.take)(fragment.bytes.len()).unwrap_or_default();
        body.extend_from_slice(fragment.bytes);
        self.open.insert(id, PartialMessage { kind, body_len, has_credit: false, body });
        Ok(DecodedFrame::Started(id, body_len))
    }
}

fn decode_context(buffer: &mut BytesMut) -> Result<Option<DecodedFrame>, FrameError> {
    let Some(header) = FrameHeader::peek(buffer, CONTEXT_BYTES_MAX)? else { return Ok(None) };
    header.check_version_and_flags()?;
    let Some(body) = buffer.get(HEADER_BYTES..HEADER_BYTES + header.body_len) else { return Ok(None) };
    let context = take_context(body)?;
    buffer.advance(HEADER_BYTES + header.body_len);
    Ok(Some(DecodedFrame::Context(header.id, context)))
}

fn decode_message(
    kind: FrameKind,
    id: RequestId,
    body: &Bytes,
    buffers: &'static ValueBuffers,
) -> Result<Message, FrameError> {
    let mut reader = Reader::from_shared(body).with_millis(kind.has_millis()).with_buffers(buffers);
    let message = take_body(kind, id, &mut reader)?;
    reader.finish()?;
    Ok(message)
}
