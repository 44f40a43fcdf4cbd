//! Finds the states from which a key's history may start again after a re-founding, by watching its replicas' stores.
//!
//! Whenever a copy becomes complete while no majority counts, writes may be lost. The key then continues from a version
//! that a reachable replica has kept, and from none that is older than the newest of them. Those replicas begin a new
//! *era*. What a copy of an earlier era holds has been lost, and must not return.

use memring_protocol::entry::{Body, Expiry};
use memring_protocol::key::Key;
use memring_protocol::level::majority;
use memring_protocol::version::Version;
use memring_store::Access;

use super::presence::{NOTICED_WITHIN_US, Presence, reaches};
use crate::check::key_order::{ModelItem, ObservedItem};
use crate::sim::cluster::Cluster;
use crate::sim::steps::key_of;

/// A version that a copy has held.
#[derive(Clone, Debug)]
struct HeldState {
    since_us: u64,
    version: Version,
    item: Option<ModelItem>,
}

/// A copy that has been complete.
#[derive(Clone, Debug)]
struct WatchedCopy {
    era: u32,
    /// The id of the copy when it last counted.
    id: u64,
    /// Whether its node has exited since. Its saved items may be dropped at the next start.
    is_saved: bool,
    /// In the order of their versions. An eviction removes none of them.
    states: Vec<HeldState>,
}

/// The copies of one key, by node.
pub(super) struct KeptStates {
    name: String,
    key: Key,
    copies: Vec<Option<WatchedCopy>>,
    last_era: u32,
}

impl KeptStates {
    /// Begins to watch a key that does not exist yet, in a healthy cluster.
    pub(super) fn new(cluster: &Cluster, name: String) -> Self {
        let mut kept = Self { key: key_of(&name), name, copies: vec![None; cluster.size()], last_era: 0 };

        for node in 0..cluster.size() {
            kept.copies[node] = kept.synced_id(cluster, node).map(|id| kept.watch(cluster, node, id, 0));
        }
        kept
    }

    /// Whether a re-founding may have excluded a replica.
    pub(super) fn has_new_era(&self) -> bool {
        self.last_era > 0
    }

    /// Looks at the copies. Returns the states that the key may have been taken back to since the last call.
    pub(super) fn update(&mut self, cluster: &Cluster, presence: &Presence) -> Vec<Option<ModelItem>> {
        for &node in &presence.exited {
            let has_saved = cluster.has_saved_items(node);
            self.copies[node] =
                self.copies[node].take().filter(|_| has_saved).map(|copy| WatchedCopy { is_saved: true, ..copy });
        }

        let mut kept = Vec::new();
        for node in (0..cluster.size()).filter(|node| cluster.is_up(*node)) {
            let known_id = self.copies[node].as_ref().filter(|copy| !copy.is_saved).map(|copy| copy.id);
            match self.synced_id(cluster, node) {
                Some(id) if Some(id) != known_id => kept.extend(self.on_complete(cluster, presence, node, id)),
                _ if known_id.is_some() => self.note_held(cluster, node),
                _ => {}
            }
        }

        kept.sort_unstable();
        kept.dedup();
        kept
    }

    fn on_complete(&mut self, cluster: &Cluster, presence: &Presence, node: usize, id: u64) -> Vec<Option<ModelItem>> {
        let now_us = cluster.now_us();
        let replicas = cluster.replicas_of(node, &self.name);

        // A node can return after the others have consented to exclude it, and be the first whose copy is complete again.
        let was_excluded = presence.may_be_excluded(now_us, node)
            && cluster.shared(node).is_some_and(|shared| shared.partitions_emptied() > 0);
        let is_waited_for =
            |other: usize| if other == node { !was_excluded } else { !presence.may_be_given_up(now_us, node, other) };

        let watched = (0..cluster.size()).filter_map(|other| Some((other, self.copies[other].as_ref()?)));
        let available: Vec<_> =
            watched.filter(|(other, _)| reaches(cluster, node, *other) || is_waited_for(*other)).collect();
        let mut era = available.iter().map(|(_, copy)| copy.era).max().unwrap_or(0);
        let current: Vec<_> = available.into_iter().filter(|(_, copy)| copy.era == era).collect();

        let counts =
            |other: usize| other != node && reaches(cluster, node, other) && self.synced_id(cluster, other).is_some();
        let counting = current.iter().filter(|(other, _)| replicas.contains(other) && counts(*other)).count();

        let mut kept = Vec::new();
        if counting < majority(replicas.len()) {
            let is_certain = |other: usize, copy: &WatchedCopy| {
                replicas.contains(&other)
                    && is_waited_for(other)
                    && !copy.is_saved
                    && is_in_ring_of(cluster, node, other)
            };
            let certain = current.iter().filter(|(other, copy)| is_certain(*other, copy));
            let floor = certain.map(|(_, copy)| copy.recent_states(now_us)[0].version).max();

            let states = current.iter().flat_map(|(_, copy)| copy.recent_states(now_us));
            kept.extend(states.filter(|state| Some(state.version) >= floor).map(|state| state.item.clone()));
            kept.extend(floor.is_none().then_some(None));

            let continuing: Vec<usize> = current.iter().map(|(other, _)| *other).collect();
            era = self.begin_era(&continuing).unwrap_or(era);
        }

        self.copies[node] = Some(self.watch(cluster, node, id, era));
        kept
    }

    /// Moves these copies into a new era, unless no copy is left out.
    fn begin_era(&mut self, continuing: &[usize]) -> Option<u32> {
        let mut watched = (0..self.copies.len()).filter(|node| self.copies[*node].is_some());
        if watched.all(|node| continuing.contains(&node)) {
            return None;
        }

        self.last_era += 1;
        for node in continuing {
            self.copies[*node].as_mut().expect("only a watched copy continues").era = self.last_era;
        }
        Some(self.last_era)
    }

    fn watch(&self, cluster: &Cluster, node: usize, id: u64, era: u32) -> WatchedCopy {
        let absent = HeldState { since_us: cluster.now_us(), version: Version::default(), item: None };
        WatchedCopy { era, id, is_saved: false, states: vec![self.held(cluster, node).unwrap_or(absent)] }
    }

    fn note_held(&mut self, cluster: &Cluster, node: usize) {
        let Some(copy) = &self.copies[node] else { return };
        let newest = copy.states.last().map(|state| state.version);
        let shared = cluster.shared(node).expect("the node is up");

        if shared.store.version(cluster.cluster_time(node), &self.key, Access::Peek) > newest {
            let held = self.held(cluster, node);
            self.copies[node].iter_mut().for_each(|copy| copy.states.extend(held.clone()));
        }
    }

    fn held(&self, cluster: &Cluster, node: usize) -> Option<HeldState> {
        let (store, now) = (&cluster.shared(node)?.store, cluster.cluster_time(node));
        let version = store.version(now, &self.key, Access::Peek)?;

        let item = store.peek(now, &self.key).and_then(|entry| match entry.body {
            Body::Tombstone => None,
            Body::Item(item) => Some(ObservedItem {
                value: super::without_padding(&item.value),
                flags: item.flags,
                token: item.cas,
                expires: Some(item.expiry != Expiry::NEVER),
            }),
        });
        Some(HeldState { since_us: cluster.now_us(), version, item: item.map(ModelItem::from) })
    }

    fn synced_id(&self, cluster: &Cluster, node: usize) -> Option<u64> {
        cluster.shared(node)?.synced_copy_id(self.key.partition())
    }
}

impl WatchedCopy {
    /// The states that a recovery which ends now may have fetched: the last few seconds'.
    fn recent_states(&self, now_us: u64) -> &[HeldState] {
        let settled = self.states.partition_point(|state| state.since_us + NOTICED_WITHIN_US <= now_us);
        &self.states[settled.saturating_sub(1)..]
    }
}

fn is_in_ring_of(cluster: &Cluster, viewer: usize, node: usize) -> bool {
    super::ring_of(cluster, viewer) == super::ring_of(cluster, node)
}
