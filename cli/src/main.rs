//! The `memring` binary: runs a node or a local cluster, and queries, administers and benchmarks running nodes.
//!
//! This crate parses arguments and formats results. Must not know how a node works (`memring_server`).

mod bench;
mod certs;
mod cluster;
mod cluster_health;
mod completions;
mod count;
mod delete;
mod doctor;
mod drain;
mod explain;
mod export;
mod flush;
mod get;
mod http;
mod import;
mod items;
mod json;
mod key_list;
mod keys;
mod kubernetes;
mod level;
mod manual;
mod members;
mod memcached;
mod outcome;
mod ping;
mod pod_start;
mod prestop;
mod remove;
mod ring;
mod serve;
mod servers;
mod set;
mod stats;
mod status;
mod tls;
mod top;
mod touch;
mod ttl;
mod version;

use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use clap::Command;
use memring_client::Direction;

use crate::outcome::USAGE;

const EXAMPLES: &str = "\
Examples:
  memring cluster --nodes 3                     run a local cluster
  memring serve --name n1 -m 1g                 run one node with 1 GB for items
  memring serve -l 0.0.0.0 --join host1,host2   run a node of a cluster, with the same command on each host
  memring memcached -m 1024 -I 2m               run a node in place of memcached, with the options of memcached
  memring status                                show the members of the cluster
  memring doctor                                look for mistakes in the setup of the cluster
  memring top                                   watch the load of each node
  memring ring greeting                         show which nodes a key belongs on
  memring explain greeting                      show why a key is missing
  memring set greeting hello                    store a value
  memring get greeting                          print a value
  memring flush --over 10m                      empty the cluster in ten minutes
  memring drain --server host2                  remove a node from the cluster without losing items
  memring remove n3                             remove a member that is down for good
  memring bench --rate 20k --duration 1m        measure response times at 20,000 requests per second
  memring certs create tls --cluster-name prod  make TLS certificates and a gossip key

Any memcached client works:
  printf 'set greeting 0 0 5\\r\\nhello\\r\\nget greeting\\r\\nquit\\r\\n' | nc 127.0.0.1 11211";

fn main() -> ExitCode {
    let mut arguments = std::env::args_os();
    let program = arguments.next().unwrap_or_default();
    if Path::new(&program).file_name().is_some_and(|name| name == memcached::NAME) {
        return memcached::run(memcached::NAME, arguments.collect());
    }
    if std::env::args_os().nth(1).is_some_and(|word| word == memcached::NAME) {
        return memcached::run("memring memcached", arguments.skip(1).collect());
    }
    let matches = match command().try_get_matches() {
        Ok(matches) => matches,
        Err(error) if error.use_stderr() => return report_usage_error(&error),
        // Help and version.
        Err(shown) => shown.exit(),
    };
    match matches.subcommand() {
        Some(("serve", matches)) => serve::run(matches),
        Some(("cluster", matches)) => cluster::run(matches),
        Some(("status", matches)) => status::run(matches),
        Some(("doctor", matches)) => doctor::run(matches),
        Some(("flush", matches)) => flush::run(matches),
        Some(("drain", matches)) => drain::run(matches),
        Some(("remove", matches)) => remove::run(matches),
        Some(("prestop", matches)) => prestop::run(matches),
        Some(("get", matches)) => get::run(matches),
        Some(("set", matches)) => set::run(matches),
        Some(("delete", matches)) => delete::run(matches),
        Some(("touch", matches)) => touch::run(matches),
        Some(("incr", matches)) => count::run(Direction::Increase, matches),
        Some(("decr", matches)) => count::run(Direction::Decrease, matches),
        Some(("ping", matches)) => ping::run(matches),
        Some(("stats", matches)) => stats::run(matches),
        Some(("top", matches)) => top::run(matches),
        Some(("bench", matches)) => bench::run(matches),
        Some(("certs", matches)) => certs::run(matches),
        Some(("ring", matches)) => ring::run(matches),
        Some(("explain", matches)) => explain::run(matches),
        Some(("keys", matches)) => key_list::run(matches),
        Some(("export", matches)) => export::run(matches),
        Some(("import", matches)) => import::run(matches),
        Some(("completions", matches)) => completions::run(matches),
        Some(("manual", matches)) => manual::run(matches),
        Some(("version", _)) => version::run(),
        None => help(),
        _ => ExitCode::from(USAGE),
    }
}

fn command() -> Command {
    Command::new("memring")
        .version(env!("CARGO_PKG_VERSION"))
        .about("A distributed cache for any memcached client")
        .after_help(EXAMPLES)
        .subcommand(serve::command())
        .subcommand(memcached::command())
        .subcommand(cluster::command())
        .subcommand(status::command())
        .subcommand(doctor::command())
        .subcommand(flush::command())
        .subcommand(drain::command())
        .subcommand(remove::command())
        .subcommand(prestop::command())
        .subcommand(get::command())
        .subcommand(set::command())
        .subcommand(delete::command())
        .subcommand(touch::command())
        .subcommand(count::increase())
        .subcommand(count::decrease())
        .subcommand(ping::command())
        .subcommand(stats::command())
        .subcommand(top::command())
        .subcommand(bench::command())
        .subcommand(certs::command())
        .subcommand(ring::command())
        .subcommand(explain::command())
        .subcommand(key_list::command())
        .subcommand(export::command())
        .subcommand(import::command())
        .subcommand(completions::command())
        .subcommand(manual::command())
        .subcommand(version::command())
}

fn help() -> ExitCode {
    // The reader may have closed the pipe.
    let _ = command().print_help();
    ExitCode::SUCCESS
}

/// Writes to standard output. Errors are ignored, because the reader may close the pipe early
/// (`memring status | head -1`).
pub(crate) fn print(text: &str) {
    print_bytes(text.as_bytes());
}

/// Like `say`, for bytes that may not be UTF-8.
pub(crate) fn print_bytes(bytes: &[u8]) {
    let mut out = std::io::stdout();
    let _ = out.write_all(bytes).and_then(|()| out.flush());
}

/// Prints clap's multi-line usage error as a single line, and returns the usage exit code.
fn report_usage_error(error: &clap::Error) -> ExitCode {
    outcome::print_error(&format!("{} (see --help)", in_one_line(&error.to_string())));
    ExitCode::from(USAGE)
}

fn in_one_line(message: &str) -> String {
    let is_general = |line: &&str| !line.starts_with("Usage:") && !line.starts_with("For more information");
    let lines = message.lines().map(str::trim).take_while(is_general).filter(|line| !line.is_empty());
    lines.fold(String::new(), |joined, line| match line.strip_prefix("tip: ") {
        Some(tip) => format!("{joined}; {tip}"),
        None if joined.is_empty() => line.trim_start_matches("error: ").to_owned(),
        None => format!("{joined} {line}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_wrong_is_one_line_with_all_that_helps() {
        for (message, line) in [
            (&["get"][..], "the following required arguments were not provided: <KEY>..."),
            (&["set"], "the following required arguments were not provided: <KEY> <VALUE>"),
            (&["flsh"], "unrecognized subcommand 'flsh'; a similar subcommand exists: 'flush'"),
            (&["status", "--sever", "a"], "unexpected argument '--sever' found; a similar argument exists: '--server'"),
            (&["completions", "ksh88"], "invalid value 'ksh88' for '<SHELL>' [possible values: bash, zsh, fish]"),
            (&["cluster", "--nodes", "99"], "invalid value '99' for '--nodes <NUMBER>': 99 is not in 1..=64"),
        ] {
            let message = std::iter::once("memring").chain(message.iter().copied());
            let error = command().try_get_matches_from(message).expect_err("wrong");
            assert_eq!(in_one_line(&error.to_string()), line);
        }
    }

    #[test]
    fn every_command_s_help_has_examples() {
        let mut command = command();
        command.build();
        command.clone().debug_assert();
        assert!(command.get_subcommands().count() >= 12);
        for command in command.get_subcommands_mut().filter(|command| command.get_name() != "help") {
            let help = command.render_help().to_string();
            assert!(help.contains("Examples:\n"), "{}:\n{help}", command.get_name());
        }
    }
}
