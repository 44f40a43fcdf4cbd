//! Encodes and decodes the two requests between nodes that avoid sending values.
//!
//! A *refetch* requests the entries of some partitions, and lists the entries whose values the sender already has. Its
//! body is the request in bincode, which `codec` writes.
//!
//! A *touch* gives an item a new expiry. Its body is the key, followed by a bincode tuple: the number of the sender's
//! ring config (`epoch`), the item's version before (`from`) and after (`to`), and the expiry in unix milliseconds,
//! which is `None` for never.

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
