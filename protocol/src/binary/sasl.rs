//! SASL logins with the mechanisms PLAIN (RFC 4616) and CRAM-MD5 (RFC 2195), and the requests that are allowed before a
//! login.

use super::header::{BINARY_HEADER_BYTES, HeaderStep, RequestHeader};
use super::opcode::Opcode;

/// The reply to a request for the mechanisms. PLAIN is first because pylibmc from PyPI takes the first one, and fails at
/// CRAM-MD5.
pub const SASL_MECHANISM_LIST: &str = "PLAIN CRAM-MD5";

/// The longest message with user and password, as in the text protocol.
const MESSAGE_BYTES_MAX: usize = 16 * 1024;

/// The longest name of a mechanism, as in memcached.
const MECHANISM_BYTES_MAX: usize = 32;

/// A supported way to log in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mechanism {
    /// The client sends its password.
    Plain,
    /// The client signs a challenge with its password.
    CramMd5,
}

/// The result of parsing a request from a client that has not logged in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SaslStep<'a> {
    /// More bytes are needed.
    Incomplete {
        /// The minimum length of the buffer.
        needed: usize,
    },
    /// A request for the list of mechanisms.
    List,
    /// A request for the version, which needs no login.
    Version,
    /// It starts a login.
    Start {
        /// The length of the request in bytes.
        consumed: usize,
        /// `None` for one that is not supported.
        mechanism: Option<Mechanism>,
        /// The initial response; empty if the client waits for a challenge.
        message: &'a [u8],
    },
    /// It answers a challenge. As in memcached, the mechanism is that of the start, whichever this request names.
    Continue {
        /// The length of the request in bytes.
        consumed: usize,
        /// The response.
        message: &'a [u8],
    },
    /// The name of the mechanism is too long.
    Invalid {
        /// The length of the request in bytes.
        consumed: usize,
    },
    /// A request that needs a login.
    Other,
    /// The bytes are not a request. Close the connection.
    Close,
}

/// Reads a request from the front of `buffer`.
pub fn parse_sasl(buffer: &[u8]) -> SaslStep<'_> {
    let header = match RequestHeader::parse(buffer) {
        HeaderStep::Header(header) => header,
        HeaderStep::Incomplete => return SaslStep::Incomplete { needed: BINARY_HEADER_BYTES },
        HeaderStep::Invalid => return SaslStep::Close,
    };
    let is_start = match Opcode::of_number(header.opcode) {
        Some((Opcode::SaslList, _)) if header.body_len == 0 => return SaslStep::List,
        Some((Opcode::Version, _)) if header.body_len == 0 => return SaslStep::Version,
        Some((Opcode::SaslAuth, _)) => true,
        Some((Opcode::SaslStep, _)) => false,
        _ => return SaslStep::Other,
    };
    let is_valid = header.is_consistent() && header.extras_len == 0 && header.body_len <= MESSAGE_BYTES_MAX;
    if !is_valid || header.key_len == 0 {
        return SaslStep::Other;
    }
    let consumed = BINARY_HEADER_BYTES + header.body_len;
    let Some(body) = buffer.get(BINARY_HEADER_BYTES..consumed) else {
        return SaslStep::Incomplete { needed: consumed };
    };
    let (name, message) = body.split_at(header.key_len);
    if name.len() > MECHANISM_BYTES_MAX {
        return SaslStep::Invalid { consumed };
    }
    if !is_start {
        return SaslStep::Continue { consumed, message };
    }
    let known = [("PLAIN", Mechanism::Plain), ("CRAM-MD5", Mechanism::CramMd5)];
    let found = known.into_iter().find(|(known, _)| name.eq_ignore_ascii_case(known.as_bytes()));
    SaslStep::Start { consumed, mechanism: found.map(|(_, mechanism)| mechanism), message }
}

/// The user and the password of a PLAIN message. The authorization identity before them is ignored.
pub fn parse_plain(message: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut parts = message.splitn(3, |byte| *byte == 0).skip(1);
    Some((parts.next()?, parts.next()?))
}

/// The user and the digest of a CRAM-MD5 response. The user's name may contain spaces.
pub fn parse_cram_md5(message: &[u8]) -> Option<(&[u8], [u8; 16])> {
    let space = memchr::memrchr(b' ', message)?;
    // Cyrus SASL ignores what follows the digest, such as the NUL of a C string.
    let hex = message[space + 1..].first_chunk::<32>()?;
    let digest =
        hex.iter().try_fold(0, |sum: u128, digit| Some(sum << 4 | u128::from(char::from(*digit).to_digit(16)?)))?;
    Some((&message[..space], digest.to_be_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(opcode: u8, key: &[u8], value: &[u8]) -> Vec<u8> {
        let mut bytes = vec![0x80, opcode, 0, key.len() as u8, 0, 0, 0, 0];
        bytes.extend_from_slice(&((key.len() + value.len()) as u32).to_be_bytes());
        bytes.extend_from_slice(&[0; 12]);
        [&bytes, key, value].concat()
    }

    #[test]
    fn a_login_is_read_from_any_split() {
        let bytes = request(0x21, b"PLAIN", b"\0user\0password");
        let consumed = bytes.len();
        for cut in 0..consumed {
            assert!(matches!(parse_sasl(&bytes[..cut]), SaslStep::Incomplete { needed } if needed > cut), "{cut}");
        }
        let (mechanism, message) = (Some(Mechanism::Plain), &b"\0user\0password"[..]);
        assert_eq!(parse_sasl(&bytes), SaslStep::Start { consumed, mechanism, message });
    }

    #[test]
    fn requests_before_a_login_are_classified() {
        let start = |consumed, mechanism| SaslStep::Start { consumed, mechanism, message: b"" };
        for (bytes, expected) in [
            (request(0x21, b"cram-md5", b""), start(32, Some(Mechanism::CramMd5))),
            (request(0x21, &[b'X'; 32], b""), start(56, None)),
            (request(0x21, &[b'X'; 33], b"x"), SaslStep::Invalid { consumed: 58 }),
            (request(0x22, b"ANY", b"x"), SaslStep::Continue { consumed: 28, message: b"x" }),
            (request(0x20, b"", b""), SaslStep::List),
            (request(0x0b, b"", b""), SaslStep::Version),
            (request(0x00, b"k", b""), SaslStep::Other),
            (request(0x21, b"", b"x"), SaslStep::Other),
            (b"get k\r\n".to_vec(), SaslStep::Close),
        ] {
            assert_eq!(parse_sasl(&bytes), expected);
        }
    }

    #[test]
    fn messages_name_a_user_and_a_proof() {
        assert_eq!(parse_plain(b"other\0user\0pass\0word"), Some((&b"user"[..], &b"pass\0word"[..])));
        assert_eq!(parse_plain(b"user\0password"), None);
        let digest = 0xb913a602c7eda7a495b4e6e7334d3890_u128.to_be_bytes();
        assert_eq!(parse_cram_md5(b"a b b913a602c7eda7a495b4e6e7334d3890"), Some((&b"a b"[..], digest)));
        for wrong in ["", "tim", "tim b913", "tim +913a602c7eda7a495b4e6e7334d3890"] {
            assert_eq!(parse_cram_md5(wrong.as_bytes()), None, "{wrong}");
        }
    }
}
