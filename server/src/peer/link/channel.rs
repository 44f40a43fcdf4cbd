//! The I/O of a connected link, on either side: reads frames, delivers complete messages, and sends what is queued.
//!
//! A link is a TCP connection between two nodes. The side that has dialled sends requests, and the other side replies.
//! A link opens with a *preamble*, which names the node and its feature bits. A long message travels in fragments:
//! after the first one the sender waits for *credit*, which the receiver grants once it has reserved memory. While too
//! many large replies of this process are unsent, received requests are *parked* in a queue.

use std::collections::VecDeque;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use memring_engine::now::{Mono, Now};
use memring_engine::store::PREFETCH_KEYS_MAX;
use memring_protocol::frame::{
    BorrowedMessage, DecodedFrame, FrameError, TraceContext, UpcomingWrite, decode_borrowed, decode_preamble,
    is_preamble, upcoming_writes,
};
use memring_protocol::message::{ControlReply, Message, Refusal, Reply, RequestId};
use smallvec::SmallVec;

use super::budget::LinkBudget;
use super::inbox::{Acceptance, Inbox};
use super::outbox::Outbox;
use super::{LINK_REPLY_BYTES_MAX, Links};
use crate::net::reactor::{ReadResult, Readiness, Schedule, Socket};

/// How long a long message waits for the peer's feature bits. A peer that has any sends them first.
const NEGOTIATION_TIMEOUT: Duration = Duration::from_secs(2);

/// A peer that has credit for a message and sends no fragment for this long has stalled.
const FRAGMENT_TIMEOUT: Duration = Duration::from_secs(10);

/// A peer that grants no credit to any waiting message, or does not read, for this long has stalled. It exceeds the
/// peer's own wait for its budget, as long as the messages that hold the budget make progress.
const SEND_CREDIT_TIMEOUT: Duration = Duration::from_secs(30);

/// How often a link that waits for the peer checks its timeouts.
const TIMEOUT_POLL: Duration = Duration::from_secs(1);

/// How often a link with parked requests checks whether other links' replies have been sent.
const BUDGET_POLL: Duration = Duration::from_millis(5);

/// The most requests of one link that are parked until the process's large replies are sent. More are refused.
const PARKED_MAX: usize = 4096;

#[derive(Debug, thiserror::Error)]
pub(super) enum LinkError {
    #[error("{0}")]
    Socket(#[from] io::Error),
    #[error("closed by the peer")]
    Closed,
    #[error("it is not who it says it is: {0}")]
    Unauthenticated(io::Error),
    #[error("{0}")]
    Frame(#[from] FrameError),
    #[error("unexpected message for this side")]
    WrongSide,
    #[error("another process has taken the node name, or a node has changed its ring")]
    Replaced,
    #[error("gave up: too much unsent data")]
    Overflowed,
    #[error("gave up: a message has stalled")]
    Stalled,
}

impl LinkError {
    /// Logs that the link is down, as a warning if the peer has done what no memring node does.
    pub(super) fn log(&self, peer: impl std::fmt::Display, direction: &str) {
        match self {
            Self::Frame(_) | Self::WrongSide | Self::Stalled => {
                tracing::warn!(%peer, end = %self, "{direction} link down")
            }
            // Unauthenticated peers are logged once, where they are refused.
            Self::Socket(_) | Self::Closed | Self::Replaced | Self::Overflowed | Self::Unauthenticated(_) => {
                tracing::debug!(%peer, end = %self, "{direction} link down")
            }
        }
    }
}

/// What a link delivers to its thread.
pub(super) enum LinkEvent<'a> {
    Message(Message),
    /// A message that borrows from the read buffer.
    InPlace(BorrowedMessage<'a>),
    /// A request to refuse: one of a newer version, or one too many.
    Refusable(RequestId),
    /// A write to refuse, because only a newer release knows its mutation.
    UnknownMutation(RequestId),
    /// More of this request was sent, or more of its reply has arrived. Only on the side that dialled.
    Progress(RequestId),
    /// The trace context of the request with this id, which arrives next.
    Trace(RequestId, TraceContext),
    /// The writes of the next few messages, whose memory is worth prefetching.
    Upcoming(&'a [UpcomingWrite<'a>]),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Side {
    /// Sends requests. Replies are read however much is unsent, because they complete the requests.
    Dialled,
    /// Sends replies. While more than [`LINK_REPLY_BYTES_MAX`] of them are unsent nothing is read.
    Serving,
}

/// A connected link.
pub(super) struct Channel {
    socket: Socket,
    outbox: Rc<Outbox>,
    budget: Arc<LinkBudget>,
    side: Side,
    input: BytesMut,
    inbox: Inbox,
    /// Received requests that wait until earlier replies are sent.
    parked: VecDeque<Message>,
    /// The peer has not sent its preamble or a first reply yet.
    is_negotiating: bool,
    started: Mono,
    /// When the peer last sent a fragment of a long message.
    last_fragment: Mono,
    /// The count of started frames of long messages, and when it last changed. `None` if no long message is waiting.
    send_progress: Option<(u64, Mono)>,
}

pub(super) trait EventSink {
    fn deliver(&mut self, incoming: LinkEvent<'_>) -> Result<(), LinkError>;
}

impl<F: FnMut(LinkEvent<'_>) -> Result<(), LinkError>> EventSink for F {
    fn deliver(&mut self, incoming: LinkEvent<'_>) -> Result<(), LinkError> {
        self(incoming)
    }
}

impl Channel {
    /// Creates the channel. `input` holds the bytes that have already been read.
    pub(super) fn new(
        socket: Socket,
        outbox: &Rc<Outbox>,
        budget: &Arc<LinkBudget>,
        side: Side,
        now: Now,
        input: BytesMut,
    ) -> Self {
        Self {
            socket,
            outbox: Rc::clone(outbox),
            budget: Arc::clone(budget),
            side,
            input,
            inbox: Inbox::new(budget, outbox, side == Side::Dialled),
            parked: VecDeque::new(),
            is_negotiating: side == Side::Dialled,
            started: now.mono,
            last_fragment: now.mono,
            send_progress: None,
        }
    }

    /// Does everything that is possible without blocking, and returns when to run again.
    pub(super) fn poll(
        &mut self,
        now: Now,
        ready: Readiness,
        links: &Links,
        sink: &mut impl EventSink,
    ) -> Result<Schedule, LinkError> {
        self.socket.add_readiness(ready);
        self.outbox.expect_flush();
        for id in self.inbox.admit() {
            self.refuse_arrival(id, sink)?;
        }
        if self.socket.is_readable()
            && !self.has_too_much_unsent()
            && links.input.read(&mut self.socket, &mut self.input)? == ReadResult::Eof
        {
            return Err(LinkError::Closed);
        }
        let decode_was_paused = self.decode(now, links, sink)?;
        self.outbox.flush(&mut self.socket)?;
        self.report_sent(sink)?;
        self.unpark(sink)?;
        if self.outbox.is_closed() {
            return Err(LinkError::Overflowed);
        }
        self.check_timeouts(now)?;
        let is_paused = self.has_too_much_unsent();
        // The flush may have made space to decode buffered frames, and there may be more to read or send.
        let continues = !is_paused && (decode_was_paused || self.socket.is_readable())
            || self.outbox.has_sendable() && self.socket.is_writable();
        Ok(if continues {
            Schedule::Yield
        } else {
            Schedule::Wait(self.poll_interval().map(|wait| now.mono.after(wait)))
        })
    }

    /// Delivers the complete messages in the input. Returns true if it stopped because too much is unsent.
    fn decode(&mut self, now: Now, links: &Links, sink: &mut impl EventSink) -> Result<bool, LinkError> {
        if self.is_negotiating && !self.negotiate(links)? {
            return Ok(false);
        }
        let mut announced_frames = 0;
        while !self.input.is_empty() {
            if self.has_too_much_unsent() {
                return Ok(true);
            }
            if announced_frames == 0 {
                announced_frames = self.announce_writes(sink)?;
            }
            announced_frames = announced_frames.saturating_sub(1);
            // These messages have short replies, so they are not parked behind large unsent replies.
            if let Some((read, frame_len)) = decode_borrowed(&self.input)? {
                sink.deliver(LinkEvent::InPlace(read))?;
                self.input.advance(frame_len);
                continue;
            }
            match self.inbox.take(&mut self.input) {
                Ok(Some(DecodedFrame::Message(message))) => self.deliver_or_park(message, sink)?,
                Ok(Some(DecodedFrame::Started(id, bytes))) => {
                    self.last_fragment = now.mono;
                    if self.inbox.begin(id, bytes) == Acceptance::Refused {
                        self.refuse_arrival(id, sink)?;
                    } else {
                        self.report_progress(id, sink)?;
                    }
                }
                Ok(Some(DecodedFrame::Partial(id))) => {
                    self.last_fragment = now.mono;
                    self.report_progress(id, sink)?;
                }
                Ok(Some(DecodedFrame::Credit(id, credit))) => {
                    if let Some(refused) = self.outbox.on_credit(id, credit)
                        && self.side == Side::Dialled
                    {
                        sink.deliver(LinkEvent::Message(refused))?;
                    }
                }
                Ok(Some(DecodedFrame::Context(id, context))) => sink.deliver(LinkEvent::Trace(id, context))?,
                Ok(None) => break,
                Err(FrameError::UnknownRequest { id, .. }) => sink.deliver(LinkEvent::Refusable(id))?,
                Err(FrameError::UnknownMutation { id, .. }) => {
                    self.inbox.release(id);
                    sink.deliver(LinkEvent::UnknownMutation(id))?;
                }
                Err(error) => return Err(error.into()),
            }
        }
        links.input.release(&mut self.input);
        Ok(false)
    }

    /// Announces the writes of the next frames if there are several, and returns how many frames that covers.
    fn announce_writes(&self, sink: &mut impl EventSink) -> Result<usize, LinkError> {
        let (mut frames, mut writes) = (0, SmallVec::<[UpcomingWrite<'_>; PREFETCH_KEYS_MAX]>::new());
        for write in upcoming_writes(&self.input).take(PREFETCH_KEYS_MAX) {
            frames += 1;
            if let Some(write) = write {
                writes.push(write);
            }
        }
        if writes.len() > 1 {
            sink.deliver(LinkEvent::Upcoming(&writes))?;
        }
        Ok(frames)
    }

    /// Learns the peer's features. A peer that supports fragments first sends its preamble, an older one a reply.
    /// Returns false if neither has arrived.
    fn negotiate(&mut self, links: &Links) -> Result<bool, LinkError> {
        let features = match is_preamble(&self.input) {
            None => return Ok(false),
            // Only releases without TLS omit the preamble. Such a peer supports no optional feature.
            Some(false) if self.socket.session().is_some() => return Err(LinkError::WrongSide),
            Some(false) => 0,
            Some(true) => match decode_preamble(&mut self.input)? {
                None => return Ok(false),
                Some(preamble) => {
                    links
                        .security
                        .check_peer(self.socket.session(), &preamble.sender)
                        .map_err(LinkError::Unauthenticated)?;
                    preamble.features
                }
            },
        };
        self.is_negotiating = false;
        self.outbox.set_features(features);
        Ok(true)
    }

    fn deliver_or_park(&mut self, message: Message, sink: &mut impl EventSink) -> Result<(), LinkError> {
        let (Message::Request(id, _) | Message::Reply(id, _)) = &message;
        let id = *id;
        if self.side == Side::Serving && (!self.parked.is_empty() || self.budget.is_full_of_replies()) {
            if self.parked.len() < PARKED_MAX {
                self.parked.push_back(message);
                return Ok(());
            }
            self.inbox.release(id);
            return sink.deliver(LinkEvent::Refusable(id));
        }
        self.inbox.release(id);
        sink.deliver(LinkEvent::Message(message))
    }

    fn unpark(&mut self, sink: &mut impl EventSink) -> Result<(), LinkError> {
        while !self.parked.is_empty() && !self.has_too_much_unsent() && !self.budget.is_full_of_replies() {
            let Some(message) = self.parked.pop_front() else { break };
            let (Message::Request(id, _) | Message::Reply(id, _)) = &message;
            self.inbox.release(*id);
            sink.deliver(LinkEvent::Message(message))?;
        }
        Ok(())
    }

    /// Handles a long message that this node has no memory for. If it is a reply, the waiting request gets `Busy`
    /// instead, which means "try again or elsewhere".
    fn refuse_arrival(&self, id: RequestId, sink: &mut impl EventSink) -> Result<(), LinkError> {
        match self.side {
            // The peer gets the refused credit instead of a reply.
            Side::Serving => Ok(()),
            Side::Dialled => {
                let refused = Reply::Control(ControlReply::Refused(Refusal::Busy));
                sink.deliver(LinkEvent::Message(Message::Reply(id, refused)))
            }
        }
    }

    fn report_progress(&self, id: RequestId, sink: &mut impl EventSink) -> Result<(), LinkError> {
        if self.side == Side::Dialled { sink.deliver(LinkEvent::Progress(id)) } else { Ok(()) }
    }

    /// Reports the requests that have made progress, and those that will not be sent.
    fn report_sent(&self, sink: &mut impl EventSink) -> Result<(), LinkError> {
        for id in self.outbox.take_progressed() {
            self.report_progress(id, sink)?;
        }
        for refused in self.outbox.take_refused() {
            sink.deliver(LinkEvent::Message(refused))?;
        }
        Ok(())
    }

    /// Fails if a long message has stalled in either direction. A peer that sends no feature bits in time has none.
    fn check_timeouts(&mut self, now: Now) -> Result<(), LinkError> {
        let (awaits_features, frames) = (self.outbox.awaits_features(), self.outbox.long_frames());
        if frames.is_none() && !awaits_features && !self.inbox.expects_fragments() {
            self.send_progress = None;
            return Ok(());
        }
        let now = now.mono;
        // Restart the send timeout whenever another frame of a long message has been started.
        self.send_progress = frames.map(|frames| match self.send_progress {
            Some((before, since)) if before == frames => (before, since),
            _ => (frames, now),
        });
        if self.send_progress.is_some_and(|(_, since)| now.since(since) >= SEND_CREDIT_TIMEOUT) {
            return Err(LinkError::Stalled);
        }
        if awaits_features && now.since(self.started) >= NEGOTIATION_TIMEOUT {
            self.outbox.set_features(0);
        }
        if self.inbox.expects_fragments() && now.since(self.last_fragment) >= FRAGMENT_TIMEOUT {
            return Err(LinkError::Stalled);
        }
        Ok(())
    }

    fn has_too_much_unsent(&self) -> bool {
        self.side == Side::Serving && self.outbox.unsent_bytes() > LINK_REPLY_BYTES_MAX
    }

    /// Returns the longest wait before the next run, or `None` if there is nothing to check.
    fn poll_interval(&self) -> Option<Duration> {
        if !self.parked.is_empty() {
            return Some(BUDGET_POLL);
        }
        let outbox = &self.outbox;
        let has_timeout = self.inbox.expects_fragments() || outbox.long_frames().is_some() || outbox.awaits_features();
        has_timeout.then_some(TIMEOUT_POLL)
    }
}
