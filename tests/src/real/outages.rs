//! The scenarios in which most replicas of a key are away for longer than every timer.
//!
//! In `outages`, two of three nodes are away, and return in either order. In `removal`, two of five are cut off until the
//! others have removed them. A lost copy counts as an evicted one, so Porcupine then allows misses. It checks every
//! acknowledged write.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use memring_launcher::clock::{pause, wait_for};
use memring_launcher::{Cluster, Node};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::cluster::{Networking, prepare};
use super::context::{ClientContext, UnmetReply};
use super::namespaces::{HOSTS, NetNamespaces};
use super::porcupine;
use super::scenarios::FaultOptions;
use super::transcript::{Exchange, RecordingClient, add_final_reads, check_none_failed};
use crate::check::evictable::Memory;
use crate::check::key_order::KeyAction;
use crate::sim::contention::meta;

const REFOUND_AFTER: &str = "8s";

/// Longer than the detection of a failure plus [`REFOUND_AFTER`].
const OUTAGE: Duration = Duration::from_secs(16);

/// The time between the returns of the two nodes.
const RETURN_GAP: Duration = Duration::from_secs(2);

const RECOVERS_WITHIN: Duration = Duration::from_secs(120);

/// The keys that clients change after the outage, and those that they leave alone.
const KEYS: u64 = 3000;
const UNTOUCHED_KEYS: u64 = 10_000;

/// How many sets are pipelined.
const PIPELINE: usize = 100;

/// How long a client waits after a request, and after one that has failed.
const PAUSE: Duration = Duration::from_millis(1);
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(20);

/// The keys of `removal`. They are few, so that both sides use each of them all the time.
const CONTENDED_KEYS: u64 = 300;

const SURVIVOR: usize = 0;

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    Crash,
    Hang,
}

/// One outage of the nodes other than the survivor.
struct Outage {
    name: &'static str,
    /// The nodes return in this order.
    faults: [(usize, Fault); 2],
    /// The node that hangs while keys are overwritten before the outage.
    lagging: Option<usize>,
}

const OUTAGES: [Outage; 4] = [
    Outage { name: "two-crashes", faults: [(1, Fault::Crash), (2, Fault::Crash)], lagging: None },
    Outage { name: "crash-then-hang", faults: [(2, Fault::Crash), (1, Fault::Hang)], lagging: Some(1) },
    Outage { name: "hang-then-crash", faults: [(1, Fault::Hang), (2, Fault::Crash)], lagging: Some(1) },
    Outage { name: "lost-writes", faults: [(1, Fault::Crash), (2, Fault::Crash)], lagging: Some(SURVIVOR) },
];

/// Runs the scenario `outages`, with a new cluster for each outage.
pub fn outages(options: &FaultOptions) -> Result<(), String> {
    for outage in &OUTAGES {
        let name = format!("outages-{}", outage.name);
        let mut cluster = options.loopback(&name, &["--unmet", "error", "--refound-after", REFOUND_AFTER])?;
        options.start(&mut cluster)?;

        let mut transcript = outage.begin(&mut cluster)?;
        pause(OUTAGE);

        let memory = if outage.loses_majority() { Memory::Full } else { options.memory };
        let ctx = options.context(&cluster, UnmetReply::Error);
        transcript.extend(with_clients(&ctx, KEYS, || outage.end(&mut cluster, memory))?);

        add_final_reads(&mut transcript, &cluster.clients())?;
        porcupine::check(&name, &transcript, memory, &cluster.folder)?;
    }
    Ok(())
}

/// Runs the scenario `removal`.
pub fn removal(options: &FaultOptions, namespaces: &NetNamespaces) -> Result<(), String> {
    let arguments = ["--unmet", "error", "--refound-after", REFOUND_AFTER, "--remove-after", REFOUND_AFTER];
    let programs = [options.binary.as_str(); HOSTS];
    let mut cluster = prepare(programs, Networking::Namespaces(namespaces), &arguments, &options.logs.join("removal"))?;
    options.start(&mut cluster)?;

    let mut transcript = set_all(&cluster.clients(), SURVIVOR, 0..CONTENDED_KEYS, 1)?;
    let ctx = options.context(&cluster, UnmetReply::Error);

    transcript.extend(with_clients(&ctx, CONTENDED_KEYS, || {
        for (one, other) in [0, 1, 2].into_iter().flat_map(|one| [(one, 3), (one, 4)]) {
            namespaces.cut(one, other)?;
        }
        wait_for(RECOVERS_WITHIN, || Ok(cluster.nodes[SURVIVOR].check_healthy(3)?))?;
        pause(OUTAGE);

        namespaces.heal()?;
        wait_for(RECOVERS_WITHIN, || Ok(cluster.nodes.iter().try_for_each(|node| node.check_healthy(HOSTS))?))
    })?);

    add_final_reads(&mut transcript, &cluster.clients())?;
    porcupine::check("removal", &transcript, Memory::Full, &cluster.folder)
}

impl Outage {
    fn loses_majority(&self) -> bool {
        self.faults.iter().all(|(_, fault)| *fault == Fault::Crash)
    }

    /// Stores the keys, overwrites every other one without the lagging node, and takes the majority away.
    fn begin(&self, cluster: &mut Cluster) -> Result<Vec<Exchange>, String> {
        let nodes = cluster.clients();
        let mut transcript = set_all(&nodes, SURVIVOR, 0..KEYS + UNTOUCHED_KEYS, 1)?;

        // A quorum need not include the survivor.
        pause(RETURN_GAP);

        if let Some(lagging) = self.lagging {
            cluster.nodes[lagging].signal("STOP")?;
            pause(RETURN_GAP);

            transcript.extend(set_all(&nodes, 2, (0..KEYS).step_by(2), 2)?);
        }

        for (node, fault) in self.faults {
            match fault {
                Fault::Crash => cluster.nodes[node].kill(),
                Fault::Hang => cluster.nodes[node].signal("STOP")?,
            }
        }
        cluster.nodes[SURVIVOR].signal("CONT")?;
        Ok(transcript)
    }

    fn end(&self, cluster: &mut Cluster, memory: Memory) -> Result<(), String> {
        for (position, (node, fault)) in self.faults.into_iter().enumerate() {
            pause(RETURN_GAP * position as u32);
            match fault {
                Fault::Crash => cluster.nodes[node].start()?,
                Fault::Hang => cluster.nodes[node].signal("CONT")?,
            }
        }

        for (node, _) in self.faults.into_iter().rev() {
            await_startup(&cluster.nodes[node], memory)?;
        }
        Ok(cluster.wait_healthy()?)
    }
}

/// Waits for `/startupz?strict`, which must not pass before the node has fetched the items that are left.
fn await_startup(node: &Node, memory: Memory) -> Result<(), String> {
    wait_for(RECOVERS_WITHIN, || Ok(node.get_ok("/startupz?strict").map(drop)?))?;

    let items = node.stat("stats", "curr_items")?;
    if memory == Memory::Free && items < UNTOUCHED_KEYS {
        return Err(format!("{} passes /startupz?strict with {items} of at least {UNTOUCHED_KEYS} items", node.name));
    }
    Ok(())
}

fn set_all(
    nodes: &[SocketAddr],
    node: usize,
    keys: impl Iterator<Item = u64>,
    value: u64,
) -> Result<Vec<Exchange>, String> {
    let mut client = RecordingClient::new(nodes);

    for batch in keys.map(key_name).collect::<Vec<_>>().chunks(PIPELINE) {
        batch.iter().try_for_each(|key| client.send(node, key, meta(key, KeyAction::Set(value))))?;
        check_none_failed("sets before the outage", client.receive())?;
    }
    Ok(client.finish())
}

/// Runs one client for each node while `faults` runs, and returns their transcripts.
fn with_clients(
    ctx: &ClientContext,
    keys: u64,
    faults: impl FnOnce() -> Result<(), String>,
) -> Result<Vec<Exchange>, String> {
    std::thread::scope(|scope| {
        let clients: Vec<_> =
            (0..ctx.clients.len()).map(|node| scope.spawn(move || run_client(ctx, keys, node))).collect();
        let outcome = faults();
        ctx.stop();

        let transcript = clients.into_iter().flat_map(|client| client.join().expect("a client does not panic"));
        outcome.map(|()| transcript.collect())
    })
}

/// Sends the commands whose replies tell whether an item exists.
fn run_client(ctx: &ClientContext, keys: u64, node: usize) -> Vec<Exchange> {
    let mut random = StdRng::seed_from_u64(ctx.seed ^ node as u64);
    let mut client = RecordingClient::new(&ctx.clients);

    // Porcupine cannot search the orders of many writes in doubt. So after one, its key is only read until that succeeds.
    let mut failed = BTreeSet::new();

    // Each value is written once, so that an old one cannot pass for a new one.
    for value in (10 + node as u64..).step_by(HOSTS).take_while(|_| !ctx.is_done()) {
        let key = key_name(random.random_range(0..keys));
        let actions = [KeyAction::Read, KeyAction::Read, KeyAction::Delete, KeyAction::Add(value)];
        let action = *actions.choose(&mut random).expect("it is not empty");
        let request = meta(&key, if failed.remove(&key) { KeyAction::Read } else { action });

        let is_answered = client.request(node, &key, request).is_ok_and(|exchange| !exchange.is_in_doubt());
        failed.extend((!is_answered).then_some(key));
        pause(if is_answered { PAUSE } else { PAUSE_AFTER_FAILURE });
    }
    client.finish()
}

fn key_name(number: u64) -> String {
    format!("outage-{number}")
}
