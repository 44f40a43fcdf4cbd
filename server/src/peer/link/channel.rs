//! The I/O of a connected link, on either side: reads frames, delivers complete messages, and sends what is queued.
//!
//! A link is a TCP connection between two nodes. The side that has dialled sends requests, and the other side replies.
//! On a *two-way* link both sides do both.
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
use memring_messages::wire::{self, BorrowedMessage};
use memring_messages::{Features, Message, Reply};
use memring_protocol::frame::{
    DecodedFrame, FrameError, PeekedWrite, Preamble, ReadRequestRef, TWO_WAY, TraceContext, decode_preamble,
    is_for_requester, is_preamble, needs_decoder, peek_writes,
};
use memring_protocol::message::{ControlReply, Refusal, RequestId};
use memring_store::PREFETCH_KEYS_MAX;
use smallvec::SmallVec;

use super::budget::LinkBudget;
use super::inbox::{Acceptance, Inbox, VALUE_BUFFERS};
use super::input::{READ_BYTES, SHORT_READ_BYTES};
use super::outbox::Outbox;
use super::role::{ByRole, Role};
use super::traffic::Meter;
use super::{LINK_REPLY_BYTES_MAX, LINK_UNSENT_BYTES_MAX, Links};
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

/// The bytes after which a link stops reading in one run, so that the thread's other tasks get their turn.
const RUN_BYTES_MAX: usize = 256 * 1024;

/// One read of frames up to this size is work enough for a run.
const SMALL_FRAME_BYTES_MAX: usize = 1024;

/// How many reads after a long frame are short. Requests, credits and first fragments arrive between long frames.
const SHORT_READS: u8 = 8;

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
    #[error("gave up: too much unsent data, or another link to the peer has closed")]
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
    /// A read that borrows from the read buffer, and may be answered at once.
    Read(&'a ReadRequestRef<'a>),
    /// A request to refuse: one of a newer version, or one too many.
    Refusable(RequestId),
    /// A write to refuse, because only a newer release knows its mutation.
    UnknownMutation(RequestId),
    /// More of this request was sent, or more of its reply has arrived.
    Progress(RequestId),
    /// The trace context of the request with this id, which arrives next.
    Trace(RequestId, TraceContext),
    /// The writes of the next few messages, whose memory is worth prefetching.
    Upcoming(&'a [PeekedWrite<'a>]),
    /// The preamble of the peer that has accepted the link.
    Preamble(&'a Preamble),
    /// That peer will send requests on it too.
    Adopted(&'a Preamble),
}

impl LinkEvent<'_> {
    /// Returns the role that handles this event, or `None` if it concerns the entire link.
    pub(super) fn role(&self) -> Option<Role> {
        match self {
            Self::Message(Message::Reply(..))
            | Self::InPlace(BorrowedMessage::Acknowledgements(_))
            | Self::Progress(_) => Some(Role::Requester),
            Self::Message(Message::Request(..))
            | Self::InPlace(
                BorrowedMessage::Replicate(..) | BorrowedMessage::Partial(_) | BorrowedMessage::Compare(..),
            )
            | Self::Read(_)
            | Self::Refusable(_)
            | Self::UnknownMutation(_)
            | Self::Trace(..) => Some(Role::Server),
            Self::Upcoming(_) | Self::Preamble(_) | Self::Adopted(_) => None,
        }
    }
}

/// What a side does while more than [`LINK_REPLY_BYTES_MAX`] of its replies are unsent. Only one of the two stops
/// reading, so they cannot wait for each other.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Side {
    /// Goes on reading, and parks the requests.
    Dialled,
    /// Reads nothing.
    Serving,
}

/// How a link reads next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ReadMode {
    /// As much as possible, into the link's input.
    Bulk,
    /// The rest of a long frame, into its message in the inbox of this role. The input is empty meanwhile.
    Direct(Role),
    /// A little, for this many more reads, because another long frame is likely.
    Short(u8),
}

/// A connected link.
pub(super) struct Channel {
    socket: Socket,
    outbox: Rc<Outbox>,
    budget: Arc<LinkBudget>,
    side: Side,
    input: BytesMut,
    read_mode: ReadMode,
    transfers: ByRole<Transfers>,
    /// Received requests that wait until earlier replies are sent.
    parked: VecDeque<Message>,
    /// The peer has not sent its preamble or a first reply yet.
    is_negotiating: bool,
    started: Mono,
    meter: Meter,
}

/// The long messages of one role, in both directions.
struct Transfers {
    inbox: Inbox,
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
        mut meter: Meter,
    ) -> Self {
        meter.count(input.len());

        Self {
            socket,
            outbox: Rc::clone(outbox),
            budget: Arc::clone(budget),
            side,
            input,
            read_mode: ReadMode::Bulk,
            transfers: ByRole::new(|role| Transfers {
                inbox: Inbox::new(budget, outbox, role == Role::Requester),
                last_fragment: now.mono,
                send_progress: None,
            }),
            parked: VecDeque::new(),
            is_negotiating: side == Side::Dialled,
            started: now.mono,
            meter,
        }
    }

    /// Does everything that is possible without blocking, and returns when to run again. `is_busy` means that many
    /// other sockets are ready in this iteration.
    pub(super) fn poll(
        &mut self,
        now: Now,
        ready: Readiness,
        is_busy: bool,
        links: &Links,
        sink: &mut impl EventSink,
    ) -> Result<Schedule, LinkError> {
        if self.outbox.is_closed() {
            return Err(LinkError::Overflowed);
        }
        self.socket.add_readiness(ready);
        self.outbox.expect_flush();
        for role in Role::BOTH {
            if self.transfers[role].inbox.has_waiting() {
                self.admit(role, sink)?;
            }
        }
        let decode_was_paused = self.receive(now, links, sink)?;
        // The other sockets will add requests. The link runs again at the end of this iteration, and sends all together.
        if is_busy && ready != Readiness::NOTHING && self.outbox.is_two_way() && self.outbox.has_sendable() {
            return Ok(Schedule::Yield);
        }
        self.outbox.flush(&mut self.socket, |capacity| links.may_keep_send_buffer(capacity))?;
        self.report_sent(sink)?;
        self.unpark(sink)?;
        if self.outbox.is_closed() || self.outbox.unsent_bytes() > LINK_UNSENT_BYTES_MAX {
            return Err(LinkError::Overflowed);
        }
        let has_timeout = self.check_timeouts(now.mono)?;
        let is_paused = self.has_too_much_unsent();
        // The flush may have made space to decode buffered frames, and there may be more to read or send.
        let continues = !is_paused && (decode_was_paused || self.socket.is_readable())
            || self.outbox.has_sendable() && self.socket.is_writable();
        Ok(if continues {
            Schedule::Yield
        } else {
            Schedule::Wait(self.poll_interval(has_timeout).map(|wait| now.mono.after(wait)))
        })
    }

    /// Reads and delivers what has arrived, up to about [`RUN_BYTES_MAX`]. Returns the result of [`Self::decode`].
    #[inline(always)]
    fn receive(&mut self, now: Now, links: &Links, sink: &mut impl EventSink) -> Result<bool, LinkError> {
        let mut received = 0;
        loop {
            let mut has_more = false;
            if self.socket.is_readable() && !self.has_too_much_unsent() {
                match self.read(links)? {
                    ReadResult::Eof => return Err(LinkError::Closed),
                    // With io_uring, only a full read shows that more is waiting.
                    ReadResult::Bytes(count) if count >= READ_BYTES || self.socket.is_readable() => {
                        links.has_backlog.set(true);
                        received += count;
                        has_more = received < RUN_BYTES_MAX;
                    }
                    ReadResult::Bytes(_) | ReadResult::WouldBlock => {}
                }
            }

            let was_paused = self.decode(now, links, sink)?;
            if !has_more || !self.is_inside_value() {
                return Ok(was_paused);
            }
        }
    }

    /// Whether the last read has ended in a frame with a value of some size. A read holds few such frames, so it is
    /// worth reading on before they are answered.
    fn is_inside_value(&self) -> bool {
        matches!(self.read_mode, ReadMode::Direct(_)) || self.input.len() > SMALL_FRAME_BYTES_MAX
    }

    fn read(&mut self, links: &Links) -> io::Result<ReadResult> {
        let read = match self.read_mode {
            ReadMode::Bulk => links.input.read(&mut self.socket, &mut self.input),
            ReadMode::Direct(role) => self.transfers[role].inbox.read_direct(&mut self.socket),
            ReadMode::Short(left) => {
                let read = links.input.read_short(&mut self.socket, &mut self.input)?;
                // After a full read, either a long frame begins or many short ones are waiting.
                let is_last = left == 1 || read == ReadResult::Bytes(SHORT_READ_BYTES);
                self.read_mode = if is_last { ReadMode::Bulk } else { ReadMode::Short(left - 1) };
                Ok(read)
            }
        }?;

        if let ReadResult::Bytes(count) = read {
            self.meter.count(count);
        }
        Ok(read)
    }

    /// Delivers the complete messages in the input. Returns true if it stopped because too much is unsent.
    #[inline]
    fn decode(&mut self, now: Now, links: &Links, sink: &mut impl EventSink) -> Result<bool, LinkError> {
        if self.is_negotiating && !self.negotiate(links, sink)? {
            return Ok(false);
        }
        if let ReadMode::Direct(role) = self.read_mode
            && let Some(frame) = self.transfers[role].inbox.finish_direct().transpose()
        {
            self.read_mode = ReadMode::Short(SHORT_READS);
            self.on_frame(now, role, frame, sink)?;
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
            if let Some((frame_len, delivered)) =
                wire::decode_borrowed(&self.input, |message| sink.deliver(LinkEvent::InPlace(message)))?
            {
                delivered?;
                self.input.advance(frame_len);
                continue;
            }

            if let Some((read, frame_len)) = ReadRequestRef::decode(&self.input)?
                && !self.must_park()
            {
                sink.deliver(LinkEvent::Read(&read))?;
                self.input.advance(frame_len);
                continue;
            }

            if !self.decode_owned(now, sink)? {
                break;
            }
        }
        links.input.release(&mut self.input);
        Ok(false)
    }

    /// Handles a frame that cannot be borrowed. Returns false if it is incomplete.
    fn decode_owned(&mut self, now: Now, sink: &mut impl EventSink) -> Result<bool, LinkError> {
        let role = if is_for_requester(&self.input) { Role::Requester } else { Role::Server };
        let frame = if needs_decoder(&self.input) {
            self.transfers[role].inbox.take(&mut self.input).transpose()
        } else {
            match wire::decode_into(&mut self.input, &VALUE_BUFFERS) {
                Ok(Some(message)) => return self.deliver_or_park(role, message, sink).map(|()| true),
                Ok(None) => None,
                Err(error) => Some(Err(error)),
            }
        };

        let Some(frame) = frame else {
            if self.transfers[role].inbox.begin_direct(&mut self.input) {
                self.read_mode = ReadMode::Direct(role);
            }
            return Ok(false);
        };
        self.on_frame(now, role, frame, sink).map(|()| true)
    }

    #[inline(always)]
    fn on_frame(
        &mut self,
        now: Now,
        role: Role,
        frame: Result<DecodedFrame, FrameError>,
        sink: &mut impl EventSink,
    ) -> Result<(), LinkError> {
        let Transfers { inbox, last_fragment, .. } = &mut self.transfers[role];
        match frame {
            Ok(DecodedFrame::Message(message)) => {
                let message = wire::interpret(message, inbox.extension());
                self.deliver_or_park(role, message, sink)?;
            }
            Ok(DecodedFrame::Started(id, bytes)) => {
                *last_fragment = now.mono;
                if inbox.begin(id, bytes) == Acceptance::Refused {
                    refuse_arrival(role, id, sink)?;
                } else {
                    report_progress(role, id, sink)?;
                }
            }
            Ok(DecodedFrame::Partial(id)) => {
                *last_fragment = now.mono;
                report_progress(role, id, sink)?;
            }
            Ok(DecodedFrame::Credit(id, credit)) => {
                if let Some(refused) = self.outbox.on_credit(role, id, credit)
                    && role == Role::Requester
                {
                    sink.deliver(LinkEvent::Message(refused))?;
                }
            }
            Ok(DecodedFrame::Context(id, context)) => sink.deliver(LinkEvent::Trace(id, context))?,
            Err(FrameError::UnknownRequest { id, .. }) => sink.deliver(LinkEvent::Refusable(id))?,
            Err(FrameError::UnknownMutation { id, .. }) => {
                inbox.release(id);
                sink.deliver(LinkEvent::UnknownMutation(id))?;
            }
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    #[cold]
    fn admit(&mut self, role: Role, sink: &mut impl EventSink) -> Result<(), LinkError> {
        self.transfers[role].inbox.admit().into_iter().try_for_each(|id| refuse_arrival(role, id, sink))
    }

    /// Announces the writes of the next frames if there are several, and returns how many frames that covers.
    fn announce_writes(&self, sink: &mut impl EventSink) -> Result<usize, LinkError> {
        let (mut frames, mut writes) = (0, SmallVec::<[PeekedWrite<'_>; PREFETCH_KEYS_MAX]>::new());
        for write in peek_writes(&self.input).take(PREFETCH_KEYS_MAX) {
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
    fn negotiate(&mut self, links: &Links, sink: &mut impl EventSink) -> Result<bool, LinkError> {
        let features = match is_preamble(&self.input) {
            None => return Ok(false),
            // Only releases without TLS omit the preamble. Such a peer supports no optional feature.
            Some(false) if self.socket.session().is_some() => return Err(LinkError::WrongSide),
            Some(false) => Features::NONE,
            Some(true) => match decode_preamble(&mut self.input)? {
                None => return Ok(false),
                Some(preamble) => {
                    links
                        .security
                        .check_peer(self.socket.session(), &preamble.sender)
                        .map_err(LinkError::Unauthenticated)?;
                    if preamble.features & TWO_WAY != 0 && preamble.ring.is_some() {
                        self.outbox.make_two_way();
                        sink.deliver(LinkEvent::Adopted(&preamble))?;
                    }
                    sink.deliver(LinkEvent::Preamble(&preamble))?;
                    Features(preamble.features)
                }
            },
        };
        self.is_negotiating = false;
        self.outbox.set_features(features);
        Ok(true)
    }

    fn deliver_or_park(&mut self, role: Role, message: Message, sink: &mut impl EventSink) -> Result<(), LinkError> {
        let (Message::Request(id, _) | Message::Reply(id, _)) = &message;
        let id = *id;
        if role == Role::Server && self.side == Side::Dialled && !self.outbox.is_two_way() {
            return Err(LinkError::WrongSide);
        }
        if role == Role::Server && self.must_park() {
            if self.parked.len() < PARKED_MAX {
                self.parked.push_back(message);
                return Ok(());
            }
            self.transfers[role].inbox.release(id);
            return sink.deliver(LinkEvent::Refusable(id));
        }
        self.transfers[role].inbox.release(id);
        sink.deliver(LinkEvent::Message(message))
    }

    fn must_park(&self) -> bool {
        !self.parked.is_empty() || self.is_full_of_replies()
    }

    fn unpark(&mut self, sink: &mut impl EventSink) -> Result<(), LinkError> {
        while !self.parked.is_empty() && !self.is_full_of_replies() {
            let Some(message) = self.parked.pop_front() else { break };
            let (Message::Request(id, _) | Message::Reply(id, _)) = &message;
            self.transfers[Role::Server].inbox.release(*id);
            sink.deliver(LinkEvent::Message(message))?;
        }
        Ok(())
    }

    /// Reports the requests that have made progress, and those that will not be sent.
    fn report_sent(&self, sink: &mut impl EventSink) -> Result<(), LinkError> {
        for id in self.outbox.take_progressed() {
            sink.deliver(LinkEvent::Progress(id))?;
        }
        for refused in self.outbox.take_refused() {
            sink.deliver(LinkEvent::Message(refused))?;
        }
        Ok(())
    }

    /// Fails if a long message has stalled in either direction. A peer that sends no feature bits in time has none.
    /// Returns whether any timeout is running.
    fn check_timeouts(&mut self, now: Mono) -> Result<bool, LinkError> {
        let mut has_timeout = self.outbox.awaits_features();
        if has_timeout && now.since(self.started) >= NEGOTIATION_TIMEOUT {
            self.outbox.set_features(Features::NONE);
        }
        for role in Role::BOTH {
            has_timeout |= self.transfers[role].check_timeouts(now, self.outbox.long_frames(role))?;
        }
        Ok(has_timeout)
    }

    /// Whether requests must wait until earlier replies are sent, by this link or by the process.
    fn is_full_of_replies(&self) -> bool {
        self.outbox.unsent_reply_bytes() > LINK_REPLY_BYTES_MAX || self.budget.is_full_of_replies()
    }

    fn has_too_much_unsent(&self) -> bool {
        self.side == Side::Serving && self.outbox.unsent_reply_bytes() > LINK_REPLY_BYTES_MAX
    }

    /// Returns the longest wait before the next run, or `None` if there is nothing to check.
    fn poll_interval(&self, has_timeout: bool) -> Option<Duration> {
        if self.parked.is_empty() { has_timeout.then_some(TIMEOUT_POLL) } else { Some(BUDGET_POLL) }
    }
}

impl Transfers {
    /// Fails if a message has stalled, and returns whether any is under way. `frames` is [`Outbox::long_frames`].
    #[inline]
    fn check_timeouts(&mut self, now: Mono, frames: Option<u64>) -> Result<bool, LinkError> {
        // Restart the send timeout whenever another frame of a long message has been started.
        self.send_progress = frames.map(|frames| match self.send_progress {
            Some((before, since)) if before == frames => (before, since),
            _ => (frames, now),
        });
        let expects_fragments = self.inbox.expects_fragments();
        if self.send_progress.is_some_and(|(_, since)| now.since(since) >= SEND_CREDIT_TIMEOUT)
            || expects_fragments && now.since(self.last_fragment) >= FRAGMENT_TIMEOUT
        {
            return Err(LinkError::Stalled);
        }
        Ok(frames.is_some() || expects_fragments)
    }
}

/// Handles a long message that this node has no memory for. If it is a reply, the waiting request gets `Busy` instead,
/// which means "try again or elsewhere".
fn refuse_arrival(role: Role, id: RequestId, sink: &mut impl EventSink) -> Result<(), LinkError> {
    match role {
        // The peer gets the refused credit instead of a reply.
        Role::Server => Ok(()),
        Role::Requester => {
            let refused = Reply::Control(ControlReply::Refused(Refusal::Busy));
            sink.deliver(LinkEvent::Message(Message::Reply(id, refused)))
        }
    }
}

fn report_progress(role: Role, id: RequestId, sink: &mut impl EventSink) -> Result<(), LinkError> {
    if role == Role::Requester { sink.deliver(LinkEvent::Progress(id)) } else { Ok(()) }
}
