//! All keys of a cache, each once.
//!
//! Every node of a ring lists its own copies, partition by partition in the same order. So the lists are read side by side, and
//! only one partition of each is in memory. Must not know values.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use memring_client::{Dump, Error, Listed, Partition, Token};

use super::retry::{CopyError, Retry};
use crate::servers::Servers;

/// Servers whose lists are read side by side.
pub(super) struct DumpGroup {
    /// What their keys are said to be from.
    pub(super) origin: usize,
    pub(super) servers: Vec<String>,
    /// How many of them must hold a value so that it is certain.
    pub(super) copies: usize,
}

/// A key of the list.
pub(crate) struct ListedKey {
    pub(crate) origin: usize,
    pub(crate) listed: Listed,
    /// A majority of the replicas hold this value, or all that answer. Otherwise only a read can tell whether it is valid, and
    /// that read may copy it to a full node, which then evicts other items.
    pub(crate) is_certain: bool,
}

/// See the top of the file.
pub(crate) struct Listing {
    servers: Servers,
    /// Those that come next.
    groups: VecDeque<DumpGroup>,
    origin: usize,
    copies: usize,
    dumps: Vec<ServerDump>,
    /// What is known of the present partition.
    ready: std::vec::IntoIter<(Listed, usize)>,
    is_complete: bool,
}

/// The rest of one server's list.
struct ServerDump {
    server: String,
    dump: Dump,
    /// Its first item, and the partition of that.
    first: (Partition, Listed),
}

impl ServerDump {
    /// Waits for a server that cannot list its keys now. `None` if it has none.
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

    /// Takes the first item and fetches the next one, if there is another.
    async fn take(&mut self, servers: &Servers) -> Result<(Listed, bool), CopyError> {
        let next = self.dump.next().await.map_err(|error| CopyError::classify(servers, &self.server, error))?;
        let has_next = next.is_some();
        Ok((std::mem::replace(&mut self.first, with_partition(next.unwrap_or_default())).1, has_next))
    }
}

/// Why a server does not list its keys, and what helps.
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

    /// The next key; `None` at the end. After temporary trouble a new listing may succeed.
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

    /// What the servers list of the first partition that any of them comes to.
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

/// Keeps the copy that was stored last, with the number of servers that hold it, and the last use of any copy.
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
