//! The 24 bytes before every request and answer. All numbers are big-endian.
//!
//! ```text
//! at  size  field
//!  0     1  0x80 request, 0x81 answer
//!  1     1  opcode
//!  2     2  length of the key
//!  4     1  length of the extras
//!  5     1  data type, 0
//!  6     2  request: reserved; answer: status
//!  8     4  length of the body: extras, key and value
//! 12     4  opaque: comes back as it was sent
//! 16     8  cas token, or 0
//! ```

use bytes::{BufMut, BytesMut};

use super::status::Status;

/// The magic byte of a request. No line of the text protocol starts with it.
pub const BINARY_REQUEST: u8 = 0x80;

/// The magic byte of a response.
pub(super) const BINARY_RESPONSE: u8 = 0x81;

/// The size of the header of every request and response.
pub const BINARY_HEADER_BYTES: usize = 24;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct RequestHeader {
    pub(super) opcode: u8,
    pub(super) key_len: usize,
    pub(super) extras_len: usize,
    pub(super) body_len: usize,
    pub(super) opaque: [u8; 4],
    pub(super) cas: u64,
}

pub(super) enum HeaderStep {
    Header(RequestHeader),
    /// More bytes are needed.
    Incomplete,
    /// The bytes are not a binary request.
    Invalid,
}

impl RequestHeader {
    #[inline]
    pub(super) fn parse(buffer: &[u8]) -> HeaderStep {
        let Some(header) = buffer.first_chunk::<BINARY_HEADER_BYTES>() else {
            return if buffer.first().is_none_or(|first| *first == BINARY_REQUEST) {
                HeaderStep::Incomplete
            } else {
                HeaderStep::Invalid
            };
        };
        let [magic, opcode, k0, k1, extras_len, _, _, _, b0, b1, b2, b3, o0, o1, o2, o3, cas @ ..] = *header;
        if magic != BINARY_REQUEST {
            return HeaderStep::Invalid;
        }
        HeaderStep::Header(Self {
            opcode,
            key_len: usize::from(u16::from_be_bytes([k0, k1])),
            extras_len: usize::from(extras_len),
            body_len: u32::from_be_bytes([b0, b1, b2, b3]) as usize,
            opaque: [o0, o1, o2, o3],
            cas: u64::from_be_bytes(cas),
        })
    }

    pub(super) fn value_len(&self) -> usize {
        self.body_len - self.extras_len - self.key_len
    }

    /// Whether the body is long enough for the extras and the key.
    pub(super) fn is_consistent(&self) -> bool {
        self.extras_len + self.key_len <= self.body_len
    }
}

pub(super) struct ResponseHeader {
    pub(super) opcode: u8,
    pub(super) opaque: [u8; 4],
    pub(super) status: Status,
    pub(super) key_len: usize,
    pub(super) extras_len: usize,
    pub(super) value_len: usize,
    pub(super) cas: u64,
}

impl ResponseHeader {
    #[inline]
    pub(super) fn put(&self, out: &mut BytesMut) {
        let mut header = [0; BINARY_HEADER_BYTES];
        (header[0], header[1], header[4]) = (BINARY_RESPONSE, self.opcode, self.extras_len as u8);
        header[2..4].copy_from_slice(&(self.key_len as u16).to_be_bytes());
        header[6..8].copy_from_slice(&(self.status as u16).to_be_bytes());
        let body_len = self.extras_len + self.key_len + self.value_len;
        header[8..12].copy_from_slice(&(body_len as u32).to_be_bytes());
        header[12..16].copy_from_slice(&self.opaque);
        header[16..].copy_from_slice(&self.cas.to_be_bytes());
        out.put_slice(&header);
    }
}
