//! A network whose links other traffic has filled: frames wait in a queue, and TCP sends again those that it drops.
//!
//! The bandwidth that is left for the nodes is their [`Capacity`](super::cluster::Capacity).

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// Linux's least retransmission timeout, beyond the round-trip time. It doubles with each attempt.
const FIRST_TIMEOUT_US: u64 = 200_000;

/// One direction of a TCP connection: the sender, the receiver, and the thread whose link it is.
pub(super) type Stream = (usize, usize, usize);

/// The queues of a congested network.
#[derive(Clone, Copy, Debug)]
pub struct Congestion {
    /// How long a full queue delays a packet, in microseconds. Queues are between half full and full.
    pub queue_us: u64,
    /// The probability that a queue drops a packet.
    pub loss: f64,
    /// The longest delay of a frame with its retransmissions. It keeps a round trip within a read's deadline.
    pub delay_max_us: u64,
}

pub(super) struct CongestedLinks {
    pub(super) congestion: Congestion,
    /// When the last frame of each stream arrives. Later ones wait for it.
    arrivals_us: BTreeMap<Stream, u64>,
    random: StdRng,
}

impl CongestedLinks {
    pub(super) fn new(congestion: Congestion, seed: u64) -> Self {
        Self { congestion, arrivals_us: BTreeMap::new(), random: StdRng::seed_from_u64(seed) }
    }

    /// Returns the delay of a datagram, or `None` if it is dropped.
    pub(super) fn packet_delay_us(&mut self) -> Option<u64> {
        let Congestion { queue_us, loss, .. } = self.congestion;
        (!self.random.random_bool(loss)).then(|| self.random.random_range(queue_us / 2..=queue_us))
    }

    /// Returns the delay of a frame that leaves its node at `sent_us`.
    pub(super) fn frame_delay_us(&mut self, stream: Stream, sent_us: u64) -> u64 {
        let mut waited_us = 0;
        let mut timeout_us = FIRST_TIMEOUT_US + self.congestion.queue_us;
        let delay_us = loop {
            match self.packet_delay_us() {
                Some(queued_us) => break waited_us + queued_us,
                None => waited_us += timeout_us,
            }
            timeout_us *= 2;
        };

        let arrival_us = self.arrivals_us.entry(stream).or_default();
        *arrival_us = (sent_us + delay_us.min(self.congestion.delay_max_us)).max(*arrival_us);
        *arrival_us - sent_us
    }
}
