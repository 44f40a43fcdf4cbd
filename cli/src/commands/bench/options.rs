//! The options of `memring bench`, and their validation.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use memring_daemon::config;

use super::keys::{Distribution, KEYS_MAX};
use super::plot;
use super::values::ValueSizes;
use crate::output::json;
use crate::output::outcome::Failure;
use crate::remote::servers;
use crate::remote::servers::Servers;

const DURATION_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// The maximum numbers of connections and threads.
const CONNECTIONS_MAX: u64 = 10_000;
const THREADS_MAX: u64 = 64;

/// The deepest pipeline: the limit of requests in flight on one connection.
const PIPELINE_MAX: u64 = super::connection::IN_FLIGHT_MAX as u64;

const KEYS_PER_GET_MAX: u64 = 1000;

/// The highest rate. Requests are scheduled in nanoseconds, and their times must differ.
const RATE_MAX: u64 = 100_000_000;

/// The longest key prefix, which keeps keys within 250 bytes.
const PREFIX_BYTES_MAX: usize = 200;

/// Exponents of Zipf's law.
const EXPONENT_MIN: f64 = 0.01;
const EXPONENT_MAX: f64 = 10.0;
const EXPONENT_DEFAULT: f64 = 0.99;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum LoopMode {
    /// Each reply triggers the next request.
    Closed {
        /// The number of requests in flight on each connection.
        pipeline: usize,
    },
    /// Requests are sent at a fixed rate, regardless of replies.
    Open {
        /// Requests per second, over all threads.
        rate: u64,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RunLength {
    For(Duration),
    Operations(u64),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum CsvTarget {
    /// To standard output, instead of the tables.
    Stdout,
    File(PathBuf),
}

#[derive(Clone, PartialEq, Debug)]
pub(super) struct BenchPlan {
    pub(super) servers: Servers,
    pub(super) keys: u64,
    pub(super) prefix: String,
    pub(super) distribution: Distribution,
    pub(super) sizes: ValueSizes,
    pub(super) gets: u32,
    pub(super) sets: u32,
    pub(super) keys_per_get: u16,
    pub(super) ttl_s: u32,
    pub(super) is_binary: bool,
    pub(super) connections: usize,
    pub(super) threads: usize,
    pub(super) requests: LoopMode,
    pub(super) length: RunLength,
    pub(super) warm_up: Duration,
    pub(super) fill: bool,
    pub(super) timeout: Duration,
    pub(super) seed: u64,
    pub(super) as_json: bool,
    pub(super) plots: Vec<PathBuf>,
    pub(super) csv: Option<CsvTarget>,
}

pub(super) fn command() -> Command {
    let value = |name: &'static str, shown: &'static str, default: &'static str, help: &'static str| {
        let argument = Arg::new(name).long(name).value_name(shown).help(help);
        if default.is_empty() { argument } else { argument.default_value(default) }
    };
    Command::new("bench")
        .about("Measure the throughput and latency of servers")
        .args(servers::arguments())
        .mut_arg("server", |server| server.help("Client ports of the servers; the connections are spread evenly"))
        .arg(value("keys", "NUMBER", "100k", "Number of keys"))
        .arg(value("prefix", "TEXT", "bench:", "Prefix of all keys, followed by a ten-digit number"))
        .arg(value("distribution", "HOW", "zipf", "Distribution of the keys: uniform, zipf or zipf:EXPONENT (0.99)"))
        .arg(value("value-size", "SIZE", "100", "Value size in bytes: SIZE, a range FROM..TO, or a list SIZE:WEIGHT,…"))
        .arg(value("ratio", "GETS:SETS", "9:1", "Ratio of gets to sets"))
        .arg(value("multi-get", "NUMBER", "1", "Number of keys in each get"))
        .arg(value("ttl", "TIME", "", "Time until values expire, such as 90, 5m or 1d; at most 30d [never]"))
        .arg(value("protocol", "NAME", "ascii", "Protocol of the requests: ascii or binary"))
        .arg(value("connections", "NUMBER", "16", "Total number of connections across all threads and servers"))
        .arg(value("threads", "NUMBER", "1", "Number of threads"))
        .arg(value("pipeline", "NUMBER", "1", "Closed loop: requests in flight on each connection"))
        .arg(value("rate", "NUMBER", "", "Open loop: requests per second, regardless of responses [closed loop]"))
        .arg(
            value("duration", "TIME", "10s", "Length of the measurement, after the warm-up")
                .conflicts_with("operations"),
        )
        .arg(value("operations", "NUMBER", "", "Number of requests after the warm-up, instead of --duration"))
        .arg(value("warm-up", "TIME", "1s", "Time before the measurement starts"))
        .arg(Arg::new("fill").long("fill").action(ArgAction::SetTrue).help("Preload every key once on every server"))
        .arg(value("timeout", "TIME", "5s", "Request timeout, after which the connection is replaced"))
        .arg(value("seed", "NUMBER", "1", "Random seed; the same seed sends the same requests on each connection"))
        .arg(json::argument("Print one JSON object at the end: parameters, counts, latencies and a per-second series"))
        .arg(plot::argument())
        .arg(
            Arg::new("csv")
                .long("csv")
                .value_name("FILE")
                .value_parser(value_parser!(PathBuf))
                .help("Write one row per second to this .csv file; - prints the rows instead of the tables"),
        )
        .subcommand(plot::command())
        .args_conflicts_with_subcommands(true)
        .after_help(EXAMPLES)
}

const EXAMPLES: &str = "\
In a closed loop (the default), each connection sends its next request after a response, so a slow server also lowers
the load. In an open loop (--rate), requests are scheduled at equal intervals and sent regardless of responses. The
report shows latency measured both from the scheduled time and from the actual send time. The former includes the
delay that a server pause causes for all waiting requests (coordinated omission).

Errors are counted by type and excluded from the latencies. Ctrl-C stops the load, prints the results so far and
writes the output files. TLS handshakes complete before the measurement starts. With --protocol binary,
authentication uses SASL.

Examples:
  memring bench --fill                                        16 connections, closed loop
  memring bench --rate 20k --duration 1m --json > run.json    20,000 requests per second for one minute
  memring bench --pipeline 32 --threads 2 --connections 64    maximum throughput of a server
  memring bench --ratio 1:0 --multi-get 100 --value-size 4k --distribution uniform
  memring bench --server memcached-0:11211,memcached-1:11211 --value-size 100:70,1k:20,10k:10
  memring bench --rate 20k --plot run.svg --csv run.csv       plot the latencies, and write one row per second
  memring bench plot before.json after.json --plot both.svg   plot two saved --json results side by side";

impl BenchPlan {
    /// Parses and validates the flags. An error names the flag and its value.
    pub(super) fn from_arguments(matches: &ArgMatches) -> Result<Self, String> {
        let flags = FlagParser(matches);
        let (gets, sets) = flags.read("ratio", ratio)?;
        let connections = flags.read("connections", |text| count(text, 1, CONNECTIONS_MAX))? as usize;
        let threads = flags.read("threads", |text| count(text, 1, THREADS_MAX))? as usize;
        let plan = Self {
            keys: flags.read("keys", |text| count(text, 1, KEYS_MAX))?,
            prefix: flags.read("prefix", prefix)?,
            distribution: flags.read("distribution", distribution)?,
            sizes: flags.read("value-size", ValueSizes::parse)?,
            gets,
            sets,
            keys_per_get: flags.read("multi-get", |text| count(text, 1, KEYS_PER_GET_MAX))? as u16,
            ttl_s: flags.given("ttl", ttl)?.unwrap_or(0),
            is_binary: flags.read("protocol", protocol)?,
            requests: requests(&flags)?,
            length: length(&flags)?,
            warm_up: flags.read("warm-up", time)?,
            fill: matches.get_flag("fill"),
            timeout: flags.read("timeout", time)?,
            seed: flags.read("seed", |text| count(text, 0, u64::MAX))?,
            as_json: json::is_enabled(matches),
            plots: plot::paths(matches)?,
            csv: csv(matches)?,
            servers: Servers::from_args(matches).map_err(Failure::into_message)?,
            connections,
            threads,
        };
        plan.check()
    }

    fn check(self) -> Result<Self, String> {
        if let Some(path) = self.servers.all().iter().find(|server| server.contains('/')) {
            return Err(format!("--server {path}: bench supports client ports only"));
        }
        let servers = self.servers.all().len();
        if self.connections < servers || self.connections < self.threads {
            let (connections, threads) = (self.connections, self.threads);
            return Err(format!(
                "--connections {connections}: fewer than {}",
                if connections < servers { format!("{servers} servers") } else { format!("--threads {threads}") }
            ));
        }
        if self.timeout.is_zero() {
            return Err("--timeout 0s: expected more than 0s".to_owned());
        }
        Ok(self)
    }
}

struct FlagParser<'a>(&'a ArgMatches);

impl FlagParser<'_> {
    fn text(&self, name: &str) -> &str {
        self.0.get_one::<String>(name).map_or("", String::as_str)
    }

    fn is_given(&self, name: &str) -> bool {
        self.0.value_source(name) == Some(clap::parser::ValueSource::CommandLine)
    }

    fn read<T>(&self, name: &str, parse: impl FnOnce(&str) -> Result<T, String>) -> Result<T, String> {
        let text = self.text(name);
        parse(text).map_err(|why| format!("--{name} {text}: {why}"))
    }

    fn given<T>(&self, name: &str, parse: impl FnOnce(&str) -> Result<T, String>) -> Result<Option<T>, String> {
        if self.is_given(name) { self.read(name, parse).map(Some) } else { Ok(None) }
    }
}

fn csv(matches: &ArgMatches) -> Result<Option<CsvTarget>, String> {
    let Some(path) = matches.get_one::<PathBuf>("csv") else { return Ok(None) };
    if path == Path::new("-") {
        let also = "--csv -: not possible with --json, which also prints to standard output";
        return if json::is_enabled(matches) { Err(also.to_owned()) } else { Ok(Some(CsvTarget::Stdout)) };
    }
    if path.extension().is_none_or(|extension| !extension.eq_ignore_ascii_case("csv")) {
        return Err(format!("--csv {}: expected a name that ends in .csv, or -", path.display()));
    }
    Ok(Some(CsvTarget::File(path.clone())))
}

fn requests(flags: &FlagParser<'_>) -> Result<LoopMode, String> {
    let pipeline = flags.read("pipeline", |text| count(text, 1, PIPELINE_MAX))? as usize;
    match flags.given("rate", |text| count(text, 1, RATE_MAX))? {
        Some(_) if flags.is_given("pipeline") => {
            Err(format!("--pipeline {pipeline}: not possible with --rate, which does not wait for answers"))
        }
        Some(rate) => Ok(LoopMode::Open { rate }),
        None => Ok(LoopMode::Closed { pipeline }),
    }
}

fn length(flags: &FlagParser<'_>) -> Result<RunLength, String> {
    if let Some(operations) = flags.given("operations", |text| count(text, 1, u64::MAX))? {
        return Ok(RunLength::Operations(operations));
    }
    let length = flags.read("duration", time)?;
    if length.is_zero() { Err("--duration 0s: expected more than 0s".to_owned()) } else { Ok(RunLength::For(length)) }
}

/// Parses an integer in `min..=max`, with an optional suffix k, m or g for 10^3, 10^6 or 10^9.
fn count(text: &str, min: u64, max: u64) -> Result<u64, String> {
    let (digits, unit) = match text.as_bytes().last() {
        Some(b'k' | b'K') => (&text[..text.len() - 1], 1000),
        Some(b'm' | b'M') => (&text[..text.len() - 1], 1_000_000),
        Some(b'g' | b'G') => (&text[..text.len() - 1], 1_000_000_000),
        _ => (text, 1),
    };
    let number = digits.parse::<u64>().ok().and_then(|number| number.checked_mul(unit));
    number.filter(|number| (min..=max).contains(number)).ok_or_else(|| match max {
        u64::MAX => format!("expected a whole number, {min} or more"),
        _ => format!("expected a whole number from {min} to {max}"),
    })
}

fn time(text: &str) -> Result<Duration, String> {
    let time = config::duration(text)?;
    if time <= DURATION_MAX { Ok(time) } else { Err("the maximum is 24h".to_owned()) }
}

fn ttl(text: &str) -> Result<u32, String> {
    let time = config::duration(text)?;
    let seconds = u32::try_from(time.as_secs()).ok().filter(|seconds| (1..=30 * 24 * 60 * 60).contains(seconds));
    seconds.filter(|_| time.subsec_nanos() == 0).ok_or_else(|| "expected whole seconds, from 1s to 720h".to_owned())
}

fn protocol(text: &str) -> Result<bool, String> {
    match text {
        "ascii" => Ok(false),
        "binary" => Ok(true),
        _ => Err("expected ascii or binary".to_owned()),
    }
}

fn ratio(text: &str) -> Result<(u32, u32), String> {
    let parts = text.split_once(':').and_then(|(gets, sets)| Some((gets.parse().ok()?, sets.parse().ok()?)));
    parts.filter(|parts| *parts != (0, 0)).ok_or_else(|| "expected GETS:SETS, such as 9:1 or 1:0".to_owned())
}

fn prefix(text: &str) -> Result<String, String> {
    let is_legal = text.len() <= PREFIX_BYTES_MAX && text.bytes().all(|byte| byte > b' ' && byte != 0x7f);
    if is_legal { Ok(text.to_owned()) } else { Err(format!("expected up to {PREFIX_BYTES_MAX} bytes without spaces")) }
}

fn distribution(text: &str) -> Result<Distribution, String> {
    let exponent = match text.split_once(':') {
        None if text == "uniform" => return Ok(Distribution::Uniform),
        None if text == "zipf" => Some(EXPONENT_DEFAULT),
        Some(("zipf", exponent)) => exponent.parse().ok(),
        _ => return Err("expected uniform, zipf or zipf:EXPONENT".to_owned()),
    };
    exponent
        .filter(|exponent| (EXPONENT_MIN..=EXPONENT_MAX).contains(exponent))
        .map(|exponent| Distribution::Zipf { exponent })
        .ok_or_else(|| format!("expected an exponent from {EXPONENT_MIN} to {EXPONENT_MAX}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(message: &str) -> Result<BenchPlan, String> {
        let message = std::iter::once("bench").chain(message.split_whitespace());
        BenchPlan::from_arguments(&command().try_get_matches_from(message).map_err(|error| error.to_string())?)
    }

    #[test]
    fn nothing_said_is_a_load_of_its_own() {
        let plan = plan("").expect("a plan");
        assert_eq!((plan.keys, plan.gets, plan.sets, plan.keys_per_get), (100_000, 9, 1, 1));
        assert_eq!((plan.connections, plan.threads, plan.requests), (16, 1, LoopMode::Closed { pipeline: 1 }));
        assert_eq!(plan.length, RunLength::For(Duration::from_secs(10)));
        assert_eq!((plan.distribution, plan.sizes), (Distribution::Zipf { exponent: 0.99 }, ValueSizes::Fixed(100)));
        assert_eq!(plan.servers.all(), ["127.0.0.1:11211"]);
    }

    #[test]
    fn flags_make_a_plan() {
        let plan = plan(
            "--server a,b:1 --rate 20k --operations 1m --distribution zipf:1.2 --ratio 1:0 --multi-get 100 --ttl 10m \
             --keys 5m --seed 9 --threads 2 --connections 8 --warm-up 0s --fill --json",
        );
        let plan = plan.expect("a plan");
        assert_eq!((plan.requests, plan.length), (LoopMode::Open { rate: 20_000 }, RunLength::Operations(1_000_000)));
        assert_eq!(plan.servers.all(), ["a:11211", "b:1"]);
        assert_eq!((plan.distribution, plan.ttl_s, plan.keys), (Distribution::Zipf { exponent: 1.2 }, 600, 5_000_000));
        assert!(plan.fill && plan.as_json && plan.warm_up.is_zero());
    }

    #[test]
    fn results_can_go_to_files() {
        let plan = |message| plan(message).expect("a plan");
        assert_eq!(plan("--plot a.svg --plot b.PNG").plots, [Path::new("a.svg"), Path::new("b.PNG")]);
        assert_eq!(
            (plan("--csv a.csv").csv, plan("--csv -").csv),
            (Some(CsvTarget::File("a.csv".into())), Some(CsvTarget::Stdout))
        );
    }

    #[test]
    fn a_wrong_flag_is_one_line() {
        for (message, line) in [
            ("--keys 0", "--keys 0: expected a whole number from 1 to 10000000000"),
            ("--ratio 9", "--ratio 9: expected GETS:SETS, such as 9:1 or 1:0"),
            ("--ratio 0:0", "--ratio 0:0: expected GETS:SETS, such as 9:1 or 1:0"),
            ("--distribution zipf:0", "--distribution zipf:0: expected an exponent from 0.01 to 10"),
            ("--distribution even", "--distribution even: expected uniform, zipf or zipf:EXPONENT"),
            ("--value-size 9..1", "--value-size 9..1: the range is empty"),
            ("--duration 0s", "--duration 0s: expected more than 0s"),
            ("--duration 25h", "--duration 25h: the maximum is 24h"),
            ("--rate 1k --pipeline 2", "--pipeline 2: not possible with --rate, which does not wait for answers"),
            ("--connections 1 --threads 2", "--connections 1: fewer than --threads 2"),
            ("--connections 1 --server a,b", "--connections 1: fewer than 2 servers"),
            ("--ttl 800h", "--ttl 800h: expected whole seconds, from 1s to 720h"),
            ("--server ,", "--server: expected at least one server"),
            ("--server /run/m.sock", "--server /run/m.sock: bench supports client ports only"),
            ("--timeout 0s", "--timeout 0s: expected more than 0s"),
            ("--seed x", "--seed x: expected a whole number, 0 or more"),
            ("--plot a.pdf", "--plot a.pdf: expected a name that ends in .svg or .png"),
            ("--plot a.svg --plot svg", "--plot svg: expected a name that ends in .svg or .png"),
            ("--csv run.json", "--csv run.json: expected a name that ends in .csv, or -"),
            ("--csv - --json", "--csv -: not possible with --json, which also prints to standard output"),
        ] {
            assert_eq!(plan(message).map(|_| ()), Err(line.to_owned()), "{message}");
        }
        assert!(plan("--duration 1s --operations 5").is_err());
        assert!(plan("--keys 5 plot a.json --plot a.svg").is_err());
    }
}
