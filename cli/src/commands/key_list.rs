//! `memring keys`: lists the keys of a cache, each once.

use std::ffi::OsString;
use std::io::IsTerminal;
use std::process::ExitCode;

use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use memring_client::{Listed, needs_binary_protocol};
use serde_json::{Map, Value};

use crate::args::keys;
use crate::items::cache::Cache;
use crate::items::copy::{BatchClient, now_ms};
use crate::items::listing::ListedKey;
use crate::items::progress::format_duration;
use crate::output::outcome::{self, FAILED, Failure};
use crate::output::{self, json};
use crate::remote::servers::{self, Servers};

const WRITE_BYTES: usize = 64 * 1024;

/// Keys that are checked together.
const BATCH_KEYS: usize = 100;

/// A key is *uncertain* if too few replicas list it, so that only a read shows whether it exists. That read can copy
/// the item to a full node and evict others, so such keys wait until the end of the listing. This many take up to 35
/// MB.
const UNCERTAIN_KEYS_MAX: usize = 100_000;

pub(crate) fn command() -> Command {
    Command::new("keys")
        .about("List the keys of a cluster, with their size, time to live and last access")
        .arg(
            Arg::new("prefix")
                .value_name("PATTERN")
                .value_parser(value_parser!(OsString))
                .help("List only keys that have this prefix or match this pattern, in which * matches any text"),
        )
        .args(servers::arguments())
        .arg(json::argument(
            "Print one JSON object per key: size in bytes, time to live in seconds, and last access as a Unix time",
        ))
        .arg(
            Arg::new("header")
                .long("header")
                .action(ArgAction::SetTrue)
                .conflicts_with("json")
                .help("Print the header (SIZE, TIME LEFT, LAST ACCESS, KEY) even to a pipe or a file"),
        )
        .after_help(
            "The command queries all nodes and lists each key once, in no particular order. Unprintable bytes are\n\
             escaped. The size includes the key and the node's per-item overhead. The exit code is 1 if keys may be\n\
             missing because nodes do not respond. Without --header, the header is printed only on a terminal.\n\n\
             Keys that only a minority of the replicas hold are read as a get would read them. They are listed\n\
             last, because such a read can copy an item to a full node.\n\n\
             Examples:\n  memring keys\n  memring keys session: | wc -l\n  memring keys 'user:*:name'\n  \
             memring keys --json --server memring-0:11211",
        )
}

pub(crate) fn run(matches: &ArgMatches) -> ExitCode {
    outcome::block_on(list(matches))
}

async fn list(matches: &ArgMatches) -> Result<ExitCode, Failure> {
    let pattern = matches.get_one::<OsString>("prefix").map_or(&b""[..], |pattern| pattern.as_encoded_bytes());
    let cache = Cache::source(Servers::from_args(matches)?).await?;
    let mut printer = KeyPrinter::new(matches, cache.time(0).await?);

    let mut listing = cache.list().await;
    let mut clients: Vec<BatchClient<'_>> =
        (0..cache.origin_count()).map(|origin| BatchClient::new(&cache, origin)).collect();
    let mut uncertain = Vec::new();

    while !output::has_ended() {
        let Some(entry) = listing.next().await.map_err(|error| error.why)? else {
            printer.print_all(hits(&uncertain, &mut clients).await?);
            break;
        };
        if !is_match(pattern, &entry.listed.key) {
            continue;
        }

        // A binary get would count as a use of the item, so keys that need one are not checked.
        if entry.is_certain || needs_binary_protocol(&entry.listed.key) {
            printer.print(&entry.listed);
        } else {
            uncertain.push(entry);
        }

        if uncertain.len() == UNCERTAIN_KEYS_MAX {
            printer.print_all(hits(&uncertain, &mut clients).await?);
            uncertain.clear();
        }
    }

    printer.flush();
    if !printer.has_printed_key && pattern.iter().any(|byte| b"?[^$".contains(byte)) {
        outcome::print_error("no key matches; the only wildcard is *, and text without it is a prefix");
    }
    Ok(if listing.is_complete() { ExitCode::SUCCESS } else { ExitCode::from(FAILED) })
}

/// Writes a line for each key to standard output, in large pieces. A listing that fails prints what it has.
struct KeyPrinter {
    as_json: bool,
    /// How far the server's clock is ahead of this one. Listed times are by that clock.
    server_ahead_s: i64,
    unwritten: String,
    has_printed_key: bool,
}

impl KeyPrinter {
    fn new(matches: &ArgMatches, server_time_s: u64) -> Self {
        Self {
            as_json: json::is_enabled(matches),
            server_ahead_s: server_time_s as i64 - now_s(),
            unwritten: header(matches).map(|header| header + "\n").unwrap_or_default(),
            has_printed_key: false,
        }
    }

    fn print(&mut self, listed: &Listed) {
        let now = u64::try_from(now_s() + self.server_ahead_s).unwrap_or_default();
        self.unwritten += &if self.as_json { json::line(object(listed, now)) } else { line(listed, now) + "\n" };
        self.has_printed_key = true;

        if self.unwritten.len() >= WRITE_BYTES {
            self.flush();
        }
    }

    fn flush(&mut self) {
        output::print(&self.unwritten);
        self.unwritten.clear();
    }

    fn print_all(&mut self, keys: Vec<&Listed>) {
        keys.into_iter().for_each(|listed| self.print(listed));
    }
}

impl Drop for KeyPrinter {
    fn drop(&mut self) {
        self.flush();
    }
}

fn header(matches: &ArgMatches) -> Option<String> {
    if matches.get_flag("header") {
        // Scripts for earlier releases expect these words.
        return Some(row("SIZE", "TIME LEFT", "LAST ACCESS", "KEY"));
    }

    let is_for_people = !json::is_enabled(matches) && std::io::stdout().is_terminal();
    is_for_people.then(|| row("SIZE", "TTL", "LAST ACCESS", "KEY"))
}

/// A pattern with `*` must match the whole key; any other is a prefix. `?` and `[` are common in keys, so they are plain text.
fn is_match(pattern: &[u8], key: &[u8]) -> bool {
    let mut parts = pattern.split(|byte| *byte == b'*');
    let Some(rest) = key.strip_prefix(parts.next().unwrap_or_default()) else { return false };
    let Some(rest) = rest.strip_suffix(parts.next_back().unwrap_or_default()) else { return false };
    let mut inner = parts.filter(|part| !part.is_empty());
    inner
        .try_fold(rest, |rest, part| {
            rest.windows(part.len()).position(|window| window == part).map(|start| &rest[start + part.len()..])
        })
        .is_some()
}

/// The keys that a get would hit.
async fn hits<'a>(entries: &'a [ListedKey], clients: &mut [BatchClient<'_>]) -> Result<Vec<&'a Listed>, String> {
    let mut hits = Vec::new();
    for batch in entries.chunk_by(|a, b| a.origin == b.origin).flat_map(|entries| entries.chunks(BATCH_KEYS)) {
        let keys: Vec<_> = batch.iter().map(|entry| &entry.listed.key).collect();
        let exist = clients[batch[0].origin].exist(&keys).await?;
        hits.extend(batch.iter().zip(exist).filter(|(_, exists)| *exists).map(|(entry, _)| &entry.listed));
    }
    Ok(hits)
}

fn now_s() -> i64 {
    (now_ms() / 1000) as i64
}

fn row(size: &str, left: &str, accessed: &str, key: &str) -> String {
    format!("{size:>10}  {left:>12}  {accessed:>16}  {key}")
}

fn line(listed: &Listed, now: u64) -> String {
    let left = listed.expires.map_or_else(|| "-".to_owned(), |expires| format_duration(expires.saturating_sub(now)));
    let accessed = format!("{} ago", format_duration(now.saturating_sub(listed.accessed)));
    row(&listed.bytes.to_string(), &left, &accessed, &keys::escaped(&listed.key))
}

fn object(listed: &Listed, now: u64) -> Value {
    let mut object = Map::new();
    json::put_bytes(&mut object, "key", &listed.key);
    object.insert("bytes".to_owned(), listed.bytes.into());
    object.insert("ttl".to_owned(), listed.expires.map(|expires| expires.saturating_sub(now)).into());
    object.insert("accessed".to_owned(), listed.accessed.into());
    Value::Object(object)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_is_a_prefix_or_has_wildcards() {
        for (pattern, key, expected) in [
            ("", "a", true),
            ("gr", "greeting", true),
            ("gr", "agree", false),
            ("gr*", "gr", true),
            ("*", "a", true),
            ("*ing", "greeting", true),
            ("*ing", "greetings", false),
            ("a*a", "a", false),
            ("user:*:*:name", "user:1:2:name", true),
            ("user:*:*:name", "user:1:name", false),
            ("**b*c*", "abac", true),
            ("*c*b*", "abac", false),
            ("page?id=", "page?id=7", true),
            ("a?", "ab", false),
        ] {
            assert_eq!(is_match(pattern.as_bytes(), key.as_bytes()), expected, "{pattern} {key}");
        }
    }

    #[test]
    fn a_key_is_a_line_or_an_object() {
        let listed = Listed { key: "a\x1b[2J".into(), expires: Some(1600), accessed: 997, cas: 1, bytes: 65 };
        let shown = line(&listed, 1000);
        assert_eq!(shown, "        65    10 min 0 s           3 s ago  a\\u{1b}[2J");
        let shown = object(&listed, 1000).to_string();
        assert_eq!(shown, r#"{"accessed":997,"bytes":65,"key":"a\u001b[2J","ttl":600}"#);
        let for_ever = Listed { expires: None, key: "a".into(), ..listed };
        assert_eq!(line(&for_ever, 1000).split_whitespace().collect::<Vec<_>>(), ["65", "-", "3", "s", "ago", "a"]);
        assert!(object(&for_ever, 1000)["ttl"].is_null());
    }
}
