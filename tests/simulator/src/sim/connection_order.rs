//! One connection pipelines writes of two keys whose order it may rely on, while clients of all nodes read both keys.
//! Each link has a delay of its own, so the second write would often be the faster one.

use std::time::Duration;

use memring_protocol::text::Response;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::cluster::{Cluster, ClusterOptions};
use super::connection::Protocol;
use super::pipelined::PipelinedClient;
use super::runs::SimReport;
use super::steps::is_error;
use crate::check::connection_order::{FIRST, PairRead, SECOND, Seen, check_pair};

/// What orders the two writes, and the entry point of a write that queues behind another of its key.
pub const COVERAGE: [&str; 6] =
    ["noreply", "flag q", "quiet opcode", "fence", "on_queued, overwrite", "on_queued, other"];

/// Enough pairs that each seed has all kinds of them.
const PAIRS: usize = 100;

/// More nodes than replicas, so that two keys often differ in both leader and replicas.
const NODES: usize = 5;

/// The delay of a slow link: many round trips of a fast one, and far below any timeout.
const DELAY_US_MAX: u64 = 6_000;

/// How often connections and readers act.
const TICK: Duration = Duration::from_micros(200);

/// The deadlines of all requests of one pair together are shorter.
const PAIR_US_MAX: u64 = 20_000_000;

/// The value of both keys before the writes.
const OLD_VALUE: &str = "5";

/// A command that changes [`OLD_VALUE`]. `KEY` stands for its key, and `QUIET` for what hides its reply.
struct Write {
    classic: &'static str,
    meta: &'static str,
}

const WRITES: [Write; 6] = [
    Write { classic: "set KEY 0 0 1 QUIET\r\n7", meta: "ms KEY 1 QUIET\r\n7" },
    Write { classic: "replace KEY 0 0 1 QUIET\r\n7", meta: "ms KEY 1 MR QUIET\r\n7" },
    Write { classic: "append KEY 0 0 1 QUIET\r\n7", meta: "ms KEY 1 MA QUIET\r\n7" },
    Write { classic: "delete KEY QUIET", meta: "md KEY QUIET" },
    Write { classic: "incr KEY 1 QUIET", meta: "ma KEY QUIET" },
    Write { classic: "decr KEY 1 QUIET", meta: "ma KEY MD QUIET" },
];

/// The commands of one connection.
struct Script {
    protocol: Protocol,
    lines: Vec<String>,
    /// One of [`COVERAGE`].
    ordered_by: &'static str,
}

/// Runs one seed.
pub fn write_pairs(seed: u64) -> SimReport {
    let mut random = StdRng::seed_from_u64(seed ^ 0x7061_6972);
    let mut cluster = Cluster::started(ClusterOptions::ring_of(NODES), seed);
    let mut report = SimReport::default();

    for pair in 0..PAIRS {
        let keys = [format!("first-{pair}"), format!("second-{pair}")];
        let node = random.random_range(0..NODES);
        cluster.network.heal();
        keys.iter().for_each(|key| cluster.set(node, key, OLD_VALUE));

        for other in cluster.others(node) {
            if random.random_bool(0.5) {
                cluster.network.slow_link(node, other, random.random_range(0..DELAY_US_MAX));
            }
        }

        let script = Script::choose(&mut random, &keys);
        let mut writer = PipelinedClient::send(&mut cluster, node, script.protocol, &script.lines);
        let reads = read_during_writes(&mut cluster, &mut writer, &keys);
        assert!(writer.responses().is_some_and(|all| !all.iter().any(is_error)), "{:?}", writer.responses());

        if let Some(violation) = check_pair(&reads) {
            eprintln!("seed {seed}: {:?} by {}: {}", script.lines, script.ordered_by, violation.0);
            report.violations.push(violation);
        }
        report.done += script.lines.len() + reads.len();
        *report.coverage.entry(script.ordered_by).or_default() += 1;
    }

    report.coverage.extend(cluster.entry_points());
    report
}

impl Script {
    fn choose(random: &mut StdRng, keys: &[String; 2]) -> Self {
        let writes = [FIRST, SECOND].map(|_| random.random_range(0..WRITES.len()));
        let is_quiet = [random.random_bool(0.7), random.random_bool(0.5)];
        let is_quiet_run = is_quiet[SECOND] && writes[FIRST] == writes[SECOND];
        let needs_fence = !is_quiet[FIRST] || is_quiet_run;

        let is_binary = !needs_fence && random.random_bool(0.3);
        let is_meta = !is_binary && random.random_bool(0.3);
        let line_of = |key: usize| {
            let write = &WRITES[writes[key]];
            let (template, quiet) = if is_meta { (write.meta, " q") } else { (write.classic, " noreply") };
            template.replace("KEY", &keys[key]).replace(" QUIET", if is_quiet[key] { quiet } else { "" })
        };

        let mut lines = Vec::new();
        // These change nothing, but a write of their key queues behind them, and may be merged.
        for _ in 0..random.random_range(0..4) {
            lines.push(format!("set {} 0 0 1\r\n{OLD_VALUE}", keys[random.random_range(0..keys.len())]));
        }
        lines.push(line_of(FIRST));
        if random.random_bool(0.3) {
            lines.push(format!("get {}", keys[FIRST]));
        }
        if needs_fence {
            lines.push(if is_meta { "mn" } else { "version" }.to_owned());
        }
        lines.push(line_of(SECOND));

        let ordered_by = match () {
            () if needs_fence => "fence",
            () if is_binary => "quiet opcode",
            () if is_meta => "flag q",
            () => "noreply",
        };
        Self { protocol: if is_binary { Protocol::Binary } else { Protocol::Text }, lines, ordered_by }
    }
}

/// Has a client of each node read the two keys in turn, until the writer has finished.
fn read_during_writes(cluster: &mut Cluster, writer: &mut PipelinedClient, keys: &[String; 2]) -> Vec<PairRead> {
    let deadline_us = cluster.now_us() + PAIR_US_MAX;
    let mut reads = Vec::new();
    let mut next_key = [SECOND; NODES];
    let mut started_us = [None; NODES];

    while writer.responses().is_none() || started_us.iter().any(Option::is_some) {
        assert!(cluster.now_us() < deadline_us, "a request has no answer");
        for (node, start_us) in started_us.iter_mut().enumerate() {
            if start_us.is_none() && writer.responses().is_none() {
                *start_us = Some(cluster.now_us());
                assert!(cluster.request_line(node, node as u64, &format!("get {}", keys[next_key[node]])));
            }
        }

        cluster.run_for(TICK);
        writer.advance(cluster);

        for answer in cluster.take_answers_to(0..NODES as u64) {
            let node = answer.node;
            let key = next_key[node];
            let start_us = started_us[node].take().expect("a read is in flight");
            let outcome = seen_in(&answer.response);

            reads.push(PairRead { key, action: (), node, start_us, end_us: cluster.now_us(), outcome });
            next_key[node] = if key == FIRST { SECOND } else { FIRST };
        }
    }
    reads
}

fn seen_in(response: &Response) -> Seen {
    let Response::Values { values, .. } = response else { panic!("a read of a healthy ring has failed: {response:?}") };
    if values.iter().any(|(_, item)| item.value == OLD_VALUE) { Seen::Old } else { Seen::New }
}
