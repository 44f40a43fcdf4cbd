//! Encodes sets and queries for a value's length, in memcached's or in Redis's protocol.

use crate::items::{KEY_BYTES, put_decimal, put_key};

/// Whose words a server understands.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum ServerProtocol {
    Memcached,
    /// Valkey's, too.
    Redis,
}

impl ServerProtocol {
    /// Appends a set with this TTL in seconds, or without one if it is 0.
    pub(crate) fn put_set(self, out: &mut Vec<u8>, key: u64, seconds: u32, value: &[u8]) {
        match self {
            Self::Memcached => {
                out.extend_from_slice(b"set ");
                put_key(out, key);
                out.extend_from_slice(b" 0 ");
                put_decimal(out, u64::from(seconds));
                out.push(b' ');
                put_decimal(out, value.len() as u64);
                out.extend_from_slice(b"\r\n");
                out.extend_from_slice(value);
                out.extend_from_slice(b"\r\n");
            }
            Self::Redis => {
                out.extend_from_slice(if seconds == 0 { b"*3\r\n" } else { b"*5\r\n" });
                put_part(out, b"SET");
                put_key_part(out, key);
                put_part(out, value);
                if seconds > 0 {
                    put_part(out, b"EX");
                    put_part(out, seconds.to_string().as_bytes());
                }
            }
        }
    }

    pub(crate) fn is_stored(self, line: &[u8]) -> bool {
        line == if self == Self::Memcached { &b"STORED"[..] } else { b"+OK" }
    }

    /// Appends a question for the length of a key's value that brings no value along.
    pub(crate) fn put_length(self, out: &mut Vec<u8>, key: u64) {
        match self {
            Self::Memcached => {
                out.extend_from_slice(b"mg ");
                put_key(out, key);
                out.extend_from_slice(b" s\r\n");
            }
            Self::Redis => {
                out.extend_from_slice(b"*2\r\n");
                put_part(out, b"STRLEN");
                put_key_part(out, key);
            }
        }
    }

    /// Parses the length in a reply line: 0 for an absent key, as no value here is empty. Returns `None` for any other
    /// line.
    pub(crate) fn length(self, line: &[u8]) -> Option<usize> {
        match self {
            Self::Memcached if line == b"EN" => Some(0),
            Self::Memcached => line.strip_prefix(b"HD s").and_then(decimal),
            Self::Redis => line.strip_prefix(b":").and_then(decimal),
        }
    }
}

pub(crate) fn decimal(digits: &[u8]) -> Option<usize> {
    str::from_utf8(digits).ok()?.parse().ok()
}

fn put_part(out: &mut Vec<u8>, part: &[u8]) {
    put_part_length(out, part.len());
    out.extend_from_slice(part);
    out.extend_from_slice(b"\r\n");
}

fn put_key_part(out: &mut Vec<u8>, key: u64) {
    put_part_length(out, KEY_BYTES);
    put_key(out, key);
    out.extend_from_slice(b"\r\n");
}

fn put_part_length(out: &mut Vec<u8>, length: usize) {
    out.push(b'$');
    put_decimal(out, length as u64);
    out.extend_from_slice(b"\r\n");
}

#[cfg(test)]
mod tests {
    use super::ServerProtocol;

    #[test]
    fn redis_requests_are_arrays_of_strings() {
        let mut out = Vec::new();
        ServerProtocol::Redis.put_set(&mut out, 7, 0, b"vv");
        ServerProtocol::Redis.put_set(&mut out, 8, 90, b"v");
        ServerProtocol::Redis.put_length(&mut out, 9);
        let key = |number| format!("$30\r\nside-by-side:{number:017}\r\n");
        let expected = format!(
            "*3\r\n$3\r\nSET\r\n{}$2\r\nvv\r\n*5\r\n$3\r\nSET\r\n{}$1\r\nv\r\n$2\r\nEX\r\n$2\r\n90\r\n*2\r\n$6\r\nSTRLEN\r\n{}",
            key(7),
            key(8),
            key(9)
        );
        assert_eq!(String::from_utf8_lossy(&out), expected);
    }

    #[test]
    fn a_key_that_is_not_held_has_no_length_and_an_error_is_none() {
        for (words, held, absent, error) in [
            (ServerProtocol::Memcached, "HD s100", "EN", "ERROR"),
            (ServerProtocol::Redis, ":100", ":0", "-OOM command not allowed"),
        ] {
            let lengths = [held, absent, error].map(|line| words.length(line.as_bytes()));
            assert_eq!(lengths, [Some(100), Some(0), None], "{words:?}");
            assert!(!words.is_stored(error.as_bytes()));
        }
    }
}
