//! Describes why a node is not a member of a ring yet, for its log, its probes and its clients.
//!
//! The text follows the rules of `bootstrap`. The server finds out why no other node is visible.

use std::fmt;

use memring_protocol::level::majority;
use memring_protocol::ring::NodeName;

use super::RingConsensus;
use super::bootstrap::RING_SILENCE;
use crate::now::Mono;

/// The most names in a sentence.
const NAMED_MAX: usize = 8;

/// Why a node is not a member of a ring yet. `Display` gives the whole sentence.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WaitReason {
    /// Whether it knows a ring that it has requested to join.
    pub knows_ring: bool,
    /// The visible nodes, with this one.
    pub present: Vec<NodeName>,
    /// The reason, short enough for a client's error line.
    pub reason: String,
    /// The nodes' names, and what happens next.
    pub details: String,
}

impl fmt::Display for WaitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.reason, self.details)
    }
}

impl RingConsensus {
    /// What this node waits for; `None` if it is a member, or has left on purpose.
    pub fn waiting(&self, now: Mono) -> Option<WaitReason> {
        let search = self.search.as_ref()?;
        if let Some(ring) = &self.ring {
            let members = ring.config.members.iter().map(|member| &member.name);
            let (all, present) = (members.clone().count(), members.filter(|name| self.is_alive(name)).count());
            let everybody = self.alive().chain([&self.own.name]).cloned().collect();
            let (reason, details) = if present < majority(all) {
                let reason = format!("{present} of the ring's {all} members {} here", are(present));
                (reason, "; only a majority can admit a node")
            } else {
                ("the ring has not admitted this node yet".to_owned(), "; it changes by one node at a time")
            };
            return Some(WaitReason { knows_ring: true, present: everybody, reason, details: details.to_owned() });
        }
        let mut names = self.other_joiners();
        names.push(self.own.name.clone());
        names.sort_unstable();
        let present = names.len();
        let reason = match self.own.expect {
            Some(expected) if expected > 1 => format!("{present} of {expected} expected nodes {} here", are(present)),
            _ if present == 1 => "no other node is here".to_owned(),
            _ => format!("{present} nodes are here"),
        };
        let alone_for = search.alone_for(now).filter(|_| present == 1 && self.own.expect.is_none());
        let silence_left =
            RING_SILENCE.saturating_sub(alone_for.unwrap_or(search.quiet_for(now))).as_millis().div_ceil(1000);
        let next = match (present >= self.own.founders_min() || alone_for.is_some(), self.own.expect) {
            (true, _) if silence_left > 0 => {
                format!("a ring is founded in {silence_left} s, unless this node finds one")
            }
            (true, _) => "a ring is being founded".to_owned(),
            (false, Some(_)) => format!("it takes {} to found a ring", self.own.founders_min()),
            (false, None) => "a node with --join founds no ring alone (--expect 1 allows it)".to_owned(),
        };
        let named = if reason.starts_with("no ") { String::new() } else { format!(": {}", listed(&names)) };
        Some(WaitReason { knows_ring: false, present: names, reason, details: format!("{named}; {next}") })
    }
}

fn are(count: usize) -> &'static str {
    if count == 1 { "is" } else { "are" }
}

fn listed(names: &[NodeName]) -> String {
    let named: Vec<&str> = names.iter().take(NAMED_MAX).map(NodeName::as_str).collect();
    match names.len() - named.len() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}
