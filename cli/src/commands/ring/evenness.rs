//! Compares each member's share of a ring with its fair share by weight.
//!
//! A share is the number of partitions of which the member is a replica, or the first replica.

use std::fmt::Write as _;

use memring_client::{MemberHealth, MemberState, MemberStatus, Partition, Ring, RingMember};
use serde::Serialize;

use super::Painter;
use crate::output::json;

/// A share that deviates from the fair one by more than this fraction is highlighted.
const UNEVEN_THRESHOLD: f64 = 0.1;

#[derive(Clone, PartialEq, Debug, Serialize)]
pub(super) struct Evenness {
    cluster: String,
    epoch: u64,
    partitions: usize,
    /// The number of replicas of each partition.
    copies: usize,
    is_moving: bool,
    members: Vec<MemberShare>,
    of_fair_copies: ShareStats,
    of_fair_first: ShareStats,
}

#[derive(Clone, PartialEq, Debug, Serialize)]
struct MemberShare {
    name: String,
    zone: String,
    weight: f64,
    #[serde(rename = "standing")]
    status: &'static str,
    state: String,
    #[serde(skip)]
    member_state: MemberState,
    synced: f64,
    client: Option<String>,
    /// The number of partitions of which it is a replica; `first` counts those of which it is the first.
    copies: usize,
    first: usize,
    /// `copies` divided by the fair share by weight; `of_fair_first` is the same for `first`.
    of_fair_copies: f64,
    of_fair_first: f64,
}

/// The range and standard deviation of the shares, relative to the fair share (1.0).
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize)]
struct ShareStats {
    min: f64,
    max: f64,
    stddev: f64,
}

impl Evenness {
    pub(super) fn new(ring: &Ring) -> Self {
        let config = ring.config();
        let slots = config.members.iter().map(|member| member.slot.index() + 1).max().unwrap_or(0);
        let (mut copies, mut first) = (vec![0; slots], vec![0; slots]);
        for partition in Partition::all() {
            for (rank, replica) in ring.replicas(partition).enumerate() {
                copies[replica.slot.index()] += 1;
                first[replica.slot.index()] += usize::from(rank == 0);
            }
        }
        let (all_copies, all_first) = (copies.iter().sum::<usize>(), first.iter().sum::<usize>());
        let owns = |member: &RingMember| member.standing != MemberStatus::Joining;
        let weights: f64 =
            config.members.iter().filter(|member| owns(member)).map(|member| f64::from(member.share.weight)).sum();
        let share = |(member, health): (&RingMember, &MemberHealth)| {
            let (copies, first) = (copies[member.slot.index()], first[member.slot.index()]);
            let fair = if owns(member) { f64::from(member.share.weight) / weights } else { 0.0 };
            MemberShare {
                name: member.name.to_string(),
                zone: member.share.zone.clone(),
                weight: f64::from(member.share.weight) / 100.0,
                status: status_name(&member.standing),
                state: health.state.to_string(),
                member_state: health.state,
                synced: f64::from(health.synced_permille) / 1000.0,
                client: health.client.map(|client| client.to_string()),
                copies,
                first,
                of_fair_copies: ratio(copies, all_copies as f64 * fair),
                of_fair_first: ratio(first, all_first as f64 * fair),
            }
        };
        let members: Vec<MemberShare> = ring.members().map(share).collect();
        let stats_of = |of_fair: fn(&MemberShare) -> f64| {
            ShareStats::new(&members.iter().filter(|share| share.status != "joining").map(of_fair).collect::<Vec<_>>())
        };
        Self {
            cluster: config.cluster.clone(),
            epoch: config.epoch.0,
            partitions: Partition::all().len(),
            copies: ring.placement().replicas(),
            is_moving: config.is_in_transition(),
            of_fair_copies: stats_of(|share| share.of_fair_copies),
            of_fair_first: stats_of(|share| share.of_fair_first),
            members,
        }
    }

    pub(super) fn json(&self) -> String {
        json::line(serde_json::to_string(self).unwrap_or_default())
    }

    pub(super) fn text(&self, paint: Painter) -> String {
        let mut out = String::new();
        // Writing to a string does not fail.
        let _ = self.write(paint, &mut out);
        out
    }

    fn write(&self, paint: Painter, out: &mut String) -> std::fmt::Result {
        let Self { cluster, epoch, partitions, copies, members, .. } = self;
        writeln!(
            out,
            "cluster {cluster}: epoch {epoch}, {partitions} partitions, {copies} copies, {} members",
            members.len()
        )?;
        if self.is_moving {
            writeln!(out, "the ring is changing: these are the shares before the change")?;
        }
        let width = |field: fn(&MemberShare) -> &str, least: usize| {
            members.iter().map(|share| field(share).chars().count()).max().unwrap_or(0).max(least)
        };
        let (name, zone) = (width(|share| &share.name, 4), width(|share| &share.zone, 4));
        let head = ["WEIGHT", "STANDING", "STATE", "COPIES", "OF FAIR", "FIRST", "OF FAIR"];
        writeln!(
            out,
            "\n{:name$}  {:zone$}  {:>6}  {:8}  {:10}  {:>6}  {:>7}  {:>6}  {:>7}",
            "NAME", "ZONE", head[0], head[1], head[2], head[3], head[4], head[5], head[6]
        )?;
        for share in members {
            let state = paint.state(share.member_state, &format!("{:10}", share.state));
            let of_fair = |of_fair: f64| {
                let text = format!("{:>5.1} %", of_fair * 100.0);
                if share.status != "joining" && (of_fair - 1.0).abs() > UNEVEN_THRESHOLD {
                    paint.yellow(&text)
                } else {
                    text
                }
            };
            writeln!(
                out,
                "{:name$}  {:zone$}  {:>6.2}  {:8}  {state}  {:>6}  {}  {:>6}  {}",
                share.name,
                if share.zone.is_empty() { "-" } else { &share.zone },
                share.weight,
                share.status,
                share.copies,
                of_fair(share.of_fair_copies),
                share.first,
                of_fair(share.of_fair_first)
            )?;
        }
        writeln!(out)?;
        for (what, stats_of) in [("copies", self.of_fair_copies), ("first replicas", self.of_fair_first)] {
            let [min, max, stddev] = [stats_of.min, stats_of.max, stats_of.stddev].map(|part| part * 100.0);
            writeln!(out, "{what:14}  {min:.1} % to {max:.1} % of a fair share, standard deviation {stddev:.1} %")?;
        }
        Ok(())
    }
}

impl ShareStats {
    fn new(shares: &[f64]) -> Self {
        if shares.is_empty() {
            return Self::default();
        }
        let count = shares.len() as f64;
        let mean = shares.iter().sum::<f64>() / count;
        let variance = shares.iter().map(|share| (share - mean).powi(2)).sum::<f64>() / count;
        let min = shares.iter().copied().fold(f64::INFINITY, f64::min);
        let max = shares.iter().copied().fold(0.0, f64::max);
        Self { min, max, stddev: rounded(variance.sqrt()) }
    }
}

pub(super) fn status_name(status_name: &MemberStatus) -> &'static str {
    match status_name {
        MemberStatus::Joining => "joining",
        MemberStatus::Active | MemberStatus::ChangingReplicas(_) => "active",
        MemberStatus::Leaving => "leaving",
        MemberStatus::Changing(_) => "changing",
    }
}

fn ratio(count: usize, fair: f64) -> f64 {
    if fair > 0.0 { rounded(count as f64 / fair) } else { 0.0 }
}

/// Rounds to four decimal places, enough to resolve one partition in 16,384.
fn rounded(number: f64) -> f64 {
    (number * 10_000.0).round() / 10_000.0
}

#[cfg(test)]
mod tests {
    use super::super::tests::{COLOURED, PLAIN, ring};
    use super::*;

    #[test]
    fn shares_go_by_weight_and_all_partitions_are_dealt_out() {
        let ring = ring(
            3,
            &[
                "n1 - 100 active alive 1000",
                "n2 - 100 active alive 1000",
                "n3 - 100 active failed 500",
                "n4 - 50 active alive 1000",
                "n5 - 100 joining alive 0",
            ],
        );
        let evenness = Evenness::new(&ring);
        assert_eq!(evenness.members.iter().map(|share| share.copies).sum::<usize>(), 3 * 16_384);
        assert_eq!(evenness.members.iter().map(|share| share.first).sum::<usize>(), 16_384);
        let joiner = &evenness.members[4];
        assert_eq!((joiner.copies, joiner.of_fair_copies, joiner.status), (0, 0.0, "joining"));
        assert!(evenness.is_moving && evenness.of_fair_first.min > 0.8, "{evenness:?}");
        assert!(evenness.of_fair_first.max < 1.25 && evenness.of_fair_first.stddev > 0.0, "{evenness:?}");

        let json: serde_json::Value = serde_json::from_str(&evenness.json()).expect("JSON");
        assert_eq!(
            (&json["epoch"], &json["copies"], &json["members"][3]["weight"]),
            (&7.into(), &3.into(), &0.5.into())
        );
        assert_eq!((&json["members"][2]["state"], &json["members"][2]["synced"]), (&"failed".into(), &0.5.into()));
    }

    #[test]
    fn members_that_all_have_everything_have_fair_copies() {
        let all = ring(3, &["n1 a 100 active alive 1000", "n2 b 100 active alive 1000", "n3 c 100 active failed 0"]);
        let evenness = Evenness::new(&all);
        assert_eq!(evenness.of_fair_copies, ShareStats { min: 1.0, max: 1.0, stddev: 0.0 });
        let text = evenness.text(PLAIN);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[0], "cluster memring: epoch 7, 16384 partitions, 3 copies, 3 members");
        assert_eq!(lines[2], "NAME  ZONE  WEIGHT  STANDING  STATE       COPIES  OF FAIR   FIRST  OF FAIR");
        assert!(lines[5].starts_with("n3    c       1.00  active    failed       16384  100.0 %  "), "{text}");
        assert!(lines.iter().skip(3).take(3).all(|line| line.len() == lines[2].len()), "{text}");
        assert_eq!(lines[7], "copies          100.0 % to 100.0 % of a fair share, standard deviation 0.0 %");
        assert!(lines[8].starts_with("first replicas  "), "{text}");
        assert!(!text.contains('\x1b') && evenness.text(COLOURED).contains("\x1b[31mfailed    \x1b[0m"));
    }

    #[test]
    fn a_spread_is_min_max_and_deviation() {
        assert_eq!(ShareStats::new(&[0.9, 1.1]), ShareStats { min: 0.9, max: 1.1, stddev: 0.1 });
        assert_eq!(ShareStats::new(&[]), ShareStats::default());
    }
}
