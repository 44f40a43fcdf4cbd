//! Encodes the commands of applications in memcached's text protocol, and interprets their one-line replies.

use crate::items::{put_decimal, put_key};

/// A time to live that outlasts every run.
pub(crate) const HOUR_SECONDS: u32 = 3600;

/// One command for one key.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Request {
    pub(crate) key: u64,
    pub(crate) command: Command,
}

/// A command *succeeds* if it finds its key. `Set` and `Add` succeed if they store their value.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Command {
    Get,
    Set(Value),
    Add(Value),
    /// Adds one.
    Incr,
    /// Sets the time to live to an hour.
    Touch,
    Delete,
}

/// What is stored. Its bytes are zero digits, so that a short value is a counter.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Value {
    pub(crate) bytes: usize,
    pub(crate) seconds: u32,
}

impl Value {
    /// Returns a value that does not expire during a run.
    pub(crate) const fn lasting(bytes: usize) -> Self {
        Self { bytes, seconds: HOUR_SECONDS }
    }
}

impl Request {
    /// Appends the request.
    pub(crate) fn put(self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.command.name().as_bytes());
        out.push(b' ');
        put_key(out, self.key);

        match self.command {
            Command::Get | Command::Delete => {}
            Command::Set(value) | Command::Add(value) => put_value(out, value),
            Command::Incr => out.extend_from_slice(b" 1"),
            Command::Touch => {
                out.push(b' ');
                put_decimal(out, u64::from(HOUR_SECONDS));
            }
        }
        out.extend_from_slice(b"\r\n");
    }
}

impl Command {
    /// Returns whether a one-line reply means success, or `None` if it is no reply to this command.
    pub(crate) fn has_succeeded(self, line: &[u8]) -> Option<bool> {
        match (self, line) {
            (Self::Set(_) | Self::Add(_), b"STORED") | (Self::Touch, b"TOUCHED") | (Self::Delete, b"DELETED") => {
                Some(true)
            }
            (Self::Add(_), b"NOT_STORED") | (Self::Incr | Self::Touch | Self::Delete, b"NOT_FOUND") => Some(false),
            // A later read counts the loss. A failed `add` stays an error, because it would look like a held lock.
            (Self::Set(_), _) if line.starts_with(b"SERVER_ERROR out of memory") => Some(false),
            (Self::Incr, [b'0'..=b'9', ..]) => Some(true),
            _ => None,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Set(_) => "set",
            Self::Add(_) => "add",
            Self::Incr => "incr",
            Self::Touch => "touch",
            Self::Delete => "delete",
        }
    }
}

/// Appends what follows the key in a storage command, without the last line end.
pub(crate) fn put_value(out: &mut Vec<u8>, value: Value) {
    out.extend_from_slice(b" 0 ");
    put_decimal(out, u64::from(value.seconds));
    out.push(b' ');
    put_decimal(out, value.bytes as u64);
    out.extend_from_slice(b"\r\n");

    out.resize(out.len() + value.bytes, b'0');
}
