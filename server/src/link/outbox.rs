//! What waits to be sent on one link: whole frames, batches of acknowledgements, and fragments of long messages.
//!
//! A whole frame overtakes long messages: it waits for one fragment at most. Long messages take turns, so a shorter one
//! does not wait for the longest. Messages whose form depends on the peer's release wait until that is known. Must not
//! know which side dialled, nor what happens when the link ends.

use std::cell::{Cell, RefCell};
use std::io::{self, IoSlice};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;

use bytes::{Buf, BytesMut};
use memring_protocol::frame::{
    self, ACKNOWLEDGEMENTS, AckBatch, CONTEXTS, EVICTIONS, ExpiryFormat, FRAGMENTS, FragmentedMessage, FrameError,
    MILLISECONDS, PREFIX_FLUSHES, SendCredit, TraceContext, put_context, put_credit,
};
use memring_protocol::message::{Acknowledgement, Message, ReplicateRef, Reply, Request, RequestId};

use super::budget::LinkBudget;
use super::long_queue::LongQueue;
use crate::reactor::{LocalWaker, Socket};

/// What an emptied outbox may keep.
const SPARE_BYTES_MAX: usize = 64 * 1024;

/// What one flush may send of long messages: a peer that reads as fast must not keep a thread from its other tasks.
const FLUSH_BYTES_MAX: usize = 1024 * 1024;

/// What the other side understands.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum PeerFeatures {
    /// It has not said it yet: long messages wait, and so do those that tell a part of a second.
    Unknown,
    /// The features of its preamble.
    Known(u64),
}

impl PeerFeatures {
    fn has_fragments(self) -> bool {
        matches!(self, Self::Known(features) if features & FRAGMENTS != 0)
    }

    fn has_evictions(self) -> bool {
        matches!(self, Self::Known(features) if features & EVICTIONS != 0)
    }

    fn has_prefix_flushes(self) -> bool {
        matches!(self, Self::Known(features) if features & PREFIX_FLUSHES != 0)
    }

    /// The message without some fields that the peer cannot decode, if it has any.
    #[cold]
    fn downgrade(self, message: &Message) -> Option<Message> {
        let downgraded = message.without_prefix_fields();
        if downgraded.is_some() || self.has_evictions() { downgraded } else { message.without_eviction_fields() }
    }

    /// How it is told when items end.
    fn expiry_format(self) -> ExpiryFormat {
        match self {
            Self::Unknown => ExpiryFormat::WholeSecondsOnly,
            Self::Known(features) if features & MILLISECONDS != 0 => ExpiryFormat::Milliseconds,
            Self::Known(_) => ExpiryFormat::Seconds,
        }
    }
}

/// Filled by effects, emptied by the link's task.
pub(crate) struct Outbox {
    unsent: RefCell<BytesMut>,
    /// What the next flush makes a frame of. `None` for a peer that takes them one by one.
    acknowledgements: Option<RefCell<AckBatch>>,
    long: RefCell<LongQueue>,
    /// What waits for the peer's first word, with all that is said before: a few milliseconds' worth.
    held: RefCell<Vec<Message>>,
    held_bytes: Cell<usize>,
    peer: Cell<PeerFeatures>,
    waker: Rc<LocalWaker>,
    /// The link's task is about to flush: what is queued until then need not wake it.
    will_flush: Cell<bool>,
    closed: Cell<bool>,
}

impl Outbox {
    /// For requests, on a link that is being dialled: starts with these bytes.
    pub(super) fn for_requests(first: &[u8], budget: &Arc<LinkBudget>, waker: Rc<LocalWaker>) -> Self {
        Self::new(first, PeerFeatures::Unknown, false, LongQueue::of_requests(budget), waker)
    }

    /// For replies, on a link that a peer with these features has dialled.
    pub(super) fn for_replies(first: &[u8], features: u64, budget: &Arc<LinkBudget>, waker: Rc<LocalWaker>) -> Self {
        let batches = features & (FRAGMENTS | ACKNOWLEDGEMENTS) == FRAGMENTS | ACKNOWLEDGEMENTS;
        Self::new(first, PeerFeatures::Known(features), batches, LongQueue::of_replies(budget), waker)
    }

    fn new(first: &[u8], peer: PeerFeatures, batches: bool, long: LongQueue, waker: Rc<LocalWaker>) -> Self {
        Self {
            unsent: RefCell::new(BytesMut::from(first)),
            acknowledgements: batches.then(RefCell::default),
            long: RefCell::new(long),
            held: RefCell::default(),
            held_bytes: Cell::new(0),
            peer: Cell::new(peer),
            waker,
            will_flush: Cell::new(false),
            closed: Cell::new(false),
        }
    }

    /// Queues a message; what is queued in one turn is sent together.
    pub(crate) fn push(&self, message: &Message) {
        if !self.peer.get().has_prefix_flushes()
            && let Some(downgraded) = self.peer.get().downgrade(message)
        {
            return self.push(&downgraded);
        }
        let (peer, unsent) = (self.peer.get(), &mut *self.unsent.borrow_mut());
        let start = unsent.len();
        let encoded = if peer == PeerFeatures::Unknown || peer.has_fragments() {
            frame::encode_or_fragment(message, peer.expiry_format(), unsent)
        } else {
            frame::encode_unfragmented(message, peer.expiry_format(), unsent).map(|()| None)
        };
        self.queued(unsent, start, encoded, || message.clone());
    }

    /// As [`Outbox::push`], for a replicate that others get too.
    pub(crate) fn push_replicate(&self, id: RequestId, replicate: &ReplicateRef<'_>) {
        let (peer, message) = (self.peer.get(), || Message::Request(id, Request::Replicate(replicate.to_replicate())));
        if (peer != PeerFeatures::Unknown && !peer.has_fragments())
            || (replicate.resend.is_some() && !peer.has_evictions())
        {
            return self.push(&message());
        }
        let unsent = &mut *self.unsent.borrow_mut();
        let start = unsent.len();
        let encoded = frame::encode_replicate(id, replicate, peer.expiry_format(), unsent);
        self.queued(unsent, start, encoded, message);
    }

    /// Says which trace the next request belongs to, if the peer is known to understand that. It goes with the request.
    pub(crate) fn push_trace_context(&self, id: RequestId, context: &TraceContext) {
        if matches!(self.peer.get(), PeerFeatures::Known(features) if features & CONTEXTS != 0) {
            put_context(id, context, &mut self.unsent.borrow_mut());
        }
    }

    /// `encoded` is what came of `message`, of which a whole frame lies in `unsent` from `start` on.
    fn queued(
        &self,
        unsent: &mut BytesMut,
        start: usize,
        encoded: Result<Option<FragmentedMessage>, FrameError>,
        message: impl FnOnce() -> Message,
    ) {
        match encoded {
            Ok(None) if self.held_bytes.get() > 0 => {
                // It does not overtake what was asked before it.
                let bytes = unsent.len() - start;
                unsent.truncate(start);
                return self.hold(message(), bytes);
            }
            Err(FrameError::Fraction(bytes)) => return self.hold(message(), bytes),
            Ok(None) => {}
            Ok(Some(long)) => self.long.borrow_mut().push(long),
            Err(error) => {
                // The other side waits until its patience ends.
                tracing::warn!(%error, "cannot send a message to a peer");
                return;
            }
        }
        self.wake_to_send();
    }

    fn hold(&self, message: Message, bytes: usize) {
        self.held.borrow_mut().push(message);
        self.held_bytes.set(self.held_bytes.get() + bytes);
    }

    /// Queues an acknowledgement; those of one turn go in one frame if the peer takes it.
    pub(super) fn acknowledge(&self, id: RequestId, ack: Acknowledgement) {
        match &self.acknowledgements {
            Some(batch) => {
                batch.borrow_mut().push(id, ack, &mut self.unsent.borrow_mut());
                self.wake_to_send();
            }
            None => self.push(&Message::Reply(id, Reply::Replicate(ack))),
        }
    }

    /// Lets the peer send the rest of a long message, or tells it not to.
    pub(super) fn push_credit(&self, id: RequestId, of_reply: bool, credit: SendCredit) {
        put_credit(id, of_reply, credit, &mut self.unsent.borrow_mut());
        self.wake_to_send();
    }

    /// The peer has said what it understands.
    pub(super) fn set_features(&self, features: u64) {
        let peer = PeerFeatures::Known(features);
        self.peer.set(peer);
        if !peer.has_fragments() {
            self.long.borrow_mut().disable_fragments();
        }
        self.held_bytes.set(0);
        // In a statement of its own, so that the borrow is over before they are queued.
        let held = self.held.take();
        held.iter().for_each(|message| self.push(message));
    }

    /// Whether something waits for the peer to say what it understands.
    pub(super) fn awaits_features(&self) -> bool {
        self.peer.get() == PeerFeatures::Unknown && (self.long.borrow().bytes() > 0 || self.held_bytes.get() > 0)
    }

    /// The peer has answered the opening of a long message. What stands for the reply to a request that it will not take.
    pub(super) fn on_credit(&self, id: RequestId, credit: SendCredit) -> Option<Message> {
        self.long.borrow_mut().on_credit(id, credit)
    }

    /// What stands for the replies to requests that were not sent: too much was queued, or the peer cannot take them.
    pub(super) fn take_refused(&self) -> Vec<Message> {
        self.long.borrow_mut().take_refused()
    }

    /// Long messages of which something was sent since this was asked last.
    pub(super) fn take_progressed(&self) -> Vec<RequestId> {
        self.long.borrow_mut().take_progressed()
    }

    /// How many frames of long messages have begun, if some are waiting.
    pub(super) fn long_frames(&self) -> Option<u64> {
        let long = self.long.borrow();
        (long.bytes() > 0).then(|| long.frames())
    }

    /// Bytes of whole frames, and of what becomes one.
    pub(super) fn unsent_bytes(&self) -> usize {
        self.unsent.borrow().len() + self.acknowledgements.as_ref().map_or(0, |batch| batch.borrow().bytes())
    }

    /// The same, and those of what waits for the peer's first word.
    pub(super) fn short_bytes(&self) -> usize {
        self.unsent_bytes() + self.held_bytes.get()
    }

    /// Bytes of all that waits to be sent.
    pub(super) fn queued_bytes(&self) -> usize {
        self.short_bytes() + self.long.borrow().bytes()
    }

    /// Whether there is something that could be sent now.
    pub(super) fn has_sendable(&self) -> bool {
        self.unsent_bytes() > 0 || self.long.borrow().has_sendable(self.peer.get().has_fragments())
    }

    /// Ends the link, whatever is queued.
    pub(super) fn close(&self) {
        self.closed.set(true);
        self.waker.wake();
    }

    pub(super) fn is_closed(&self) -> bool {
        self.closed.get()
    }

    /// The link's task runs, and will flush before it waits.
    pub(super) fn expect_flush(&self) {
        self.will_flush.set(true);
    }

    fn wake_to_send(&self) {
        if !self.will_flush.get() {
            self.waker.wake();
        }
    }

    /// Has the link's task look again.
    pub(super) fn wake(&self) {
        self.waker.wake();
    }

    /// The same, for a future.
    pub(super) fn waker(&self) -> Waker {
        self.waker.remote()
    }

    /// Sends as much as the socket takes now, of long messages at most [`FLUSH_BYTES_MAX`].
    pub(super) fn flush(&self, socket: &mut Socket) -> io::Result<()> {
        self.will_flush.set(false);
        let mut unsent = self.unsent.borrow_mut();
        if let Some(batch) = &self.acknowledgements {
            batch.borrow_mut().flush(&mut unsent);
        }
        let mut long = self.long.borrow_mut();
        let mut remaining = FLUSH_BYTES_MAX;
        loop {
            // A frame that has begun ends before another one begins.
            let sent = if long.is_inside_frame() {
                let sent = long.with_frame(|slices| socket.write_vectored(slices))?;
                remaining = remaining.saturating_sub(sent.unwrap_or(0));
                long.advance(sent.unwrap_or(0));
                sent
            } else if !unsent.is_empty() {
                let sent = socket.write(&unsent)?;
                unsent.advance(sent.unwrap_or(0));
                sent
            } else if remaining > 0 && long.begin_frame(self.peer.get().has_fragments()) {
                continue;
            } else {
                break;
            };
            if sent.is_none() {
                return Ok(());
            }
        }
        if unsent.capacity() > SPARE_BYTES_MAX {
            *unsent = BytesMut::new();
        }
        Ok(())
    }
}

/// The most slices of one write: a fragment has few pieces, and what is left goes with the next.
pub(super) type Slices<'a> = smallvec::SmallVec<[IoSlice<'a>; 8]>;
