//! The body of the request in which a stopping node hands values to another replica.
//!
//! ```text
//! count u32, then for each: key, version, value
//! ```

use super::FrameError;
use super::fields::{KEY_FIELD_BYTES_MIN, Writer, check_count};
use super::reader::Reader;
use crate::entry::ValueRef;
use crate::limits::HANDED_VALUES_MAX;
use crate::message::HandedValue;

#[cold]
pub(super) fn put_request(values: &[HandedValue], writer: &mut Writer<'_>) -> Result<(), FrameError> {
    check_count("handed values", values.len(), HANDED_VALUES_MAX)?;
    writer.u32(values.len() as u32);
    for HandedValue { key, version, value } in values {
        writer.key(key)?;
        writer.version(*version);
        writer.value(ValueRef::Shared(value))?;
    }
    Ok(())
}

#[cold]
pub(super) fn take_request(reader: &mut Reader<'_>) -> Result<Vec<HandedValue>, FrameError> {
    let count = reader.u32()? as usize;
    check_count("handed values", count, HANDED_VALUES_MAX)?;
    let mut values = reader.list(count, KEY_FIELD_BYTES_MIN)?;
    for _ in 0..count {
        values.push(HandedValue { key: reader.key()?, version: reader.version()?, value: reader.value()? });
    }
    Ok(values)
}
