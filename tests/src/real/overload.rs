//! The scenario `overload`: many more requests than the nodes can serve, first alone, then with a kill and a restart.

use memring_launcher::Cluster;
use memring_launcher::clock::{now_us, seconds_since};
use memring_launcher::flood::{Flood, FloodSize};
use rand::RngExt;

use super::cluster::{NODES, Networking};
use super::context::UnmetReply;
use super::copies::create_counters;
use super::monitor::Monitor;
use super::scenarios::{FaultOptions, verify, with_clients};

/// With 100 sets each, they queue for about a second. They fit the usual limit of 1,024 open files.
const CONNECTIONS: usize = 900;

/// Many connections write the same keys, so a crash may leave sets in doubt: at most one in so many.
const SETS_PER_FAILURE: u64 = 1000;

/// Runs the scenario `overload`.
pub fn overload(options: &FaultOptions) -> Result<(), String> {
    let mut cluster = options.cluster("overload", Networking::Loopback, UnmetReply::Error)?;
    let ctx = options.context(&cluster, UnmetReply::Error);
    create_counters(ctx.clients[0])?;
    let mut monitor = Monitor::new(&cluster);

    let (histories, ()) = with_clients(&ctx, || {
        let phases = |flood: &Flood| run_phases(options, &mut cluster, &mut monitor, flood);
        Flood::during(&ctx.clients, FloodSize { connections: CONNECTIONS, pipeline_sets: 100 }, phases)
            .map_err(|error| format!("opening the connections: {error}"))?
    })?;
    verify("overload", &mut cluster, &ctx, histories, monitor)
}

fn run_phases(
    options: &FaultOptions,
    cluster: &mut Cluster,
    monitor: &mut Monitor,
    flood: &Flood,
) -> Result<(), String> {
    check_phase("all nodes up", flood, || {
        monitor.watch(cluster, options.fault);
        Ok(cluster.wait_healthy()?)
    })?;

    if flood.failed() > 0 {
        return Err(format!("{} sets failed without a fault", flood.failed()));
    }

    let victim = options.random("overload").random_range(0..NODES);
    check_phase("one node killed", flood, || {
        monitor.sample_before_exit(cluster, victim);
        cluster.nodes[victim].kill();
        monitor.watch(cluster, options.fault);
        Ok(())
    })?;

    check_phase("the node returns", flood, || {
        cluster.nodes[victim].start()?;
        monitor.watch(cluster, options.fault);
        Ok(cluster.wait_healthy()?)
    })
}

/// Fails unless nearly all sets of the flood are stored while `phase` runs.
fn check_phase(name: &str, flood: &Flood, phase: impl FnOnce() -> Result<(), String>) -> Result<(), String> {
    let began_us = now_us();
    let stored_before = flood.stored();
    let failed_before = flood.failed();

    phase()?;

    let stored = flood.stored() - stored_before;
    let failed = flood.failed() - failed_before;
    println!("overload: {name}: {:.0} sets a second, {failed} failed", stored as f64 / seconds_since(began_us));
    if failed * SETS_PER_FAILURE >= stored {
        return Err(format!("{name}: {failed} sets failed, and {stored} were stored"));
    }
    Ok(())
}
