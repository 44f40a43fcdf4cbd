//! Finds the absent zones whose members `--wait-for-zone` protects from automatic removal.
//!
//! If there are no more zones than replicas, each zone holds a copy of every key. Removing the members of such a zone
//! makes the other zones store its copies. When its nodes return, they join one at a time. The first of them must then
//! hold the zone's copy of every key alone, and has to evict items.

use std::collections::BTreeMap;

use memring_protocol::ring::{NodeName, RingConfig, RingMember};

/// A zone of several members, all of which are absent, and without which there are fewer zones than replicas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AwaitedZone<'a> {
    /// The zone's name.
    pub zone: &'a str,
    /// Its members.
    pub members: Vec<&'a NodeName>,
}

/// The zones whose members must not be removed automatically.
pub fn awaited_zones(config: &RingConfig, is_absent: impl Fn(&NodeName) -> bool) -> Vec<AwaitedZone<'_>> {
    let mut zones: BTreeMap<&str, Vec<&NodeName>> = BTreeMap::new();
    for RingMember { name, share, .. } in config.voters() {
        zones.entry(&share.zone).or_default().push(name);
    }

    // A member without a zone counts as a zone of its own.
    let unnamed = zones.remove("").unwrap_or_default();
    let present_unnamed = unnamed.into_iter().filter(|name| !is_absent(name)).count();

    let (absent, present): (Vec<_>, Vec<_>) =
        zones.into_iter().partition(|(_, members)| members.iter().all(|name| is_absent(name)));
    if present.len() + present_unnamed >= usize::from(config.replicas) {
        return Vec::new();
    }

    let absent = absent.into_iter().map(|(zone, members)| AwaitedZone { zone, members });
    absent.filter(|awaited| awaited.members.len() > 1).collect()
}

#[cfg(test)]
mod tests {
    use memring_protocol::ring::{Epoch, MemberStatus, RingId, Share};
    use memring_protocol::version::Slot;

    use super::*;

    /// Each letter is a member in that zone, and a capital is absent. `x` has no zone.
    fn awaited(replicas: u8, letters: &str) -> String {
        let member = |(number, letter): (u16, char)| RingMember {
            name: NodeName::new(&format!("{letter}{number}")).unwrap(),
            slot: Slot::new(number).unwrap(),
            share: Share { zone: letter.to_ascii_lowercase().to_string().replace('x', ""), weight: 100 },
            standing: MemberStatus::Active,
        };
        let (cluster, members) = (String::new(), (0..).zip(letters.chars()).map(member).collect());
        let config = RingConfig { ring_id: RingId(1), epoch: Epoch(1), cluster, replicas, vnodes: 1, members };

        let zones = awaited_zones(&config, |name| name.as_str().starts_with(char::is_uppercase));
        zones.iter().map(|awaited| awaited.zone).collect()
    }

    #[test]
    fn only_a_whole_zone_of_several_members_that_the_copies_need_is_awaited() {
        for (replicas, letters, expected) in [
            (3, "aabbCC", "c"),
            (3, "aabbcC", ""),
            (3, "aabbC", ""),
            (2, "aabbCC", ""),
            (3, "aabbccDD", ""),
            (3, "aaabbbCCDD", "cd"),
            (3, "aaxxCC", ""),
            (3, "aaaxXCC", "c"),
            (3, "aabbXX", ""),
        ] {
            assert_eq!(awaited(replicas, letters), expected, "{replicas} copies on {letters}");
        }
    }
}
