//! Encodes and decodes compare requests, which ask a replica whether it holds the same versions of some keys as the
//! sender. A key's token is its 64-bit hash.
//!
//! ```text
//! request      epoch u64, is an access u8, count u16, rows: key, token u64, held u8 (0, or 1 and version)
//! reply        same u8
//! differences  count u16, indexes of rows u16
//! ```
//!
//! Each key is sent with its token, so that it is hashed once per request and not once per replica.

use bytes::Bytes;

use super::FrameError;
use super::fields::{KEY_FIELD_BYTES_MIN, Writer};
use super::reader::Reader;
use crate::key::{KeyRef, Token};
use crate::limits::COMPARED_KEYS_MAX;
use crate::message::{CompareRequest, KeyVersion, KeyVersions};
use crate::ring::Epoch;

const ROW_BYTES_MIN: usize = KEY_FIELD_BYTES_MIN + 8 + 1;

/// Counts are two bytes on the wire.
const _: () = assert!(COMPARED_KEYS_MAX <= u16::MAX as usize);

/// A [`CompareRequest`] that borrows from the receive buffer. All rows are already validated.
#[derive(Clone, Debug)]
pub struct CompareRequestRef<'a> {
    /// As [`CompareRequest::epoch`].
    pub epoch: Epoch,
    /// As [`CompareRequest::is_access`].
    pub is_access: bool,
    count: usize,
    rows: &'a [u8],
}

impl<'a> CompareRequestRef<'a> {
    /// The number of keys, which is at least one.
    #[expect(clippy::len_without_is_empty, reason = "a comparison is never empty")]
    pub fn len(&self) -> usize {
        self.count
    }

    /// Iterates over the keys, each with the version that the sender holds.
    pub fn versions(&self) -> impl Iterator<Item = KeyVersion<'a>> + use<'a> {
        let mut reader = Reader::new(self.rows);
        (0..self.count).map_while(move |_| take_row(&mut reader).ok())
    }

    /// Copies the request out of the receive buffer.
    pub fn to_request(&self) -> CompareRequest {
        let keys: Vec<u8> = self.versions().flat_map(|(key, _)| key.as_bytes()).copied().collect();
        let mut versions = KeyVersions::with_key_buffer(Bytes::from(keys), self.count);
        let mut start = 0;
        for (key, version) in self.versions() {
            versions.push(start, (key, version));
            start += key.len();
        }
        CompareRequest { epoch: self.epoch, is_access: self.is_access, versions }
    }
}

pub(super) fn put_request(request: &CompareRequest, writer: &mut Writer<'_>) -> Result<(), FrameError> {
    check_key_count(request.versions.len())?;
    writer.u64(request.epoch.0);
    writer.bool(request.is_access);
    writer.u16(request.versions.len() as u16);
    for (key, version) in request.versions.iter() {
        writer.key(key)?;
        writer.u64(key.digest().token().0);
        writer.bool(version.is_some());
        if let Some(version) = version {
            writer.version(version);
        }
    }
    Ok(())
}

pub(super) fn take_borrowed<'a>(reader: &mut Reader<'a>) -> Result<CompareRequestRef<'a>, FrameError> {
    let (epoch, is_access) = (Epoch(reader.u64()?), reader.bool()?);
    let count = usize::from(reader.u16()?);
    check_key_count(count)?;
    reader.check_count(count, ROW_BYTES_MIN)?;
    let rows = *reader.rest();
    for _ in 0..count {
        take_row(reader)?;
    }
    Ok(CompareRequestRef { epoch, is_access, count, rows })
}

pub(super) fn put_differences(indexes: &[u16], writer: &mut Writer<'_>) -> Result<(), FrameError> {
    check_key_count(indexes.len())?;
    writer.u16(indexes.len() as u16);
    indexes.iter().for_each(|index| writer.u16(*index));
    Ok(())
}

pub(super) fn take_differences(reader: &mut Reader<'_>) -> Result<Vec<u16>, FrameError> {
    let count = usize::from(reader.u16()?);
    check_key_count(count)?;
    (0..count).map(|_| reader.u16()).collect()
}

#[inline(always)]
fn take_row<'a>(reader: &mut Reader<'a>) -> Result<KeyVersion<'a>, FrameError> {
    let length = usize::from(reader.u8()?);
    let bytes = reader.bytes(length)?;
    let key = KeyRef::of_token(bytes, Token(reader.u64()?))?;
    let version = if reader.bool()? { Some(reader.version()?) } else { None };
    Ok((key, version))
}

fn check_key_count(count: usize) -> Result<(), FrameError> {
    if (1..=COMPARED_KEYS_MAX).contains(&count) {
        return Ok(());
    }
    Err(FrameError::Count { what: "keys of a comparison", count, max: COMPARED_KEYS_MAX })
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::version::{Ballot, Stamp, Version};

    #[test]
    fn holdings_come_back_as_they_were_put_with_their_tokens_and_nothing_shorter_does() {
        let words: [&[u8]; 3] = [b"a", &[b'k'; 250], b"two words"];
        let version = Version { ballot: Ballot(7), stamp: Stamp(9) };
        for count in 1..=words.len() {
            let mut versions = KeyVersions::with_key_buffer(words.concat().into(), count);
            let mut start = 0;
            for (number, word) in words[..count].iter().enumerate() {
                assert!(versions.push(start, (KeyRef::new(word).unwrap(), (number != 1).then_some(version))));
                start += word.len();
            }
            let request = CompareRequest { epoch: Epoch(7), is_access: true, versions };
            let mut body = BytesMut::new();
            put_request(&request, &mut Writer::new(&mut body)).unwrap();
            let view = take_borrowed(&mut Reader::new(&body)).unwrap();
            assert_eq!((view.len(), view.to_request()), (count, request));
            assert!(view.versions().all(|(key, _)| key == KeyRef::new(key.as_bytes()).unwrap()), "the true tokens");
            for length in 0..body.len() {
                assert_eq!(take_borrowed(&mut Reader::new(&body[..length])).err(), Some(FrameError::Short), "{length}");
            }
        }
        let mut none = BytesMut::new();
        let empty = KeyVersions::with_key_buffer(Bytes::new(), 0);
        let request = CompareRequest { epoch: Epoch(1), is_access: false, versions: empty };
        assert!(put_request(&request, &mut Writer::new(&mut none)).is_err());
    }
}
