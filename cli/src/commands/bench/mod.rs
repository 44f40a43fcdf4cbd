//! `memring bench`: puts load on memring or memcached, and measures the responses.
//!
//! Pure types decide what to send and when, and compute the results. `driver`, `connection` and `alarm` do the I/O.
//!
//! ```text
//! options   flags -> BenchPlan          workload  a connection's requests: keys, values, random
//! driver    one thread's event loop     schedule  when requests are due, and which are measured
//!   connection  one socket              replies   matches replies to requests
//!   transport   plaintext or TLS        recorder  counts and histograms, by second
//!   alarm       sub-millisecond timer   collect   merges the threads' results
//! fill      sets every key once         heat      latencies over time
//! report    JSON, tables, CSV           plot      SVG and PNG
//! ```

mod alarm;
mod collect;
mod connection;
mod driver;
mod fill;
mod heat;
mod keys;
mod options;
mod output;
mod plot;
mod random;
mod recorder;
mod replies;
mod report;
mod schedule;
mod transport;
mod values;
mod workload;

use std::io::{self, IsTerminal};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::{ArgMatches, Command};
use memring_tls::SecureStream;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::timeout;

use self::collect::Collector;
use self::connection::ConnectedSocket;
use self::driver::{DriverConfig, DriverEvent, LoadDriver, Pacing};
use self::keys::{KeyFormat, KeySampler};
use self::options::{BenchPlan, CsvTarget, LoopMode, RunLength};
use self::output::OutputFile;
use self::plot::{BenchRun, Plots};
use self::report::BenchReport;
use self::schedule::{Arrivals, Timeline, share};
use self::transport::TlsState;
use self::workload::RequestMix;
use crate::output::outcome::{self, FAILED, Failure, INTERRUPTED};
use crate::output::{print, print_stderr};
use crate::remote::servers;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The capacity of the channel from the load threads: a few seconds of events from each.
const EVENT_QUEUE_CAPACITY: usize = 256;

pub(crate) fn command() -> Command {
    options::command()
}

pub(crate) fn run(matches: &ArgMatches) -> ExitCode {
    if let Some((_, matches)) = matches.subcommand() {
        return plot::run(matches);
    }
    outcome::block_on(async {
        let plan = BenchPlan::from_arguments(matches).map_err(Failure::Usage)?;
        bench(&plan).await
    })
}

async fn bench(plan: &BenchPlan) -> Result<ExitCode, Failure> {
    let plots = Plots::open(&plan.plots)?;
    let csv = match &plan.csv {
        Some(CsvTarget::File(path)) => Some(OutputFile::open(path).map_err(Failure::Usage)?),
        Some(CsvTarget::Stdout) | None => None,
    };
    // Each connection needs a file descriptor.
    let _ = memring_daemon::raise_open_files_max();
    let mix = Arc::new(RequestMix {
        names: KeyFormat::new(&plan.prefix),
        sampler: KeySampler::new(plan.distribution, plan.keys),
        block: values::block(plan.sizes.largest(), plan.seed),
        sizes: plan.sizes.clone(),
        gets: plan.gets,
        sets: plan.sets,
        keys_per_get: plan.keys_per_get,
        ttl_s: plan.ttl_s,
        is_binary: plan.is_binary,
        seed: plan.seed,
    });
    if plan.fill {
        tokio::select! {
            filled = fill::fill(plan, &mix) => filled?,
            _ = tokio::signal::ctrl_c() => {
                print_stderr(format_args!("memring: stopped while filling; nothing was measured\n"));
                return Ok(ExitCode::from(INTERRUPTED));
            }
        }
    }
    let (total, interrupted) = load(plan, &mix).await?;
    print(&match plan.csv {
        Some(CsvTarget::Stdout) => total.csv(),
        _ if plan.as_json => total.json(),
        _ => total.tables(),
    });
    if let Some(csv) = csv {
        csv.write(total.csv().as_bytes())?;
    }
    let code = match (interrupted, total.has_answers()) {
        (true, _) => ExitCode::from(INTERRUPTED),
        (false, true) => ExitCode::SUCCESS,
        (false, false) => ExitCode::from(FAILED),
    };
    if total.has_answers() {
        plots.draw(&[BenchRun { name: plan.servers.all().join(","), report: total }])?;
    } else if !plan.plots.is_empty() {
        outcome::print_error(plot::NO_DATA);
    }
    Ok(code)
}

/// Runs the load. Returns its report, and whether Ctrl-C interrupted it.
async fn load(plan: &BenchPlan, mix: &Arc<RequestMix>) -> Result<(BenchReport, bool), Failure> {
    let sockets = connect(plan).await?;
    let mut interrupts = signal(SignalKind::interrupt()).map_err(|error| error.to_string())?;
    let stop = Arc::new(AtomicBool::new(false));
    let (sender, mut receiver) = mpsc::channel(EVENT_QUEUE_CAPACITY);
    let (threads, start) = start(plan, mix, sockets, &stop, &sender).map_err(|error| error.to_string())?;
    drop(sender);
    let is_open = matches!(plan.requests, LoopMode::Open { .. });
    let (mut collector, mut progress) = (Collector::new(plan.threads, is_open), StatusLine::new());
    let mut stopped_at = None;
    loop {
        tokio::select! {
            event = receiver.recv() => match event {
                Some(DriverEvent::Interval(second, interval)) => {
                    if let Some(row) = collector.on_interval(second, &interval) {
                        progress.show(&row.summary());
                    }
                }
                Some(DriverEvent::Finished { last_answer }) => collector.on_finished(last_answer),
                Some(DriverEvent::Failed(error)) => {
                    stop.store(true, Ordering::Relaxed);
                    return Err(Failure::Failed(error.to_string()));
                }
                None => break,
            },
            _ = interrupts.recv() => {
                if stopped_at.is_some() {
                    return Err(Failure::Failed("stopped without a report".to_owned()));
                }
                stopped_at = Some(driver::now().saturating_duration_since(start));
                stop.store(true, Ordering::Relaxed);
            }
        }
    }
    progress.end();
    for thread in threads {
        thread.join().map_err(|_| "a thread panicked".to_owned())?;
    }
    let (total, series, last_answer) = collector.finish();
    let seconds = measured_time(plan, stopped_at, Duration::from_nanos(last_answer)).as_secs_f64();
    Ok((BenchReport::new(plan, &total, seconds, stopped_at.is_some(), series), stopped_at.is_some()))
}

/// Returns the length of the measurement: the planned duration, or the time until the last response if that came later.
fn measured_time(plan: &BenchPlan, stopped_at: Option<Duration>, last_answer: Duration) -> Duration {
    let answered = last_answer.saturating_sub(plan.warm_up);
    match (stopped_at, plan.length) {
        (Some(stopped), _) => answered.max(stopped.saturating_sub(plan.warm_up)),
        (None, RunLength::For(length)) => answered.max(length),
        (None, RunLength::Operations(_)) => answered,
    }
}

/// Opens all connections, assigning them to the servers round-robin.
async fn connect(plan: &BenchPlan) -> Result<Vec<ConnectedSocket>, String> {
    if plan.servers.tls().is_some() {
        // A server that rejects the client certificate reports that only on the first request.
        for server in plan.servers.all() {
            let version =
                async { plan.servers.connect(server).await?.version().await.map_err(servers::describe_error) };
            version.await.map_err(|why| format!("cannot connect to {server}: {why}"))?;
        }
    }
    let mut sockets = Vec::with_capacity(plan.connections);
    for server in plan.servers.all().iter().cycle().take(plan.connections) {
        let connected = connect_one(plan, server).await;
        sockets.push(connected.map_err(|why| format!("cannot connect to {server}: {why}"))?);
    }
    Ok(sockets)
}

async fn connect_one(plan: &BenchPlan, server: &str) -> Result<ConnectedSocket, String> {
    let describe = |error: io::Error| error.to_string();
    let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(server)).await;
    let mut stream = stream.map_err(|_elapsed| "no answer in time".to_owned())?.map_err(describe)?;
    let address = stream.peer_addr().map_err(describe)?;
    let mut security = None;
    let login = match plan.servers.tls() {
        Some(tls) => {
            let session = tls.session(server).map_err(servers::describe_error)?;
            let secured = timeout(CONNECT_TIMEOUT, SecureStream::establish(stream, session)).await;
            let mut secured =
                secured.map_err(|_elapsed| "no answer to the TLS handshake in time".to_owned())?.map_err(describe)?;
            let login = log_in(plan, &mut secured).await?;
            let session;
            (stream, session) = secured.into_parts();
            security = Some(TlsState { tls: tls.clone(), server: server.to_owned(), session });
            login
        }
        None => log_in(plan, &mut stream).await?,
    };
    Ok(ConnectedSocket { stream: stream.into_std().map_err(describe)?, address, login, security })
}

/// Logs in, if the server requires it. Returns the login request, which is sent again after a reconnect.
async fn log_in(plan: &BenchPlan, stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> Result<Option<Bytes>, String> {
    let Some(login) = plan.servers.login() else { return Ok(None) };
    let log_in = async { if plan.is_binary { login.on_binary(stream).await } else { login.on(stream).await } };
    let required = timeout(CONNECT_TIMEOUT, log_in).await;
    let required = required.map_err(|_elapsed| "no answer to the login in time".to_owned())?;
    Ok(required
        .map_err(servers::describe_error)?
        .then(|| if plan.is_binary { login.sasl_request() } else { login.request() }.clone()))
}

/// Starts the threads, each with its share of connections and requests.
fn start(
    plan: &BenchPlan,
    mix: &Arc<RequestMix>,
    sockets: Vec<ConnectedSocket>,
    stop: &Arc<AtomicBool>,
    sender: &mpsc::Sender<DriverEvent>,
) -> io::Result<(Vec<JoinHandle<()>>, Instant)> {
    let length = match plan.length {
        RunLength::For(length) => Some(length),
        RunLength::Operations(_) => None,
    };
    let mut shares: Vec<Vec<(u64, ConnectedSocket)>> = (0..plan.threads).map(|_| Vec::new()).collect();
    for (number, socket) in sockets.into_iter().enumerate() {
        shares[number % plan.threads].push((number as u64, socket));
    }
    let mut drivers = Vec::with_capacity(plan.threads);
    for (thread, share_of_sockets) in shares.into_iter().enumerate() {
        let (thread, threads) = (thread as u64, plan.threads as u64);
        let pace = match plan.requests {
            LoopMode::Closed { pipeline } => Pacing::Closed { pipeline },
            LoopMode::Open { rate } => Pacing::Open(Arrivals::new(rate, thread, threads)),
        };
        let budget = match plan.length {
            RunLength::For(_) => u64::MAX,
            RunLength::Operations(count) => share(count, thread, threads),
        };
        let timeline = Timeline::new(plan.warm_up, length);
        let config = DriverConfig { pace, timeline, budget, timeout: plan.timeout };
        drivers.push(LoadDriver::new(config, mix, share_of_sockets, Arc::clone(stop), sender.clone())?);
    }
    let start = driver::now();
    let threads = drivers.into_iter().enumerate().map(|(thread, driver)| {
        std::thread::Builder::new().name(format!("bench-{thread}")).spawn(move || driver.run(start))
    });
    Ok((threads.collect::<io::Result<_>>()?, start))
}

/// A progress line that is redrawn every second, if standard error is a terminal.
struct StatusLine {
    on_terminal: bool,
}

impl StatusLine {
    fn new() -> Self {
        let on_terminal = io::stderr().is_terminal();
        if on_terminal {
            print_stderr(format_args!("warming up"));
        }
        Self { on_terminal }
    }

    fn show(&mut self, line: &str) {
        if self.on_terminal {
            print_stderr(format_args!("\r\x1b[K{line}"));
        }
    }

    fn end(&mut self) {
        self.show("");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_that_counts_is_the_plan_s_or_until_the_last_answer() {
        let plan = |message: &str| {
            let message = std::iter::once("bench").chain(message.split_whitespace());
            BenchPlan::from_arguments(&command().try_get_matches_from(message).expect("legal flags")).expect("a plan")
        };
        let seconds = Duration::from_secs;
        let timed = plan("--duration 10s --warm-up 2s");
        assert_eq!(measured_time(&timed, None, seconds(11)), seconds(10));
        assert_eq!(measured_time(&timed, None, seconds(15)), seconds(13));
        assert_eq!(measured_time(&timed, Some(seconds(5)), seconds(4)), seconds(3));
        assert_eq!(measured_time(&timed, Some(seconds(1)), seconds(0)), seconds(0));
        assert_eq!(measured_time(&plan("--operations 5 --warm-up 2s"), None, seconds(7)), seconds(5));
    }
}
