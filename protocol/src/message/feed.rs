//! How nodes tell each other what belongs in their [feeds](crate::feed). They do so only while there is a reader.
//!
//! A replica cannot see from an entry whether a client has caused it: a tombstone may also follow from an eviction, or
//! from a mirror. So the leader says it, in values of existing fields:
//!
//! | what | how |
//! |---|---|
//! | the kind of a change | a [`Resend::Restore`] 1 to 3 below the entry's stamp, which a real one never is |
//! | a lookup for a client's delete | `is_access` |
//! | a mirror's delete | `is_background` |
//! | a flush | a [`HandedValue`] without a version, which matches no witness record |

use bytes::{Buf, BufMut, Bytes};

use super::{HandedValue, ReplicateRef, Request, Resend};
use crate::feed::ChangeKind;
use crate::key::{KEY_BYTES_MAX, Key};
use crate::version::{Stamp, Version};

/// The key of a [`FlushNotice`], with the version of its format.
const FLUSH_NOTICE_KEY: &[u8] = b"feed-flush/1";

impl Resend {
    /// Tells the receiver to log a change of the key. `stamp` is that of the entry, or zero without one.
    pub fn reporting(kind: ChangeKind, stamp: Stamp) -> Self {
        Self::Restore(Stamp(stamp.0.wrapping_sub(1 + kind as u64)))
    }
}

impl ReplicateRef<'_> {
    /// The change that the receiver is to log: see [`Resend::reporting`].
    pub fn reported(&self) -> Option<ChangeKind> {
        let stamp = self.entry.map_or(Stamp::ZERO, |entry| entry.version.stamp);
        let kinds = [ChangeKind::Write, ChangeKind::Delete, ChangeKind::Invalidate];
        kinds.into_iter().find(|kind| self.resend == Some(Resend::reporting(*kind, stamp)))
    }
}

/// Tells a member to log a flush.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FlushNotice {
    /// The stamp of the flush.
    pub stamp: Stamp,
    /// The seconds that a paced flush takes, or 0.
    pub over_s: u32,
    /// Whether it belongs in the topic of deletes.
    pub is_from_client: bool,
    /// Empty for all keys.
    pub prefix: Bytes,
}

impl FlushNotice {
    /// Returns the request that carries the notice.
    pub fn to_request(&self) -> Request {
        let mut value = Vec::new();
        value.put_u64(self.stamp.0);
        value.put_u32(self.over_s);
        value.put_u8(self.is_from_client.into());
        value.put_slice(&self.prefix);

        let key = Key::copy_from(FLUSH_NOTICE_KEY).expect("the key is short");
        Request::Values(vec![HandedValue { key, version: Version::default(), value: value.into() }])
    }

    /// Returns the notice that these values carry, if any.
    pub fn of(values: &[HandedValue]) -> Option<Self> {
        let [HandedValue { key, version, value }] = values else { return None };
        if key.as_bytes() != FLUSH_NOTICE_KEY || *version != Version::default() {
            return None;
        }

        let mut rest = value.clone();
        let stamp = Stamp(rest.try_get_u64().ok()?);
        let over_s = rest.try_get_u32().ok()?;
        let is_from_client = rest.try_get_u8().ok()? != 0;
        (rest.len() <= KEY_BYTES_MAX).then_some(Self { stamp, over_s, is_from_client, prefix: rest })
    }
}
