//! A map from partitions to values. It is an array, because recovery looks up thousands of partitions per request.

use memring_protocol::key::{PARTITIONS, Partition};

/// It takes no memory while it is empty.
#[derive(Debug)]
pub(super) struct PartitionMap<T> {
    values: Vec<Option<Box<T>>>,
    len: usize,
}

impl<T> Default for PartitionMap<T> {
    fn default() -> Self {
        Self { values: Vec::new(), len: 0 }
    }
}

impl<T> PartitionMap<T> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn get(&self, partition: Partition) -> Option<&T> {
        self.values.get(partition.index())?.as_deref()
    }

    pub(super) fn get_mut(&mut self, partition: Partition) -> Option<&mut T> {
        self.values.get_mut(partition.index())?.as_deref_mut()
    }

    pub(super) fn insert(&mut self, partition: Partition, value: T) {
        self.values.resize_with(usize::from(PARTITIONS), || None);
        let replaced = self.values[partition.index()].replace(Box::new(value));
        if replaced.is_none() {
            self.len += 1;
        }
    }

    pub(super) fn remove(&mut self, partition: Partition) {
        let removed = self.values.get_mut(partition.index()).and_then(Option::take);
        if removed.is_some() {
            self.len -= 1;
        }
        self.free_if_empty();
    }

    /// In the order of the partitions.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Partition, &T)> {
        Partition::all().zip(&self.values).filter_map(|(partition, value)| Some((partition, value.as_deref()?)))
    }

    fn free_if_empty(&mut self) {
        if self.len == 0 {
            self.values = Vec::new();
        }
    }
}
