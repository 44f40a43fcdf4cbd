//! Graceful shutdown: the node serves until others hold its data and know that it is leaving, finishes its clients'
//! requests, and exits.
//!
//! Clients can connect until the end. Many clients avoid a node that refuses them for longer than a restart takes, but
//! retry if a connection closes.

use std::io;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::Duration;

use memring_cluster::departure::StopWait;
use memring_engine::control::Control;
use memring_server::node::control::ControlLoop;
use memring_server::runtime::signals::Signals;
use memring_server::worker::{Phase, STOP_GRACE};

use super::Process;
use super::persistence::SAVE_STALL_MAX;

/// The time that the stop announcement gets to be sent on the open links.
const ANNOUNCE_DELAY: Duration = Duration::from_millis(100);

/// How often a stopping node checks whether its copies are safe.
const STOP_WAIT_POLL: Duration = Duration::from_millis(20);

/// The poll interval while waiting for the clients to close, and then for the workers to exit.
const EXIT_POLL: Duration = Duration::from_millis(5);

impl Process {
    /// Stops without losing a request or a copy that others need. A second signal cuts it short, and then the result is
    /// false.
    pub(super) async fn stop_gracefully(
        &self,
        control: &Rc<ControlLoop>,
        delay: Duration,
        stop_wait: StopWait,
        signals: &mut Signals,
    ) -> bool {
        let stopped = async {
            // A load balancer learns of the stop from its next probe, and its open requests must end before ours do.
            self.stopping.store(true, Ordering::Relaxed);
            tokio::time::sleep(delay).await;

            self.leave(control, stop_wait).await;
        };
        tokio::select! {
            () = stopped => true,
            stop = signals.next() => {
                tracing::info!("{stop}");
                false
            }
        }
    }

    /// Stops for a restart with another address. The other nodes cannot reach this one, so it does not wait for them.
    ///
    /// It does not report that it is stopping, because systemd would then wait for the process to end, and kill it.
    pub(super) async fn stop_for_restart(&self, control: &Rc<ControlLoop>) {
        self.leave(control, StopWait::Total(Duration::ZERO)).await;
    }

    async fn leave(&self, control: &Rc<ControlLoop>, stop_wait: StopWait) {
        self.until_copies_are_safe(control, stop_wait).await;

        // Announce the stop, and keep serving clients while the other nodes take over.
        control.call(Control::stop);
        tokio::time::sleep(ANNOUNCE_DELAY).await;
        self.finish_clients().await;
    }

    /// Waits, at most `stop_wait`, until enough other nodes hold this node's data. In a rolling restart, stopping while
    /// the previous node is still recovering would leave partitions with one copy or none.
    async fn until_copies_are_safe(&self, control: &Rc<ControlLoop>, stop_wait: StopWait) {
        control.call(|control, now, fx| control.depart(now, stop_wait, fx));
        while !self.shared.lifecycle.may_stop() {
            tokio::time::sleep(STOP_WAIT_POLL).await;
        }
    }

    /// Lets the requests in flight finish and their replies be sent. New connections are closed at once.
    async fn finish_clients(&self) {
        self.enter_phase(Phase::Finishing);
        let finished = async {
            while self.connections.current() > 0 {
                tokio::time::sleep(EXIT_POLL).await;
            }
        };
        let _ = tokio::time::timeout(STOP_GRACE, finished).await;
    }

    /// Makes the workers exit, and joins them. Returns false if one hangs, or a signal ends the wait. It is worth a
    /// long wait only if the node saves its items afterwards.
    pub(super) async fn join_workers(
        &self,
        handles: Vec<JoinHandle<io::Result<()>>>,
        is_planned: bool,
        signals: &mut Signals,
    ) -> bool {
        self.enter_phase(Phase::Ended);
        let exited = async {
            while !handles.iter().all(JoinHandle::is_finished) {
                tokio::time::sleep(EXIT_POLL).await;
            }
        };

        let saves_items = is_planned && self.shared.settings().keeps_items;
        let timeout = if saves_items { SAVE_STALL_MAX } else { STOP_GRACE };
        let have_exited = tokio::select! {
            outcome = tokio::time::timeout(timeout, exited) => outcome.is_ok(),
            stop = signals.next(), if saves_items => {
                tracing::info!("{stop}");
                false
            }
        };

        if !have_exited {
            if saves_items {
                tracing::error!("the items are not saved, because a worker has not stopped");
            } else {
                tracing::warn!("a worker does not stop; exiting without it");
            }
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
