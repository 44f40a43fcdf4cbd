//! Bodies of the messages about prefix flushes, in the form of `codec`. A table checks its own limits when it is decoded.

use super::FrameError;
use super::fields::{Writer, check_count};
use super::reader::Reader;
use crate::codec;
use crate::message::{PrefixReply, PrefixRequest};
use crate::version::SLOTS_MAX;

#[cold]
pub(super) fn put_request(request: &PrefixRequest, writer: &mut Writer<'_>) -> Result<(), FrameError> {
    Ok(codec::encode(request, writer.buffer())?)
}

#[cold]
pub(super) fn take_request(reader: &mut Reader<'_>) -> Result<Box<PrefixRequest>, FrameError> {
    Ok(codec::decode(reader.rest())?)
}

#[cold]
pub(super) fn put_reply(reply: &PrefixReply, writer: &mut Writer<'_>) -> Result<(), FrameError> {
    check_count("members", reply.support.len(), SLOTS_MAX.into())?;
    Ok(codec::encode(reply, writer.buffer())?)
}

#[cold]
pub(super) fn take_reply(reader: &mut Reader<'_>) -> Result<Box<PrefixReply>, FrameError> {
    let reply: Box<PrefixReply> = codec::decode(reader.rest())?;
    check_count("members", reply.support.len(), SLOTS_MAX.into())?;
    Ok(reply)
}
