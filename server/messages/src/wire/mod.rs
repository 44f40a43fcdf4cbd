//! Encodes messages for a peer with given features, and decodes what any release sends.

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

pub use crate::compat::needs_features;
use crate::compat::write::{interpret_borrowed, publish, publish_borrowed};
use crate::compat::{
    encode_oldest_form, encode_published, from_published, interpret_read, publish_read, with_published,
};
use crate::features::Features;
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

/// Encodes a message in the form that the peer understands.
#[inline]
pub fn encode(message: Message, peer: Features, out: &mut BytesMut) -> Encoded {
    match encode_directly(&message, peer, out) {
        Some(encoded) => encoded,
        None => encode_converted(message, peer, out),
    }
}

/// Encodes a read, a write or its reply from where it lies. Returns `None` for other messages, and for an older peer.
fn encode_directly(message: &Message, peer: Features, out: &mut BytesMut) -> Option<Encoded> {
    if !peer.takes_entries_unchanged() {
        return None;
    }

    let extension = || with_key_tokens(extended::of_message(message, peer), peer);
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
fn encode_converted(message: Message, peer: Features, out: &mut BytesMut) -> Encoded {
    if let Some(encoded) = custom::encode(&message, peer, out) {
        return encoded.map(|()| None);
    }

    let extension = with_key_tokens(extended::of_message(&message, peer), peer);
    with_published(message, |published| encode_published(published, &extension, peer, out))
}

/// Like [`encode`], for a request that several peers get.
#[inline]
pub fn encode_replicate(id: RequestId, replicate: &Replicate, peer: Features, out: &mut BytesMut) -> Encoded {
    if !peer.takes_entries_unchanged() {
        return encode_copy(id, replicate, peer, out);
    }

    let extension = with_key_tokens(extended::of_lineage(replicate.lineage, peer), peer);
    frame::encode_extended_replicate(id, &publish_borrowed(replicate), &extension, out)
}

/// Encodes a partial entry, or the complete one if the peer needs that.
pub fn encode_partial(
    id: RequestId,
    replicate: &Replicate,
    omission: &Omission,
    peer: Features,
    out: &mut BytesMut,
) -> Encoded {
    if !peer.supports(Features::PARTIAL_ENTRIES) {
        return encode_copy(id, replicate, peer, out);
    }

    let extension = with_key_tokens(extended::of_lineage(replicate.lineage, peer), peer);
    frame::encode_extended_partial(id, publish_borrowed(replicate), omission, &extension, out);
    Ok(None)
}

/// Encodes a message for a peer whose features are not known yet. Fails with [`FrameError::Fraction`] if that would
/// round an expiry. See also [`needs_features`].
pub fn encode_for_any_peer(message: Message, out: &mut BytesMut) -> Encoded {
    if let Some(encoded) = custom::encode(&message, Features::NONE, out) {
        return encoded.map(|()| None);
    }

    with_published(message, |published| encode_oldest_form(published, out))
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

#[inline]
fn with_key_tokens(extension: Extension, peer: Features) -> Extension {
    if peer.supports(Features::KEY_TOKENS) { extension.with_key_tokens() } else { extension }
}

#[cold]
fn encode_copy(id: RequestId, replicate: &Replicate, peer: Features, out: &mut BytesMut) -> Encoded {
    encode(Message::Request(id, Request::Replicate(replicate.clone())), peer, out)
}
