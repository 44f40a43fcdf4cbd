//! Bodies of the request for a report on a key, and of its reply.
//!
//! ```text
//! request  key
//! reply    codec: KeyReport
//! ```

use super::FrameError;
use super::fields::Writer;
use super::reader::Reader;
use crate::codec;
use crate::key::Key;
use crate::key_report::KeyReport;

#[cold]
pub(super) fn put_request(key: &Key, writer: &mut Writer<'_>) -> Result<(), FrameError> {
    writer.key(key)
}

#[cold]
pub(super) fn take_request(reader: &mut Reader<'_>) -> Result<Key, FrameError> {
    reader.key()
}

#[cold]
pub(super) fn put_reply(report: &KeyReport, writer: &mut Writer<'_>) -> Result<(), FrameError> {
    Ok(codec::encode(report, writer.buffer())?)
}

#[cold]
pub(super) fn take_reply(reader: &mut Reader<'_>) -> Result<Box<KeyReport>, FrameError> {
    Ok(Box::new(codec::decode(reader.rest())?))
}
