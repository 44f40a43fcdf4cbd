//! The popularity of items, as the body of a report and inside other bodies.
//!
//! ```text
//! popularity  u8: the frequency in bits 0 and 1, promoted in bit 2
//! items       count u32, then for each: token u64, popularity
//! ```

use super::FrameError;
use super::fields::{Writer, check_count, invalid_value};
use super::reader::Reader;
use crate::key::Token;
use crate::limits::POPULAR_ITEMS_MAX;
use crate::popularity::{PopularItems, Popularity};

const FREQUENCY: u8 = 0b011;
const PROMOTED: u8 = 0b100;

const ITEM_BYTES: usize = 9;

pub(super) fn put(popularity: Popularity, writer: &mut Writer<'_>) {
    writer.u8(popularity.frequency.min(FREQUENCY) | if popularity.is_promoted { PROMOTED } else { 0 });
}

pub(super) fn take(reader: &mut Reader<'_>) -> Result<Popularity, FrameError> {
    match reader.u8()? {
        bits if bits <= FREQUENCY | PROMOTED => {
            Ok(Popularity { frequency: bits & FREQUENCY, is_promoted: bits & PROMOTED != 0 })
        }
        other => Err(invalid_value("popularity", other)),
    }
}

#[cold]
pub(super) fn put_items(items: &[(Token, Popularity)], writer: &mut Writer<'_>) -> Result<(), FrameError> {
    check_count("popular items", items.len(), POPULAR_ITEMS_MAX)?;
    writer.u32(items.len() as u32);
    for (token, popularity) in items {
        writer.u64(token.0);
        put(*popularity, writer);
    }
    Ok(())
}

#[cold]
pub(super) fn take_items(reader: &mut Reader<'_>) -> Result<PopularItems, FrameError> {
    let count = reader.u32()? as usize;
    check_count("popular items", count, POPULAR_ITEMS_MAX)?;
    let mut items = reader.list(count, ITEM_BYTES)?;
    for _ in 0..count {
        items.push((Token(reader.u64()?), take(reader)?));
    }
    Ok(items)
}
