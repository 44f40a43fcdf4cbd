//! `memring doctor`: looks for the mistakes that a colleague would ask about, and names the remedy of each.
//!
//! ```text
//! visit     what each node says, and which ports can be reached     findings  what is wrong with that
//! ```

mod findings;
mod split;
mod visit;

use std::collections::BTreeSet;
use std::process::ExitCode;

use clap::{ArgMatches, Command};
use serde_json::json;

use self::findings::Finding;
use self::visit::Visit;
use crate::outcome::{self, FAILED, Failure};
use crate::servers::{self, Servers};
use crate::{json, say};

/// Nodes that are asked beside those of `--server`.
const NODES_MAX: usize = 1000;

pub(crate) fn command() -> Command {
    Command::new("doctor")
        .about("Look for mistakes in the setup of a cluster")
        .args(servers::arguments())
        .arg(json::argument("Print one JSON array of objects with node, finding and remedy"))
        .after_help(
            "Asks all servers of --server, and all nodes that they know. Run it where clients run: ports are tried from here.\n\
             The exit code is 1 if there are findings.\n\n\
             Examples:\n  memring doctor\n  memring doctor --server memring-0:11211,memring-1:11211,memring-2:11211",
        )
}

pub(crate) fn run(matches: &ArgMatches) -> ExitCode {
    outcome::of(async {
        let servers = Servers::of(matches)?.with_cluster()?;
        let visits = visit_all(&servers).await;
        if visits.iter().all(|visit| visit.said.is_err()) {
            let why =
                visits.iter().filter_map(|visit| Some(format!("{}: {}", visit.server, visit.said.as_ref().err()?)));
            return Err(Failure::Failed(why.collect::<Vec<_>>().join("; ")));
        }
        let found = findings::of(&visits);
        say(&if json::is_wanted(matches) { as_json(&found) } else { as_text(&found, visits.len()) });
        Ok(if found.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(FAILED) })
    })
}

/// The servers that were named, then all nodes that those know.
async fn visit_all(servers: &Servers) -> Vec<Visit> {
    let mut visits = Vec::new();
    for server in servers.all() {
        visits.push(Visit::to(servers, server).await);
    }
    let known: BTreeSet<String> = visits.iter().filter_map(Visit::name).map(str::to_owned).collect();
    let members = visits.iter().flat_map(Visit::members);
    let others = members.filter(|member| !known.contains(&member.name)).filter_map(|member| member.client.clone());
    let others: BTreeSet<String> = others.filter(|client| !client.is_empty()).take(NODES_MAX).collect();
    for server in others {
        visits.push(Visit::to(servers, &server).await);
    }
    visits
}

fn as_json(found: &[Finding]) -> String {
    let each =
        found.iter().map(|Finding { node, what, remedy }| json!({"node": node, "finding": what, "remedy": remedy}));
    format!("{}\n", serde_json::Value::from_iter(each))
}

fn as_text(found: &[Finding], nodes: usize) -> String {
    if found.is_empty() {
        return format!("{nodes} {} asked, nothing found\n", if nodes == 1 { "node" } else { "nodes" });
    }
    let line = |Finding { node, what, remedy }: &Finding| {
        format!("{}\n  {}\n", outcome::one_line(&format!("{node}: {what}")), remedy)
    };
    found.iter().map(line).collect()
}
