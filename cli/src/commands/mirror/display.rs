//! Tells the operator what happens: a line for each event, and in a terminal a line with the progress.

use std::convert::Infallible;
use std::time::Duration;

use memring_client::Partition;
use memring_client::feed::Topic;
use tokio::time::sleep;

use super::context::Mirror;
use super::state::{Policy, Status};

const UPDATE_EVERY: Duration = Duration::from_millis(200);

pub(super) const OPEN_GAP: &str = "the target may serve outdated values. Flush it or let them expire, and then run the \
                                   same command with --acknowledge-gap. With --prefix or --allow-flush-all, gaps heal";

pub(super) async fn run(mirror: &Mirror) -> Infallible {
    loop {
        sleep(UPDATE_EVERY).await;
        let status = mirror.state.borrow_mut().status(mirror.now());

        report_events(mirror, status);
        if status.has_open_gap {
            mirror.warn("there is a gap", OPEN_GAP);
        }

        // A log gets no progress while all is well.
        let mut progress = mirror.progress.borrow_mut();
        if progress.is_on_terminal() || !status.is_caught_up {
            progress.show_line(|_| progress_line(&status));
        }
    }
}

/// Prints what has happened since the previous call.
pub(super) fn report_events(mirror: &Mirror, status: Status) {
    let before = mirror.reported.replace(status);

    for event in events(&mirror.policy, &before, &status) {
        mirror.say(&event);
    }
}

/// Names the keys that the mirror handles.
pub(super) fn scope(policy: &Policy) -> String {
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
    } else if before.has_open_gap && !now.has_open_gap {
        events.push("gap acknowledged".to_owned());
    }

    match (before.is_caught_up, now.is_caught_up) {
        (false, true) if policy.topic == Topic::Values => events.push("caught up: clients can move".to_owned()),
        (false, true) => events.push("caught up".to_owned()),
        (true, false) => events.push(format!("behind: {}", progress_line(now))),
        _ => {}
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
