//! The order of one connection's commands across keys. `SIM_SEEDS=n` chooses how many seeds run.

use memring_tests::sim::connection::Protocol;
use memring_tests::sim::connection_order::{COVERAGE, write_pairs};
use memring_tests::sim::pipelined::PipelinedClient;
use memring_tests::sim::seeds::{assert_coverage, env_number, run_seeds};
use memring_tests::sim::{Cluster, ClusterOptions};

/// The seeds of `make test`.
const SEEDS: u64 = 2;

#[test]
fn no_write_overtakes_a_quiet_write_or_a_fence() {
    let count = env_number("SIM_SEEDS").unwrap_or(SEEDS);
    let met = run_seeds("sim connection order", count, write_pairs);
    assert_coverage("sim connection order", &met, &COVERAGE, count >= SEEDS);
}

#[test]
fn a_run_of_one_quiet_command_starts_at_once() {
    for (protocol, template) in [
        (Protocol::Text, "set KEY 0 0 1 noreply\r\nx"),
        (Protocol::Text, "md KEY q"),
        (Protocol::Text, "mg KEY q v"),
        (Protocol::Binary, "add KEY 0 0 1 noreply\r\nx"),
    ] {
        let mut cluster = Cluster::started(ClusterOptions::default(), 1);
        let lines: Vec<_> = (0..100).map(|number| template.replace("KEY", &format!("key-{number}"))).collect();

        let client = PipelinedClient::send(&mut cluster, 0, protocol, &lines);
        assert_eq!((client.started(), client.responses()), (lines.len(), None), "{template}");
    }
}
