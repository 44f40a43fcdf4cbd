//! The turns of a link, for both sides: read what has come, pass on whole messages, send what is queued.
//!
//! Must not know what messages mean.

use std::collections::VecDeque;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use memring_engine::now::{Mono, Now};
use memring_protocol::frame::{
    BorrowedMessage, DecodedFrame, FrameError, TraceContext, decode_borrowed, decode_preamble, is_preamble,
};
use memring_protocol::message::{ControlReply, Message, Refusal, Reply, RequestId};

use super::arrivals::{Arrivals, Fate};
use super::budget::LinkBudget;
use super::outbox::Outbox;
use super::{LINK_REPLY_BYTES_MAX, Links};
use crate::reactor::{Arrived, Next, Readiness, Socket};

/// What an emptied read buffer may keep.
const SPARE_INPUT_BYTES_MAX: usize = 64 * 1024;

/// How long a long message waits for the peer to say what it understands: it says so before anything else.
const NEGOTIATION_TIMEOUT: Duration = Duration::from_secs(2);

/// A peer that was given room for a message and sends nothing of any for so long has stalled.
const STALL_MAX: Duration = Duration::from_secs(10);

/// A peer that gives no leave for any of the messages that wait for it, or does not read, for so long has stalled. Longer
/// than it waits for room itself, as long as what has the room moves.
const SEND_CREDIT_TIMEOUT: Duration = Duration::from_secs(30);

/// How often a link that waits for the peer looks at the clock.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// How often a link with parked requests looks whether other links' replies have gone.
const BUDGET_POLL: Duration = Duration::from_millis(5);

/// Requests of one link that wait until the process's large replies are sent; more are refused.
const PARKED_MAX: usize = 4096;

/// Why a link ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum LinkEnd {
    #[error("{0}")]
    Socket(#[from] io::Error),
    #[error("closed by the peer")]
    Peer,
    #[error("it is not who it says it is: {0}")]
    Unauthenticated(io::Error),
    #[error("{0}")]
    Frame(#[from] FrameError),
    #[error("unexpected message for this side")]
    WrongSide,
    #[error("another process has taken the node name, or a node has changed its ring")]
    Replaced,
    #[error("gave up: too much unsent data")]
    GivenUp,
    #[error("gave up: a message has stalled")]
    Stalled,
}

impl LinkEnd {
    /// Tells it: aloud if the peer has done what no memring node does.
    pub(super) fn log(&self, peer: impl std::fmt::Display, what: &str) {
        match self {
            Self::Frame(_) | Self::WrongSide | Self::Stalled => tracing::warn!(%peer, end = %self, "{what} link down"),
            // Strangers are told of once, where they are refused.
            Self::Socket(_) | Self::Peer | Self::Replaced | Self::GivenUp | Self::Unauthenticated(_) => {
                tracing::debug!(%peer, end = %self, "{what} link down")
            }
        }
    }
}

/// What a link hands over.
pub(super) enum Incoming<'a> {
    Message(Message),
    /// What need not be kept beyond the call.
    InPlace(BorrowedMessage<'a>),
    /// A request of a newer version, or one too many: to be refused.
    Refusable(RequestId),
    /// More of this request was sent, or more of its reply has come. On the side that dialled.
    Moved(RequestId),
    /// The trace that the request of this id belongs to, which comes next.
    Context(RequestId, TraceContext),
}

/// Which side of a link this is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Side {
    /// Sends requests. Replies are taken however much is unsent: they are what frees the requests.
    Dialled,
    /// Sends replies. While more than [`LINK_REPLY_BYTES_MAX`] of them are unsent nothing is read.
    Serving,
}

/// A connected link.
pub(super) struct Exchange {
    socket: Socket,
    outbox: Rc<Outbox>,
    budget: Arc<LinkBudget>,
    side: Side,
    input: BytesMut,
    arrivals: Arrivals,
    /// Requests that are here, and wait until earlier replies are sent.
    parked: VecDeque<Message>,
    /// The peer has not said its first word.
    is_negotiating: bool,
    started: Mono,
    /// When the peer last sent some of a large message, or owed none.
    last_fragment: Mono,
    /// Frames of long messages that had begun when that last changed, and when; `None` if none was waiting.
    sent: Option<(u64, Mono)>,
}

/// Takes what a link hands over.
pub(super) trait Receiver {
    fn deliver(&mut self, incoming: Incoming<'_>) -> Result<(), LinkEnd>;
}

impl<F: FnMut(Incoming<'_>) -> Result<(), LinkEnd>> Receiver for F {
    fn deliver(&mut self, incoming: Incoming<'_>) -> Result<(), LinkEnd> {
        self(incoming)
    }
}

impl Exchange {
    /// `input` is what has come already.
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
            arrivals: Arrivals::new(budget, outbox, side == Side::Dialled),
            parked: VecDeque::new(),
            is_negotiating: side == Side::Dialled,
            started: now.mono,
            last_fragment: now.mono,
            sent: None,
        }
    }

    /// Does what can be done now, and says when to go on.
    pub(super) fn poll(
        &mut self,
        now: Now,
        ready: Readiness,
        links: &Links,
        to: &mut impl Receiver,
    ) -> Result<Next, LinkEnd> {
        self.socket.add_readiness(ready);
        self.outbox.await_flush();
        for id in self.arrivals.admit() {
            self.refuse_arrival(id, to)?;
        }
        if self.socket.is_readable()
            && !self.is_full()
            && links.read(&mut self.socket, &mut self.input)? == Arrived::Eof
        {
            return Err(LinkEnd::Peer);
        }
        let was_full = self.decode(now, links, to)?;
        self.outbox.flush(&mut self.socket)?;
        self.report_sent(to)?;
        self.unpark(to)?;
        if self.outbox.is_closed() {
            return Err(LinkEnd::GivenUp);
        }
        self.check_timeouts(now)?;
        let is_full = self.is_full();
        // What the socket has taken at once leaves whole frames to decode, or more to read or send.
        let continues = !is_full && (was_full || self.socket.is_readable())
            || self.outbox.has_sendable() && self.socket.is_writable();
        Ok(if continues { Next::Yield } else { Next::Wait(self.next_look().map(|wait| now.mono.after(wait))) })
    }

    /// Hands over whole messages; true if it stopped because too much is unsent.
    fn decode(&mut self, now: Now, links: &Links, to: &mut impl Receiver) -> Result<bool, LinkEnd> {
        if self.is_negotiating && !self.hear_first_word(links)? {
            return Ok(false);
        }
        loop {
            if self.is_full() {
                return Ok(true);
            }
            // Large replies that are not sent yet do not hold up what is answered in a word.
            if let Some((read, frame_len)) = decode_borrowed(&self.input)? {
                to.deliver(Incoming::InPlace(read))?;
                self.input.advance(frame_len);
                continue;
            }
            match self.arrivals.take(&mut self.input) {
                Ok(Some(DecodedFrame::Message(message))) => self.hand_over(message, to)?,
                Ok(Some(DecodedFrame::Begun(id, bytes))) => {
                    self.last_fragment = now.mono;
                    if self.arrivals.begin(id, bytes) == Fate::Refused {
                        self.refuse_arrival(id, to)?;
                    } else {
                        self.report_progress(id, to)?;
                    }
                }
                Ok(Some(DecodedFrame::Part(id))) => {
                    self.last_fragment = now.mono;
                    self.report_progress(id, to)?;
                }
                Ok(Some(DecodedFrame::Leave(id, leave))) => {
                    if let Some(refused) = self.outbox.hear_leave(id, leave)
                        && self.side == Side::Dialled
                    {
                        to.deliver(Incoming::Message(refused))?;
                    }
                }
                Ok(Some(DecodedFrame::Context(id, context))) => to.deliver(Incoming::Context(id, context))?,
                Ok(None) => break,
                Err(FrameError::UnknownRequest { id, .. }) => to.deliver(Incoming::Refusable(id))?,
                Err(error) => return Err(error.into()),
            }
        }
        if self.input.is_empty() && self.input.capacity() > SPARE_INPUT_BYTES_MAX && !self.arrivals.is_promised_more() {
            self.input = BytesMut::new();
        }
        Ok(false)
    }

    /// A peer that knows fragments answers with its preamble first, an older one with a reply. False: nothing came yet.
    fn hear_first_word(&mut self, links: &Links) -> Result<bool, LinkEnd> {
        let features = match is_preamble(&self.input) {
            None => return Ok(false),
            Some(false) if self.socket.session().is_some() => return Err(LinkEnd::WrongSide),
            Some(false) => 0,
            Some(true) => match decode_preamble(&mut self.input)? {
                None => return Ok(false),
                Some(preamble) => {
                    links
                        .security
                        .check_peer(self.socket.session(), &preamble.sender)
                        .map_err(LinkEnd::Unauthenticated)?;
                    preamble.features
                }
            },
        };
        self.is_negotiating = false;
        self.outbox.hear_features(features);
        Ok(true)
    }

    fn hand_over(&mut self, message: Message, to: &mut impl Receiver) -> Result<(), LinkEnd> {
        let (Message::Request(id, _) | Message::Reply(id, _)) = &message;
        let id = *id;
        if self.side == Side::Serving && (!self.parked.is_empty() || self.budget.is_full_of_replies()) {
            if self.parked.len() < PARKED_MAX {
                self.parked.push_back(message);
                return Ok(());
            }
            self.arrivals.release(id);
            return to.deliver(Incoming::Refusable(id));
        }
        self.arrivals.release(id);
        to.deliver(Incoming::Message(message))
    }

    fn unpark(&mut self, to: &mut impl Receiver) -> Result<(), LinkEnd> {
        while !self.parked.is_empty() && !self.is_full() && !self.budget.is_full_of_replies() {
            let Some(message) = self.parked.pop_front() else { break };
            let (Message::Request(id, _) | Message::Reply(id, _)) = &message;
            self.arrivals.release(*id);
            to.deliver(Incoming::Message(message))?;
        }
        Ok(())
    }

    /// What began to come will not come whole.
    fn refuse_arrival(&self, id: RequestId, to: &mut impl Receiver) -> Result<(), LinkEnd> {
        match self.side {
            // The peer is told in place of a reply.
            Side::Serving => Ok(()),
            Side::Dialled => {
                let refused = Reply::Control(ControlReply::Refused(Refusal::Busy));
                to.deliver(Incoming::Message(Message::Reply(id, refused)))
            }
        }
    }

    fn report_progress(&self, id: RequestId, to: &mut impl Receiver) -> Result<(), LinkEnd> {
        if self.side == Side::Dialled { to.deliver(Incoming::Moved(id)) } else { Ok(()) }
    }

    /// Tells what was sent of requests, and which are not sent at all.
    fn report_sent(&self, to: &mut impl Receiver) -> Result<(), LinkEnd> {
        for id in self.outbox.take_moved() {
            self.report_progress(id, to)?;
        }
        for refused in self.outbox.take_refused() {
            to.deliver(Incoming::Message(refused))?;
        }
        Ok(())
    }

    fn check_timeouts(&mut self, now: Now) -> Result<(), LinkEnd> {
        let (waits_for_speech, frames) = (self.outbox.waits_for_speech(), self.outbox.long_frames());
        if frames.is_none() && !waits_for_speech && !self.arrivals.is_promised_more() {
            self.sent = None;
            return Ok(());
        }
        let now = now.mono;
        self.sent = frames.map(|frames| match self.sent {
            Some((before, since)) if before == frames => (before, since),
            _ => (frames, now),
        });
        if self.sent.is_some_and(|(_, since)| now.since(since) >= SEND_CREDIT_TIMEOUT) {
            return Err(LinkEnd::Stalled);
        }
        if waits_for_speech && now.since(self.started) >= NEGOTIATION_TIMEOUT {
            self.outbox.hear_features(0);
        }
        if self.arrivals.is_promised_more() && now.since(self.last_fragment) >= STALL_MAX {
            return Err(LinkEnd::Stalled);
        }
        Ok(())
    }

    fn is_full(&self) -> bool {
        self.side == Side::Serving && self.outbox.unsent_bytes() > LINK_REPLY_BYTES_MAX
    }

    /// How long to wait at most; `None` if nothing is to be looked at.
    fn next_look(&self) -> Option<Duration> {
        if !self.parked.is_empty() {
            return Some(BUDGET_POLL);
        }
        let outbox = &self.outbox;
        let looks = self.arrivals.is_promised_more() || outbox.long_frames().is_some() || outbox.waits_for_speech();
        looks.then_some(LOOK_EVERY)
    }
}
