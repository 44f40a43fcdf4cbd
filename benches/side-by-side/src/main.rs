//! Compares memring with memcached through the protocol. `make bench`, `make bench-memory` and `make bench-hits` build and
//! install what it needs.
//!
//! ```text
//! speed           the cost of an operation   servers    their command lines
//! memory, hits    what servers keep          protocols  memcached's and Redis's requests
//! memory_report   the tables of `memory`     pipeline   the commands of a connection
//! traces, zipf,   sequences of requests      policies   LRU, S3-FIFO, Belady's, without a server
//! recorded                                   report     tables
//! items, random   keys, sizes, seeds         clock      a stopwatch
//! clusters        `production`, and `hits`
//! selection       the rows of `hits` to run  bars       misses, and the exit code
//! overload        thousands of connections   requests   the commands of `applications`
//! regressions     losses since a baseline    goals      ratios to rivals
//! proxy           twemproxy
//! applications    `hits` of sessions, locks, queues and other keys that nobody refills
//! drills          `size` and `soak`: a full cluster through faults and planned operations
//! ```
//!
//! Tables go to standard output, progress to standard error. Must not depend on memring's protocol or logic: it sees of
//! each server what a client and the kernel see.

mod applications;
mod bars;
mod clock;
mod clusters;
mod drills;
mod goals;
mod hits;
mod items;
mod memory;
mod memory_report;
mod overload;
mod pipeline;
mod policies;
mod protocols;
mod proxy;
mod random;
mod recorded;
mod regressions;
mod report;
mod requests;
mod selection;
mod servers;
mod speed;
mod traces;
mod zipf;

use std::io::Result;
use std::ops::RangeInclusive;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use clock::Stopwatch;
use clusters::Comparison;
use clusters::production::{self, costs};
use drills::{size, soak};
use proxy::Proxy;
use recorded::Recording;
use selection::{Part, Selection};
use servers::{Contestant, ServerKind};

const USAGE: &str =
    "memring-side-by-side production|memory|hits|speed|overload|size|soak [--quick] --memring BINARY --memcached BINARY [--older BINARY]
  production also takes
  --traces LIST        only these rows: web,mimir,loki,zones-one,gets-one,twitter-14,…, or a FILE's name up to its first dot
  --production FILE    more rows, as for hits
  --setups LIST        only these beside memcached: twemproxy,memcached-proxy,all-copies,cold
  --runs NUMBER        measures each row so many times, with new clusters, and reports medians [1]
  --memcached-proxy BINARY
                       a column for the proxy of this memcached, which was built with --enable-proxy
  hits also takes
  --trace FILE:KEY_BYTES:VALUE_BYTES
                       a recorded trace; may come several times. One node replays it at -m 64, and no generated one
  --production FILE    rows of the production table, which ignores --nodes and --setups; may come several times.
                       A .csv file of Twitter's clusters, or a trace with lines of `gets KEY:VALUE_BYTES …`
  --parts LIST         only these tables: one-node,applications,clusters,restart,production
  --traces LIST        only these rows of one-node and clusters: zipf,scans,mixed,one-hit,shifting,young, or a FILE's
                       name up to its first dot; or of applications, as its table names them: sessions,locks,queue,…;
                       or of production: thanos,twitter-19,…
  --nodes LIST         sizes of the clusters, from 3 to 6 [3,6]
  --setups LIST        only these kinds of cluster: memcached,all-copies,cold; for restart also twemproxy
  overload also takes
  --only NAME          only rows whose name holds this, such as 'quorum, epoll' or 'sets|surge'
  size and soak also take
  --megabytes NUMBER   -m of each node, from 40 [3072 for size, 64 for soak]
  size also takes
  --phases LIST        only these, and what they need: crash,restart,join,drain,flush,expiry
  --rounds NUMBER      runs at each size [3]
  soak also takes
  --minutes NUMBER     its duration [60]
  memory and speed also take
  --redis BINARY       a column of Redis, or Valkey, beside the servers
  speed also takes
  --only NAME          only rows whose name holds this
  --syscalls           only counts system calls
  --counter SCRIPT     counts instructions by scripts/count-server.py
  production, hits, overload and speed also take
  --nutcracker BINARY  compares clusters with this twemproxy, too
  production and speed also take
  --rounds NUMBER      measures every server so many times in each row [15 for production, 21 for speed]
  --baseline BINARY    another memring, or `none`. It takes part in the same rounds, and a regression fails the run";

/// A tenth of the smallest still holds the largest item several times. The largest is a TiB.
const MEGABYTES: RangeInclusive<u64> = 40..=1 << 20;

/// Up to a week.
const MINUTES: RangeInclusive<u64> = 1..=7 * 24 * 60;

/// The command line. Optional values are empty if they are absent.
#[derive(Debug, Default, PartialEq)]
struct Arguments {
    what: String,
    is_quick: bool,
    recordings: Vec<Recording>,
    production_files: Vec<String>,
    selection: Selection,
    memring: String,
    memcached: String,
    /// Another memcached, for a column of its own.
    older: String,
    /// Rounds, if another number than the plan's is wanted.
    rounds: Option<usize>,
    only: String,
    syscalls_alone: bool,
    redis: String,
    counter: String,
    nutcracker: String,
    memcached_proxy: String,
    baseline: String,
    runs: Option<usize>,
    megabytes: Option<u64>,
    minutes: Option<u64>,
    phases: Vec<String>,
}

fn main() -> ExitCode {
    let Some(args) = parse_args(std::env::args().skip(1)) else {
        eprintln!("usage: {USAGE}");
        return ExitCode::from(2);
    };
    let watch = Stopwatch::start();
    match run(&args).and_then(|()| bars::outcome()) {
        Ok(()) => {
            eprintln!("side-by-side: {:.0} s", watch.seconds());
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("side-by-side: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(args: &Arguments) -> Result<()> {
    let mut contestants = vec![
        Contestant::new(ServerKind::Memring, Path::new(&args.memring))?,
        Contestant::new(ServerKind::Memcached, Path::new(&args.memcached))?,
    ];
    if !args.older.is_empty() {
        contestants.push(Contestant::new(ServerKind::Memcached, Path::new(&args.older))?);
    }
    if !args.redis.is_empty() {
        contestants.push(Contestant::new(ServerKind::Redis, Path::new(&args.redis))?);
    }

    let proxy = (!args.nutcracker.is_empty()).then(|| Proxy::new(Path::new(&args.nutcracker))).transpose()?;
    let optional = |kind, binary: &str| (!binary.is_empty()).then(|| Contestant::new(kind, Path::new(binary)));
    let replicating_proxy = optional(ServerKind::Memcached, &args.memcached_proxy).transpose()?;
    let baseline = optional(ServerKind::Memring, &args.baseline).transpose()?;

    let comparison = Comparison {
        memring: &contestants[0],
        memcached: &contestants[1],
        proxy: proxy.as_ref(),
        replicating_proxy: replicating_proxy.as_ref(),
        baseline: baseline.as_ref(),
        plan: if args.is_quick { clusters::Plan::QUICK } else { clusters::Plan::FULL },
        selection: &args.selection,
    };

    match (args.what.as_str(), args.is_quick) {
        ("production", is_quick) => {
            let rounds = args.rounds.unwrap_or(if is_quick { costs::QUICK_ROUNDS } else { costs::ROUNDS });
            let repetitions = costs::Repetitions { runs: args.runs.unwrap_or(1), rounds };
            costs::run(&comparison, &args.production_files, repetitions)
        }
        ("memory", false) => memory_report::run(&contestants, memory::Plan::FULL),
        ("memory", true) => memory_report::run(&contestants, memory::Plan::QUICK),
        ("overload", is_quick) => overload::run(&contestants[0], &contestants[1], proxy.as_ref(), &args.only, is_quick),
        ("size", is_quick) => {
            let cap_mib = args.megabytes.unwrap_or(if is_quick { size::QUICK_CAP_MIB } else { size::CAP_MIB });
            size::run(&contestants[0], cap_mib, &args.phases, args.rounds.unwrap_or(size::ROUNDS))
        }
        ("soak", is_quick) => {
            let minutes = args.minutes.unwrap_or(if is_quick { soak::QUICK_MINUTES } else { soak::MINUTES });
            let cap_mib = args.megabytes.unwrap_or(soak::CAP_MIB);
            soak::run(&contestants[0], &contestants[1], cap_mib, Duration::from_secs(60 * minutes))
        }
        ("speed", _) => speed::run(&contestants, &request(args, proxy, baseline)),
        _ => run_hits(&contestants, &comparison, args),
    }
}

fn run_hits(contestants: &[Contestant], comparison: &Comparison, args: &Arguments) -> Result<()> {
    let Arguments { selection, recordings, is_quick, .. } = args;
    let mut columns = contestants.to_vec();
    columns.insert(servers::EXPLICIT_ADAPTIVE_COLUMN, contestants[0].with_explicit_adaptive_eviction());
    columns.insert(servers::IMPLIED_ADAPTIVE_COLUMN, contestants[0].with_implied_adaptive_eviction());

    if selection.has_part(Part::OneNode) {
        if recordings.is_empty() {
            hits::run(&columns, if *is_quick { hits::Plan::QUICK } else { hits::Plan::FULL }, selection)?;
        } else {
            hits::run_recorded(&columns, recordings, selection)?;
        }
    }

    // A failure in one of these tables does not cost the others.
    let plan = if *is_quick { applications::Plan::QUICK } else { applications::Plan::FULL };
    let applications =
        if selection.has_part(Part::Applications) { applications::run(&columns, plan, selection) } else { Ok(()) };

    let crash = if selection.has_part(Part::Clusters) { clusters::crash::run(comparison, recordings) } else { Ok(()) };
    let restart = if selection.has_part(Part::Restart) { production::restart::run(comparison) } else { Ok(()) };
    let production = if selection.has_part(Part::Production) {
        production::hits::run(comparison, &args.production_files)
    } else {
        Ok(())
    };
    applications.and(crash).and(restart).and(production)
}

fn request(args: &Arguments, proxy: Option<Proxy>, baseline: Option<Contestant>) -> speed::Request {
    let plan = if args.is_quick { speed::Plan::QUICK } else { speed::Plan::FULL };
    speed::Request {
        plan: speed::Plan { rounds: args.rounds.unwrap_or(plan.rounds), ..plan },
        only: args.only.clone(),
        syscalls_alone: args.syscalls_alone,
        counter: args.counter.clone(),
        proxy,
        baseline,
    }
}

/// Nothing if the words are not an order.
fn parse_args(mut words: impl Iterator<Item = String>) -> Option<Arguments> {
    let mut args = Arguments { what: words.next()?, ..Arguments::default() };
    let is_production = args.what == "production";
    while let Some(word) = words.next() {
        match word.as_str() {
            "--rounds" => args.rounds = Some(words.next()?.parse().ok().filter(|rounds| *rounds > 0)?),
            "--megabytes" => args.megabytes = Some(words.next()?.parse().ok().filter(|it| MEGABYTES.contains(it))?),
            "--minutes" => args.minutes = Some(words.next()?.parse().ok().filter(|it| MINUTES.contains(it))?),
            "--phases" => {
                let known = |phase: &str| size::PHASES.contains(&phase).then(|| phase.to_owned());
                args.phases = words.next()?.split(',').map(known).collect::<Option<_>>()?;
            }
            "--only" => args.only = words.next()?,
            "--trace" => args.recordings.push(words.next()?.parse().ok()?),
            "--production" => args.production_files.push(words.next()?),
            "--parts" | "--traces" | "--nodes" | "--setups" => args.selection.set(&word, &words.next()?)?,
            "--syscalls" => args.syscalls_alone = true,
            "--redis" => args.redis = words.next()?,
            "--counter" => args.counter = words.next()?,
            "--nutcracker" => args.nutcracker = words.next()?,
            "--memcached-proxy" if is_production => args.memcached_proxy = words.next()?,
            "--baseline" if is_production || args.what == "speed" => {
                args.baseline = Some(words.next()?).filter(|binary| binary != "none").unwrap_or_default();
            }
            "--runs" if is_production => args.runs = Some(words.next()?.parse().ok().filter(|runs| *runs > 0)?),
            "--quick" => args.is_quick = true,
            "--memring" => args.memring = words.next()?,
            "--memcached" => args.memcached = words.next()?,
            "--older" => args.older = words.next()?,
            _ => return None,
        }
    }
    let is_complete = !args.memring.is_empty() && !args.memcached.is_empty();
    (["production", "speed", "memory", "hits", "overload", "size", "soak"].contains(&args.what.as_str()) && is_complete)
        .then_some(args)
}

#[cfg(test)]
mod tests {
    use super::{Arguments, parse_args};

    fn args(line: &str) -> Option<Arguments> {
        parse_args(line.split(' ').map(str::to_owned))
    }

    #[test]
    fn an_order_names_what_to_compare_and_two_binaries() {
        let found = args("hits --memcached /b --quick --memring /a").expect("an order");
        assert_eq!((found.what.as_str(), found.is_quick, found.older.as_str()), ("hits", true, ""));
        assert_eq!((found.memring.as_str(), found.memcached.as_str()), ("/a", "/b"));
    }

    #[test]
    fn what_is_not_an_order_is_refused() {
        for line in [
            "hits",
            "speed --rounds 0 --memring /a --memcached /b",
            "production --runs 0 --memring /a --memcached /b",
            "hits --baseline /c --memring /a --memcached /b",
            "sped --memring /a --memcached /b",
            "hits --memring /a",
            "memory --memring",
            "size --phases crash,jion --memring /a --memcached /b",
            "size --megabytes 9 --memring /a --memcached /b",
            "soak --minutes 0 --memring /a --memcached /b",
            "hits --memring /a --memcached /b --trace /c",
        ] {
            assert_eq!(args(line), None, "{line}");
        }
    }
}
