//! Tracks, for each partition, the [`Stamp`] up to which each other replica has seen all of this one's writes.
//!
//! Below the lowest such stamp no replica can have missed a delete, so the store may drop its tombstones there.

use memring_protocol::key::{PARTITIONS, Partition};
use memring_protocol::version::{Slot, Stamp};
use smallvec::SmallVec;

/// For each partition that has other replicas, the stamp up to which each of them agrees with this node.
#[derive(Debug, Default)]
pub struct Agreements {
    /// By partition. Empty until there is another replica.
    partitions: Vec<SmallVec<[Agreement; 2]>>,
}

#[derive(Debug)]
struct Agreement {
    replica: Slot,
    upto: Stamp,
}

impl Agreements {
    /// Sets the other replicas of a partition; none if this node is not a replica. Returns the stamp up to which all of
    /// them agree. A new replica agrees on nothing yet.
    pub fn set_replicas(&mut self, partition: Partition, others: impl Iterator<Item = Slot>) -> Stamp {
        let before = self.partitions.get_mut(partition.index()).map(std::mem::take).unwrap_or_default();
        let known = |slot: Slot| before.iter().find(|old| old.replica == slot).map_or(Stamp::ZERO, |old| old.upto);
        let others: SmallVec<_> = others.map(|replica| Agreement { replica, upto: known(replica) }).collect();

        let all = minimum(&others);
        if !others.is_empty() {
            self.partitions.resize_with(PARTITIONS.into(), SmallVec::new);
            self.partitions[partition.index()] = others;
        }
        all
    }

    /// The stamp up to which one replica agrees.
    pub fn agreed(&self, partition: Partition, other: Slot) -> Stamp {
        let mut others = self.partitions.get(partition.index()).into_iter().flatten();
        others.find(|agreement| agreement.replica == other).map_or(Stamp::ZERO, |agreement| agreement.upto)
    }

    /// Sets the stamp up to which one replica agrees, which may be lower than before. Returns the stamp up to which all
    /// agree, or `None` if `other` is not a replica of the partition.
    pub fn set_agreed(&mut self, partition: Partition, other: Slot, upto: Stamp) -> Option<Stamp> {
        let others = self.partitions.get_mut(partition.index())?;
        let agreement = others.iter_mut().find(|agreement| agreement.replica == other)?;
        agreement.upto = upto;
        Some(minimum(others))
    }
}

fn minimum(others: &[Agreement]) -> Stamp {
    others.iter().map(|agreement| agreement.upto).min().unwrap_or(Stamp::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_all_agree_upon_is_what_the_last_of_them_does() {
        let (mut agreements, partition) = (Agreements::default(), Partition::new(7).unwrap());
        let [one, two, three] = [1, 2, 3].map(|slot| Slot::new(slot).unwrap());
        assert_eq!(agreements.set_replicas(partition, [].into_iter()), Stamp::MAX, "there is nobody else");
        assert_eq!(agreements.set_agreed(partition, one, Stamp(5)), None);
        assert_eq!(agreements.set_replicas(partition, [one, two].into_iter()), Stamp::ZERO);
        assert_eq!(agreements.set_agreed(partition, one, Stamp(5)), Some(Stamp::ZERO));
        assert_eq!(agreements.set_agreed(partition, two, Stamp(3)), Some(Stamp(3)));
        assert_eq!(agreements.set_agreed(partition, three, Stamp(9)), None);
        assert_eq!(agreements.set_replicas(partition, [one, three].into_iter()), Stamp::ZERO, "the third is new");
        assert_eq!(agreements.set_replicas(partition, [one].into_iter()), Stamp(5));
        assert_eq!(agreements.set_agreed(partition, one, Stamp(2)), Some(Stamp(2)), "its copy was made anew");
    }
}
