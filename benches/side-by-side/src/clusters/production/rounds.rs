//! Times the calm phase of several clusters. They take short turns, so that other work on the machine affects all alike.

use std::io::{Error, Result};
use std::time::Duration;

use memring_launcher::clock::pause;

use super::load::Load;
use super::measure::{Run, failure_of};
use super::outcome::Turn;
use super::traffic::Connections;
use super::workload::{Step, Workload, part};
use crate::clusters::Setup;
use crate::clusters::cluster::Cluster;
use crate::speed::processes::{allowed_cores, confine_running, cpu_seconds, stay_on};
use crate::speed::{GENERATOR_CORE, SERVER_CORE};

/// A turn lasts this much longer than its requests, so that it includes the work that follows the replies.
const SETTLE_TIME: Duration = Duration::from_millis(10);

/// A turn at the fixed rate lasts a tenth of a second, unless that is too short for a median.
const PACED_TURNS_PER_SECOND: usize = 10;
const PACED_STEPS_MIN: usize = 7;

/// Gives each run its turns, with all servers on one core and the clients on another.
pub(super) fn run(runs: &mut [Run], workload: &Workload, rounds: usize) -> Result<()> {
    for run in runs.iter() {
        confine_running(&run.cluster.pids(), SERVER_CORE)?;
    }

    // The next workload warms up on all cores again.
    let cores = allowed_cores()?;
    stay_on(GENERATOR_CORE)?;
    let result = take_turns(runs, workload, rounds);
    stay_on(&cores)?;
    result
}

fn take_turns(runs: &mut [Run], workload: &Workload, rounds: usize) -> Result<()> {
    let setups: Vec<Setup> = runs.iter().map(|run| run.setup).collect();
    let connect = |run: &Run| Load::connect(&run.cluster, workload).map_err(failure_of(run.setup));
    let mut loads: Vec<Load> = runs.iter().map(connect).collect::<Result<_>>()?;

    // Accepting the connections is no part of the first turn.
    pause(SETTLE_TIME);

    for round in 0..rounds {
        let steps = part(&workload.calm, round, rounds);
        let (paced, unpaced) = steps.split_at(paced_steps(steps.len(), workload.rate));

        for index in turn_order(&setups, round) {
            let turn = saturate(&runs[index].cluster, &mut loads[index], unpaced).map_err(failure_of(setups[index]))?;
            runs[index].turns.push(turn);
        }

        for index in turn_order(&setups, round) {
            let answers = loads[index].send(paced, Some(workload.rate)).map_err(failure_of(setups[index]))?;
            runs[index].turns[round].latencies = answers.latencies;
        }
    }

    for (run, load) in runs.iter_mut().zip(&loads) {
        run.client.failed_reads += load.failed_reads();
        run.client.refused_writes += load.refused_writes();
    }
    Ok(())
}

/// Sends the steps as fast as they are answered, and returns what they have cost.
fn saturate(cluster: &Cluster, load: &mut Load, steps: &[Step]) -> Result<Turn> {
    if steps.is_empty() {
        return Err(Error::other("the workload has fewer requests than rounds"));
    }

    let (client_ports, internal_ports) = (cluster.client_ports(), cluster.internal_ports());
    let all_ports = [&client_ports[..], &internal_ports[..]].concat();
    let before = Connections::at(&all_ports)?;
    let cpu_seconds_before = cpu_seconds(&cluster.pids())?;

    let answers = load.send(steps, None)?;
    pause(SETTLE_TIME);

    let cpu_seconds = cpu_seconds(&cluster.pids())? - cpu_seconds_before;
    let after = Connections::at(&all_ports)?;
    Ok(Turn {
        requests: steps.len(),
        counts: answers.counts,
        seconds: answers.elapsed.as_secs_f64(),
        cpu_seconds,
        clients: after.traffic_since(&before, &client_ports)?,
        peers: after.traffic_since(&before, &internal_ports)?,
        latencies: Vec::new(),
    })
}

/// Returns how many of a round's steps are sent at the fixed rate.
fn paced_steps(steps: usize, rate: u32) -> usize {
    (rate as usize / PACED_TURNS_PER_SECOND).max(PACED_STEPS_MIN).min(steps / 4)
}

/// Returns the indexes of the setups. A build and its baseline swap places in every other round, because a turn
/// inherits caches and unfinished work from the one before.
fn turn_order(setups: &[Setup], round: usize) -> Vec<usize> {
    let mut order: Vec<usize> = (0..setups.len()).collect();
    if round % 2 == 1 {
        (1..setups.len()).filter(|index| setups[*index].is_baseline()).for_each(|index| order.swap(index - 1, index));
    }
    order
}

#[cfg(test)]
mod tests {
    use super::{Setup, paced_steps, turn_order};

    #[test]
    fn a_build_and_its_baseline_go_first_in_turn() {
        let setups = [Setup::Memcached, Setup::Cold, Setup::BaselineCold];
        assert_eq!([0, 1].map(|round| turn_order(&setups, round)), [[0, 1, 2], [0, 2, 1]]);
    }

    #[test]
    fn most_steps_of_a_round_are_sent_at_full_speed() {
        assert_eq!([paced_steps(1000, 500), paced_steps(1000, 20), paced_steps(12, 500)], [50, 7, 3]);
    }
}
