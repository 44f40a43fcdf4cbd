//! Compares the copies of a real cluster. With three nodes and three replicas, every node must list and serve the same
//! items.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use memring_launcher::client::{Framing, Reply};
use memring_launcher::clock::{now_us, pause, seconds_since};

use super::cluster::connect;
use super::history::counters;
use super::registers::{ClientLog, REGISTERS, key_name, outcome_of_read};
use crate::check::evictable::Memory;
use crate::check::registers::{RegisterAction, RegisterOp, RegisterOutcome};

/// How long after a fault all copies must be equal.
pub const EQUAL_WITHIN: Duration = Duration::from_secs(10);

/// How much longer that may take in a full cache: until the next regular comparison.
const COMPARED_WITHIN: Duration = Duration::from_secs(35);

/// How often the copies are compared.
const POLL_PERIOD: Duration = Duration::from_millis(100);

/// How many reads are pipelined.
const PIPELINE: usize = 256;

/// How the copies became equal.
#[derive(Debug)]
pub struct Convergence {
    /// Seconds from the first comparison until they were equal.
    pub seconds: f64,
    /// The number of items on the first node.
    pub items: usize,
    /// The items that differed in the first comparison.
    pub differed: Vec<String>,
}

/// Waits until all nodes list the same items with the same cas tokens, expiries and sizes. With full memory a node may lack any.
pub fn wait_equal(nodes: &[SocketAddr], memory: Memory) -> Result<Convergence, String> {
    let within = if memory == Memory::Free { EQUAL_WITHIN } else { EQUAL_WITHIN + COMPARED_WITHIN };
    let (begin_us, mut differed) = (now_us(), None);
    loop {
        let listings = listings(nodes)?;
        let seconds = seconds_since(begin_us);
        let differing: Vec<String> = (0..nodes.len())
            .flat_map(|one| (0..one).map(move |other| (other, one)))
            .flat_map(|(one, other)| differing(&listings[one], &listings[other], memory))
            .collect();
        if differing.is_empty() {
            return Ok(Convergence { seconds, items: listings[0].len(), differed: differed.unwrap_or_default() });
        }
        if seconds > within.as_secs_f64() {
            let (count, some) = (differing.len(), &differing[..differing.len().min(5)]);
            return Err(format!("nodes list {count} items differently after {seconds:.1} s, as {some:?}"));
        }
        differed.get_or_insert(differing);
        pause(POLL_PERIOD);
    }
}

type ItemListing = BTreeMap<String, String>;

fn listings(nodes: &[SocketAddr]) -> Result<Vec<ItemListing>, String> {
    nodes.iter().map(|node| listing(*node)).collect()
}

/// Lists a node's own items: expiry, cas token and size by key.
fn listing(node: SocketAddr) -> Result<ItemListing, String> {
    let lines = connect(node).and_then(|mut conn| conn.try_list("lru_crawler metadump all"));
    let lines = lines.map_err(|error| format!("{node} lru_crawler metadump: {error}"))?;
    let names = ["exp=", "cas=", "size="];
    let row = |line: &String| {
        let mut args = line.split(' ');
        let key = args.next()?.to_owned();
        let fields: Vec<&str> = args.filter(|word| names.iter().any(|name| word.starts_with(name))).collect();
        (fields.len() == names.len()).then(|| (key, fields.join(" ")))
    };
    // The first line is OK.
    lines.iter().skip(1).map(|line| row(line).ok_or_else(|| format!("{node} lists {line:?}"))).collect()
}

fn differing(one: &ItemListing, other: &ItemListing, memory: Memory) -> Vec<String> {
    let keys = one.keys().chain(other.keys().filter(|key| !one.contains_key(*key)));
    let differs = keys.filter(|key| one.get(*key) != other.get(*key));
    let differs = differs.filter(|key| memory == Memory::Free || (one.contains_key(*key) && other.contains_key(*key)));
    differs.map(|key| format!("{key}: {:?} and {:?}", one.get(key), other.get(key))).collect()
}

/// Counts the registers and counters for which the nodes' own copies differ.
pub fn values_that_differ(nodes: &[SocketAddr], memory: Memory) -> Result<usize, String> {
    let mut all = Vec::new();
    for node in nodes {
        all.push(read(*node, 0..counters().end, "v f Lone")?);
    }
    let unlike = |key: &usize| {
        let mut replies =
            all.iter().map(|replies| &replies[*key]).filter(|reply| memory == Memory::Free || reply.block.is_some());
        let first = replies.next();
        replies.any(|reply| Some(reply) != first)
    };
    Ok((0..counters().end).filter(unlike).count())
}

/// Reads every register and counter through every node. Even a full cache must find those that a majority holds.
pub fn read_everything(nodes: &[SocketAddr]) -> Result<ClientLog, String> {
    let mut seen = ClientLog::default();
    let mut before = listings(nodes)?;

    for (number, node) in nodes.iter().enumerate() {
        let first = seen.history.len();
        read_through(*node, number, &mut seen)?;

        // Reads evict copies, and a later read of the key can restore them. A pass reads each key only once, so a copy
        // that is listed before and after it was there at a miss.
        let after = listings(nodes)?;
        for miss in seen.history[first..].iter().filter(|read| read.outcome == RegisterOutcome::Saw(None)) {
            let listed = format!("key={}", key_name(miss.key));
            let holds = |node: &usize| before[*node].contains_key(&listed) && after[*node].contains_key(&listed);

            if (0..nodes.len()).filter(holds).count() > nodes.len() / 2 {
                seen.unexpected.push(format!("n{} missed {}, which a majority holds", number + 1, key_name(miss.key)));
            }
        }
        before = after;
    }
    Ok(seen)
}

fn read_through(node: SocketAddr, number: usize, seen: &mut ClientLog) -> Result<(), String> {
    let start_us = now_us();
    for (key, reply) in read(node, 0..counters().end, "v f")?.iter().enumerate() {
        let outcome = outcome_of_read(key, reply).unwrap_or_else(|torn| {
            seen.torn.push(torn);
            RegisterOutcome::ReadFailed
        });
        if outcome == RegisterOutcome::ReadFailed {
            seen.unexpected.push(format!("a stable cluster answered a read of {}: {}", key_name(key), reply.line));
        }

        let end_us = now_us();
        seen.history.push(RegisterOp { key, action: RegisterAction::Read, node: number, start_us, end_us, outcome });
    }
    Ok(())
}

fn read(node: SocketAddr, keys: std::ops::Range<usize>, flags: &str) -> Result<Vec<Reply>, String> {
    let describe = |error: std::io::Error| format!("{node}: {error}");
    let mut conn = connect(node).map_err(describe)?;
    let mut replies = Vec::with_capacity(keys.len());
    let keys: Vec<usize> = keys.collect();
    for some in keys.chunks(PIPELINE) {
        let requests: String = some.iter().map(|key| format!("mg {} {flags}\r\n", key_name(*key))).collect();
        conn.try_send(requests.as_bytes()).map_err(describe)?;
        for _ in some {
            replies.push(conn.try_reply(Framing::Single).map_err(describe)?);
        }
    }
    Ok(replies)
}

/// Creates the counters at 0.
pub fn create_counters(node: SocketAddr) -> Result<(), String> {
    let describe = |error: std::io::Error| format!("{node}: {error}");
    let mut conn = connect(node).map_err(describe)?;
    for key in REGISTERS..counters().end {
        let reply =
            conn.try_request(&format!("set {} 0 0 1\r\n0", key_name(key)), Framing::Single).map_err(describe)?;
        if reply.line != "STORED" {
            return Err(format!("a stable cluster answered a set: {}", reply.line));
        }
    }
    Ok(())
}
