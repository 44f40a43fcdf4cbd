//! The eviction-related parts of messages, and their removal for peers of earlier releases, which cannot decode them.
//!
//! A replica's eviction mark bounds the versions that it has evicted from a partition, so that others can tell
//! "evicted" from "never stored". An item's popularity says how much it is read, so that a new copy is not evicted as
//! unread. An item of which a replica has only a witness record is reported to earlier releases as evicted.

use bytes::Bytes;

use super::{FetchReply, Message, ReadResult, Replicate, Reply, Request, WriteRequest};
use crate::key::Key;
use crate::popularity::Popularity;
use crate::version::{EvictionMark, Stamp, Version};
use crate::witness::WitnessedValue;

/// Why an entry is sent that is not a new write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Resend {
    /// The leader restores copies. At this stamp the entry was the newest of its key.
    Restore(Stamp),
    /// The receiver missed the write earlier, and no client waits for the entry. Sent by hint replay and by repair.
    Replay(Popularity),
}

/// An element of [`super::Request::Values`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct HandedValue {
    /// The item's key.
    pub key: Key,
    /// The item's version.
    pub version: Version,
    /// The item's value.
    pub value: Bytes,
}

impl Message {
    /// The message for a peer without [`KEYLESS_WITNESSES`](crate::frame::KEYLESS_WITNESSES), if that differs from this
    /// one. The witness records count as evicted.
    #[cold]
    pub fn without_keyless_witnesses(&self) -> Option<Self> {
        let Self::Reply(id, Reply::Fetch(page)) = self else { return None };
        if page.witnesses.is_empty() {
            return None;
        }

        let mut page = page.clone();
        page.evict_witnesses();
        Some(Self::Reply(*id, Reply::Fetch(page)))
    }

    /// The message for a peer without [`EVICTIONS`](crate::frame::EVICTIONS), if that differs from this one.
    #[cold]
    pub fn without_eviction_fields(&self) -> Option<Self> {
        match self {
            Self::Request(id, Request::Replicate(replicate)) if replicate.resend.is_some() => {
                Some(Self::Request(*id, Request::Replicate(Replicate { resend: None, ..replicate.clone() })))
            }
            Self::Request(id, Request::Write(write)) if write.is_background => {
                Some(Self::Request(*id, Request::Write(WriteRequest { is_background: false, ..write.clone() })))
            }
            Self::Reply(id, Reply::Read(results)) if results.iter().any(is_evicted) => {
                let plain = |result: &ReadResult| if is_evicted(result) { ReadResult::Absent } else { result.clone() };
                Some(Self::Reply(*id, Reply::Read(results.iter().map(plain).collect())))
            }
            Self::Reply(id, Reply::Fetch(page)) if page.has_eviction_fields() => {
                let mut page = page.clone();
                page.popular.clear();
                page.evict_witnesses();
                for state in page.partitions.iter_mut().filter_map(|fetched| fetched.state.as_mut().ok()) {
                    state.eviction_mark = EvictionMark::NONE;
                }
                Some(Self::Reply(*id, Reply::Fetch(page)))
            }
            Self::Request(..) | Self::Reply(..) => None,
        }
    }
}

impl FetchReply {
    fn evict_witnesses(&mut self) {
        let mut witnesses = std::mem::take(&mut self.witnesses);
        witnesses.sort_unstable_by_key(|witnessed| witnessed.token);

        let removed =
            self.entries.extract_if(.., |(key, entry)| WitnessedValue::find(&witnesses, key, entry).is_some());
        for (key, entry) in removed {
            let of_key = self.partitions.iter_mut().filter(|fetched| fetched.partition == key.partition());
            for state in of_key.filter_map(|fetched| fetched.state.as_mut().ok()) {
                state.eviction_mark = state.eviction_mark.merge(EvictionMark::of(entry.version));
            }
        }
    }

    pub(crate) fn has_eviction_fields(&self) -> bool {
        let mut states = self.partitions.iter().filter_map(|fetched| fetched.state.ok());
        !self.popular.is_empty()
            || !self.witnesses.is_empty()
            || states.any(|state| state.eviction_mark != EvictionMark::NONE)
    }
}

fn is_evicted(result: &ReadResult) -> bool {
    matches!(result, ReadResult::MaybeEvicted(_) | ReadResult::Witness(_))
}
