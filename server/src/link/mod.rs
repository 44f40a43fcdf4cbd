//! Links between nodes: one from each thread to each peer that it talks to, and those that peers have dialled.
//!
//! A thread has its own links, so a reply arrives at the worker that asked. The side that dials sends requests, and the
//! other side replies. When an outgoing link ends, its open questions are lost, and the machine is told once. Must not
//! know what messages mean.
//!
//! ```text
//! outgoing   dial, preamble, requests out, replies in        outbox      what waits to be sent, bounded
//! incoming   requests in, replies out                        long_queue  of it, what goes in fragments
//! handshake  whose link is this, and which thread's?         arrivals    what comes, and its room
//! exchange   the turns that both take                         room        for large messages, the process's
//! ```

mod budget;
mod channel;
pub(crate) mod handshake;
mod inbox;
mod incoming;
mod long_queue;
mod outbox;
mod outgoing;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use memring_engine::effect::LinkId;
use memring_engine::now::Mono;
use memring_engine::state::PeerAddresses;
use memring_protocol::message::{Acknowledgement, Message, RequestId};
use socket2::TcpKeepalive;

pub(crate) use self::budget::LinkBudget;
use self::budget::PeerQueues;
pub(crate) use self::incoming::{Caller, serve};
pub(crate) use self::outbox::Outbox;
pub(crate) use self::outgoing::send;
use crate::chance::Rng;
use crate::reactor::{ReadResult, Socket};
use crate::security::Security;

/// Set in a preamble's features by a control thread: the link is for the other side's control thread.
pub(crate) const CONTROL_LINK: u64 = 1 << 63;

/// Unsent bytes of whole frames at which an outgoing link is given up: a peer that lets so much pile up is lost for now.
/// Long messages have a limit of their own ([`Room`]).
const LINK_QUEUE_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Unsent bytes of replies in whole frames at which an incoming link is no longer read. One frame may pass it. Long
/// replies have a limit of their own ([`Room`]).
const LINK_REPLY_BYTES_MAX: usize = 8 * 1024 * 1024;

/// How long a dial may take: a node of the same cluster answers within milliseconds.
const DIAL_TIMEOUT: Duration = Duration::from_millis(500);

/// How much longer the handshake of TLS may take: it is work, and waits for its turn.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// After a failed dial, or a link that ended as soon as it was up, a peer counts as lost for this long without another
/// dial, or as little as half of it by chance, so that all who lost it at once do not come back at once; twice as long after
/// each failure…
const REDIAL_PAUSE_MIN: Duration = Duration::from_millis(100);

/// … up to this: a node that is back waits no longer for its traffic.
const REDIAL_PAUSE_MAX: Duration = Duration::from_millis(400);

/// A link that lived for so long was no failure.
const STABLE_LINK_MIN: Duration = Duration::from_secs(1);

/// How long after its last failed dial a peer's pause is remembered: addresses that are gone must not pile up.
const BACKOFF_RETENTION: Duration = Duration::from_secs(60);

/// How long sent bytes may stay unacknowledged: after a cut the kernel would go on for a quarter of an hour, and try
/// again a minute after it healed. Longer than any stall that is not a failure.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(5);

/// After how long without a word the kernel asks whether the other side is still there: in large clusters most links rest most of
/// the time. Who is gone is told by gossip; this frees what its links hold, and keeps them alive in firewalls.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);

/// How much the kernel may hold unsent: enough to keep a fast network busy between two turns, and what a small message
/// that overtakes a large one waits behind at most, with what is on the way.
#[cfg(target_os = "linux")]
const KERNEL_UNSENT_BYTES_MAX: u32 = 512 * 1024;

/// How often it is told how much waits to be sent.
const QUEUE_REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// What one read may take at most.
const READ_BYTES: usize = 64 * 1024;

/// A thread's links.
pub(crate) struct Links {
    preamble: Bytes,
    addresses: Arc<PeerAddresses>,
    security: Arc<Security>,
    /// What is read, until the link has it: one link reads at a time.
    read_buffer: RefCell<Vec<u8>>,
    budget: Arc<LinkBudget>,
    outgoing: RefCell<BTreeMap<SocketAddr, Rc<Outbox>>>,
    backoffs: RefCell<BTreeMap<SocketAddr, Backoff>>,
    incoming: RefCell<BTreeMap<LinkId, Rc<Outbox>>>,
    next_link: Cell<u64>,
    queues: Arc<PeerQueues>,
    queues_reported: Cell<Option<Mono>>,
    rng: Rng,
}

/// A peer whose last dial failed.
#[derive(Clone, Copy)]
struct Backoff {
    until: Mono,
    wait: Duration,
}

impl Links {
    /// No links yet. `preamble` is what this thread says first, encoded; `room` is the process's; `seed` is the thread's own.
    pub(crate) fn new(preamble: Bytes, security: Arc<Security>, budget: Arc<LinkBudget>, seed: u64) -> Self {
        Self {
            preamble,
            addresses: Arc::default(),
            security,
            read_buffer: RefCell::default(),
            queues: budget.add_queues(),
            queues_reported: Cell::new(None),
            budget,
            outgoing: RefCell::default(),
            backoffs: RefCell::default(),
            incoming: RefCell::default(),
            next_link: Cell::new(1),
            rng: Rng::new(seed),
        }
    }

    /// Makes the links that this thread dials name the node's ring, and end when the node leaves it.
    pub(crate) fn with_addresses(self, addresses: &Arc<PeerAddresses>) -> Self {
        Self { addresses: Arc::clone(addresses), ..self }
    }

    /// Reads once, behind what is in `input`.
    fn read(&self, socket: &mut Socket, input: &mut BytesMut) -> io::Result<ReadResult> {
        let mut read_buffer = self.read_buffer.borrow_mut();
        // Once a thread, and not on one without links.
        read_buffer.resize(READ_BYTES, 0);
        let arrived = socket.read(&mut read_buffer)?;
        if let ReadResult::Bytes(count) = arrived {
            input.extend_from_slice(&read_buffer[..count]);
        }
        Ok(arrived)
    }

    /// Queues a reply on the link that its request came on; dropped if the link is gone.
    pub(crate) fn answer(&self, link: LinkId, message: &Message) {
        if let Some(outbox) = self.incoming.borrow().get(&link) {
            outbox.push(message);
        }
    }

    /// The same, for an acknowledgement.
    pub(crate) fn acknowledge(&self, link: LinkId, id: RequestId, ack: Acknowledgement) {
        if let Some(outbox) = self.incoming.borrow().get(&link) {
            outbox.acknowledge(id, ack);
        }
    }

    /// Tells how much waits to be sent to each peer, once in [`QUEUES_TOLD_EVERY`].
    pub(crate) fn report_queues(&self, now: Mono) {
        if self.queues_reported.get().is_some_and(|reported| now.since(reported) < QUEUE_REPORT_INTERVAL) {
            return;
        }
        self.queues_reported.set(Some(now));
        let outgoing = self.outgoing.borrow();
        *self.queues.lock() = outgoing.iter().map(|(peer, outbox)| (*peer, outbox.queued_bytes())).collect();
    }

    fn add_incoming(&self, outbox: &Rc<Outbox>) -> LinkId {
        let link = LinkId(self.next_link.replace(self.next_link.get() + 1));
        self.incoming.borrow_mut().insert(link, Rc::clone(outbox));
        link
    }

    fn remove_incoming(&self, link: LinkId) {
        self.incoming.borrow_mut().remove(&link);
    }

    fn remove_outgoing(&self, peer: SocketAddr) {
        self.outgoing.borrow_mut().remove(&peer);
    }

    fn is_backing_off(&self, peer: SocketAddr, now: Mono) -> bool {
        self.backoffs.borrow().get(&peer).is_some_and(|backoff| now < backoff.until)
    }

    fn dial_failed(&self, peer: SocketAddr, now: Mono) {
        let mut backoffs = self.backoffs.borrow_mut();
        backoffs.retain(|_, backoff| now.since(backoff.until) < BACKOFF_RETENTION);
        let wait = backoffs.get(&peer).map_or(REDIAL_PAUSE_MIN, |backoff| (backoff.wait * 2).min(REDIAL_PAUSE_MAX));
        let until = now.after(wait / 2).after(self.jitter(wait / 2));
        backoffs.insert(peer, Backoff { until, wait });
    }

    /// A link that was up at `since` has ended.
    fn link_closed(&self, peer: SocketAddr, since: Mono, now: Mono) {
        if now.since(since) >= STABLE_LINK_MIN {
            self.backoffs.borrow_mut().remove(&peer);
        } else {
            self.dial_failed(peer, now);
        }
    }

    /// A part of a time, as long as chance has it.
    fn jitter(&self, time: Duration) -> Duration {
        let fraction = self.rng.next_u64() % 1024;
        time * fraction as u32 / 1024
    }
}

/// Sets what every link's socket needs. A socket that refuses still works, only slower to notice a cut.
fn set_socket_options(socket: &Socket) {
    let socket = socket.options();
    let _ = socket.set_tcp_nodelay(true);
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_IDLE).with_interval(Duration::from_secs(1));
    let _ = socket.set_tcp_keepalive(&keepalive);
    #[cfg(target_os = "linux")]
    let _ = socket.set_tcp_user_timeout(Some(UNACKNOWLEDGED_MAX));
    #[cfg(target_os = "linux")]
    let _ = socket.set_tcp_notsent_lowat(KERNEL_UNSENT_BYTES_MAX);
}

#[cfg(test)]
mod tests;
