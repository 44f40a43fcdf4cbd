//! Reads the items of listed keys from a cache's origins: its memring rings and memcached servers. A key for which two
//! origins hold different values is left out.
//!
//! memcached does not report when a value was stored: its last access also counts reads, and the cas tokens of
//! different servers are unrelated. So neither of two different values can be trusted to be the newer one.

use super::cache::Cache;
use super::copy::{BatchClient, ItemRecord, Lookup};
use super::counts::CopyCounts;
use super::duplicates::Duplicates;
use super::key_file::KeyRecord;

pub(crate) struct SourceReader<'a> {
    clients: Vec<BatchClient<'a>>,
    duplicates: Duplicates,
}

enum KeyDecision {
    Copy(ItemRecord),
    Conflict,
    /// An earlier origin holds the key too, and its copy is the one that is handled.
    Duplicate,
    Missing,
    Refused(String),
}

impl<'a> SourceReader<'a> {
    pub(crate) fn new(cache: &'a Cache, duplicates: Duplicates) -> Self {
        Self { clients: (0..cache.origin_count()).map(|origin| BatchClient::new(cache, origin)).collect(), duplicates }
    }

    /// Reads the items of keys that one origin has listed. Keys that yield no item are counted in `counts`.
    pub(crate) async fn read(
        &mut self,
        keys: &[KeyRecord],
        counts: &mut CopyCounts,
    ) -> Result<Vec<ItemRecord>, String> {
        let own = keys.first().map_or(0, |key| key.origin);
        let client = self.clients.get_mut(own).ok_or("the list of keys names an unknown server")?;
        let found = client.read(&keys.iter().collect::<Vec<_>>()).await?;
        let mut decisions: Vec<KeyDecision> = found.into_iter().map(KeyDecision::of).collect();
        let suspects: Vec<usize> = (0..keys.len())
            .filter(|at| matches!(decisions[*at], KeyDecision::Copy(_)) && self.duplicates.may_contain(&keys[*at].key))
            .collect();
        let suspect_keys: Vec<&KeyRecord> = suspects.iter().map(|at| &keys[*at]).collect();
        for (origin, client) in self.clients.iter_mut().enumerate().filter(|(origin, _)| *origin != own) {
            for (at, other) in suspects.iter().zip(client.read(&suspect_keys).await?) {
                decisions[*at].compare(other, origin < own);
            }
        }
        let mut items = Vec::with_capacity(keys.len());
        for decision in decisions {
            match decision {
                KeyDecision::Copy(record) => items.push(record),
                KeyDecision::Conflict => counts.conflicting += 1,
                KeyDecision::Duplicate => {}
                KeyDecision::Missing => counts.gone += 1,
                KeyDecision::Refused(why) => counts.refuse(&why),
            }
        }
        Ok(items)
    }
}

impl KeyDecision {
    fn of(found: Lookup) -> Self {
        match found {
            Lookup::Item(record) => Self::Copy(record),
            Lookup::Nothing => Self::Missing,
            Lookup::Refused(why) => Self::Refused(why),
        }
    }

    /// Takes into account what another origin has for the key. `is_earlier` says that its index is lower. Equal values
    /// are copied once, with the earlier expiry.
    fn compare(&mut self, other: Lookup, is_earlier: bool) {
        let Self::Copy(own) = self else { return };
        match other {
            Lookup::Nothing => {}
            Lookup::Refused(why) => *self = Self::Refused(why),
            Lookup::Item(_) if is_earlier => *self = Self::Duplicate,
            Lookup::Item(other) if (&other.item.bytes, other.item.flags) == (&own.item.bytes, own.item.flags) => {
                own.expires_ms = own.expires_ms.into_iter().chain(other.expires_ms).min();
            }
            Lookup::Item(_) => *self = Self::Conflict,
        }
    }
}
