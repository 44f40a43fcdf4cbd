//! Hit ratios of clusters while all nodes run, and right after one of them is killed.

use std::io::{Error, Result};

use super::clients::ClusterClient;
use super::cluster::Cluster;
use super::workloads::Workload;
use super::{COPIES, ClusterSize, Comparison, Plan, Setup, TOTAL_MIB};
use crate::bars::{Bar, judge, judge_points};
use crate::clock::Stopwatch;
use crate::recorded::Recording;
use crate::report::{Table, percent};
use crate::servers::slab_bytes;

/// Points that memring with one cold copy may be below memcached on a trace, while all nodes run.
const BELOW_MEMCACHED_MAX: f64 = 1.0;

#[derive(Clone, Copy)]
struct Rates {
    calm: f64,
    after_kill: f64,
    /// The memory for items. memcached exceeds its limit to give each size class one page.
    total_mib: u64,
}

/// One trace on clusters of one size. A setup that was not chosen, or that failed, has no rates.
struct Row {
    trace: String,
    nodes: usize,
    memcached: Option<Rates>,
    all_copies: Option<Rates>,
    cold: Option<Rates>,
}

/// Prints the table. A run that fails leaves its cell empty, and fails the comparison at its end.
pub(crate) fn run(comparison: &Comparison, recordings: &[Recording]) -> Result<()> {
    let Comparison { plan, selection, .. } = *comparison;
    let generated = Workload::all_generated(plan).filter(|workload| selection.has_trace(&workload.name));
    let recorded = recordings.iter().filter(|recording| selection.has_trace(&recording.name()));
    let (mut rows, mut recipes, mut failures) = (Vec::new(), Vec::new(), 0);
    // An unusable recording is reported before minutes of work.
    let recorded = recorded.map(|recording| recording.trace().and_then(|trace| Workload::recorded(trace, plan)));
    for workload in generated.chain(recorded.collect::<Result<Vec<_>>>()?) {
        let warm_up = workload.phases(plan)?.warm_up.len();
        recipes.push(format!("{}: {}; the first {warm_up} requests warm up", workload.name, workload.recipe));
        for &nodes in selection.nodes() {
            let mut rates_of = |setup, total_mib| {
                let size = ClusterSize { nodes, total_mib, copies: COPIES, item_mib: 1 };
                let rates = selection.has_setup(setup).then(|| measure(comparison, setup, size, &workload))?;
                failures += usize::from(rates.is_err());
                let name = format!("{}, {nodes} nodes, {}", workload.name, setup.title());
                rates.inspect_err(|error| eprintln!("side-by-side: {name}: {error}")).ok()
            };
            let memcached = rates_of(Setup::Memcached, TOTAL_MIB);
            let total_mib = memcached.map_or(TOTAL_MIB, |rates| rates.total_mib.max(TOTAL_MIB));
            let (all_copies, cold) = (rates_of(Setup::AllCopies, total_mib), rates_of(Setup::Cold, total_mib));
            rows.push(Row { trace: workload.name.clone(), nodes, memcached, all_copies, cold });
        }
    }
    if rows.is_empty() {
        return Err(Error::other("--traces names no trace: use the names in the table's first column"));
    }
    let Plan { calm, after_kill, .. } = plan;
    println!(
        "\nHit ratios of clusters with {TOTAL_MIB} MiB in all, in % of the reads: steady state / after one node is killed. After the warm-up,\n\
         {calm} requests are counted. Then a node is killed, and {after_kill} more are counted when the others have noticed.\n\
         The client of {} hashes keys over the servers, and a dead server's keys miss. The client of\n\
         {} takes the nodes in turn; it has three copies and quorums. \"Above\" is --cold-replicas 1 less\n\
         memcached, in points. Where memcached exceeds its limit, for a page in each size class, memring gets as much.\n",
        comparison.memcached.name, comparison.memring.name
    );
    println!("{}", table(&rows));
    selection.nodes().iter().filter_map(|nodes| average(&rows, *nodes)).for_each(|line| println!("{line}"));
    recipes.iter().for_each(|recipe| println!("{recipe}"));
    if failures > 0 { Err(Error::other(format!("failed runs of clusters: {failures}"))) } else { Ok(()) }
}

fn measure(comparison: &Comparison, setup: Setup, size: ClusterSize, workload: &Workload) -> Result<Rates> {
    let nodes = size.nodes;
    let phases = workload.phases(comparison.plan)?;
    let watch = Stopwatch::start();
    let mut cluster = Cluster::start(comparison, setup, size, &|_| String::new())?;
    let mut client = ClusterClient::new(&cluster.nodes, cluster.routing(), workload.sizes)?;

    client.replay(phases.warm_up)?;
    let calm = client.replay(phases.calm)?.hit_rate();
    let total_mib = if setup.is_memring() {
        size.total_mib
    } else {
        cluster.nodes.iter().map(slab_bytes).sum::<Result<u64>>()? >> 20
    };

    cluster.kill_first()?;
    client.disconnect(0);
    let after_kill = client.replay(&phases.rest[..comparison.plan.after_kill])?.hit_rate();
    eprintln!(
        "side-by-side: {}, {nodes} nodes, {}: {} / {} % in {:.0} s, {} sets refused",
        workload.name,
        setup.title(),
        percent(calm),
        percent(after_kill),
        watch.seconds(),
        client.refused_sets()
    );
    Ok(Rates { calm, after_kill, total_mib })
}

fn table(rows: &[Row]) -> Table {
    let setups = [Setup::Memcached, Setup::AllCopies, Setup::Cold];
    let header = ["trace", "nodes"].into_iter().chain(setups.map(Setup::title));
    let mut table = Table::new(header.chain(["above, calm", "above, after the kill"]).map(str::to_owned).collect());
    let both = |rates: Rates| {
        let excess = if rates.total_mib > TOTAL_MIB { format!(" ({} MiB)", rates.total_mib) } else { String::new() };
        format!("{} / {}{excess}", percent(rates.calm), percent(rates.after_kill))
    };
    let or_dash = |cell: Option<String>| cell.unwrap_or_else(|| "-".to_owned());
    for row in rows {
        let mut cells = vec![row.trace.clone(), row.nodes.to_string()];
        cells.extend([row.memcached, row.all_copies, row.cold].map(|rates| or_dash(rates.map(both))));
        let calm = |rates: Option<Rates>| rates.map(|rates| rates.calm);
        let name = format!("hits: {}, {} nodes", row.trace, row.nodes);
        cells.push(judge_points(&name, calm(row.cold), calm(row.memcached), -BELOW_MEMCACHED_MAX));
        let gain = row.cold.zip(row.memcached).map(|(cold, memcached)| cold.after_kill - memcached.after_kill);
        cells.push(or_dash(gain.map(|gain| format!("{:+.2}", 100.0 * gain))));
        table.row(cells);
    }
    table
}

/// The mean of the calm points above memcached. Nothing if a trace lacks one of the two rates.
fn average(rows: &[Row], nodes: usize) -> Option<String> {
    let gains = rows.iter().filter(|row| row.nodes == nodes).map(|row| Some(row.cold?.calm - row.memcached?.calm));
    let gains: Vec<f64> = gains.collect::<Option<_>>()?;
    let mean = 100.0 * gains.iter().sum::<f64>() / gains.len() as f64;
    let verdict = judge(&format!("hits: average, {nodes} nodes"), mean, Bar::AtLeast(0.0));
    Some(format!("{nodes} nodes, calm, on average: {mean:+.2} (bar +0.0) {verdict}"))
}

#[cfg(test)]
mod tests {
    use super::{Rates, Row, average, table};

    fn row(nodes: usize, cold: Option<f64>) -> Row {
        let memcached = Some(Rates { calm: 0.7, after_kill: 0.45, total_mib: 120 });
        let cold = cold.map(|calm| Rates { calm, after_kill: 0.6, total_mib: 96 });
        Row { trace: "t".to_owned(), nodes, memcached, all_copies: None, cold }
    }

    #[test]
    fn a_trace_may_be_one_point_below_memcached() {
        let shown = table(&[row(3, Some(0.695)), row(6, Some(0.685))]).to_string();
        assert!(shown.contains("-0.50 (bar -1.0) ok") && shown.contains("-1.50 (bar -1.0) MISSED"), "{shown}");
        assert!(shown.contains("+15.00") && shown.contains("70.0 / 45.0 (120 MiB)"), "{shown}");
    }

    #[test]
    fn the_average_is_of_one_size_and_needs_every_trace() {
        let rows = [row(3, Some(0.72)), row(3, Some(0.69)), row(4, Some(0.699)), row(6, Some(0.8)), row(6, None)];
        assert_eq!(average(&rows, 3).as_deref(), Some("3 nodes, calm, on average: +0.50 (bar +0.0) ok"));
        assert_eq!(average(&rows, 4).as_deref(), Some("4 nodes, calm, on average: -0.10 (bar +0.0) MISSED"));
        assert_eq!(average(&rows, 6), None);
    }
}
