//! The story of a seed on standard output, as `-vv` tells it of real nodes: `SIM_TRACE=all`, or a key, of which alone it tells
//! then: what is asked about the key, and what is answered to that.
//!
//! Must not know what happens in the story.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fmt;
use std::io::{self, Write};

use memring_protocol::key::Token;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

thread_local! {
    /// The simulated time of the cluster that this thread lives through, in microseconds.
    static NOW_US: Cell<u64> = const { Cell::new(0) };

    /// Questions about the wanted key, whose answers do not name it.
    static REQUESTS: RefCell<BTreeSet<String>> = const { RefCell::new(BTreeSet::new()) };
}

/// Time has come so far.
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

/// Lines about a key, or all.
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
            // Numbers are used again.
            if line.contains(" asks ") || line.contains(" asks: ") {
                requests.remove(&request);
            }
            requests.contains(&request)
        })
    }
}

/// What question a line belongs to: a client's at one node, or a call between two, which has a number in parentheses.
fn request_of(line: &str) -> Option<String> {
    if let Some((_, rest)) = line.split_once(" client ") {
        let node = line.split_whitespace().nth(1)?;
        return Some(format!("{node} {}", rest.split([' ', ':']).next()?));
    }
    let (_, rest) = line.split_once('(')?;
    Some(rest.split_once(')')?.0.to_owned())
}

impl Write for TraceFilter {
    /// The lines come one by one, each whole.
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

/// Lives through a story, and tells it if that is wanted.
#[expect(clippy::disallowed_methods, reason = "a test's own knob")]
pub(super) fn traced<R>(scenario: impl FnOnce() -> R) -> R {
    let Ok(filter) = std::env::var("SIM_TRACE") else { return scenario() };
    let key = (filter != "all").then(|| format!("#{:016x}", Token::of(filter.as_bytes()).0));
    let lines = tracing_subscriber::fmt().with_max_level(LevelFilter::TRACE).with_timer(SimulatedTime);
    let lines = lines.with_ansi(false).with_target(false).with_level(false);
    let lines = lines.with_writer(move || TraceFilter(key.clone())).finish();
    tracing::subscriber::with_default(lines, scenario)
}
