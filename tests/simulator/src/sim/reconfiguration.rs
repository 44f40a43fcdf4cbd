//! Replaces all nodes by nodes with new names, with nothing but starts and SIGTERM, while something else is wrong.

use std::time::Duration;

use memring_cluster::availability::Severity;
use memring_engine::state::Settings;
use memring_protocol::level::Level;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::cluster::{Cluster, ClusterOptions};
use super::events::EventRun;
use super::pressure::{MemoryPressure, memory_of};
use super::runs::SimReport;

/// `--stop-wait`. No stop in these scenarios may take this long.
const STOP_WAIT: Duration = Duration::from_secs(120);

const POLL: Duration = Duration::from_millis(100);

/// The orders in which orchestrators replace nodes.
pub const ORDERS: [&str; 3] = ["start, then stop", "stop, then start", "start all, then stop all"];

/// The checkers need one order of writes, also with two replicas. Only a planned stop may remove a member in time.
fn at_quorum(settings: &mut Settings) {
    (settings.read, settings.write) = (Some(Level::Quorum), Some(Level::Quorum));
    settings.remove_after = Some(Duration::from_secs(900));
}

fn prepared(hosts: usize, members: usize, replicas: u8, seed: u64) -> Cluster {
    let options = ClusterOptions {
        nodes: hosts,
        workers: 1,
        replicas,
        expect: Some(members),
        adjust: at_quorum,
        ..ClusterOptions::default()
    };
    let mut cluster = Cluster::new(options, seed);
    MemoryPressure::prepare(&mut cluster, memory_of(seed), seed);
    cluster
}

/// Replaces every node of a ring of two or three. The ring must keep its majority and all guarantees.
pub fn replace_all(seed: u64) -> SimReport {
    let mut random = StdRng::seed_from_u64(seed ^ 0x7265_706c_6163);
    let (size, replicas) = [(3, 3), (3, 3), (3, 2), (2, 3)][random.random_range(0..4)];
    let order = ORDERS[seed as usize % ORDERS.len()];
    let mut run = EventRun::started(prepared(2 * size, size, replicas, seed), (0..size).collect(), random, seed);
    run.record(order, format!("{order}: {size} nodes, {replicas} replicas"));
    run.plan_fault();
    if order == ORDERS[2] {
        (size..2 * size).for_each(|new| add(&mut run, new));
        until_admitted(&mut run);
        stop(&mut run, &Vec::from_iter(0..size));
    }
    for old in (0..size).filter(|_| order != ORDERS[2]) {
        if order == ORDERS[0] {
            add(&mut run, size + old);
            let pause = run.random.random_range(500..3_000);
            run.run_for(Duration::from_millis(pause));
            stop(&mut run, &[old]);
        } else {
            stop(&mut run, &[old]);
            add(&mut run, size + old);
            until_admitted(&mut run);
        }
    }
    run.end_fault();
    until_admitted(&mut run);
    // The last old node is still a member, and its restart is an ordinary one.
    let listed = run.cluster.view(size).expect("a new node runs").members;
    let returning = (0..size).filter(|old| listed.iter().any(|member| member.name == format!("n{}", old + 1)));
    returning.for_each(|old| add(&mut run, old));
    run.until_healthy();
    run.verify(seed, true)
}

fn add(run: &mut EventRun, node: usize) {
    run.members.insert(node);
    run.start(node);
}

/// Sends SIGTERM to these nodes at once, and waits until they have exited.
fn stop(run: &mut EventRun, nodes: &[usize]) {
    // A frozen process takes no signal.
    if nodes.iter().any(|node| run.is_fault_target(*node)) {
        run.end_fault();
    }
    for node in nodes {
        run.log_step("stop", *node);
        run.members.remove(node);
        run.cluster.terminate(*node, STOP_WAIT);
    }
    until(run, "the stop", |cluster| nodes.iter().all(|node| !cluster.is_running(*node)));
}

/// Waits until all running nodes are members with all their copies, and each of them can write every key.
fn until_admitted(run: &mut EventRun) {
    let members = run.all();
    let can_write = |cluster: &Cluster, node: usize| {
        let shared = cluster.shared(node).expect("a member runs");
        // A quorum of two replicas needs the stopped one.
        let has_quorum = shared.cluster.availability().level != Severity::Down || cluster.options().replicas == 2;
        shared.is_settled() && has_quorum && shared.cluster.availability().has_majority
    };
    until(run, "a quorum", |cluster| members.iter().all(|node| can_write(cluster, *node)));
}

fn until(run: &mut EventRun, what: &str, is_done: impl Fn(&Cluster) -> bool) {
    let deadline = run.cluster.now_us() + (STOP_WAIT / 2).as_micros() as u64;
    while !is_done(&run.cluster) {
        let views = || (0..run.cluster.size()).filter_map(|node| run.cluster.view(node)).collect::<Vec<_>>();
        assert!(run.cluster.now_us() < deadline, "waited in vain for {what} after {:?}: {:#?}", run.log, views());
        run.run_for(POLL);
    }
}
