//! The fields that published messages have gained, as the numbers of an [`Extension`].
//!
//! ```text
//! write    id; for a retry also 1, or 2 and the ballot and the stamp of the short write
//!          at level one: the stamp; 3, or 4 if it is renewed; a ballot
//! lineage  id, stamp of the parent, 1 if that is exact or else 0
//! ```

use memring_protocol::frame::Extension;
use memring_protocol::message::WriteReply;
use memring_protocol::version::{Ballot, Stamp, Version};

use crate::lineage::{Lineage, Parent, Retry, WriteId};
use crate::message::{Message, Reply, Request};
use crate::write::{AttemptStamp, WriteRequest};

const FIRST_ATTEMPT: u64 = 0;
const IN_DOUBT: u64 = 1;
const ORDERED: u64 = 2;
const STAMPED: u64 = 3;
const RENEWED: u64 = 4;

#[inline(always)]
pub(super) fn of_message(message: &Message) -> Extension {
    match message {
        Message::Request(_, Request::Write(write)) => of_write(write),
        Message::Request(_, Request::Replicate(replicate)) => of_lineage(replicate.lineage),
        Message::Request(_, Request::Partial(partial)) => of_lineage(partial.lineage),
        Message::Reply(_, Reply::Ordered(_, lineage)) => of_lineage(Some(*lineage)),
        _ => Extension::NONE,
    }
}

#[inline(always)]
pub(super) fn of_lineage(lineage: Option<Lineage>) -> Extension {
    match lineage {
        Some(Lineage { write: WriteId(id), parent: Parent::Exactly(stamp) }) => Extension::new([id.0, stamp.0, 1]),
        Some(Lineage { write: WriteId(id), parent: Parent::AtMost(stamp) }) => Extension::new([id.0, stamp.0, 0]),
        None => Extension::NONE,
    }
}

/// Adds the fields that have arrived with a message.
#[inline(always)]
pub(super) fn complete(message: &mut Message, extension: &Extension) {
    match message {
        Message::Request(_, Request::Write(write)) => complete_write(write, extension),
        Message::Request(_, Request::Replicate(replicate)) => replicate.lineage = to_lineage(extension),
        Message::Request(_, Request::Partial(partial)) => partial.lineage = to_lineage(extension),
        Message::Reply(_, reply) => {
            if let Reply::Write(WriteReply::Ordered(version)) = *reply
                && let Some(lineage) = to_lineage(extension)
            {
                *reply = Reply::Ordered(version, lineage);
            }
        }
        Message::Request(..) => {}
    }
}

#[inline(always)]
pub(super) fn to_lineage(extension: &Extension) -> Option<Lineage> {
    let [id, stamp, is_exact] = extension.numbers();
    let parent = if is_exact == 1 { Parent::Exactly(Stamp(stamp)) } else { Parent::AtMost(Stamp(stamp)) };

    (!extension.is_empty()).then_some(Lineage { write: WriteId(Stamp(id)), parent })
}

#[inline(always)]
fn of_write(write: &WriteRequest) -> Extension {
    if let Some(AttemptStamp { stamp, ballot, is_renewed }) = write.stamp {
        return Extension::new([stamp.0, if is_renewed { RENEWED } else { STAMPED }, ballot.0]);
    }
    if write.id == WriteId::NONE {
        return Extension::NONE;
    }

    let WriteId(Stamp(id)) = write.id;
    match write.retry {
        None => Extension::new([id]),
        Some(Retry::InDoubt) => Extension::new([id, IN_DOUBT]),
        Some(Retry::Ordered(version)) => Extension::new([id, ORDERED, version.ballot.0, version.stamp.0]),
    }
}

#[inline(always)]
fn complete_write(write: &mut WriteRequest, extension: &Extension) {
    let [id, retry, ballot, stamp] = extension.numbers();
    if matches!(retry, STAMPED | RENEWED) {
        write.stamp = Some(AttemptStamp { stamp: Stamp(id), ballot: Ballot(ballot), is_renewed: retry == RENEWED });
        return;
    }

    write.id = WriteId(Stamp(id));
    write.retry = match retry {
        FIRST_ATTEMPT => None,
        ORDERED => Some(Retry::Ordered(Version { ballot: Ballot(ballot), stamp: Stamp(stamp) })),
        // This assumes the least, so it also suits what a later release may send.
        _ => Some(Retry::InDoubt),
    };
}
