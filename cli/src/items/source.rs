//! Reads the items of listed keys, and leaves out those on which the servers of a list disagree.
//!
//! memcached does not tell when a value was stored: its last access also counts reads, and cas tokens of different servers are
//! unrelated. So neither of two different values can be trusted to be the newer one. Must not know where the items go.

use super::cache::Cache;
use super::copy::{Carried, Found, Peer};
use super::duplicates::Duplicates;
use super::key_file::Key;
use super::tally::Tally;

/// All places of a cache, for reading.
pub(crate) struct Source<'a> {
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

impl<'a> Source<'a> {
    pub(crate) fn new(cache: &'a Cache, duplicates: Duplicates) -> Self {
        Self { peers: (0..cache.origin_count()).map(|origin| Peer::of(cache, origin)).collect(), duplicates }
    }

    /// The items of keys that one place has listed. The others are counted.
    pub(crate) async fn read(&mut self, keys: &[Key], tally: &mut Tally) -> Result<Vec<Carried>, String> {
        let own = keys.first().map_or(0, |key| key.origin);
        let peer = self.peers.get_mut(own).ok_or("the list of keys names an unknown server")?;
        let found = peer.read(&keys.iter().collect::<Vec<_>>()).await?;
        let mut verdicts: Vec<Verdict> = found.into_iter().map(Verdict::of).collect();
        let suspects: Vec<usize> = (0..keys.len())
            .filter(|at| matches!(verdicts[*at], Verdict::Copy(_)) && self.duplicates.may_contain(&keys[*at].key))
            .collect();
        let suspect_keys: Vec<&Key> = suspects.iter().map(|at| &keys[*at]).collect();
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
    fn of(found: Found) -> Self {
        match found {
            Found::Item(carried) => Self::Copy(carried),
            Found::Nothing => Self::Gone,
            Found::Refused(why) => Self::Refused(why),
        }
    }

    /// Takes into account what another server has for the key.
    fn compare(&mut self, other: Found, is_earlier: bool) {
        let Self::Copy(own) = self else { return };
        match other {
            Found::Nothing => {}
            Found::Refused(why) => *self = Self::Refused(why),
            Found::Item(_) if is_earlier => *self = Self::Repeated,
            Found::Item(other) if (&other.item.bytes, other.item.flags) == (&own.item.bytes, own.item.flags) => {
                own.expires_ms = own.expires_ms.into_iter().chain(other.expires_ms).min();
            }
            Found::Item(_) => *self = Self::Conflict,
        }
    }
}
