//! `memring doctor`: looks for common mistakes in the setup of a cluster, and names the remedy for each.
//!
//! This module collects the nodes' reports and prints the findings. The rules are in `memring_daemon::doctor`, which
//! the admin port uses too.

mod collect;

use std::io::IsTerminal;
use std::process::ExitCode;

use clap::{ArgMatches, Command};
use memring_daemon::doctor::{DoctorFinding, DoctorNote, findings, notes, warnings};

use crate::output::outcome::{self, FAILED, Failure};
use crate::output::{json, print, print_stderr};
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
             A warning says that replicas share a machine or a zone. It follows the findings, or goes to stderr with\n\
             --json, and does not change the exit code.\n\n\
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
        let (warnings, is_json) = (warnings(&visits), json::is_enabled(matches));
        print(&if is_json { as_json(&found) } else { with_warnings(&found, visits.len(), &warnings) });

        // Scripts compare standard output with that of a healthy cluster.
        notes(&visits).iter().for_each(|note| print_stderr(format_args!("{}", labelled("note", note, "\n  "))));
        if is_json {
            warnings.iter().for_each(|warning| print_stderr(format_args!("{}", labelled("warning", warning, "\n  "))));
        }
        Ok(if found.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(FAILED) })
    })
}

/// Formats a note with its remedy behind `separator`.
fn labelled(label: &str, DoctorNote { note, remedy }: &DoctorNote, separator: &str) -> String {
    let remedy = remedy.as_deref().map(|remedy| format!("{separator}{}", outcome::one_line(remedy)));
    format!("{label}: {}{}\n", outcome::one_line(note), remedy.unwrap_or_default())
}

/// Scripts get the findings as always, and one more line for a warning. People see no "nothing found" beside a warning.
fn with_warnings(found: &[DoctorFinding], nodes: usize, warnings: &[DoctorNote]) -> String {
    let is_for_people = std::io::stdout().is_terminal();
    let separator = if is_for_people { "\n  " } else { ". " };
    let warnings: String = warnings.iter().map(|warning| labelled("warning", warning, separator)).collect();

    if is_for_people && found.is_empty() && !warnings.is_empty() { warnings } else { as_text(found, nodes) + &warnings }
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
