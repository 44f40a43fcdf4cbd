//! One process of a node, and what its log, its metrics and the kernel say about it.

use std::fs;
use std::io::{Error, Result};
use std::time::Duration;

use memring_launcher::Node;

use super::load::Load;
use crate::speed::processes::lifetime_cpu_seconds;

/// Long enough for a stalled control thread, so that the stall is measured and does not end the run.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(60);

/// The longest step of a kind of thread.
#[derive(Debug, PartialEq)]
pub(super) struct Step {
    pub(super) thread: String,
    pub(super) work: String,
    pub(super) ms: f64,
}

pub(super) struct Member {
    pub(super) server: Node,
    pub(super) load: Option<Load>,
    counted_cpu_s: f64,
}

impl Member {
    /// Starts a process, and does not wait for it.
    pub(super) fn start(mut server: Node) -> Result<Self> {
        server.admin_timeout = ADMIN_TIMEOUT;
        server.start()?;
        Ok(Self { server, load: None, counted_cpu_s: 0.0 })
    }

    /// Returns nothing if the node does not answer, or is of a release without the metric.
    pub(super) fn longest_steps(&self) -> Vec<Step> {
        self.server.get_ok("/metrics").unwrap_or_default().lines().filter_map(step_in).collect()
    }

    /// Returns the CPU time since the last call. It works until the process is reaped.
    pub(super) fn take_cpu_seconds(&mut self) -> Result<f64> {
        let total = lifetime_cpu_seconds(self.server.pid())?;
        Ok(total - std::mem::replace(&mut self.counted_cpu_s, total))
    }

    /// Returns the peak of the resident memory since the last call, or nothing if the process has exited.
    pub(super) fn take_peak_bytes(&self) -> Option<u64> {
        let peak = self.status_bytes("VmHWM:").ok()?;
        // If the kernel does not reset the peak, later figures are too high but never too low.
        let _ = fs::write(format!("/proc/{}/clear_refs", self.server.pid()), "5");
        Some(peak)
    }

    /// Returns the resident memory without code, which the kernel loads and drops as it likes.
    pub(super) fn anonymous_bytes(&self) -> Result<u64> {
        self.status_bytes("RssAnon:")
    }

    pub(super) fn descriptors(&self) -> Result<usize> {
        Ok(fs::read_dir(format!("/proc/{}/fd", self.server.pid()))?.count())
    }

    fn status_bytes(&self, field: &str) -> Result<u64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.server.pid()))?;
        let value = status.lines().find_map(|line| line.strip_prefix(field)?.strip_suffix("kB"));
        let kib: Option<u64> = value.and_then(|value| value.trim().parse().ok());
        kib.map(|kib| kib << 10).ok_or_else(|| Error::other(format!("{} has exited", self.server.name)))
    }
}

/// Returns the names of the nodes that a log line calls down.
pub(super) fn reported_down(line: &str) -> Vec<&str> {
    let Some((before, _)) = line.split_once(" is down").or_else(|| line.split_once(" are down")) else {
        return Vec::new();
    };

    let is_name = |word: &&str| word.strip_prefix('n').is_some_and(|number| number.parse::<u32>().is_ok());
    before.rsplit([' ', ',']).filter(|word| !["", "and"].contains(word)).take_while(is_name).collect()
}

fn step_in(line: &str) -> Option<Step> {
    let labels = line.strip_prefix("memring_thread_longest_step_seconds{thread=\"")?;
    let (thread, rest) = labels.split_once("\",work=\"")?;
    let (work, seconds) = rest.split_once("\"} ")?;
    Some(Step { thread: thread.to_owned(), work: work.to_owned(), ms: 1e3 * seconds.parse::<f64>().ok()? })
}

#[cfg(test)]
mod tests {
    use super::reported_down;

    #[test]
    fn only_the_nodes_that_a_line_calls_down_are_found() {
        assert_eq!(reported_down("WARN n3 is down; n2 is stopped; 1 of 3 nodes is up"), ["n3"]);
        assert_eq!(reported_down("INFO n4 is up again; n1, n2 and n13 are down"), ["n13", "n2", "n1"]);
        assert!(reported_down("INFO n2 is stopped; 2 of 3 nodes are up").is_empty());
    }
}
