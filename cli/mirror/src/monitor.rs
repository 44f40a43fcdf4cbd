//! Saves the checkpoint in both clusters, reads their notes, and follows the given addresses to another ring.

use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use memring_client::feed::{Notes, RingId};
use tokio::time::{Instant, sleep};

use crate::cluster::{Cluster, Link};
use crate::context::{Mirror, MirrorError};
use crate::state::Checkpoint;
use crate::{preflight, reader};

const CHECK_EVERY: Duration = Duration::from_secs(1);

/// If the given addresses lead only to another ring for this long, the mirror continues with that one.
const NEW_RING_AFTER: Duration = Duration::from_secs(5);

#[derive(Clone, Copy)]
pub(crate) enum Side {
    Source,
    Target,
}

impl Side {
    fn cluster(self, mirror: &Mirror) -> &Cluster {
        match self {
            Self::Source => &mirror.source,
            Self::Target => &mirror.target,
        }
    }
}

/// Ends only if the mirror must not go on.
pub(crate) async fn run(mirror: &Mirror) -> MirrorError {
    let mut tasks = FuturesUnordered::new();
    for side in [Side::Source, Side::Target] {
        tasks.push(keep_saving(mirror, side).boxed_local());
        tasks.push(follow_addresses(mirror, side).boxed_local());
    }
    tasks.next().await.expect("there are tasks")
}

async fn keep_saving(mirror: &Mirror, side: Side) -> MirrorError {
    let mut link = Link::default();
    loop {
        if let Err(why) = save(mirror, side, &mut link).await {
            mirror.warn("cannot save the progress", &why);
        }
        if let Err(error) = preflight::check_direction(&mirror.state.borrow().checkpoint) {
            return error;
        }

        link.refresh_members(side.cluster(mirror)).await;
        sleep(CHECK_EVERY).await;
    }
}

/// Saves the checkpoint in one cluster, and takes its notes.
pub(crate) async fn save(mirror: &Mirror, side: Side, link: &mut Link) -> Result<(), String> {
    let cluster = side.cluster(mirror);
    link.open(cluster).await?;

    let sent = mirror.now();
    let request = mirror.state.borrow_mut().next_checkpoint().to_request();
    let notes = link.notes(cluster, &request).await?;

    match side {
        Side::Source => mirror.state.borrow_mut().on_source_notes(&notes),
        Side::Target => mirror.state.borrow_mut().on_target_notes(sent, &notes),
    }
    Ok(())
}

async fn follow_addresses(mirror: &Mirror, side: Side) -> MirrorError {
    let mut other_ring: Option<(RingId, Instant)> = None;
    loop {
        sleep(CHECK_EVERY).await;
        let Some(notes) = probe(mirror, side).await else {
            other_ring = None;
            continue;
        };

        other_ring.take_if(|(ring, _)| *ring != notes.ring);
        let (ring, since) = *other_ring.get_or_insert((notes.ring, Instant::now()));
        if since.elapsed() < NEW_RING_AFTER {
            continue;
        }

        let switched = match side {
            Side::Source => switch_source(mirror, notes).await,
            Side::Target => switch_target(mirror, notes, since).await,
        };
        match switched {
            Ok(()) => {
                (mirror.setup.warn)(&format!("following {} to another ring, {ring}", side.cluster(mirror).name()))
            }
            Err(MirrorError::Failed(why)) => mirror.warn("cannot continue with another ring", &why),
            Err(error) => return error,
        }
    }
}

/// Checks where the given addresses lead. That takes a new connection, because a balancer may keep the old ones.
pub(crate) async fn probe(mirror: &Mirror, side: Side) -> Option<Notes> {
    let applied = mirror.state.borrow().applied();
    let other = side.cluster(mirror).probe().await;

    match side {
        Side::Source => mirror.state.borrow_mut().on_source_probed(other.is_some()),
        Side::Target => mirror.state.borrow_mut().on_target_probed(other.is_some(), applied),
    }
    other
}

async fn switch_source(mirror: &Mirror, notes: Notes) -> Result<(), MirrorError> {
    // After a move, the old address may lead to the target, which must not be flushed for that.
    let mut own = Checkpoint { from_ring: notes.ring.0, sequence: 0, ..mirror.state.borrow().checkpoint.clone() };
    own.find_upstream(&notes);
    preflight::check_direction(&own)?;

    let source = mirror.source.other(&notes);
    let subscription = reader::subscribe(&source, &mirror.setup.policy).await?;

    mirror.source.switch_to(source);
    mirror.state.borrow_mut().on_new_source(notes.ring, subscription.now);
    preflight::check_direction(&mirror.state.borrow().checkpoint)
}

async fn switch_target(mirror: &Mirror, notes: Notes, diverted_since: Instant) -> Result<(), MirrorError> {
    let last = mirror.state.borrow().checkpoint.clone();
    let own = Checkpoint { to_ring: notes.ring.0, sequence: 0, ..last.clone() };
    preflight::check_direction(&own)?;

    let target = mirror.target.other(&notes);
    let mut found = preflight::examine_target(&mirror.setup, &own, Some(&last), &target, notes).await?;
    found.is_old_ring_up = mirror.target.has_answered_since(diverted_since);

    mirror.target.switch_to(target);
    mirror.state.borrow_mut().on_target_found(&found);
    preflight::check_direction(&mirror.state.borrow().checkpoint)
}
