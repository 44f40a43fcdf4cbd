//! The scenario `failover`: one node crashes or hangs, while clients of the other nodes set and delete without a pause.
//!
//! A write may fail only if another client writes the same key. Porcupine checks the replies, such as whether a delete
//! has found an item.

use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::ScopedJoinHandle;
use std::time::Duration;

use memring_launcher::Cluster;
use memring_launcher::clock::{now_us, pause};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::cluster::{NODES, Networking};
use super::context::{ClientContext, UnmetReply};
use super::scenarios::FaultOptions;
use super::transcript::{Exchange, RecordingClient, add_final_reads, check_none_failed};
use super::{porcupine, pressure};
use crate::check::key_order::KeyAction;
use crate::sim::contention::{classic, meta};

/// Keys with a single writer. The failing node leads about a third of them at any time.
const OWN_KEYS: usize = 24;

const CONTENDED_KEYS: usize = 6;
const WRITERS_PER_CONTENDED_KEY: usize = 3;

/// A key is then replaced, so that its history is short, and its writers get to all leaders.
const WRITES_PER_KEY: usize = 20;

/// One in so many of the keys with a single writer has a reader too.
const READ_ONE_IN: usize = 3;

/// Keeps the history of a key short while its writer waits.
const READ_INTERVAL: Duration = Duration::from_millis(1);

/// How long the clients run before the fault, and after the node is back.
const HEALTHY_TIME: Duration = Duration::from_millis(500);

#[derive(Clone, Copy)]
enum Fault {
    Crash,
    Hang,
}

/// Keys that are in use one after another.
struct KeySeries {
    prefix: String,
    writes: AtomicUsize,
}

/// What the clients saw.
struct FailoverLog {
    own_writes: Vec<Exchange>,
    contended_writes: Vec<Exchange>,
    reads: Vec<Exchange>,
    fault_us: Range<u64>,
}

/// Runs the scenario `failover`.
pub fn failover(options: &FaultOptions) -> Result<(), String> {
    let mut failures = Vec::new();

    for (name, fault) in [("failover-crash", Fault::Crash), ("failover-hang", Fault::Hang)] {
        let mut cluster = options.cluster(name, Networking::Loopback, UnmetReply::Error)?;
        let victim = options.random(name).random_range(0..NODES);
        let ctx = options.context(&cluster, UnmetReply::Error);

        let log = run_clients(&ctx, victim, || fault.inject(&mut cluster, victim, options.fault))?;
        print_failures(name, "keys with one writer", &log.own_writes, &log.fault_us);
        print_failures(name, "contended keys", &log.contended_writes, &log.fault_us);
        failures.extend(check_none_failed("writes of keys with one writer", &log.own_writes).err());

        let mut transcript = [log.own_writes, log.contended_writes, log.reads].into_iter().flatten().collect();
        add_final_reads(&mut transcript, &ctx.clients)?;
        failures.extend(porcupine::check(name, &transcript, options.memory, &cluster.folder).err());
    }

    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n")) }
}

impl Fault {
    /// Takes a node away and brings it back. Returns when it was away.
    fn inject(self, cluster: &mut Cluster, victim: usize, time: Duration) -> Result<Range<u64>, String> {
        let node = &mut cluster.nodes[victim];
        pause(HEALTHY_TIME);

        let start_us = now_us();
        match self {
            Self::Crash => node.kill(),
            Self::Hang => node.signal("STOP")?,
        }
        pause(time);
        let end_us = now_us();

        match self {
            Self::Crash => node.start()?,
            Self::Hang => node.signal("CONT")?,
        }
        cluster.wait_healthy()?;
        pause(HEALTHY_TIME);
        Ok(start_us..end_us)
    }
}

fn run_clients(
    ctx: &ClientContext,
    victim: usize,
    fault: impl FnOnce() -> Result<Range<u64>, String>,
) -> Result<FailoverLog, String> {
    let own = KeySeries::several("own", OWN_KEYS);
    let contended = KeySeries::several("contended", CONTENDED_KEYS);
    let contended = contended.iter().flat_map(|keys| [keys; WRITERS_PER_CONTENDED_KEY]);

    // Half of the writers stay with one node, and the others alternate.
    let [one, other] = [1, 2].map(|distance| (victim + distance) % NODES);
    let routes = [[one, one], [other, other], [one, other], [other, one]];

    std::thread::scope(|scope| {
        let writer = |(number, keys): (usize, _)| {
            scope.spawn(move || KeySeries::write(keys, ctx, routes[number % routes.len()], number))
        };
        let reader = |keys| scope.spawn(move || KeySeries::read(keys, ctx, [one, other]));

        let owners = own.iter().enumerate().map(writer).collect();
        let contenders = contended.enumerate().map(writer).collect();
        let readers = own.iter().step_by(READ_ONE_IN).map(reader).collect();
        scope.spawn(|| pressure::keep_full(ctx));

        let fault_us = fault();
        ctx.stop();
        Ok(FailoverLog {
            fault_us: fault_us?,
            own_writes: join(owners)?,
            contended_writes: join(contenders)?,
            reads: join(readers)?,
        })
    })
}

fn join(clients: Vec<ScopedJoinHandle<'_, Result<Vec<Exchange>, String>>>) -> Result<Vec<Exchange>, String> {
    let mut transcript = Vec::new();
    for client in clients {
        transcript.extend(client.join().expect("a client does not panic")?);
    }
    Ok(transcript)
}

impl KeySeries {
    fn several(name: &str, count: usize) -> Vec<Self> {
        (0..count).map(|number| Self { prefix: format!("{name}-{number}"), writes: AtomicUsize::new(0) }).collect()
    }

    fn key_of(&self, write: usize) -> String {
        format!("{}-{}", self.prefix, write / WRITES_PER_KEY)
    }

    /// Sets and deletes through the two nodes in turn, until the scenario stops.
    fn write(&self, ctx: &ClientContext, nodes: [usize; 2], writer: usize) -> Result<Vec<Exchange>, String> {
        let mut random = StdRng::seed_from_u64(ctx.seed ^ writer as u64);
        let mut client = RecordingClient::new(&ctx.clients);

        for node in nodes.into_iter().cycle().take_while(|_| !ctx.is_done()) {
            let write = self.writes.fetch_add(1, Ordering::Relaxed);
            let key = self.key_of(write);

            let action = if random.random_bool(0.5) { KeyAction::Set(write as u64) } else { KeyAction::Delete };
            let request = if random.random_bool(0.5) { meta(&key, action) } else { classic(&key, action) };
            client.request(node, &key, request)?;
        }
        Ok(client.finish())
    }

    /// Reads the key of the latest write through the two nodes in turn, until the scenario stops.
    fn read(&self, ctx: &ClientContext, nodes: [usize; 2]) -> Result<Vec<Exchange>, String> {
        let mut client = RecordingClient::new(&ctx.clients);

        for node in nodes.into_iter().cycle().take_while(|_| !ctx.is_done()) {
            let key = self.key_of(self.writes.load(Ordering::Relaxed).saturating_sub(1));
            client.request(node, &key, classic(&key, KeyAction::Read))?;
            pause(READ_INTERVAL);
        }
        Ok(client.finish())
    }
}

fn print_failures(name: &str, keys: &str, writes: &[Exchange], fault_us: &Range<u64>) {
    let during = writes.iter().filter(|write| write.start_us < fault_us.end && write.end_us > fault_us.start);
    let total = during.clone().count();
    let failed = during.filter(|write| write.is_in_doubt()).count();

    let percent = failed as f64 * 100.0 / total as f64;
    println!("{name}: {keys}: {failed} of {total} sets and deletes failed while the node was away ({percent:.3} %)");
}
