//! Decides which peers this node avoids, and which it queries last, from pings and from what the workers have seen.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

use memring_protocol::version::Slot;

use super::machine::{Control, Watch, Watched};
use crate::cluster::slow_peers::WINDOW;
use crate::now::{Mono, Now};

/// With fewer replies than this in a window, pings show how fast a peer is.
const REPLIES_MIN: u64 = 8;

impl Watch {
    pub(super) fn on_ping(&mut self, now: Mono, peer: SocketAddr) {
        self.peers.entry(peer).or_default().health.on_ping(now);
    }

    pub(super) fn last_ping(&self, peer: SocketAddr) -> Option<Mono> {
        self.peers.get(&peer)?.health.last_ping()
    }

    pub(super) fn is_awaited(&self, peer: SocketAddr) -> bool {
        self.peers.get(&peer).is_some_and(|watched| watched.health.is_awaited())
    }

    /// Whether a peer answers, as far as this node knows.
    pub(super) fn is_responsive(&self, peer: SocketAddr) -> bool {
        self.peers.get(&peer).is_none_or(|watched| watched.health.is_responsive())
    }

    pub(super) fn answered_at(&self, peer: SocketAddr) -> Option<Mono> {
        self.peers.get(&peer)?.answered_at
    }

    /// Whether a peer knows this news of the node, and the node knows the peer's state.
    pub(super) fn is_up_to_date(&self, peer: SocketAddr, status_version: u64) -> bool {
        self.peers.get(&peer).is_some_and(|watched| watched.acked_version >= status_version && watched.heard)
    }

    /// Records that a peer has sent its status, and has received this version of this node's.
    pub(super) fn note_exchange(&mut self, peer: SocketAddr, status_version: u64) {
        let watched = self.peers.entry(peer).or_default();
        (watched.acked_version, watched.heard) = (status_version.max(watched.acked_version), true);
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&SocketAddr) -> bool) {
        self.peers.retain(|peer, _| keep(peer));
        self.pace.retain(keep);
    }
}

impl Control {
    /// A connection to a peer was refused, reset or ended.
    pub(super) fn record_link_loss(&mut self, now: Now, peer: SocketAddr) {
        self.change(peer, |watched| watched.health.on_lost(now.mono));
    }

    /// The ping sent to `from` at `sent` was answered.
    pub(super) fn record_pong(&mut self, now: Now, from: SocketAddr, sent: Mono) {
        // Take in lost links first: if a worker has lost its link since, this answer is older than the loss.
        self.take_lost();
        self.change(from, |watched| {
            watched.health.on_pong(now.mono, sent);
            watched.answered_at = watched.answered_at.max(Some(sent));
            watched.pongs.0 += 1;
            watched.pongs.1 += now.mono.since(sent).as_micros() as u64;
        });
    }

    fn take_lost(&mut self) {
        for (peer, at) in self.shared.peers.take_lost() {
            self.change(peer, |watched| watched.health.on_lost(at));
        }
    }

    /// Judges all peers once a tick. `slept`: this tick came late.
    pub(super) fn evaluate_health(&mut self, now: Now, slept: bool) {
        if slept {
            self.watch.awake_since = now.mono;
        }
        self.take_lost();
        let (slots, awake_since) = (self.slots(), self.watch.awake_since);
        for peer in self.watch.peers.keys().copied().collect::<Vec<_>>() {
            let unanswered_since = slots.get(&peer).and_then(|slot| self.shared.peers.waiting_since(*slot));
            self.change(peer, |watched| watched.health.evaluate(now.mono, unanswered_since, awake_since));
        }
        if now.mono >= self.watch.window_ends {
            self.watch.window_ends = now.mono.after(WINDOW);
            self.evaluate_latency(&slots);
        }
    }

    fn evaluate_latency(&mut self, slots: &BTreeMap<SocketAddr, Slot>) {
        let Watch { peers, pace, .. } = &mut self.watch;
        for (peer, watched) in peers.iter_mut() {
            let Some(slot) = slots.get(peer) else { continue };
            let (took, sums) = self.shared.latency_since(*slot, watched.replies_before, REPLIES_MIN);
            watched.replies_before = sums;
            let (count, took_us) = std::mem::take(&mut watched.pongs);
            let pinged = (count > 0).then(|| Duration::from_micros(took_us / count.max(1)));
            if let Some(took) = took.or(pinged) {
                pace.record(*peer, took);
            }
        }
        pace.evaluate();
        let slow: Vec<SocketAddr> = pace.slow().collect();
        for peer in peers.keys() {
            self.shared.peers.set_slow(*peer, slow.contains(peer));
        }
    }

    fn slots(&self) -> BTreeMap<SocketAddr, Slot> {
        let topology = self.shared.topology();
        let members = topology.layout().map_or(&[][..], |layout| &layout.config.members);
        let address = |slot| Some((topology.peer(slot)?.address, slot));
        members.iter().filter_map(|member| address(member.slot)).collect()
    }

    /// Updates the state of a peer, and notifies the workers if they must treat it differently.
    fn change<T>(&mut self, peer: SocketAddr, what: impl FnOnce(&mut Watched) -> T) {
        let watched = self.watch.peers.entry(peer).or_default();
        let before = (watched.health.trips(), watched.health.trust());
        what(watched);
        let (trips, trust) = (watched.health.trips(), watched.health.trust());
        // Only on a change: a worker may have lost its link since.
        if (trips, trust) != before {
            tracing::debug!(%peer, ?trust, "peer judged by its answers");
            self.shared.peers.set_trust(peer, trust);
            self.shared.peers.trips.fetch_add(trips - before.0, Ordering::Relaxed);
        }
    }
}
