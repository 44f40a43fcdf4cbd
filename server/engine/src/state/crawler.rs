//! The state behind `lru_crawler`: whether the store is swept for expired items, and the crawls that clients start.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

/// The crawler's switches, shared by all threads. It is enabled by default.
#[derive(Debug, Default)]
pub struct CrawlerState {
    is_disabled: AtomicBool,
    is_crawling: AtomicBool,
    /// The number of crawls since the last `stats reset`.
    crawls: AtomicU64,
}

impl CrawlerState {
    /// Whether `lru_crawler` has not been switched off.
    pub fn is_enabled(&self) -> bool {
        !self.is_disabled.load(Relaxed)
    }

    /// Enables or disables the crawler. Returns false if it was in that state already.
    pub(crate) fn set_enabled(&self, is_enabled: bool) -> bool {
        let was_enabled = !self.is_disabled.swap(!is_enabled, Relaxed);
        was_enabled != is_enabled
    }

    pub(crate) fn is_crawling(&self) -> bool {
        self.is_crawling.load(Relaxed)
    }

    /// Starts and counts a crawl. Returns false if one is running already.
    pub(crate) fn start_crawl(&self) -> bool {
        let is_started = !self.is_crawling.swap(true, Relaxed);
        self.crawls.fetch_add(is_started.into(), Relaxed);
        is_started
    }

    pub(crate) fn end_crawl(&self) {
        self.is_crawling.store(false, Relaxed);
    }

    pub(crate) fn crawls(&self) -> u64 {
        self.crawls.load(Relaxed)
    }

    pub(crate) fn reset_crawls(&self) {
        self.crawls.store(0, Relaxed);
    }
}
