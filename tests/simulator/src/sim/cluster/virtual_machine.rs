//! What a hypervisor can do to a node: stop its monotonic clock during a pause.

use std::time::Duration;

use super::Cluster;

impl Cluster {
    /// Sets a paused node's monotonic clock back by the length of its pause. Call it just before the node resumes.
    pub fn hide_pause(&mut self, node: usize, length: Duration) {
        if let Some(running) = &mut self.hosts[node].running {
            running.started_us += length.as_micros() as u64;
        }
    }
}
