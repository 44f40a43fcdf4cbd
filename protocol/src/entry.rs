//! What a replica keeps for a key: an item or a tombstone, with its version.

use bytes::Bytes;

use crate::version::Version;

pub use crate::expiry::{Expiry, RELATIVE_EXPTIME_MAX, UnixMillis, WallOffset, exptime_to_cluster_time};

/// The state that meta commands keep with an item (protocol.txt, "Meta Get"). It is the same on every copy.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct ItemMarks(u8);

impl ItemMarks {
    /// No marks.
    pub const NONE: Self = Self(0);
    /// The item was invalidated. It is served until one client has reloaded it.
    pub const STALE: Self = Self(1);
    /// A client has won the lease to reload the item.
    pub const WON: Self = Self(1 << 1);
    /// The key was sent in base64, and is shown in base64.
    pub const BINARY_KEY: Self = Self(1 << 2);

    const ALL: u8 = Self::STALE.0 | Self::WON.0 | Self::BINARY_KEY.0;

    /// Returns `None` if an unknown bit is set.
    pub fn from_bits(bits: u8) -> Option<Self> {
        (bits & !Self::ALL == 0).then_some(Self(bits))
    }

    /// The marks as bits.
    pub fn bits(self) -> u8 {
        self.0
    }

    /// Whether all marks of `other` are set.
    pub fn has(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    /// Returns these marks with those of `other` added.
    pub fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Returns these marks with those of `other` removed.
    pub fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}

/// How one copy of an item has been accessed. It is local to each node and is not replicated.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct AccessInfo {
    /// Whether a client has read it since it was stored.
    pub fetched: bool,
    /// Whole seconds since it was last read or stored.
    pub idle_s: u32,
}

/// A value with its memcached metadata.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Item {
    /// The bytes a client stored.
    pub value: Bytes,
    /// The client's flags.
    pub flags: u32,
    /// The cas token: the stamp of the last change of the value; a touch leaves it.
    pub cas: u64,
    /// When the item expires.
    pub expiry: Expiry,
    /// The marks that meta commands have set.
    pub marks: ItemMarks,
}

/// The condition for storing a value, and how it combines with the existing one.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum StoreMode {
    /// Store unconditionally.
    Set,
    /// Only if absent.
    Add,
    /// Only if present.
    Replace,
    /// After the existing value, whose flags and expiry are kept.
    Append,
    /// Before the existing value, whose flags and expiry are kept.
    Prepend,
}

/// The content of an entry: an item or a tombstone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Body {
    /// The key has this value.
    Item(Item),
    /// The key was deleted.
    Tombstone,
}

/// One version of one key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// The entry's position in the order of writes.
    pub version: Version,
    /// The item or tombstone.
    pub body: Body,
}

impl Entry {
    /// The item, when there is one and it has not expired at `now`.
    pub fn live_item(&self, now: UnixMillis) -> Option<&Item> {
        match &self.body {
            Body::Item(item) if !item.expiry.is_past(now) => Some(item),
            Body::Item(_) | Body::Tombstone => None,
        }
    }

    /// Like [`Entry::live_item`], but consumes the entry.
    pub fn into_live_item(self, now: UnixMillis) -> Option<Item> {
        match self.body {
            Body::Item(item) if !item.expiry.is_past(now) => Some(item),
            Body::Item(_) | Body::Tombstone => None,
        }
    }

    /// Bytes of its value; 0 for a tombstone.
    pub fn value_len(&self) -> usize {
        match &self.body {
            Body::Item(item) => item.value.len(),
            Body::Tombstone => 0,
        }
    }
}

/// A borrowed value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ValueRef<'a> {
    /// A slice of a larger buffer, which must be copied to be kept.
    Borrowed(&'a [u8]),
    /// Reference-counted bytes, which can be kept without a copy.
    Shared(&'a Bytes),
}

impl std::ops::Deref for ValueRef<'_> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Self::Borrowed(bytes) => bytes,
            Self::Shared(bytes) => bytes,
        }
    }
}

impl ValueRef<'_> {
    /// Converts to owned bytes, copying only if necessary.
    pub fn to_bytes(self) -> Bytes {
        match self {
            Self::Borrowed(bytes) => Bytes::copy_from_slice(bytes),
            Self::Shared(bytes) => bytes.clone(),
        }
    }
}

/// An [`Item`] that borrows its value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ItemRef<'a> {
    /// The bytes a client stored.
    pub value: ValueRef<'a>,
    /// The client's flags.
    pub flags: u32,
    /// The cas token, as of an [`Item`].
    pub cas: u64,
    /// When the item expires.
    pub expiry: Expiry,
    /// The marks that meta commands have set.
    pub marks: ItemMarks,
}

/// A [`Body`] that borrows its value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BodyRef<'a> {
    /// The key has this value.
    Item(ItemRef<'a>),
    /// The key was deleted.
    Tombstone,
}

/// An [`Entry`] that borrows its value, so that storing it takes only one copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EntryRef<'a> {
    /// The entry's position in the order of writes.
    pub version: Version,
    /// The item or tombstone.
    pub body: BodyRef<'a>,
}

impl<'a> EntryRef<'a> {
    /// Borrows an entry whose value is a slice of a larger buffer, so that keeping the value copies it.
    pub fn borrowed(entry: &'a Entry) -> Self {
        let mut entry = Self::from(entry);
        if let BodyRef::Item(item) = &mut entry.body
            && let ValueRef::Shared(bytes) = item.value
        {
            item.value = ValueRef::Borrowed(bytes);
        }
        entry
    }

    /// Bytes of its value; 0 for a tombstone.
    #[inline]
    pub fn value_len(&self) -> usize {
        match &self.body {
            BodyRef::Item(item) => item.value.len(),
            BodyRef::Tombstone => 0,
        }
    }

    /// Converts to an owned entry, copying the value only if necessary.
    pub fn to_entry(&self) -> Entry {
        let body = match self.body {
            BodyRef::Item(ItemRef { value, flags, cas, expiry, marks }) => {
                Body::Item(Item { value: value.to_bytes(), flags, cas, expiry, marks })
            }
            BodyRef::Tombstone => Body::Tombstone,
        };
        Entry { version: self.version, body }
    }
}

impl<'a> From<&'a Item> for ItemRef<'a> {
    #[inline]
    fn from(item: &'a Item) -> Self {
        let Item { value, flags, cas, expiry, marks } = item;
        Self { value: ValueRef::Shared(value), flags: *flags, cas: *cas, expiry: *expiry, marks: *marks }
    }
}

impl<'a> From<&'a Entry> for EntryRef<'a> {
    #[inline]
    fn from(entry: &'a Entry) -> Self {
        let body = match &entry.body {
            Body::Item(item) => BodyRef::Item(item.into()),
            Body::Tombstone => BodyRef::Tombstone,
        };
        Self { version: entry.version, body }
    }
}
