//! The answers to `feed read` and `feed notes`, as the text of a `CONFIG` block.
//!
//! The first line is the version of the format. Later releases may add words at the end of a line.

use std::fmt::Write as _;
use std::net::SocketAddr;

use super::words::{Words, or_any, put_key};
use super::{Change, ChangeKind, Position};
use crate::ring::{Epoch, RingId};

const FORMAT_VERSION: &str = "1";

/// The usual length of a change's line without its key, with room for a few percent-encoded bytes.
const CHANGE_LINE_BYTES: usize = 64;

/// Why an answer cannot be read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the feed is malformed, or has a later format than {FORMAT_VERSION}")]
pub struct FeedError;

/// A part of one node's feed. It has every change after both the requested position and `since`, up to `upto`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Page {
    /// The node's ring.
    pub ring: RingId,
    /// The node's name.
    pub node: String,
    /// The log has nothing up to here. A reader that is before this position may have missed changes.
    pub since: Position,
    /// Where the next request continues.
    pub upto: Position,
    /// The end of the log.
    pub now: Position,
    /// About how many changes follow `upto`.
    pub unread: u64,
    /// The fewest nodes that log an acknowledged write of the requested keys.
    pub copies: usize,
    /// Whether the log has dropped changes for lack of memory. Otherwise it began at `since`.
    pub has_overflowed: bool,
    /// Whether the node stops, and its clients have finished.
    pub is_last: bool,
    /// The members, if the reader's list may be outdated.
    pub members: Option<Members>,
    /// The changes, by position.
    pub changes: Vec<Change>,
}

/// All nodes that have been members of the ring since some position.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Members {
    /// The epoch of the present ring config.
    pub epoch: Epoch,
    /// The node does not know who was a member before this position.
    pub since: Position,
    /// The present and the former members.
    pub list: Vec<Member>,
}

/// A present or former member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Member {
    /// Its name.
    pub name: String,
    /// Members with the same failure domain share no partition.
    pub domain: String,
    /// Whether gossip expects it to answer.
    pub is_up: bool,
    /// When it joined, if that was after [`Members::since`].
    pub joined: Option<Position>,
    /// When it left.
    pub left: Option<Position>,
    /// Where clients reach it, if that is known.
    pub client: Option<SocketAddr>,
}

/// What mirrors have stored in a cluster about themselves.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Notes {
    /// The cluster's ring.
    pub ring: RingId,
    /// The cluster's time.
    pub now: Position,
    /// The notes, by name.
    pub list: Vec<Note>,
}

/// A short text that all nodes of a cluster keep in memory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Note {
    /// Its name.
    pub name: String,
    /// When it was stored.
    pub written: Position,
    /// One word, which means nothing to the nodes.
    pub text: String,
}

impl Page {
    /// Formats the page.
    pub fn to_text(&self) -> String {
        let Self { ring, node, since, upto, now, unread, copies, has_overflowed, is_last, .. } = self;
        let positions = format!("{} {} {}", since.0, upto.0, now.0);
        let mut text =
            format!("{FORMAT_VERSION}\npage {ring} {node} {positions} {unread} {copies} {has_overflowed} {is_last}\n");

        if let Some(Members { epoch, since, list }) = &self.members {
            let _ = writeln!(text, "members {} {}", epoch.0, since.0);
            for Member { name, domain, is_up, joined, left, client } in list {
                let [joined, left] = [joined, left].map(|position| or_any(position.map(|position| position.0)));
                let _ = writeln!(text, "member {name} {domain} {is_up} {joined} {left} {}", or_any(*client));
            }
        }

        let mut text = text.into_bytes();
        text.reserve(self.changes.iter().map(|change| CHANGE_LINE_BYTES + change.key.len()).sum());
        for change in &self.changes {
            put_change(change, &mut text);
        }
        String::from_utf8(text).expect("keys are percent-encoded")
    }

    /// Reads what [`Page::to_text`] has written.
    pub fn parse(text: &[u8]) -> Result<Self, FeedError> {
        let mut lines = lines_of(text)?;
        let mut page = lines.next().and_then(Self::parse_head).ok_or(FeedError)?;

        for words in lines {
            page.parse_line(words).ok_or(FeedError)?;
        }
        Ok(page)
    }

    fn parse_head(mut words: Words<'_>) -> Option<Self> {
        words.word().filter(|word| *word == "page")?;
        Some(Self {
            ring: words.ring()?,
            node: words.parsed()?,
            since: words.position()?,
            upto: words.position()?,
            now: words.position()?,
            unread: words.parsed()?,
            copies: words.parsed()?,
            has_overflowed: words.parsed()?,
            is_last: words.parsed()?,
            members: None,
            changes: Vec::new(),
        })
    }

    fn parse_line(&mut self, mut words: Words<'_>) -> Option<()> {
        match words.word()? {
            "members" => {
                let epoch = Epoch(words.parsed()?);
                self.members = Some(Members { epoch, since: words.position()?, list: Vec::new() });
            }
            "member" => self.members.as_mut()?.list.push(Member {
                name: words.parsed()?,
                domain: words.parsed()?,
                is_up: words.parsed()?,
                joined: words.optional(Words::position)?,
                left: words.optional(Words::position)?,
                client: words.optional(Words::parsed)?,
            }),
            name => self.changes.push(Change {
                kind: ChangeKind::ALL.into_iter().find(|kind| kind.name() == name)?,
                position: words.position()?,
                stamp: words.parsed()?,
                amount: words.parsed()?,
                key: words.key()?,
            }),
        }
        Some(())
    }
}

impl Notes {
    /// Formats the notes.
    pub fn to_text(&self) -> String {
        let mut text = format!("{FORMAT_VERSION}\nnotes {} {}\n", self.ring, self.now.0);
        for note in &self.list {
            let _ = writeln!(text, "{} {} {}", note.name, note.written.0, note.text);
        }
        text
    }

    /// Reads what [`Notes::to_text`] has written.
    pub fn parse(text: &[u8]) -> Result<Self, FeedError> {
        let note = |mut words: Words<'_>| {
            Some(Note { name: words.parsed()?, written: words.position()?, text: words.parsed()? })
        };

        let mut lines = lines_of(text)?;
        let notes = lines.next().and_then(|mut head| {
            head.word().filter(|word| *word == "notes")?;
            Some(Self { ring: head.ring()?, now: head.position()?, list: lines.map(note).collect::<Option<_>>()? })
        });
        notes.ok_or(FeedError)
    }
}

fn put_change(change: &Change, out: &mut Vec<u8>) {
    out.extend_from_slice(change.kind.name().as_bytes());
    for number in [change.position.0, change.stamp, change.amount.into()] {
        out.push(b' ');
        out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
    }
    put_key(&change.key, out);
    out.push(b'\n');
}

/// Checks the version, and returns the lines after it.
fn lines_of(text: &[u8]) -> Result<impl Iterator<Item = Words<'_>>, FeedError> {
    let mut lines = std::str::from_utf8(text).map_err(|_| FeedError)?.lines();
    if lines.next() != Some(FORMAT_VERSION) {
        return Err(FeedError);
    }
    Ok(lines.map(Words::of))
}
