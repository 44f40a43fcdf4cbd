//! Starts a mirror, runs its tasks, and decides at its stop whether clients can rely on the target.

use std::rc::Rc;
use std::time::Duration;

use memring_client::feed::Topic;
use tokio::time::{sleep, timeout};

use crate::cluster::{Cluster, Link};
use crate::context::{Mirror, MirrorError, RETRY_AFTER, Setup};
use crate::monitor::{self, Side};
use crate::state::{Checkpoint, MirrorState, Obstacle};
use crate::{copier, preflight, reader, sender};

/// How long a stopping mirror sends changes, and then saves. Kubernetes allows 30 seconds for both.
const FINISH_TIMEOUT: Duration = Duration::from_secs(20);
const LAST_SAVE_TIMEOUT: Duration = Duration::from_secs(7);

const FINISH_POLL: Duration = Duration::from_millis(10);

impl Mirror {
    /// Checks both clusters, finds the last checkpoint, and subscribes to the source's feed.
    pub async fn start(setup: &Setup) -> Result<Rc<Self>, MirrorError> {
        let (source, source_notes) = Cluster::find(&setup.source).await?;
        let (target, target_notes) = Cluster::find(&setup.target).await?;

        let mut own = Checkpoint::new(&setup.route(), &setup.policy, &source_notes, &target_notes);
        own.find_upstream(&source_notes);
        preflight::check_direction(&own)?;

        let last = own.find_last(&setup.route(), &[&source_notes, &target_notes]);
        let found = preflight::examine_target(setup, &own, last.as_ref(), &target, target_notes).await?;
        let subscription = reader::subscribe(&source, &setup.policy).await?;
        if let Some(why) = subscription.failure.filter(|_| last.is_none()) {
            return Err(why.into());
        }
        preflight::warn_of_limits(setup, &source, &target).await?;

        own.copies = Some(subscription.copies);
        let mut state = MirrorState::new(setup.policy.clone(), own, last.as_ref(), subscription.now);
        state.on_target_found(&found);
        let mirror = Self::new(setup.clone(), source, target, state);

        let (in_source, in_target) = tokio::join!(mirror.save_in(Side::Source), mirror.save_in(Side::Target));
        in_source.and(in_target)?;
        Ok(Rc::new(mirror))
    }

    /// Runs until `signal` returns, and then sends the last changes, unless it returns again. Needs a `LocalSet`.
    /// `pace` waits until this many existing items with this many bytes may be copied.
    pub async fn follow(
        self: &Rc<Self>,
        pace: impl AsyncFnMut(usize, u64),
        signal: impl AsyncFnMut(),
    ) -> Result<(), MirrorError> {
        tokio::select! {
            biased;
            () = self.until_stopped(signal) => Ok(()),
            error = monitor::run(self) => Err(error),
            never = reader::run(self) => match never {},
            never = sender::run(self) => match never {},
            never = copier::run(self, pace) => match never {},
        }
    }

    async fn until_stopped(&self, mut signal: impl AsyncFnMut()) {
        signal().await;

        let finished = async {
            // This precedes the stop, so each delayed flush is either seen as pending, or is among the last changes.
            self.keep_trying_to_save(Side::Source).await;
            self.state.borrow_mut().stop(self.now());

            while !self.state.borrow().has_finished() {
                sleep(FINISH_POLL).await;
            }
        };
        tokio::select! {
            biased;
            _ = timeout(FINISH_TIMEOUT, finished) => {}
            () = signal() => {}
        }
    }

    /// Saves the last checkpoint. Succeeds if the target has all changes, and nothing keeps clients from moving.
    pub async fn finish(&self) -> Result<(), MirrorError> {
        // If a save fails, the next process only repeats a little more.
        let (_, in_target, _, _) = tokio::join!(
            timeout(LAST_SAVE_TIMEOUT, self.save_in(Side::Source)),
            timeout(LAST_SAVE_TIMEOUT, self.save_in(Side::Target)),
            timeout(LAST_SAVE_TIMEOUT, monitor::probe(self, Side::Source)),
            timeout(LAST_SAVE_TIMEOUT, monitor::probe(self, Side::Target)),
        );
        let may_be_emptied = self.setup.policy.topic == Topic::Values && !matches!(in_target, Ok(Ok(())));

        let status = self.status();
        let why = match status.obstacle {
            Some(Obstacle::OpenGap) => format!("stopped with a gap: {}", Obstacle::OpenGap),
            Some(obstacle) => format!("stopped, but {obstacle}"),
            None if may_be_emptied || status.copy_from.is_some() || !self.state.borrow().has_finished() => {
                "stopped before the target had all changes; run the same command again to continue".to_owned()
            }
            None => return Ok(()),
        };
        Err(why.into())
    }

    async fn save_in(&self, side: Side) -> Result<(), String> {
        monitor::save(self, side, &mut Link::default()).await
    }

    async fn keep_trying_to_save(&self, side: Side) {
        while self.save_in(side).await.is_err() {
            sleep(RETRY_AFTER).await;
        }
    }
}

/// Accepts that the target of the mirror with this setup may serve outdated values. The mirror need not run.
pub async fn acknowledge_gap(setup: &Setup) -> Result<(), MirrorError> {
    let (source, source_notes) = Cluster::find(&setup.source).await?;
    let (target, target_notes) = Cluster::find(&setup.target).await?;

    let own = Checkpoint::new(&setup.route(), &setup.policy, &source_notes, &target_notes);
    let last = own.find_last(&setup.route(), &[&source_notes, &target_notes]);
    let last = last.filter(|last| last.prefixes == own.prefixes);
    let last = last.ok_or_else(|| "no mirror with this --from, --to, --mode and --prefix has run".to_owned())?;
    let request = last.acknowledgement().ok_or_else(|| "this mirror has no open gap".to_owned())?;

    for cluster in [source, target] {
        Link::default().notes(&cluster, &request).await?;
    }
    Ok(())
}
