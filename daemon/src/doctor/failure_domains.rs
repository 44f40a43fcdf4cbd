//! Notes on what the loss of one machine or zone would cost, and on zones that are unequal or absent.
//!
//! The placement is computed from the list of members, as a client does, so the notes also cover earlier releases.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use memring_engine::cluster::ring::awaited_zones;
use memring_protocol::key::{PARTITIONS, Partition};
use memring_protocol::level::{Level, majority};
use memring_protocol::ring::{Epoch, MemberStatus, NodeName, Placement, RingConfig, RingId, RingMember, Share};
use memring_protocol::version::Slot;

use super::DoctorNote;
use super::remedy::{join_names, restart_or_remove};
use super::report::{NodeReport, ReportedMember};

/// The default of `--vnodes`. Releases up to 0.3.0 do not report the ring's number.
const VNODES_DEFAULT: u16 = 256;

/// The members of each machine, or of each zone.
type Domains = BTreeMap<String, BTreeSet<Slot>>;

/// A ring as one of its members reports it.
struct Ring<'a> {
    report: &'a NodeReport,
    /// A member's slot is its index in the report.
    config: RingConfig,
    placement: Placement,
}

/// What the loss of some members would cost. The counts are partitions, and the worst come first.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Loss {
    without_copy: usize,
    below_level: usize,
    ends_majority: bool,
    with_several_copies: usize,
    without_keeper: usize,
}

/// Returns the notes on the ring of the first report that has one.
pub(super) fn notes(reports: &[&NodeReport]) -> Vec<DoctorNote> {
    let Some(ring) = reports.iter().find_map(|report| Ring::new(report)) else { return Vec::new() };
    let machines = ring.domains(|member| machine_of(member, reports));
    let zones = ring.domains(|member| Some(member.zone.clone()).filter(|zone| !zone.is_empty()));

    let mut notes = Vec::new();
    notes.extend(ring.loss_note("machine", &machines, &machine_remedy(ring.config.replicas)));

    // A machine's name may serve as its zone.
    if zones.len() > 1 && zones != machines {
        notes.extend(ring.loss_note("zone", &zones, &zone_remedy(ring.config.replicas)));
    }
    notes.extend(ring.size_note(&zones));

    if reports.iter().all(|report| report.settings.get("wait_for_zone").is_some_and(|value| value == "yes")) {
        notes.extend(ring.waiting_notes());
    }
    notes
}

/// A member's `--machine`, or else its address. Nodes on loopback are an experiment, and get no note.
fn machine_of(member: &ReportedMember, reports: &[&NodeReport]) -> Option<String> {
    let report = reports.iter().find(|report| report.status.node == member.name)?;
    if let Some(machine) = report.settings.get("machine").filter(|machine| *machine != "(null)") {
        return Some(machine.clone());
    }

    let address = member.peer.parse::<SocketAddr>().ok()?.ip();
    // Earlier releases have no `--machine`, and the address of a pod says nothing about its machine.
    (report.settings.contains_key("machine") && !address.is_loopback()).then(|| address.to_string())
}

fn machine_remedy(replicas: u8) -> String {
    format!(
        "Spread the nodes evenly over at least {} machines, and set --zone to the machine's name (failureDomain=machine in the chart).",
        replicas.max(3)
    )
}

fn zone_remedy(replicas: u8) -> String {
    format!("Spread the nodes evenly over at least {} zones.", replicas.max(3))
}

impl<'a> Ring<'a> {
    /// `None` unless the report describes a valid ring of several members.
    fn new(report: &'a NodeReport) -> Option<Self> {
        let member = |(slot, member): (u16, &ReportedMember)| {
            Some(RingMember {
                name: NodeName::new(&member.name).ok()?,
                slot: Slot::new(slot)?,
                share: Share { zone: member.zone.clone(), weight: (member.weight * 100.0).round() as u32 },
                standing: if member.state == "joining" { MemberStatus::Joining } else { MemberStatus::Active },
            })
        };
        let config = RingConfig {
            ring_id: RingId(0),
            epoch: Epoch(1),
            cluster: String::new(),
            replicas: report.setting("replicas").try_into().ok()?,
            vnodes: report.status.vnodes.unwrap_or(VNODES_DEFAULT),
            members: (0..).zip(&report.status.members).map(member).collect::<Option<_>>()?,
        };

        let is_valid = config.check().is_ok() && config.voters().count() > 1;
        is_valid.then(|| Self { report, placement: Placement::current(&config), config })
    }

    fn reported(&self, slot: Slot) -> &'a ReportedMember {
        &self.report.status.members[usize::from(slot.number())]
    }

    fn domains(&self, domain_of: impl Fn(&ReportedMember) -> Option<String>) -> Domains {
        let mut domains = Domains::new();
        for member in self.config.voters() {
            if let Some(domain) = domain_of(self.reported(member.slot)) {
                domains.entry(domain).or_default().insert(member.slot);
            }
        }
        domains
    }

    /// Describes the most costly loss of one of these domains. It is declared harmless only if all are known.
    fn loss_note(&self, kind: &str, domains: &Domains, remedy: &str) -> Option<DoctorNote> {
        let losses = domains.iter().rev().map(|(name, slots)| (name, slots, self.loss(slots)));
        let (name, slots, loss) = losses.max_by_key(|(.., loss)| *loss)?;

        if loss == Loss::default() {
            let is_complete = domains.values().map(BTreeSet::len).sum::<usize>() == self.config.voters().count();
            let note =
                format!("the loss of any one {kind} would leave a copy of each item, and enough for all requests");
            return is_complete.then_some(DoctorNote { note, remedy: None });
        }

        let names: Vec<&str> = slots.iter().map(|slot| self.reported(*slot).name.as_str()).collect();
        let note = format!("the loss of {kind} {name} ({}) would {}", join_names(&names), loss.consequences());
        // Losing rarely read items is the chosen price of `--cold-replicas`.
        let is_avoidable = Loss { without_keeper: 0, ..loss } != Loss::default();
        Some(DoctorNote { note, remedy: is_avoidable.then(|| remedy.to_owned()) })
    }

    fn loss(&self, lost: &BTreeSet<Slot>) -> Loss {
        let voters = self.config.voters().count();
        let mut loss = Loss { ends_majority: voters - lost.len() < majority(voters), ..Loss::default() };

        let needed = self.copies_needed();
        let keepers = match self.report.setting("cold_replicas") {
            0 => usize::MAX,
            count => count as usize,
        };
        for replicas in Partition::all().map(|partition| self.placement.replicas_of(partition)) {
            let gone = replicas.iter().filter(|slot| lost.contains(slot)).count();
            let left = replicas.len() - gone;

            loss.with_several_copies += usize::from(gone > 1);
            loss.below_level += usize::from(left < needed);
            loss.without_copy += usize::from(left == 0);
            loss.without_keeper += usize::from(left > 0 && replicas.iter().take(keepers).all(|it| lost.contains(it)));
        }
        loss
    }

    /// The copies that both a get and a set need. Above consistency level one, a write needs at least a majority.
    fn copies_needed(&self) -> usize {
        let replicas = self.placement.replicas();
        let needed = |name: &str| {
            let level = self.report.settings.get(name).and_then(|level| level.parse().ok());
            level.unwrap_or(Level::Quorum).needed(replicas)
        };

        let by_writes = match needed("write_level") {
            1 => 1,
            count => count.max(majority(replicas)),
        };
        by_writes.max(needed("read_level"))
    }

    /// Reports zones of unequal size, with the room that the fullest node costs.
    fn size_note(&self, zones: &Domains) -> Option<DoctorNote> {
        let weight = |slot: &Slot| self.config.members[usize::from(slot.number())].share.weight;
        let sizes: BTreeMap<&String, u32> =
            zones.iter().map(|(zone, slots)| (zone, slots.iter().map(weight).sum())).collect();
        if sizes.values().min() == sizes.values().max() || self.config.voters().count() <= self.placement.replicas() {
            return None;
        }

        let mut copies: BTreeMap<Slot, u32> = BTreeMap::new();
        for slot in Partition::all().flat_map(|partition| self.placement.replicas_of(partition)) {
            *copies.entry(*slot).or_default() += 1;
        }
        let total_weight: u32 = self.config.voters().map(|member| member.share.weight).sum();
        let mean_load = f64::from(copies.values().sum::<u32>()) / f64::from(total_weight);
        let loads = copies.iter().map(|(slot, count)| f64::from(*count) / f64::from(weight(slot)));
        let used_percent = 100.0 * mean_load / loads.fold(mean_load, f64::max);

        let sizes: Vec<String> =
            sizes.iter().map(|(zone, size)| format!("{zone} {}", f64::from(*size) / 100.0)).collect();
        Some(DoctorNote {
            note: format!(
                "zones differ in size ({}), so the cache begins to evict at {used_percent:.0} % of its memory",
                sizes.join(", ")
            ),
            remedy: Some("Run the same number of nodes in each zone, and scale by one node per zone.".to_owned()),
        })
    }

    fn waiting_notes(&self) -> Vec<DoctorNote> {
        let is_down =
            |name: &NodeName| self.config.member_named(name).is_some_and(|it| self.reported(it.slot).is_down());

        let mut notes = Vec::new();
        for awaited in awaited_zones(&self.config, is_down) {
            let names: Vec<&str> = awaited.members.iter().map(|name| name.as_str()).collect();
            notes.push(DoctorNote {
                note: format!(
                    "zone {} is down, and stays in the ring after --remove-after, because fewer zones than copies would remain (--wait-for-zone)",
                    awaited.zone
                ),
                remedy: Some(restart_or_remove(&names)),
            });
        }
        notes
    }
}

impl Loss {
    fn consequences(&self) -> String {
        let share = |partitions: usize| format!("{} % of the keys", (partitions * 100).div_ceil(PARTITIONS.into()));
        let clause = |verb: &str, partitions: usize| (partitions > 0).then(|| format!("{verb} {}", share(partitions)));

        let clauses = [
            clause("take several copies of", self.with_several_copies),
            clause("fail requests for", self.below_level),
            clause("lose", self.without_copy),
            clause("lose the rarely read items among", self.without_keeper),
            self.ends_majority.then(|| "leave the ring without a majority".to_owned()),
        ];
        join_names(&clauses.into_iter().flatten().collect::<Vec<_>>())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::RingStatus;

    /// The notes on nodes with these machines and zones, a letter each. `-` is no zone, and a capital one is down.
    fn notes_on(machines: &str, zones: &str, settings: &[(&str, &str)]) -> Vec<String> {
        let member = |(number, zone): (usize, char)| ReportedMember {
            name: format!("n{number}"),
            state: if zone.is_uppercase() { "failed" } else { "alive" }.to_owned(),
            zone: zone.to_ascii_lowercase().to_string().replace('-', ""),
            weight: 1.0,
            ..ReportedMember::default()
        };
        let members: Vec<ReportedMember> = (1..).zip(zones.chars()).map(member).collect();

        let report = |(member, machine): (&ReportedMember, char)| {
            let machine = machine.to_string();
            let own = [("machine", machine.as_str()), ("replicas", "3")];
            let settings = own.iter().chain(settings).map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            let status = RingStatus { node: member.name.clone(), members: members.clone(), ..RingStatus::default() };
            NodeReport { status, settings: settings.collect(), ..NodeReport::default() }
        };
        let running = members.iter().zip(machines.chars()).filter(|(member, _)| !member.is_down());
        let reports: Vec<NodeReport> = running.map(report).collect();

        notes(&reports.iter().collect::<Vec<_>>()).into_iter().map(|note| note.note).collect()
    }

    const HARMLESS: &str = "the loss of any one machine would leave a copy of each item, and enough for all requests";

    #[test]
    fn the_most_costly_machine_is_named() {
        assert_eq!(notes_on("abc", "---", &[]), [HARMLESS]);
        assert_eq!(notes_on("abcabc", "abcabc", &[]), [HARMLESS]);
        assert_eq!(
            notes_on("abb", "---", &[]),
            [
                "the loss of machine b (n2 and n3) would take several copies of 100 % of the keys, fail requests for 100 % of the \
              keys and leave the ring without a majority"
            ]
        );

        for zones in ["------", "aaaaaa"] {
            let notes = notes_on("abcabc", zones, &[]);
            assert!(matches!(&notes[..], [only] if only.contains("fail requests for 2")), "{notes:?}");
        }
    }

    #[test]
    fn the_cost_follows_the_levels_and_the_cold_replicas() {
        let one = [("replicas", "2"), ("read_level", "one"), ("write_level", "one")];
        assert_eq!(notes_on("abc", "abc", &one), [HARMLESS]);
        assert!(notes_on("abc", "abc", &[("write_level", "all")])[0].ends_with("fail requests for 100 % of the keys"));
        assert!(notes_on("abc", "abc", &[("cold_replicas", "1")])[0].contains("lose the rarely read items among 3"));
    }

    #[test]
    fn too_few_and_unequal_zones_are_reported() {
        let two_zones = notes_on("mnop", "aabb", &[]);
        assert!(
            two_zones[1].starts_with("the loss of zone ") && two_zones[1].contains("fail requests"),
            "{two_zones:?}"
        );

        assert_eq!(
            notes_on("mnop", "abca", &[])[1..],
            [
                "the loss of zone a (n1 and n4) would leave the ring without a majority",
                "zones differ in size (a 2, b 1, c 1), so the cache begins to evict at 75 % of its memory",
            ]
        );
    }

    #[test]
    fn a_zone_that_the_ring_waits_for_is_explained() {
        assert_eq!(notes_on("abcabc", "abCabC", &[]).iter().filter(|note| note.contains("is down")).count(), 0);

        let notes = notes_on("abcabc", "abCabC", &[("wait_for_zone", "yes")]);
        assert!(notes.iter().any(|note| note.starts_with("zone c is down, and stays in the ring")), "{notes:?}");
        assert!(!notes.iter().any(|note| note == HARMLESS), "the machines of absent members are unknown");
    }
}
