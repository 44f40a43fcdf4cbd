//! Searches the ancestors of a key's newest version for the version that a write has made.
//!
//! A write's version has a later stamp than its [`WriteId`], and each version a later one than its parent. So the search
//! ends at the first stamp that is not above the id.

use memring_messages::{LineageRecord, Parent, WriteId};
use memring_protocol::version::Stamp;

/// Where a search has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ancestor {
    /// At the write's own version, which has this stamp.
    Own(Stamp),
    /// At a version from before the write.
    Older,
    /// At an absent or unknown version, whose stamp is at most this.
    AtMost(Stamp),
    /// At a version without a record.
    Unrecorded,
}

/// Follows the parents from `newest` on. `records` is called only if the key has changed since the write began.
pub fn find_ancestor(write: WriteId, newest: Parent, records: impl FnOnce() -> Vec<LineageRecord>) -> Ancestor {
    let has_changed = matches!(newest, Parent::Exactly(stamp) if stamp > write.0);
    let mut records = if has_changed { records() } else { Vec::new() };
    records.sort_unstable_by_key(|record| record.stamp);

    // Each record is passed once, so a peer's records cannot lead in a circle.
    let mut records = records.into_iter().rev();
    let mut next = newest;
    loop {
        let stamp = match next {
            Parent::AtMost(bound) => return Ancestor::AtMost(bound),
            Parent::Exactly(stamp) if stamp <= write.0 => return Ancestor::Older,
            Parent::Exactly(stamp) => stamp,
        };

        let Some(record) = records.find(|record| record.stamp == stamp) else { return Ancestor::Unrecorded };
        if record.lineage.write == write {
            return Ancestor::Own(stamp);
        }
        next = record.lineage.parent;
    }
}

#[cfg(test)]
mod tests {
    use memring_messages::Lineage;

    use super::*;

    #[test]
    fn only_the_ancestors_of_the_newest_version_count() {
        let exactly = |stamp| Parent::Exactly(Stamp(stamp));
        let records = [
            (11, 10, exactly(5)),
            (12, 0, exactly(11)),
            (13, 9, exactly(5)),
            (15, 0, exactly(14)),
            (16, 0, Parent::AtMost(Stamp(11))),
            (17, 0, exactly(17)),
        ];
        let records = records.map(|(stamp, write, parent)| LineageRecord {
            stamp: Stamp(stamp),
            lineage: Lineage { write: WriteId(Stamp(write)), parent },
        });

        for (newest, expected) in [
            (5, Ancestor::Older),
            (11, Ancestor::Own(Stamp(11))),
            (12, Ancestor::Own(Stamp(11))),
            (13, Ancestor::Older),
            (15, Ancestor::Unrecorded),
            (16, Ancestor::AtMost(Stamp(11))),
            (17, Ancestor::Unrecorded),
        ] {
            assert_eq!(find_ancestor(WriteId(Stamp(10)), exactly(newest), || records.into()), expected, "{newest}");
        }
    }
}
