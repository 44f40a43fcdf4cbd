//! Assembles reply lines into one answer per request.

use bytes::Bytes;
use memring_protocol::text::{MetaCode, ReplyLine, meta_flag};

use crate::error::Error;

/// The answer of a server that requires a login first.
pub(crate) const UNAUTHENTICATED: &str = "unauthenticated";

/// A value as a server sent it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Value {
    /// Its key.
    pub key: Bytes,
    /// The value.
    pub bytes: Bytes,
    /// The client flags it was stored with.
    pub flags: u32,
    /// The cas token, if it was requested.
    pub cas: Option<u64>,
}

/// The answer to one request.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Answer {
    /// The hits, in request order. A key that was requested twice appears twice.
    Values(Vec<Value>),
    /// The value was stored.
    Stored,
    /// The condition of add, replace, append or prepend was not met.
    NotStored,
    /// cas: the item has another cas token.
    Exists,
    /// There is no such item.
    NotFound,
    /// The item was deleted.
    Deleted,
    /// The item has its new expiry.
    Touched,
    /// Done.
    Ok,
    /// The item that [`Pipeline::peek`](crate::Pipeline::peek) found, if any.
    Item(Option<Item>),
    /// The number after incr or decr.
    Number(u64),
    /// The server's version.
    Version(String),
    /// Names and values of statistics, as the server sent them.
    Stats(Vec<(String, String)>),
    /// stats reset.
    Reset,
    /// The text that answers `config get`.
    Config(Bytes),
    /// `ERROR` or `CLIENT_ERROR` and this text: the request was not applied.
    Refused(String),
    /// `SERVER_ERROR` and this text: the request may have been applied.
    Failed(String),
    /// The result of a read with a lease.
    Leased(Leased),
}

/// The result of a read with a lease: the current value, and whether this client should reload it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Leased {
    /// `None` while it is loaded for the first time.
    pub value: Option<Bytes>,
    /// Whether this client has won the lease and should load the value.
    pub won: bool,
    /// The item's cas token.
    pub cas: u64,
}

/// An item without its key.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Item {
    /// The value.
    pub bytes: Bytes,
    /// The client flags.
    pub flags: u32,
    /// Seconds until it expires; `None` for never.
    pub ttl: Option<u32>,
    /// Whether its client sent the key as base64.
    pub has_binary_key: bool,
}

/// The result of a cas.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CasOutcome {
    /// The item had that token and has the new value.
    Stored,
    /// The item has another token, and its old value.
    Exists,
    /// There is no item.
    NotFound,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AnswerForm {
    /// One line.
    Line,
    /// `VALUE` blocks up to `END`.
    Values,
    /// `STAT` lines up to `END`.
    Stats,
    /// `CONFIG` with a block, and `END`.
    Config,
    /// One line of a meta command, with its block.
    Meta(MetaCommand),
}

/// An answer whose last line has not arrived yet.
#[derive(Debug)]
pub(crate) struct PartialAnswer {
    expected: AnswerForm,
    values: Vec<Value>,
    stats: Vec<(String, String)>,
    config: Bytes,
}

impl PartialAnswer {
    pub(crate) fn new(expected: AnswerForm) -> Self {
        Self { expected, values: Vec::new(), stats: Vec::new(), config: Bytes::new() }
    }

    /// Takes the next line, and returns the answer if it was the last one. A server error between values becomes the
    /// answer.
    pub(crate) fn take(&mut self, line: ReplyLine<'_>) -> Result<Option<Answer>, Error> {
        if let Some(answer) = refusal(line) {
            return Ok(Some(answer));
        }
        let answer = match (self.expected, line) {
            (AnswerForm::Values, ReplyLine::Value { key, flags, cas, value }) => {
                let (key, bytes) = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
                self.values.push(Value { key, bytes, flags, cas });
                return Ok(None);
            }
            (AnswerForm::Values, ReplyLine::End) => Answer::Values(std::mem::take(&mut self.values)),
            (AnswerForm::Stats, ReplyLine::Stat { name, value }) => {
                self.stats.push((text(name), text(value)));
                return Ok(None);
            }
            (AnswerForm::Stats, ReplyLine::End) => Answer::Stats(std::mem::take(&mut self.stats)),
            (AnswerForm::Stats, ReplyLine::Reset) => Answer::Reset,
            (AnswerForm::Stats, ReplyLine::Ok) | (AnswerForm::Line, ReplyLine::Ok) => Answer::Ok,
            (AnswerForm::Line, ReplyLine::Stored) => Answer::Stored,
            (AnswerForm::Line, ReplyLine::NotStored) => Answer::NotStored,
            (AnswerForm::Line, ReplyLine::Exists) => Answer::Exists,
            (AnswerForm::Line, ReplyLine::NotFound) => Answer::NotFound,
            (AnswerForm::Line, ReplyLine::Deleted) => Answer::Deleted,
            (AnswerForm::Line, ReplyLine::Touched) => Answer::Touched,
            (AnswerForm::Line, ReplyLine::Number(number)) => Answer::Number(number),
            (AnswerForm::Line, ReplyLine::Version(version)) => Answer::Version(text(version)),
            (AnswerForm::Config, ReplyLine::Config { block, .. }) => {
                self.config = Bytes::copy_from_slice(block);
                return Ok(None);
            }
            (AnswerForm::Config, ReplyLine::End) => Answer::Config(std::mem::take(&mut self.config)),
            (AnswerForm::Meta(command), ReplyLine::Meta { code, flags, value }) => {
                match command.answer(code, flags, value) {
                    Some(answer) => answer,
                    None => return Err(Error::OutOfProtocol(format!("{line:?} does not answer {command:?}"))),
                }
            }
            (expected, line) => return Err(Error::OutOfProtocol(format!("{line:?} where {expected:?} was due"))),
        };
        Ok(Some(answer))
    }
}

/// Converts an error line, which can answer any request, into an answer.
pub(crate) fn refusal(line: ReplyLine<'_>) -> Option<Answer> {
    match line {
        ReplyLine::Error(message) => Some(Answer::Refused(text_or(message, "ERROR"))),
        ReplyLine::ClientError(message) => Some(Answer::Refused(text_or(message, "CLIENT_ERROR"))),
        ReplyLine::ServerError(message) => Some(Answer::Failed(text_or(message, "SERVER_ERROR"))),
        _ => None,
    }
}

/// The meta command that was sent for a request. Its answer looks like that of the classic command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum MetaCommand {
    /// `mg` for a value; answers as get.
    Get,
    /// `mg` for the value, flags and TTL of an item.
    Item,
    /// Like `Item`, but a stale item or a placeholder differs from a miss.
    MirroredItem,
    /// `mg` that only checks whether the item exists.
    Exists,
    /// `mg` without a value; answers like touch.
    Touch,
    /// `mg` with a lease.
    Lease,
    /// `ms`.
    Store,
    /// `md`.
    Delete,
    /// `ma`.
    Arithmetic,
}

impl MetaCommand {
    fn answer(self, code: MetaCode, flags: &[u8], value: &[u8]) -> Option<Answer> {
        Some(match (self, code) {
            (Self::Get, MetaCode::Value(_)) => Answer::Values(vec![meta_value(flags, value)?]),
            (Self::Get, MetaCode::Miss) => Answer::Values(Vec::new()),
            (Self::Lease, MetaCode::Value(_)) => Answer::Leased(leased(flags, value)?),
            (Self::Item, MetaCode::Value(_)) => Answer::Item(peeked(flags, value)?),
            (Self::MirroredItem, MetaCode::Value(_)) => {
                peeked(flags, value)?.map_or(Answer::Exists, |item| Answer::Item(Some(item)))
            }
            (Self::Item | Self::MirroredItem, MetaCode::Miss) => Answer::Item(None),
            (Self::Touch, MetaCode::Done) => Answer::Touched,
            (Self::Exists, MetaCode::Done) => Answer::Exists,
            (Self::Touch | Self::Exists, MetaCode::Miss) => Answer::NotFound,
            (Self::Store, MetaCode::Done) => Answer::Stored,
            (Self::Store, MetaCode::NotStored) => Answer::NotStored,
            (Self::Store, MetaCode::Exists) => Answer::Exists,
            (Self::Delete, MetaCode::Done) => Answer::Deleted,
            (Self::Delete, MetaCode::Exists) => Answer::Exists,
            (Self::Arithmetic, MetaCode::Value(_)) => Answer::Number(parsed(value)?),
            (Self::Store | Self::Delete | Self::Arithmetic, MetaCode::NotFound) => Answer::NotFound,
            _ => return None,
        })
    }
}

/// Parses the answer to `mg key v f k c`, whose flags request the value, client flags, key and cas token.
fn meta_value(flags: &[u8], value: &[u8]) -> Option<Value> {
    Some(Value {
        key: Bytes::copy_from_slice(meta_flag(flags, b'k')?),
        bytes: Bytes::copy_from_slice(value),
        flags: parsed(meta_flag(flags, b'f')?)?,
        cas: match meta_flag(flags, b'c') {
            Some(cas) => Some(parsed(cas)?),
            None => None,
        },
    })
}

/// Parses the answer to a read with a lease: the right to load the value. The flag `W` says that this client has won
/// the lease, and `Z` that another one holds it. For a missing key, the server creates an empty item as a placeholder.
fn leased(flags: &[u8], value: &[u8]) -> Option<Leased> {
    let [won, lost] = b"WZ".map(|letter| meta_flag(flags, letter).is_some());
    let is_placeholder = value.is_empty() && (won || lost);
    let value = (!is_placeholder).then(|| Bytes::copy_from_slice(value));
    Some(Leased { value, won, cas: parsed(meta_flag(flags, b'c')?)? })
}

/// Parses the answer to [`Pipeline::peek`](crate::Pipeline::peek). The outer `None` means malformed, and the inner
/// one a miss. A stale value (`X`) counts as a miss, and so does the empty placeholder of a value that another
/// client is loading (`Z`).
fn peeked(flags: &[u8], value: &[u8]) -> Option<Option<Item>> {
    let has = |letter| meta_flag(flags, letter).is_some();
    if has(b'X') || (has(b'Z') && value.is_empty()) {
        return Some(None);
    }
    let ttl: i64 = parsed(meta_flag(flags, b't')?)?;
    Some(Some(Item {
        bytes: Bytes::copy_from_slice(value),
        flags: parsed(meta_flag(flags, b'f')?)?,
        ttl: u32::try_from(ttl).ok(),
        has_binary_key: has(b'b'),
    }))
}

fn parsed<T: std::str::FromStr>(word: &[u8]) -> Option<T> {
    std::str::from_utf8(word).ok()?.parse().ok()
}

/// Converts statistics and error messages to text. They are for people, so invalid UTF-8 is replaced and not refused.
pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn text_or(bytes: &[u8], otherwise: &str) -> String {
    if bytes.is_empty() { otherwise.to_owned() } else { text(bytes) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_an_item_unless_it_is_not_valid() {
        let item = |ttl| Item { bytes: "xy".into(), flags: 7, ttl, has_binary_key: false };
        assert_eq!(peeked(b" f7 t-1 ka", b"xy"), Some(Some(item(None))));
        assert_eq!(peeked(b" f7 t5 kYQ== b", b"xy"), Some(Some(Item { has_binary_key: true, ..item(Some(5)) })));
        assert_eq!((peeked(b" f0 t5 ka W X", b"old"), peeked(b" f0 t5 ka Z", b"")), (Some(None), Some(None)));
        assert_eq!((peeked(b" f0 t5 ka Z", b"xy").is_some(), peeked(b" f0 ka", b"xy")), (true, None));
    }
}
