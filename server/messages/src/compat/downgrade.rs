//! Removes from a published message what a release before 0.3.0 cannot decode.

use memring_protocol::message::{Message, Reply, Request, WriteRequest};

use crate::features::Features;

#[cold]
pub(super) fn downgrade(message: &mut Message, peer: Features) {
    let lacks = |feature| !peer.supports(feature);

    match message {
        Message::Request(_, Request::Compare(compare)) if lacks(Features::INVALIDATIONS) => compare.since = None,
        Message::Request(_, Request::Write(write)) => {
            if lacks(Features::SHORT_WRITES) {
                write.offered_by = None;
            }
            if lacks(Features::PARTIAL_ENTRIES) {
                write.timeout_ms &= !WriteRequest::FLAGS;
            }
        }
        Message::Reply(_, reply @ Reply::Differences(_)) if lacks(Features::DIFFERENCES) => {
            *reply = Reply::Compare(false);
        }
        _ => {}
    }

    let mut remove = |feature, without: fn(&Message) -> Option<Message>| {
        if lacks(feature)
            && let Some(older) = without(message)
        {
            *message = older;
        }
    };
    remove(Features::KEYLESS_WITNESSES, Message::without_keyless_witnesses);
    remove(Features::PREFIX_FLUSHES, Message::without_prefix_fields);
    remove(Features::EVICTIONS, Message::without_eviction_fields);
}
