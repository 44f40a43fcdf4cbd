//! Lists all keys of a cache, each once, for one *origin* (a memring ring or a memcached server) after another.
//!
//! A *dump* is one server's list of its items. A *partition* is a range of key hashes. Every node of a ring dumps its
//! own copies, partition by partition in the same order. So the dumps are merged as streams, and only one partition is
//! in memory at a time.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use memring_client::{Dump, Error, Listed, Partition, Token};

use super::retry::{CopyError, Retry};
use crate::remote::servers::Servers;

/// The servers of one origin, whose dumps are merged.
pub(super) struct DumpGroup {
    /// The index of the origin.
    pub(super) origin: usize,
    pub(super) servers: Vec<String>,
    /// How many of the servers must hold a value for it to be certain.
    pub(super) copies: usize,
}

/// One key of a listing, with its origin.
pub(crate) struct ListedKey {
    pub(crate) origin: usize,
    pub(crate) listed: Listed,
    /// Whether a majority of the replicas, or all that answer, hold this value. Otherwise only a read can determine
    /// whether it is valid, and that read may copy it to a full node, which then evicts other items.
    pub(crate) is_certain: bool,
}

/// A stream of all keys of a cache, without the duplicates that replication causes.
pub(crate) struct Listing {
    servers: Servers,
    /// The origins that have not been started yet.
    groups: VecDeque<DumpGroup>,
    origin: usize,
    copies: usize,
    dumps: Vec<ServerDump>,
    /// The remaining keys of the current partition, each with its number of copies.
    ready: std::vec::IntoIter<(Listed, usize)>,
    is_complete: bool,
}

/// The unread part of one server's key dump.
struct ServerDump {
    server: String,
    dump: Dump,
    /// The next item, and its partition.
    first: (Partition, Listed),
}

impl ServerDump {
    /// Starts a dump, retrying while the server is busy. Returns `None` if the server has no keys.
    async fn open(servers: &Servers, server: &str) -> Result<Option<Self>, String> {
        let mut retry = Retry::default();
        loop {
            let opened = async {
                let mut dump = servers.open(server).await?.dump().await?;
                let first = dump.next().await?;
                Ok(first.map(|first| Self { server: server.to_owned(), dump, first: with_partition(first) }))
            };
            match opened.await {
                Ok(list) => return Ok(list),
                Err(error) => match remedy(&error) {
                    Some(why) => return Err(format!("{server}: {why}")),
                    None => retry.wait(CopyError::classify(servers, server, error)).await?,
                },
            }
        }
    }

    /// Returns the next item, and whether another one follows.
    async fn take(&mut self, servers: &Servers) -> Result<(Listed, bool), CopyError> {
        let next = self.dump.next().await.map_err(|error| CopyError::classify(servers, &self.server, error))?;
        let has_next = next.is_some();
        Ok((std::mem::replace(&mut self.first, with_partition(next.unwrap_or_default())).1, has_next))
    }
}

/// Explains a server's refusal to dump its keys, if the cause is its configuration.
fn remedy(error: &Error) -> Option<&'static str> {
    match error {
        Error::Refused(message) if message == "lru crawler disabled" => {
            Some("its LRU crawler is off, which lists its keys: send it `lru_crawler enable`")
        }
        Error::Refused(message) if message == "ERROR metadump not allowed" => {
            Some("it runs with -X (--disable-dumping), and so does not list its keys")
        }
        _ => None,
    }
}

fn with_partition(listed: Listed) -> (Partition, Listed) {
    (Token::of(&listed.key).partition(), listed)
}

impl Listing {
    pub(super) fn new(servers: Servers, groups: VecDeque<DumpGroup>, is_complete: bool) -> Self {
        Self { servers, groups, origin: 0, copies: 1, dumps: Vec::new(), ready: Vec::new().into_iter(), is_complete }
    }

    /// Whether every item has a copy on a server that answers.
    pub(crate) fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Returns the next key; `None` at the end. After a temporary error, a new listing may succeed.
    pub(crate) async fn next(&mut self) -> Result<Option<ListedKey>, CopyError> {
        loop {
            if let Some((listed, copies)) = self.ready.next() {
                return Ok(Some(ListedKey { origin: self.origin, listed, is_certain: copies >= self.copies }));
            }
            if self.dumps.is_empty() {
                let Some(group) = self.groups.pop_front() else { return Ok(None) };
                (self.origin, self.copies) = (group.origin, group.copies);
                for server in &group.servers {
                    self.dumps.extend(ServerDump::open(&self.servers, server).await?);
                }
            }
            self.ready = self.partition().await?.into_iter();
        }
    }

    /// Reads the lowest partition that any dump has reached from all dumps, and merges their keys.
    async fn partition(&mut self) -> Result<Vec<(Listed, usize)>, CopyError> {
        let Some(partition) = self.dumps.iter().map(|list| list.first.0).min() else { return Ok(Vec::new()) };
        let mut found = BTreeMap::new();
        let mut at = 0;
        while at < self.dumps.len() {
            let mut has_more = true;
            while has_more && self.dumps[at].first.0 == partition {
                let listed;
                (listed, has_more) = self.dumps[at].take(&self.servers).await?;
                merge(&mut found, listed);
            }
            if has_more {
                at += 1;
            } else {
                self.dumps.remove(at);
            }
        }
        Ok(found.into_values().collect())
    }
}

/// Keeps the copy that was stored last (the highest cas token), how many servers hold it, and the last use of any copy.
fn merge(found: &mut BTreeMap<Bytes, (Listed, usize)>, listed: Listed) {
    let (known, copies) = found.entry(listed.key.clone()).or_insert_with(|| (listed.clone(), 0));
    let accessed = known.accessed.max(listed.accessed);
    if listed.cas > known.cas {
        (*known, *copies) = (listed, 1);
    } else if listed.cas == known.cas {
        *copies += 1;
    }
    known.accessed = accessed;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_copy_counts_and_the_last_use_of_any() {
        let copy = |cas, accessed, bytes| Listed { key: "a".into(), expires: None, accessed, cas, bytes };
        for copies in [[copy(1, 9, 50), copy(2, 7, 60)], [copy(2, 7, 60), copy(1, 9, 50)]] {
            let mut found = BTreeMap::new();
            copies.into_iter().for_each(|copy| merge(&mut found, copy));
            assert_eq!(found.into_values().collect::<Vec<_>>(), [(copy(2, 9, 60), 1)]);
        }
    }
}
