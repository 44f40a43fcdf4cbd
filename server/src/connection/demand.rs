//! The access that a command needs, and the keys that it names. `guard` checks them against a client's rights.

use bytes::Bytes;
use memring_protocol::key::KEY_BYTES_MAX;
use memring_protocol::text::{Command, Crawler, Keys, MetaKey, MetaRequest};

/// A kind of access that a client must be granted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Access {
    /// No special right, as for statistics and `version`.
    Any,
    /// List the addresses of all nodes.
    ListNodes,
    /// Read items.
    Read,
    /// Change items.
    Write,
    /// Remove all items with a prefix, which counts as the command's key.
    FlushPrefix,
    /// Change how the node works.
    Administer,
    /// Change or list items whatever their keys.
    AllKeys,
}

/// The access that one command needs, with its keys.
pub(super) struct RequiredAccess<'a> {
    pub(super) access: Access,
    keys: CommandKeys<'a>,
}

/// The keys that a command names.
enum CommandKeys<'a> {
    None,
    Several(&'a Keys<'a>),
    One(&'a [u8]),
    /// The key of a meta command, which may be encoded in base64.
    Meta(MetaKey<'a>),
}

impl<'a> RequiredAccess<'a> {
    /// Returns what a command needs.
    pub(super) fn of(command: &'a Command<'a>) -> Self {
        let (access, keys) = match command {
            Command::Get { keys, .. } => (Access::Read, CommandKeys::Several(keys)),
            Command::GetAndTouch { keys, .. } => (Access::Write, CommandKeys::Several(keys)),
            Command::Store { key, .. }
            | Command::Arithmetic { key, .. }
            | Command::Touch { key, .. }
            | Command::Delete { key, .. } => (Access::Write, CommandKeys::One(key)),
            Command::MetaGet(request) => (access_of_get(request), CommandKeys::Meta(request.key())),
            Command::MetaSet { request, .. }
            | Command::MetaDelete(request)
            | Command::MetaArithmetic { request, .. } => (Access::Write, CommandKeys::Meta(request.key())),
            Command::MetaDebug { key } | Command::Explain { key } => (Access::Read, CommandKeys::Meta(*key)),
            Command::FlushPrefix { prefix, .. } => (Access::FlushPrefix, CommandKeys::One(prefix)),
            Command::Stats { arguments } => (access_of_stats(arguments), CommandKeys::None),
            Command::Version | Command::MetaNoop | Command::ConfigGetStatus | Command::Quit => {
                (Access::Any, CommandKeys::None)
            }
            Command::ConfigGetCluster | Command::ConfigGetRing => (Access::ListNodes, CommandKeys::None),
            Command::Accepted { .. }
            | Command::MemoryLimit { .. }
            | Command::Crawler(Crawler::Enable | Crawler::Disable | Crawler::Crawl)
            | Command::Shutdown { .. }
            | Command::RefreshCerts
            | Command::ConfigDrain => (Access::Administer, CommandKeys::None),
            Command::FlushAll { .. }
            | Command::FlushOver { .. }
            | Command::Crawler(Crawler::Metadump(_) | Crawler::Mgdump(_))
            | Command::Watch(_) => (Access::AllKeys, CommandKeys::None),
        };
        Self { access, keys }
    }

    /// Returns what a storage command needs when only its key is known.
    pub(super) fn store(key: MetaKey<'a>) -> Self {
        Self { access: Access::Write, keys: CommandKeys::Meta(key) }
    }

    /// Returns the first key, decoded.
    pub(super) fn first_key(&self) -> Option<Bytes> {
        match &self.keys {
            CommandKeys::None => None,
            CommandKeys::Several(keys) => keys.iter().next().map(Bytes::copy_from_slice),
            CommandKeys::One(key) => Some(Bytes::copy_from_slice(key)),
            CommandKeys::Meta(key) => Some(Bytes::copy_from_slice(key.bytes(&mut [0; KEY_BYTES_MAX]))),
        }
    }

    /// Counts the keys that start with `prefix`.
    pub(super) fn keys_with(&self, prefix: &[u8]) -> usize {
        let begins = |key: &[u8]| key.starts_with(prefix);
        match &self.keys {
            CommandKeys::None => 0,
            CommandKeys::Several(keys) if prefix.is_empty() => keys.count(),
            CommandKeys::Several(keys) => keys.iter().filter(|key| begins(key)).count(),
            CommandKeys::One(key) => usize::from(begins(key)),
            CommandKeys::Meta(key) => usize::from(begins(key.bytes(&mut [0; KEY_BYTES_MAX]))),
        }
    }
}

/// An `mg` writes if it sets an expiry (`T`), creates an item (`N`) or may take a lease (`R`).
fn access_of_get(request: &MetaRequest<'_>) -> Access {
    if request.has_any(b"TNR") { Access::Write } else { Access::Read }
}

fn access_of_stats(arguments: &[u8]) -> Access {
    match arguments.split(|&byte| byte == b' ').next() {
        Some(b"reset") => Access::Administer,
        Some(b"detail" | b"cachedump" | b"hotkeys" | b"slow" | b"usage") => Access::AllKeys,
        _ => Access::Any,
    }
}

#[cfg(test)]
mod tests {
    use memring_protocol::text::{ParseStep, TextLimits, parse};

    use super::*;

    const LIMITS: TextLimits = TextLimits { item_bytes_max: 1024, get_line_bytes_max: 1 << 20 };

    #[test]
    fn every_command_requires_the_access_that_it_uses() {
        for (access, lines) in [
            (
                Access::Any,
                &[
                    "version",
                    "mn",
                    "quit",
                    "stats",
                    "stats  settings",
                    "stats conns",
                    "stats cluster",
                    "stats latency",
                    "config get status",
                ][..],
            ),
            (Access::ListNodes, &["config get cluster", "config get ring"]),
            (Access::Read, &["get a", "gets a b", "mg a v", "mg a v C5 E7 k", "me a", "mg YQ== b", "stats explain a"]),
            (
                Access::Write,
                &[
                    "gat 0 a b",
                    "gats 0 a",
                    "set a 0 0 1\r\nx",
                    "cas a 0 0 1 5\r\nx",
                    "append a 0 0 1\r\nx",
                    "incr a 1",
                    "touch a 0",
                    "delete a",
                    "mg a T0",
                    "mg a N0",
                    "mg a R30 v",
                    "ms a 1\r\nx",
                    "md a I T30",
                    "ma a",
                ],
            ),
            (
                Access::Administer,
                &[
                    "verbosity 1",
                    "cache_memlimit 64",
                    "lru tune 10 25 0.1 2",
                    "slabs automove 1",
                    "lru_crawler enable",
                    "lru_crawler crawl all",
                    "lru_crawler sleep 5",
                    "shutdown",
                    "refresh_certs",
                    "config drain",
                    "stats reset",
                    "stats  reset x",
                ],
            ),
            (
                Access::AllKeys,
                &[
                    "flush_all",
                    "flush_all 5 noreply",
                    "flush_over 60",
                    "lru_crawler metadump all",
                    "lru_crawler mgdump 1,2",
                    "watch",
                    "stats detail dump",
                    "stats detail on",
                    "stats cachedump 1 5",
                    "stats hotkeys",
                    "stats slow",
                    "stats usage",
                ],
            ),
        ] {
            for line in lines {
                let bytes = format!("{line}\r\n");
                let ParseStep::Command { command, .. } = parse(bytes.as_bytes(), &LIMITS) else { panic!("{line}") };
                let demand = RequiredAccess::of(&command);
                assert_eq!(demand.access, access, "{line}");
                let has_keys = matches!(access, Access::Read | Access::Write);
                assert_eq!(demand.keys_with(b"") > 0, has_keys, "{line}");
                assert_eq!(demand.keys_with(b"a") > 0, has_keys, "{line}");
                assert_eq!(demand.keys_with(b"aa"), 0, "{line}");
            }
        }
    }
}
