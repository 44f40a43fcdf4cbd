//! The form in which a node keeps its notes over a graceful restart.
//!
//! ```text
//! memring snapshot notes 1
//! NAME WRITTEN CRC32 TEXT        one line for each note; the checksum is that of "WRITTEN TEXT"
//! ```
//!
//! A damaged note keeps its name, so that its mirror does not take the loss for a first start.

use std::fmt::Write as _;

use memring_protocol::entry::UnixMillis;
use memring_protocol::feed::{Note, Position};

use super::Feed;
use super::notes::KEPT_FOR;

const HEAD: &str = "memring snapshot notes 1\n";

const DAMAGED_TEXT: &str = "damaged";

impl Feed {
    /// Returns the notes of the feed as the text of a file, if there are any.
    pub fn export_notes(&self) -> Option<String> {
        let notes = self.notes();
        (!notes.is_empty()).then(|| encode(&notes))
    }

    /// Merges what [`Feed::export_notes`] has written. Returns false if the bytes have another format.
    pub fn import_notes(&self, now: UnixMillis, bytes: &[u8]) -> bool {
        let Some(notes) = decode(Position::at(now.0), bytes) else { return false };

        let mut state = self.state.lock();
        for note in notes {
            state.notes.merge(note);
        }
        true
    }
}

fn encode(notes: &[Note]) -> String {
    let mut file = HEAD.to_owned();
    for Note { name, written, text } in notes {
        let _ = writeln!(file, "{name} {} {} {text}", written.0, checksum(*written, text));
    }
    file
}

fn decode(now: Position, bytes: &[u8]) -> Option<Vec<Note>> {
    let lines = String::from_utf8_lossy(bytes.strip_prefix(HEAD.as_bytes())?);

    let note = |line: &str| {
        let mut words = line.split_ascii_whitespace();
        let name = words.next()?.to_owned();

        // A damaged note gets an early time, so that the copy of another node replaces it.
        let (written, text) = intact(words).unwrap_or((now.minus(KEPT_FOR / 2), DAMAGED_TEXT));
        Some(Note { name, written, text: text.to_owned() })
    };
    Some(lines.lines().filter_map(note).collect())
}

fn intact<'a>(mut words: impl Iterator<Item = &'a str>) -> Option<(Position, &'a str)> {
    let written = Position(words.next()?.parse().ok()?);
    let expected: u32 = words.next()?.parse().ok()?;
    let text = words.next()?;
    (checksum(written, text) == expected).then_some((written, text))
}

fn checksum(written: Position, text: &str) -> u32 {
    crc32fast::hash(format!("{} {text}", written.0).as_bytes())
}
