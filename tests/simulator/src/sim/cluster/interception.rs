//! Takes the frames between workers off the network, so that a test decides when each arrives. Frames stay opaque.

use super::{CONTROL, Cluster, SimEvent};

/// A frame that has left one worker and not reached the other. Dropping it loses the frame.
pub(in crate::sim) struct InterceptedFrame {
    pub(in crate::sim) from: usize,
    pub(in crate::sim) to: usize,
    event: SimEvent,
}

impl Cluster {
    /// Runs `action`, which must take no time, and returns the frames that workers have sent in it, in order.
    pub(in crate::sim) fn intercept(&mut self, action: impl FnOnce(&mut Self)) -> Vec<InterceptedFrame> {
        self.intercepted = Some(Vec::new());
        action(self);
        self.intercepted.take().expect("interceptions do not nest")
    }

    /// Passes a frame to its receiver now.
    pub(in crate::sim) fn deliver(&mut self, frame: InterceptedFrame) {
        self.dispatch(frame.event);
    }

    /// Returns an event that is not intercepted.
    pub(super) fn unless_intercepted(&mut self, event: SimEvent) -> Option<SimEvent> {
        let Some(frames) = &mut self.intercepted else { return Some(event) };
        let (from, to) = match &event {
            SimEvent::Frame { from, to, .. } if from.thread != CONTROL => (from.node, *to),
            SimEvent::Answer { from, to, .. } if to.thread != CONTROL => (*from, to.node),
            _ => return Some(event),
        };

        frames.push(InterceptedFrame { from, to, event });
        None
    }
}
