//! Logs delayed flushes when they are due, so that a reader needs no timers and misses no cancellation.

use bytes::Bytes;
use memring_protocol::entry::UnixMillis;
use memring_protocol::key::PARTITIONS;
use memring_protocol::message::FlushNotice;
use memring_protocol::version::Stamp;
use memring_store::Store;

/// The flushes that lay ahead at the last tick.
#[derive(Default)]
pub(super) struct DelayedFlushes(Vec<(UnixMillis, FlushNotice)>);

impl DelayedFlushes {
    pub(super) fn of(store: &Store, now: UnixMillis) -> Self {
        let notice = |prefix, stamp| FlushNotice { stamp, over_s: 0, is_from_client: true, prefix };
        let state = store.flush();

        let mut ahead = Vec::from_iter(state.pending.map(|(stamp, at)| (at, notice(Bytes::new(), stamp))));
        for (prefix, stamp, at) in store.prefixes().table().delayed() {
            ahead.push((*at, notice(prefix.clone(), *stamp)));
        }

        // Until a paced flush ends, a mirror of values may copy items that it will remove. So its end is a flush too.
        if let Some(paced) = state.running(now) {
            let at = paced.reaches(PARTITIONS);
            ahead.push((at, FlushNotice { is_from_client: false, ..notice(Bytes::new(), Stamp::end_of(at.0)) }));
        }

        ahead.retain(|(at, _)| *at > now);
        Self(ahead)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &(UnixMillis, FlushNotice)> {
        self.0.iter()
    }

    pub(super) fn take_due(&mut self, now: UnixMillis) -> Vec<FlushNotice> {
        self.0.extract_if(.., |(at, _)| *at <= now).map(|(_, notice)| notice).collect()
    }
}
