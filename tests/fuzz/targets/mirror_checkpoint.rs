//! Fuzzes a mirror's checkpoint. A note with the mirror's name must never look like a first start, whatever its text is,
//! and what the mirror makes of it must be found again after it is saved.
#![no_main]

use libfuzzer_sys::fuzz_target;
use memring_mirror::{Checkpoint, Policy};
use memring_protocol::feed::{FeedRequest, Note, Notes, Position, Topic};
use memring_protocol::ring::RingId;

const ROUTE: &str = "from to";

fuzz_target!(|bytes: &[u8]| {
    let prefixes = vec!["a".to_owned(), "b".to_owned()];
    let policy = Policy { topic: Topic::Values, prefixes, may_flush_all: false, repeat_after: None };
    let own = Checkpoint::new(ROUTE, &policy, &notes(Vec::new()), &notes(Vec::new()));
    let valid = note_of(&own);

    let texts = bytes.split(|byte| *byte == b'\n').map(|line| edited(&valid.text, line));
    let mut list = Vec::from_iter(texts.map(|text| Note { text, ..valid.clone() }));
    assert!(own.find_last(ROUTE, &[&notes(list.clone())]).is_some(), "taken for a first start");

    // As the notes of mirrors with other prefixes, they are merged.
    for note in &mut list {
        note.name.push('0');
    }
    if let Some(last) = own.find_last(ROUTE, &[&notes(list)]) {
        let saved = note_of(&last);
        let again = last.find_last(ROUTE, &[&notes(vec![saved.clone()])]);
        assert_eq!(again.as_ref().map(note_of), Some(saved));
    }
});

/// Replaces a part of a valid text, so that most inputs get past the syntax. The first two bytes choose the part.
fn edited(valid: &str, edit: &[u8]) -> String {
    let [from, length, new @ ..] = edit else { return String::new() };
    let from = valid.len() * usize::from(*from) / 256;
    let to = valid.len().min(from + valid.len() * usize::from(*length) / 255);
    [&valid[..from], &String::from_utf8_lossy(new), &valid[to..]].concat()
}

fn note_of(checkpoint: &Checkpoint) -> Note {
    let FeedRequest::Note { name, text } = checkpoint.to_request() else { panic!("a checkpoint is a note") };
    Note { name, written: Position(1), text }
}

fn notes(list: Vec<Note>) -> Notes {
    Notes { ring: RingId(1), now: Position(1), list }
}
