//! Logs a simulation to standard output, as `-vv` does for real nodes. `SIM_TRACE=all` logs everything; `SIM_TRACE=KEY`
//! only the requests for that key and their replies.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fmt;
use std::io::{self, Write};

use memring_protocol::key::Token;
use memring_protocol::text::{Command, CommandKeys};
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

thread_local! {
    /// The simulated time of the cluster that this thread runs, in microseconds.
    static NOW_US: Cell<u64> = const { Cell::new(0) };

    /// The ids of requests for the traced key. Their replies do not name the key.
    static REQUESTS: RefCell<BTreeSet<String>> = const { RefCell::new(BTreeSet::new()) };
}

/// Sets the time that log lines show.
pub(super) fn set_time(now_us: u64) {
    NOW_US.set(now_us);
}

struct SimulatedTime;

impl FormatTime for SimulatedTime {
    fn format_time(&self, writer: &mut Writer<'_>) -> fmt::Result {
        let now_us = NOW_US.get();
        write!(writer, "{:4}.{:06}", now_us / 1_000_000, now_us % 1_000_000)
    }
}

/// Prints the log lines about one key, or all lines.
#[derive(Clone)]
struct TraceFilter(Option<String>);

impl TraceFilter {
    fn accepts(&self, line: &str) -> bool {
        let Some(key) = &self.0 else { return true };
        let request = request_of(line);
        REQUESTS.with_borrow_mut(|requests| {
            if line.contains(key) {
                requests.extend(request);
                return true;
            }
            let Some(request) = request else { return false };
            // Request ids are reused.
            if line.contains(" requests") {
                requests.remove(&request);
            }
            requests.contains(&request)
        })
    }
}

/// Returns the id of the request that a line belongs to: a client's at one node, or a call between nodes, whose number
/// is in parentheses.
fn request_of(line: &str) -> Option<String> {
    if let Some((_, rest)) = line.split_once(" client ") {
        let node = line.split_whitespace().nth(1)?;
        return Some(format!("{node} {}", rest.split([' ', ':']).next()?));
    }
    let (_, rest) = line.split_once('(')?;
    Some(rest.split_once(')')?.0.to_owned())
}

impl Write for TraceFilter {
    /// Each call passes one complete line.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line);
        if self.accepts(&text) {
            print!("{text}");
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Calls the fast path without logging. A worker that logs avoids it, so a seed would run differently with `SIM_TRACE`.
pub(super) fn untraced<R>(fast_path: impl FnOnce() -> R) -> R {
    tracing::dispatcher::with_default(&tracing::Dispatch::none(), fast_path)
}

/// Logs a command that the fast path has answered.
pub(super) fn log_fast_answer(command: &Command<'_>) {
    let log =
        |key: &[u8]| tracing::trace!("the fast path answers {} #{:016x}", command.name().as_str(), Token::of(key).0);
    match command.keys() {
        CommandKeys::Several(keys) => keys.iter().for_each(log),
        keys => keys.map_first(log).unwrap_or_default(),
    }
}

/// Runs a scenario, with logging if `SIM_TRACE` is set.
#[expect(clippy::disallowed_methods, reason = "a test's own knob")]
pub(super) fn traced<R>(scenario: impl FnOnce() -> R) -> R {
    let Ok(filter) = std::env::var("SIM_TRACE") else { return scenario() };
    let key = (filter != "all").then(|| format!("#{:016x}", Token::of(filter.as_bytes()).0));
    let lines = tracing_subscriber::fmt().with_max_level(LevelFilter::TRACE).with_timer(SimulatedTime);
    let lines = lines.with_ansi(false).with_target(false).with_level(false);
    let lines = lines.with_writer(move || TraceFilter(key.clone())).finish();
    tracing::subscriber::with_default(lines, scenario)
}
