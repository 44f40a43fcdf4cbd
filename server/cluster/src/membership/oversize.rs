//! Truncates incoming gossip that is longer than what this node sends.
//!
//! foca has one size limit for both directions, and would refuse the full packets of earlier releases, with the probes
//! in them.

use std::borrow::Cow;

use bytes::Buf;
use foca::Codec;
use memring_protocol::gossip::{GOSSIP_BYTES_MAX, GossipCodec, GossipError};

/// Cuts a body down to [`GOSSIP_BYTES_MAX`] by dropping its last updates and rumours, which gossip repeats anyway.
pub(super) fn truncate(body: &[u8]) -> Result<Cow<'_, [u8]>, GossipError> {
    if body.len() <= GOSSIP_BYTES_MAX {
        return Ok(Cow::Borrowed(body));
    }

    let mut kept = body[..GOSSIP_BYTES_MAX].to_vec();
    let mut rest = &body[..GOSSIP_BYTES_MAX];
    let header = GossipCodec.decode_header(&mut rest)?;

    // The updates about members follow their count. A broadcast has neither.
    let count_at = GOSSIP_BYTES_MAX - rest.len();
    if header.message != foca::Message::Broadcast
        && let Ok(count) = rest.try_get_u16()
    {
        for decoded in 0..count {
            let end = GOSSIP_BYTES_MAX - rest.len();
            // The limit cuts through this update: keep those before it, and correct their count.
            if GossipCodec.decode_member(&mut rest).is_err() {
                kept[count_at..][..2].copy_from_slice(&decoded.to_be_bytes());
                kept.truncate(end);
                return Ok(Cow::Owned(kept));
            }
        }
    }

    // Each rumour follows its length.
    while let Some((length, after)) = rest.split_first_chunk()
        && let Some(next) = after.get(usize::from(u16::from_be_bytes(*length))..)
    {
        rest = next;
    }
    kept.truncate(GOSSIP_BYTES_MAX - rest.len());
    Ok(Cow::Owned(kept))
}
