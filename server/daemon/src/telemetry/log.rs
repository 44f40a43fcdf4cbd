//! Logs to stderr, as text or JSON.
//!
//! Floods are limited: in each [`WINDOW`] every callsite logs at most [`LINES_PER_WINDOW`] lines, and then one line
//! gives the number of the others, with the first of them. Lines that only `-v` shows have no limit. Keys and values
//! appear only from the debug level on.
//!
//! A thread of its own writes the lines, so that no other waits for stderr.

mod queue;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::collections::{BTreeMap, VecDeque};
use std::fmt::{self, Write as _};
use std::io;
use std::panic::{self, PanicHookInfo};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use memring_config::{Config, LogFormat};
use memring_server::runtime::threads;
use parking_lot::Mutex;
use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::fmt::writer::MakeWriterExt;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

use self::queue::LineQueue;

const LINES_PER_WINDOW: u64 = 20;

/// The target of lines that are never suppressed, because an operator has requested them and their number is bounded.
pub(crate) const UNLIMITED: &str = "memring_server::operator";

const WINDOW: Duration = Duration::from_secs(10);

/// The line counts of the current window. The number of callsites bounds its size.
static CALLSITES: Callsites = Callsites(Mutex::new(BTreeMap::new()));

static SUPPRESSED: AtomicU64 = AtomicU64::new(0);

static QUEUE: LazyLock<LineQueue> = LazyLock::new(LineQueue::default);

/// How many of the dropped lines the log has reported.
static DROPPED_REPORTED: AtomicU64 = AtomicU64::new(0);

/// How long a blocked stderr delays the start.
const START_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a blocked stderr delays the exit. The process must end, so that its supervisor can replace it.
const EXIT_TIMEOUT: Duration = Duration::from_secs(3);

/// The most recent lines of level info and above.
static RECENT: Mutex<VecDeque<String>> = Mutex::new(VecDeque::new());

const RECENT_MAX: usize = 100;

/// A line longer than that is cut.
const RECENT_LINE_BYTES_MAX: usize = 500;

/// Starts logging for the whole process. A second call changes nothing: tests run several nodes in one process.
pub(crate) fn start(config: &Config) -> io::Result<()> {
    let level = match config.verbosity {
        0 if config.warnings_only => LevelFilter::WARN,
        0 => LevelFilter::INFO,
        1 => LevelFilter::DEBUG,
        _ => LevelFilter::TRACE,
    };
    let lines = tracing_subscriber::fmt::layer().with_writer(|| &*QUEUE).with_target(config.verbosity > 0);
    // Filter in the writer: a per-layer filter would make each request check whether it is traced.
    let recent = tracing_subscriber::fmt::layer().with_writer((|| RecentWriter).with_max_level(Level::INFO));
    let bounded = tracing_subscriber::registry()
        .with(level)
        .with(RateLimitLayer(&CALLSITES))
        .with(recent.with_ansi(false).with_target(false));
    let started = match config.log_format {
        LogFormat::Text => {
            let colours = io::IsTerminal::is_terminal(&io::stderr());
            tracing::subscriber::set_global_default(bounded.with(lines.with_ansi(colours)))
        }
        LogFormat::Json => tracing::subscriber::set_global_default(bounded.with(lines.json().flatten_event(true))),
    };
    if started.is_err() {
        return Ok(());
    }

    // Never joined, because stderr may block.
    threads::spawn("log".to_owned(), || {
        loop {
            QUEUE.write_next(&mut io::stderr());
        }
    })?;

    // Only the profile `dev` unwinds, and the harness of its tests needs the standard hook.
    if cfg!(panic = "abort") {
        panic::set_hook(Box::new(print_panic));
    }
    Ok(())
}

/// Prints a line without a time or a level, in order with the log.
pub(crate) fn print(line: &str) {
    QUEUE.push(format!("{line}\n").as_bytes());
}

/// Waits for the lines of the start. Scripts read them once the node answers, and `-d` closes stderr then.
pub(crate) fn flush_before_serving() {
    QUEUE.wait_until_drained(START_TIMEOUT);
}

/// Waits for the remaining lines. A reader that is too slow for all of them still gets the last ones.
pub(crate) fn flush_before_exit() {
    QUEUE.wait_until_drained(EXIT_TIMEOUT / 2);
    QUEUE.skip_to_last_lines();
    QUEUE.wait_until_drained(EXIT_TIMEOUT / 2);
}

/// Replaces the standard hook, in which a blocked stderr would keep a broken process from ending.
fn print_panic(panic: &PanicHookInfo<'_>) {
    print(&format!("thread '{}' {panic}", std::thread::current().name().unwrap_or("<unnamed>")));

    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        print(&backtrace.to_string());
    }
    flush_before_exit();
}

/// Logs the total of dropped lines if it has grown. A difference could get lost with the line that reports it.
pub(crate) fn report_dropped() {
    let total = dropped_lines();
    if DROPPED_REPORTED.swap(total, Ordering::Relaxed) < total {
        tracing::warn!(total, "dropped log lines, because stderr did not take them");
    }
}

/// Starts a new window periodically, and logs what was suppressed or dropped in the last one. Runs for ever.
pub(crate) async fn report_suppressed() {
    loop {
        tokio::time::sleep(WINDOW).await;
        report_dropped();

        for (callsite, CallsiteCount { lines, first_suppressed }) in CALLSITES.begin_window() {
            let (lines, seconds) = (lines - LINES_PER_WINDOW, WINDOW.as_secs());
            tracing::warn!(
                callsite,
                lines,
                "suppressed repeated log lines in the last {seconds} s, such as: {first_suppressed}"
            );
        }
    }
}

/// Returns the most recent lines, oldest first.
pub(crate) fn recent() -> Vec<String> {
    RECENT.lock().iter().cloned().collect()
}

/// Keeps each line that is written.
struct RecentWriter;

impl io::Write for RecentWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let shown = &line[..line.len().min(RECENT_LINE_BYTES_MAX)];
        let mut recent = RECENT.lock();
        if recent.len() == RECENT_MAX {
            recent.pop_front();
        }
        recent.push_back(String::from_utf8_lossy(shown).trim_end().to_owned());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(crate) fn dropped_lines() -> u64 {
    QUEUE.dropped()
}

pub(crate) fn suppressed_lines() -> u64 {
    SUPPRESSED.load(Ordering::Relaxed)
}

/// The line counts of the current window, by file and line number.
#[derive(Debug)]
struct Callsites(Mutex<BTreeMap<(&'static str, u32), CallsiteCount>>);

/// What one callsite has tried to log in a window.
#[derive(Debug, Default)]
struct CallsiteCount {
    lines: u64,
    first_suppressed: String,
}

impl Callsites {
    /// Whether this line is logged.
    fn admit(&self, event: &Event<'_>) -> bool {
        let mut callsites = self.0.lock();
        let logged = callsites.entry(callsite_of(event.metadata())).or_default();
        logged.lines += 1;
        if logged.lines == LINES_PER_WINDOW + 1 {
            logged.first_suppressed = text_of(event);
        }
        logged.lines <= LINES_PER_WINDOW
    }

    /// Starts a new window, and returns the callsites whose lines were suppressed in the old one.
    fn begin_window(&self) -> Vec<(String, CallsiteCount)> {
        let callsites = std::mem::take(&mut *self.0.lock());
        let over = callsites.into_iter().filter(|(_, logged)| logged.lines > LINES_PER_WINDOW);
        over.map(|((file, line), logged)| (format!("{file}:{line}"), logged)).collect()
    }
}

/// The message and the fields of a line.
fn text_of(event: &Event<'_>) -> String {
    let mut text = String::new();
    event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
        // Writing to a string does not fail.
        let _ = match field.name() {
            "message" => write!(text, "{value:?}"),
            name => write!(text, " {name}={value:?}"),
        };
    });
    text.truncate(text.floor_char_boundary(RECENT_LINE_BYTES_MAX));
    text
}

/// A layer that suppresses the lines of a callsite beyond its limit.
struct RateLimitLayer(&'static Callsites);

impl<S: Subscriber> Layer<S> for RateLimitLayer {
    fn event_enabled(&self, event: &Event<'_>, _context: Context<'_, S>) -> bool {
        let passes = is_unlimited(event.metadata()) || self.0.admit(event);
        if !passes {
            SUPPRESSED.fetch_add(1, Ordering::Relaxed);
        }
        passes
    }
}

fn is_unlimited(metadata: &Metadata<'_>) -> bool {
    *metadata.level() > Level::INFO || metadata.target() == UNLIMITED
}

fn callsite_of(metadata: &Metadata<'static>) -> (&'static str, u32) {
    (metadata.file().unwrap_or(metadata.target()), metadata.line().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::sync::Arc;

    use super::*;

    #[derive(Clone, Default)]
    struct Written(Arc<Mutex<Vec<u8>>>);

    impl Write for Written {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_storm_of_one_message_is_bounded_and_reported() {
        static CALLSITES: Callsites = Callsites(Mutex::new(BTreeMap::new()));
        let written = Written::default();
        let writer = written.clone();
        let lines = tracing_subscriber::fmt::layer().with_writer(move || writer.clone()).with_ansi(false);
        let subscriber =
            tracing_subscriber::registry().with(LevelFilter::DEBUG).with(RateLimitLayer(&CALLSITES)).with(lines);
        let count = |word: &str| String::from_utf8_lossy(&written.0.lock()).matches(word).count() as u64;
        let before = suppressed_lines();
        tracing::subscriber::with_default(subscriber, || {
            let storm = |lines: u64| {
                for _ in 0..lines {
                    tracing::warn!(peer = 1, "storm");
                    tracing::debug!("requested");
                }
            };
            storm(LINES_PER_WINDOW + 7);
            tracing::warn!("other");
            assert_eq!(
                (count("storm"), count("requested"), count("other")),
                (LINES_PER_WINDOW, LINES_PER_WINDOW + 7, 1)
            );
            assert!(suppressed_lines() >= before + 7);
            let suppressed = CALLSITES.begin_window();
            assert_eq!(suppressed.len(), 1);
            assert!(
                suppressed[0].0.contains("log.rs:") && suppressed[0].1.lines == LINES_PER_WINDOW + 7,
                "{suppressed:?}"
            );
            assert_eq!(suppressed[0].1.first_suppressed, "storm peer=1");
            storm(1);
            assert_eq!(count("storm"), LINES_PER_WINDOW + 1, "a new window");
            assert!(CALLSITES.begin_window().is_empty());
        });
    }
}
