//! The `memring` command: runs a node or a local cluster, and queries, administers and benchmarks running nodes.
//!
//! This crate parses arguments and formats results. It must not know how a node works (`memring_daemon`).

#![warn(clippy::print_stderr)]

mod args;
mod commands;
mod items;
mod output;
mod remote;

use std::path::Path;
use std::process::ExitCode;

use clap::Command;
use memring_client::Direction;

use crate::output::outcome::{FAILED, USAGE, print_error};

const EXAMPLES: &str = "\
Examples:
  memring cluster --nodes 3                     run a local cluster
  memring serve --name n1 -m 1g                 run one node with 1 GB for items
  memring serve -l 0.0.0.0 --join host1,host2   run a node of a cluster, with the same command on each host
  memring memcached -m 1024 -I 2m               run a node in place of memcached, with the options of memcached
  memring status                                show the members of the cluster
  memring doctor                                check the cluster for configuration problems
  memring top                                   watch the load of each node
  memring ring greeting                         show the replicas of a key
  memring explain greeting                      show why a key is missing
  memring set greeting hello                    store a value
  memring get greeting                          print a value
  memring flush --over 10m                      flush the cluster over ten minutes
  memring drain --server host2                  remove a node from the cluster without losing items
  memring remove n3                             remove a member that is permanently down
  memring bench --rate 20k --duration 1m        measure latency at 20,000 requests per second
  memring certs create tls --cluster-name prod  create TLS certificates and a gossip key

Any memcached client works:
  printf 'set greeting 0 0 5\\r\\nhello\\r\\nget greeting\\r\\nquit\\r\\n' | nc 127.0.0.1 11211";

/// Runs the command that the arguments of this process name. A node reports that it was built from `commit`.
pub fn main(commit: Option<&'static str>) -> ExitCode {
    let code = run_command(commit);
    let Some(error) = output::write_error() else { return code };

    print_error(&format!("cannot write to standard output: {error}"));
    if code == ExitCode::SUCCESS { ExitCode::from(FAILED) } else { code }
}

fn run_command(commit: Option<&'static str>) -> ExitCode {
    let mut arguments = std::env::args_os();
    let program = arguments.next().unwrap_or_default();
    if Path::new(&program).file_name().is_some_and(|name| name == commands::memcached::NAME) {
        return commands::memcached::run(commands::memcached::NAME, arguments.collect(), commit);
    }
    if std::env::args_os().nth(1).is_some_and(|word| word == commands::memcached::NAME) {
        return commands::memcached::run("memring memcached", arguments.skip(1).collect(), commit);
    }
    let matches = match command().try_get_matches() {
        Ok(matches) => matches,
        Err(error) if error.use_stderr() => return report_usage_error(&error),
        // Help and version.
        Err(shown) => {
            output::record(shown.print());
            return ExitCode::SUCCESS;
        }
    };
    match matches.subcommand() {
        Some(("serve", matches)) => commands::serve::run(matches, commit),
        Some(("cluster", matches)) => commands::cluster::run(matches),
        Some(("status", matches)) => commands::status::run(matches),
        Some(("doctor", matches)) => commands::doctor::run(matches),
        Some(("flush", matches)) => commands::flush::run(matches),
        Some(("drain", matches)) => commands::drain::run(matches),
        Some(("remove", matches)) => commands::remove::run(matches),
        Some(("prestop", matches)) => commands::prestop::run(matches),
        Some(("get", matches)) => commands::get::run(matches),
        Some(("set", matches)) => commands::set::run(matches),
        Some(("delete", matches)) => commands::delete::run(matches),
        Some(("touch", matches)) => commands::touch::run(matches),
        Some(("incr", matches)) => commands::count::run(Direction::Increase, matches),
        Some(("decr", matches)) => commands::count::run(Direction::Decrease, matches),
        Some(("ping", matches)) => commands::ping::run(matches),
        Some(("stats", matches)) => commands::stats::run(matches),
        Some(("top", matches)) => commands::top::run(matches),
        Some(("bench", matches)) => commands::bench::run(matches),
        Some(("certs", matches)) => commands::certs::run(matches),
        Some(("ring", matches)) => commands::ring::run(matches),
        Some(("explain", matches)) => commands::explain::run(matches),
        Some(("keys", matches)) => commands::key_list::run(matches),
        Some(("export", matches)) => commands::export::run(matches),
        Some(("import", matches)) => commands::import::run(matches),
        Some(("mirror", matches)) => commands::mirror::run(matches),
        Some(("completions", matches)) => commands::completions::run(matches),
        Some(("manual", matches)) => commands::manual::run(matches),
        Some(("version", _)) => commands::version::run(),
        None => help(),
        _ => ExitCode::from(USAGE),
    }
}

fn command() -> Command {
    let memring = Command::new("memring")
        .version(env!("CARGO_PKG_VERSION"))
        .about("A distributed cache for any memcached client")
        .after_help(EXAMPLES)
        .subcommand(commands::serve::command())
        .subcommand(commands::memcached::command())
        .subcommand(commands::cluster::command())
        .subcommand(commands::status::command())
        .subcommand(commands::doctor::command())
        .subcommand(commands::flush::command())
        .subcommand(commands::drain::command())
        .subcommand(commands::remove::command())
        .subcommand(commands::prestop::command())
        .subcommand(commands::get::command())
        .subcommand(commands::set::command())
        .subcommand(commands::delete::command())
        .subcommand(commands::touch::command())
        .subcommand(commands::count::increase())
        .subcommand(commands::count::decrease())
        .subcommand(commands::ping::command())
        .subcommand(commands::stats::command())
        .subcommand(commands::top::command())
        .subcommand(commands::bench::command())
        .subcommand(commands::certs::command())
        .subcommand(commands::ring::command())
        .subcommand(commands::explain::command())
        .subcommand(commands::key_list::command())
        .subcommand(commands::export::command())
        .subcommand(commands::import::command())
        .subcommand(commands::mirror::command())
        .subcommand(commands::completions::command())
        .subcommand(commands::manual::command())
        .subcommand(commands::version::command());

    output::help::grouped(memring)
}

fn help() -> ExitCode {
    output::record(command().print_help());
    ExitCode::SUCCESS
}

/// Prints clap's multi-line usage error as a single line, and returns the usage exit code.
fn report_usage_error(error: &clap::Error) -> ExitCode {
    print_error(&format!("{} (see --help)", in_one_line(&error.to_string())));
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
