//! The receiving side of a link: decodes frames, and reassembles fragmented messages.
//!
//! A fragmented message gets one allocation of exactly its length when the receiver grants the send credit. Its pages
//! are touched only as bytes arrive, so a peer that announces much and sends little costs only what it sent, and at
//! most `limits::FIRST_FRAGMENT_BYTES_MAX` before the credit. The message is decoded after its last byte has arrived.
//! The caller decides when to grant a credit.
//!
//! The rest of a long frame can be read *directly*: from the socket into the allocation of its message, so that a large
//! value is not copied. See [`FrameDecoder::begin_direct`].

use std::collections::btree_map::{BTreeMap, Entry};

use bytes::{Buf, BytesMut};

use super::buffers::ValueBuffers;
use super::context::{CONTEXT_BYTES_MAX, TraceContext, take_context};
use super::fragment::{ReceivedFragment, SendCredit, take_credit, take_fragment};
use super::header::{
    ACKNOWLEDGEMENTS_KIND, CONTEXT_KIND, FrameHeader, FrameKind, HEADER_BYTES, KIND_OFFSET, REPLY_CREDIT_KIND,
    REPLY_FRAGMENT_KIND, REQUEST_CREDIT_KIND, REQUEST_FRAGMENT_KIND,
};
use super::reader::SharedBody;
use super::{Extension, FrameError, Reader, decode_into, take_body};
use crate::limits::{
    FIRST_FRAGMENT_BYTES_MAX, FRAGMENT_FRAME_BYTES_MAX, MESSAGE_BYTES_MAX, STREAMS_MAX, UNFRAGMENTED_READ_BYTES_MAX,
};
use crate::message::{Message, RequestId};

/// The shortest body that is read directly. Copying a shorter one costs less than the system calls.
const DIRECT_BYTES_MIN: usize = 32 * 1024;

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
    reply_buffers: Option<&'static ValueBuffers>,
    open: BTreeMap<RequestId, PartialMessage>,
    direct: Option<DirectFrame>,
    extension: Extension,
}

/// A frame whose rest is being read into its message. That message is not among the open ones meanwhile.
#[derive(Debug)]
struct DirectFrame {
    id: RequestId,
    message: PartialMessage,
    /// The length of the message's body at the end of this frame.
    end: usize,
}

#[derive(Debug)]
struct PartialMessage {
    kind: FrameKind,
    body_len: usize,
    has_credit: bool,
    body: Vec<u8>,
    /// The source of `body`, if it is a buffer for read replies.
    reply_buffers: Option<&'static ValueBuffers>,
}

impl PartialMessage {
    /// Checks that `fragment`, with a payload of `len` bytes, is the next one of this message.
    fn check_next(&self, fragment: &ReceivedFragment<'_>, len: usize) -> Result<(), FrameError> {
        if (fragment.kind, fragment.body_len) != (self.kind, self.body_len) {
            return Err(FrameError::Fragment("is of another message than those before it"));
        }
        if fragment.offset != self.body.len() {
            return Err(FrameError::Fragment("has the wrong offset"));
        }
        if !self.has_credit {
            return Err(FrameError::Fragment("came without a send credit"));
        }
        if len > self.body_len - self.body.len() {
            return Err(FrameError::Fragment("goes past its message's end"));
        }
        Ok(())
    }
}

impl Default for FrameDecoder {
    fn default() -> Self {
        Self::with_buffers(ValueBuffers::ALLOCATOR)
    }
}

impl FrameDecoder {
    /// Creates a decoder that puts large values and fragmented messages into these buffers.
    pub fn with_buffers(buffers: &'static ValueBuffers) -> Self {
        Self { buffers, reply_buffers: None, open: BTreeMap::new(), direct: None, extension: Extension::NONE }
    }

    /// Receives long read replies into these buffers, and returns all their values as slices. The smallest slice keeps
    /// its buffer allocated, so the source should have a limit. If it declines, the ordinary buffers are used.
    pub fn with_reply_buffers(self, buffers: &'static ValueBuffers) -> Self {
        Self { reply_buffers: Some(buffers), ..self }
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
            _ => {
                self.extension = Extension::of_frame(buffer);
                return Ok(decode_into(buffer, self.buffers)?.map(DecodedFrame::Message));
            }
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

    /// The extension of the message that the last call has returned.
    #[inline]
    pub fn extension(&self) -> &Extension {
        &self.extension
    }

    /// Consumes `buffer` if it is the beginning of a long fragment, write or read reply, for which [`Self::decode`] has just
    /// returned `None`. The link's next bytes then belong in [`Self::direct_buffer`]. Other frames, malformed ones too,
    /// are left for `decode`.
    pub fn begin_direct(&mut self, buffer: &mut BytesMut) -> bool {
        let Ok(Some(header)) = FrameHeader::peek(buffer, UNFRAGMENTED_READ_BYTES_MAX) else { return false };
        let received = &buffer[HEADER_BYTES..];
        if header.body_len < DIRECT_BYTES_MIN || header.body_len <= received.len() {
            return false;
        }
        let missing = header.body_len - received.len();
        let Some(message) = self.message_with(&header, received, missing) else { return false };
        self.direct = Some(DirectFrame { id: header.id, end: message.body.len() + missing, message });
        buffer.advance(buffer.len());
        true
    }

    /// Returns the buffer of the frame that is read directly, and the most bytes to append. It has capacity for them.
    pub fn direct_buffer(&mut self) -> Option<(&mut Vec<u8>, usize)> {
        let DirectFrame { message, end, .. } = self.direct.as_mut()?;
        let missing = *end - message.body.len();
        Some((&mut message.body, missing))
    }

    /// Decodes the frame that is read directly, or returns `None` if it is incomplete. Errors are as in [`Self::decode`].
    pub fn finish_direct(&mut self) -> Result<Option<DecodedFrame>, FrameError> {
        let complete = self.direct.take_if(|direct| direct.message.body.len() == direct.end);
        complete.map(|direct| self.end_frame(direct.id, direct.message)).transpose()
    }

    /// Allocates memory for a message whose first fragment has arrived. Returns false, and drops the message, if the
    /// allocation fails.
    pub fn grant(&mut self, id: RequestId) -> bool {
        let first = match self.open.entry(id) {
            Entry::Occupied(open) if !open.get().has_credit => open.remove(),
            _ => return false,
        };
        let Some(message) = self.allocate(first.kind, first.body_len, &first.body) else { return false };
        self.open.insert(id, PartialMessage { has_credit: true, ..message });

        // Sharing the first fragment's buffer lets its source have it back.
        drop((self.buffers.share)(first.body));
        true
    }

    /// Drops a partly received message. The peer gets [`SendCredit::Denied`] and sends no more of it.
    pub fn deny(&mut self, id: RequestId) {
        self.open.remove(&id);
    }

    /// Whether a message with a granted credit is still incomplete.
    pub fn expects_fragments(&self) -> bool {
        self.incomplete().any(|partial| partial.has_credit)
    }

    /// The number of bytes received for incomplete messages.
    pub fn held_bytes(&self) -> usize {
        self.incomplete().map(|partial| partial.body.len()).sum()
    }

    fn incomplete(&self) -> impl Iterator<Item = &PartialMessage> {
        self.open.values().chain(self.direct.as_ref().map(|direct| &direct.message))
    }

    /// Returns the message of an incomplete frame with the `received` part of its body added, if the `missing` bytes
    /// may be read directly.
    fn message_with(&mut self, header: &FrameHeader, received: &[u8], missing: usize) -> Option<PartialMessage> {
        if matches!(header.kind, REQUEST_FRAGMENT_KIND | REPLY_FRAGMENT_KIND) {
            let fragment = take_fragment(header, received).ok()?;
            self.open.get(&header.id)?.check_next(&fragment, fragment.bytes.len() + missing).ok()?;
            let mut message = self.open.remove(&header.id)?;
            message.body.extend_from_slice(fragment.bytes);
            return Some(message);
        }

        let kind = header.known_kind().ok()?;
        let has_values = matches!(
            kind.with_millis(),
            FrameKind::ReadReplyMs
                | FrameKind::WriteRequestMs
                | FrameKind::WriteReplyMs
                | FrameKind::ReplicateMs
                | FrameKind::ExtendedWriteRequest
                | FrameKind::ExtendedReplicate
        );
        if has_values { self.allocate(kind, header.body_len, received) } else { None }
    }

    /// Returns a message with memory for its complete body, which begins with `received`.
    fn allocate(&self, kind: FrameKind, body_len: usize, received: &[u8]) -> Option<PartialMessage> {
        let reply_buffers = self.reply_buffers.filter(|_| kind.is_read_reply());
        let (mut body, reply_buffers) = match reply_buffers.and_then(|buffers| (buffers.take)(body_len)) {
            Some(body) => (body, reply_buffers),
            None => ((self.buffers.take)(body_len)?, None),
        };

        body.extend_from_slice(received);
        Some(PartialMessage { kind, body_len, has_credit: false, body, reply_buffers })
    }

    fn add_fragment(&mut self, id: RequestId, fragment: &ReceivedFragment<'_>) -> Result<DecodedFrame, FrameError> {
        if fragment.body_len > MESSAGE_BYTES_MAX {
            return Err(FrameError::TooLong(fragment.body_len));
        }
        let Some(mut message) = self.open.remove(&id) else { return self.begin(id, fragment) };
        message.check_next(fragment, fragment.bytes.len())?;
        message.body.extend_from_slice(fragment.bytes);
        self.end_frame(id, message)
    }

    /// Decodes a message if its last frame has ended, and keeps it open otherwise.
    fn end_frame(&mut self, id: RequestId, message: PartialMessage) -> Result<DecodedFrame, FrameError> {
        if message.body.len() < message.body_len {
            self.open.insert(id, message);
            return Ok(DecodedFrame::Partial(id));
        }

        self.extension = Extension::of_body(message.kind as u8, &message.body);
        let body = match message.reply_buffers {
            Some(buffers) => SharedBody { bytes: (buffers.share)(message.body), copied_bytes_max: 0 },
            None => SharedBody { bytes: (self.buffers.share)(message.body), copied_bytes_max: message.body_len / 2 },
        };
        decode_message(message.kind, id, &body, self.buffers).map(DecodedFrame::Message)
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
        self.open.insert(id, PartialMessage { kind, body_len, has_credit: false, body, reply_buffers: None });
        Ok(DecodedFrame::Started(id, body_len))
    }
}

/// Whether the frame at the front of `buffer` is anything but one message, so that only a [`FrameDecoder`] accepts it.
#[inline]
pub fn needs_decoder(buffer: &[u8]) -> bool {
    matches!(
        buffer.get(KIND_OFFSET),
        Some(
            &(REQUEST_FRAGMENT_KIND
                | REPLY_FRAGMENT_KIND
                | REQUEST_CREDIT_KIND
                | REPLY_CREDIT_KIND
                | ACKNOWLEDGEMENTS_KIND
                | CONTEXT_KIND)
        )
    )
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
    body: &SharedBody,
    buffers: &'static ValueBuffers,
) -> Result<Message, FrameError> {
    let mut reader = Reader::from_shared(body).with_millis(kind.has_millis()).with_buffers(buffers);
    let message = take_body(kind, id, &mut reader)?;
    reader.finish()?;
    Ok(message)
}
