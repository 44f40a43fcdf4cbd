//! Describes this node's flushes as notes, which `feed notes` lists after the stored ones. From them a mirror learns
//! that its target was emptied, or that a flush lies ahead.

use memring_protocol::entry::UnixMillis;
use memring_protocol::feed::{Note, Position};
use memring_protocol::text::put_uri_encoded;
use memring_protocol::version::Stamp;
use memring_store::Store;

use super::delayed::{DelayedFlush, DelayedFlushes};

/// Returns `flushed/1/PREFIX` for the latest flush of each prefix, and `pending/1/PREFIX` for each that has not ended.
/// A note has the time of its flush, and the stamp as its text.
pub(crate) fn flush_notes(store: &Store, now: UnixMillis) -> Vec<Note> {
    let state = store.flush();
    let due = state.pending.filter(|(_, at)| at.0 > 0 && *at <= now).map(|(_, at)| Stamp::end_of(at.0));
    let of_all_keys = due.into_iter().chain(state.paced.map(|paced| paced.stamp)).fold(state.floor, Stamp::max);

    let mut notes = Vec::new();
    if of_all_keys > Stamp::ZERO {
        notes.push(note("flushed", b"", of_all_keys.unix_ms(), of_all_keys));
    }
    for (prefix, stamp) in store.prefixes().table().rows() {
        notes.push(note("flushed", prefix, stamp.unix_ms(), *stamp));
    }

    for DelayedFlush { due, notice } in DelayedFlushes::of(store, now).iter() {
        notes.push(note("pending", &notice.prefix, due.0, notice.stamp));
    }
    notes
}

fn note(kind: &str, prefix: &[u8], unix_ms: u64, stamp: Stamp) -> Note {
    let mut name = format!("{kind}/1/").into_bytes();
    put_uri_encoded(prefix, &mut name);

    let name = String::from_utf8(name).expect("the prefix is percent-encoded");
    Note { name, written: Position::at(unix_ms), text: stamp.0.to_string() }
}
