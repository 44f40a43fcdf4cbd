//! Bodies of the two requests that avoid sending values. A refetch copies partitions without the values that the sender
//! already has. A touch changes an item's expiry and its version, `from` one `to` another. `codec:` marks bincode.
//!
//! ```text
//! refetch  codec: RefetchRequest
//! touch    key, codec: (epoch, from, to, an option of the expiry in unix milliseconds)
//! ```

use super::FrameError;
use super::fields::{Writer, check_count};
use super::reader::Reader;
use crate::codec;
use crate::entry::Expiry;
use crate::limits::{FETCH_PARTITIONS_MAX, KNOWN_ENTRIES_MAX};
use crate::message::{RefetchRequest, TouchRequest};

#[cold]
pub(super) fn put_refetch(request: &RefetchRequest, writer: &mut Writer<'_>) -> Result<(), FrameError> {
    check_refetch(request)?;
    Ok(codec::encode(request, writer.buffer())?)
}

#[cold]
pub(super) fn take_refetch(reader: &mut Reader<'_>) -> Result<Box<RefetchRequest>, FrameError> {
    let request = codec::decode(reader.rest())?;
    check_refetch(&request)?;
    Ok(Box::new(request))
}

fn check_refetch(request: &RefetchRequest) -> Result<(), FrameError> {
    check_count("partitions of a fetch", request.fetch.ranges.len(), FETCH_PARTITIONS_MAX)?;
    check_count("known entries", request.known.len(), KNOWN_ENTRIES_MAX)
}

#[cold]
pub(super) fn put_touch(request: &TouchRequest, writer: &mut Writer<'_>) -> Result<(), FrameError> {
    let TouchRequest { epoch, key, from, to, expiry } = request;
    writer.key(key)?;
    Ok(codec::encode(&(epoch, from, to, expiry.unix_millis()), writer.buffer())?)
}

#[cold]
pub(super) fn take_touch(reader: &mut Reader<'_>) -> Result<Box<TouchRequest>, FrameError> {
    let key = reader.key()?;
    let (epoch, from, to, millis): (_, _, _, Option<u64>) = codec::decode(reader.rest())?;
    Ok(Box::new(TouchRequest { epoch, key, from, to, expiry: millis.map_or(Expiry::NEVER, Expiry::at_millis) }))
}
