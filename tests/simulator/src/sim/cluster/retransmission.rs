//! Frames that a cut has dropped, and that TCP delivers when it ends.

use super::{Cluster, SimEvent};

/// Linux's least retransmission timeout. It doubles with each attempt.
const FIRST_TIMEOUT_US: u64 = 200_000;

/// The server gives a link up when its bytes have been unacknowledged for this long.
const UNACKNOWLEDGED_MAX_US: u64 = 5_000_000;

pub(super) struct Retransmission {
    from: usize,
    to: usize,
    arrival: SimEvent,
    waited_us: u64,
}

impl Cluster {
    /// Holds the arrival of a frame back until `to` hears `from` again.
    pub(super) fn retransmit(&mut self, from: usize, to: usize, arrival: SimEvent) {
        self.schedule_retransmission(Box::new(Retransmission { from, to, arrival, waited_us: 0 }));
    }

    pub(super) fn on_retransmission(&mut self, frame: Box<Retransmission>) {
        if !self.network.hears(frame.from, frame.to) {
            return self.schedule_retransmission(frame);
        }

        self.network.record("frames retransmitted");
        let delay_us = self.network.delay();
        self.push(delay_us, frame.arrival);
    }

    fn schedule_retransmission(&mut self, mut frame: Box<Retransmission>) {
        self.last_frame_lost_us = Some(self.now_us);

        let timeout_us = frame.waited_us + FIRST_TIMEOUT_US;
        frame.waited_us += timeout_us;
        if frame.waited_us <= UNACKNOWLEDGED_MAX_US {
            self.push(timeout_us, SimEvent::Retransmission(frame));
        }
    }
}
