//! The frames of messages that have no published type. Each has a kind, which is never reused, and a bincode body.

use bytes::{Buf, BytesMut};
use memring_protocol::codec::decode_all;
use memring_protocol::frame::{CustomFrame, FrameError, HEADER_BYTES, decode_custom, encode_custom, is_for_requester};

use crate::features::Features;
use crate::message::{Message, Reply, Request};

const LINEAGE_REQUEST: u8 = 0x30;
const LINEAGE_REPLY: u8 = 0xb0;
const LAST_RUN_REQUEST: u8 = 0x31;
const LAST_RUN_REPLY: u8 = 0xb1;
const LINKS_REQUEST: u8 = 0x32;
const LINKS_REPLY: u8 = 0xb2;
const PRE_VOTE_REQUEST: u8 = 0x33;
const PRE_VOTE_REPLY: u8 = 0xb3;

/// Appends the message's frame. Returns `None` for a message that the peer gets in a published form.
#[inline(always)]
pub(super) fn encode(message: &Message, peer: Features, out: &mut BytesMut) -> Option<Result<(), FrameError>> {
    match message {
        Message::Request(id, Request::Lineage(query)) => Some(encode_custom(LINEAGE_REQUEST, *id, query, out)),
        Message::Reply(id, Reply::Lineage(records)) => Some(encode_custom(LINEAGE_REPLY, *id, records, out)),
        Message::Request(id, Request::LastRun(query)) if peer.supports(Features::RUN_REPORTS) => {
            Some(encode_custom(LAST_RUN_REQUEST, *id, query, out))
        }
        Message::Reply(id, Reply::LastRun(report)) => Some(encode_custom(LAST_RUN_REPLY, *id, report, out)),
        Message::Request(id, Request::Links(sender, report)) => {
            Some(encode_custom(LINKS_REQUEST, *id, &(sender, report), out))
        }
        Message::Reply(id, Reply::Links(report)) => Some(encode_custom(LINKS_REPLY, *id, report, out)),
        Message::Request(id, Request::PreVote(vote)) => Some(encode_custom(PRE_VOTE_REQUEST, *id, vote, out)),
        Message::Reply(id, Reply::PreVote(hears)) => Some(encode_custom(PRE_VOTE_REPLY, *id, hears, out)),
        _ => None,
    }
}

/// Decodes and consumes a custom frame, or returns `None` if it is incomplete.
#[cold]
pub(super) fn decode(buffer: &mut BytesMut) -> Result<Option<Message>, FrameError> {
    let Some(CustomFrame { kind, id, body, .. }) = decode_custom(buffer)? else { return Ok(None) };

    let message = match kind {
        LINEAGE_REQUEST => Ok(Message::Request(id, Request::Lineage(decode_all(body)?))),
        LINEAGE_REPLY => Ok(Message::Reply(id, Reply::Lineage(decode_all(body)?))),
        LAST_RUN_REQUEST => Ok(Message::Request(id, Request::LastRun(decode_all(body)?))),
        LAST_RUN_REPLY => Ok(Message::Reply(id, Reply::LastRun(decode_all(body)?))),
        LINKS_REQUEST => {
            let (sender, report) = decode_all(body)?;
            Ok(Message::Request(id, Request::Links(sender, report)))
        }
        LINKS_REPLY => Ok(Message::Reply(id, Reply::Links(decode_all(body)?))),
        PRE_VOTE_REQUEST => Ok(Message::Request(id, Request::PreVote(decode_all(body)?))),
        PRE_VOTE_REPLY => Ok(Message::Reply(id, Reply::PreVote(decode_all(body)?))),
        _ if is_for_requester(buffer) => Err(FrameError::Kind(kind)),
        _ => Err(FrameError::UnknownRequest { id, kind }),
    };

    buffer.advance(HEADER_BYTES + body.len());
    message.map(Some)
}
