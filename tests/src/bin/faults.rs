//! Runs real clusters through faults: `faults --binary PATH [--seed N] [--writes N] [--seconds N] [--older PATH --mixed
//! N] [--free-memory | --cold-replicas N] [SCENARIO…]`.
//!
//! The working set is several times the memory. With `--free-memory` or `--older` it fits, and then nothing may be
//! missing.
//!
//! With `--older` the first N of the three nodes (one by default) run another release; the scenario `upgrade` replaces
//! one by the other, and `witnesses` does so with saved witness records.
//!
//! `scripts/faults.sh` describes the scenarios. All but `calm`, `upgrade` and `witnesses` run by default. `locks`,
//! `levels`, `minority` and `partitions` need root, and run in a copy of this program that is started in a network
//! namespace. Exits with 1 if a guarantee was violated.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use memring_tests::check::evictable::Memory;
use memring_tests::real::disks;
use memring_tests::real::failover;
use memring_tests::real::kills;
use memring_tests::real::locks;
use memring_tests::real::mixed_levels;
use memring_tests::real::namespaces::{NamespaceGuard, NetNamespaces};
use memring_tests::real::outages;
use memring_tests::real::overload;
use memring_tests::real::own_writes;
use memring_tests::real::races;
use memring_tests::real::reconfiguration;
use memring_tests::real::restarts;
use memring_tests::real::saved_witnesses;
use memring_tests::real::scenarios::{self, FaultOptions};
use memring_tests::real::tls_migration;
use memring_tests::real::upgrade;

/// The scenarios in the order in which they run, and whether each needs network namespaces.
const SCENARIOS: [(&str, bool); 22] = [
    ("calm", false),
    ("weak", false),
    ("control", false),
    ("races", false),
    ("locks", true),
    ("levels", true),
    ("failover", false),
    ("own", false),
    ("kills", false),
    ("outages", false),
    ("restarts", false),
    ("replace", false),
    ("copies", false),
    ("disks", false),
    ("tls", false),
    ("overload", false),
    ("minority", true),
    ("partitions", true),
    ("removal", true),
    ("relay", false),
    ("upgrade", false),
    ("witnesses", false),
];

/// The scenarios that run if none is named.
const BY_DEFAULT: std::ops::Range<usize> = 1..19;

struct FaultArgs {
    options: FaultOptions,
    scenarios: Vec<String>,
    /// The id of the process that created the namespaces in which this one runs.
    inside: Option<u32>,
}

fn main() -> ExitCode {
    let outcome = arguments().and_then(|arguments| run(&arguments));
    match outcome {
        Ok(0) => ExitCode::SUCCESS,
        Ok(_) => ExitCode::FAILURE,
        Err(why) => {
            eprintln!("faults: {why}");
            ExitCode::from(2)
        }
    }
}

fn arguments() -> Result<FaultArgs, String> {
    let mut args = std::env::args().skip(1);
    let logs = std::env::temp_dir().join(format!("memring-faults-{}", std::process::id()));
    let options = FaultOptions {
        binary: String::new(),
        older: None,
        seed: 1,
        writes: 100_000,
        fault: Duration::from_secs(5),
        memory: Memory::Full,
        cold_replicas: None,
        logs,
    };
    let mut parsed = FaultArgs { options, scenarios: Vec::new(), inside: None };
    while let Some(arg) = args.next() {
        let mut value = || args.next().ok_or_else(|| format!("{arg} needs a value"));
        let number = |text: String| text.parse::<u64>().map_err(|_| format!("{arg}: {text} is not a number"));
        match arg.as_str() {
            "--binary" => parsed.options.binary = value()?,
            // Earlier releases do not give the guarantees about evicted keys.
            "--older" => (parsed.options.older, parsed.options.memory) = (Some((value()?, 1)), Memory::Free),
            "--free-memory" => parsed.options.memory = Memory::Free,
            "--cold-replicas" => parsed.options.cold_replicas = Some(number(value()?)?),
            "--mixed" => match &mut parsed.options.older {
                Some((_, count)) => *count = number(value()?)? as usize,
                None => return Err("--mixed needs --older PATH before it".to_owned()),
            },
            "--logs" => parsed.options.logs = PathBuf::from(value()?),
            "--seed" => parsed.options.seed = number(value()?)?,
            "--writes" => parsed.options.writes = number(value()?)?,
            "--seconds" => parsed.options.fault = Duration::from_secs(number(value()?)?),
            "--inside" => parsed.inside = Some(number(value()?)? as u32),
            scenario if SCENARIOS.iter().any(|(name, _)| *name == scenario) => parsed.scenarios.push(arg),
            _ => {
                let known = SCENARIOS.map(|(name, _)| name).join(", ");
                return Err(format!("{arg} is not a scenario: {known}"));
            }
        }
    }
    if parsed.options.binary.is_empty() {
        return Err("--binary PATH names the program memring".to_owned());
    }
    if parsed.options.cold_replicas.is_some() && parsed.options.memory == Memory::Free {
        return Err("--cold-replicas needs full memory".to_owned());
    }
    if parsed.scenarios.is_empty() {
        parsed.scenarios = SCENARIOS[BY_DEFAULT].iter().map(|(name, _)| (*name).to_owned()).collect();
    }
    Ok(parsed)
}

/// Runs the scenarios and returns how many failed.
fn run(arguments: &FaultArgs) -> Result<usize, String> {
    let FaultArgs { options, scenarios, inside } = arguments;
    if inside.is_none() {
        println!("faults: seed {}, logs in {}", options.seed, options.logs.display());
    }
    let mut failed = 0;
    for (scenario, needs_namespaces) in
        SCENARIOS.iter().filter(|(scenario, _)| scenarios.iter().any(|name| name == scenario))
    {
        let outcome = match (needs_namespaces, inside) {
            (false, _) => run_scenario(scenario, options, None),
            (true, Some(owner_pid)) => run_scenario(scenario, options, Some(&NetNamespaces::of_process(*owner_pid))),
            (true, None) => run_in_namespaces(scenario, options),
        };
        if let Err(why) = outcome {
            println!("{scenario}: FAILED: {why}");
            failed += 1;
        }
    }
    if inside.is_none() && failed == 0 {
        // The logs are needed only after a failure.
        let _ = std::fs::remove_dir_all(&options.logs);
        println!("faults: every promise held");
    }
    Ok(failed)
}

fn run_scenario(scenario: &str, options: &FaultOptions, namespaces: Option<&NetNamespaces>) -> Result<(), String> {
    match (scenario, namespaces) {
        ("calm", _) => scenarios::no_faults(options),
        ("weak", _) => scenarios::level_one(options),
        ("control", _) => races::control(options),
        ("races", _) => races::races(options),
        ("locks", Some(namespaces)) => locks::locks(options, namespaces),
        ("levels", Some(namespaces)) => mixed_levels::mixed_levels(options, namespaces),
        ("failover", _) => failover::failover(options),
        ("own", _) => own_writes::own_writes(options),
        ("kills", _) => kills::kills(options),
        ("outages", _) => outages::outages(options),
        ("removal", Some(namespaces)) => outages::removal(options, namespaces),
        ("overload", _) => overload::overload(options),
        ("upgrade", _) => upgrade::upgrade(options),
        ("witnesses", _) => saved_witnesses::upgrade_and_roll_back(options),
        ("disks", _) => disks::disks(options),
        ("restarts", _) => restarts::restarts(options),
        ("replace", _) => reconfiguration::replace(options),
        ("copies", _) => reconfiguration::copies(options),
        ("tls", _) => tls_migration::migrate(options),
        ("relay", _) => scenarios::relayed(options),
        ("minority", Some(namespaces)) => scenarios::minority(options, namespaces),
        (_, Some(namespaces)) => scenarios::partitions(options, namespaces),
        _ => Err("needs namespaces".to_owned()),
    }
}

/// Runs a scenario in a copy of this program, so that all its threads and children are in the hub namespace.
fn run_in_namespaces(scenario: &str, options: &FaultOptions) -> Result<(), String> {
    let namespaces = NamespaceGuard::create().map_err(|why| format!("needs root, iproute2 and nftables ({why})"))?;
    let current_exe = std::env::current_exe().map_err(|error| error.to_string())?;
    // Catch SIGINT so that an interrupted run still removes its namespaces. The copy receives the signal too.
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| error.to_string())?;
    let _entered = runtime.enter();
    let _interrupt = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::interrupt());
    let mut command = namespaces.in_hub();
    command.arg(current_exe).args(["--binary", &options.binary, "--inside", &std::process::id().to_string(), scenario]);
    command.args(["--logs", &options.logs.to_string_lossy(), "--seed", &options.seed.to_string()]);
    command.args(["--seconds", &options.fault.as_secs().to_string()]);
    if options.memory == Memory::Free {
        command.arg("--free-memory");
    }
    if let Some(copies) = options.cold_replicas {
        command.args(["--cold-replicas", &copies.to_string()]);
    }
    if let Some((older, count)) = &options.older {
        command.args(["--older", older, "--mixed", &count.to_string()]);
    }
    let status = command.status().map_err(|error| format!("ip netns exec: {error}"))?;
    if status.success() { Ok(()) } else { Err(format!("exited with {status}")) }
}
