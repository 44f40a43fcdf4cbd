//! Encodes and decodes control messages (pings, votes, statistics) with bincode, and checks the lengths of their lists.
//!
//! In a frame with millisecond precision, a pong is followed by the sender's wall clock: a u64 in unix milliseconds, or
//! 0 if unknown. The digest of the table of prefix flushes (u64) may follow that. A ping, and a pong with that digest, may
//! end with a [`LastAnswer`] (two u64).
//!
//! Earlier releases refuse a stats reply of more than 128 entries, and ignore names that they do not know. So a longer
//! list travels as its first 127 entries and one more, whose name holds the others: `packed/1`, then `\nCOUNT NAME` for
//! each.

use super::FrameError;
use super::fields::{Writer, check_count};
use super::reader::Reader;
use crate::codec::{self, CodecError};
use crate::entry::UnixMillis;
use crate::limits::{CONTROL_BYTES_MAX, PREPARE_PARTITIONS_MAX, STATS_MAX};
use crate::message::{ControlReply, ControlRequest, LastAnswer, NodeStatus};

/// Entries of a stats reply on the wire.
const STATS_ENTRIES_MAX: usize = 128;

/// Starts the name of the entry that holds further counts. The number is the version of this format.
const PACKED: &str = "packed/1";

/// The size limit of the packed name. Further counts are left out, so that the reply fits a frame. The counts of 256
/// namespaces with ASCII prefixes of any length stay below it.
const PACKED_BYTES_MAX: usize = CONTROL_BYTES_MAX / 4 * 3;

pub(super) fn put_request(request: &ControlRequest, writer: &mut Writer<'_>) -> Result<(), FrameError> {
    check_request(request)?;
    codec::encode(request, writer.buffer())?;
    if let ControlRequest::Ping(status) = request {
        put_last_answer(status, writer);
    }
    Ok(())
}

pub(super) fn take_request(reader: &mut Reader<'_>) -> Result<ControlRequest, FrameError> {
    let mut request = codec::decode(reader.rest())?;
    check_request(&request)?;
    if let ControlRequest::Ping(status) = &mut request {
        status.last_answer = take_last_answer(reader)?;
    }
    Ok(request)
}

pub(super) fn put_reply(reply: &ControlReply, writer: &mut Writer<'_>) -> Result<(), FrameError> {
    check_reply(reply)?;
    match reply {
        ControlReply::Stats(counts) if counts.len() > STATS_ENTRIES_MAX => {
            codec::encode(&ControlReply::Stats(pack(counts)), writer.buffer())?;
        }
        _ => codec::encode(reply, writer.buffer())?,
    }
    if let (ControlReply::Pong(status), true) = (reply, writer.has_millis()) {
        writer.u64(status.wall.map_or(0, |wall| wall.0));
        if let Some(digest) = status.prefix_digest {
            writer.u64(digest);
            put_last_answer(status, writer);
        }
    }
    Ok(())
}

pub(super) fn take_reply(reader: &mut Reader<'_>) -> Result<ControlReply, FrameError> {
    let mut reply = codec::decode(reader.rest())?;
    if let ControlReply::Stats(counts) = &mut reply {
        check_count("stats", counts.len(), STATS_ENTRIES_MAX)?;
        unpack(counts)?;
    }
    check_reply(&reply)?;
    if let (ControlReply::Pong(status), true) = (&mut reply, reader.has_millis()) {
        status.wall = Some(UnixMillis(reader.u64()?)).filter(|wall| wall.0 > 0);
        status.prefix_digest = if reader.rest().is_empty() { None } else { Some(reader.u64()?) };
        status.last_answer = take_last_answer(reader)?;
    }
    Ok(reply)
}

fn put_last_answer(status: &NodeStatus, writer: &mut Writer<'_>) {
    if let Some(LastAnswer { generation, at }) = status.last_answer {
        writer.u64(generation);
        writer.u64(at);
    }
}

fn take_last_answer(reader: &mut Reader<'_>) -> Result<Option<LastAnswer>, FrameError> {
    if reader.rest().is_empty() {
        return Ok(None);
    }
    Ok(Some(LastAnswer { generation: reader.u64()?, at: reader.u64()? }))
}

fn pack(counts: &[(String, u64)]) -> Vec<(String, u64)> {
    let (plain, rest) = counts.split_at(STATS_ENTRIES_MAX - 1);
    let mut packed = PACKED.to_owned();
    for line in rest.iter().map(|(name, count)| format!("\n{count} {name}")) {
        if packed.len() + line.len() > PACKED_BYTES_MAX {
            break;
        }
        packed.push_str(&line);
    }
    plain.iter().cloned().chain([(packed, 0)]).collect()
}

fn unpack(counts: &mut Vec<(String, u64)>) -> Result<(), FrameError> {
    let is_full = counts.len() == STATS_ENTRIES_MAX;
    let Some((packed, _)) = counts.pop_if(|(name, _)| is_full && name.split('\n').next() == Some(PACKED)) else {
        return Ok(());
    };
    if packed.len() > PACKED_BYTES_MAX {
        return Err(FrameError::TooLong(packed.len()));
    }
    for line in packed.split('\n').skip(1) {
        let entry = line.split_once(' ').and_then(|(count, name)| Some((name.to_owned(), count.parse().ok()?)));
        counts.push(entry.ok_or_else(|| CodecError::Decode("a packed count is malformed".to_owned()))?);
        check_count("stats", counts.len(), STATS_MAX)?;
    }
    Ok(())
}

fn check_request(request: &ControlRequest) -> Result<(), FrameError> {
    match request {
        ControlRequest::Prepare { proposals, .. } => {
            check_count("partitions of a prepare", proposals.len(), PREPARE_PARTITIONS_MAX)
        }
        ControlRequest::Ping(_)
        | ControlRequest::FlushProbe
        | ControlRequest::FlushCommit(_)
        | ControlRequest::Ring { .. }
        | ControlRequest::Stats => Ok(()),
    }
}

fn check_reply(reply: &ControlReply) -> Result<(), FrameError> {
    match reply {
        ControlReply::Promises(promises) => check_count("promises", promises.len(), PREPARE_PARTITIONS_MAX),
        ControlReply::Stats(counts) => check_count("stats", counts.len(), STATS_MAX),
        ControlReply::Pong(_)
        | ControlReply::FlushStamp(_)
        | ControlReply::Done
        | ControlReply::Refused(_)
        | ControlReply::Working => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::frame::{ExpiryFormat, HEADER_BYTES, decode, encode, encode_unfragmented};
    use crate::message::{Message, Reply, RequestId};

    #[test]
    fn a_ping_and_a_pong_end_with_the_last_answer() {
        let ping = NodeStatus {
            name: crate::ring::NodeName::new("n1").unwrap(),
            generation: 1,
            epoch: crate::ring::Epoch(1),
            synced_permille: 0,
            now: UnixMillis(1),
            is_cluster_time: true,
            wall: None,
            prefix_digest: None,
            last_answer: Some(LastAnswer { generation: 2, at: 3 }),
            flush: Default::default(),
        };
        let pong = ControlReply::Pong(NodeStatus { prefix_digest: Some(7), ..ping.clone() });

        for message in [
            Message::Request(RequestId(1), crate::message::Request::Control(ControlRequest::Ping(ping))),
            Message::Reply(RequestId(1), Reply::Control(pong)),
        ] {
            let mut bytes = BytesMut::new();
            encode_unfragmented(&message, ExpiryFormat::Milliseconds, &mut bytes).unwrap();
            assert!(bytes.ends_with(&[2_u64.to_le_bytes(), 3_u64.to_le_bytes()].concat()));
            assert_eq!(decode(&mut bytes), Ok(Some(message)));
        }
    }

    fn counts(len: usize, prefix_bytes: usize) -> Vec<(String, u64)> {
        let prefix = "p".repeat(prefix_bytes);
        (0..len).map(|at| (format!("namespace:evicted_age:{at}{prefix}"), u64::MAX - at as u64)).collect()
    }

    fn frame(counts: Vec<(String, u64)>) -> BytesMut {
        let mut bytes = BytesMut::new();
        encode(&Message::Reply(RequestId(1), Reply::Control(ControlReply::Stats(counts))), &mut bytes)
            .expect("a frame");
        bytes
    }

    fn decoded(mut frame: BytesMut) -> Result<Vec<(String, u64)>, FrameError> {
        match decode(&mut frame)? {
            Some(Message::Reply(_, Reply::Control(ControlReply::Stats(counts)))) => Ok(counts),
            other => panic!("not a stats reply: {other:?}"),
        }
    }

    #[test]
    fn a_long_stats_reply_arrives_whole_and_has_128_entries_for_earlier_releases() {
        for len in [0, 127, 128, 129, 134, 257 * 8 + 200] {
            let sent = counts(len, 250);
            let frame = frame(sent.clone());
            let Ok(ControlReply::Stats(on_wire)) = codec::decode_all(&frame[HEADER_BYTES..]) else { panic!("{len}") };
            assert_eq!(on_wire.len(), len.min(128));
            assert_eq!(on_wire[..len.min(127)], sent[..len.min(127)]);
            assert_eq!(decoded(frame), Ok(sent));
        }
    }

    #[test]
    fn a_stats_reply_that_would_not_fit_a_frame_loses_its_last_counts() {
        let sent = counts(2000, 1000);
        let received = decoded(frame(sent.clone())).expect("a reply");
        assert!(received.len() > 800 && sent.starts_with(&received), "{}", received.len());
    }

    #[test]
    fn malformed_or_too_many_packed_counts_are_refused() {
        for lines in ["\n", "\n1", "\nx name", "\n-1 name", &"\n1 name".repeat(STATS_MAX)] {
            let mut sent = counts(127, 1);
            sent.push((format!("{PACKED}{lines}"), 0));
            assert!(decoded(frame(sent)).is_err(), "{lines:.20}");
        }
    }
}
