//! What must hold in every state, and what must occur in some.
//!
//! Reads are no steps. Each state is checked against every read and every lookup that could succeed in it.

use memring_cluster::lookup::{LeaderCopy, QuorumLookup};
use memring_cluster::read::staying_answers_needed;
use memring_protocol::entry::{Body, Entry};
use memring_protocol::level::Level;
use stateright::Property;

use crate::Scenario;
use crate::ring::{Config, Nodes, slot};
use crate::state::{Event, State, Time, View};

pub(crate) const GUARANTEES: [&str; 2] = ["no read returns an old value", "an add has one winner"];

pub(crate) const EXAMPLES: [&str; 7] = [
    "a recovery gives up on a source",
    "a copy is emptied",
    "a copy is kept through a whole move",
    "a move ends without any of the old replicas",
    "a lease expires",
    "a key misses although a copy holds it",
    "two returning copies prove a key that a third has given up",
];

pub(crate) fn all() -> Vec<Property<Scenario>> {
    vec![
        Property::always(GUARANTEES[0], |scenario, state: &State| {
            // Once a write is forgotten, a deposed leader's later one is a new value, whatever its ballot.
            let is_later =
                |found: Time| state.is_settled && state.acknowledged.is_some_and(|last| found.stamp > last.stamp);
            let is_current = |found: Time| Some(found) >= state.acknowledged || is_later(found);
            !state.is_misordered && state.view(scenario).results().into_iter().flatten().all(is_current)
        }),
        // A second add wins if its lookup misses, which only an eviction or a lost copy may cause.
        Property::always(GUARANTEES[1], |scenario, state: &State| {
            state.acknowledged.is_none() || state.may_be_lost || !state.view(scenario).results().contains(&None)
        }),
        Property::sometimes(EXAMPLES[0], |_, state: &State| state.event == Some(Event::GaveUp)),
        Property::sometimes(EXAMPLES[1], |_, state: &State| state.event == Some(Event::Emptied)),
        Property::sometimes(EXAMPLES[2], |_, state: &State| state.event == Some(Event::KeptThroughMove)),
        Property::sometimes(EXAMPLES[3], |_, state: &State| state.event == Some(Event::EndedAfterWait)),
        Property::sometimes(EXAMPLES[4], |scenario: &Scenario, state: &State| {
            let view = state.view(scenario);
            scenario.nodes().iter().any(|node| view.node(node).copy.is_complete() && !view.holds_lease(node))
        }),
        Property::sometimes(EXAMPLES[5], |scenario, state: &State| {
            let is_held = state.nodes.iter().any(|node| node.entry.is_some() && node.entry == state.acknowledged);
            state.event == Some(Event::GaveUp) && is_held && state.view(scenario).results().contains(&None)
        }),
        Property::sometimes(EXAMPLES[6], |scenario, state: &State| {
            state.event == Some(Event::GaveUp) && state.view(scenario).results().iter().any(Option::is_some)
        }),
    ]
}

impl View<'_> {
    /// What all reads and lookups that can succeed now would find. `None` is a miss.
    fn results(&self) -> Vec<Option<Time>> {
        let mut results = Vec::new();
        for config in &self.configs {
            let counting = self.admitting(config).filter(|node| config.current.contains(node) && self.counts(node));
            results.extend(counting.subsets().filter_map(|nodes| self.read(config, nodes)));

            for quorum in self.quorums(config) {
                let answering = self.leaders(config, quorum);
                results.extend(answering.iter().map(|leader| self.look_up(config, leader, answering)));
            }
        }
        results
    }

    /// The result of a read at quorum, if these replicas are enough for it and agree.
    fn read(&self, config: &Config, nodes: Nodes) -> Option<Option<Time>> {
        let replicas = config.current.len();
        let has_enough_staying = config.next().is_none_or(|next| {
            nodes.filter(|node| next.contains(node)).len()
                >= staying_answers_needed(Level::Quorum, replicas, next.len())
        });

        let first = self.node(nodes.iter().next()?).entry;
        let agree = nodes.iter().all(|node| self.node(node).entry == first);
        (nodes.len() >= Level::Quorum.needed(replicas) && has_enough_staying && agree).then_some(first)
    }

    /// The version that a new leader proves with the answers of these replicas.
    fn look_up(&self, config: &Config, leader: u8, answering: Nodes) -> Option<Time> {
        let mut lookup = QuorumLookup::new(&config.current.slots(), slot(leader));
        for number in answering.without(leader).iter() {
            match self.node(number).entry {
                Some(entry) => lookup.on_found(slot(number), Entry { version: entry.version(), body: Body::Tombstone }),
                None => lookup.on_absent(slot(number), self.node(number).mark.as_mark()),
            }
        }

        let own = self.node(leader);
        let version = own.entry.map(Time::version);
        let is_proven = lookup.proves_newest(LeaderCopy {
            version,
            is_witness: false,
            eviction_mark: own.mark.as_mark(),
            was_idle: true,
        });
        answering.iter().filter_map(|number| self.node(number).entry).max().filter(|_| is_proven)
    }
}
