//! Computes what the ring can serve with the members that are up, and which of them may stop safely.

mod totals;

use litemap::LiteMap;
use memring_protocol::key::{PARTITIONS, Partition};
use memring_protocol::level::{Level, majority};
use memring_protocol::ring::{MemberStatus, NodeName, RingConfig, RingMember};
use memring_protocol::version::Slot;
use serde::{Deserialize, Serialize};

use self::totals::QuorumTotals;
use super::links::LinkMap;

/// The most members or links that a summary names.
const NAMES_MAX: usize = 5;

/// What a member contributes to the ring.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Presence {
    /// It is up, with all its copies.
    Ready,
    /// It is up, and some of its copies may be incomplete.
    Copying,
    /// It is up, and about to stop.
    Stopping,
    /// It has shut down gracefully.
    Stopped,
    /// It has failed, or is cut off.
    Down,
}

impl Presence {
    /// Whether the member is running and reachable.
    pub fn is_up(self) -> bool {
        !matches!(self, Self::Stopped | Self::Down)
    }
}

/// How well the cluster works.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// All members are up, and their links work.
    Ok,
    /// Some members are down or stopped, or a link is faulty, but all keys can be written.
    Degraded,
    /// Writes of some keys or of all fail.
    Down,
}

/// The cluster's health as one node sees it: the object `health` of `/api/cluster`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Availability {
    /// How well the cluster works.
    pub level: Severity,
    /// A one-sentence description of the cluster's health.
    pub summary: String,
    /// Whether enough members are up to change the ring.
    pub has_majority: bool,
    /// Partitions with too few replicas up for this node's write level.
    pub partitions_without_quorum: usize,
    /// The members of which any one may stop now.
    pub safe_to_stop: Vec<NodeName>,
    /// Why the other members may not stop; `None` if all may.
    pub stop_blocker: Option<String>,
    /// The faulty links between members that are up.
    pub faulty_links: Vec<FaultyLink>,
}

/// A link that does not work, as one of its ends reports it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct FaultyLink {
    /// The member that reports it.
    pub from: NodeName,
    /// The member at the other end.
    pub to: NodeName,
    /// Whether `to` does not answer at all. Otherwise the link loses packets.
    pub is_cut: bool,
}

impl FaultyLink {
    /// Describes the fault. The text is the same for both ends, if `all` has their reports.
    pub fn describe(&self, all: &[Self]) -> String {
        let Self { from, to, is_cut } = self;
        let (first, second) = (from.min(to), from.max(to));

        if !is_cut {
            format!("the link between {first} and {second} loses packets")
        } else if all.iter().any(|other| other.is_cut && other.from == *to && other.to == *from) {
            format!("{first} and {second} cannot reach each other")
        } else {
            format!("{from} cannot reach {to}")
        }
    }
}

impl Default for Availability {
    /// The health before there is a ring.
    fn default() -> Self {
        Self {
            level: Severity::Down,
            summary: "no ring yet".to_owned(),
            has_majority: false,
            partitions_without_quorum: usize::from(PARTITIONS),
            safe_to_stop: Vec::new(),
            stop_blocker: Some("no ring yet".to_owned()),
            faulty_links: Vec::new(),
        }
    }
}

/// A ring and the state of its members.
pub struct RingSnapshot<'a> {
    /// The ring config.
    pub config: &'a RingConfig,
    /// The replicas of a partition.
    pub replicas: &'a dyn Fn(Partition) -> &'a [Slot],
    /// The state of every member.
    pub presence: &'a LiteMap<Slot, Presence>,
    /// Who reaches whom.
    pub links: &'a LinkMap,
    /// The consistency level of writes.
    pub level: Level,
    /// Whether a replica that is copying may need values that only one other has (`--cold-replicas`).
    pub has_spares: bool,
}

impl QuorumTotals {
    /// Formats a clause about the writes that fail or are at risk, if any are.
    fn effect_on_writes(&self, severity: Severity) -> Option<String> {
        match severity {
            Severity::Ok => None,
            Severity::Degraded if self.at_risk == 0 => None,
            Severity::Degraded => Some(format!("writes{} stop if one more fails", of_keys(self.at_risk))),
            Severity::Down => Some(format!("quorum lost: writes{} fail", of_keys(self.without_quorum))),
        }
    }
}

impl RingSnapshot<'_> {
    /// Computes the cluster's health.
    pub fn availability(&self) -> Availability {
        let faulty_links = self.faulty_links();
        let totals = QuorumTotals::of(self);
        let members = &self.config.members;
        let up = members.iter().filter(|member| self.is_up(member.slot)).count();
        let voters_up = self.config.voters().filter(|voter| self.is_up(voter.slot)).count();
        let has_majority = voters_up >= majority(self.config.voters().count());

        let level = if totals.without_quorum > 0 {
            Severity::Down
        } else if up < members.len() || !faulty_links.is_empty() {
            Severity::Degraded
        } else {
            Severity::Ok
        };

        let absent = [
            self.clause(Presence::Down, "is down", "are down"),
            self.clause(Presence::Stopped, "is stopped", "are stopped"),
            links_clause(&faulty_links),
        ];
        let consequences = [
            Some(nodes_up(up, members.len())),
            totals.effect_on_writes(level),
            (!has_majority).then(|| "without a majority no node can join or leave".to_owned()),
        ];

        let safe_to_stop = self.safe_to_stop(&totals);
        let stop_blocker = (safe_to_stop.len() < up).then(|| self.stop_blocker(&absent));

        Availability {
            level,
            summary: sentence(absent.into_iter().chain(consequences)),
            has_majority,
            partitions_without_quorum: totals.without_quorum,
            safe_to_stop,
            stop_blocker,
            faulty_links,
        }
    }

    /// Returns the reported faults of links whose ends are both up, cuts first.
    pub fn faulty_links(&self) -> Vec<FaultyLink> {
        let name = |slot| self.config.member(slot).filter(|_| self.is_up(slot)).map(|member| member.name.clone());

        let mut links = Vec::new();
        for is_cut in [true, false] {
            for (from, report) in self.links.reports() {
                let ends = if is_cut { &report.unreachable } else { &report.lossy };
                links.extend(
                    ends.iter().filter_map(|to| Some(FaultyLink { from: name(from)?, to: name(*to)?, is_cut })),
                );
            }
        }
        links
    }

    fn safe_to_stop(&self, totals: &QuorumTotals) -> Vec<NodeName> {
        let voters = self.config.voters().count();
        let may_stop = |member: &&RingMember| {
            let has_successor = voters > 1 || member.standing == MemberStatus::Joining;
            self.is_up(member.slot) && has_successor && !totals.is_indispensable(member.slot)
        };
        self.config.members.iter().filter(may_stop).map(|member| member.name.clone()).collect()
    }

    /// Says why some members may not stop. `absent` are the clauses about what is down or cut.
    fn stop_blocker(&self, absent: &[Option<String>]) -> String {
        if self.config.voters().count() == 1 {
            return "no other node can take over".to_owned();
        }

        let busy = [
            self.clause(Presence::Stopping, "is stopping", "are stopping"),
            self.clause(Presence::Copying, "is copying data", "are copying data"),
        ];
        sentence(absent.iter().cloned().chain(busy))
    }

    fn is_up(&self, slot: Slot) -> bool {
        self.presence_of(slot).is_up()
    }

    fn presence_of(&self, slot: Slot) -> Presence {
        self.presence.get(&slot).copied().unwrap_or(Presence::Down)
    }

    /// Formats a clause such as "n1 and n2 are down", if any members are in that state.
    fn clause(&self, presence: Presence, one: &str, many: &str) -> Option<String> {
        let members = self.config.members.iter().filter(|member| self.presence_of(member.slot) == presence);
        let mut names: Vec<String> = members.map(|member| member.name.to_string()).collect();
        if names.len() > NAMES_MAX {
            let more = names.drain(NAMES_MAX - 1..).count();
            names.push(format!("{more} more"));
        }

        let last = names.pop()?;
        Some(if names.is_empty() { format!("{last} {one}") } else { format!("{} and {last} {many}", names.join(", ")) })
    }
}

/// Formats a clause about the first faulty links, if there are any.
fn links_clause(links: &[FaultyLink]) -> Option<String> {
    let mut clauses = Vec::new();
    for clause in links.iter().map(|link| link.describe(links)) {
        if clauses.contains(&clause) {
            continue;
        }
        if clauses.len() == NAMES_MAX {
            clauses.push("more links are faulty".to_owned());
            break;
        }
        clauses.push(clause);
    }

    (!clauses.is_empty()).then(|| clauses.join("; "))
}

fn sentence(clauses: impl Iterator<Item = Option<String>>) -> String {
    clauses.flatten().collect::<Vec<_>>().join("; ")
}

fn nodes_up(up: usize, all: usize) -> String {
    match up {
        1 if all == 1 => "the only node is up".to_owned(),
        1 => format!("1 of {all} nodes is up"),
        _ => format!("{up} of {all} nodes are up"),
    }
}

/// Formats " of 12 % of the keys", or nothing if all keys are affected.
fn of_keys(partitions: usize) -> String {
    match usize::from(PARTITIONS) {
        all if partitions == all => String::new(),
        all => format!(" of {} % of the keys", (partitions * 100 / all).max(1)),
    }
}

#[cfg(test)]
mod tests {
    use memring_protocol::ring::{Epoch, Placement, RingId, Share};

    use super::Presence::{Copying, Down, Ready, Stopped, Stopping};
    use super::*;

    fn availability(replicas: u8, level: Level, zones: &str, states: &[Presence]) -> Availability {
        let member = |number: usize| RingMember {
            name: NodeName::new(&format!("n{}", number + 1)).unwrap(),
            slot: Slot::new(number as u16).unwrap(),
            share: Share { zone: zones.get(number..=number).unwrap_or_default().to_owned(), weight: 100 },
            standing: MemberStatus::Active,
        };
        let (cluster, members) = (String::new(), (0..states.len()).map(member).collect());
        let config = RingConfig { ring_id: RingId(1), epoch: Epoch(1), cluster, replicas, vnodes: 64, members };
        let placement = Placement::current(&config);
        let presence = config.members.iter().map(|member| member.slot).zip(states.iter().copied()).collect();
        RingSnapshot {
            has_spares: false,
            config: &config,
            replicas: &|partition| placement.replicas_of(partition),
            presence: &presence,
            links: &LinkMap::default(),
            level,
        }
        .availability()
    }

    #[test]
    fn the_summary_says_who_is_away_and_what_follows() {
        let no_majority = "without a majority no node can join or leave";
        for (states, level, summary) in [
            (&[Ready][..], Severity::Ok, "the only node is up".to_owned()),
            (&[Ready, Copying, Ready], Severity::Ok, "3 of 3 nodes are up".to_owned()),
            (
                &[Ready, Ready, Down],
                Severity::Degraded,
                "n3 is down; 2 of 3 nodes are up; writes stop if one more fails".to_owned(),
            ),
            (
                &[Ready, Stopped, Down],
                Severity::Down,
                format!("n3 is down; n2 is stopped; 1 of 3 nodes is up; quorum lost: writes fail; {no_majority}"),
            ),
        ] {
            let found = availability(3, Level::Quorum, "", states);
            assert_eq!((found.level, found.summary), (level, summary));
        }
        let two_of_five = availability(3, Level::Quorum, "", &[Ready, Ready, Ready, Down, Down]);
        assert!(two_of_five.has_majority && two_of_five.level == Severity::Down, "{two_of_five:?}");
        assert!(
            two_of_five.summary.starts_with("n4 and n5 are down;")
                && two_of_five.summary.ends_with("% of the keys fail")
        );
        let pair = availability(2, Level::One, "", &[Ready, Down]);
        assert!(pair.level == Severity::Degraded && pair.summary.ends_with(no_majority), "{pair:?}");
        let many = availability(3, Level::Quorum, "", &[Down, Down, Down, Down, Down, Down, Ready]);
        assert!(many.summary.starts_with("n1, n2, n3, n4 and 2 more are down;"), "{many:?}");
    }

    #[test]
    fn a_member_may_stop_if_the_others_keep_every_quorum_and_the_majority() {
        for (replicas, zones, states, safe, blocker) in [
            (3, "", &[Ready, Ready, Ready][..], "n1 n2 n3", None),
            (3, "", &[Ready], "", Some("no other node can take over")),
            (3, "", &[Ready, Ready, Down], "", Some("n3 is down")),
            (3, "", &[Ready, Copying, Ready], "n2", Some("n2 is copying data")),
            (3, "", &[Stopping, Ready, Ready], "n1", Some("n1 is stopping")),
            (3, "aabbcc", &[Down, Ready, Ready, Ready, Ready, Ready], "n2", Some("n1 is down")),
            (2, "aabb", &[Down, Ready, Ready, Ready], "", Some("n1 is down")),
            (1, "", &[Ready, Ready], "n1 n2", None),
        ] {
            let found = availability(replicas, Level::Quorum, zones, states);
            let names: Vec<&str> = found.safe_to_stop.iter().map(NodeName::as_str).collect();
            assert_eq!((names.join(" ").as_str(), found.stop_blocker.as_deref()), (safe, blocker), "{states:?}");
        }
    }
}
