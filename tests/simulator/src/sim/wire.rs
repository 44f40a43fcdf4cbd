//! Encodes the requests of simulated clients and decodes the replies, so that a scenario gets the same [`Response`]
//! from every entry point and in both protocols.

use bytes::{Buf, Bytes, BytesMut};
use memring_protocol::binary::{BinaryRequest, BinaryResponder, BinaryResponse, BinaryResponseStep, Status};
use memring_protocol::entry::{Expiry, Item, ItemMarks};
use memring_protocol::text::{
    Command, MetaCode, MetaLine, ParseStep, ReplyLine, ReplyStep, Response, TextLimits, parse, parse_reply,
};

pub(super) fn text_request(line: &str) -> Bytes {
    [line, "\r\n"].concat().into()
}

pub(super) fn command_of<'a>(request: &'a Bytes, limits: &TextLimits) -> Command<'a> {
    let ParseStep::Command { command, .. } = parse(request, limits) else { panic!("not a command: {request:?}") };
    command
}

/// Converts a response to what a client receives: cas tokens only for `gets`, and encoded blocks parsed into values.
pub(super) fn as_received(response: Response) -> Response {
    match response {
        Response::Blocks(_) => {
            let mut encoded = BytesMut::new();
            response.encode(&mut encoded);
            take_text_reply(&mut encoded.freeze())
        }
        Response::Values { with_cas: false, mut values } => {
            values.iter_mut().for_each(|(_, item)| item.cas = 0);
            Response::Values { with_cas: false, values }
        }
        response => response,
    }
}

/// Joins the replies to two batches of a long get. The first error is the entire reply.
pub(super) fn join_batches(first: Response, second: Response) -> Response {
    match (first, second) {
        (Response::Values { with_cas, mut values }, Response::Values { values: more, .. }) => {
            values.extend(more);
            Response::Values { with_cas, values }
        }
        (Response::Values { .. }, error) | (error, _) => error,
    }
}

/// Takes the reply to a get or a set from the front of `output`.
pub(super) fn take_text_reply(output: &mut Bytes) -> Response {
    let mut values = Vec::new();
    let mut with_cas = false;
    loop {
        let bytes = output.clone();
        let ReplyStep::Reply { consumed, reply } = parse_reply(&bytes) else { panic!("not a reply: {bytes:?}") };
        output.advance(consumed);

        match reply {
            ReplyLine::Value { key, flags, cas, value } => {
                with_cas = cas.is_some();
                values.push((Bytes::copy_from_slice(key), item_of(value, flags, cas.unwrap_or(0))));
            }
            ReplyLine::End => return Response::Values { with_cas, values },
            ReplyLine::Stored => return Response::Stored,
            ReplyLine::Meta { code, value, .. } => {
                let line = bytes.split_inclusive(|byte| *byte == b'\n').next().unwrap_or_default();
                let value = matches!(code, MetaCode::Value(_)).then(|| Bytes::copy_from_slice(value));
                return Response::Meta(MetaLine::from_slice(line), value);
            }
            ReplyLine::ServerError(text) => return server_error(text),
            _ => panic!("not the reply to a get or a set: {bytes:?}"),
        }
    }
}

/// A classic command that is sent in the binary protocol.
pub(super) struct BinaryCall {
    request: Bytes,
    kind: CallKind,
}

enum CallKind {
    Get { key: Bytes },
    Store,
    Delete,
    Arithmetic,
}

impl BinaryCall {
    pub(super) fn of(command: &Command<'_>) -> Self {
        let (request, kind) = match *command {
            Command::Get { ref keys, .. } if keys.count() == 1 => {
                let key = keys.iter().next().expect("it has one");
                (BinaryRequest::Get { key, exptime: None }, CallKind::Get { key: Bytes::copy_from_slice(key) })
            }
            Command::Store { verb, key, flags, exptime, value, .. } => {
                (BinaryRequest::Store { verb, key, flags, exptime, value }, CallKind::Store)
            }
            Command::Delete { key, .. } => (BinaryRequest::Delete { key }, CallKind::Delete),
            Command::Arithmetic { direction, key, delta, .. } => {
                (BinaryRequest::Arithmetic { direction, key, delta }, CallKind::Arithmetic)
            }
            _ => panic!("simulated clients have no binary form of {command:?}"),
        };

        let mut encoded = BytesMut::new();
        request.put(&mut encoded);
        Self { request: encoded.freeze(), kind }
    }

    pub(super) fn request(&self) -> &Bytes {
        &self.request
    }

    /// Encodes a worker's response as the server does, and decodes it.
    pub(super) fn as_received(&self, response: &Response) -> Response {
        let responder = BinaryResponder::of(&self.request).expect("the request has a header");
        let mut packet = BytesMut::new();
        responder.encode_around(response, &mut packet, usize::MAX, |_, _| {});

        self.decode(&packet)
    }

    /// Returns the classic command's reply that means the same as a response packet.
    pub(super) fn decode(&self, packet: &[u8]) -> Response {
        let BinaryResponseStep::Response(reply, consumed) = BinaryResponse::parse(packet) else {
            panic!("not a binary response: {packet:?}")
        };
        assert_eq!(consumed, packet.len(), "a request has one response");
        if reply.is_server_error() {
            return server_error(reply.value);
        }

        let is_missing = reply.is(Status::NotFound);
        assert!(is_missing || reply.is(Status::Success), "an unexpected status: {reply:?}");
        match &self.kind {
            CallKind::Get { key } => {
                let hit = (!is_missing).then(|| (key.clone(), item_of(reply.value, reply.flags, reply.cas)));
                Response::Values { with_cas: true, values: hit.into_iter().collect() }
            }
            _ if is_missing => Response::NotFound,
            CallKind::Store => Response::Stored,
            CallKind::Delete => Response::Deleted,
            CallKind::Arithmetic => Response::Number(u64::from_be_bytes(reply.value.try_into().expect("eight bytes"))),
        }
    }
}

/// The reply to a get shows neither the expiry nor the marks.
fn item_of(value: &[u8], flags: u32, cas: u64) -> Item {
    Item { value: Bytes::copy_from_slice(value), flags, cas, expiry: Expiry::NEVER, marks: ItemMarks::NONE }
}

fn server_error(text: &[u8]) -> Response {
    Response::ServerError(String::from_utf8_lossy(text).into_owned())
}
