//! The bodies of the custom frames of a batch and its reply.

use bytes::{Bytes, BytesMut};
use memring_protocol::codec::decode_all;
use memring_protocol::frame::{
    FrameError, decode_mutations, decode_outcomes, encode_custom, encode_mutations, encode_outcomes,
};
use memring_protocol::key::Key;
use memring_protocol::message::{MutationOutcome, RequestId};
use memring_protocol::ring::Epoch;
use memring_protocol::version::Ballot;
use serde::{Deserialize, Serialize};

use crate::lineage::{Retry, WriteId};
use crate::write::{BATCH_MUTATIONS_MAX, Mutations, TermRange, WriteRequest, WriteSource};

/// The fields of a [`WriteRequest`] that a batch uses. It comes from a client, and is never a short write.
///
/// bincode gives `Bytes` the encoding of `Vec<u8>`, but copies them at once instead of one by one.
#[derive(Serialize, Deserialize)]
struct BatchRequest {
    id: WriteId,
    is_retry: bool,
    epoch: Epoch,
    copies: u8,
    takeover: bool,
    above: Ballot,
    upto: Ballot,
    timeout_ms: u32,
    key: Vec<u8>,
    mutations: Bytes,
}

#[inline(never)]
pub(super) fn encode_request(
    kind: u8,
    request_id: RequestId,
    write: &WriteRequest,
    out: &mut BytesMut,
) -> Result<(), FrameError> {
    let mut mutations = BytesMut::new();
    encode_mutations(write.mutations.all(), &mut mutations)?;

    let WriteRequest { id, retry, epoch, ref key, copies, takeover, terms, timeout_ms, .. } = *write;
    let request = BatchRequest {
        id,
        is_retry: retry.is_some(),
        epoch,
        copies,
        takeover,
        above: terms.after,
        upto: terms.last,
        timeout_ms,
        key: key.as_bytes().to_vec(),
        mutations: mutations.freeze(),
    };
    encode_custom(kind, request_id, &request, out)
}

pub(super) fn decode_request(body: &[u8]) -> Result<WriteRequest, FrameError> {
    let BatchRequest { id, is_retry, epoch, copies, takeover, above, upto, timeout_ms, key, mutations } =
        decode_all(body)?;

    let mutations = decode_mutations(&mutations, BATCH_MUTATIONS_MAX)?;
    if mutations.is_empty() {
        return Err(FrameError::Count { what: "mutations of a batch", count: 0, max: BATCH_MUTATIONS_MAX });
    }

    Ok(WriteRequest {
        id,
        retry: is_retry.then_some(Retry::InDoubt),
        stamp: None,
        epoch,
        key: Key::copy_from(&key)?,
        mutations: Mutations::Batch(mutations.into()),
        copies,
        takeover,
        terms: TermRange { after: above, last: upto },
        timeout_ms,
        source: WriteSource::Client,
        offered_by: None,
        wants_value: true,
        prefers_leader: false,
    })
}

#[inline(never)]
pub(super) fn encode_reply(
    kind: u8,
    id: RequestId,
    outcomes: &[Option<MutationOutcome>],
    out: &mut BytesMut,
) -> Result<(), FrameError> {
    let mut encoded = BytesMut::new();
    encode_outcomes(outcomes, &mut encoded)?;

    encode_custom(kind, id, &encoded.freeze(), out)
}

pub(super) fn decode_reply(body: &[u8]) -> Result<Vec<Option<MutationOutcome>>, FrameError> {
    decode_outcomes(&decode_all::<Bytes>(body)?, BATCH_MUTATIONS_MAX)
}
