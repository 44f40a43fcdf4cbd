//! Encodes and decodes messages. Every peer gets the same bytes, which `tests/pinned/` has for release 0.6.0.

mod batch;
mod custom;
mod extended;
#[cfg(test)]
mod tests;

use bytes::{Buf, BytesMut};
use memring_protocol::frame::{
    self, Acknowledgements, CompareRequestRef, Extension, FragmentedMessage, FrameError, ReadRequestRef, ValueBuffers,
};
use memring_protocol::message::{self as published, RequestId, WriteReply};
use memring_protocol::partial::Omission;

use crate::compat::write::{interpret_borrowed, publish, publish_borrowed};
use crate::compat::{from_published, interpret_read, publish_read, with_published};
use crate::message::{Message, Reply, Request};
use crate::write::{PartialReplicate, Replicate, ReplicateRef};

/// `None` if a complete frame was appended. A long message, or one with large values, is returned instead.
pub type Encoded = Result<Option<FragmentedMessage>, FrameError>;

/// A message that borrows from the receive buffer.
#[derive(Clone, Debug)]
pub enum BorrowedMessage<'a> {
    /// A borrowed [`Request::Replicate`].
    Replicate(RequestId, &'a ReplicateRef<'a>),
    /// The same with a partial entry.
    Partial(&'a PartialReplicate<'a>),
    /// A borrowed [`Request::Compare`].
    Compare(RequestId, &'a CompareRequestRef<'a>),
    /// Many replies of the kind [`Reply::Replicate`].
    Acknowledgements(Acknowledgements<'a>),
}

/// Encodes a message.
#[inline]
pub fn encode(message: Message, out: &mut BytesMut) -> Encoded {
    match encode_directly(&message, out) {
        Some(encoded) => encoded,
        None => encode_converted(message, out),
    }
}

/// Encodes a read, a write or its reply from where it lies. Returns `None` for other messages.
fn encode_directly(message: &Message, out: &mut BytesMut) -> Option<Encoded> {
    let extension = || extended::of_message(message).with_key_tokens();
    Some(match message {
        Message::Request(id, Request::Read(read)) if !read.is_last_resort => {
            frame::encode_read(*id, &publish_read(read), &extension(), out)
        }
        Message::Request(id, Request::Write(write)) if write.mutations.one().is_some() => {
            frame::encode_write(*id, &publish(write), &extension(), out)
        }
        Message::Reply(id, Reply::Write(reply)) => frame::encode_write_reply(*id, reply, &extension(), out),
        Message::Reply(id, Reply::Ordered(version, _)) => {
            frame::encode_write_reply(*id, &WriteReply::Ordered(*version), &extension(), out)
        }
        _ => return None,
    })
}

/// Encodes a message as a custom frame, or by way of the published type.
fn encode_converted(message: Message, out: &mut BytesMut) -> Encoded {
    if let Some(encoded) = custom::encode(&message, out) {
        return encoded.map(|()| None);
    }

    let extension = extended::of_message(&message).with_key_tokens();
    with_published(message, |published| encode_published(published, &extension, out))
}

/// Not inlined, because [`with_published`] calls it once for each variant.
#[inline(never)]
fn encode_published(message: published::Message, extension: &Extension, out: &mut BytesMut) -> Encoded {
    frame::encode_extended(&message, extension, out)
}

/// Like [`encode`], for a request that several peers get.
#[inline]
pub fn encode_replicate(id: RequestId, replicate: &Replicate, out: &mut BytesMut) -> Encoded {
    let extension = extended::of_lineage(replicate.lineage).with_key_tokens();
    frame::encode_extended_replicate(id, &publish_borrowed(replicate), &extension, out)
}

/// Encodes a partial entry.
pub fn encode_partial(id: RequestId, replicate: &Replicate, omission: &Omission, out: &mut BytesMut) -> Encoded {
    let extension = extended::of_lineage(replicate.lineage).with_key_tokens();
    frame::encode_extended_partial(id, publish_borrowed(replicate), omission, &extension, out);
    Ok(None)
}

/// Passes the frame at the front of `buffer` to `handle`, and returns its length with the result. Returns `None` if the
/// frame is incomplete, or of a kind that cannot be borrowed. After an error the link must be closed.
#[inline(always)]
pub fn decode_borrowed<T>(
    buffer: &[u8],
    handle: impl FnOnce(BorrowedMessage<'_>) -> T,
) -> Result<Option<(usize, T)>, FrameError> {
    let replicate;
    let partial;
    let lineage = || extended::to_lineage(&Extension::of_frame(buffer));
    let decoded = frame::decode_borrowed(buffer);

    let (message, frame_len) = match decoded {
        Ok(Some((frame::BorrowedMessage::Replicate(id, ref request), frame_len))) => {
            replicate = interpret_borrowed(request, lineage());
            (BorrowedMessage::Replicate(id, &replicate), frame_len)
        }
        Ok(Some((frame::BorrowedMessage::Compare(id, ref compare), frame_len))) => {
            (BorrowedMessage::Compare(id, compare), frame_len)
        }
        Ok(Some((frame::BorrowedMessage::Acknowledgements(batch), frame_len))) => {
            (BorrowedMessage::Acknowledgements(batch), frame_len)
        }
        Ok(None) => {
            let Some((request, frame_len)) = frame::decode_partial(buffer)? else { return Ok(None) };
            let replicate = interpret_borrowed(&request.replicate, lineage());
            partial = PartialReplicate { id: request.id, replicate, value: request.value };
            (BorrowedMessage::Partial(&partial), frame_len)
        }
        Err(error) => return Err(error),
    };
    Ok(Some((frame_len, handle(message))))
}

/// Copies a read that cannot be answered in place.
pub fn to_owned_read(read: &ReadRequestRef<'_>) -> Request {
    Request::Read(interpret_read(read.to_request()))
}

/// Decodes and consumes a message that is one frame. Returns `None` if that is incomplete.
#[inline]
pub fn decode(buffer: &mut BytesMut) -> Result<Option<Message>, FrameError> {
    let mut rest = &buffer[..];
    let decoded = decode_slice(&mut rest, ValueBuffers::ALLOCATOR);

    buffer.advance(buffer.len() - rest.len());
    decoded
}

/// Like [`decode`], and shortens the slice by the frame. Large values go into `buffers`.
#[inline]
pub fn decode_slice(buffer: &mut &[u8], buffers: &'static ValueBuffers) -> Result<Option<Message>, FrameError> {
    if frame::is_custom(buffer) {
        return custom::decode(buffer);
    }

    let extension = Extension::of_frame(buffer);
    let mut decoded = decode_published(buffer, buffers);
    if !extension.is_empty()
        && let Ok(Some(message)) = &mut decoded
    {
        extended::complete(message, &extension);
    }
    decoded
}

#[inline(never)]
fn decode_published(buffer: &mut &[u8], buffers: &'static ValueBuffers) -> Result<Option<Message>, FrameError> {
    frame::decode_slice(buffer, buffers)
}

/// Returns what a message from a [`FrameDecoder`](frame::FrameDecoder) means.
pub fn interpret(message: published::Message, extension: &Extension) -> Message {
    let mut message = from_published(message);
    extended::complete(&mut message, extension);
    message
}
