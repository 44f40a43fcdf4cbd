//! The fixed header of a frame, and the kinds of frames.
//!
//! A header has the length of the body (u32), the wire version (u8), the kind (u8), flags (u16) and the request id
//! (u64), in this order and little-endian. In a kind, bit 0x80 is set if the frame goes to the side that has sent the
//! request, as replies do. Bit 0x40 is set if times in the body are in milliseconds.

use bytes::{BufMut, BytesMut};

use super::{FrameError, WIRE_VERSION};
use crate::limits::FRAME_BYTES_MAX;
use crate::message::{ControlRequest, Reply, Request, RequestId};
use crate::ring_message::RingMessage;

/// Bytes of a frame before its body.
pub const HEADER_BYTES: usize = 16;

pub(super) const KIND_OFFSET: usize = 5;

const FLAGS_OFFSET: usize = 6;

/// The kind of a link's first frame. It is not a [`FrameKind`], because it is invalid between messages.
pub(super) const PREAMBLE_KIND: u8 = 0x00;

/// The kinds of fragments, the parts of a long message. Like credits, they are not messages, and so not [`FrameKind`]s.
pub(super) const REQUEST_FRAGMENT_KIND: u8 = 0x06;
pub(super) const REPLY_FRAGMENT_KIND: u8 = 0x86;
/// A credit lets the sender of a first fragment send the rest. It travels against its message, so the credit for a
/// reply lacks `REPLY_BIT`, and the credit for a request has it.
pub(super) const REPLY_CREDIT_KIND: u8 = 0x07;
pub(super) const REQUEST_CREDIT_KIND: u8 = 0x87;

/// The kind of a frame with the trace context of the next request.
pub(super) const CONTEXT_KIND: u8 = 0x0b;

pub(super) const ACKNOWLEDGEMENTS_KIND: u8 = 0x88;

/// The kind of a request to store a partial entry, which is only ever decoded in place.
pub(super) const PARTIAL_KIND: u8 = 0x60;
pub(super) const EXTENDED_PARTIAL_KIND: u8 = 0x61;

/// Replies have this bit, requests do not.
const REPLY_BIT: u8 = 0x80;

/// Set in the variant of a kind whose expiry times are in milliseconds, and whose pongs include the wall clock.
const MILLIS_BIT: u8 = 0x40;

/// Flags that a receiver may ignore. The others change how the body is decoded.
const IGNORABLE_FLAGS: u16 = 0x00ff;

/// Set if each key is followed by its token.
const KEY_TOKENS_FLAG: u16 = 0x0100;

/// The type of message in a frame. Most are named after the variant of [`Request`] or [`Reply`] that they carry, and
/// `Ms` marks the form with times in milliseconds. The numbers are part of the wire format: never reuse one.
/// Releases before 0.5.0 have used 0x8c.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum FrameKind {
    ReadRequest = 0x01,
    WriteRequest = 0x02,
    Replicate = 0x03,
    FetchRequest = 0x04,
    ControlRequest = 0x05,
    CompareRequest = 0x08,
    AntiEntropyRequest = 0x0a,
    RefetchRequest = 0x0c,
    TouchRequest = 0x0d,
    PopularRequest = 0x0e,
    ValuesRequest = 0x0f,
    /// A control request with a vote on cancelling a member's departure.
    CancelVoteRequest = 0x11,
    RecoveryRequest = 0x13,
    PrefixRequest = 0x16,
    ExplainRequest = 0x19,
    /// A control request for another number of replicas.
    WantsReplicasRequest = 0x1c,
    EstimateRequest = 0x1e,
    WriteRequestMs = 0x42,
    ReplicateMs = 0x43,
    ExtendedWriteRequest = 0x62,
    ExtendedReplicate = 0x63,
    ExtendedTouchRequest = 0x6d,
    ReadReply = 0x81,
    WriteReply = 0x82,
    Acknowledgement = 0x83,
    FetchReply = 0x84,
    ControlReply = 0x85,
    CompareReply = 0x89,
    AntiEntropyReply = 0x8a,
    DifferencesReply = 0x8b,
    PrefixReply = 0x96,
    ExplainReply = 0x99,
    ReadReplyMs = 0xc1,
    WriteReplyMs = 0xc2,
    FetchReplyMs = 0xc4,
    ControlReplyMs = 0xc5,
    ExtendedWriteReply = 0xe2,
}

impl FrameKind {
    const ALL: [Self; 37] = [
        Self::ReadRequest,
        Self::WriteRequest,
        Self::Replicate,
        Self::FetchRequest,
        Self::ControlRequest,
        Self::CompareRequest,
        Self::AntiEntropyRequest,
        Self::ReadReply,
        Self::WriteReply,
        Self::Acknowledgement,
        Self::FetchReply,
        Self::ControlReply,
        Self::CompareReply,
        Self::AntiEntropyReply,
        Self::WriteRequestMs,
        Self::ReplicateMs,
        Self::ReadReplyMs,
        Self::WriteReplyMs,
        Self::FetchReplyMs,
        Self::ControlReplyMs,
        Self::RefetchRequest,
        Self::RecoveryRequest,
        Self::TouchRequest,
        Self::PopularRequest,
        Self::ValuesRequest,
        Self::EstimateRequest,
        Self::WantsReplicasRequest,
        Self::ExplainRequest,
        Self::ExplainReply,
        Self::PrefixRequest,
        Self::PrefixReply,
        Self::CancelVoteRequest,
        Self::DifferencesReply,
        Self::ExtendedWriteRequest,
        Self::ExtendedReplicate,
        Self::ExtendedTouchRequest,
        Self::ExtendedWriteReply,
    ];

    const BY_NUMBER: [Option<Self>; 256] = {
        let mut kinds = [None; 256];
        let mut index = 0;
        while index < Self::ALL.len() {
            kinds[Self::ALL[index] as usize] = Some(Self::ALL[index]);
            index += 1;
        }
        kinds
    };

    #[inline]
    pub(super) fn from_number(number: u8) -> Option<Self> {
        Self::BY_NUMBER[usize::from(number)]
    }

    pub(super) fn is_reply(self) -> bool {
        self as u8 & REPLY_BIT != 0
    }

    #[inline]
    pub(super) fn has_millis(self) -> bool {
        self as u8 & MILLIS_BIT != 0
    }

    /// Returns the millisecond variant of this kind, or the kind itself if it has none.
    #[inline]
    pub(super) fn with_millis(self) -> Self {
        match self {
            Self::WriteRequest => Self::WriteRequestMs,
            Self::Replicate => Self::ReplicateMs,
            Self::ReadReply => Self::ReadReplyMs,
            Self::WriteReply => Self::WriteReplyMs,
            Self::FetchReply => Self::FetchReplyMs,
            Self::ControlReply => Self::ControlReplyMs,
            other => other,
        }
    }

    /// Returns the variant of this kind whose body begins with an [`Extension`](super::Extension).
    #[inline]
    pub(super) fn extended(self) -> Self {
        match self {
            Self::WriteRequest => Self::ExtendedWriteRequest,
            Self::Replicate => Self::ExtendedReplicate,
            Self::TouchRequest => Self::ExtendedTouchRequest,
            Self::WriteReply => Self::ExtendedWriteReply,
            other => panic!("{other:?} has no extended frame"),
        }
    }

    pub(super) fn is_read_reply(self) -> bool {
        matches!(self, Self::ReadReply | Self::ReadReplyMs)
    }

    pub(super) fn of_request(request: &Request) -> Self {
        match request {
            Request::Read(_) => Self::ReadRequest,
            Request::Compare(_) => Self::CompareRequest,
            Request::Write(_) => Self::WriteRequest,
            Request::Replicate(_) => Self::Replicate,
            Request::Fetch(_) => Self::FetchRequest,
            Request::Refetch(_) => Self::RefetchRequest,
            Request::Recovery(_) => Self::RecoveryRequest,
            Request::Touch(_) => Self::TouchRequest,
            Request::Popular(_) => Self::PopularRequest,
            Request::Values(_) => Self::ValuesRequest,
            Request::Estimate(_) => Self::EstimateRequest,
            Request::Explain(_) => Self::ExplainRequest,
            Request::Prefixes(_) => Self::PrefixRequest,
            Request::AntiEntropy(_) => Self::AntiEntropyRequest,
            Request::Control(ControlRequest::Ring { message: RingMessage::WantsReplicas { .. }, .. }) => {
                Self::WantsReplicasRequest
            }
            Request::Control(ControlRequest::Ring { message: RingMessage::CancelVote { .. }, .. }) => {
                Self::CancelVoteRequest
            }
            Request::Control(_) => Self::ControlRequest,
        }
    }

    pub(super) fn of_reply(reply: &Reply) -> Self {
        match reply {
            Reply::Read(_) => Self::ReadReply,
            Reply::Compare(_) => Self::CompareReply,
            Reply::Differences(_) => Self::DifferencesReply,
            Reply::Write(_) => Self::WriteReply,
            Reply::Replicate(_) => Self::Acknowledgement,
            Reply::Fetch(_) => Self::FetchReply,
            Reply::AntiEntropy(_) => Self::AntiEntropyReply,
            Reply::Explain(_) => Self::ExplainReply,
            Reply::Prefixes(_) => Self::PrefixReply,
            Reply::Control(_) => Self::ControlReply,
        }
    }
}

/// Whether a known kind is that of an extended frame.
#[inline]
pub(super) fn is_extended(kind: u8) -> bool {
    kind & !REPLY_BIT >= EXTENDED_PARTIAL_KIND
}

#[inline]
fn may_have_key_tokens(kind: u8) -> bool {
    const KINDS: [u8; 7] = [
        FrameKind::ReadRequest as u8,
        FrameKind::WriteRequestMs as u8,
        FrameKind::ExtendedWriteRequest as u8,
        FrameKind::ReplicateMs as u8,
        FrameKind::ExtendedReplicate as u8,
        PARTIAL_KIND,
        EXTENDED_PARTIAL_KIND,
    ];
    KINDS.contains(&kind)
}

/// Marks a frame whose keys are followed by their tokens.
#[inline]
pub(super) fn set_key_tokens_flag(header: &mut [u8]) {
    header[FLAGS_OFFSET..][..2].copy_from_slice(&KEY_TOKENS_FLAG.to_le_bytes());
}

/// Whether the frame at the front of `buffer` is for the sender of a request: a reply, a part of one, or the credit for
/// a request.
pub fn is_for_requester(buffer: &[u8]) -> bool {
    buffer.get(KIND_OFFSET).is_some_and(|kind| kind & REPLY_BIT != 0)
}

/// The header of a frame whose body may not be here yet.
pub(super) struct FrameHeader {
    pub(super) body_len: usize,
    pub(super) version: u8,
    pub(super) kind: u8,
    flags: u16,
    pub(super) id: RequestId,
}

impl FrameHeader {
    /// Parses the header at the front of `buffer`, or returns `None` if it is incomplete. The length is checked as soon
    /// as it has arrived, so that nobody waits for a body that will be refused.
    pub(super) fn peek(buffer: &[u8], body_bytes_max: usize) -> Result<Option<Self>, FrameError> {
        let Some((length, _)) = buffer.split_first_chunk::<4>() else { return Ok(None) };
        let body_len = u32::from_le_bytes(*length) as usize;
        if body_len > body_bytes_max {
            return Err(FrameError::TooLong(body_len));
        }
        let Some(&[_, _, _, _, version, kind, flags_low, flags_high, ref id @ ..]) =
            buffer.first_chunk::<HEADER_BYTES>()
        else {
            return Ok(None);
        };
        let flags = u16::from_le_bytes([flags_low, flags_high]);
        Ok(Some(Self { body_len, version, kind, flags, id: RequestId(u64::from_le_bytes(*id)) }))
    }

    pub(super) fn check_version_and_flags(&self) -> Result<(), FrameError> {
        if self.version != WIRE_VERSION {
            return Err(FrameError::Version(self.version));
        }
        let known_flags = if may_have_key_tokens(self.kind) { KEY_TOKENS_FLAG } else { 0 };
        if self.flags & !(IGNORABLE_FLAGS | known_flags) != 0 {
            return Err(FrameError::Flags(self.flags));
        }
        Ok(())
    }

    #[inline]
    pub(super) fn has_key_tokens(&self) -> bool {
        self.flags & KEY_TOKENS_FLAG != 0
    }

    /// An unknown request kind gets an error of its own, because the link survives it: only that request is refused.
    pub(super) fn known_kind(&self) -> Result<FrameKind, FrameError> {
        let kind = self.kind;
        match FrameKind::from_number(kind) {
            Some(known) => Ok(known),
            None if kind == PREAMBLE_KIND || kind & REPLY_BIT != 0 => Err(FrameError::Kind(kind)),
            None => Err(FrameError::UnknownRequest { id: self.id, kind }),
        }
    }

    /// Appends a header whose length [`OpenFrame::end`] fills in.
    pub(super) fn begin(kind: FrameKind, id: RequestId, out: &mut BytesMut) -> OpenFrame {
        Self::begin_with_number(kind as u8, id, out)
    }

    #[inline]
    pub(super) fn begin_with_number(kind: u8, id: RequestId, out: &mut BytesMut) -> OpenFrame {
        let start = out.len();
        put_header(WIRE_VERSION, 0, kind, id, out);
        OpenFrame { start }
    }
}

/// A frame whose header is written, but whose length is not known yet.
#[must_use]
pub(super) struct OpenFrame {
    start: usize,
}

impl OpenFrame {
    pub(super) fn end(self, out: &mut BytesMut) -> Result<(), FrameError> {
        let body_len = out.len() - self.start - HEADER_BYTES;
        if body_len > FRAME_BYTES_MAX {
            return Err(FrameError::TooLong(body_len));
        }
        out[self.start..self.start + 4].copy_from_slice(&(body_len as u32).to_le_bytes());
        Ok(())
    }
}

/// Whether `buffer` has bytes after its first frame.
#[inline]
pub fn has_several_frames(buffer: &[u8]) -> bool {
    let body_len = buffer.first_chunk().map(|length| u32::from_le_bytes(*length) as usize);
    body_len.is_some_and(|body_len| buffer.len().saturating_sub(HEADER_BYTES) > body_len)
}

pub(super) fn put_header(version: u8, body_len: u32, kind: u8, id: RequestId, out: &mut BytesMut) {
    out.reserve(HEADER_BYTES + body_len as usize);
    let mut header = [0; HEADER_BYTES];
    header[..4].copy_from_slice(&body_len.to_le_bytes());
    (header[4], header[KIND_OFFSET]) = (version, kind);
    header[8..].copy_from_slice(&id.0.to_le_bytes());
    out.put_slice(&header);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_know_their_side() {
        for kind in FrameKind::ALL {
            let name = format!("{kind:?}");
            let is_reply = name.contains("Reply") || name == "Acknowledgement";
            assert_eq!(kind as u8 & REPLY_BIT != 0, is_reply, "{name}");
            assert_eq!(is_extended(kind as u8), name.starts_with("Extended"), "{name}");
            assert_eq!(kind.has_millis(), name.ends_with("Ms") || name.starts_with("Extended"), "{name}");
            let with_millis = kind.with_millis();
            assert!(with_millis == kind || with_millis as u8 == kind as u8 | MILLIS_BIT, "{name}");
            assert_ne!(kind as u8, PREAMBLE_KIND, "{name}");
        }
    }
}
