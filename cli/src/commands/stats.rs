//! `memring stats`: prints a node's statistics (docs/reference/statistics.md).

use std::process::ExitCode;

use clap::{Arg, ArgMatches, Command};
use memring_client::Error;
use serde_json::{Map, Value};

use crate::args::keys;
use crate::output::outcome::{self, Failure};
use crate::output::{json, print};
use crate::remote::servers::{self, Servers};

/// The arguments that `stats` accepts.
const GROUPS: &str = "cluster, settings, namespaces, latency, hotkeys, slow, conns, tls, items, slabs, sizes, extstore, \
                      usage, estimate, explain KEY, cachedump CLASS LIMIT, detail on|off|dump, reset";

pub(crate) fn command() -> Command {
    Command::new("stats")
        .about("Show the statistics of a node")
        .arg(
            Arg::new("of")
                .value_name("GROUP")
                .num_args(0..)
                .help(format!("Group of statistics: {GROUPS} [general statistics]")),
        )
        .args(servers::arguments())
        .arg(json::argument("Print one JSON object with names and values"))
        .after_help(
            "The command takes the same arguments as memcached's stats command, including reset.\n\
             docs/reference/statistics.md explains each statistic.\n\n\
             Examples:\n  memring stats\n  memring stats cluster --json\n  memring stats settings --server memring-0:11211",
        )
}

pub(crate) fn run(matches: &ArgMatches) -> ExitCode {
    outcome::block_on(stats(matches))
}

async fn stats(matches: &ArgMatches) -> Result<ExitCode, Failure> {
    let words: Vec<&str> = matches.get_many::<String>("of").into_iter().flatten().map(String::as_str).collect();
    let (of, wants_json) = (words.join(" "), json::is_enabled(matches));
    let text = match of.split_whitespace().collect::<Vec<_>>()[..] {
        ["cachedump"] | ["cachedump", _] => {
            let usage = "expected cachedump CLASS LIMIT, with a class of `stats items` and a limit of 0 for all; \
                         `memring keys` lists the keys of all classes and nodes";
            return Err(Failure::Usage(usage.to_owned()));
        }
        ["cachedump", ..] | ["detail", "dump", ..] => dump(matches, &of, wants_json).await?,
        _ if wants_json => as_json(&group(matches, &of).await?),
        _ => table(&group(matches, &of).await?),
    };
    print(&text);
    Ok(ExitCode::SUCCESS)
}

async fn group(matches: &ArgMatches, name: &str) -> Result<Vec<(String, String)>, Failure> {
    let stats = servers::request_any(matches, async |connection| match connection.stats(name).await {
        Err(Error::Refused(words)) if words == "ERROR" && !name.is_empty() => Ok(None),
        answer => answer.map(Some),
    });
    stats.await?.ok_or_else(|| Failure::Failed(format!("the server has no group \"{name}\"; memring has {GROUPS}")))
}

/// Fetches and formats a dump, whose lines have the form `ITEM key …` or `PREFIX prefix …`.
async fn dump(matches: &ArgMatches, arguments: &str, wants_json: bool) -> Result<String, Failure> {
    let servers = Servers::from_args(matches)?;
    let request = async |server: &str| {
        servers.connect(server).await?.stats_lines(arguments).await.map_err(servers::describe_error)
    };
    let lines: Vec<String> = servers.try_each(request).await?.iter().map(|line| keys::escaped(line)).collect();
    if !wants_json {
        return Ok(lines.into_iter().map(|line| line + "\n").collect());
    }
    let pairs = lines.iter().filter_map(|line| line.split_once(' ')?.1.split_once(' '));
    Ok(as_json(&pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect::<Vec<_>>()))
}

fn as_json(stats: &[(String, String)]) -> String {
    let object: Map<String, Value> =
        stats.iter().map(|(name, value)| (name.clone(), json::number_or_string(value))).collect();
    json::line(Value::Object(object))
}

/// Formats statistics in the server's order, which keeps related ones together.
fn table(stats: &[(String, String)]) -> String {
    let width = stats.iter().map(|(name, _)| name.chars().count()).max().unwrap_or(0);
    stats.iter().map(|(name, value)| format!("{name:width$}  {value}").trim_end().to_owned() + "\n").collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statistics_are_a_table_or_an_object() {
        let stats: Vec<(String, String)> =
            [("pid", "17"), ("version", "1.6.45"), ("rusage_user", "0.250000"), ("zone", "")]
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .to_vec();
        assert_eq!(table(&stats), "pid          17\nversion      1.6.45\nrusage_user  0.250000\nzone\n");
        assert_eq!(as_json(&stats), "{\"pid\":17,\"rusage_user\":0.25,\"version\":\"1.6.45\",\"zone\":\"\"}\n");
        assert_eq!((table(&[]), as_json(&[])), (String::new(), "{}\n".to_owned()));
    }
}
