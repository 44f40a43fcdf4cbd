//! Generates workloads from a CSV file with the statistics of Twitter's cache clusters.
//!
//! Its columns follow Yang, Yue and Rashmi, "A large scale analysis of hundreds of in-memory cache clusters at Twitter",
//! OSDI 2020. The share of keys with one request and the times to live are not used.

use std::io::{Error, Result};
use std::ops::RangeInclusive;

use super::workload::{
    CLIENTS_PER_NODE, Item, NODE_MIB_MIN, NODES, Operation, Replication, Request, Step, VALUE_BYTES_MAX, Workload,
};
use crate::clusters::Plan;
use crate::random::seeded;
use crate::zipf::Zipf;

const HEADER: &str = "cluster,key_bytes,value_bytes,zipf_alpha,one_hit_percent,operations,times_to_live";

/// Six clusters with different mixes of commands, without their times to live. The authors publish these statistics at
/// <https://github.com/twitter/cache-trace>, under CC BY 4.0.
const BUILT_IN: [&str; 6] = [
    "14,96,414,1.2959,10.94,get:0.65 delete:0.22 set:0.13,",
    "19,42,101,0.735,7.46,get:0.75 set:0.25,",
    "23,35,224,0.274,1.17,set:0.31 get:0.36 incr:0.30 delete:0.02,",
    "45,10,120,0.6372,48.74,add:0.15 get:0.85,",
    "52,20,273,1.2117,19.36,get:0.91 add:0.04 gets:0.02 cas:0.02,",
    "53,36,9213,1.2061,13.19,get:0.89 set:0.03 prepend:0.09,",
];

/// A key must hold the digits of any rank, and a counter's key is one byte longer.
const KEY_BYTES_RANGE: RangeInclusive<usize> = 7..=249;

/// The exponent for a row that has none.
const DEFAULT_EXPONENT: f64 = 0.9;

/// About what memcached spends on an item besides its key and value.
const OVERHEAD_BYTES: usize = 80;

/// So few that a key rarely misses twice in one step.
const STEP_REQUESTS: usize = 60;

/// The rate at which latency is measured.
const STEPS_PER_SECOND: u32 = 200;

/// The fill has no reads, so its steps can be long.
const FILL_STEP_REQUESTS: usize = 2_000;

/// The hit ratio of so many reads has a standard deviation of at most 0.7 points.
const CALM_READS_MIN: f64 = 5_000.0;

/// Large values take long, so the calm phase ends at this volume if it has enough reads. A longer plan has more.
const CALM_BYTES_MAX: usize = 256 << 20;

/// The statistics of one cluster.
pub(super) struct Shape {
    pub(super) name: String,
    seed: u64,
    key_bytes: usize,
    value_bytes: usize,
    exponent: f64,
    /// Has each operation once for each per cent of the requests.
    mix: Vec<Operation>,
}

pub(super) fn built_in() -> impl Iterator<Item = Shape> {
    BUILT_IN.into_iter().map(|row| Shape::parse(row).expect("a valid row"))
}

/// Returns the rows that have reads.
pub(super) fn parse(text: &str) -> Result<Vec<Shape>> {
    let mut lines = text.lines();
    if lines.next() != Some(HEADER) {
        return Err(Error::other(format!("the first line must be `{HEADER}`")));
    }

    let parse_line = |line| Shape::parse(line).ok_or_else(|| Error::other(format!("invalid row `{line}`")));
    let mut shapes = lines.map(parse_line).collect::<Result<Vec<_>>>()?;
    shapes.retain(|shape| shape.mix.contains(&Operation::Get));
    Ok(shapes)
}

impl Shape {
    pub(super) fn workload(&self, plan: Plan) -> Workload {
        let Self { key_bytes, value_bytes, exponent, .. } = *self;
        let capacity = NODES * (NODE_MIB_MIN << 20) as usize / (key_bytes + value_bytes + OVERHEAD_BYTES);
        let keys = 2 * capacity;
        let items = (0..keys).map(|rank| Item { key: format!("{rank:0key_bytes$}"), value_bytes }).collect();

        let ranks = Zipf::new(keys as u32, exponent);
        let mut rng = seeded(self.seed);
        let mut requests = std::iter::repeat_with(|| Request {
            operation: self.mix[rng.below(self.mix.len() as u64) as usize],
            item: ranks.rank(rng.unit()) as usize,
        });
        let mut draw = |count| steps(requests.by_ref().take(count), STEP_REQUESTS);

        // Skewed requests alone would take hours to fill the cache. The popular keys come last, so that they stay.
        let fill = (0..capacity * 3 / 2).rev().map(|item| Request { operation: Operation::Set, item });
        let mut warm_up = steps(fill, FILL_STEP_REQUESTS);
        warm_up.extend(draw(capacity));

        let read_share = self.read_share();
        let affordable = plan.calm.min(CALM_BYTES_MAX / value_bytes * plan.calm.div_ceil(Plan::FULL.calm));
        let calm = draw(affordable.max((CALM_READS_MIN / read_share) as usize));

        // More requests would refill a cache of few items, and hide the loss.
        let after_kill = draw(plan.after_kill.min(capacity / 3));

        let recipe = format!("{key_bytes} + {value_bytes} B, zipf {exponent:.2}, {:.0} % reads", 100.0 * read_share);
        let refill = if self.mix.contains(&Operation::Add) { Operation::Add } else { Operation::Set };
        Workload {
            name: self.name.clone(),
            recipe,
            nodes: NODES,
            node_mib: NODE_MIB_MIN,
            replication: Replication::DEFAULT,
            items,
            refill,
            fits_in_memory: false,
            clients: NODES * CLIENTS_PER_NODE,
            rate: STEPS_PER_SECOND,
            warm_up,
            calm,
            after_kill,
        }
    }

    fn parse(line: &str) -> Option<Self> {
        let cells: Vec<&str> = line.split(',').collect();
        let [cluster, key_bytes, value_bytes, exponent, _, operations, _] = cells[..] else { return None };
        let exponent = if exponent.is_empty() { Some(DEFAULT_EXPONENT) } else { exponent.parse().ok() };

        Some(Self {
            name: format!("twitter-{cluster}"),
            seed: cluster.parse().ok()?,
            key_bytes: key_bytes.parse().ok().filter(|bytes| KEY_BYTES_RANGE.contains(bytes))?,
            value_bytes: value_bytes.parse().ok().filter(|bytes| (1..VALUE_BYTES_MAX).contains(bytes))?,
            exponent: exponent.filter(|exponent| *exponent >= 0.0)?,
            mix: parse_mix(operations)?,
        })
    }

    fn read_share(&self) -> f64 {
        let reads = self.mix.iter().filter(|operation| **operation == Operation::Get).count();
        reads as f64 / self.mix.len() as f64
    }
}

/// Parses a cell such as `get:0.93 set:0.07`.
fn parse_mix(cell: &str) -> Option<Vec<Operation>> {
    let mut mix = Vec::new();
    for pair in cell.split(' ') {
        let (name, share) = pair.split_once(':')?;
        let share: f64 = share.parse().ok().filter(|share| (0.0..=1.0).contains(share))?;

        let operation = match name {
            "get" | "gets" => Operation::Get,
            "set" => Operation::Set,
            "add" => Operation::Add,
            // A `cas` without a conflict has the effect of a `replace`.
            "cas" | "replace" => Operation::Replace,
            "prepend" => Operation::Prepend,
            "incr" => Operation::Incr,
            "delete" => Operation::Delete,
            _ => return None,
        };
        mix.extend(std::iter::repeat_n(operation, (100.0 * share).round() as usize));
    }
    Some(mix)
}

fn steps(requests: impl Iterator<Item = Request>, step_requests: usize) -> Vec<Step> {
    let requests: Vec<Request> = requests.collect();
    requests.chunks(step_requests).map(Vec::from).collect()
}

#[cfg(test)]
mod tests {
    use super::{HEADER, Operation, Plan, parse};

    #[test]
    fn a_row_with_few_reads_runs_longer_and_one_without_reads_is_skipped() {
        let text = format!("{HEADER}\n1,18,9,0,0,set:1.00,1d:1\n2,20,3996,,0,add:0.95 get:0.05,1d:1");
        let shapes = parse(&text).expect("valid rows");
        assert_eq!(shapes.len(), 1);

        let workload = shapes[0].workload(Plan::FULL);
        assert_eq!(workload.items.len(), (96 << 20) / 4096);
        assert!(workload.items.iter().all(|item| item.key.len() == 20));
        assert_eq!(workload.refill, Operation::Add);

        let reads = workload.calm.iter().flatten().filter(|request| request.operation == Operation::Get).count();
        assert!((4_700..5_300).contains(&reads), "{reads}");
    }

    #[test]
    fn an_invalid_row_is_quoted() {
        for row in ["1,20", "1,2,9,1,0,get:1,", "1,20,0,1,0,get:1,", "1,20,9,NaN,0,get:1,", "1,20,9,1,0,got:1,"] {
            let error = parse(&format!("{HEADER}\n{row}")).err().expect("an invalid row");
            assert!(error.to_string().contains(row), "{error}");
        }
    }
}
