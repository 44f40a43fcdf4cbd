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

/// The sets queue for about a second, and the connections fit the usual limit of 1,024 open files. Each key has one
/// writer, so a crash may leave no set in doubt.
const FLOOD: FloodSize = FloodSize { connections: 900, pipeline_sets: 100, pipelines: 900 };

/// Runs the scenario `overload`.
pub fn overload(options: &FaultOptions) -> Result<(), String> {
    let mut cluster = options.cluster("overload", Networking::Loopback, UnmetReply::Error)?;
    let ctx = options.context(&cluster, UnmetReply::Error);
    create_counters(ctx.clients[0])?;
    let mut monitor = Monitor::new(&cluster);

    let (histories, ()) = with_clients(&ctx, || {
        let phases = |flood: &Flood| run_phases(options, &mut cluster, &mut monitor, flood);
        Flood::during(&ctx.clients, FLOOD, phases).map_err(|error| format!("opening the connections: {error}"))?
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

/// Fails unless all sets of the flood are stored while `phase` runs.
fn check_phase(name: &str, flood: &Flood, phase: impl FnOnce() -> Result<(), String>) -> Result<(), String> {
    let began_us = now_us();
    let stored_before = flood.stored();
    let failed_before = flood.failed();

    phase()?;

    let stored = flood.stored() - stored_before;
    let failed = flood.failed() - failed_before;
    println!("overload: {name}: {:.0} sets a second, {failed} failed", stored as f64 / seconds_since(began_us));
    if flood.failed() > 0 || stored == 0 {
        return Err(format!("{name}: {} sets have failed, and {stored} were stored", flood.failed()));
    }
    Ok(())
}
