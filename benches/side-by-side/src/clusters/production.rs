//! Hit rates of three full nodes on the workloads of production systems, whose items are mostly small.
//!
//! ```text
//! shapes   generates workloads from statistics   workload   items, requests and phases
//! gets     reads a trace with keys and sizes     client     sends the requests
//! table    rows and verdicts
//! ```

mod client;
mod gets;
mod shapes;
mod table;
mod workload;

use std::io::{Error, Result};

use parking_lot::Mutex;

use self::client::WorkloadClient;
use self::shapes::Shape;
use self::table::{Rates, Row};
use self::workload::{NODES, Workload};
use super::clients::Routing;
use super::crash::kill_first;
use super::{ClusterSize, Comparison, Setup};
use crate::clock::Stopwatch;
use crate::recorded;
use crate::servers::Server;

/// A row waits for its ring to form and to notice the kill. The other rows use the processors meanwhile.
const CONCURRENT_ROWS: usize = 3;

/// Prints each row when it is measured, and then the verdicts. A row that fails does not stop the others.
pub(crate) fn run(comparison: &Comparison, files: &[String]) -> Result<()> {
    let mut sources = Vec::new();
    for file in files {
        sources.extend(read_sources(comparison, file)?);
    }

    let available = sources.len();
    sources.retain(|source| comparison.selection.has_trace(source.name()));
    if sources.is_empty() {
        let reason = "the production table has no row: name its files in TRACES or by --production, and check --traces";
        if comparison.selection.has_chosen_parts() {
            return Err(Error::other(reason));
        }
        eprintln!("side-by-side: {reason}");
        return Ok(());
    }

    table::print_header(&comparison.memring.name, &comparison.memcached.name);
    let rows = measure_all(comparison, &sources);
    if rows.len() < sources.len() {
        return Err(Error::other(format!("failed rows of the production table: {}", sources.len() - rows.len())));
    }

    println!("\n{}", table::verdicts(&rows, available));
    Ok(())
}

/// The input of a row. A shape's workload takes tens of megabytes, so it is generated only when its row runs.
enum Source {
    Recorded(Workload),
    Generated(Shape),
}

impl Source {
    fn name(&self) -> &str {
        match self {
            Self::Recorded(workload) => &workload.name,
            Self::Generated(shape) => &shape.name,
        }
    }
}

fn read_sources(comparison: &Comparison, file: &str) -> Result<Vec<Source>> {
    let bytes = recorded::read(file)?;
    let text = String::from_utf8_lossy(&bytes);

    let sources = if file.ends_with(".csv") {
        shapes::parse(&text).map(|shapes| shapes.into_iter().map(Source::Generated).collect())
    } else {
        gets::parse(recorded::name_of(file), &text, comparison.plan).map(|workload| vec![Source::Recorded(workload)])
    };
    sources.map_err(|error| Error::other(format!("{file}: {error}")))
}

fn measure_all(comparison: &Comparison, sources: &[Source]) -> Vec<Row> {
    let queue = Mutex::new(sources.iter());
    let next_source = || queue.lock().next();
    let rows = Mutex::new(Vec::new());

    let work = || {
        while let Some(source) = next_source() {
            let measured = match source {
                Source::Recorded(workload) => measure(comparison, workload),
                Source::Generated(shape) => measure(comparison, &shape.workload(comparison.plan)),
            };
            match measured {
                Ok(row) => {
                    println!("{}", row.line());
                    rows.lock().push(row);
                }
                Err(error) => eprintln!("side-by-side: {}: {error}", source.name()),
            }
        }
    };

    std::thread::scope(|scope| {
        for _ in 0..CONCURRENT_ROWS {
            scope.spawn(work);
        }
    });
    rows.into_inner()
}

fn measure(comparison: &Comparison, workload: &Workload) -> Result<Row> {
    let watch = Stopwatch::start();
    let size = ClusterSize { nodes: NODES, total_mib: workload.node_mib * NODES as u64 };
    let start = |_| comparison.memcached.start(&size.node_settings(), "");
    let servers = (0..NODES).map(start).collect::<Result<Vec<_>>>()?;

    let memcached =
        measure_memcached(&servers, workload).map_err(|error| Error::other(format!("memcached: {error}")))?;
    let node_mib = allocated_mib(&servers)?;
    drop(servers);

    let memring = measure_memring(comparison, node_mib, workload)?;
    let Workload { name, recipe, .. } = workload;
    Ok(Row { name: name.clone(), recipe: recipe.clone(), node_mib, memcached, memring, seconds: watch.seconds() })
}

/// Returns the mean memory of memcached's items and hash table, rounded up. memring's `-m` includes its index too.
fn allocated_mib(servers: &[Server]) -> Result<u64> {
    let mut bytes = 0;
    for server in servers {
        bytes += server.slab_bytes()? + server.stat("stats", "hash_bytes")?;
    }
    Ok(bytes.div_ceil((NODES as u64) << 20))
}

fn measure_memcached(servers: &[Server], workload: &Workload) -> Result<Rates> {
    let mut client = warm_up(servers, Routing::ByKey, workload)?;
    let calm = client.replay(&workload.calm)?.hit_rate();

    // With a high skew, a real kill would mostly show which server has the hottest key.
    // The servers are independent, so this is the exact mean of all possible kills.
    let surviving_share = (NODES - 1) as f64 / NODES as f64;
    let after_kill = client.replay(&workload.after_kill)?.hit_rate() * surviving_share;
    Ok(Rates { calm, after_kill, refused_writes: client.refused_writes() })
}

fn measure_memring(comparison: &Comparison, node_mib: u64, workload: &Workload) -> Result<Rates> {
    let size = ClusterSize { nodes: NODES, total_mib: node_mib * NODES as u64 };
    let ring = comparison.start_ring(Setup::Cold, size, None)?;
    let mut client = warm_up(ring.servers(), Routing::RoundRobin, workload)?;
    let calm = client.replay(&workload.calm)?.hit_rate();

    kill_first(ring.servers(), &|node| ring.sees_failure(node))?;
    client.disconnect_first();

    let after_kill = client.replay(&workload.after_kill)?.hit_rate();
    Ok(Rates { calm, after_kill, refused_writes: client.refused_writes() })
}

/// Fails unless every server is full afterwards.
fn warm_up<'a>(servers: &[Server], routing: Routing, workload: &'a Workload) -> Result<WorkloadClient<'a>> {
    let mut client = WorkloadClient::new(servers, routing, workload)?;
    client.replay(&workload.warm_up)?;

    for (node, server) in servers.iter().enumerate() {
        if server.stat("stats", "evictions")? == 0 {
            return Err(Error::other(format!("node {node} is not full: it has evicted nothing during the warm-up")));
        }
    }
    Ok(client)
}
