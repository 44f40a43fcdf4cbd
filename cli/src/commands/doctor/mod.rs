//! `memring doctor`: looks for common mistakes in the setup of a cluster, and names the remedy for each.
//!
//! This module collects the nodes' reports and prints the findings. The rules are in `memring_daemon::doctor`, which
//! the admin port uses too.

mod collect;

use std::process::ExitCode;

use clap::{ArgMatches, Command};
use memring_daemon::doctor::{DoctorFinding, DoctorNote, findings, notes};

use crate::output::outcome::{self, FAILED, Failure};
use crate::output::{json, print};
use crate::remote::servers::{self, Servers};

pub(crate) fn command() -> Command {
    Command::new("doctor")
        .about("Check a cluster for configuration problems")
        .args(servers::arguments())
        .arg(json::argument("Print one JSON array of objects with node, finding and remedy"))
        .after_help(
            "The command queries all servers in --server and all nodes that they know. Run it where your clients\n\
             run, because it tests the ports from this host. The exit code is 1 if there are findings.\n\n\
             It checks members, the quorum, ports, names, clocks, limits, disks, versions and the cache size, and\n\
             suggests a remedy for each finding. Rejections and disk errors are reported for five minutes.\n\n\
             Notes describe the impact of losing a machine or a zone, and why a node has lost saved items. They\n\
             also list namespaces that match no key, and nodes whose adaptive eviction has switched to LRU. Notes\n\
             do not count as findings, and go to stderr.\n\n\
             Examples:\n  memring doctor\n  memring doctor --server memring-0:11211,memring-1:11211,memring-2:11211",
        )
}

pub(crate) fn run(matches: &ArgMatches) -> ExitCode {
    outcome::block_on(async {
        let servers = Servers::from_args(matches)?.with_cluster()?;
        let visits = collect::all(&servers).await;
        if visits.iter().all(|visit| visit.report.is_err() && !visit.is_at_connection_limit()) {
            let why =
                visits.iter().filter_map(|visit| Some(format!("{}: {}", visit.server, visit.report.as_ref().err()?)));
            return Err(Failure::Failed(why.collect::<Vec<_>>().join("; ")));
        }
        let found = findings(&visits);
        print(&if json::is_enabled(matches) { as_json(&found) } else { as_text(&found, visits.len()) });
        // Scripts compare standard output with that of a healthy cluster.
        notes(&visits).iter().for_each(print_note);
        Ok(if found.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(FAILED) })
    })
}

fn print_note(DoctorNote { note, remedy }: &DoctorNote) {
    eprintln!("note: {}", outcome::one_line(note));
    if let Some(remedy) = remedy {
        eprintln!("  {}", outcome::one_line(remedy));
    }
}

fn as_json(found: &[DoctorFinding]) -> String {
    json::line(serde_json::json!(found))
}

fn as_text(found: &[DoctorFinding], nodes: usize) -> String {
    if found.is_empty() {
        return format!("{nodes} {} checked, nothing found\n", if nodes == 1 { "node" } else { "nodes" });
    }
    let lines = |DoctorFinding { finding, remedy, .. }: &DoctorFinding| {
        format!("{}\n  {}\n", outcome::one_line(finding), outcome::one_line(&remedy.to_string()))
    };
    found.iter().map(lines).collect()
}
