//! How a node stops without a gap for clients: it serves until others hold its data and know that it goes, finishes its
//! clients' requests, and ends.
//!
//! Clients can connect until the end. Many clients avoid a node that refuses them for longer than a restart takes, but
//! ask again if a connection closes. Must not know what told the node to stop.

use std::io;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::Duration;

use memring_engine::control::Control;

use super::Process;
use crate::control::ControlLoop;
use crate::signals::Signals;
use crate::worker::{Phase, STOP_GRACE};

/// How long what was announced at the stop has to leave on links that are up.
const ANNOUNCE_DELAY: Duration = Duration::from_millis(100);

/// How often a node that is to stop looks whether it may.
const STOP_WAIT_POLL: Duration = Duration::from_millis(20);

/// How often it is looked whether the clients are gone, and then the workers.
const EXIT_POLL: Duration = Duration::from_millis(5);

impl Process {
    /// Stops so that no request is lost and nobody misses this node's copies; ends early, and says false, at a second signal.
    pub(super) async fn stop_gracefully(
        &self,
        control: &Rc<ControlLoop>,
        stop_wait: Duration,
        signals: &mut Signals,
    ) -> bool {
        let stopped = async {
            self.until_copies_are_safe(control, stop_wait).await;
            // Clients are served meanwhile: others have taken over by the end.
            control.call(Control::stop);
            tokio::time::sleep(ANNOUNCE_DELAY).await;
            self.finish_clients().await;
        };
        tokio::select! {
            () = stopped => true,
            stop = signals.next() => {
                tracing::info!("{stop}");
                false
            }
        }
    }

    /// Until enough others hold what this node holds, or for `stop_wait`: in a rolling restart, stopping while the node before
    /// is still copying would leave partitions with one copy, or none.
    async fn until_copies_are_safe(&self, control: &Rc<ControlLoop>, stop_wait: Duration) {
        self.stopping.store(true, Ordering::Relaxed);
        control.call(|control, now, fx| control.depart(now, stop_wait, fx));
        while !self.shared.may_stop() {
            tokio::time::sleep(STOP_WAIT_POLL).await;
        }
    }

    /// Lets requests in flight finish and their replies leave. Whoever connects from now on is closed at once.
    async fn finish_clients(&self) {
        self.enter_phase(Phase::Finishing);
        let finished = async {
            while self.connections.current() > 0 {
                tokio::time::sleep(EXIT_POLL).await;
            }
        };
        let _ = tokio::time::timeout(STOP_GRACE, finished).await;
    }

    /// Ends the workers, and waits for them unless they hang. False if one does.
    pub(super) async fn join_workers(&self, handles: Vec<JoinHandle<io::Result<()>>>) -> bool {
        self.enter_phase(Phase::Ended);
        let exited = async {
            while !handles.iter().all(JoinHandle::is_finished) {
                tokio::time::sleep(EXIT_POLL).await;
            }
        };
        if tokio::time::timeout(STOP_GRACE, exited).await.is_err() {
            tracing::warn!("a worker does not stop; exiting without it");
            return false;
        }
        for handle in handles {
            if let Ok(Err(error)) = handle.join() {
                tracing::error!(%error, "a worker failed");
            }
        }
        true
    }
}
