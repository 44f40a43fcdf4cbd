//! What the loss of some members would cost, in the namespace that suffers most.

use std::collections::BTreeSet;

use memring_protocol::key::{PARTITIONS, Partition};
use memring_protocol::level::{Level, majority};
use memring_protocol::version::Slot;

use super::Ring;
use crate::doctor::remedy::join_names;
use crate::doctor::report::ReportedPolicy;

/// The counts are partitions, and the worst come first.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Loss {
    without_copy: usize,
    below_level: usize,
    ends_majority: bool,
    pub(super) with_several_copies: usize,
    without_keeper: usize,
}

/// The strictest demand of any namespace.
struct Demand {
    copies: usize,
    /// Words that name those namespaces; empty if the keys without a namespace demand as much.
    scope: String,
}

impl Loss {
    /// Computes the cost of losing `lost` while `down` are missing already.
    pub(super) fn of(ring: &Ring<'_>, lost: &BTreeSet<Slot>, down: &BTreeSet<Slot>) -> Self {
        let voters = ring.config.voters().count();
        let mut loss = Self { ends_majority: voters - lost.union(down).count() < majority(voters), ..Self::default() };

        let (needed, keepers) = (copies_needed(ring).copies, keepers(ring).copies);
        for replicas in Partition::all().map(|partition| ring.placement.replicas_of(partition)) {
            let running = || replicas.iter().filter(|slot| !down.contains(slot));
            let gone = running().filter(|slot| lost.contains(slot)).count();
            if gone == 0 {
                continue;
            }

            let left = running().count() - gone;
            loss.with_several_copies += usize::from(gone > 1);
            loss.below_level += usize::from(left < needed);
            loss.without_copy += usize::from(left == 0);
            loss.without_keeper += usize::from(left > 0 && running().take(keepers).all(|slot| lost.contains(slot)));
        }
        loss
    }

    /// Losing rarely read items is the chosen price of `--cold-replicas`.
    pub(super) fn is_avoidable(self) -> bool {
        Self { without_keeper: 0, ..self } != Self::default()
    }

    pub(super) fn consequences(&self, ring: &Ring<'_>) -> String {
        let clause = |verb: &str, partitions: usize, scope: &str| {
            (partitions > 0).then(|| format!("{verb} {}{scope}", share_of_keys(partitions)))
        };

        let clauses = [
            clause("take several copies of", self.with_several_copies, ""),
            clause("fail requests for", self.below_level, &copies_needed(ring).scope),
            clause("lose", self.without_copy, ""),
            clause("lose the rarely read items among", self.without_keeper, &keepers(ring).scope),
            self.ends_majority.then(|| "leave the ring without a majority".to_owned()),
        ];
        join_names(&clauses.into_iter().flatten().collect::<Vec<_>>())
    }
}

pub(super) fn share_of_keys(partitions: usize) -> String {
    format!("{} % of the keys", (partitions * 100).div_ceil(PARTITIONS.into()))
}

/// The copies that both a get and a set need. Above consistency level one, a write needs at least a majority.
fn copies_needed(ring: &Ring<'_>) -> Demand {
    let replicas = ring.placement.replicas();
    let needed = |level: &str| level.parse().unwrap_or(Level::Quorum).needed(replicas);

    let by_policy = |policy: &ReportedPolicy| match needed(&policy.write) {
        1 => needed(&policy.read),
        count => count.max(majority(replicas)).max(needed(&policy.read)),
    };
    strictest(ring, by_policy, usize::max)
}

/// The replicas that keep a cold item.
fn keepers(ring: &Ring<'_>) -> Demand {
    let replicas = ring.placement.replicas();
    strictest(ring, |policy| policy.cold_replicas.map_or(replicas, usize::from), usize::min)
}

fn strictest(
    ring: &Ring<'_>,
    copies_of: impl Fn(&ReportedPolicy) -> usize,
    stricter: fn(usize, usize) -> usize,
) -> Demand {
    let report = ring.report;
    let level = |name: &str| report.settings.get(name).cloned().unwrap_or_default();
    let by_default = copies_of(&ReportedPolicy {
        prefix: String::new(),
        read: level("read_level"),
        write: level("write_level"),
        cold_replicas: report.setting("cold_replicas").try_into().ok().filter(|count| *count > 0),
    });

    let namespaces = || report.status.setup.iter().flat_map(|setup| &setup.namespaces);
    let copies = namespaces().map(&copies_of).fold(by_default, stricter);
    if copies == by_default {
        return Demand { copies, scope: String::new() };
    }

    let demanding = namespaces().filter(|policy| copies_of(policy) == copies);
    let prefixes: Vec<String> = demanding.map(|policy| format!("\"{}\"", policy.prefix)).collect();
    Demand { copies, scope: format!(" in {}", join_names(&prefixes)) }
}
