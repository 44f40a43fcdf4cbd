//! A rolling upgrade under load: nodes of one release are replaced one by one by nodes of another, and back.

use std::process::Command;
use std::time::Duration;

use memring_launcher::clock::{now_us, seconds_since};

use super::cluster::{NODES, Networking};
use super::context::UnmetReply;
use super::copies::create_counters;
use super::monitor::Monitor;
use super::scenarios::{FaultOptions, print_speed, verify, with_clients};

/// The write rate, limited so that the history can be searched.
const WRITES_PER_S: u64 = 10_000;

/// How long the cluster works with each mixture of releases.
const MIXED_FOR: Duration = Duration::from_secs(2);

/// Upgrades in both orders of nodes, then downgrades, so that every pair of neighbours mixes releases both ways.
pub fn upgrade(options: &FaultOptions) -> Result<(), String> {
    let Some((older, _)) = &options.older else { return Err("--older PATH names the release before".to_owned()) };
    let first_to_last: Vec<usize> = (0..NODES).collect();
    let last_to_first: Vec<usize> = (0..NODES).rev().collect();
    for (name, from, to, order) in [
        ("upgrade", older, &options.binary, &first_to_last),
        ("upgrade, last first", older, &options.binary, &last_to_first),
        ("way back", &options.binary, older, &first_to_last),
    ] {
        println!("{name}: from {} to {}", version(from)?, version(to)?);
        replace(options, name, (from, to), order)?;
    }
    Ok(())
}

fn replace(options: &FaultOptions, name: &str, (from, to): (&str, &str), order: &[usize]) -> Result<(), String> {
    let all_from = FaultOptions { binary: from.to_owned(), older: None, ..options.clone() };
    let mut cluster = all_from.cluster(name, Networking::Loopback, UnmetReply::Miss)?;
    let ctx = options.context(&cluster, UnmetReply::Miss).paced(WRITES_PER_S);
    create_counters(ctx.clients[0])?;
    let (mut monitor, begin_us) = (Monitor::new(&cluster), now_us());
    let (histories, ()) = with_clients(&ctx, || {
        for node in order {
            monitor.watch(&cluster, MIXED_FOR);
            monitor.sample_before_exit(&cluster, *node);
            cluster.nodes[*node].stop()?;
            cluster.nodes[*node].set_program(to).start()?;
            cluster.wait_healthy()?;
        }
        monitor.watch(&cluster, MIXED_FOR);
        Ok(())
    })?;
    print_speed(name, &ctx, seconds_since(begin_us));
    verify(name, &mut cluster, &ctx, histories, monitor)
}

fn version(program: &str) -> Result<String, String> {
    let describe = |error: std::io::Error| format!("{program}: {error}");
    let output = Command::new(program).arg("--version").output().map_err(describe)?;
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
