//! The fast path for the most common input: a buffer that holds exactly one get or set.
//!
//! Everything else goes through [`parse`](super::parse).

use bytes::{BufMut, BytesMut};

use super::header::{BINARY_HEADER_BYTES, HeaderStep, RequestHeader, ResponseHeader};
use super::request::seconds;
use super::status::Status;
use crate::key::KEY_BYTES_MAX;
use crate::text::{Command, Keys, StoreVerb};

/// The opcodes of `get` and `getk`, normal and quiet.
const GET: u8 = 0x00;
const GETQ: u8 = 0x09;
const GETK: u8 = 0x0c;
const GETKQ: u8 = 0x0d;
const SET: u8 = 0x01;

/// A get of one key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FastGet<'a> {
    /// The key.
    pub key: &'a [u8],
    opcode: u8,
    opaque: [u8; 4],
}

/// A set that compares no cas token.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FastSet<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The client's flags.
    pub flags: u32,
    /// An exptime.
    pub exptime: i64,
    /// The value.
    pub value: &'a [u8],
    opaque: [u8; 4],
}

/// A request that the fast path handles.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FastRequest<'a> {
    /// A get of one key.
    Get(FastGet<'a>),
    /// A set without a cas token.
    Set(FastSet<'a>),
}

/// Parses `buffer` if it holds exactly one get or set.
#[inline]
pub fn parse_fast(buffer: &[u8]) -> Option<FastRequest<'_>> {
    parse_get(buffer).map(FastRequest::Get).or_else(|| parse_set(buffer).map(FastRequest::Set))
}

/// Returns the header and body if `buffer` holds exactly one request with a valid key length.
#[inline]
fn only_body(buffer: &[u8]) -> Option<(RequestHeader, &[u8])> {
    let HeaderStep::Header(header) = RequestHeader::parse(buffer) else { return None };
    let body = &buffer[BINARY_HEADER_BYTES..];
    let is_single = body.len() == header.body_len && (1..=KEY_BYTES_MAX).contains(&header.key_len);
    is_single.then_some((header, body))
}

#[inline]
fn parse_get(buffer: &[u8]) -> Option<FastGet<'_>> {
    let (header, key) = only_body(buffer)?;
    let is_get = matches!(header.opcode, GET | GETQ | GETK | GETKQ);
    let is_key_only = header.extras_len == 0 && header.key_len == key.len();
    (is_get && is_key_only).then_some(FastGet { key, opcode: header.opcode, opaque: header.opaque })
}

#[inline]
fn parse_set(buffer: &[u8]) -> Option<FastSet<'_>> {
    let (header, body) = only_body(buffer)?;
    if header.opcode != SET || header.cas != 0 || header.extras_len != 8 || body.len() < 8 + header.key_len {
        return None;
    }
    let (extras, rest) = body.split_at(8);
    let (flags, exptime) = extras.split_at(4);
    let (key, value) = rest.split_at(header.key_len);
    let flags = u32::from_be_bytes(flags.try_into().ok()?);
    Some(FastSet { key, flags, exptime: seconds(exptime) as i64, value, opaque: header.opaque })
}

impl<'a> FastRequest<'a> {
    /// The equivalent command of the text protocol.
    pub fn command(&self) -> Command<'a> {
        match self {
            Self::Get(get) => Command::Get { keys: Keys::one(get.key), with_cas: true },
            Self::Set(FastSet { key, flags, exptime, value, .. }) => {
                let (verb, flags, exptime) = (StoreVerb::Set, *flags, *exptime);
                Command::Store { verb, key, flags, exptime, value, quiet: false }
            }
        }
    }
}

impl FastGet<'_> {
    /// Appends the response for a hit, up to the value.
    #[inline]
    pub fn put_hit(&self, flags: u32, cas: u64, value_len: usize, out: &mut BytesMut) {
        let key = if matches!(self.opcode, GETK | GETKQ) { self.key } else { b"" };
        let (opcode, opaque, status) = (self.opcode, self.opaque, Status::Success);
        out.reserve(BINARY_HEADER_BYTES + 4 + key.len() + value_len);
        ResponseHeader { opcode, opaque, status, key_len: key.len(), extras_len: 4, value_len, cas }.put(out);
        out.put_u32(flags);
        out.put_slice(key);
    }

    /// Appends a miss.
    pub fn put_miss(&self, out: &mut BytesMut) {
        let (key, text) = match self.opcode {
            GETQ | GETKQ => return,
            GETK => (self.key, ""),
            _ => (&b""[..], Status::NotFound.text()),
        };
        let (opcode, opaque, status) = (self.opcode, self.opaque, Status::NotFound);
        let (key_len, value_len) = (key.len(), text.len());
        ResponseHeader { opcode, opaque, status, key_len, extras_len: 0, value_len, cas: 0 }.put(out);
        out.put_slice(key);
        out.put_slice(text.as_bytes());
    }
}

impl FastSet<'_> {
    /// Appends the success response, with the item's new cas token.
    pub fn put_stored(&self, cas: u64, out: &mut BytesMut) {
        let (opcode, opaque, status) = (SET, self.opaque, Status::Success);
        ResponseHeader { opcode, opaque, status, key_len: 0, extras_len: 0, value_len: 0, cas }.put(out);
    }
}
