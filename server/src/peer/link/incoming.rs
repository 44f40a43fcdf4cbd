//! Serves the links that peers have dialled: requests in, replies out.
//!
//! A link has a *pass*, which is valid while the calling process owns its node name and is in this node's ring. If the
//! caller's ring has replaced this node's, the link carries only messages about membership. Otherwise an invalid pass
//! closes it.

use std::rc::Rc;

use bytes::BytesMut;
use memring_engine::effect::LinkId;
use memring_engine::now::Now;
use memring_engine::state::{Admission, LinkPermit};
use memring_protocol::frame::{BorrowedMessage, FRAGMENTS};
use memring_protocol::message::{ControlReply, ControlRequest, Message, Refusal, Reply, Request, WriteReply};
use memring_tls::Session;
use tokio::sync::OwnedSemaphorePermit;

use super::channel::{Channel, LinkError, LinkEvent, Side};
use super::outbox::Outbox;
use super::set_socket_options;
use crate::net::reactor::{RawStream, Readiness, Schedule, Task};
use crate::peer::event_loop::{EffectHandler, EventLoop};
use crate::runtime::machine::Machine;

/// The peer that has dialled a link.
pub struct Caller {
    /// The feature bits of its preamble.
    pub features: u64,
    /// Stays valid while no other process has taken the peer's name.
    pub pass: LinkPermit,
    pub session: Option<Session>,
}

struct IncomingLink<M, S> {
    thread: Rc<EventLoop<M, S>>,
    link: LinkId,
    pass: LinkPermit,
    outbox: Rc<Outbox>,
    channel: Channel,
    /// Counts against the limit of links.
    _permit: OwnedSemaphorePermit,
}

/// Serves a link whose preamble was accepted, until it closes. `input` holds the bytes that followed the preamble.
pub fn serve<M: Machine, S: EffectHandler>(
    thread: &Rc<EventLoop<M, S>>,
    stream: std::net::TcpStream,
    Caller { features, pass, session }: Caller,
    input: BytesMut,
    permit: OwnedSemaphorePermit,
) {
    let registered = thread.reactor.register(RawStream::Tcp(stream), |socket, waker| {
        let socket = match session {
            Some(session) => socket.with_tls(session, thread.reactor.tls_buffers()),
            None => socket,
        };
        set_socket_options(&socket);
        socket.begin();
        let links = &thread.links;
        // An older peer would not understand a preamble here.
        let first = if features & FRAGMENTS != 0 { &links.preamble[..] } else { &[] };
        let outbox = Rc::new(Outbox::for_replies(first, features, &links.budget, waker));
        let channel = Channel::new(socket, &outbox, &links.budget, Side::Serving, thread.reactor.now(), input);
        let link = links.add_incoming(&outbox);
        Box::new(IncomingLink { thread: Rc::clone(thread), link, pass, outbox, channel, _permit: permit })
    });
    if let Err(error) = registered {
        tracing::warn!(%error, "cannot use the socket of a peer connection");
    }
}

impl<M: Machine, S: EffectHandler> Task for IncomingLink<M, S> {
    fn run(&mut self, now: Now, ready: Readiness) -> Schedule {
        let Self { thread, link, pass, outbox, channel, .. } = self;
        let mut deliver = |event: LinkEvent<'_>| {
            let event = if pass.is_valid() { event } else { restricted(pass, event)? };
            deliver(thread, *link, outbox, now, event)
        };
        channel.poll(now, ready, &thread.links, &mut deliver).unwrap_or_else(|error| {
            error.log(link.0, "incoming");
            thread.links.remove_incoming(*link);
            Schedule::Done
        })
    }
}

/// Filters the events of a link whose pass is no longer valid. Only messages about the ring's membership are delivered.
#[cold]
fn restricted<'a>(pass: &LinkPermit, event: LinkEvent<'a>) -> Result<LinkEvent<'a>, LinkError> {
    match event {
        _ if pass.admission() == Admission::Refused => Err(LinkError::Replaced),
        // The link closes at the first of these writes. Ring messages may come before it.
        LinkEvent::Upcoming(_) => Ok(LinkEvent::Upcoming(&[])),
        LinkEvent::Message(Message::Request(_, Request::Control(ControlRequest::Ring { .. }))) => Ok(event),
        LinkEvent::Message(Message::Request(id, Request::Control(_) | Request::Fetch(_) | Request::AntiEntropy(_))) => {
            // Ring messages may follow on the same link.
            Ok(LinkEvent::Refusable(id))
        }
        _ => Err(LinkError::Replaced),
    }
}

fn deliver<M: Machine, S: EffectHandler>(
    thread: &Rc<EventLoop<M, S>>,
    link: LinkId,
    outbox: &Outbox,
    now: Now,
    event: LinkEvent<'_>,
) -> Result<(), LinkError> {
    match event {
        LinkEvent::InPlace(BorrowedMessage::Replicate(id, replicate)) => {
            let replicate = |machine: &mut M, now, fx: &mut _| machine.on_peer_replicate(now, link, id, &replicate, fx);
            thread.call_at(now, replicate, |_effects| {});
        }
        LinkEvent::InPlace(BorrowedMessage::Compare(id, compare)) => {
            let compare = |machine: &mut M, now, fx: &mut _| machine.on_peer_compare(now, link, id, &compare, fx);
            thread.call_at(now, compare, |_effects| {});
        }
        LinkEvent::Message(Message::Request(id, request)) => {
            thread.call_at(now, |machine, now, fx| machine.on_peer_request(now, link, id, request, fx), |_effects| {});
        }
        LinkEvent::Refusable(id) => {
            // The peer retries with an older kind of request, or with another node.
            let refusal = Reply::Control(ControlReply::Refused(Refusal::Busy));
            outbox.push(&Message::Reply(id, refusal));
        }
        LinkEvent::UnknownMutation(id) => {
            // Only a `WriteReply` shows the peer that nothing was written. After any other reply it could not be sure.
            outbox.push(&Message::Reply(id, Reply::Write(WriteReply::Refused(Refusal::Busy))));
        }
        LinkEvent::Trace(id, context) => {
            if let Some(tracer) = &thread.tracer {
                tracer.begin_peer(thread.clock.mono(), link, id, &context);
            }
        }
        LinkEvent::Upcoming(writes) => thread.prefetch_writes(writes),
        LinkEvent::Progress(_) => {}
        LinkEvent::Message(Message::Reply(..)) | LinkEvent::InPlace(BorrowedMessage::Acknowledgements(_)) => {
            return Err(LinkError::WrongSide);
        }
    }
    Ok(())
}
