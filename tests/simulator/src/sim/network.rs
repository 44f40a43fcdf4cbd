//! The simulated network: it decides whether and when each message arrives.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::congestion::{CongestedLinks, Congestion, Stream};

/// How often each kind of fault or rare case occurred.
pub type Coverage = BTreeMap<&'static str, u64>;

/// The current delays and fault rates of the network.
#[derive(Clone, Debug)]
pub struct NetConditions {
    /// The shortest one-way delay, in microseconds.
    pub delay_min_us: u64,
    /// The longest ordinary one-way delay.
    pub delay_max_us: u64,
    /// The probability that a delay is fifty times as long.
    pub straggler: f64,
    /// The probability that a gossip packet is lost.
    pub packet_loss: f64,
    /// The probability that a frame is lost and its link is reset.
    pub reset: f64,
    /// The probability that a frame is lost silently.
    pub frame_loss: f64,
    /// The probability that a frame or packet arrives twice.
    pub duplicate: f64,
}

impl NetConditions {
    /// A healthy network within one data centre.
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

    /// A network with long delays, loss, resets and duplicates.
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

/// What the network does with one message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Delivery {
    /// It arrives once after each of these delays, in microseconds.
    Arrives(Vec<u64>),
    /// It is lost silently.
    Dropped,
    /// It is lost, and the sender's link is reset after this many microseconds.
    Resets(u64),
    /// A cut drops it, and TCP sends it again until the cut ends or the link is given up.
    Retransmitted,
}

/// The simulated network, with its cuts and delays.
pub struct SimNetwork {
    /// The delays and fault rates for all messages.
    pub conditions: NetConditions,
    /// Whether a cut delays frames, as it does with TCP. Otherwise they are lost, as if their link had been given up.
    pub retransmits: bool,
    cut: BTreeSet<(usize, usize)>,
    /// The extra delay of all messages to and from a node, in microseconds.
    slow: BTreeMap<usize, u64>,
    /// The extra delay of messages from one node to another.
    slow_links: BTreeMap<(usize, usize), u64>,
    /// The share of the gossip packets from one node to another that are lost.
    lossy_links: BTreeMap<(usize, usize), f64>,
    congested: Option<CongestedLinks>,
    /// When the last frame from one node to another arrives.
    arrivals_us: BTreeMap<(usize, usize), u64>,
    /// Counts of the lost, duplicated and reordered messages and the resets, apart from those of cuts.
    pub coverage: Coverage,
    random: StdRng,
}

impl SimNetwork {
    /// Creates a network without faults.
    pub fn new(seed: u64) -> Self {
        Self {
            conditions: NetConditions::good(),
            retransmits: false,
            cut: BTreeSet::new(),
            slow: BTreeMap::new(),
            slow_links: BTreeMap::new(),
            lossy_links: BTreeMap::new(),
            congested: None,
            arrivals_us: BTreeMap::new(),
            coverage: Coverage::new(),
            random: StdRng::seed_from_u64(seed),
        }
    }

    /// Drops all messages from `from` to `to`.
    pub fn cut(&mut self, from: usize, to: usize) {
        self.cut.insert((from, to));
    }

    /// Drops all messages between the two sides.
    pub fn split(&mut self, one: &[usize], other: &[usize]) {
        for from in one {
            for to in other {
                self.cut(*from, *to);
                self.cut(*to, *from);
            }
        }
    }

    /// Delays all messages to and from a node by this many microseconds.
    pub fn slow_down(&mut self, node: usize, extra_us: u64) {
        self.slow.insert(node, extra_us);
    }

    /// Delays all messages from `from` to `to` by this many microseconds.
    pub fn slow_link(&mut self, from: usize, to: usize, extra_us: u64) {
        self.slow_links.insert((from, to), extra_us);
    }

    /// Loses this share of the gossip packets from `from` to `to`. TCP would send lost frames again.
    pub fn lose_packets(&mut self, from: usize, to: usize, share: f64) {
        self.lossy_links.insert((from, to), share);
    }

    /// Fills all links with other traffic, or changes how full they are.
    pub fn congest(&mut self, congestion: Congestion) {
        let seed = self.random.random();
        self.congested.get_or_insert_with(|| CongestedLinks::new(congestion, seed)).congestion = congestion;
    }

    /// Returns how long congestion delays a frame that leaves its node at `sent_us`.
    pub(super) fn congestion_us(&mut self, stream: Stream, sent_us: u64) -> u64 {
        self.congested.as_mut().map_or(0, |links| links.frame_delay_us(stream, sent_us))
    }

    /// Removes all cuts, extra losses and extra delays.
    pub fn heal(&mut self) {
        self.congested = None;
        self.cut.clear();
        self.slow_links.clear();
        self.lossy_links.clear();
        self.slow.clear();
    }

    /// Whether `to` hears `from`.
    pub fn hears(&self, from: usize, to: usize) -> bool {
        !self.cut.contains(&(from, to))
    }

    /// Decides the delivery of a gossip packet.
    pub fn packet(&mut self, from: usize, to: usize) -> Delivery {
        let loss = self.lossy_links.get(&(from, to)).copied().unwrap_or(self.conditions.packet_loss);
        if !self.hears(from, to) || self.random.random_bool(loss) {
            return Delivery::Dropped;
        }
        let Some(queued_us) = self.congested.as_mut().map_or(Some(0), CongestedLinks::packet_delay_us) else {
            return Delivery::Dropped;
        };

        let delay = queued_us + self.delay_between(from, to);
        if self.random.random_bool(self.conditions.duplicate) {
            self.record("messages doubled");
            return Delivery::Arrives(vec![delay, self.delay_between(from, to)]);
        }
        Delivery::Arrives(vec![delay])
    }

    /// Decides the delivery of a frame.
    pub fn frame(&mut self, from: usize, to: usize) -> Delivery {
        let conditions = self.conditions.clone();
        if !self.hears(from, to) {
            return if self.retransmits { Delivery::Retransmitted } else { Delivery::Dropped };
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

    /// Records when a frame will arrive, to count those that overtake an earlier one.
    pub(super) fn record_arrival(&mut self, from: usize, to: usize, at_us: u64) {
        let last_us = self.arrivals_us.entry((from, to)).or_default();
        let overtakes = at_us < *last_us;
        *last_us = at_us.max(*last_us);
        if overtakes {
            self.record("frames overtaken");
        }
    }

    pub(super) fn record(&mut self, what: &'static str) {
        *self.coverage.entry(what).or_default() += 1;
    }

    fn delay_between(&mut self, from: usize, to: usize) -> u64 {
        let slower = [from, to].map(|node| self.slow.get(&node).copied().unwrap_or(0));
        let link_us = self.slow_links.get(&(from, to)).copied().unwrap_or(0);
        self.delay() + slower[0] + slower[1] + link_us
    }

    /// Draws a one-way delay, in microseconds.
    pub fn delay(&mut self) -> u64 {
        let conditions = self.conditions.clone();
        let delay = self.random.random_range(conditions.delay_min_us..=conditions.delay_max_us);
        if self.random.random_bool(conditions.straggler) { delay * 50 } else { delay }
    }
}
