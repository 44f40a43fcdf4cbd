//! What a mirror checks before it writes to a target.

use std::time::Duration;

use memring_client::feed::{Notes, Topic};
use tokio::time::{Instant, sleep};

use crate::cluster::{Cluster, Link, Stats};
use crate::context::{MirrorError, Setup};
use crate::listing::Listing;
use crate::state::{Checkpoint, FoundTarget, has_prefix};

/// A listing fails while a node of the target restarts, but for ever if only its balancer can be reached.
const LIST_FOR: Duration = Duration::from_secs(20);
const LIST_AGAIN_AFTER: Duration = Duration::from_secs(1);

pub(crate) fn check_direction(checkpoint: &Checkpoint) -> Result<(), MirrorError> {
    if checkpoint.from_ring == checkpoint.to_ring {
        let why = format!("--from and --to are the same cluster (ring {:016x})", checkpoint.to_ring);
        return Err(MirrorError::Direction(why));
    }
    if checkpoint.closes_circle() {
        let why = "the values would go in a circle: they are already mirrored from --to into --from. Stop that mirror, \
                   or use prefixes that do not overlap";
        return Err(MirrorError::Direction(why.to_owned()));
    }
    Ok(())
}

/// Warns of settings with which the target may refuse what the mirror sends.
pub(crate) async fn warn_of_limits(setup: &Setup, source: &Cluster, target: &Cluster) -> Result<(), String> {
    let of_source = Link::default().stats(source, "settings").await?;
    let of_target = Link::default().stats(target, "settings").await?;

    if of_target.text("flush_enabled") == Some("no") {
        (setup.warn)("the target runs with -F, so each flush of the source and each gap leaves an open gap");
    }
    if let Some((needed, allowed)) = of_source.number("item_size_max").zip(of_target.number("item_size_max"))
        && allowed < needed
        && setup.policy.topic == Topic::Values
    {
        (setup.warn)(&format!("the target refuses values above {allowed} bytes; give it -I {needed}, like the source"));
    }
    Ok(())
}

/// Finds out what the target has got from this mirror, and whether it holds other items with the mirror's prefixes.
pub(crate) async fn examine_target(
    setup: &Setup,
    own: &Checkpoint,
    last: Option<&Checkpoint>,
    target: &Cluster,
    notes: Notes,
) -> Result<FoundTarget, String> {
    let checkpoint = own.find_last(&setup.route(), &[&notes]);
    let known = last.filter(|last| last.to_ring == own.to_ring).or(checkpoint.as_ref());
    let known = known.map_or(&[][..], |known| &known.prefixes);

    let is_new = |key: &[u8]| has_prefix(key, &own.prefixes) && !has_prefix(key, known);
    let must_be_empty = setup.policy.topic == Topic::Values && own.prefixes.iter().any(|own| is_new(own.as_bytes()));
    let has_older_items = must_be_empty && may_hold(setup, target, is_new).await?;

    Ok(FoundTarget { notes, checkpoint, has_older_items, is_old_ring_up: false })
}

async fn may_hold(setup: &Setup, target: &Cluster, is_wanted: impl Fn(&[u8]) -> bool) -> Result<bool, String> {
    let stats = Link::default().stats(target, "cluster").await?;
    if stats.number("curr_items") == Some(0) && is_of_all_nodes(&stats) {
        return Ok(false);
    }

    let search = async || {
        let mut listing = Listing::open(target, usize::MAX).await?;
        while let Some(keys) = listing.next_keys().await? {
            if keys.iter().any(|listed| is_wanted(&listed.key)) {
                return Ok(true);
            }
        }
        Ok::<_, String>(false)
    };

    let began = Instant::now();
    loop {
        match search().await {
            Ok(has_key) => return Ok(has_key),
            Err(_) if began.elapsed() < LIST_FOR => sleep(LIST_AGAIN_AFTER).await,
            Err(why) => {
                let why = format!("cannot list the keys of the target: {why}");

                // A later attempt can succeed if the cause is a node that is away.
                if !is_of_all_nodes(&Link::default().stats(target, "cluster").await?) {
                    return Err(why);
                }
                (setup.warn)(&why);
                return Ok(true);
            }
        }
    }
}

fn is_of_all_nodes(stats: &Stats) -> bool {
    stats.number("nodes") == stats.number("nodes_answered")
}
