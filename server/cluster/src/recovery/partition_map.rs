//! A map from partitions to values. It is a sparse set, because recovery looks up thousands of partitions per request.

use memring_protocol::key::{PARTITIONS, Partition};

/// It takes no memory while it is empty.
#[derive(Debug)]
pub(super) struct PartitionMap<T> {
    /// For each partition, its position in `entries`.
    positions: Vec<Option<u16>>,
    /// In no order. A starting node has megabytes of them. The allocator returns one large allocation to the system at
    /// once, but would keep many small ones for seconds, while the store fills.
    entries: Vec<Entry<T>>,
}

#[derive(Debug)]
struct Entry<T> {
    partition: Partition,
    value: T,
}

impl<T> Default for PartitionMap<T> {
    fn default() -> Self {
        Self { positions: Vec::new(), entries: Vec::new() }
    }
}

impl<T> PartitionMap<T> {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn get(&self, partition: Partition) -> Option<&T> {
        self.position(partition).map(|position| &self.entries[position].value)
    }

    pub(super) fn get_mut(&mut self, partition: Partition) -> Option<&mut T> {
        self.position(partition).map(|position| &mut self.entries[position].value)
    }

    pub(super) fn insert(&mut self, partition: Partition, value: T) {
        if let Some(present) = self.get_mut(partition) {
            *present = value;
            return;
        }

        let position = u16::try_from(self.entries.len()).expect("each partition has at most one entry");
        self.positions.resize(usize::from(PARTITIONS), None);
        self.positions[partition.index()] = Some(position);
        self.entries.push(Entry { partition, value });
    }

    pub(super) fn remove(&mut self, partition: Partition) {
        let Some(position) = self.positions.get_mut(partition.index()).and_then(Option::take) else { return };

        self.entries.swap_remove(usize::from(position));
        if let Some(moved) = self.entries.get(usize::from(position)) {
            self.positions[moved.partition.index()] = Some(position);
        }

        self.free_unused_memory();
    }

    /// In the order of the partitions.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Partition, &T)> {
        let entries = self.positions.iter().flatten().map(|position| &self.entries[usize::from(*position)]);
        entries.map(|entry| (entry.partition, &entry.value))
    }

    fn position(&self, partition: Partition) -> Option<usize> {
        self.positions.get(partition.index())?.map(usize::from)
    }

    /// A few partitions can wait for a source for hours, so the memory of the others is not kept until the end.
    fn free_unused_memory(&mut self) {
        if self.entries.is_empty() {
            *self = Self::default();
        } else if self.entries.len() < self.entries.capacity() / 4 {
            self.entries.shrink_to(2 * self.entries.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remaining_partitions_keep_their_values_and_their_order() {
        let mut map = PartitionMap::default();
        for value_of in [|_| 0, Partition::index] {
            Partition::all().for_each(|partition| map.insert(partition, value_of(partition)));
        }

        let (kept, removed): (Vec<_>, Vec<_>) = Partition::all().partition(|partition| partition.index() % 100 == 7);
        removed.iter().chain(&removed).for_each(|partition| map.remove(*partition));

        let expected: Vec<_> = kept.iter().map(|partition| (*partition, partition.index())).collect();
        assert_eq!(map.iter().map(|(partition, value)| (partition, *value)).collect::<Vec<_>>(), expected);
        assert!(kept.iter().all(|partition| map.get(*partition) == Some(&partition.index())));
        assert!(removed.iter().all(|partition| map.get(*partition).is_none()));
        assert!(map.entries.capacity() <= 4 * map.len());

        kept.iter().for_each(|partition| map.remove(*partition));
        assert_eq!((map.entries.capacity(), map.positions.capacity()), (0, 0));
    }
}
