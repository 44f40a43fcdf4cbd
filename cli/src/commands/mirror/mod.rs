//! `memring mirror`: follows the feed of one cluster, the *source*, and changes another, the *target*.
//!
//! ```text
//! reader ── pages ──► state/ ── batches ──► sender ◄── values
//! copier ── keys ───►   └────── status ───► display, metrics
//! ```
//!
//! `state/` makes the decisions, and the other files do the I/O. This file starts and stops them, and saves checkpoints.

mod cluster;
mod context;
mod copier;
mod display;
mod metrics;
mod options;
mod reader;
mod sender;
mod state;
mod values;

use std::net::SocketAddr;
use std::process::ExitCode;
use std::rc::Rc;
use std::time::Duration;

use clap::ArgMatches;
use memring_client::Token;
use memring_client::feed::{FeedRequest, Notes, Position};
use tokio::net::TcpListener;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::LocalSet;
use tokio::time::{sleep, timeout};

use self::cluster::{Cluster, Link};
use self::context::Mirror;
pub(crate) use self::options::command;
use self::state::{Checkpoint, MirrorState, Policy};
use crate::args::copy::rate_of;
use crate::output::outcome::{self, Failure};
use crate::output::print;
use crate::remote::side::{FROM, TO};

const SAVE_EVERY: Duration = Duration::from_secs(1);

/// How long a stopping mirror sends changes, and then saves. Kubernetes allows 30 seconds for both.
const FINISH_TIMEOUT: Duration = Duration::from_secs(20);
const LAST_SAVE_TIMEOUT: Duration = Duration::from_secs(3);

const FINISH_POLL: Duration = Duration::from_millis(10);

pub(crate) fn run(matches: &ArgMatches) -> ExitCode {
    outcome::block_on(LocalSet::new().run_until(start(matches)))
}

async fn start(matches: &ArgMatches) -> Result<ExitCode, Failure> {
    let policy = options::policy_of(matches)?;
    let source = Cluster::new(FROM.servers(matches)?.expect("--from is required"))?;
    let target = Cluster::new(TO.servers(matches)?.expect("--to is required"))?;

    let source_notes = Link::default().notes(&source, &FeedRequest::Notes).await?;
    let target_notes = Link::default().notes(&target, &FeedRequest::Notes).await?;
    let mut own = Checkpoint {
        from_ring: source_notes.ring.0,
        to_ring: target_notes.ring.0,
        started_ms: source_notes.now.since(Position(0)).as_millis() as u64,
        ..identity(&source, &target, &policy)
    };

    let last = own.find_last([&source_notes, &target_notes]);
    if matches.get_flag("acknowledge-gap") {
        return acknowledge(last, [&source, &target]).await;
    }
    own.find_upstream(&source_notes);
    check_direction(&own)?;

    let listener = listen(matches.get_one("metrics-listen").copied()).await?;
    let source_now = reader::subscribe(&source, &policy, last.is_none()).await?;
    let state = MirrorState::new(policy.clone(), own, last.as_ref(), source_now);
    let mirror = Rc::new(Mirror::new(source, target, policy, state));
    save_in_both(&mirror).await?;

    let signals = Signals::new().map_err(|error| format!("cannot handle signals: {error}"))?;
    let verb = if last.is_some() { "resumed" } else { "started" };
    let what = format!("{} of {}", mirror.policy.topic.name(), display::scope(&mirror.policy));
    mirror.say(&format!("{verb}: mirroring the {what} from {} to {}", mirror.source.name(), mirror.target.name()));

    let result = follow(&mirror, rate_of(matches), listener, signals).await;
    mirror.progress.borrow_mut().end();

    // The target may have been flushed since the display's last update.
    let status = mirror.state.borrow_mut().status(mirror.now());
    display::report_events(&mirror, status);

    result?;
    finish(&mirror).await
}

fn identity(source: &Cluster, target: &Cluster, policy: &Policy) -> Checkpoint {
    let mode = policy.topic.name().to_owned();
    let options = format!("{} {} {mode} {}", source.name(), target.name(), policy.prefixes.join(" "));
    Checkpoint { id: Token::of(options.as_bytes()).0, mode, prefixes: policy.prefixes.clone(), ..Checkpoint::default() }
}

fn check_direction(checkpoint: &Checkpoint) -> Result<(), Failure> {
    if checkpoint.from_ring == checkpoint.to_ring {
        return Err(Failure::Usage(format!("--from and --to are the same cluster (ring {:016x})", checkpoint.to_ring)));
    }
    if checkpoint.closes_circle() {
        let why = "the values would go in a circle: they are already mirrored from --to into --from. Stop that mirror, \
                   or use prefixes that do not overlap";
        return Err(Failure::Usage(why.to_owned()));
    }
    Ok(())
}

async fn acknowledge(last: Option<Checkpoint>, clusters: [&Cluster; 2]) -> Result<ExitCode, Failure> {
    let last = last.ok_or_else(|| "no mirror with this --from, --to, --mode and --prefix has run".to_owned())?;
    let request = last.acknowledgement().ok_or_else(|| "this mirror has no open gap".to_owned())?;

    for cluster in clusters {
        Link::default().notes(cluster, &request).await?;
    }
    print("gap acknowledged\n");
    Ok(ExitCode::SUCCESS)
}

async fn listen(address: Option<SocketAddr>) -> Result<Option<TcpListener>, String> {
    let Some(address) = address else { return Ok(None) };
    TcpListener::bind(address).await.map(Some).map_err(|error| format!("--metrics-listen {address}: {error}"))
}

/// Runs all tasks until the mirror was told to stop, and has sent what it can.
async fn follow(
    mirror: &Rc<Mirror>,
    rate: u32,
    listener: Option<TcpListener>,
    signals: Signals,
) -> Result<(), Failure> {
    tokio::select! {
        () = until_stopped(mirror, signals) => Ok(()),
        result = keep_saving(mirror, &mirror.source, MirrorState::on_source_notes) => result,
        result = keep_saving(mirror, &mirror.target, MirrorState::on_target_notes) => result,
        never = reader::run(mirror) => match never {},
        never = sender::run(mirror) => match never {},
        never = copier::run(mirror, rate) => match never {},
        never = display::run(mirror) => match never {},
        never = metrics::run(mirror, listener) => match never {},
    }
}

/// Saves the checkpoint in one cluster, and reads its notes. Ends only if the mirror must not go on.
async fn keep_saving(
    mirror: &Mirror,
    cluster: &Cluster,
    on_notes: fn(&mut MirrorState, &Notes),
) -> Result<(), Failure> {
    let mut link = Link::default();
    loop {
        match save(mirror, cluster, &mut link).await {
            Ok(notes) => on_notes(&mut mirror.state.borrow_mut(), &notes),
            Err(why) => mirror.warn("cannot save the progress", &why),
        }
        check_direction(&mirror.state.borrow().checkpoint)?;

        link.refresh_members(cluster).await;
        sleep(SAVE_EVERY).await;
    }
}

async fn save(mirror: &Mirror, cluster: &Cluster, link: &mut Link) -> Result<Notes, String> {
    link.open(cluster).await?;
    let request = mirror.state.borrow_mut().next_checkpoint().to_request();
    link.notes(cluster, &request).await
}

async fn save_in_both(mirror: &Mirror) -> Result<(), String> {
    let save_in = async |cluster| save(mirror, cluster, &mut Link::default()).await;
    let (in_source, in_target) = tokio::join!(save_in(&mirror.source), save_in(&mirror.target));
    in_source.and(in_target).map(drop)
}

async fn until_stopped(mirror: &Mirror, mut signals: Signals) {
    signals.next().await;
    mirror.state.borrow_mut().stop(mirror.now());

    let finished = async {
        while !mirror.state.borrow().has_finished() {
            sleep(FINISH_POLL).await;
        }
    };
    tokio::select! {
        _ = timeout(FINISH_TIMEOUT, finished) => {}
        () = signals.next() => {}
    }
}

/// Saves the last checkpoint, and says whether clients can rely on the target.
async fn finish(mirror: &Mirror) -> Result<ExitCode, Failure> {
    // If this fails, the next process only repeats a little more.
    let _ = timeout(LAST_SAVE_TIMEOUT, save_in_both(mirror)).await;

    let status = mirror.state.borrow_mut().status(mirror.now());
    if status.has_open_gap {
        return Err(format!("stopped with a gap: {}", display::OPEN_GAP).into());
    }
    if status.copy_from.is_some() || !mirror.state.borrow().has_finished() {
        return Err("stopped before the target had all changes; run the same command again to continue"
            .to_owned()
            .into());
    }

    mirror.say("stopped: the target has all changes");
    Ok(ExitCode::SUCCESS)
}

struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    fn new() -> std::io::Result<Self> {
        Ok(Self { interrupt: signal(SignalKind::interrupt())?, terminate: signal(SignalKind::terminate())? })
    }

    async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}
