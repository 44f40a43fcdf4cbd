//! The *stop record*: what a member's snapshot holds beyond the sections that release 0.3.0 knows.
//!
//! That release refuses an unknown section, but ignores a page after the end of the sections. So the record goes there,
//! and no other file can be taken for its snapshot.
//!
//! ```text
//! version u8 (1), codec of StopRecord. A reader ignores further bytes, and a record of another version.
//! ```

use bytes::BufMut;
use memring_messages::SeenMembers;
use memring_protocol::codec;
use serde::{Deserialize, Serialize};

use super::snapshot::{BadPage, SnapshotPage};
use crate::state::{LossCause, Shared};

const VERSION: u8 = 1;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct StopRecord {
    /// The evidence against outdated snapshots of the other members.
    pub(crate) seen: Option<SeenMembers>,
    /// How many partitions the stop had to leave out.
    pub(crate) unsaved_partitions: usize,
}

impl StopRecord {
    pub(super) fn to_page(&self) -> SnapshotPage {
        let mut page = SnapshotPage::default();
        page.bytes.put_u8(VERSION);
        codec::encode(self, &mut page.bytes).expect("it is smaller than a ring config and the partitions");
        page
    }
}

impl Shared {
    /// Loads a stop record. Its evidence counts even if the rest of the snapshot turns out to be damaged.
    pub fn load_stop_record(&self, page: &[u8]) -> Result<(), BadPage> {
        let Some(mut body) = page.strip_prefix(&[VERSION]) else { return Ok(()) };
        let StopRecord { seen, unsaved_partitions } = codec::decode(&mut body).map_err(|_| BadPage)?;

        if unsaved_partitions > 0 {
            let message = format!("the last stop did not save {unsaved_partitions} partitions; its log says why");
            self.report_loss(LossCause::Unsaved, message);
        }
        self.lifecycle.set_seen_members(seen);
        Ok(())
    }
}
