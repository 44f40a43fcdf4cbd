//! The invalidation log: the digests (hashes of token and version) of the last entries that left the store, because they
//! were replaced, evicted or reclaimed. A peer that has seen an entry here, and has read the log ever since, knows
//! whether the store still holds it.
//!
//! All shards share one log, so that a position is one number. It is written under the shard's lock, and so before the
//! change is visible. A log that nobody reads switches itself off, and then costs a write one load.

use std::collections::VecDeque;

use memring_protocol::limits::INVALIDATIONS_MAX;

use crate::sync::{AtomicBool, Mutex, Ordering};

pub(crate) struct InvalidationLog {
    /// Changed under the lock of `state`. A reader sets it before it looks up entries, so the shard's lock makes it
    /// visible to whoever removes one of those.
    is_enabled: AtomicBool,
    state: Mutex<LogState>,
}

#[derive(Default)]
struct LogState {
    digests: VecDeque<u64>,
    /// The offset after the last digest.
    end: u64,
    /// The highest offset that a reader knows.
    read_upto: u64,
}

/// What a reader learns from the invalidation log.
#[derive(PartialEq, Eq, Debug)]
pub struct LogExcerpt {
    /// The offset after the last digest, from which the next read continues.
    pub end: u64,
    /// The digests since the reader's offset, if the log still has them all.
    pub digests: Option<Vec<u64>>,
}

impl InvalidationLog {
    pub(crate) fn new() -> Self {
        Self { is_enabled: AtomicBool::new(false), state: Mutex::new(LogState::default()) }
    }

    /// Reads the log from the offset `since` on, and switches it on.
    pub(crate) fn read(&self, since: Option<u64>) -> LogExcerpt {
        let mut state = self.state.lock();
        self.is_enabled.store(true, Ordering::Relaxed);
        state.read_upto = state.end;

        let start = state.end - state.digests.len() as u64;
        let since = since.filter(|since| (start..=state.end).contains(since));
        let digests = since.map(|since| state.digests.range((since - start) as usize..).copied().collect());
        LogExcerpt { end: state.end, digests }
    }

    #[inline]
    pub(super) fn record(&self, digest: u64) {
        if self.is_enabled.load(Ordering::Relaxed) {
            self.append(digest);
        }
    }

    #[inline(never)]
    fn append(&self, digest: u64) {
        let mut state = self.state.lock();
        if state.digests.len() == INVALIDATIONS_MAX {
            state.digests.pop_front();
        }
        state.digests.push_back(digest);
        state.end += 1;

        // Every reader's position has left the log, so none can overlook the gap that follows.
        if state.end - state.read_upto > INVALIDATIONS_MAX as u64 {
            self.is_enabled.store(false, Ordering::Relaxed);
        }
    }
}

#[cfg(all(test, not(shuttle)))]
mod tests {
    use super::*;

    #[test]
    fn a_reader_gets_all_digests_since_its_position_or_none() {
        let (log, max) = (InvalidationLog::new(), INVALIDATIONS_MAX as u64);
        for count in [0, 1, max, max + 1, 2, 10 * max, 3] {
            let since = log.read(None).end;
            (0..count).for_each(|digest| log.record(digest));
            let LogExcerpt { end, digests } = log.read(Some(since));
            assert_eq!(digests, (count <= max).then(|| (0..count).collect()), "{count}");
            assert_eq!(end - since, count.min(max + 1), "the log stops once no reader can follow it");
            assert_eq!(log.read(Some(end + 1)), LogExcerpt { end, digests: None });
        }
    }
}
