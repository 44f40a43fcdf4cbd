//! Encodes and decodes the bodies of read requests and replies between nodes.
//!
//! A request has the number of the sender's ring config (epoch, u64), the mode's tag, whether it is a client's access
//! (u8), a count (u16) and that many keys. The mode requests values, versions only ("digest"), or values on
//! behalf of a new leader ("lookup"), whose term number (ballot, u64) follows the tag.
//!
//! A reply has a count (u16) and one result per key: a tag, then the variant's fields. `MAYBE_EVICTED` carries the
//! highest ballot and write time (stamp) that the replica has evicted. `LATER` means: request the key again.

use bytes::BytesMut;

use super::fields::{ExpiryFormat, Writer, check_count, invalid_value};
use super::header::{FrameHeader, FrameKind, HEADER_BYTES, KIND_OFFSET};
use super::reader::Reader;
use super::{FragmentedMessage, FrameError, FromFrame, OutgoingRead, encode_or_fragment_body};
use crate::entry::{AccessInfo, BodyRef, EntryRef, ItemRef};
use crate::key::KeyRef;
use crate::limits::{FRAME_BYTES_MAX, READ_KEYS_MAX};
use crate::message::{ReadMode, ReadRequest, ReadResult, RequestId};
use crate::ring::Epoch;
use crate::version::{Ballot, EvictionMark, Version};

const VALUE: u8 = 1;
const DIGEST: u8 = 2;
const LOOKUP: u8 = 3;

const ABSENT: u8 = 1;
const DIGEST_ONLY: u8 = 2;
const FOUND: u8 = 3;
const REFUSED: u8 = 4;
const LATER: u8 = 5;
const MAYBE_EVICTED: u8 = 6;
const WITNESS: u8 = 7;

/// The count is two bytes on the wire.
const _: () = assert!(READ_KEYS_MAX <= u16::MAX as usize);

/// A [`ReadRequest`] that borrows from the receive buffer. All keys are already validated, and have their tokens.
#[derive(Clone, Copy, Debug)]
pub struct ReadRequestRef<'a> {
    /// The id that the reply repeats.
    pub id: RequestId,
    /// As [`ReadRequest::epoch`].
    pub epoch: Epoch,
    /// As [`ReadRequest::mode`].
    pub mode: ReadMode,
    /// As [`ReadRequest::is_access`].
    pub is_access: bool,
    count: usize,
    keys: &'a [u8],
}

/// Appends the results of a read to its reply, one for each key and in their order.
pub struct ReadReplyWriter<'w, 'out> {
    writer: &'w mut Writer<'out>,
}

/// The fields of a request before its keys.
struct RequestHead {
    epoch: Epoch,
    mode: ReadMode,
    is_access: bool,
    count: usize,
}

impl<'a> ReadRequestRef<'a> {
    /// Decodes the frame at the front of `buffer` and returns it with its length. Returns `None` if the frame is
    /// incomplete, or no read with tokens. After an error the link must be closed.
    #[inline]
    pub fn decode(buffer: &'a [u8]) -> Result<Option<(Self, usize)>, FrameError> {
        if buffer.get(KIND_OFFSET) != Some(&(FrameKind::ReadRequest as u8)) {
            return Ok(None);
        }

        let Some(header) = FrameHeader::peek(buffer, FRAME_BYTES_MAX)? else { return Ok(None) };
        header.check_version_and_flags()?;
        let frame_len = HEADER_BYTES + header.body_len;
        let Some(body) = buffer.get(HEADER_BYTES..frame_len).filter(|_| header.has_key_tokens()) else {
            return Ok(None);
        };

        let mut reader = Reader::new(body).with_key_tokens(true);
        let RequestHead { epoch, mode, is_access, count } = take_head(&mut reader)?;
        let keys = *reader.rest();
        for _ in 0..count {
            reader.key_ref()?;
        }
        reader.finish()?;

        Ok(Some((Self { id: header.id, epoch, mode, is_access, count, keys }, frame_len)))
    }

    /// Iterates over the keys, of which there is at least one.
    #[inline]
    pub fn keys(&self) -> impl Iterator<Item = KeyRef<'a>> + use<'a> {
        let mut reader = Reader::new(self.keys).with_key_tokens(true);
        (0..self.count).map_while(move |_| reader.key_ref().ok())
    }

    /// Copies the request out of the receive buffer. Its keys share one allocation.
    pub fn to_request(&self) -> ReadRequest {
        let keys = Reader::new(self.keys).with_key_tokens(true).keys(self.count).expect("the keys were validated");
        ReadRequest { epoch: self.epoch, mode: self.mode, is_access: self.is_access, keys }
    }

    /// Appends the reply, whose results `put` writes. Returns it instead if it is long or has large values, as
    /// [`encode_or_fragment`](super::encode_or_fragment) does.
    #[inline]
    pub fn encode_reply(
        &self,
        out: &mut BytesMut,
        put: impl FnOnce(&mut ReadReplyWriter<'_, '_>) -> Result<(), FrameError>,
    ) -> Result<Option<FragmentedMessage>, FrameError> {
        encode_or_fragment_body(FrameKind::ReadReply, self.id, ExpiryFormat::Milliseconds, out, |writer| {
            writer.u16(self.count as u16);
            put(&mut ReadReplyWriter { writer })
        })
    }
}

impl ReadReplyWriter<'_, '_> {
    /// Appends any result.
    #[inline]
    pub fn push(&mut self, result: &ReadResult) -> Result<(), FrameError> {
        put_result(result, self.writer)
    }

    /// Appends an item that was found. `item` has no value: `copy_value` appends that to the buffer that it is given.
    #[inline]
    pub fn push_item(
        &mut self,
        version: Version,
        item: ItemRef<'_>,
        access: AccessInfo,
        copy_value: impl FnOnce(&mut BytesMut),
    ) -> Result<(), FrameError> {
        debug_assert!(item.value.is_empty(), "the value follows its length");
        self.writer.u8(FOUND);
        self.writer.entry(EntryRef { version, body: BodyRef::Item(item) })?;
        self.writer.fill_last_value(copy_value);
        self.writer.access_info(access);
        Ok(())
    }
}

pub(super) fn put_request(request: &OutgoingRead<'_>, writer: &mut Writer<'_>) -> Result<(), FrameError> {
    check_key_count(request.keys.len())?;
    writer.u64(request.epoch.0);
    match request.mode {
        ReadMode::Value => writer.u8(VALUE),
        ReadMode::Digest => writer.u8(DIGEST),
        ReadMode::Lookup(ballot) => {
            writer.u8(LOOKUP);
            writer.u64(ballot.0);
        }
    }
    writer.bool(request.is_access);
    writer.u16(request.keys.len() as u16);
    for key in request.keys {
        writer.key(key)?;
    }
    Ok(())
}

pub(super) fn take_request(reader: &mut Reader<'_>) -> Result<ReadRequest, FrameError> {
    let RequestHead { epoch, mode, is_access, count } = take_head(reader)?;
    Ok(ReadRequest { epoch, mode, is_access, keys: reader.keys(count)? })
}

#[inline]
fn take_head(reader: &mut Reader<'_>) -> Result<RequestHead, FrameError> {
    let epoch = Epoch(reader.u64()?);
    let mode = match reader.u8()? {
        VALUE => ReadMode::Value,
        DIGEST => ReadMode::Digest,
        LOOKUP => ReadMode::Lookup(Ballot(reader.u64()?)),
        other => return Err(invalid_value("read mode", other)),
    };
    let is_access = reader.bool()?;
    let count = usize::from(reader.u16()?);
    check_key_count(count)?;
    Ok(RequestHead { epoch, mode, is_access, count })
}

pub(super) fn put_reply(results: &[ReadResult], writer: &mut Writer<'_>) -> Result<(), FrameError> {
    check_count("results of a read", results.len(), READ_KEYS_MAX)?;
    writer.u16(results.len() as u16);
    results.iter().try_for_each(|result| put_result(result, writer))
}

#[inline]
fn put_result(result: &ReadResult, writer: &mut Writer<'_>) -> Result<(), FrameError> {
    match result {
        ReadResult::Absent => writer.u8(ABSENT),
        ReadResult::Digest(version) => {
            writer.u8(DIGEST_ONLY);
            writer.version(*version);
        }
        ReadResult::Found(entry, access) => {
            writer.u8(FOUND);
            writer.entry(entry)?;
            writer.access_info(*access);
        }
        ReadResult::Refused(refusal) => {
            writer.u8(REFUSED);
            writer.refusal(*refusal);
        }
        ReadResult::Witness(version) => {
            writer.u8(WITNESS);
            writer.version(*version);
        }
        ReadResult::Later => writer.u8(LATER),
        ReadResult::MaybeEvicted(mark) => {
            writer.u8(MAYBE_EVICTED);
            writer.version(Version { ballot: mark.ballot, stamp: mark.stamp });
        }
    }
    Ok(())
}

pub(super) fn take_reply<T: FromFrame>(id: RequestId, reader: &mut Reader<'_>) -> Result<T, FrameError> {
    let count = usize::from(reader.u16()?);
    check_count("results of a read", count, READ_KEYS_MAX)?;
    reader.check_count(count, 1)?;

    T::read_reply(id, count, || take_result(reader))
}

#[inline]
fn take_result(reader: &mut Reader<'_>) -> Result<ReadResult, FrameError> {
    Ok(match reader.u8()? {
        ABSENT => ReadResult::Absent,
        DIGEST_ONLY => ReadResult::Digest(reader.version()?),
        FOUND => ReadResult::Found(reader.entry()?, reader.access_info()?),
        REFUSED => ReadResult::Refused(reader.refusal()?),
        LATER => ReadResult::Later,
        WITNESS => ReadResult::Witness(reader.version()?),
        MAYBE_EVICTED => ReadResult::MaybeEvicted(EvictionMark::of(reader.version()?)),
        other => return Err(invalid_value("result of a read", other)),
    })
}

fn check_key_count(count: usize) -> Result<(), FrameError> {
    if count == 0 {
        return Err(FrameError::Count { what: "keys of a read", count, max: READ_KEYS_MAX });
    }
    check_count("keys of a read", count, READ_KEYS_MAX)
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::key::Key;

    #[test]
    fn keys_that_share_their_bytes_are_read_as_they_were_written_and_what_is_none_is_refused() {
        let words: [&[u8]; 3] = [b"a", &[b'k'; 250], b"two words"];
        for count in 1..=words.len() {
            let keys: Vec<Key> = words[..count].iter().map(|word| Key::copy_from(word).unwrap()).collect();
            let request = ReadRequest { epoch: Epoch(7), mode: ReadMode::Digest, is_access: true, keys };
            let mut body = BytesMut::new();
            put_request(&(&request).into(), &mut Writer::new(&mut body)).unwrap();
            assert_eq!(take_request(&mut Reader::new(&body)), Ok(request));
            for length in 0..body.len() {
                assert_eq!(take_request(&mut Reader::new(&body[..length])), Err(FrameError::Short), "{count} {length}");
            }
            let first_key_at = body.len() - words[..count].iter().map(|word| 1 + word.len()).sum::<usize>();
            let mut empty = body[..first_key_at].to_vec();
            empty.extend([0; 6]);
            let refused = take_request(&mut Reader::new(&empty));
            assert!(matches!(refused, Err(FrameError::Key(_))), "{count} keys of no bytes: {refused:?}");
        }
    }
}
