//! Encodes and decodes anti-entropy messages, by which two replicas compare their copies, and limits their lists.

use super::FrameError;
use super::fields::{Writer, check_count};
use super::reader::Reader;
use crate::codec;
use crate::limits::{BUCKET_PARTITIONS_MAX, BUCKETS, DIGEST_PARTITIONS_MAX, LISTED_ENTRIES_MAX, LISTED_PARTITIONS_MAX};
use crate::message::{AntiEntropyQuery, AntiEntropyReply, AntiEntropyRequest, AntiEntropyResult};

pub(super) fn put_request(request: &AntiEntropyRequest, writer: &mut Writer<'_>) -> Result<(), FrameError> {
    check_request(&request.query)?;
    Ok(codec::encode(request, writer.buffer())?)
}

pub(super) fn take_request(reader: &mut Reader<'_>) -> Result<AntiEntropyRequest, FrameError> {
    let request: AntiEntropyRequest = codec::decode(reader.rest())?;
    check_request(&request.query)?;
    Ok(request)
}

pub(super) fn put_reply(reply: &AntiEntropyReply, writer: &mut Writer<'_>) -> Result<(), FrameError> {
    check_reply(&reply.result)?;
    Ok(codec::encode(reply, writer.buffer())?)
}

pub(super) fn take_reply(reader: &mut Reader<'_>) -> Result<AntiEntropyReply, FrameError> {
    let reply: AntiEntropyReply = codec::decode(reader.rest())?;
    check_reply(&reply.result)?;
    Ok(reply)
}

fn check_request(query: &AntiEntropyQuery) -> Result<(), FrameError> {
    match query {
        AntiEntropyQuery::Digests(partitions) => check_count("digests", partitions.len(), DIGEST_PARTITIONS_MAX),
        AntiEntropyQuery::Buckets(partitions) => check_count("buckets", partitions.len(), BUCKET_PARTITIONS_MAX),
        AntiEntropyQuery::Lists(lists) => {
            check_count("lists", lists.len(), LISTED_PARTITIONS_MAX)?;
            let entries = lists.iter().map(|list| list.entries.len()).sum();
            check_count("listed entries", entries, LISTED_ENTRIES_MAX)
        }
        AntiEntropyQuery::Start(partitions) => check_count("partitions", partitions.len(), DIGEST_PARTITIONS_MAX),
    }
}

fn check_reply(result: &AntiEntropyResult) -> Result<(), FrameError> {
    match result {
        AntiEntropyResult::Digests(digests) => check_count("digests", digests.len(), DIGEST_PARTITIONS_MAX),
        AntiEntropyResult::Buckets(buckets) => {
            check_count("buckets", buckets.len(), BUCKET_PARTITIONS_MAX)?;
            buckets.iter().flatten().try_for_each(|digests| check_count("digests of buckets", digests.len(), BUCKETS))
        }
        AntiEntropyResult::Lists(lists) => {
            check_count("lists", lists.len(), LISTED_PARTITIONS_MAX)?;
            let lacking = lists.iter().flatten().map(|difference| difference.missing.len()).sum();
            check_count("lacking entries", lacking, LISTED_ENTRIES_MAX)
        }
        AntiEntropyResult::Accepted => Ok(()),
    }
}
