//! Encodes the most frequent messages from borrowed parts, so that a sender with its own message types need not build a
//! [`Message`](crate::message::Message) first. The frames are those of [`encode_extended`](super::encode_extended).

use bytes::BytesMut;

use super::header::FrameKind;
use super::{Extension, FragmentedMessage, FrameError, encode_extended_body, read, tokens, write};
use crate::key::Key;
use crate::message::{Mutation, ReadMode, ReadRequest, RequestId, WriteReply, WriteRequest};
use crate::ring::Epoch;
use crate::version::{Ballot, Slot};

/// A [`ReadRequest`] that borrows its keys.
#[derive(Clone, Copy, Debug)]
#[expect(missing_docs, reason = "the fields are those of `ReadRequest`")]
pub struct OutgoingRead<'a> {
    pub epoch: Epoch,
    pub mode: ReadMode,
    pub is_access: bool,
    pub keys: &'a [Key],
}

/// A [`WriteRequest`] that borrows its key and its mutation.
#[derive(Clone, Copy, Debug)]
#[expect(missing_docs, reason = "the fields are those of `WriteRequest`")]
pub struct OutgoingWrite<'a> {
    pub epoch: Epoch,
    pub key: &'a Key,
    pub mutation: &'a Mutation,
    pub copies: u8,
    pub takeover: bool,
    pub above: Ballot,
    pub upto: Ballot,
    pub timeout_ms: u32,
    pub is_background: bool,
    pub offered_by: Option<Slot>,
}

impl<'a> From<&'a ReadRequest> for OutgoingRead<'a> {
    fn from(read: &'a ReadRequest) -> Self {
        Self { epoch: read.epoch, mode: read.mode, is_access: read.is_access, keys: &read.keys }
    }
}

impl<'a> From<&'a WriteRequest> for OutgoingWrite<'a> {
    fn from(write: &'a WriteRequest) -> Self {
        let WriteRequest { epoch, copies, takeover, above, upto, timeout_ms, is_background, offered_by, .. } = *write;
        let (key, mutation) = (&write.key, &write.mutation);
        Self { epoch, key, mutation, copies, takeover, above, upto, timeout_ms, is_background, offered_by }
    }
}

impl OutgoingRead<'_> {
    /// Converts to an owned request.
    pub fn to_request(&self) -> ReadRequest {
        ReadRequest { epoch: self.epoch, mode: self.mode, is_access: self.is_access, keys: self.keys.to_vec() }
    }
}

impl OutgoingWrite<'_> {
    /// Converts to an owned request.
    pub fn to_request(&self) -> WriteRequest {
        let Self { epoch, copies, takeover, above, upto, timeout_ms, is_background, offered_by, .. } = *self;
        let (key, mutation) = (self.key.clone(), self.mutation.clone());
        WriteRequest { epoch, key, mutation, copies, takeover, above, upto, timeout_ms, is_background, offered_by }
    }
}

/// Like [`encode_extended`](super::encode_extended), for a read.
///
/// # Panics
///
/// If `extension` has numbers, because a read has no extended frame.
pub fn encode_read(
    id: RequestId,
    request: &OutgoingRead<'_>,
    extension: &Extension,
    out: &mut BytesMut,
) -> Result<Option<FragmentedMessage>, FrameError> {
    encode_extended_body(FrameKind::ReadRequest, id, extension, out, |writer| {
        extension.put(writer, tokens::suit_read(request.keys));
        read::put_request(request, writer)
    })
}

/// Like [`encode_extended`](super::encode_extended), for a write.
pub fn encode_write(
    id: RequestId,
    request: &OutgoingWrite<'_>,
    extension: &Extension,
    out: &mut BytesMut,
) -> Result<Option<FragmentedMessage>, FrameError> {
    encode_extended_body(FrameKind::WriteRequest, id, extension, out, |writer| {
        extension.put(writer, tokens::suit_write(request.mutation));
        write::put_request(request, writer)
    })
}

/// Like [`encode_extended`](super::encode_extended), for the reply to a write.
pub fn encode_write_reply(
    id: RequestId,
    reply: &WriteReply,
    extension: &Extension,
    out: &mut BytesMut,
) -> Result<Option<FragmentedMessage>, FrameError> {
    encode_extended_body(FrameKind::WriteReply, id, extension, out, |writer| {
        let has_keys = false;
        extension.put(writer, has_keys);
        write::put_reply(reply, writer)
    })
}
