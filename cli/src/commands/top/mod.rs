//! `memring top`: a live view of the nodes of a cluster.
//!
//! ```text
//! mod ── the event loop: feeds keys, time and responses to the model, sends its queries, draws it
//!   model ──► cluster ──► node, sources, sample, view    pure state: no clock, socket or terminal
//!   draw, page, usage, columns, format                   render the model as text
//!   pool, events, screen                                 connections; keys and signals; the terminal
//! ```

mod cluster;
mod columns;
mod draw;
mod events;
mod format;
mod model;
mod node;
mod page;
mod pool;
mod query;
mod sample;
mod screen;
mod sources;
mod table;
#[cfg(test)]
mod tests;
mod usage;
mod view;

use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{Arg, ArgAction, ArgMatches, Command};
use memring_daemon::config;
use rustix::process::{Signal, kill_current_process_group};
use tokio::sync::mpsc::Receiver;

use self::cluster::ClusterMonitor;
use self::events::TerminalEvent;
use self::model::{LoopControl, UiState};
use self::pool::{Completion, QueryPool};
use self::screen::Screen;
use crate::output::outcome::{self, Failure};
use crate::output::{json, print};
use crate::remote::servers::{self, Servers};

/// The valid range of `--interval`. Shorter ones make the terminal flicker and load the nodes; longer ones are useless.
const INTERVALS: std::ops::RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(3600);

/// How long to wait for SIGTSTP to take effect. Without a shell that can resume it, the process is not stopped.
const SUSPEND_DELAY: Duration = Duration::from_millis(50);

pub(crate) fn command() -> Command {
    Command::new("top")
        .about("Watch the nodes of a cluster, their load, hot keys and busiest clients")
        .args(servers::arguments())
        .arg(
            Arg::new("interval")
                .long("interval")
                .value_name("TIME")
                .default_value("1s")
                .value_parser(interval)
                .help("Refresh interval"),
        )
        .arg(
            Arg::new("once")
                .long("once")
                .action(ArgAction::SetTrue)
                .help("Measure for one interval and print a table; the default if the output is not a terminal"),
        )
        .arg(
            Arg::new("usage")
                .long("usage")
                .action(ArgAction::SetTrue)
                .help("Show the busiest client addresses, users and key prefixes, as the u key does"),
        )
        .arg(json::argument("Measure for one interval and print one JSON object"))
        .after_help(
            "Press ? for help on keys and columns, and q to quit. The command queries the servers in --server\n\
             first, and falls back to the other nodes if they become unavailable.\n\n\
             Enter shows the hot keys, slow requests and statistics of a node. If users have roles, viewing hot\n\
             keys, slow requests and usage requires the admin role. Standalone servers, such as memcached, get one\n\
             row each.\n\n\
             ITEMS and MEMORY count the copies on each node. OPS/S is commands on keys, HITS/S is gets that found a\n\
             value, and EVICT/S is evicted items, all per second. P99 is the 99th percentile latency over the last\n\
             ten seconds. DISK shows the usage of the --disk files, or the word failing.\n\n\
             A node is shown as failed if it refuses connections or its cluster considers it failed, and as silent\n\
             after two seconds without a response. It is shown as unreachable if its cluster considers it alive,\n\
             but this host cannot connect or authenticate. Its row then comes from another node, without P99 and\n\
             evictions.\n\n\
             A narrow terminal shows fewer columns, but always includes the sort column. NO_COLOR disables colours.\n\n\
             Examples:\n  memring top\n  memring top --server memring-0:11211,memring-1:11211 --interval 5s\n  \
             memring top --once --interval 10s\n  memring top --usage",
        )
}

fn interval(text: &str) -> Result<Duration, String> {
    let time = config::duration(text)?;
    if INTERVALS.contains(&time) { Ok(time) } else { Err("expected a time from 100ms to 1h".to_owned()) }
}

pub(crate) fn run(matches: &ArgMatches) -> ExitCode {
    let servers = match Servers::from_args(matches).and_then(Servers::with_cluster) {
        Ok(servers) => servers,
        Err(failure) => return outcome::exit_code(Err(failure)),
    };
    let interval = matches.get_one("interval").copied().unwrap_or(*INTERVALS.start());
    let mut cluster = ClusterMonitor::new(servers.all(), interval);
    cluster.set_polls_usage(matches.get_flag("usage"));
    let as_json = json::is_enabled(matches);
    if as_json || matches.get_flag("once") || !has_screen() {
        return outcome::block_on(async {
            let cluster = measure_once(QueryPool::new(servers), cluster).await?;
            print(&if as_json { table::json(&cluster) } else { table::text(&cluster) });
            Ok(ExitCode::SUCCESS)
        });
    }
    match events::listen() {
        Ok(events) => outcome::block_on(watch(QueryPool::new(servers), UiState::new(cluster), events)),
        Err(error) => outcome::exit_code(Err(terminal_error(error))),
    }
}

/// Whether standard output is a terminal that supports a full-screen interface.
fn has_screen() -> bool {
    std::io::stdout().is_terminal() && std::env::var_os("TERM").is_none_or(|name| name != "dumb")
}

fn terminal_error(error: std::io::Error) -> Failure {
    Failure::Failed(format!("the terminal failed: {error}"))
}

/// Polls the cluster until every reachable node has been measured over one interval.
async fn measure_once(mut pool: QueryPool, mut cluster: ClusterMonitor) -> Result<ClusterMonitor, Failure> {
    let start = now();
    while !cluster.is_measured() {
        if cluster.is_unreachable() {
            return Err(Failure::Failed(cluster.error().unwrap_or_default()));
        }
        cluster.on_time(start.elapsed());
        cluster.next_queries().into_iter().for_each(|query| pool.start(query));
        tokio::select! {
            (query, answer) = pool.next() => cluster.on_answer(start.elapsed(), &query, answer),
            () = sleep_until(start, cluster.next_round()) => {}
        }
    }
    Ok(cluster)
}

/// Runs the interactive view until the user quits or a signal arrives.
async fn watch(
    mut pool: QueryPool,
    mut model: UiState,
    mut events: Receiver<TerminalEvent>,
) -> Result<ExitCode, Failure> {
    let no_color = std::env::var_os("NO_COLOR").is_some_and(|text| !text.is_empty());
    let start = now();
    let mut screen = Screen::open().map_err(terminal_error)?;
    loop {
        model.cluster.on_time(start.elapsed());
        model.cluster.next_queries().into_iter().for_each(|query| pool.start(query));
        if screen.draw(|frame| draw::draw(frame, &model, !no_color)).is_err() {
            // The terminal is gone, so an error message would reach nobody.
            return Ok(ExitCode::from(outcome::FAILED));
        }
        let next = tokio::select! {
            answered = pool.next() => Wakeup::Answered(answered),
            event = events.recv() => Wakeup::Event(event),
            () = sleep_until(start, model.cluster.next_round()) => continue,
        };
        match next {
            Wakeup::Answered(first) => {
                // Apply all responses that are ready before drawing again.
                let mut answered = Some(first);
                while let Some((query, answer)) = answered {
                    model.cluster.on_answer(start.elapsed(), &query, answer);
                    answered = pool.next_ready();
                }
            }
            Wakeup::Event(Some(TerminalEvent::Pressed(press))) => {
                match model.on_key(press, draw::overflow(&model, screen.area())) {
                    LoopControl::Continue => {}
                    LoopControl::Quit => return Ok(ExitCode::SUCCESS),
                    LoopControl::Suspend => suspend(&mut screen).await,
                }
            }
            Wakeup::Event(Some(TerminalEvent::Resized)) => {}
            Wakeup::Event(Some(TerminalEvent::Continued)) => screen.invalidate(),
            Wakeup::Event(Some(TerminalEvent::Terminated(signal))) => {
                return Ok(ExitCode::from(u8::try_from(128 + signal).unwrap_or(outcome::FAILED)));
            }
            Wakeup::Event(None) => return Ok(ExitCode::SUCCESS),
        }
    }
}

enum Wakeup {
    Answered(Completion),
    Event(Option<TerminalEvent>),
}

/// Does what Ctrl-Z does outside raw mode: restores the shell's screen, and stops all processes of the job.
async fn suspend(screen: &mut Screen) {
    screen.close();
    if kill_current_process_group(Signal::TSTP).is_ok() {
        tokio::time::sleep(SUSPEND_DELAY).await;
    }
}

async fn sleep_until(start: Instant, time: Duration) {
    tokio::time::sleep_until((start + time).into()).await;
}

#[expect(clippy::disallowed_methods, reason = "rates need the real time, which the model receives from here")]
fn now() -> Instant {
    Instant::now()
}
