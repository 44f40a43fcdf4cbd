//! Clients of registers and counters. Each register has one writer, and all clients read it through any node.
//!
//! A value holds its key, its write number and its writer, and ends with a checksum. Its flags derive from the number.
//! So a torn value is detected. A pipeline has at most one write per key, so that the writes of a register are
//! sequential.

use std::io;

use memring_launcher::Client;
use memring_launcher::client::{Framing, Reply};
use memring_launcher::clock::{now_us, pause};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::cluster::connect;
use super::context::ClientContext;
use crate::check::evictable::Memory;
use crate::check::key_order::flags_of;
use crate::check::registers::{RegisterAction, RegisterOp, RegisterOutcome};

/// The number of registers. With their values they take about 4 MB.
pub const REGISTERS: usize = 24_000;

/// The first this many registers are written and read far more often.
const HOT: usize = 240;

/// The number of counters. Their key indexes follow those of the registers.
pub const COUNTERS: usize = 6;

/// How many requests a client pipelines.
const PIPELINE: usize = 64;

/// The number of clients.
pub const CLIENTS: usize = 9;

/// A client moves to another node after this many pipelines.
const PIPELINES_PER_NODE: usize = 300;

/// How long a client waits after a failed connection attempt.
const RETRY_AFTER: std::time::Duration = std::time::Duration::from_millis(20);

/// How long a client waits when it is ahead of the write rate.
const THROTTLE_PAUSE: std::time::Duration = std::time::Duration::from_millis(1);

/// The name of a key.
pub fn key_name(key: usize) -> String {
    if key < REGISTERS { format!("register-{key}") } else { format!("counter-{}", key - REGISTERS) }
}

/// What one client did and observed.
#[derive(Debug, Default)]
pub struct ClientLog {
    /// The operations on registers and counters.
    pub history: Vec<RegisterOp>,
    /// Values that no write has stored.
    pub torn: Vec<String>,
    /// Replies that cannot be correct, or that are not valid for the command.
    pub unexpected: Vec<String>,
}

#[derive(Clone, Copy)]
struct PlannedOp {
    key: usize,
    action: RegisterAction,
    is_meta: bool,
}

/// What its writer knows about a register.
#[derive(Clone, Copy, Default)]
struct OwnRegister {
    /// The number of its last write.
    number: u64,
    /// Whether its last write is an acknowledged set.
    is_stored: bool,
    /// Whether a set was sent after the last acknowledged delete.
    may_be_stored: bool,
    /// Whether any set was in doubt, and so may still take effect.
    has_set_in_doubt: bool,
}

impl OwnRegister {
    fn record(&mut self, action: RegisterAction, outcome: RegisterOutcome) {
        let is_set = matches!(action, RegisterAction::Write(_));
        let is_acknowledged = outcome == RegisterOutcome::Acknowledged;

        self.is_stored = is_set && is_acknowledged;
        self.may_be_stored = is_set || (self.may_be_stored && !is_acknowledged);
        self.has_set_in_doubt |= is_set && !is_acknowledged;
    }

    fn is_absent(self) -> bool {
        !self.may_be_stored && !self.has_set_in_doubt
    }
}

/// A client that writes its own registers, reads all of them, and increments counters.
pub struct RegisterClient<'a> {
    ctx: &'a ClientContext,
    number: usize,
    random: StdRng,
    node: usize,
    conn: Option<Client>,
    written: Vec<OwnRegister>,
    log: ClientLog,
}

impl<'a> RegisterClient<'a> {
    /// Creates the client with this index, which is below [`CLIENTS`].
    pub fn new(ctx: &'a ClientContext, number: usize) -> Self {
        let random = StdRng::seed_from_u64(ctx.seed ^ 0x7265_6700 ^ number as u64);
        let (node, written) = (number, vec![OwnRegister::default(); REGISTERS.div_ceil(CLIENTS)]);
        Self { ctx, number, random, node, conn: None, written, log: ClientLog::default() }
    }

    /// Sends requests until the scenario stops.
    pub fn run(mut self) -> ClientLog {
        let (mut pipelines, mut writes) = (0, 0);
        while !self.ctx.is_done() {
            if self.ctx.is_ahead(writes, CLIENTS as u64) {
                pause(THROTTLE_PAUSE);
                continue;
            }
            pipelines += 1;
            if pipelines % PIPELINES_PER_NODE == 0 {
                self.next_node();
            }
            let node = self.node % self.ctx.clients.len();
            let mut conn = match self.conn.take().map_or_else(|| connect(self.ctx.clients[node]), Ok) {
                Ok(conn) => conn,
                Err(_) => {
                    pause(RETRY_AFTER);
                    self.next_node();
                    continue;
                }
            };
            let planned = self.choose();
            writes += planned
                .iter()
                .filter(|op| matches!(op.action, RegisterAction::Write(_) | RegisterAction::Delete(_)))
                .count() as u64;
            if self.send_pipeline(&mut conn, node, &planned).is_ok() {
                self.conn = Some(conn);
            }
        }
        self.log
    }

    fn next_node(&mut self) {
        self.node += 1;
        self.conn = None;
    }

    fn choose(&mut self) -> Vec<PlannedOp> {
        let mut planned: Vec<PlannedOp> = Vec::with_capacity(PIPELINE);
        for _ in 0..PIPELINE {
            let is_meta = self.random.random_bool(0.5);
            let (key, action) = match self.random.random_range(0..100) {
                0..64 => {
                    let key = self.own_key();
                    if planned.iter().any(|other| other.key == key && other.action != RegisterAction::Read) {
                        continue;
                    }
                    let number = &mut self.written[key / CLIENTS].number;
                    *number += 1;
                    let number = *number;
                    (
                        key,
                        if self.random.random_bool(0.1) {
                            RegisterAction::Delete(number)
                        } else {
                            RegisterAction::Write(number)
                        },
                    )
                }
                64..98 => (self.any_key(), RegisterAction::Read),
                _ => (REGISTERS + self.random.random_range(0..COUNTERS), RegisterAction::Increment),
            };
            planned.push(PlannedOp { key, action, is_meta });
        }
        planned
    }

    fn own_key(&mut self) -> usize {
        let keys = if self.random.random_bool(0.25) { HOT } else { REGISTERS };
        let mine = (keys - self.number).div_ceil(CLIENTS);
        self.random.random_range(0..mine) * CLIENTS + self.number
    }

    fn any_key(&mut self) -> usize {
        match self.random.random_range(0..10) {
            0..5 => self.ctx.recent_key(self.random.random_range(0..usize::MAX)),
            5..8 => self.random.random_range(0..HOT),
            _ => self.random.random_range(0..REGISTERS),
        }
    }

    fn send_pipeline(&mut self, conn: &mut Client, node: usize, planned: &[PlannedOp]) -> io::Result<()> {
        let mut requests = Vec::with_capacity(PIPELINE * 200);
        for op in planned {
            put_request(&mut requests, op, self.number);
        }
        let start_us = now_us();
        let mut state = conn.try_send(&requests);
        for &op in planned {
            let reply = match state {
                Ok(()) => {
                    let ends = if op.action == RegisterAction::Read && !op.is_meta {
                        Framing::UntilEnd
                    } else {
                        Framing::Single
                    };
                    conn.try_reply(ends)
                }
                Err(error) => Err(error),
            };
            let outcome = match &reply {
                Ok(reply) => self.outcome_of(op, reply),
                Err(_) if op.action == RegisterAction::Read => RegisterOutcome::ReadFailed,
                Err(_) => RegisterOutcome::InDoubt,
            };
            state = reply.map(|_| ());
            self.record(op, node, start_us, outcome);
        }
        state
    }

    fn record(&mut self, op: PlannedOp, node: usize, start_us: u64, outcome: RegisterOutcome) {
        let is_known = !matches!(outcome, RegisterOutcome::InDoubt | RegisterOutcome::ReadFailed);
        if matches!(op.action, RegisterAction::Write(_) | RegisterAction::Delete(_)) {
            let count = if is_known { &self.ctx.acknowledged } else { &self.ctx.in_doubt };
            count.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            self.written[op.key / CLIENTS].record(op.action, outcome);
            if is_known {
                self.ctx.record_write(op.key);
            }
        }
        let end_us = if is_known { now_us() } else { u64::MAX };
        let PlannedOp { key, action, .. } = op;
        self.log.history.push(RegisterOp { key, action, node, start_us, end_us, outcome });
    }

    fn outcome_of(&mut self, op: PlannedOp, reply: &Reply) -> RegisterOutcome {
        if reply.is_in_doubt() {
            return if op.action == RegisterAction::Read {
                RegisterOutcome::ReadFailed
            } else {
                RegisterOutcome::InDoubt
            };
        }
        let word = reply.words().next().unwrap_or_default();
        match (op.action, word, &reply.block) {
            (RegisterAction::Read, ..) => read_outcome(op.key, reply).unwrap_or_else(|torn| {
                self.log.torn.push(torn);
                RegisterOutcome::ReadFailed
            }),
            (RegisterAction::Write(_), "STORED" | "HD", _) => RegisterOutcome::Acknowledged,
            (RegisterAction::Delete(number), "DELETED" | "HD", _) => {
                if self.written[op.key / CLIENTS].is_absent() {
                    let name = key_name(op.key);
                    self.log.unexpected.push(format!("{name}: delete {number} got {word} for an absent key"));
                }
                RegisterOutcome::Acknowledged
            }
            (RegisterAction::Delete(number), "NOT_FOUND" | "NF", _) => {
                if self.written[op.key / CLIENTS].is_stored && self.ctx.memory == Memory::Free {
                    let name = key_name(op.key);
                    self.log.unexpected.push(format!("{name}: delete {number} got {word} for a stored key"));
                }
                RegisterOutcome::Acknowledged
            }
            (RegisterAction::Increment, number, _) if number == "HD" || number.parse::<u64>().is_ok() => {
                RegisterOutcome::Acknowledged
            }
            // The counter was evicted.
            (RegisterAction::Increment, "NOT_FOUND" | "NF", _) if self.ctx.memory == Memory::Full => {
                RegisterOutcome::Saw(None)
            }
            _ => {
                self.log.unexpected.push(format!(
                    "{}: {:?} was answered {:?}",
                    key_name(op.key),
                    op.action,
                    reply.line
                ));
                RegisterOutcome::InDoubt
            }
        }
    }
}

fn put_request(requests: &mut Vec<u8>, op: &PlannedOp, writer: usize) {
    let name = key_name(op.key);
    let line = match (op.action, op.is_meta) {
        (RegisterAction::Write(number), is_meta) => {
            let (value, flags) = (value_of(op.key, number, writer), flags_of(number));
            let line = if is_meta {
                format!("ms {name} {} F{flags}\r\n", value.len())
            } else {
                format!("set {name} {flags} 0 {}\r\n", value.len())
            };
            requests.extend_from_slice(line.as_bytes());
            requests.extend_from_slice(value.as_bytes());
            "\r\n".to_owned()
        }
        (RegisterAction::Delete(_), true) => format!("md {name}\r\n"),
        (RegisterAction::Delete(_), false) => format!("delete {name}\r\n"),
        (RegisterAction::Read, true) => format!("mg {name} v f\r\n"),
        (RegisterAction::Read, false) => format!("gets {name}\r\n"),
        (RegisterAction::Increment, true) => format!("ma {name}\r\n"),
        (RegisterAction::Increment, false) => format!("incr {name} 1\r\n"),
    };
    requests.extend_from_slice(line.as_bytes());
}

/// Returns the value that write `number` of a register stores.
pub fn value_of(key: usize, number: u64, writer: usize) -> String {
    let length = if number % 211 == 210 { 6_000 } else { 20 + (number as usize * 37 + key) % 160 };
    let mut value = format!("{key}.{number}.{writer}.");
    value.extend((0..length).map(|at| char::from(b'a' + ((number as usize + at) % 26) as u8)));
    let sum = checksum(value.as_bytes());
    value + &format!(".{sum:016x}")
}

/// FNV-1a.
fn checksum(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |sum, byte| (sum ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

/// Decodes the reply to a read. Returns an error if the value is torn.
fn read_outcome(key: usize, reply: &Reply) -> Result<RegisterOutcome, String> {
    let Some(block) = &reply.block else {
        let is_miss = matches!(reply.line.as_str(), "END" | "EN");
        return if is_miss {
            Ok(RegisterOutcome::Saw(None))
        } else {
            Err(format!("{}: {}", key_name(key), reply.line))
        };
    };
    let flags = reply.words().find_map(|word| word.strip_prefix('f')).or(reply.words().nth(2));
    let number = if key < REGISTERS { number_of(key, block) } else { count_of(block) };
    match number {
        Some(number) if key >= REGISTERS || flags == Some(&flags_of(number).to_string()) => {
            Ok(RegisterOutcome::Saw(Some(number)))
        }
        _ => Err(format!("{}: {} {}", key_name(key), reply.line, String::from_utf8_lossy(block))),
    }
}

/// Returns the outcome of a read of a register or counter, or an error if the value is torn.
pub fn outcome_of_read(key: usize, reply: &Reply) -> Result<RegisterOutcome, String> {
    if reply.is_in_doubt() { Ok(RegisterOutcome::ReadFailed) } else { read_outcome(key, reply) }
}

fn number_of(key: usize, block: &[u8]) -> Option<u64> {
    let text = std::str::from_utf8(block).ok()?;
    let (value, sum) = text.rsplit_once('.')?;
    let mut parts = value.split('.');
    let (named, number) = (parts.next()?.parse::<usize>().ok()?, parts.next()?.parse().ok()?);
    let is_intact = u64::from_str_radix(sum, 16).ok()? == checksum(value.as_bytes());
    (is_intact && named == key).then_some(number)
}

fn count_of(block: &[u8]) -> Option<u64> {
    std::str::from_utf8(block).ok()?.trim_end().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(key: usize, number: u64, value: &str) -> Reply {
        let line = format!("VALUE {} {} {} 9", key_name(key), flags_of(number), value.len());
        Reply { line, block: Some(value.as_bytes().to_vec()) }
    }

    #[test]
    fn a_value_made_of_two_writes_is_torn() {
        let (op, two) = (value_of(5, 8, 2), value_of(5, 9, 2));
        assert_eq!(read_outcome(5, &shown(5, 8, &op)), Ok(RegisterOutcome::Saw(Some(8))));
        assert!(read_outcome(6, &shown(6, 8, &op)).is_err(), "another key's value");
        assert!(read_outcome(5, &shown(5, 9, &op)).is_err(), "flags of another write");
        let mixed = format!("{}{}", &op[..20], &two[20..]);
        assert!(read_outcome(5, &shown(5, 8, &mixed)).is_err());
        assert!(read_outcome(5, &shown(5, 8, &op[..op.len() - 1])).is_err());
    }
}
