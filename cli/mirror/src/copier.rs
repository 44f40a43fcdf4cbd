//! Lists the keys that exist in the source, and adds them to the changes. They take the same way to the target, so the
//! copy cannot replace a newer value.

use std::time::Duration;

use tokio::time::sleep;

use crate::context::{Mirror, RETRY_AFTER};
use crate::listing::Listing;
use crate::state::Task;

/// How often a listing that is ahead of the sender checks whether it may continue.
const WAIT_FOR_SENDER: Duration = Duration::from_millis(10);

/// The pause after a failed listing, because each attempt makes all nodes list their keys from the start.
const LIST_AGAIN_AFTER: Duration = Duration::from_secs(2);

pub(crate) async fn run(mirror: &Mirror, mut pace: impl AsyncFnMut(usize, u64)) -> ! {
    loop {
        if let Err(why) = list(mirror, &mut pace).await {
            mirror.warn("cannot list the keys", &why);
            sleep(LIST_AGAIN_AFTER).await;
        }
        sleep(RETRY_AFTER).await;
    }
}

/// Lists what remains to be copied. Ends early if the copy must begin again.
async fn list(mirror: &Mirror, pace: &mut impl AsyncFnMut(usize, u64)) -> Result<(), String> {
    let state = || mirror.state.borrow();
    let round = state().copy.round();
    let is_wanted = || state().copy.round() == round && !state().is_stopping();

    let Some(first) = state().copy.unlisted_from().filter(|_| is_wanted()) else { return Ok(()) };
    let Some(copies) = state().coverage.copies() else { return Ok(()) };
    let mut listing = Listing::open(&mirror.source, copies).await?;

    while let Some(mut keys) = listing.next_keys().await? {
        keys.retain(|listed| listed.partition >= first && state().must_copy(&listed.key));

        let turn = async {
            pace(keys.len(), keys.iter().map(|listed| u64::from(listed.bytes)).sum()).await;
            while !state().wants_listed() {
                sleep(WAIT_FOR_SENDER).await;
            }
        };
        listing.wait_for(turn).await?;
        if !is_wanted() {
            return Ok(());
        }

        let tasks = keys.into_iter().map(|listed| (listed.key, Task::copy(listed.bytes))).collect();
        mirror.state.borrow_mut().on_listed(tasks, Some(listing.checked_partition().max(first)));
        mirror.has_work.notify_one();
        tokio::task::yield_now().await;
    }

    if is_wanted() {
        mirror.state.borrow_mut().on_listed(Vec::new(), None);
    }
    Ok(())
}
