//! Keys as clients send them, and where SHA-1 puts them on the ring.

use std::fmt;

use bytes::Bytes;

use crate::hashing::{self, LANES};

/// The longest key, in bytes, as in memcached (protocol.txt, "Keys").
pub const KEY_BYTES_MAX: usize = 250;

/// The number of partitions: equal arcs of the ring of hashes. Keys are placed and copied by partition.
pub const PARTITIONS: u16 = 1 << PARTITION_BITS;

/// `partition = token >> (64 - PARTITION_BITS)`.
const PARTITION_BITS: u32 = 14;

/// A point on the ring: the first 64 bits (big-endian) of SHA-1 of a key or of a vnode's name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Token(pub u64);

impl Token {
    /// The token of any bytes.
    pub fn of(bytes: &[u8]) -> Self {
        Self(hashing::first_bits(bytes))
    }

    /// The arc of the ring that this point lies in.
    pub fn partition(self) -> Partition {
        Partition((self.0 >> (64 - PARTITION_BITS)) as u16)
    }
}

/// One of [`PARTITIONS`] equal arcs of the ring.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, serde::Serialize, serde::Deserialize)]
#[serde(try_from = "u16", into = "u16")]
pub struct Partition(u16);

impl Partition {
    /// A partition by number; `None` at or above [`PARTITIONS`].
    pub fn new(number: u16) -> Option<Self> {
        (number < PARTITIONS).then_some(Self(number))
    }

    /// Its number, below [`PARTITIONS`].
    pub fn number(self) -> u16 {
        self.0
    }

    /// Its number as an index.
    pub fn index(self) -> usize {
        usize::from(self.0)
    }

    /// The first token of the arc.
    pub fn first_token(self) -> Token {
        Token(u64::from(self.0) << (64 - PARTITION_BITS))
    }

    /// All partitions, in ring order.
    pub fn all() -> impl DoubleEndedIterator<Item = Self> + ExactSizeIterator {
        (0..PARTITIONS).map(Self)
    }
}

impl TryFrom<u16> for Partition {
    type Error = String;

    fn try_from(number: u16) -> Result<Self, Self::Error> {
        Self::new(number).ok_or_else(|| format!("partition {number} is not below {PARTITIONS}"))
    }
}

impl From<Partition> for u16 {
    fn from(partition: Partition) -> Self {
        partition.0
    }
}

/// What is kept of a key's SHA-1: its point on the ring, from which the store's hash tables are keyed too.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct KeyDigest {
    token: u64,
}

impl KeyDigest {
    /// Hashes once; everything else reads from the result.
    pub fn of(bytes: &[u8]) -> Self {
        Self::from_hash(hashing::first_bits(bytes))
    }

    /// The key's point on the ring.
    pub fn token(self) -> Token {
        Token(self.token)
    }

    #[inline(always)]
    fn from_hash(token: u64) -> Self {
        #[cfg(feature = "_token-mask")]
        let token = token & TOKEN_MASK.get();

        Self { token }
    }
}

#[cfg(feature = "_token-mask")]
thread_local! {
    static TOKEN_MASK: std::cell::Cell<u64> = const { std::cell::Cell::new(u64::MAX) };
}

/// For tests: while it exists, the keys that this thread hashes keep only some bits of their tokens, so that they collide.
///
/// [`Token::of`] keeps all bits, because it also places vnodes and makes ids. So the engine must take the token of a
/// key from its [`KeyDigest`].
#[cfg(feature = "_token-mask")]
#[doc(hidden)]
#[must_use = "the mask ends when this is dropped"]
pub struct TokenMask {
    previous: u64,
    /// It must be dropped on the thread whose mask it has set.
    not_send: std::marker::PhantomData<*const ()>,
}

#[cfg(feature = "_token-mask")]
impl TokenMask {
    /// Keeps the bits that are set in `mask`.
    pub fn set(mask: u64) -> Self {
        Self { previous: TOKEN_MASK.replace(mask), not_send: std::marker::PhantomData }
    }
}

#[cfg(feature = "_token-mask")]
impl Drop for TokenMask {
    fn drop(&mut self) {
        TOKEN_MASK.set(self.previous);
    }
}

/// A key that is certainly 1 to [`KEY_BYTES_MAX`] bytes long, with its digest.
#[derive(Clone, PartialEq, Eq)]
pub struct Key {
    bytes: Bytes,
    digest: KeyDigest,
}

/// Keys up to this length share one allocation with their reference count.
const SHORT_BYTES_MAX: usize = 63;

/// The bytes of a short key.
struct InlineKey {
    len: u8,
    bytes: [u8; SHORT_BYTES_MAX],
}

impl AsRef<[u8]> for InlineKey {
    fn as_ref(&self) -> &[u8] {
        &self.bytes[..usize::from(self.len)]
    }
}

/// Why bytes are not a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a key has 1 to {KEY_BYTES_MAX} bytes, not {0}")]
pub struct KeyLengthError(pub usize);

impl Key {
    /// Checks only the length. The text grammar decides which bytes a client may use.
    pub fn new(bytes: Bytes) -> Result<Self, KeyLengthError> {
        if bytes.is_empty() || bytes.len() > KEY_BYTES_MAX {
            return Err(KeyLengthError(bytes.len()));
        }
        let digest = KeyDigest::of(&bytes);
        Ok(Self { bytes, digest })
    }

    /// Copies the bytes, so that a key from a connection's buffer does not pin that buffer.
    pub fn copy_from(bytes: &[u8]) -> Result<Self, KeyLengthError> {
        if bytes.is_empty() || bytes.len() > KEY_BYTES_MAX {
            return Err(KeyLengthError(bytes.len()));
        }
        Self::new(Bytes::copy_from_slice(bytes))
    }

    /// Like [`Key::copy_from`], for a key that will be cloned soon. A short key is reference-counted from the start, in
    /// a single allocation.
    pub fn share_copy_of(bytes: &[u8]) -> Result<Self, KeyLengthError> {
        if bytes.is_empty() || bytes.len() > SHORT_BYTES_MAX {
            return Self::copy_from(bytes);
        }
        let mut short = InlineKey { len: bytes.len() as u8, bytes: [0; SHORT_BYTES_MAX] };
        short.bytes[..bytes.len()].copy_from_slice(bytes);
        Self::new(Bytes::from_owner(short))
    }

    /// Copies the key into its own allocation, so that keeping it does not keep a larger buffer that it is a slice of.
    #[must_use]
    pub fn detached(&self) -> Self {
        Self { bytes: Bytes::copy_from_slice(&self.bytes), digest: self.digest }
    }

    /// The key as sent.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The key as sent, shared.
    pub fn to_bytes(&self) -> Bytes {
        self.bytes.clone()
    }

    /// Converts the key into its bytes.
    pub fn into_bytes(self) -> Bytes {
        self.bytes
    }

    /// Its length in bytes, 1 to [`KEY_BYTES_MAX`].
    #[expect(clippy::len_without_is_empty, reason = "a key is never empty")]
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Its SHA-1, hashed once.
    pub fn digest(&self) -> KeyDigest {
        self.digest
    }

    /// The arc of the ring that owns it.
    pub fn partition(&self) -> Partition {
        self.digest.token().partition()
    }
}

/// A borrowed key with its digest, for lookups that do not keep the key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct KeyRef<'a> {
    bytes: &'a [u8],
    digest: KeyDigest,
}

impl<'a> KeyRef<'a> {
    /// As [`Key::new`], without a copy.
    #[inline]
    pub fn new(bytes: &'a [u8]) -> Result<Self, KeyLengthError> {
        if bytes.is_empty() || bytes.len() > KEY_BYTES_MAX {
            return Err(KeyLengthError(bytes.len()));
        }
        Ok(Self { bytes, digest: KeyDigest::of(bytes) })
    }

    /// Like [`KeyRef::new`] for many keys, which are cheaper to hash together. Keys of invalid length are skipped.
    pub fn each_of<C: Default + Extend<Self>>(keys: impl Iterator<Item = &'a [u8]>) -> C {
        let (mut all, mut keys) = (C::default(), keys.filter(|bytes| (1..=KEY_BYTES_MAX).contains(&bytes.len())));
        while let Some(first) = keys.next() {
            let (mut four, mut count) = ([first, &[], &[], &[]], 1);
            while count < LANES
                && let Some(bytes) = keys.next()
            {
                four[count] = bytes;
                count += 1;
            }
            let tokens =
                if count > 1 { hashing::first_bits_of_each(four) } else { [hashing::first_bits(first), 0, 0, 0] };
            let hashed = |(bytes, token)| Self { bytes, digest: KeyDigest::from_hash(token) };
            all.extend(four.into_iter().zip(tokens).take(count).map(hashed));
        }
        all
    }

    /// Creates a key from the token that a peer sent, to avoid hashing it again. The token is not checked: with a wrong
    /// one a lookup misses, and a stored entry is not found by its key.
    pub fn of_token(bytes: &'a [u8], token: Token) -> Result<Self, KeyLengthError> {
        if bytes.is_empty() || bytes.len() > KEY_BYTES_MAX {
            return Err(KeyLengthError(bytes.len()));
        }
        Ok(Self { bytes, digest: KeyDigest { token: token.0 } })
    }

    /// The key as sent.
    #[inline]
    pub fn as_bytes(self) -> &'a [u8] {
        self.bytes
    }

    /// Its length in bytes, 1 to [`KEY_BYTES_MAX`].
    #[inline]
    #[expect(clippy::len_without_is_empty, reason = "a key is never empty")]
    pub fn len(self) -> usize {
        self.bytes.len()
    }

    /// Its SHA-1, hashed once.
    #[inline]
    pub fn digest(self) -> KeyDigest {
        self.digest
    }

    /// The arc of the ring that owns it.
    #[inline]
    pub fn partition(self) -> Partition {
        self.digest.token().partition()
    }

    /// Copies the key without hashing it again.
    pub fn to_key(self) -> Key {
        Key { bytes: Bytes::copy_from_slice(self.bytes), digest: self.digest }
    }

    /// Like [`KeyRef::to_key`], but shares the buffer that it borrows from.
    ///
    /// # Panics
    ///
    /// If the key does not lie in `buffer`.
    pub fn to_key_in(self, buffer: &Bytes) -> Key {
        Key { bytes: buffer.slice_ref(self.bytes), digest: self.digest }
    }
}

impl<'a> From<&'a Key> for KeyRef<'a> {
    #[inline]
    fn from(key: &'a Key) -> Self {
        Self { bytes: &key.bytes, digest: key.digest }
    }
}

impl fmt::Debug for KeyRef<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({})", self.bytes.escape_ascii())
    }
}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Key {
    /// Ring order, so that the keys of a partition are neighbours.
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.digest.cmp(&other.digest).then_with(|| self.bytes.cmp(&other.bytes))
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({})", self.bytes.escape_ascii())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_the_first_eight_bytes_of_sha1() {
        // SHA-1("abc") = a9993e36 4706816a ba3e2571 7850c26c 9cd0d89d (FIPS 180-4 example).
        let digest = KeyDigest::of(b"abc");
        assert_eq!(digest.token().0, 0xa999_3e36_4706_816a);
        assert_eq!(digest.token().partition().number(), 0xa999 >> 2);
    }

    #[test]
    fn a_key_has_1_to_250_bytes() {
        assert_eq!(Key::copy_from(b""), Err(KeyLengthError(0)));
        assert!(Key::copy_from(&[b'k'; 250]).is_ok());
        assert_eq!(Key::copy_from(&[b'k'; 251]), Err(KeyLengthError(251)));
    }
}
