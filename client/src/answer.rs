//! Joins reply lines to one answer for each request.
//!
//! Must not know sockets. Of a request it knows only how its answer ends.

use bytes::Bytes;
use memring_protocol::text::{MetaCode, ReplyLine, meta_flag};

use crate::error::Error;
use crate::item::{self, Item};
use crate::pipeline::AnswerForm;

/// A value as a server sent it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Value {
    /// Its key.
    pub key: Bytes,
    /// The value.
    pub bytes: Bytes,
    /// The client flags it was stored with.
    pub flags: u32,
    /// The cas token, when it was asked for.
    pub cas: Option<u64>,
}

/// The answer to one request.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Answer {
    /// The hits, in the order of the request. A key that was asked twice comes twice.
    Values(Vec<Value>),
    /// The value was stored.
    Stored,
    /// The condition of add, replace, append or prepend was not met.
    NotStored,
    /// cas: the item has another cas token.
    Exists,
    /// There is no such item.
    NotFound,
    /// The item is gone.
    Deleted,
    /// The item has its new expiry.
    Touched,
    /// Done.
    Ok,
    /// An item that was only looked at, if there is one.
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
    /// What a read with a lease has found.
    Leased(Leased),
}

/// A value, and who is to load a new one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Leased {
    /// `None` while it is loaded for the first time.
    pub value: Option<Bytes>,
    /// Whether this client is to load it.
    pub won: bool,
    /// The item's cas token.
    pub cas: u64,
}

/// An answer without its last line.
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

/// An answer that refuses any request.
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
    /// `mg` for all that makes an item.
    Item,
    /// `mg` that asks only whether there is an item.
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
            (Self::Item, MetaCode::Value(_)) => Answer::Item(item::read(flags, value)?),
            (Self::Item, MetaCode::Miss) => Answer::Item(None),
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

/// The answer to `mg key v f k c`.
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

/// The answer to `mg key v c N R`. An item that was made to keep the place is empty, and somebody has won it.
fn leased(flags: &[u8], value: &[u8]) -> Option<Leased> {
    let [won, lost] = [b'W', b'Z'].map(|letter| meta_flag(flags, letter).is_some());
    let is_placeholder = value.is_empty() && (won || lost);
    let value = (!is_placeholder).then(|| Bytes::copy_from_slice(value));
    Some(Leased { value, won, cas: parsed(meta_flag(flags, b'c')?)? })
}

pub(crate) fn parsed<T: std::str::FromStr>(word: &[u8]) -> Option<T> {
    std::str::from_utf8(word).ok()?.parse().ok()
}

/// People read statistics and errors. Text that is not UTF-8 is shown as well as possible, and not refused.
pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn text_or(bytes: &[u8], otherwise: &str) -> String {
    if bytes.is_empty() { otherwise.to_owned() } else { text(bytes) }
}
