//! The made-up network: how late a message comes, if it comes.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// How often what went wrong.
pub type Coverage = BTreeMap<&'static str, u64>;

/// What the network does to messages at the moment.
#[derive(Clone, Debug)]
pub struct NetConditions {
    /// Shortest way, in microseconds.
    pub delay_min_us: u64,
    /// Longest ordinary way.
    pub delay_max_us: u64,
    /// Chance of a much longer way.
    pub straggler: f64,
    /// Chance that a packet of gossip is lost.
    pub packet_loss: f64,
    /// Chance that a frame is lost, its link with it.
    pub reset: f64,
    /// Chance that a frame silently never arrives.
    pub frame_loss: f64,
    /// Chance that a frame arrives twice.
    pub duplicate: f64,
}

impl NetConditions {
    /// A good day in one data centre.
    pub fn good() -> Self {
        Self {
            delay_min_us: 100,
            delay_max_us: 800,
            straggler: 0.0,
            packet_loss: 0.0,
            reset: 0.0,
            frame_loss: 0.0,
            duplicate: 0.0,
        }
    }

    /// A bad day.
    pub fn degraded() -> Self {
        Self {
            delay_min_us: 100,
            delay_max_us: 4_000,
            straggler: 0.02,
            packet_loss: 0.05,
            reset: 0.001,
            frame_loss: 0.003,
            duplicate: 0.01,
        }
    }
}

/// What becomes of one message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Delivery {
    /// It arrives after so many microseconds, once for each.
    Arrives(Vec<u64>),
    /// It never arrives, and nobody is told.
    Dropped,
    /// It never arrives, and the sender's link is reset after so many microseconds.
    Resets(u64),
}

/// Who hears whom.
pub struct SimNetwork {
    /// How messages fare.
    pub conditions: NetConditions,
    cut: BTreeSet<(usize, usize)>,
    /// Nodes whose every message takes so many microseconds longer.
    slow: BTreeMap<usize, u64>,
    /// The same for messages from one node to one other.
    slow_links: BTreeMap<(usize, usize), u64>,
    /// When the last frame from one node to another arrives.
    arrivals_us: BTreeMap<(usize, usize), u64>,
    /// What has gone wrong so far, though nobody was cut off.
    pub coverage: Coverage,
    random: StdRng,
}

impl SimNetwork {
    /// A network in which everyone hears everyone.
    pub fn new(seed: u64) -> Self {
        Self {
            conditions: NetConditions::good(),
            cut: BTreeSet::new(),
            slow: BTreeMap::new(),
            slow_links: BTreeMap::new(),
            arrivals_us: BTreeMap::new(),
            coverage: Coverage::new(),
            random: StdRng::seed_from_u64(seed),
        }
    }

    /// Node `to` does not hear node `from` any more.
    pub fn cut(&mut self, from: usize, to: usize) {
        self.cut.insert((from, to));
    }

    /// No node of one side hears one of the other.
    pub fn split(&mut self, one: &[usize], other: &[usize]) {
        for from in one {
            for to in other {
                self.cut(*from, *to);
                self.cut(*to, *from);
            }
        }
    }

    /// What a node says, and what is said to it, takes so many microseconds longer.
    pub fn slow_down(&mut self, node: usize, extra_us: u64) {
        self.slow.insert(node, extra_us);
    }

    /// What node `from` says to node `to` takes so many microseconds longer.
    pub fn slow_link(&mut self, from: usize, to: usize, extra_us: u64) {
        self.slow_links.insert((from, to), extra_us);
    }

    /// Everyone hears everyone again, and no node is slower than another.
    pub fn heal(&mut self) {
        self.cut.clear();
        self.slow_links.clear();
        self.slow.clear();
    }

    /// Whether `to` hears `from`.
    pub fn hears(&self, from: usize, to: usize) -> bool {
        !self.cut.contains(&(from, to))
    }

    /// What becomes of a gossip packet.
    pub fn packet(&mut self, from: usize, to: usize) -> Delivery {
        if !self.hears(from, to) || self.random.random_bool(self.conditions.packet_loss) {
            return Delivery::Dropped;
        }
        let delay = self.delay_between(from, to);
        if self.random.random_bool(self.conditions.duplicate) {
            self.record("messages doubled");
            return Delivery::Arrives(vec![delay, self.delay_between(from, to)]);
        }
        Delivery::Arrives(vec![delay])
    }

    /// What becomes of a frame.
    pub fn frame(&mut self, from: usize, to: usize) -> Delivery {
        let conditions = self.conditions.clone();
        if !self.hears(from, to) {
            return Delivery::Dropped;
        }
        if self.random.random_bool(conditions.frame_loss) {
            self.record("frames lost");
            return Delivery::Dropped;
        }
        let delay = self.delay_between(from, to);
        if self.random.random_bool(conditions.reset) {
            self.record("links reset");
            return Delivery::Resets(delay);
        }
        if self.random.random_bool(conditions.duplicate) {
            self.record("messages doubled");
            return Delivery::Arrives(vec![delay, self.delay_between(from, to)]);
        }
        Delivery::Arrives(vec![delay])
    }

    /// A frame from one node to another is on its way, and will be there at this moment.
    pub(super) fn record_arrival(&mut self, from: usize, to: usize, at_us: u64) {
        let last_us = self.arrivals_us.entry((from, to)).or_default();
        let overtakes = at_us < *last_us;
        *last_us = at_us.max(*last_us);
        if overtakes {
            self.record("frames overtaken");
        }
    }

    fn record(&mut self, what: &'static str) {
        *self.coverage.entry(what).or_default() += 1;
    }

    fn delay_between(&mut self, from: usize, to: usize) -> u64 {
        let slower = [from, to].map(|node| self.slow.get(&node).copied().unwrap_or(0));
        let link_us = self.slow_links.get(&(from, to)).copied().unwrap_or(0);
        self.delay() + slower[0] + slower[1] + link_us
    }

    /// One way's time, in microseconds.
    pub fn delay(&mut self) -> u64 {
        let conditions = self.conditions.clone();
        let delay = self.random.random_range(conditions.delay_min_us..=conditions.delay_max_us);
        if self.random.random_bool(conditions.straggler) { delay * 50 } else { delay }
    }
}
