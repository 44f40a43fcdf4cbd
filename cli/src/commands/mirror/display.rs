//! Tells the operator what happens: a line for each event, and in a terminal a line with the progress.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use memring_client::Partition;
use memring_client::feed::Topic;
use memring_mirror::{Mirror, Obstacle, Policy, Setup, Status};
use tokio::time::sleep;

use crate::items::progress::CopyProgress;
use crate::output::outcome::print_error;

const UPDATE_EVERY: Duration = Duration::from_millis(200);

pub(super) struct Display {
    policy: Policy,
    progress: RefCell<CopyProgress>,
    /// The status up to which events have been printed.
    reported: Cell<Status>,
}

impl Display {
    pub(super) fn new(policy: Policy) -> Self {
        Self { policy, progress: RefCell::new(CopyProgress::new(false)), reported: Cell::default() }
    }

    pub(super) async fn run(&self, mirror: &Mirror) -> ! {
        loop {
            sleep(UPDATE_EVERY).await;
            let status = mirror.status();

            if status.totals.early_repeats > self.reported.get().totals.early_repeats {
                mirror.warn(
                    "repeats are sent early",
                    "too many wait; choose a shorter --repeat-after, or fewer prefixes",
                );
            }
            self.report_events(status);
            if let Some(obstacle) = status.obstacle.filter(|_| status.has_open_gap()) {
                mirror.warn("there is a gap", &obstacle.to_string());
            }

            // A log gets no progress while all is well.
            let mut progress = self.progress.borrow_mut();
            if progress.is_on_terminal() || !status.is_caught_up {
                progress.show_line(|_| progress_line(&status));
            }
        }
    }

    pub(super) fn report_start(&self, setup: &Setup, has_resumed: bool) {
        let verb = if has_resumed { "resumed" } else { "started" };
        let what = format!("{} of {}", self.policy.topic.name(), scope(&self.policy));
        let [from, to] = [&setup.source, &setup.target].map(|side| side.addresses().join(","));
        self.say(&format!("{verb}: mirroring the {what} from {from} to {to}"));
    }

    pub(super) fn report_end(&self, status: Status) {
        self.progress.borrow_mut().end();

        // The target may have been flushed since the last update.
        self.report_events(status);
        if status.totals.dropped > 0 {
            self.say(&format!("values that were not copied: {}", status.totals.dropped));
        }
    }

    pub(super) fn say(&self, line: &str) {
        let mut progress = self.progress.borrow_mut();
        progress.end();
        progress.print(&format!("{line}\n"));
    }

    pub(super) fn warn(&self, line: &str) {
        self.progress.borrow_mut().end();
        print_error(line);
    }

    /// Prints what has happened since the previous call.
    fn report_events(&self, status: Status) {
        let before = self.reported.replace(status);

        for event in events(&self.policy, &before, &status) {
            self.say(&event);
        }
    }
}

/// Names the keys that the mirror handles.
fn scope(policy: &Policy) -> String {
    match policy.prefixes.join(" or ") {
        prefixes if prefixes.is_empty() => "all keys".to_owned(),
        prefixes => format!("the keys that begin with {prefixes}"),
    }
}

fn events(policy: &Policy, before: &Status, now: &Status) -> Vec<String> {
    let mut events = Vec::new();
    if now.totals.gaps > before.totals.gaps {
        events.push("gap: the target may have missed changes that the source no longer has in its feed".to_owned());
    }

    if now.totals.healed_gaps > before.totals.healed_gaps {
        events.push(format!("gap healed: flushed {} in the target", scope(policy)));
    } else if before.obstacle == Some(Obstacle::OpenGap) && !now.has_open_gap() {
        events.push("gap acknowledged".to_owned());
    }

    let is_move = policy.topic == Topic::Values;
    if let Some(obstacle) = now.obstacle.filter(|_| is_move && now.obstacle != before.obstacle) {
        events.push(format!("clients must wait: {obstacle}"));
    }

    let is_ready = |status: &Status| status.is_caught_up && status.obstacle.is_none();
    if is_ready(now) && !is_ready(before) {
        events.push(if is_move { "caught up: clients can move" } else { "caught up" }.to_owned());
    } else if before.is_caught_up && !now.is_caught_up {
        events.push(format!("behind: {}", progress_line(now)));
    }
    events
}

fn progress_line(status: &Status) -> String {
    let Status { lag, backlog, totals, .. } = status;
    let stage = match status.copy_from {
        Some(partition) => format!("copying, {} %", 100 * partition / Partition::all().count()),
        None => "following".to_owned(),
    };
    format!("{stage}, {} sent, {backlog} waiting, lag {:.1} s", totals.sent, lag.as_secs_f64())
}
