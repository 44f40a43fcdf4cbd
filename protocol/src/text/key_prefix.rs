//! Confines a client to a key prefix: adds it to each key of a command, and strips it from each key of the response.

use bytes::{BufMut, Bytes, BytesMut};

use super::base64::{decode, put_key_as_sent};
use super::command::Command;
use super::error_reply::ErrorReply;
use super::keys::{Keys, tokens};
use super::meta::MetaKey;
use super::meta_reply::MetaLine;
use super::names;
use super::parse::ParseStep;
use super::response::Response;
use crate::key::KEY_BYTES_MAX;

impl<'a> ParseStep<'a> {
    /// Rewrites the step as if the client had sent `prefix` before each key. The new keys are stored in `buffer`, which
    /// must be empty. A key that becomes too long is rejected like any over-long key.
    #[must_use]
    pub fn with_prefix(self, prefix: &[u8], buffer: &'a mut Vec<u8>) -> Self {
        let error = ErrorReply::BadLineFormat;
        match self {
            Self::Command { consumed, command } => {
                let quiet = command.is_quiet();
                match command.with_prefix(prefix, buffer) {
                    Some(command) => Self::Command { consumed, command },
                    None => Self::Reject { consumed, swallow: 0, error, quiet },
                }
            }
            Self::TooLarge { consumed, swallow, key, removes, quiet } => match key.with_prefix(prefix, buffer) {
                Some(key) => Self::TooLarge { consumed, swallow, key, removes, quiet },
                None => Self::Reject { consumed, swallow, error, quiet },
            },
            Self::Incomplete { .. } | Self::Reject { .. } | Self::Close => self,
        }
    }

    /// Translates `flush_all` for a client that is confined to `prefix`. The prefix is copied into `buffer`, which must
    /// be empty.
    pub fn flush_prefix(
        consumed: usize,
        exptime: Option<i64>,
        quiet: bool,
        prefix: &[u8],
        buffer: &'a mut Vec<u8>,
    ) -> Self {
        match prefixed(prefix, b"", buffer) {
            Some(prefix) => Self::Command { consumed, command: Command::FlushPrefix { prefix, exptime, quiet } },
            None => Self::Reject { consumed, swallow: 0, error: ErrorReply::BadLineFormat, quiet },
        }
    }
}

impl<'a> Keys<'a> {
    pub(super) fn with_prefix(&self, prefix: &[u8], buffer: &'a mut Vec<u8>) -> Option<Self> {
        let mut first_len = None;
        for key in self.iter() {
            if !fits(prefix, key) {
                return None;
            }
            if first_len.is_some() {
                buffer.push(b' ');
            }
            buffer.extend_from_slice(prefix);
            buffer.extend_from_slice(key);
            first_len.get_or_insert(buffer.len());
        }
        let (first, line) = buffer.split_at(first_len?);
        Some(Self::of_checked_line(first, line, self.count()))
    }
}

impl<'a> MetaKey<'a> {
    /// Adds `prefix` to the key, or returns `None` if it becomes too long. The new key is stored in `buffer`.
    pub fn with_prefix(&self, prefix: &[u8], buffer: &'a mut Vec<u8>) -> Option<Self> {
        let mut scratch = [0; KEY_BYTES_MAX];
        let key = prefixed(prefix, self.bytes(&mut scratch), buffer)?;
        if self.is_base64() {
            let mut letters = Vec::new();
            put_key_as_sent(key, true, &mut letters);
            *buffer = letters;
        }
        Some(self.sent_as(buffer))
    }
}

fn fits(prefix: &[u8], key: &[u8]) -> bool {
    prefix.len() + key.len() <= KEY_BYTES_MAX
}

pub(super) fn prefixed<'a>(prefix: &[u8], key: &[u8], buffer: &'a mut Vec<u8>) -> Option<&'a [u8]> {
    if !fits(prefix, key) {
        return None;
    }
    buffer.extend_from_slice(prefix);
    buffer.extend_from_slice(key);
    Some(buffer)
}

impl Response {
    /// Strips `prefix` from the response's keys, or returns `None` if it has no keys.
    pub fn without_prefix(&self, prefix: &[u8]) -> Option<Self> {
        Some(match self {
            Self::Values { with_cas, values } => {
                let shorter = |key: &Bytes| key.slice(prefix.len().min(key.len())..);
                let values = values.iter().map(|(key, item)| (shorter(key), item.clone())).collect();
                Self::Values { with_cas: *with_cas, values }
            }
            Self::Blocks(blocks) => Self::Blocks(blocks_without(blocks, prefix)),
            Self::Meta(line, value) => Self::Meta(line_without(line, prefix), value.clone()),
            Self::Text(line) => Self::Text(debug_line_without(line, prefix)?),
            _ => return None,
        })
    }
}

/// Strips the prefix from the keys of encoded `VALUE <key> <flags> <bytes>` blocks.
fn blocks_without(mut blocks: &[u8], prefix: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(blocks.len());
    while let Some(line_end) = memchr::memchr(b'\n', blocks) {
        let number = |word: &[u8]| std::str::from_utf8(word).ok()?.parse::<usize>().ok();
        let line = &blocks[..line_end];
        let value_len = tokens(line.strip_suffix(b"\r").unwrap_or(line)).nth(3).and_then(number).unwrap_or_default();
        let end = (line_end + 1 + value_len + names::CRLF.len()).min(blocks.len());
        let (block, rest) = blocks.split_at(end);
        out.put_slice(names::VALUE_SPACE);
        out.put_slice(&block[(names::VALUE_SPACE.len() + prefix.len()).min(end)..]);
        blocks = rest;
    }
    out.freeze()
}

/// Strips the prefix from the key in a meta reply. A key in base64 is directly followed by `b`.
fn line_without(line: &[u8], prefix: &[u8]) -> MetaLine {
    let mut words = line.strip_suffix(names::CRLF).unwrap_or(line).split(|&byte| byte == b' ').peekable();
    let mut shorter = MetaLine::new();
    while let Some(word) = words.next() {
        match word.strip_prefix(b"k") {
            Some(key) => {
                shorter.push(b'k');
                shorter.extend_from_slice(&key_without(key, words.peek() == Some(&&b"b"[..]), prefix));
            }
            None => shorter.extend_from_slice(word),
        }
        shorter.extend_from_slice(if words.peek().is_some() { b" " } else { names::CRLF });
    }
    shorter
}

/// Strips the prefix from `ME <key> …`, or returns `None` for other text. A key without the prefix is in base64.
fn debug_line_without(line: &[u8], prefix: &[u8]) -> Option<Bytes> {
    let rest = line.strip_prefix(b"ME ")?;
    let (key, fields) = rest.split_at(memchr::memchr(b' ', rest)?);
    Some([b"ME ", &key_without(key, !key.starts_with(prefix), prefix)[..], fields].concat().into())
}

/// Strips the prefix from a key as it appears in a reply.
fn key_without(key: &[u8], in_base64: bool, prefix: &[u8]) -> Vec<u8> {
    let mut decoded = [0; KEY_BYTES_MAX];
    let stored = match decode(key, &mut decoded).filter(|_| in_base64) {
        Some(len) => &decoded[..len],
        None => key,
    };
    let mut encoded = Vec::new();
    put_key_as_sent(stored.strip_prefix(prefix).unwrap_or(stored), in_base64, &mut encoded);
    encoded
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::{Expiry, Item, ItemMarks};
    use crate::text::{TextLimits, parse};

    const LIMITS: TextLimits = TextLimits { item_bytes_max: 1024, get_line_bytes_max: 8 << 20 };

    /// What a client sends that names the end of its keys is what another sends that names them whole.
    #[test]
    fn each_key_of_a_command_gets_the_prefix() {
        for (sent, meant) in [
            ("get a\r\n", "get p:a\r\n"),
            ("gets a  b a\r\n", "gets p:a p:b p:a\r\n"),
            ("gat 5 a b\r\n", "gat 5 p:a p:b\r\n"),
            ("set a 1 2 1\r\nv\r\n", "set p:a 1 2 1\r\nv\r\n"),
            ("cas a 1 2 1 7 noreply\r\nv\r\n", "cas p:a 1 2 1 7 noreply\r\nv\r\n"),
            ("append a 0 0 1\r\nv\r\n", "append p:a 0 0 1\r\nv\r\n"),
            ("incr a 1\r\n", "incr p:a 1\r\n"),
            ("touch a 1\r\n", "touch p:a 1\r\n"),
            ("delete a\r\n", "delete p:a\r\n"),
            ("mg a v k O1\r\n", "mg p:a v k O1\r\n"),
            ("mg YQ== b k\r\n", "mg cDph b k\r\n"),
            ("ms a 1 T5\r\nv\r\n", "ms p:a 1 T5\r\nv\r\n"),
            ("md a q\r\n", "md p:a q\r\n"),
            ("ma a D5\r\n", "ma p:a D5\r\n"),
            ("me a\r\n", "me p:a\r\n"),
            ("me YQ== b\r\n", "me cDph b\r\n"),
            ("version\r\n", "version\r\n"),
        ] {
            let mut buffer = Vec::new();
            let ParseStep::Command { command, .. } = parse(sent.as_bytes(), &LIMITS).with_prefix(b"p:", &mut buffer)
            else {
                panic!("{sent:?}")
            };
            let ParseStep::Command { command: expected, .. } = parse(meant.as_bytes(), &LIMITS) else {
                panic!("{meant:?}")
            };
            // How the flags stand in the line is the client's.
            assert_eq!(format!("{command:?}"), format!("{expected:?}"), "{sent:?}");
        }
        let mut buffer = Vec::new();
        let large = parse(b"set a 0 0 2000\r\n", &LIMITS).with_prefix(b"p:", &mut buffer);
        assert!(matches!(large, ParseStep::TooLarge { key, .. } if key.plain_bytes() == Some(b"p:a")));
    }

    #[test]
    fn a_key_that_gets_too_long_is_refused_as_one_that_is() {
        let (fits, too_long) = ("k".repeat(248), "k".repeat(249));
        for (start, end, quiet) in [
            ("get ", "\r\n", false),
            ("get a ", " b\r\n", false),
            ("set ", " 0 0 1 noreply\r\nv\r\n", true),
            ("set ", " 0 0 2000\r\n", false),
            ("mg ", " v\r\n", false),
            ("me ", "\r\n", false),
        ] {
            for (key, is_refused) in [(&fits, false), (&too_long, true)] {
                let (sent, mut buffer) = (format!("{start}{key}{end}"), Vec::new());
                let step = parse(sent.as_bytes(), &LIMITS).with_prefix(b"p:", &mut buffer);
                let refused = matches!(
                    step, ParseStep::Reject { error: ErrorReply::BadLineFormat, quiet: is_quiet, .. } if is_quiet == quiet
                );
                assert_eq!(refused, is_refused, "{sent:?}");
            }
        }
    }

    #[test]
    fn a_key_in_base64_may_reach_the_longest_length_with_its_prefix() {
        let (prefix, mut buffer) = ([b'p'; KEY_BYTES_MAX - 1], Vec::new());
        let step = parse(b"mg YQ== b\r\n", &LIMITS).with_prefix(&prefix, &mut buffer);
        let ParseStep::Command { command: Command::MetaGet(request), .. } = step else { panic!("{step:?}") };
        let stored = [&prefix[..], b"a"].concat();
        assert_eq!(request.key().bytes(&mut [0; KEY_BYTES_MAX]), stored);

        let mut in_reply = Vec::new();
        put_key_as_sent(&stored, true, &mut in_reply);
        assert_eq!(key_without(&in_reply, true, &prefix), b"YQ==");
    }

    #[test]
    fn each_key_of_an_answer_loses_the_prefix() {
        let meta = |line: &str| Response::Meta(MetaLine::from_slice(line.as_bytes()), None);
        let item = Item { value: "v".into(), flags: 1, cas: 2, expiry: Expiry::NEVER, marks: ItemMarks::NONE };
        for (response, expected) in [
            (Response::Values { with_cas: true, values: vec![("p:a".into(), item)] }, "VALUE a 1 1 2\r\nv\r\nEND\r\n"),
            (
                Response::Blocks("VALUE p:a 0 7\r\np:a 0 1\r\nVALUE p:p:b 0 0 77\r\n\r\n".into()),
                "VALUE a 0 7\r\np:a 0 1\r\nVALUE p:b 0 0 77\r\n\r\nEND\r\n",
            ),
            (meta("HD kp:a Okp: t-1\r\n"), "HD ka Okp: t-1\r\n"),
            (meta("HD kcDph b\r\n"), "HD kYQ== b\r\n"),
            (meta("HD kp:b t5\r\n"), "HD kb t5\r\n"),
            (meta("EN\r\n"), "EN\r\n"),
            (Response::Text("ME p:a exp=-1 la=5\r\n".into()), "ME a exp=-1 la=5\r\n"),
            (Response::Text("ME cDph exp=-1\r\n".into()), "ME YQ== exp=-1\r\n"),
        ] {
            let mut out = BytesMut::new();
            response.without_prefix(b"p:").expect("it has keys").encode(&mut out);
            assert_eq!(out.escape_ascii().to_string(), expected.escape_default().to_string());
        }
        for response in [Response::Stored, Response::Text("CONFIG status 0 1\r\n".into())] {
            assert_eq!(response.without_prefix(b"p:"), None);
        }
    }
}
