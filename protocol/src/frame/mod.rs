//! The wire format between nodes: encodes messages as frames, and decodes them.
//!
//! Input is untrusted: nothing here panics, and nothing is allocated for a length or a count before it is checked.
//!
//! A frame is a header of [`HEADER_BYTES`] bytes and a body. All numbers are little-endian.
//!
//! ```text
//! at  size  field
//!  0     4  length of the body, at most limits::FRAME_BYTES_MAX
//!  4     1  wire version, WIRE_VERSION
//!  5     1  kind: 0x00 preamble, 0x01..=0x7f requests, 0x80..=0xff replies
//!  6     2  flags; 0x0100 if each key is followed by its token
//!  8     8  request id
//! 16     -  body
//! ```
//!
//! Compatibility between releases:
//!
//! - Another wire version closes the link, because the bodies would mean something else.
//! - An unknown request kind is consumed and reported as [`FrameError::UnknownRequest`], so that the server can refuse
//!   that one request and continue. An unknown reply kind closes the link, because nobody requested it.
//! - A write with an unknown mutation is consumed and refused too: see [`FrameError::UnknownMutation`].
//! - Unknown flags 0..8 are ignored. Flags 8..16 change how the body is decoded, so an unknown one closes the link.
//! - A new field in a hot-path body goes into an [`Extension`], and a new message into a [`CustomFrame`]. A feature bit
//!   in the [`Preamble`] announces each. A peer without the [`REQUIRED_FEATURES`] is refused.
//! - Kinds with bit 0x40 have expiry times in milliseconds, and their pongs include the sender's wall clock. Nodes send
//!   only these, but must decode [seconds](ExpiryFormat::Seconds) too.
//!
//! A body larger than `limits::UNFRAGMENTED_BYTES_MAX` is sent in fragments, a read's reply only above
//! `limits::UNFRAGMENTED_READ_BYTES_MAX`. The side that has accepted a link may send requests on it too, and then names
//! its ring in its preamble. The two directions have separate request ids.
//!
//! Bodies with keys and values (read, write, replicate, the entries of a fetch) are encoded by hand: fixed fields, then
//! the raw bytes. The others use `codec`. Keys and values are copied out of the receive buffer, because a slice would
//! pin the entire buffer for as long as one small item is stored. There are three exceptions. Replicate, compare and
//! read requests are borrowed (see `borrowed` and [`ReadRequestRef`]). A value that makes up most of a long message is a
//! slice of it, because such a message has its own allocation. So are all values of a long read reply, with
//! [`FrameDecoder::with_reply_buffers`].

mod acknowledgements;
mod anti_entropy;
mod batch;
mod borrowed;
mod buffers;
mod compare;
mod context;
mod control;
mod direct;
mod estimate;
mod explain;
mod extension;
mod fetch;
mod fields;
mod fragment;
mod header;
mod partial;
mod popularity;
mod preamble;
mod prefixes;
mod read;
mod reader;
mod recovery;
mod replicate;
mod streams;
mod tokens;
mod upcoming;
mod valueless;
mod values;
mod write;

use bytes::{Buf, Bytes, BytesMut};

use self::fields::Writer;
use self::header::{FrameHeader, FrameKind};
use self::reader::Reader;
use crate::codec::CodecError;
use crate::key::KeyLengthError;
use crate::limits::{FRAME_BYTES_MAX, INLINE_VALUE_BYTES_MAX, MESSAGE_BYTES_MAX, UNFRAGMENTED_BYTES_MAX};
use crate::message::{Message, ReadResult, ReplicateRef, Reply, Request, RequestId};

pub use self::acknowledgements::{AckBatch, Acknowledgements};
pub use self::batch::{decode_mutations, decode_outcomes, encode_mutations, encode_outcomes};
pub use self::borrowed::{BorrowedMessage, decode_borrowed};
pub use self::buffers::ValueBuffers;
pub use self::compare::CompareRequestRef;
pub use self::context::{TraceContext, put_context};
pub use self::direct::{OutgoingRead, OutgoingWrite, encode_read, encode_write, encode_write_reply};
pub use self::extension::{CustomFrame, Extension, decode_custom, encode_custom, is_custom};
pub use self::fetch::fetched_entry_len;
pub use self::fields::ExpiryFormat;
pub use self::fragment::{FRAGMENT_FIELDS_BYTES, Fragment, FragmentedMessage, SendCredit, put_credit};
pub use self::header::{HEADER_BYTES, has_several_frames, is_for_requester};
pub use self::partial::{PartialReplicate, decode_partial, encode_extended_partial, encode_partial};
pub use self::preamble::{
    PREAMBLE_BYTES_MAX, Preamble, PreambleError, REQUIRED_FEATURES, cluster_hash, decode_preamble, encode_preamble,
};
pub use self::read::{ReadReplyWriter, ReadRequestRef};
pub use self::streams::{DecodedFrame, FrameDecoder, needs_decoder};
pub use self::upcoming::{PeekedWrite, UpcomingWrite, peek_writes, upcoming_writes};
pub use crate::ring::LinkRing;

/// The version of the wire format that this release uses.
pub const WIRE_VERSION: u8 = 1;

/// An error in encoding or decoding a frame.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FrameError {
    /// A body exceeds [`FRAME_BYTES_MAX`], or the limit for fragmented messages.
    #[error("a body of {0} bytes exceeds the limit")]
    TooLong(usize),
    /// A list exceeds its limit, or is empty although it must not be.
    #[error("{count} {what}: 1 to {max} are allowed")]
    Count {
        /// The name of the list.
        what: &'static str,
        /// Its length.
        count: usize,
        /// Its limit.
        max: usize,
    },
    /// The frame has another wire version.
    #[error("wire version {0} is not {WIRE_VERSION}")]
    Version(u8),
    /// The frame's kind is unknown, or invalid at this point.
    #[error("frame kind {0:#04x} is unknown")]
    Kind(u8),
    /// A request of an unknown kind, probably from a newer node. Its frame is consumed, and the link stays usable.
    #[error("request kind {kind:#04x} is unknown")]
    UnknownRequest {
        /// The id to send the refusal to.
        id: RequestId,
        /// The frame's kind.
        kind: u8,
    },
    /// A write with an unknown mutation, probably from a newer node. The message is consumed, even if it came in
    /// fragments, and the link stays usable.
    #[error("mutation {tag} is unknown")]
    UnknownMutation {
        /// The id to send the refusal to.
        id: RequestId,
        /// The mutation's tag.
        tag: u8,
    },
    /// The frame has an unknown flag that changes how the body is decoded.
    #[error("flags {0:#06x} are unknown")]
    Flags(u16),
    /// The body ends inside a field, or is too short for the number of elements that it announces.
    #[error("a body ends too soon")]
    Short,
    /// The body has this many bytes after its last field.
    #[error("a body has {0} bytes too many")]
    Trailing(usize),
    /// A field has an invalid value.
    #[error("{value} is not a {what}")]
    Value {
        /// The name of the field.
        what: &'static str,
        /// The invalid value.
        value: u64,
    },
    /// A key has an invalid length.
    #[error(transparent)]
    Key(#[from] KeyLengthError),
    /// A bincode body is malformed or exceeds its limit.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// A fragment violates the protocol.
    #[error("a fragment {0}")]
    Fragment(&'static str),
    /// The first frame of a link is not a preamble: the peer is no memring node.
    #[error("not the preamble of a memring node")]
    NotPreamble,
}

impl FrameError {
    /// Whether the link must be closed, because the start or the meaning of the next frame is unknown.
    pub fn is_fatal(&self) -> bool {
        !matches!(self, Self::UnknownRequest { .. } | Self::UnknownMutation { .. })
    }
}

/// A type that frames are decoded into. Building it where the variant is known costs far less than converting a
/// [`Message`] afterwards.
pub trait FromFrame {
    /// Makes a request.
    fn request(id: RequestId, request: Request) -> Self;
    /// Makes a reply.
    fn reply(id: RequestId, reply: Reply) -> Self;

    /// Makes the reply to a read. Each call of `next` decodes one of its `count` results.
    fn read_reply(
        id: RequestId,
        count: usize,
        mut next: impl FnMut() -> Result<ReadResult, FrameError>,
    ) -> Result<Self, FrameError>
    where
        Self: Sized,
    {
        let mut results = Vec::with_capacity(count);
        for _ in 0..count {
            results.push(next()?);
        }
        Ok(Self::reply(id, Reply::Read(results)))
    }
}

impl FromFrame for Message {
    #[inline(always)]
    fn request(id: RequestId, request: Request) -> Self {
        Self::Request(id, request)
    }

    #[inline(always)]
    fn reply(id: RequestId, reply: Reply) -> Self {
        Self::Reply(id, reply)
    }
}

/// Appends the message as one frame, with expiry times in seconds. Fails only if the message exceeds a limit, and then
/// leaves `out` unchanged.
pub fn encode(message: &Message, out: &mut BytesMut) -> Result<(), FrameError> {
    encode_unfragmented(message, ExpiryFormat::Seconds, out)
}

/// Like [`encode`], with expiry times in `expiry_format`.
pub fn encode_unfragmented(
    message: &Message,
    expiry_format: ExpiryFormat,
    out: &mut BytesMut,
) -> Result<(), FrameError> {
    let (kind, id) = kind_and_id(message);
    let start = out.len();
    let frame = FrameHeader::begin(kind_for(kind, expiry_format), id, out);
    let mut writer = Writer::new(out).with_expiry_format(expiry_format);
    let result = put_body(message, &mut writer).and_then(|()| frame.end(out));
    if result.is_err() {
        out.truncate(start);
    }
    result
}

/// Like [`encode_or_fragment`], for a replicate request that borrows its key and value.
pub fn encode_replicate(
    id: RequestId,
    replicate: &ReplicateRef<'_>,
    expiry_format: ExpiryFormat,
    out: &mut BytesMut,
) -> Result<Option<FragmentedMessage>, FrameError> {
    encode_or_fragment_body(FrameKind::Replicate, id, expiry_format, out, |writer| {
        replicate::put_request(replicate, writer)
    })
}

/// Appends the message as one frame if its body is at most [`UNFRAGMENTED_BYTES_MAX`]. Otherwise leaves `out` unchanged
/// and returns the message, to be sent in fragments. A message with large values is returned too, even if it
/// [fits one frame](FragmentedMessage::fits_one_frame), so that they are not copied. Fails, also without changing
/// `out`, if the message exceeds a limit.
pub fn encode_or_fragment(
    message: &Message,
    expiry_format: ExpiryFormat,
    out: &mut BytesMut,
) -> Result<Option<FragmentedMessage>, FrameError> {
    let (kind, id) = kind_and_id(message);
    encode_or_fragment_body(kind, id, expiry_format, out, |writer| put_body(message, writer))
}

/// Like [`encode_or_fragment`] with times in milliseconds. The frame is an extended one, unless `extension` is empty.
///
/// # Panics
///
/// If the message has no extended frame, and needs one.
pub fn encode_extended(
    message: &Message,
    extension: &Extension,
    out: &mut BytesMut,
) -> Result<Option<FragmentedMessage>, FrameError> {
    let (kind, id) = kind_and_id(message);
    encode_extended_body(kind, id, extension, out, |writer| {
        extension.put(writer, tokens::suit_message(message));
        put_body(message, writer)
    })
}

/// Like [`encode_extended`], for a replicate request that borrows its key and value.
pub fn encode_extended_replicate(
    id: RequestId,
    replicate: &ReplicateRef<'_>,
    extension: &Extension,
    out: &mut BytesMut,
) -> Result<Option<FragmentedMessage>, FrameError> {
    encode_extended_body(FrameKind::Replicate, id, extension, out, |writer| {
        extension.put(writer, tokens::suit_replicate(replicate));
        replicate::put_request(replicate, writer)
    })
}

#[inline]
fn encode_extended_body(
    kind: FrameKind,
    id: RequestId,
    extension: &Extension,
    out: &mut BytesMut,
    put: impl FnOnce(&mut Writer<'_>) -> Result<(), FrameError>,
) -> Result<Option<FragmentedMessage>, FrameError> {
    let kind = if extension.is_empty() { kind } else { kind.extended() };
    encode_or_fragment_body(kind, id, ExpiryFormat::Milliseconds, out, put)
}

fn kind_for(kind: FrameKind, expiry_format: ExpiryFormat) -> FrameKind {
    if expiry_format == ExpiryFormat::Milliseconds { kind.with_millis() } else { kind }
}

fn encode_or_fragment_body(
    kind: FrameKind,
    id: RequestId,
    expiry_format: ExpiryFormat,
    out: &mut BytesMut,
    put: impl FnOnce(&mut Writer<'_>) -> Result<(), FrameError>,
) -> Result<Option<FragmentedMessage>, FrameError> {
    let (kind, start) = (kind_for(kind, expiry_format), out.len());
    let frame = FrameHeader::begin(kind, id, out);
    let mut external = Vec::new();
    let mut writer = Writer::with_external_values(out, &mut external).with_expiry_format(expiry_format);
    let body = put(&mut writer);
    if body.is_ok() && external.is_empty() && out.len() - start - HEADER_BYTES <= UNFRAGMENTED_BYTES_MAX {
        return frame.end(out).map(|()| None);
    }
    // The body has failed or needs fragments. Either way, take it out of `out` again before an error is returned.
    let written = take_frame(out, start);
    body?;
    let message = FragmentedMessage::new(kind, id, written.slice(HEADER_BYTES..), external, start + HEADER_BYTES);
    if message.unsent_bytes() > MESSAGE_BYTES_MAX {
        return Err(FrameError::TooLong(message.unsent_bytes()));
    }
    Ok(Some(message))
}

/// Removes the frame that begins at `start`. A short one is copied, so that `out` keeps its capacity.
#[cold]
fn take_frame(out: &mut BytesMut, start: usize) -> Bytes {
    if out.len() - start > INLINE_VALUE_BYTES_MAX {
        return out.split_off(start).freeze();
    }

    let frame = Bytes::copy_from_slice(&out[start..]);
    out.truncate(start);
    frame
}

/// Decodes and consumes one frame from the front of `buffer`, or returns `None` if it is incomplete.
///
/// After a [fatal](FrameError::is_fatal) error the link must be closed. After any other, the frame is consumed.
pub fn decode(buffer: &mut BytesMut) -> Result<Option<Message>, FrameError> {
    decode_into(buffer, ValueBuffers::ALLOCATOR)
}

/// Like [`decode`], for another type of message. Large values go into `buffers`.
pub fn decode_into<T: FromFrame>(
    buffer: &mut BytesMut,
    buffers: &'static ValueBuffers,
) -> Result<Option<T>, FrameError> {
    let mut rest = &buffer[..];
    let decoded = decode_slice(&mut rest, buffers);

    buffer.advance(buffer.len() - rest.len());
    decoded
}

/// Like [`decode_into`], for bytes that the caller does not own. It consumes the frame by shortening the slice.
pub fn decode_slice<T: FromFrame>(buffer: &mut &[u8], buffers: &'static ValueBuffers) -> Result<Option<T>, FrameError> {
    let Some(header) = FrameHeader::peek(buffer, FRAME_BYTES_MAX)? else { return Ok(None) };
    header.check_version_and_flags()?;
    let kind = header.known_kind();
    // Report a fatal kind at once, without waiting for the body.
    if let Err(error @ FrameError::Kind(_)) = kind {
        return Err(error);
    }
    let Some(frame) = buffer.split_off(..HEADER_BYTES + header.body_len) else { return Ok(None) };

    let kind = kind?;
    let reader = Reader::new(&frame[HEADER_BYTES..]).with_millis(kind.has_millis()).with_buffers(buffers);
    let mut reader = reader.with_key_tokens(header.has_key_tokens());
    let message = take_body(kind, header.id, &mut reader)?;
    reader.finish()?;
    Ok(Some(message))
}

fn kind_and_id(message: &Message) -> (FrameKind, RequestId) {
    match message {
        Message::Request(id, request) => (FrameKind::of_request(request), *id),
        Message::Reply(id, reply) => (FrameKind::of_reply(reply), *id),
    }
}

fn put_body(message: &Message, writer: &mut Writer<'_>) -> Result<(), FrameError> {
    match message {
        Message::Request(_, request) => match request {
            Request::Read(request) => read::put_request(&request.into(), writer),
            Request::Compare(request) => compare::put_request(request, writer),
            Request::Write(request) => write::put_request(&request.into(), writer),
            Request::Replicate(request) => replicate::put_request(&request.into(), writer),
            Request::Fetch(request) => fetch::put_request(request, writer),
            Request::Refetch(request) => valueless::put_refetch(request, writer),
            Request::Recovery(request) => recovery::put_request(request, writer),
            Request::Touch(request) => valueless::put_touch(request, writer),
            Request::Popular(items) => popularity::put_items(items, writer),
            Request::Values(values) => values::put_request(values, writer),
            Request::Estimate(message) => estimate::put(message, writer),
            Request::Explain(key) => explain::put_request(key, writer),
            Request::Prefixes(request) => prefixes::put_request(request, writer),
            Request::AntiEntropy(request) => anti_entropy::put_request(request, writer),
            Request::Control(request) => control::put_request(request, writer),
        },
        Message::Reply(_, reply) => match reply {
            Reply::Read(results) => read::put_reply(results, writer),
            Reply::Differences(indexes) => compare::put_differences(indexes, writer),
            Reply::Compare(same) => {
                writer.bool(*same);
                Ok(())
            }
            Reply::Write(reply) => write::put_reply(reply, writer),
            Reply::Replicate(acknowledgement) => {
                replicate::put_acknowledgement(*acknowledgement, writer);
                Ok(())
            }
            Reply::Fetch(reply) => fetch::put_reply(reply, writer),
            Reply::AntiEntropy(reply) => anti_entropy::put_reply(reply, writer),
            Reply::Explain(report) => explain::put_reply(report, writer),
            Reply::Prefixes(reply) => prefixes::put_reply(reply, writer),
            Reply::Control(reply) => control::put_reply(reply, writer),
        },
    }
}

fn take_body<T: FromFrame>(kind: FrameKind, id: RequestId, reader: &mut Reader<'_>) -> Result<T, FrameError> {
    extension::skip(kind as u8, reader)?;

    Ok(match kind {
        FrameKind::ReadRequest => T::request(id, Request::Read(read::take_request(reader)?)),
        FrameKind::CompareRequest => T::request(id, Request::Compare(compare::take_borrowed(reader)?.to_request())),
        FrameKind::WriteRequest | FrameKind::WriteRequestMs | FrameKind::ExtendedWriteRequest => {
            T::request(id, Request::Write(write::take_request(id, reader)?))
        }
        FrameKind::Replicate | FrameKind::ReplicateMs | FrameKind::ExtendedReplicate => {
            T::request(id, Request::Replicate(replicate::take_request(reader)?))
        }
        FrameKind::FetchRequest => T::request(id, Request::Fetch(fetch::take_request(reader)?)),
        FrameKind::RefetchRequest => T::request(id, Request::Refetch(valueless::take_refetch(reader)?)),
        FrameKind::RecoveryRequest => T::request(id, Request::Recovery(recovery::take_request(reader)?)),
        FrameKind::TouchRequest | FrameKind::ExtendedTouchRequest => {
            T::request(id, Request::Touch(valueless::take_touch(reader)?))
        }
        FrameKind::PopularRequest => T::request(id, Request::Popular(popularity::take_items(reader)?)),
        FrameKind::ValuesRequest => T::request(id, Request::Values(values::take_request(reader)?)),
        FrameKind::EstimateRequest => T::request(id, Request::Estimate(estimate::take(reader)?)),
        FrameKind::PrefixRequest => T::request(id, Request::Prefixes(prefixes::take_request(reader)?)),
        FrameKind::ExplainRequest => T::request(id, Request::Explain(explain::take_request(reader)?)),
        FrameKind::ControlRequest | FrameKind::CancelVoteRequest | FrameKind::WantsReplicasRequest => {
            T::request(id, Request::Control(control::take_request(reader)?))
        }
        FrameKind::AntiEntropyRequest => T::request(id, Request::AntiEntropy(anti_entropy::take_request(reader)?)),
        FrameKind::ReadReply | FrameKind::ReadReplyMs => read::take_reply(id, reader)?,
        FrameKind::CompareReply => T::reply(id, Reply::Compare(reader.bool()?)),
        FrameKind::DifferencesReply => T::reply(id, Reply::Differences(compare::take_differences(reader)?)),
        FrameKind::WriteReply | FrameKind::WriteReplyMs | FrameKind::ExtendedWriteReply => {
            T::reply(id, Reply::Write(write::take_reply(reader)?))
        }
        FrameKind::Acknowledgement => T::reply(id, Reply::Replicate(replicate::take_acknowledgement(reader)?)),
        FrameKind::FetchReply | FrameKind::FetchReplyMs => T::reply(id, Reply::Fetch(fetch::take_reply(reader)?)),
        FrameKind::ControlReply | FrameKind::ControlReplyMs => {
            T::reply(id, Reply::Control(control::take_reply(reader)?))
        }
        FrameKind::PrefixReply => T::reply(id, Reply::Prefixes(prefixes::take_reply(reader)?)),
        FrameKind::AntiEntropyReply => T::reply(id, Reply::AntiEntropy(anti_entropy::take_reply(reader)?)),
        FrameKind::ExplainReply => T::reply(id, Reply::Explain(explain::take_reply(reader)?)),
    })
}
