//! One client's items, and how long each must live.
//!
//! Lifetimes are counted on a *lifetime clock*. It runs with the true time while the ring lives, whatever the nodes'
//! clocks show. Across a stop of all nodes it advances by as much as the new ring is later than the old one.

use std::collections::BTreeMap;

use memring_protocol::text::Response;

use crate::sim::cluster::Cluster;
use crate::sim::steps::millis;

/// How much sooner or later than its time to live an item may end, in milliseconds: the manual's 0.3 seconds, and what
/// the nodes' times differ by when a new ring begins.
const MARGIN_MS: i64 = 500;

/// A few such values make a segment worth a sweep.
const VALUE_BYTES: usize = 1500;

#[derive(Default)]
pub(super) struct Items {
    /// When each item ends on the lifetime clock.
    ends_ms: BTreeMap<String, i64>,
    /// When the last delayed flush is due on that clock.
    flush_at_ms: Option<i64>,
    /// How far that clock is ahead of the true time.
    ahead_ms: i64,
}

impl Items {
    fn now_ms(&self, cluster: &Cluster) -> i64 {
        cluster.true_time().0 as i64 + self.ahead_ms
    }

    /// Accounts for a stop that the new ring takes to be longer by this much than it was.
    pub(super) fn add_downtime(&mut self, extra_ms: i64) {
        self.ahead_ms += extra_ms;
    }

    /// Expects all items and the delayed flush to be gone.
    pub(super) fn expect_none(&mut self) {
        self.ends_ms.values_mut().for_each(|end_ms| *end_ms = 0);
        self.flush_at_ms = None;
    }

    /// Expects the items to be gone that have a TTL or await a flush.
    pub(super) fn expect_only_endless(&mut self) {
        self.ends_ms.values_mut().filter(|end_ms| **end_ms != i64::MAX).for_each(|end_ms| *end_ms = 0);
    }

    pub(super) fn len(&self) -> usize {
        self.ends_ms.len()
    }

    pub(super) fn has_pending_flush(&self, cluster: &Cluster) -> bool {
        self.flush_at_ms.is_some_and(|at_ms| at_ms > self.now_ms(cluster) - MARGIN_MS)
    }

    /// Stores a new item. A `ttl_s` of 0 means for ever.
    pub(super) fn write(&mut self, cluster: &mut Cluster, node: usize, ttl_s: i64) -> Result<(), String> {
        // It must be clear on which side of a delayed flush the write is.
        if self.flush_at_ms.is_some_and(|at_ms| (at_ms - self.now_ms(cluster)).abs() <= MARGIN_MS) {
            cluster.run_for(millis(2 * MARGIN_MS as u64 + 1));
        }

        let key = format!("item-{}", self.ends_ms.len());
        let answer = cluster.call(node, &format!("set {key} 0 {ttl_s} {VALUE_BYTES}\r\n{key:VALUE_BYTES$}"));
        if answer != Some(Response::Stored) {
            return Err(format!("a set through node {node} is answered with {answer:?}"));
        }

        let now_ms = self.now_ms(cluster);
        let expiry_ms = if ttl_s == 0 { i64::MAX } else { now_ms + ttl_s * 1000 };
        let flush_at_ms = self.flush_at_ms.filter(|at_ms| *at_ms > now_ms);
        self.ends_ms.insert(key, flush_at_ms.map_or(expiry_ms, |at_ms| at_ms.min(expiry_ms)));
        Ok(())
    }

    /// Flushes all items after a delay. No other flush may be pending.
    pub(super) fn flush(&mut self, cluster: &mut Cluster, node: usize, delay_s: i64) -> Result<(), String> {
        let answer = cluster.call(node, &format!("flush_all {delay_s}"));
        if answer != Some(Response::Ok) {
            return Err(format!("a flush through node {node} is answered with {answer:?}"));
        }

        let at_ms = self.now_ms(cluster) + delay_s * 1000;
        self.ends_ms.values_mut().for_each(|end_ms| *end_ms = at_ms.min(*end_ms));
        self.flush_at_ms = Some(at_ms);
        Ok(())
    }

    /// Checks each node's own copy of every item, and reads it through one node. Returns the number of hits.
    pub(super) fn check(&self, cluster: &mut Cluster) -> Result<u64, String> {
        let mut hits = 0;
        for (number, (key, end_ms)) in self.ends_ms.iter().enumerate() {
            let left_ms = end_ms.saturating_sub(self.now_ms(cluster));
            if left_ms.abs() <= MARGIN_MS {
                continue;
            }

            let is_live = left_ms > 0;
            if let Some(node) = (0..cluster.size()).find(|node| cluster.holds(*node, key) != is_live) {
                let state = if is_live { "is missing" } else { "is still there" };
                return Err(format!("{key} {state} on node {node}, with {left_ms} ms to live"));
            }

            let node = number % cluster.size();
            if cluster.get(node, key).is_some() != is_live {
                return Err(format!("a get of {key} through node {node} is wrong, with {left_ms} ms to live"));
            }
            hits += u64::from(is_live);
        }
        Ok(hits)
    }
}
