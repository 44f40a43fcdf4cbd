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
    #[serde(rename = "copies")]
    replication_factor: usize,
    is_moving: bool,
    members: Vec<MemberShare>,
    #[serde(rename = "of_fair_copies")]
    held_ratios: ShareStats,
    #[serde(rename = "of_fair_first")]
    first_ratios: ShareStats,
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
    #[serde(rename = "copies")]
    partitions_held: usize,
    /// The partitions of which it is the first replica.
    #[serde(rename = "first")]
    partitions_first: usize,
    /// Those two numbers, divided by the fair share by weight.
    #[serde(rename = "of_fair_copies")]
    held_ratio: f64,
    #[serde(rename = "of_fair_first")]
    first_ratio: f64,
}

/// How many partitions a member is a replica of, and how many of those have it as their first replica.
#[derive(Clone, Copy, Default)]
struct PartitionCounts {
    held: usize,
    first: usize,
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
        let members = member_shares(ring);
        let stats_of = |ratio_of: fn(&MemberShare) -> f64| {
            let ratios: Vec<f64> = members.iter().filter(|share| !share.is_joining()).map(ratio_of).collect();
            ShareStats::new(&ratios)
        };

        Self {
            cluster: config.cluster.clone(),
            epoch: config.epoch.0,
            partitions: Partition::all().len(),
            replication_factor: ring.placement().replicas(),
            is_moving: config.is_in_transition(),
            held_ratios: stats_of(|share| share.held_ratio),
            first_ratios: stats_of(|share| share.first_ratio),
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
        let Self { cluster, epoch, partitions, replication_factor, .. } = self;
        let members = self.members.len();
        writeln!(
            out,
            "cluster {cluster}: epoch {epoch}, {partitions} partitions, {replication_factor} copies, {members} members"
        )?;
        if self.is_moving {
            writeln!(out, "the ring is changing: these are the shares before the change")?;
        }

        writeln!(out)?;
        self.write_members(paint, out)?;
        writeln!(out)?;

        for (what, stats) in [("copies", self.held_ratios), ("first replicas", self.first_ratios)] {
            let [min, max, stddev] = [stats.min, stats.max, stats.stddev].map(|part| part * 100.0);
            writeln!(out, "{what:14}  {min:.1} % to {max:.1} % of a fair share, standard deviation {stddev:.1} %")?;
        }
        Ok(())
    }

    fn write_members(&self, paint: Painter, out: &mut String) -> std::fmt::Result {
        let width_of = |title: &str, field: fn(&MemberShare) -> &str| {
            self.members.iter().map(|share| field(share).chars().count()).fold(title.len(), usize::max)
        };
        let name_width = width_of("NAME", |share| &share.name);
        let zone_width = width_of("ZONE", |share| &share.zone);

        let other_titles = "WEIGHT  STANDING  STATE       COPIES  OF FAIR   FIRST  OF FAIR";
        writeln!(out, "{:name_width$}  {:zone_width$}  {other_titles}", "NAME", "ZONE")?;

        for share in &self.members {
            let MemberShare { name, weight, status, partitions_held, partitions_first, .. } = share;
            let zone = if share.zone.is_empty() { "-" } else { &share.zone };
            let state = paint.state(share.member_state, &format!("{:10}", share.state));
            let held_percent = share.percent(paint, share.held_ratio);
            let first_percent = share.percent(paint, share.first_ratio);

            write!(out, "{name:name_width$}  {zone:zone_width$}  {weight:>6.2}  {status:8}  {state}  ")?;
            writeln!(out, "{partitions_held:>6}  {held_percent}  {partitions_first:>6}  {first_percent}")?;
        }
        Ok(())
    }
}

impl MemberShare {
    fn is_joining(&self) -> bool {
        self.status == status_name(&MemberStatus::Joining)
    }

    /// Formats one of its ratios, and highlights an uneven one.
    fn percent(&self, paint: Painter, ratio: f64) -> String {
        let text = format!("{:>5.1} %", ratio * 100.0);
        let is_uneven = !self.is_joining() && (ratio - 1.0).abs() > UNEVEN_THRESHOLD;

        if is_uneven { paint.yellow(&text) } else { text }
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

fn member_shares(ring: &Ring) -> Vec<MemberShare> {
    let counts = count_partitions(ring);
    let all_held: usize = counts.iter().map(|count| count.held).sum();
    let all_first: usize = counts.iter().map(|count| count.first).sum();

    // A member that joins has no partitions yet.
    let weight_of = |member: &RingMember| match member.standing {
        MemberStatus::Joining => 0.0,
        _ => f64::from(member.share.weight),
    };
    let all_weights: f64 = ring.config().members.iter().map(weight_of).sum();

    let share_of = |(member, health): (&RingMember, &MemberHealth)| {
        let PartitionCounts { held, first } = counts[member.slot.index()];
        let fair_fraction = weight_of(member) / all_weights;

        MemberShare {
            name: member.name.to_string(),
            zone: member.share.zone.clone(),
            weight: f64::from(member.share.weight) / 100.0,
            status: status_name(&member.standing),
            state: health.state.to_string(),
            member_state: health.state,
            synced: f64::from(health.synced_permille) / 1000.0,
            client: health.client.map(|client| client.to_string()),
            partitions_held: held,
            partitions_first: first,
            held_ratio: ratio(held, all_held as f64 * fair_fraction),
            first_ratio: ratio(first, all_first as f64 * fair_fraction),
        }
    };
    ring.members().map(share_of).collect()
}

/// Returns the counts by slot.
fn count_partitions(ring: &Ring) -> Vec<PartitionCounts> {
    let slots = ring.config().members.iter().map(|member| member.slot.index() + 1).max().unwrap_or(0);
    let mut counts = vec![PartitionCounts::default(); slots];

    for partition in Partition::all() {
        for (rank, replica) in ring.replicas(partition).enumerate() {
            let count = &mut counts[replica.slot.index()];
            count.held += 1;
            count.first += usize::from(rank == 0);
        }
    }
    counts
}

pub(super) fn status_name(status: &MemberStatus) -> &'static str {
    match status {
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
        assert_eq!(evenness.members.iter().map(|share| share.partitions_held).sum::<usize>(), 3 * 16_384);
        assert_eq!(evenness.members.iter().map(|share| share.partitions_first).sum::<usize>(), 16_384);
        let joiner = &evenness.members[4];
        assert_eq!((joiner.partitions_held, joiner.held_ratio, joiner.status), (0, 0.0, "joining"));
        assert!(evenness.is_moving && evenness.first_ratios.min > 0.8, "{evenness:?}");
        assert!(evenness.first_ratios.max < 1.25 && evenness.first_ratios.stddev > 0.0, "{evenness:?}");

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
        assert_eq!(evenness.held_ratios, ShareStats { min: 1.0, max: 1.0, stddev: 0.0 });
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
