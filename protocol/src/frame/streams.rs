//! The receiving side of a link: frames in, whole messages out, whatever way they came.
//!
//! A message in fragments is put together in one allocation of exactly its length, which is taken when the receiver gives
//! leave and touched as bytes come: one that announces much and sends little costs what it sent, and at most
//! limits::OPENING_BYTES_MAX before there is leave. Nothing of it is seen before its last byte is there. Must not know
//! when there is room, or links.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes, BytesMut};

use super::context::{CONTEXT_BYTES_MAX, TraceContext, take_context};
use super::fragment::{ReceivedFragment, SendCredit, take_credit, take_fragment};
use super::header::{
    ACKNOWLEDGEMENTS_KIND, CONTEXT_KIND, FrameHeader, FrameKind, HEADER_BYTES, KIND_OFFSET, REPLY_CREDIT_KIND,
    REPLY_FRAGMENT_KIND, REQUEST_CREDIT_KIND, REQUEST_FRAGMENT_KIND,
};
use super::{FrameError, Reader, decode, take_body};
use crate::limits::{FIRST_FRAGMENT_BYTES_MAX, FRAGMENT_FRAME_BYTES_MAX, MESSAGE_BYTES_MAX, STREAMS_MAX};
use crate::message::{Message, RequestId};

/// What was taken from the front of a link's bytes.
#[derive(Clone, PartialEq, Debug)]
pub enum DecodedFrame {
    /// A whole message. If it came in fragments, its stream is over.
    Message(Message),
    /// A message of so many bytes has begun: it waits for [`Streams::go_on`] or [`Streams::decline`].
    Started(RequestId, usize),
    /// Some of a message came; there is more to come.
    Partial(RequestId),
    /// The peer's word about a message that this side sends.
    Credit(RequestId, SendCredit),
    /// The trace that the request of this id belongs to, which follows.
    Context(RequestId, TraceContext),
}

/// The messages that are half here.
#[derive(Debug, Default)]
pub struct FrameDecoder {
    open: BTreeMap<RequestId, PartialMessage>,
}

#[derive(Debug)]
struct PartialMessage {
    kind: FrameKind,
    body_len: usize,
    has_credit: bool,
    body: Vec<u8>,
}

impl FrameDecoder {
    /// Takes one frame from the front of `buffer`; `None` if it is not all there yet. Errors are as in [`decode`]. Frames
    /// that only [`read_in_place`](super::read_in_place) takes, it must have been given first.
    pub fn decode(&mut self, buffer: &mut BytesMut) -> Result<Option<DecodedFrame>, FrameError> {
        match buffer.get(KIND_OFFSET) {
            Some(&(REQUEST_FRAGMENT_KIND | REPLY_FRAGMENT_KIND | REQUEST_CREDIT_KIND | REPLY_CREDIT_KIND)) => {}
            // It is not whole, or it would have been read.
            Some(&ACKNOWLEDGEMENTS_KIND) => return Ok(None),
            Some(&CONTEXT_KIND) => return decode_context(buffer),
            _ => return Ok(decode(buffer)?.map(DecodedFrame::Message)),
        }
        let Some(header) = FrameHeader::peek(buffer, FRAGMENT_FRAME_BYTES_MAX - HEADER_BYTES)? else { return Ok(None) };
        header.check_version_and_flags()?;
        let Some(body) = buffer.get(HEADER_BYTES..HEADER_BYTES + header.body_len) else { return Ok(None) };
        let decoded = if matches!(header.kind, REQUEST_FRAGMENT_KIND | REPLY_FRAGMENT_KIND) {
            self.add_fragment(header.id, &take_fragment(&header, body)?)?
        } else {
            DecodedFrame::Credit(header.id, take_credit(body)?)
        };
        buffer.advance(HEADER_BYTES + header.body_len);
        Ok(Some(decoded))
    }

    /// Makes room for a message that has begun. False if there is no such memory: it is dropped then, as if declined.
    pub fn grant(&mut self, id: RequestId) -> bool {
        let Some(partial) = self.open.get_mut(&id).filter(|partial| !partial.has_credit) else { return false };
        let mut body = Vec::new();
        if body.try_reserve_exact(partial.body_len).is_err() {
            self.open.remove(&id);
            return false;
        }
        body.extend_from_slice(&partial.body);
        partial.body = body;
        partial.has_credit = true;
        true
    }

    /// Drops a message that has begun: the peer is told [`Leave::Never`] and sends no more of it.
    pub fn deny(&mut self, id: RequestId) {
        self.open.remove(&id);
    }

    /// Whether more of a message is to come that was given leave.
    pub fn expects_fragments(&self) -> bool {
        self.open.values().any(|partial| partial.has_credit)
    }

    /// Bytes held of messages that are not whole.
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
            return Err(FrameError::Fragment("is out of its place"));
        }
        if !partial.has_credit {
            return Err(FrameError::Fragment("came without leave"));
        }
        if fragment.bytes.len() > partial.body_len - partial.body.len() {
            return Err(FrameError::Fragment("goes past its message's end"));
        }
        partial.body.extend_from_slice(fragment.bytes);
        if partial.body.len() < partial.body_len {
            return Ok(DecodedFrame::Partial(id));
        }
        let complete = self.open.remove(&id).map(|partial| partial.body).unwrap_or_default();
        decode_message(fragment.kind, id, &Bytes::from(complete)).map(DecodedFrame::Message)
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
        let (kind, body_len, body) = (fragment.kind, fragment.body_len, fragment.bytes.to_vec());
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

fn decode_message(kind: FrameKind, id: RequestId, body: &Bytes) -> Result<Message, FrameError> {
    let mut reader = Reader::from_shared(body).with_millis(kind.has_millis());
    let message = take_body(kind, id, &mut reader)?;
    reader.finish()?;
    Ok(message)
}
