//! What a replica keeps for a key: an item or a tombstone, with its version.
//!
//! Must not know how entries are laid out in memory (the store) or on the wire (`frame`).

use bytes::Bytes;

use crate::version::Version;

pub use crate::expiry::{Expiry, RELATIVE_EXPTIME_MAX, UnixMillis, WallOffset, exptime_to_cluster_time};

/// What meta commands note on an item beside its value (protocol.txt, "Meta Get"): the same on every copy.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct ItemMarks(u8);

impl ItemMarks {
    /// Nothing noted.
    pub const NONE: Self = Self(0);
    /// Invalidated: to be served until it is fetched anew, which one client is asked to do.
    pub const STALE: Self = Self(1);
    /// A client has been asked to fetch it anew.
    pub const WON: Self = Self(1 << 1);
    /// Its key was sent in base64, and is shown so.
    pub const BINARY_KEY: Self = Self(1 << 2);

    const ALL: u8 = Self::STALE.0 | Self::WON.0 | Self::BINARY_KEY.0;

    /// Marks by their bits; `None` if one of them means nothing.
    pub fn from_bits(bits: u8) -> Option<Self> {
        (bits & !Self::ALL == 0).then_some(Self(bits))
    }

    /// Their bits.
    pub fn bits(self) -> u8 {
        self.0
    }

    /// Whether all of `other` are noted.
    pub fn has(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    /// With `other` as well.
    pub fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Without `other`.
    pub fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}

/// How one copy of an item has been read: each node's own, never sent with the item.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct AccessInfo {
    /// Whether a client has read it since it was stored.
    pub fetched: bool,
    /// Whole seconds since it was last read or stored.
    pub idle_s: u32,
}

/// A value with what memcached keeps beside it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Item {
    /// The bytes a client stored.
    pub value: Bytes,
    /// The client's flags.
    pub flags: u32,
    /// The cas token: the stamp of the last change of the value; a touch leaves it.
    pub cas: u64,
    /// When it ends.
    pub expiry: Expiry,
    /// What meta commands noted on it.
    pub marks: ItemMarks,
}

/// What a version of a key says.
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
    /// Its place in the order of writes.
    pub version: Version,
    /// What it says.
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

    /// As [`Entry::live_item`], to be kept.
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

/// A value that somebody else holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ValueRef<'a> {
    /// Bytes of something larger: whoever keeps them copies them.
    Borrowed(&'a [u8]),
    /// Bytes that may be kept by reference.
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
    /// To be kept: copied only if it must be.
    pub fn to_bytes(self) -> Bytes {
        match self {
            Self::Borrowed(bytes) => Bytes::copy_from_slice(bytes),
            Self::Shared(bytes) => bytes.clone(),
        }
    }
}

/// An [`Item`] whose value lies elsewhere.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ItemRef<'a> {
    /// The bytes a client stored.
    pub value: ValueRef<'a>,
    /// The client's flags.
    pub flags: u32,
    /// The cas token, as of an [`Item`].
    pub cas: u64,
    /// When it ends.
    pub expiry: Expiry,
    /// What meta commands noted on it.
    pub marks: ItemMarks,
}

/// A [`Body`] whose value lies elsewhere.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BodyRef<'a> {
    /// The key has this value.
    Item(ItemRef<'a>),
    /// The key was deleted.
    Tombstone,
}

/// An [`Entry`] whose value lies elsewhere: what is stored of it is copied once, from there.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EntryRef<'a> {
    /// Its place in the order of writes.
    pub version: Version,
    /// What it says.
    pub body: BodyRef<'a>,
}

impl<'a> EntryRef<'a> {
    /// An entry whose value is a part of something larger: whoever keeps it copies it.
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

    /// To be kept: its value is copied only if it must be.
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
