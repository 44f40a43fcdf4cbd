//! Links that peers have dialled: requests in, replies out.
//!
//! Must not know what is asked, nor who may ask (`handshake`).

use std::rc::Rc;

use bytes::BytesMut;
use memring_engine::effect::LinkId;
use memring_engine::now::Now;
use memring_engine::state::{Admission, LinkPermit};
use memring_protocol::frame::{BorrowedMessage, FRAGMENTS};
use memring_protocol::message::{ControlReply, ControlRequest, Message, Refusal, Reply, Request};
use memring_tls::Session;
use tokio::sync::OwnedSemaphorePermit;

use super::exchange::{Exchange, Incoming, LinkEnd, Side};
use super::outbox::Outbox;
use super::tune;
use crate::event_loop::{EffectHandler, EventLoop};
use crate::machine::Machine;
use crate::reactor::{Next, Readiness, Stream, Task};

/// Who dialled.
pub(crate) struct Caller {
    /// The preamble's.
    pub(crate) features: u64,
    /// Holds while no other process has taken its name.
    pub(crate) pass: LinkPermit,
    /// The connection's half of TLS, if it is secure.
    pub(crate) session: Option<Session>,
}

/// A link that a peer has dialled.
struct IncomingLink<M, S> {
    thread: Rc<EventLoop<M, S>>,
    link: LinkId,
    pass: LinkPermit,
    outbox: Rc<Outbox>,
    exchange: Exchange,
    /// Counts the link.
    _permit: OwnedSemaphorePermit,
}

/// Serves a link whose preamble has passed, until it ends. `input` is what came behind the preamble; `permit` counts the link.
pub(crate) fn serve<M: Machine, S: EffectHandler>(
    thread: &Rc<EventLoop<M, S>>,
    stream: std::net::TcpStream,
    Caller { features, pass, session }: Caller,
    input: BytesMut,
    permit: OwnedSemaphorePermit,
) {
    let entered = thread.reactor.register(Stream::Tcp(stream), |socket, waker| {
        let socket = match session {
            Some(session) => socket.secured(session, thread.reactor.scratch()),
            None => socket,
        };
        tune(&socket);
        socket.begin();
        let links = &thread.links;
        // An older peer would not know what a preamble means here.
        let first = if features & FRAGMENTS != 0 { &links.preamble[..] } else { &[] };
        let outbox = Rc::new(Outbox::for_replies(first, features, &links.budget, waker));
        let exchange = Exchange::new(socket, &outbox, &links.budget, Side::Serving, thread.reactor.now(), input);
        let link = links.add_incoming(&outbox);
        Box::new(IncomingLink { thread: Rc::clone(thread), link, pass, outbox, exchange, _permit: permit })
    });
    if let Err(error) = entered {
        tracing::warn!(%error, "cannot use the socket of a peer connection");
    }
}

impl<M: Machine, S: EffectHandler> Task for IncomingLink<M, S> {
    fn run(&mut self, now: Now, ready: Readiness) -> Next {
        let Self { thread, link, pass, outbox, exchange, .. } = self;
        let mut deliver = |incoming: Incoming<'_>| {
            let incoming = if pass.holds() { incoming } else { restricted(pass, incoming)? };
            deliver(thread, *link, outbox, now, incoming)
        };
        exchange.poll(now, ready, &thread.links, &mut deliver).unwrap_or_else(|error| {
            error.log(link.0, "incoming");
            thread.links.leave(*link);
            Next::Done
        })
    }
}

/// What a link may deliver although its pass does not hold.
#[cold]
fn restricted<'a>(pass: &LinkPermit, incoming: Incoming<'a>) -> Result<Incoming<'a>, LinkEnd> {
    match incoming {
        _ if pass.admission() == Admission::Refused => Err(LinkEnd::Replaced),
        Incoming::Message(Message::Request(_, Request::Control(ControlRequest::Ring { .. }))) => Ok(incoming),
        Incoming::Message(Message::Request(id, Request::Control(_) | Request::Fetch(_) | Request::AntiEntropy(_))) => {
            // Ring messages may follow on the same link.
            Ok(Incoming::Refusable(id))
        }
        _ => Err(LinkEnd::Replaced),
    }
}

fn deliver<M: Machine, S: EffectHandler>(
    thread: &Rc<EventLoop<M, S>>,
    link: LinkId,
    outbox: &Outbox,
    now: Now,
    incoming: Incoming<'_>,
) -> Result<(), LinkEnd> {
    match incoming {
        Incoming::InPlace(BorrowedMessage::Replicate(id, replicate)) => {
            let replicate = |machine: &mut M, now, fx: &mut _| machine.on_peer_replicate(now, link, id, &replicate, fx);
            thread.call_at(now, replicate, |_effects| {});
        }
        Incoming::InPlace(BorrowedMessage::Compare(id, compare)) => {
            let compare = |machine: &mut M, now, fx: &mut _| machine.on_peer_compare(now, link, id, &compare, fx);
            thread.call_at(now, compare, |_effects| {});
        }
        Incoming::Message(Message::Request(id, request)) => {
            thread.call_at(now, |machine, now, fx| machine.on_peer_request(now, link, id, request, fx), |_effects| {});
        }
        Incoming::Refusable(id) => {
            // It will ask in an older way, or someone else.
            let refusal = Reply::Control(ControlReply::Refused(Refusal::Busy));
            outbox.push(&Message::Reply(id, refusal));
        }
        Incoming::Context(id, context) => {
            if let Some(tracer) = &thread.tracer {
                tracer.begin_peer(thread.clock.mono(), link, id, &context);
            }
        }
        Incoming::Moved(_) => {}
        Incoming::Message(Message::Reply(..)) | Incoming::InPlace(BorrowedMessage::Acknowledgements(_)) => {
            return Err(LinkEnd::WrongSide);
        }
    }
    Ok(())
}
