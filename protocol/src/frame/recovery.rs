//! Encodes and decodes recovery requests with bincode, and checks the lengths of their lists.
//!
//! A replica requests the entries that it lacks (the delta). It describes what it holds by hashes: a digest per group
//! of keys (bucket), or a fingerprint per entry. Both kinds of hash count towards one limit.

use super::FrameError;
use super::fields::{Writer, check_count};
use super::reader::Reader;
use crate::codec;
use crate::limits::{BUCKETS, FETCH_PARTITIONS_MAX, FINGERPRINTS_MAX};
use crate::message::{DeltaQuery, RecoveryRequest};

#[cold]
pub(super) fn put_request(request: &RecoveryRequest, writer: &mut Writer<'_>) -> Result<(), FrameError> {
    check(request)?;
    Ok(codec::encode(request, writer.buffer())?)
}

#[cold]
pub(super) fn take_request(reader: &mut Reader<'_>) -> Result<Box<RecoveryRequest>, FrameError> {
    let request = codec::decode(reader.rest())?;
    check(&request)?;
    Ok(Box::new(request))
}

fn check(request: &RecoveryRequest) -> Result<(), FrameError> {
    let RecoveryRequest::Delta(delta) = request;
    check_count("partitions of a fetch", delta.queries.len(), FETCH_PARTITIONS_MAX)?;
    let mut count = 0;
    for (_, query) in &delta.queries {
        count += match query {
            DeltaQuery::Buckets(digests) if digests.len().is_power_of_two() && digests.len() <= BUCKETS => {
                digests.len()
            }
            DeltaQuery::Buckets(digests) => {
                return Err(FrameError::Value { what: "number of digests", value: digests.len() as u64 });
            }
            DeltaQuery::Entries(held) => held.fingerprints.len(),
            DeltaQuery::All => 0,
        };
    }
    check_count("fingerprints", count, FINGERPRINTS_MAX)
}
