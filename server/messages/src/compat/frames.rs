//! Which frames an older peer can receive, and the limits that it puts on what others send.

use bytes::BytesMut;
use memring_protocol::frame::{self, ExpiryFormat, Extension, FragmentedMessage, FrameError};
use memring_protocol::limits::FRAME_BYTES_MAX;
use memring_protocol::message as published;

use super::downgrade::downgrade;
use crate::features::Features;
use crate::lineage::WriteId;
use crate::message::{Message, Request};
use crate::write::WriteSource;

/// Whether a node with this item limit may tell a coordinator that it is still `Working`. A release that does not know
/// that reply has no items beyond one frame either, and so cannot be in its ring.
pub fn may_report_progress(item_bytes_max: usize) -> bool {
    item_bytes_max > FRAME_BYTES_MAX
}

/// Whether a message must wait for the peer's features, because its oldest form would cost more than speed.
pub fn needs_features(message: &Message) -> bool {
    match message {
        Message::Request(_, Request::Replicate(replicate)) => {
            replicate.logged_as.is_some() || replicate.lineage.is_some()
        }
        Message::Request(_, Request::Partial(partial)) => partial.lineage.is_some(),
        Message::Request(_, Request::Write(write)) => {
            write.source == WriteSource::Mirror || write.id != WriteId::NONE || write.stamp.is_some()
        }
        Message::Request(_, Request::Read(read)) => read.is_last_resort,
        Message::Request(_, Request::LastRun(_)) => true,
        Message::Request(..) | Message::Reply(..) => false,
    }
}

impl Features {
    /// Whether the peer decodes every field of an entry, so that none has to be removed from a copy first.
    #[inline]
    pub(crate) fn takes_entries_unchanged(self) -> bool {
        self.supports(Self::V0_3)
    }

    /// Whether the peer takes a long message in parts.
    #[inline]
    pub fn takes_fragments(self) -> bool {
        self.supports(Self::FRAGMENTS)
    }

    /// Whether the peer takes many acknowledgements in one frame.
    #[inline]
    pub fn takes_batched_acknowledgements(self) -> bool {
        self.supports(Self::FRAGMENTS.with(Self::ACKNOWLEDGEMENTS))
    }
}

/// Encodes a published message, without what the peer cannot decode.
#[inline(never)]
pub(crate) fn encode_published(
    mut published: published::Message,
    extension: &Extension,
    peer: Features,
    out: &mut BytesMut,
) -> Result<Option<FragmentedMessage>, FrameError> {
    if !peer.supports(Features::V0_3) {
        downgrade(&mut published, peer);
    }
    if peer.supports(Features::FRAGMENTS.with(Features::MILLISECONDS)) {
        return frame::encode_extended(&published, extension, out);
    }

    let format = if peer.supports(Features::MILLISECONDS) { ExpiryFormat::Milliseconds } else { ExpiryFormat::Seconds };
    if peer.takes_fragments() {
        frame::encode_or_fragment(&published, format, out)
    } else {
        frame::encode_unfragmented(&published, format, out).map(|()| None)
    }
}

/// Encodes a published message in the form that every release decodes.
pub(crate) fn encode_oldest_form(
    mut published: published::Message,
    out: &mut BytesMut,
) -> Result<Option<FragmentedMessage>, FrameError> {
    downgrade(&mut published, Features::NONE);
    frame::encode_or_fragment(&published, ExpiryFormat::WholeSecondsOnly, out)
}
