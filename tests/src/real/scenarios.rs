//! The runs: what is done to three real nodes while clients work, and what must hold in the end.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::clock::{now_us, pause, seconds_since, wait_for};
use super::cluster::{NODES, Networking, RealCluster};
use super::contention::{ContendedKeys, RIVALS};
use super::context::{ClientContext, Unmet};
use super::copies::{Equal, create_counters, read_everything, values_that_differ, wait_equal};
use super::gauges::{Gauges, MIB};
use super::history::HistoryReport;
use super::minority;
use super::namespaces::NetNamespaces;
use super::pressure;
use super::registers::{CLIENTS, ClientLog, RegisterClient};
use super::relay::{self, Switch, Weather};
use crate::check::evictable::Memory;
use crate::check::key_order::Operation as Contested;

/// How long a calm may take in which no read is unmet.
const CALM_WITHIN: Duration = Duration::from_secs(10);

/// What a run is told.
#[derive(Clone, Debug)]
pub struct FaultOptions {
    /// The program `memring`.
    pub binary: String,
    /// Another release of it, and how many nodes run that, from the first on.
    pub older: Option<(String, usize)>,
    /// From which all choices follow; real processes and clocks do not repeat themselves, however.
    pub seed: u64,
    /// Writes to be acknowledged in the loop of kills.
    pub writes: u64,
    /// How long each of the shorter faults lasts.
    pub fault: Duration,
    /// Whether the working set fits into the nodes.
    pub memory: Memory,
    /// Where logs go, a folder for each run.
    pub logs: PathBuf,
}

impl FaultOptions {
    pub(super) fn cluster(&self, name: &str, networking: Networking<'_>, unmet: Unmet) -> Result<RealCluster, String> {
        let more: &[&str] = if unmet == Unmet::Error { &["--unmet", "error"] } else { &[] };
        let mut random = StdRng::seed_from_u64(self.seed ^ u64::from(std::process::id()));
        let mut cluster = RealCluster::new(self.programs(), networking, more, &self.logs.join(name), &mut random)?;
        self.start(&mut cluster)?;
        Ok(cluster)
    }

    /// Starts the nodes, and fills them if memory is to be full.
    pub(super) fn start(&self, cluster: &mut RealCluster) -> Result<(), String> {
        if self.memory == Memory::Free {
            return cluster.start();
        }
        pressure::limit_memory(cluster);
        cluster.start()?;
        pressure::fill(cluster.nodes[0].client).map_err(|error| format!("filling the memory: {error}"))
    }

    pub(super) fn context(&self, cluster: &RealCluster, unmet: Unmet) -> ClientContext {
        ClientContext::new(cluster.clients(), unmet, self.seed).with_memory(self.memory)
    }

    /// What each node runs.
    fn programs(&self) -> [&str; NODES] {
        std::array::from_fn(|node| match &self.older {
            Some((older, count)) if node < *count => older.as_str(),
            _ => self.binary.as_str(),
        })
    }

    pub(super) fn random(&self, name: &str) -> StdRng {
        let salt = name.bytes().fold(0u64, |salt, byte| salt.wrapping_mul(31) + u64::from(byte));
        StdRng::seed_from_u64(self.seed ^ salt)
    }
}

/// What clients saw.
pub(super) struct Tale {
    seen: Vec<ClientLog>,
    contested: Vec<Contested>,
    keys: usize,
}

/// Lets clients work while `faults` happen.
pub(super) fn with_clients<T>(
    ctx: &ClientContext,
    faults: impl FnOnce() -> Result<T, String>,
) -> Result<(Tale, T), String> {
    let keys = ContendedKeys::default();
    std::thread::scope(|scope| {
        let clients: Vec<_> =
            (0..CLIENTS).map(|number| scope.spawn(move || RegisterClient::new(ctx, number).work())).collect();
        let keys = &keys;
        let contenders: Vec<_> = (0..RIVALS).map(|contender| scope.spawn(move || keys.work(ctx, contender))).collect();
        if ctx.memory == Memory::Full {
            scope.spawn(|| pressure::keep_full(ctx));
        }
        let outcome = faults();
        ctx.stop();
        let seen = clients.into_iter().map(|client| client.join().expect("a client does not panic")).collect();
        let contested =
            contenders.into_iter().flat_map(|contender| contender.join().expect("a rival does not panic")).collect();
        Ok((Tale { seen, contested, keys: keys.keys() }, outcome?))
    })
}

/// Judges a run after its last fault.
pub(super) fn conclude(
    name: &str,
    cluster: &mut RealCluster,
    ctx: &ClientContext,
    mut tale: Tale,
    mut gauges: Gauges,
) -> Result<(), String> {
    cluster.wait_whole()?;
    let nodes = cluster.clients();
    let Equal { seconds, items, differed } = wait_equal(&nodes, ctx.memory)?;
    println!(
        "{name}: {items} items equal on {NODES} nodes {seconds:.1} s after the last client, {} of them not at once",
        differed.len()
    );
    gauges.sample(cluster);
    let unmet = gauges.unmet();
    let (calm_us, finally) = wait_for(CALM_WITHIN, || {
        let before = unmet_now(cluster)?;
        let (calm_us, finally) = (now_us(), read_everything(&nodes)?);
        let more = unmet_now(cluster)? - before;
        if more == 0 { Ok((calm_us, finally)) } else { Err(format!("{more} reads of a calm cluster were unmet")) }
    })?;
    let differing = values_that_differ(&nodes, ctx.memory)?;
    tale.seen.push(finally);
    let report = HistoryReport::check(tale.seen, &tale.contested, tale.keys, (ctx.unmet, ctx.memory), calm_us);
    println!("{name}: {report}");
    if ctx.unmet == Unmet::Miss && ctx.memory == Memory::Free {
        println!(
            "{name}: {} misses during faults; nodes counted {unmet} reads that too few copies answered",
            report.misses
        );
    }
    let (resident, hints) = (gauges.resident_bytes / MIB, gauges.hint_bytes);
    println!(
        "{name}: at most {resident} MiB resident and {hints} bytes of hints a node, {} evictions, {} partitions founded anew",
        gauges.evictions,
        gauges.refounded()
    );
    let mut broken = Vec::new();
    if report.violations() > 0 {
        broken.push(format!("{} promises broken:\n{}", report.violations(), report.first_details()));
    }
    if report.misses > unmet {
        broken.push(format!("{} reads missed what was acknowledged, and only {unmet} were unmet", report.misses));
    }
    if differing > 0 {
        broken.push(format!("{differing} keys have different values on different nodes"));
    }
    if gauges.is_beyond() {
        broken.push("a node went beyond its limits".to_owned());
    }
    if (gauges.evictions > 0) != (ctx.memory == Memory::Full) {
        broken.push(format!("{} evictions do not fit a run with {:?} memory", gauges.evictions, ctx.memory));
    }
    if gauges.refounded() > 0 {
        broken.push("partitions were founded anew, though no two nodes were away at once".to_owned());
    }
    if broken.is_empty() {
        println!("{name}: ok");
        return Ok(());
    }
    Err(format!("{}; logs: {}", broken.join("; "), cluster.logs.display()))
}

fn unmet_now(cluster: &RealCluster) -> Result<u64, String> {
    let of = |stats: std::collections::BTreeMap<String, u64>| stats.get("reads_unmet").copied().unwrap_or_default();
    cluster.nodes.iter().map(|node| node.stats().map(of)).sum()
}

pub(super) fn between(random: &mut StdRng, from_ms: u64, to_ms: u64) -> Duration {
    Duration::from_millis(random.random_range(from_ms..to_ms))
}

/// Nodes at the defaults without any fault: how fast, and how many doubts there are when the machine is full.
pub fn calm(options: &FaultOptions) -> Result<(), String> {
    let mut cluster = options.cluster("calm", Networking::Loopback, Unmet::Miss)?;
    let ctx = options.context(&cluster, Unmet::Miss);
    create_counters(ctx.clients[0])?;
    let (mut gauges, begin_us) = (Gauges::new(&cluster), now_us());
    let (tale, seconds) = with_clients(&ctx, || {
        gauges.watch(&cluster, options.fault * 2);
        Ok(seconds_since(begin_us))
    })?;
    print_speed("calm", &ctx, seconds);
    conclude("calm", &mut cluster, &ctx, tale, gauges)
}

/// Nodes at level one, which promises less: if no read is found to be stale there, and all contested keys to have an order, nothing
/// would be found. What one node has taken is some milliseconds on its way to the others.
pub fn weak(options: &FaultOptions) -> Result<(), String> {
    let weather = Weather { delay: Duration::from_millis(2), jitter: Duration::from_millis(8), ..Weather::default() };
    let more = ["--read", "one", "--write", "one", "--unmet", "error"];
    behind_relay(options, "weak", &more, weather, |cluster, _| {
        let ctx = options.context(cluster, Unmet::Error);
        create_counters(ctx.clients[0])?;
        let (tale, ()) = with_clients(&ctx, || {
            pause(Duration::from_millis(3000));
            cluster.nodes[0].kill();
            pause(Duration::from_millis(2000));
            Ok(())
        })?;
        let report = HistoryReport::check(tale.seen, &tale.contested, tale.keys, (ctx.unmet, ctx.memory), now_us());
        println!("weak: {report}");
        if report.stale == 0 || report.disordered == 0 {
            return Err("the checkers see nothing where less is promised".to_owned());
        }
        println!("weak: ok, the checkers see what level one does not promise");
        Ok(())
    })
}

pub(super) fn print_speed(name: &str, ctx: &ClientContext, seconds: f64) {
    let acknowledged = ctx.acknowledged.load(Ordering::Relaxed);
    let doubts = ctx.in_doubt.load(Ordering::Relaxed);
    let rate = acknowledged as f64 / seconds;
    println!("{name}: {acknowledged} writes acknowledged in {seconds:.1} s, {rate:.0} a second; {doubts} in doubt");
}

/// One node cut off: what both sides answer, and how soon all is equal again.
pub fn minority(options: &FaultOptions, namespaces: &NetNamespaces) -> Result<(), String> {
    let mut cluster = options.cluster("minority", Networking::Namespaces(namespaces), Unmet::Miss)?;
    let logs = cluster.logs.clone();
    minority::run(&mut cluster, namespaces, options.memory).map_err(|why| format!("{why}; logs: {}", logs.display()))
}

/// Links that fail in part: one way, between two of three, and for one packet in ten.
pub fn partitions(options: &FaultOptions, namespaces: &NetNamespaces) -> Result<(), String> {
    namespaces.heal()?;
    let mut cluster = options.cluster("partitions", Networking::Namespaces(namespaces), Unmet::Error)?;
    let ctx = options.context(&cluster, Unmet::Error);
    create_counters(ctx.clients[0])?;
    let (mut random, mut gauges) = (options.random("partitions"), Gauges::new(&cluster));
    let (tale, ()) = with_clients(&ctx, || {
        for fault in ["a one-way cut", "a bridge", "10 % loss"] {
            let from = random.random_range(0..NODES);
            let to = (from + random.random_range(1..NODES)) % NODES;
            let before = [&ctx.acknowledged, &ctx.in_doubt].map(|count| count.load(Ordering::Relaxed));
            match fault {
                "a one-way cut" => namespaces.cut_one_way(from, to)?,
                "a bridge" => namespaces.cut(from, to)?,
                _ => namespaces.drop_packets(10)?,
            }
            gauges.watch(&cluster, options.fault);
            let dropped = namespaces.heal()?;
            if dropped == 0 {
                return Err(format!("{fault} dropped nothing"));
            }
            let after = [&ctx.acknowledged, &ctx.in_doubt].map(|count| count.load(Ordering::Relaxed));
            let [acknowledged, doubts] = [after[0] - before[0], after[1] - before[1]];
            let between = if fault == "10 % loss" { String::new() } else { format!(" (n{}, n{})", from + 1, to + 1) };
            let seconds = options.fault.as_secs();
            println!(
                "partitions: {fault}{between} for {seconds} s: {acknowledged} writes acknowledged, {doubts} in doubt, {dropped} packets dropped"
            );
            gauges.watch(&cluster, options.fault / 3);
        }
        Ok(())
    })?;
    conclude("partitions", &mut cluster, &ctx, tale, gauges)
}

/// A relay between the nodes: late, jittery, doubled, reordered; and silent towards one node for a while.
pub fn relayed(options: &FaultOptions) -> Result<(), String> {
    let weather = Weather {
        delay: Duration::from_millis(2),
        jitter: Duration::from_millis(8),
        doubled_percent: 20,
        held_back_percent: 20,
    };
    let mut random = options.random("relay");
    behind_relay(options, "relay", &["--unmet", "error"], weather, |cluster, switch| {
        live_with_relay(options, cluster, switch, &mut random)
    })
}

/// A cluster whose nodes reach each other through a relay.
fn behind_relay(
    options: &FaultOptions,
    name: &str,
    more: &[&str],
    weather: Weather,
    live: impl FnOnce(&mut RealCluster, &Switch) -> Result<(), String>,
) -> Result<(), String> {
    let dir = options.logs.join(name);
    let mut ports = StdRng::seed_from_u64(options.seed ^ u64::from(std::process::id()));
    let mut cluster = RealCluster::new(options.programs(), Networking::Relayed, more, &dir, &mut ports)?;
    let (switch, is_over, is_ready) = (Arc::new(Switch::new(NODES)), AtomicBool::new(false), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let (peer_ports, seed, ready, over) = (cluster.peer_ports.clone(), options.seed, &is_ready, &is_over);
        let switch_of_relay = Arc::clone(&switch);
        let relay = scope.spawn(move || {
            relay::run(&peer_ports, weather, seed, &switch_of_relay, over, || ready.store(true, Ordering::Relaxed))
        });
        let outcome = wait_for(CALM_WITHIN, || {
            if is_ready.load(Ordering::Relaxed) { Ok(()) } else { Err("the relay has no addresses".to_owned()) }
        })
        .and_then(|()| options.start(&mut cluster))
        .and_then(|()| live(&mut cluster, &switch));
        is_over.store(true, Ordering::Relaxed);
        let relayed = relay.join().expect("the relay does not panic").map_err(|error| format!("relay: {error}"));
        outcome.and(relayed)
    })
}

fn live_with_relay(
    options: &FaultOptions,
    cluster: &mut RealCluster,
    switch: &Switch,
    random: &mut StdRng,
) -> Result<(), String> {
    let ctx = options.context(cluster, Unmet::Error);
    create_counters(ctx.clients[0])?;
    let mut gauges = Gauges::new(cluster);
    let begin_us = now_us();
    let (tale, ()) = with_clients(&ctx, || {
        gauges.watch(cluster, options.fault);
        let silent = random.random_range(0..NODES);
        switch.silence(silent, true);
        println!("relay: nothing arrives at n{} for {} s", silent + 1, (options.fault / 4).as_secs_f64());
        gauges.watch(cluster, options.fault / 4);
        switch.silence(silent, false);
        gauges.watch(cluster, options.fault / 2);
        Ok(())
    })?;
    print_speed("relay", &ctx, seconds_since(begin_us));
    let [bytes, datagrams, doubled, held_back] = [&switch.bytes, &switch.datagrams, &switch.doubled, &switch.held_back]
        .map(|count| count.load(Ordering::Relaxed));
    println!(
        "relay: {bytes} bytes of connections, {datagrams} datagrams, {doubled} of them doubled, {held_back} held back"
    );
    if [bytes, doubled, held_back].contains(&0) {
        return Err("the relay did nothing to what it passed on".to_owned());
    }
    conclude("relay", cluster, &ctx, tale, gauges)
}
