//! The state of the model, and what the production rules say about it.

use std::time::Duration;

use memring_cluster::lease::{FENCE_WAIT, extends_lease, have_leases_ended, is_fenced, lease_holds};
use memring_cluster::quorum::{Quorum, QuorumState};
use memring_cluster::recovery::CopyState;
use memring_protocol::ring::Epoch;
use memring_protocol::version::{Ballot, EvictionMark, Stamp, Version};

use crate::ring::{Config, NODES, Nodes, slot};
use crate::{Budget, Scenario};

/// How much slower than another a clock may run.
const SLOWEST_RATE: f64 = 0.95;

/// A version or an eviction mark. Both parts are readings of one logical clock, and 0 is before all.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub(crate) struct Time {
    pub(crate) ballot: u8,
    pub(crate) stamp: u8,
}

/// What a source has sent to a recovering copy, apart from its entry.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Fetched {
    pub(crate) has_entry: bool,
    pub(crate) mark: Time,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Node {
    /// Its config; 0 before it has one.
    pub(crate) epoch: u8,
    /// The config that it is known to have had before a [`Wait`](crate::steps::Action::Wait).
    pub(crate) epoch_at_wait: u8,
    pub(crate) copy: CopyState,
    pub(crate) entry: Option<Time>,
    pub(crate) mark: Time,
    pub(crate) promised: u8,
    /// The ballot of the term that it believes it leads, or 0.
    pub(crate) term: u8,
    /// By source.
    pub(crate) fetched: [Option<Fetched>; NODES],
}

/// What has happened on the way to a state, for the [examples](crate::EXAMPLES).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Event {
    GaveUp,
    Emptied,
    KeptThroughMove,
    EndedAfterWait,
}

/// A state of the cluster.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct State {
    pub(crate) nodes: [Node; NODES],
    /// The last config that has been decided.
    pub(crate) last_epoch: u8,
    /// A bit for each move that was aborted.
    pub(crate) aborted: u8,
    pub(crate) budget: Budget,
    /// The logical clock.
    pub(crate) clock: u8,
    /// A write that its leader has sent with this epoch, and that may still arrive anywhere.
    pub(crate) in_flight: Option<(Time, u8)>,
    /// The version of the last acknowledged write.
    pub(crate) acknowledged: Option<Time>,
    /// Whether the replicas have agreed to forget that write.
    pub(crate) is_settled: bool,
    /// Whether a copy has been evicted or given up since that write.
    pub(crate) may_be_lost: bool,
    /// Whether a write was acknowledged with a lower version than an earlier one.
    pub(crate) is_misordered: bool,
    /// What the last step has shown.
    pub(crate) event: Option<Event>,
}

/// A state, with its configs.
pub(crate) struct View<'a> {
    pub(crate) scenario: &'a Scenario,
    pub(crate) state: &'a State,
    pub(crate) configs: Vec<Config>,
    /// The nodes whose copies count above level one.
    counting: Nodes,
}

impl Time {
    pub(crate) fn version(self) -> Version {
        Version { ballot: Ballot(self.ballot.into()), stamp: Stamp(self.stamp.into()) }
    }

    pub(crate) fn as_mark(self) -> EvictionMark {
        EvictionMark::of(self.version())
    }

    /// The eviction mark that covers both.
    pub(crate) fn merge(self, other: Self) -> Self {
        let EvictionMark { ballot, stamp } = self.as_mark().merge(other.as_mark());
        Self { ballot: ballot.0 as u8, stamp: stamp.0 as u8 }
    }
}

impl Node {
    /// Stores an entry, unless a newer one is or may have been here.
    pub(crate) fn store(&mut self, entry: Time) {
        if self.entry.map_or(!self.mark.as_mark().covers(entry.version()), |held| held < entry) {
            self.entry = Some(entry);
            self.promised = self.promised.max(entry.ballot);
        }
    }

    pub(crate) fn evict(&mut self) {
        self.mark = self.mark.merge(self.entry.take().unwrap_or_default());
    }

    /// Loses everything but the config.
    pub(crate) fn reset(&mut self, copy: CopyState) {
        *self = Self { epoch: self.epoch, epoch_at_wait: self.epoch_at_wait, copy, ..Self::default() };
    }
}

impl State {
    pub(crate) fn new(scenario: &Scenario) -> Self {
        let first = scenario.configs(1, 0)[0];
        let node = |number: usize| {
            let epoch = first.voters.contains(number as u8).into();
            let copy = if first.current.contains(number as u8) { CopyState::Synced } else { CopyState::Absent };
            Node { epoch, epoch_at_wait: epoch, copy, ..Node::default() }
        };

        Self {
            nodes: std::array::from_fn(node),
            last_epoch: 1,
            aborted: 0,
            budget: scenario.budget,
            clock: 0,
            in_flight: None,
            acknowledged: None,
            is_settled: false,
            may_be_lost: false,
            is_misordered: false,
            event: None,
        }
    }

    pub(crate) fn view<'a>(&'a self, scenario: &'a Scenario) -> View<'a> {
        let configs = scenario.configs(self.last_epoch, self.aborted);
        let view = View { scenario, state: self, configs, counting: Nodes::default() };

        let counting =
            scenario.nodes().filter(|number| view.node(number).copy.is_complete() && view.holds_lease(number));
        View { counting, ..view }
    }

    pub(crate) fn node_mut(&mut self, number: u8) -> &mut Node {
        &mut self.nodes[usize::from(number)]
    }

    pub(crate) fn tick(&mut self) -> u8 {
        self.clock += 1;
        self.clock
    }

    /// Renumbers the clock's readings, so that states with the same order of events are equal. Marks and promises are only
    /// ever compared with versions and terms, so all readings between two of those become one.
    pub(crate) fn normalize(&mut self) {
        let entries = self.nodes.iter().filter_map(|node| node.entry);
        let versions = entries.chain(self.acknowledged).chain(self.in_flight.map(|(version, _)| version));
        let readings =
            versions.flat_map(|time| [time.ballot, time.stamp]).chain(self.nodes.iter().map(|node| node.term));
        let live = readings.fold(0_u64, |live, reading| live | 1 << reading) & !1;

        self.for_each_reading(|reading| {
            let earlier = (live & ((1 << *reading) - 1)).count_ones() as u8;
            *reading = if live >> *reading & 1 == 1 { 2 * earlier + 1 } else { 2 * earlier };
        });
        self.clock = 2 * live.count_ones() as u8;
    }

    fn for_each_reading(&mut self, mut visit: impl FnMut(&mut u8)) {
        for node in &mut self.nodes {
            visit(&mut node.promised);
            visit(&mut node.term);
        }

        let of_nodes = self.nodes.iter_mut().flat_map(|node| {
            let of_sources = node.fetched.iter_mut().flatten().map(|fetched| &mut fetched.mark);
            of_sources.chain(&mut node.entry).chain([&mut node.mark])
        });
        for time in of_nodes.chain(&mut self.acknowledged).chain(self.in_flight.as_mut().map(|(time, _)| time)) {
            visit(&mut time.ballot);
            visit(&mut time.stamp);
        }
    }
}

impl View<'_> {
    pub(crate) fn node(&self, number: u8) -> &Node {
        &self.state.nodes[usize::from(number)]
    }

    pub(crate) fn config(&self, epoch: u8) -> &Config {
        &self.configs[usize::from(epoch) - 1]
    }

    /// The replicas that accept the requests of a config: they have it, or the next one with the same replicas.
    pub(crate) fn admitting(&self, config: &Config) -> Nodes {
        config.all_replicas().filter(|number| {
            let epoch = self.node(number).epoch;
            let is_same = |own: &Config| (own.current, own.next()) == (config.current, config.next());
            epoch == config.epoch || (epoch == config.epoch + 1 && is_same(self.config(epoch)))
        })
    }

    pub(crate) fn holds_lease(&self, number: u8) -> bool {
        let config = self.config(self.node(number).epoch);
        let epoch = |epoch: u8| Epoch(epoch.into());

        // A voter has answered since the wait if any config that it has had since then allows that.
        let age = |voter: u8| {
            let Node { epoch_at_wait, epoch: latest, .. } = *self.node(voter);
            let has_answered = (epoch_at_wait..=latest).any(|had| extends_lease(epoch(config.epoch), epoch(had)));
            if voter == number || has_answered { Duration::ZERO } else { FENCE_WAIT.mul_f64(SLOWEST_RATE) }
        };
        lease_holds(config.voters.len(), config.after_move.is_some(), config.voters.iter().map(age))
    }

    pub(crate) fn counts(&self, number: u8) -> bool {
        self.counting.contains(number)
    }

    pub(crate) fn is_fenced(&self, config: &Config) -> bool {
        let has_adopted = |number: u8| self.node(number).epoch >= config.epoch;
        let age = |voter| if self.node(voter).epoch_at_wait >= config.epoch { FENCE_WAIT } else { Duration::ZERO };

        // A voter without a copy may have learned the config just now.
        let adopters = config.voters.filter(|voter| has_adopted(voter) || self.node(voter).copy == CopyState::Absent);
        let ended = have_leases_ended(config.voters.len(), adopters.iter().map(age));
        config.next().is_none() || is_fenced(config.current.len(), config.current.filter(has_adopted).len(), ended)
    }

    /// The sets of replicas whose acknowledgements complete a write, or whose promises elect a leader.
    pub(crate) fn quorums(&self, config: &Config) -> impl Iterator<Item = Nodes> {
        let admitting = self.admitting(config);
        let empty = Quorum::for_promises(&config.current.slots(), config.next().map(Nodes::slots).as_deref());

        admitting.subsets().filter(move |nodes| {
            let mut quorum = empty.clone();
            nodes.iter().for_each(|number| quorum.yes_if_synced(slot(number), self.counts(number)));
            quorum.state() == QuorumState::Reached
        })
    }

    /// The members of a quorum that can lead it.
    pub(crate) fn leaders(&self, config: &Config, quorum: Nodes) -> Nodes {
        quorum.filter(|number| config.current.contains(number) && self.counts(number))
    }
}
