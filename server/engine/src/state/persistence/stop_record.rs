//! The *stop record*: what a member's snapshot holds beyond the sections that release 0.3.0 knows.
//!
//! That release refuses an unknown section, but ignores a page after the end of the sections. So the record goes there,
//! and no other file can be taken for its snapshot.
//!
//! ```text
//! version u8 (1), codec of StopRecord. A reader ignores further bytes, and a record of another version.
//! ```

use bytes::{BufMut, BytesMut};
use memring_messages::SeenMembers;
use memring_protocol::codec;
use serde::{Deserialize, Serialize};

const VERSION: u8 = 1;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct StopRecord {
    /// The evidence against outdated snapshots of the other members.
    pub(crate) seen: Option<SeenMembers>,
    /// How many partitions the stop had to leave out.
    pub(crate) unsaved_partitions: usize,
}

impl StopRecord {
    pub(super) fn encode(&self) -> BytesMut {
        let mut bytes = BytesMut::new();
        bytes.put_u8(VERSION);
        codec::encode(self, &mut bytes).expect("it is smaller than a ring config and the partitions");
        bytes
    }

    /// Returns `None` if the record is malformed.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        match bytes.strip_prefix(&[VERSION]) {
            Some(mut body) => codec::decode(&mut body).ok(),
            None => Some(Self::default()),
        }
    }
}
