//! Writes the fields of hand-encoded frame bodies. `reader` reads them.
//!
//! A key is its length (u8) and bytes, and in some frames its token (see `tokens`). A value is its length (u32) and
//! bytes. A version is its ballot and stamp (u64 each). A boolean, and the tag of an option, is a byte 0 or 1. An enum is
//! a tag byte, starting at 1, followed by its fields.

use bytes::{BufMut, Bytes, BytesMut};

use super::FrameError;
use super::header::{HEADER_BYTES, set_key_tokens_flag};
use crate::entry::{AccessInfo, Body, BodyRef, Entry, EntryRef, Expiry, ItemRef, ValueRef};
use crate::key::{KEY_BYTES_MAX, KeyRef};
use crate::limits::{FRAME_BYTES_MAX, INLINE_VALUE_BYTES_MAX, MESSAGE_BYTES_MAX, UNFRAGMENTED_BYTES_MAX};
use crate::message::Refusal;
use crate::version::Version;

// A key's length is one byte on the wire.
const _: () = assert!(KEY_BYTES_MAX <= u8::MAX as usize);

pub(super) const KEY_FIELD_BYTES_MIN: usize = 1 + 1;

const VERSION_BYTES: usize = 8 + 8;

/// Bytes of a tombstone: the shortest entry.
pub(super) const ENTRY_BYTES_MIN: usize = VERSION_BYTES + 1;

/// The size of an item's flags, cas token, expiry (in milliseconds, the longer form), marks and value length.
const ITEM_FIELDS_BYTES: usize = 4 + 8 + 8 + 1 + 4;

pub(super) const TOMBSTONE: u8 = 1;
pub(super) const ITEM: u8 = 2;

// Tags of `Refusal`.
pub(super) const RECOVERING: u8 = 1;
pub(super) const EPOCH: u8 = 2;
pub(super) const NOT_REPLICA: u8 = 3;
pub(super) const BUSY: u8 = 4;
pub(super) const FENCED: u8 = 5;

/// Bytes that [`Writer::key`] writes.
pub(super) fn key_len<'k>(key: impl Into<KeyRef<'k>>) -> usize {
    1 + key.into().len()
}

/// How a frame body encodes expiry times: as seconds (u32), rounded up, or as milliseconds (u64). 0 means never.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ExpiryFormat {
    /// In seconds. Release 0.6.0 sends requests so until its peer's preamble has arrived, and snapshots of version 1
    /// consist of such replies.
    Seconds,
    /// In milliseconds.
    Milliseconds,
}

/// Bytes that [`Writer::entry`] writes at most.
pub(super) fn entry_len(entry: &Entry) -> usize {
    match &entry.body {
        Body::Tombstone => ENTRY_BYTES_MIN,
        Body::Item(item) => ENTRY_BYTES_MIN + ITEM_FIELDS_BYTES + item.value.len(),
    }
}

pub(super) struct Writer<'a> {
    out: &'a mut BytesMut,
    start: usize,
    /// Large values that are not copied, with their offsets in `out`. `None` if the body must be contiguous.
    external: Option<&'a mut Vec<ExternalValue>>,
    external_bytes: usize,
    expiry_format: ExpiryFormat,
    has_key_tokens: bool,
}

/// A large value that is part of a body but is not copied into its buffer.
pub(super) struct ExternalValue {
    /// The offset in the buffer at which the value belongs.
    pub(super) at: usize,
    pub(super) value: Bytes,
}

impl<'a> Writer<'a> {
    /// Writes a body that begins at the end of `out`.
    pub(super) fn new(out: &'a mut BytesMut) -> Self {
        let start = out.len();
        let expiry_format = ExpiryFormat::Seconds;
        Self { out, start, external: None, external_bytes: 0, expiry_format, has_key_tokens: false }
    }

    /// Like `new`, but large values go into `external` and are not copied.
    pub(super) fn with_external_values(out: &'a mut BytesMut, external: &'a mut Vec<ExternalValue>) -> Self {
        Self { external: Some(external), ..Self::new(out) }
    }

    pub(super) fn with_expiry_format(self, expiry_format: ExpiryFormat) -> Self {
        Self { expiry_format, ..self }
    }

    /// Makes the keys carry their tokens, and says so in the header that precedes the body.
    #[inline]
    pub(super) fn add_key_tokens(&mut self) {
        self.has_key_tokens = true;
        set_key_tokens_flag(&mut self.out[self.start - HEADER_BYTES..]);
    }

    pub(super) fn has_millis(&self) -> bool {
        self.expiry_format == ExpiryFormat::Milliseconds
    }

    pub(super) fn u8(&mut self, number: u8) {
        self.out.put_u8(number);
    }

    pub(super) fn u16(&mut self, number: u16) {
        self.out.put_u16_le(number);
    }

    pub(super) fn u32(&mut self, number: u32) {
        self.out.put_u32_le(number);
    }

    pub(super) fn u64(&mut self, number: u64) {
        self.out.put_u64_le(number);
    }

    pub(super) fn bool(&mut self, value: bool) {
        self.out.put_u8(u8::from(value));
    }

    pub(super) fn key<'k>(&mut self, key: impl Into<KeyRef<'k>>) -> Result<(), FrameError> {
        let key = key.into();
        self.check_capacity(key_len(key))?;
        self.out.put_u8(key.len() as u8);
        self.out.put_slice(key.as_bytes());
        if self.has_key_tokens {
            self.u64(key.digest().token().0);
        }
        Ok(())
    }

    pub(super) fn value(&mut self, value: ValueRef<'_>) -> Result<(), FrameError> {
        self.check_capacity(4 + value.len())?;
        self.out.put_u32_le(value.len() as u32);
        self.value_bytes(value);
        Ok(())
    }

    /// Lets `fill` append the bytes of the empty value that was written last, and corrects its length.
    #[inline]
    pub(super) fn fill_last_value(&mut self, fill: impl FnOnce(&mut BytesMut)) {
        let start = self.out.len();
        fill(self.out);

        let length = (self.out.len() - start) as u32;
        self.out[start - size_of::<u32>()..start].copy_from_slice(&length.to_le_bytes());
    }

    fn value_bytes(&mut self, value: ValueRef<'_>) {
        // A borrowed value must be copied either way.
        let is_large = value.len() > INLINE_VALUE_BYTES_MAX
            && (matches!(value, ValueRef::Shared(_)) || value.len() > UNFRAGMENTED_BYTES_MAX);
        match &mut self.external {
            Some(external) if is_large => {
                self.external_bytes += value.len();
                external.push(ExternalValue { at: self.out.len(), value: value.to_bytes() });
            }
            _ => self.out.put_slice(&value),
        }
    }

    fn body_len(&self) -> usize {
        self.out.len() - self.start + self.external_bytes
    }

    /// Checks the body's size limit before a key or value is copied. No other field can be large.
    fn check_capacity(&self, bytes: usize) -> Result<(), FrameError> {
        let body_len = self.body_len() + bytes;
        let max = if self.external.is_some() { MESSAGE_BYTES_MAX } else { FRAME_BYTES_MAX };
        if body_len > max { Err(FrameError::TooLong(body_len)) } else { Ok(()) }
    }

    pub(super) fn version(&mut self, version: Version) {
        self.u64(version.ballot.0);
        self.u64(version.stamp.0);
    }

    pub(super) fn expiry(&mut self, expiry: Expiry) {
        if self.has_millis() {
            return self.u64(expiry.unix_millis().unwrap_or(0));
        }
        self.u32(expiry.unix_seconds().unwrap_or(0));
    }

    pub(super) fn item(&mut self, item: &ItemRef<'_>) -> Result<(), FrameError> {
        self.check_capacity(ITEM_FIELDS_BYTES + item.value.len())?;
        if self.has_millis() {
            // One write for all fields, because entries are what replicas send most.
            let mut fields = [0; ITEM_FIELDS_BYTES];
            fields[..4].copy_from_slice(&item.flags.to_le_bytes());
            fields[4..12].copy_from_slice(&item.cas.to_le_bytes());
            fields[12..20].copy_from_slice(&item.expiry.unix_millis().unwrap_or(0).to_le_bytes());
            fields[20] = item.marks.bits();
            fields[21..].copy_from_slice(&(item.value.len() as u32).to_le_bytes());
            self.out.put_slice(&fields);
        } else {
            self.u32(item.flags);
            self.u64(item.cas);
            self.expiry(item.expiry);
            self.u8(item.marks.bits());
            self.u32(item.value.len() as u32);
        }
        self.value_bytes(item.value);
        Ok(())
    }

    pub(super) fn access_info(&mut self, access_info: AccessInfo) {
        self.bool(access_info.fetched);
        self.u32(access_info.idle_s);
    }

    /// Writes an option: a byte 0 or 1, then its value if it has one.
    pub(super) fn option<T>(&mut self, option: Option<T>, put: impl FnOnce(&mut Self, T)) {
        self.bool(option.is_some());
        if let Some(value) = option {
            put(self, value);
        }
    }

    pub(super) fn entry<'e>(&mut self, entry: impl Into<EntryRef<'e>>) -> Result<(), FrameError> {
        let entry = entry.into();
        let mut fields = [0; ENTRY_BYTES_MIN];
        fields[..8].copy_from_slice(&entry.version.ballot.0.to_le_bytes());
        fields[8..16].copy_from_slice(&entry.version.stamp.0.to_le_bytes());
        fields[16] = if matches!(entry.body, BodyRef::Item(_)) { ITEM } else { TOMBSTONE };
        self.out.put_slice(&fields);
        match &entry.body {
            BodyRef::Tombstone => Ok(()),
            BodyRef::Item(item) => self.item(item),
        }
    }

    pub(super) fn refusal(&mut self, refusal: Refusal) {
        match refusal {
            Refusal::Recovering => self.u8(RECOVERING),
            Refusal::Epoch(epoch) => {
                self.u8(EPOCH);
                self.u64(epoch.0);
            }
            Refusal::NotReplica => self.u8(NOT_REPLICA),
            Refusal::Busy => self.u8(BUSY),
            Refusal::Fenced(ballot) => {
                self.u8(FENCED);
                self.u64(ballot.0);
            }
        }
    }

    /// The underlying buffer, for `codec` to append to.
    pub(super) fn buffer(&mut self) -> &mut BytesMut {
        self.out
    }
}

pub(super) fn invalid_value(what: &'static str, tag: u8) -> FrameError {
    FrameError::Value { what, value: u64::from(tag) }
}

pub(super) fn check_count(what: &'static str, count: usize, max: usize) -> Result<(), FrameError> {
    if count > max { Err(FrameError::Count { what, count, max }) } else { Ok(()) }
}
