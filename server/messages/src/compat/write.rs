//! The published forms of write and replicate requests.

use memring_protocol::frame::OutgoingWrite;
use memring_protocol::message::{self as published, Mutation, Resend};
use memring_protocol::version::Stamp;

use crate::lineage::{Lineage, WriteId};
use crate::write::{Mutations, PartialEntry, Replicate, ReplicateRef, TermRange, WriteRequest, WriteSource};

#[inline(always)]
pub(crate) fn publish(request: &WriteRequest) -> OutgoingWrite<'_> {
    let Mutations::One(mutation) = &request.mutations else { unreachable!("a batch has a custom frame") };
    let value_flag = if request.wants_value { 0 } else { published::WriteRequest::WITHOUT_VALUE };
    let leader_flag = if request.prefers_leader { published::WriteRequest::PREFER_LEADER } else { 0 };

    OutgoingWrite {
        epoch: request.epoch,
        key: &request.key,
        mutation,
        copies: request.copies,
        takeover: request.takeover,
        above: request.terms.after,
        upto: request.terms.last,
        timeout_ms: request.timeout_ms | value_flag | leader_flag,
        is_background: request.source.is_background(),
        offered_by: request.offered_by,
    }
}

#[inline(always)]
pub(super) fn interpret(request: published::WriteRequest) -> WriteRequest {
    let source = match (request.is_background, &request.mutation) {
        (false, _) => WriteSource::Client,
        (true, Mutation::Confirm) => WriteSource::Repair,
        (true, _) => WriteSource::Mirror,
    };

    WriteRequest {
        id: WriteId::NONE,
        retry: None,
        stamp: None,
        source,
        wants_value: request.wants_value(),
        prefers_leader: request.prefers_leader(),
        timeout_ms: request.timeout_ms & !published::WriteRequest::FLAGS,
        epoch: request.epoch,
        key: request.key,
        mutations: Mutations::One(request.mutation),
        copies: request.copies,
        takeover: request.takeover,
        terms: TermRange { after: request.above, last: request.upto },
        offered_by: request.offered_by,
    }
}

pub(super) fn publish_replicate(request: Replicate) -> published::Replicate {
    let resend = publish_borrowed(&request).resend;
    let Replicate { epoch, fence, key, entry, .. } = request;
    published::Replicate { epoch, fence, key, entry, resend }
}

pub(super) fn interpret_replicate(request: published::Replicate) -> Replicate {
    let ReplicateRef { resend, logged_as, .. } = interpret_borrowed(&(&request).into(), None);
    Replicate { resend, logged_as, ..Replicate::new(request.epoch, request.fence, request.key, request.entry) }
}

#[inline(always)]
pub(crate) fn publish_borrowed(request: &Replicate) -> published::ReplicateRef<'_> {
    let ReplicateRef { epoch, fence, key, entry, resend, logged_as, .. } = request.into();
    let stamp = || entry.map_or(Stamp::ZERO, |entry| entry.version.stamp);

    let resend = logged_as.map(|kind| Resend::reporting(kind, stamp())).or(resend);
    published::ReplicateRef { epoch, fence, key, entry, resend }
}

#[inline(always)]
pub(crate) fn interpret_borrowed<'a>(
    request: &published::ReplicateRef<'a>,
    lineage: Option<Lineage>,
) -> ReplicateRef<'a> {
    let published::ReplicateRef { epoch, fence, key, entry, resend } = *request;

    let logged_as = resend.and_then(|_| request.reported());
    ReplicateRef { epoch, fence, key, entry, resend: resend.filter(|_| logged_as.is_none()), logged_as, lineage }
}

/// A partial entry for a value on disk travels as a touch.
pub(super) fn publish_partial(partial: PartialEntry) -> Box<published::TouchRequest> {
    let PartialEntry { epoch, key, base, version, expiry, lineage: _ } = partial;
    Box::new(published::TouchRequest { epoch, key, from: base, to: version, expiry })
}

pub(super) fn interpret_touch(touch: published::TouchRequest) -> Box<PartialEntry> {
    let published::TouchRequest { epoch, key, from, to, expiry } = touch;
    Box::new(PartialEntry { epoch, key, base: from, version: to, expiry, lineage: None })
}
