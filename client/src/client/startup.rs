//! The first discovery of the cluster, and what calls do until it has succeeded.
//!
//! Nothing is sent to the seeds before that: they may be memcached servers, each of which has its own keys.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use super::ClientState;
use super::refresh::{discovery_params, jittered};
use super::view::ClusterView;
use crate::error::Error;
use crate::link::Link;
use crate::topology::discover;

/// The wait after the first failed attempt. It doubles with each further one.
const WAIT_MIN: Duration = Duration::from_millis(100);

/// The longest wait, so that a cache is used soon after it has started.
const WAIT_MAX: Duration = Duration::from_secs(1);

const NOT_ANSWERED: &str = "no server has answered yet";

/// How far a client is with its first discovery.
#[derive(Debug)]
pub(super) enum Startup {
    FirstAttempt,
    /// The last attempt has failed with this error, and another will follow.
    Failed(Error),
    Done,
}

impl ClientState {
    /// Returns the current view. A lazy client waits for its first attempt, until `deadline` at most.
    pub(super) async fn discovered_view(&self, deadline: Instant) -> Result<Arc<ClusterView>, Error> {
        let view = self.view.load_full();
        if !view.topology.servers().is_empty() {
            return Ok(view);
        }

        // The state below shows whether the wait has timed out.
        let mut startup = self.startup.subscribe();
        let _ = timeout_at(deadline, startup.wait_for(|state| !matches!(state, Startup::FirstAttempt))).await;

        match &*startup.borrow() {
            Startup::FirstAttempt => Err(Error::NotSent(NOT_ANSWERED)),
            // The caller has sent nothing, so its error must not suggest otherwise.
            Startup::Failed(error) if error.may_have_been_applied() => {
                Err(Error::Connect(io::Error::other(error.to_string())))
            }
            Startup::Failed(error) => Err(error.duplicate()),
            Startup::Done => Ok(self.view.load_full()),
        }
    }
}

/// Tries the seeds until one answers, or the last clone of the client is dropped.
pub(super) async fn run(client: &Weak<ClientState>) {
    let mut wait = WAIT_MIN;

    while let Some(shared) = client.upgrade() {
        let Err(error) = discover_from_seeds(&shared).await else { return };
        shared.startup.send_replace(Startup::Failed(error));
        drop(shared);

        sleep(jittered(wait)).await;
        wait = WAIT_MAX.min(wait * 2);
    }
}

/// Installs the view of the first seed that answers, or returns the error of the last one.
pub(super) async fn discover_from_seeds(shared: &ClientState) -> Result<(), Error> {
    let ClientState { seeds, options, link_config, refresh_signal, .. } = shared;
    let mut failure = Error::NotSent(NOT_ANSWERED);
    let mut links = Vec::new();

    for seed in seeds {
        let link = Arc::new(Link::new(seed, link_config, refresh_signal));
        let discovered = discover(&link, &discovery_params(seeds, options, None)).await;
        links.push(link);

        match discovered {
            Ok(topology) => {
                shared.view.store(Arc::new(ClusterView::of(topology, &links, link_config, refresh_signal)));
                shared.startup.send_replace(Startup::Done);
                return Ok(());
            }
            Err(error) => failure = error,
        }
    }
    Err(failure)
}
