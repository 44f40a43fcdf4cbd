//! Reads the items of listed keys, and leaves out those on which the servers of a list disagree.
//!
//! memcached does not tell when a value was stored: its last access also counts reads, and cas tokens of different servers are
//! unrelated. So neither of two different values can be trusted to be the newer one. Must not know where the items go.

use super::cache::Cache;
use super::copy::{Carried, Lookup, Peer};
use super::duplicates::Duplicates;
use super::key_file::KeyRecord;
use super::tally::CopyCounts;

/// All places of a cache, for reading.
pub(crate) struct SourceReader<'a> {
    peers: Vec<Peer<'a>>,
    duplicates: Duplicates,
}

/// What becomes of a listed key.
enum Verdict {
    Copy(Carried),
    Conflict,
    /// An earlier server holds the key too, and decides for all.
    Repeated,
    Gone,
    Refused(String),
}

impl<'a> SourceReader<'a> {
    pub(crate) fn new(cache: &'a Cache, duplicates: Duplicates) -> Self {
        Self { peers: (0..cache.origin_count()).map(|origin| Peer::new(cache, origin)).collect(), duplicates }
    }

    /// The items of keys that one place has listed. The others are counted.
    pub(crate) async fn read(&mut self, keys: &[KeyRecord], tally: &mut CopyCounts) -> Result<Vec<Carried>, String> {
        let own = keys.first().map_or(0, |key| key.origin);
        let peer = self.peers.get_mut(own).ok_or("the list of keys names an unknown server")?;
        let found = peer.read(&keys.iter().collect::<Vec<_>>()).await?;
        let mut verdicts: Vec<Verdict> = found.into_iter().map(Verdict::of).collect();
        let suspects: Vec<usize> = (0..keys.len())
            .filter(|at| matches!(verdicts[*at], Verdict::Copy(_)) && self.duplicates.may_contain(&keys[*at].key))
            .collect();
        let suspect_keys: Vec<&KeyRecord> = suspects.iter().map(|at| &keys[*at]).collect();
        for (origin, peer) in self.peers.iter_mut().enumerate().filter(|(origin, _)| *origin != own) {
            for (at, other) in suspects.iter().zip(peer.read(&suspect_keys).await?) {
                verdicts[*at].compare(other, origin < own);
            }
        }
        let mut items = Vec::with_capacity(keys.len());
        for verdict in verdicts {
            match verdict {
                Verdict::Copy(carried) => items.push(carried),
                Verdict::Conflict => tally.conflicting += 1,
                Verdict::Repeated => {}
                Verdict::Gone => tally.gone += 1,
                Verdict::Refused(why) => tally.refuse(&why),
            }
        }
        Ok(items)
    }
}

impl Verdict {
    fn of(found: Lookup) -> Self {
        match found {
            Lookup::Item(carried) => Self::Copy(carried),
            Lookup::Nothing => Self::Gone,
            Lookup::Refused(why) => Self::Refused(why),
        }
    }

    /// Takes into account what another server has for the key.
    fn compare(&mut self, other: Lookup, is_earlier: bool) {
        let Self::Copy(own) = self else { return };
        match other {
            Lookup::Nothing => {}
            Lookup::Refused(why) => *self = Self::Refused(why),
            Lookup::Item(_) if is_earlier => *self = Self::Repeated,
            Lookup::Item(other) if (&other.item.bytes, other.item.flags) == (&own.item.bytes, own.item.flags) => {
                own.expires_ms = own.expires_ms.into_iter().chain(other.expires_ms).min();
            }
            Lookup::Item(_) => *self = Self::Conflict,
        }
    }
}
