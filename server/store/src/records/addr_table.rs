//! One hash table of the index, which holds nothing but addresses.
//!
//! An address takes four bytes until one of the table's does not fit. That happens only in a shard of more than 4 GiB,
//! as after the memory limit was raised.

use hashbrown::HashTable;

use super::segments::Addr;

pub(super) enum AddrTable {
    Narrow(HashTable<u32>),
    /// The box keeps both variants at the size of the first.
    Wide(Box<HashTable<Addr>>),
}

impl Default for AddrTable {
    fn default() -> Self {
        Self::Narrow(HashTable::new())
    }
}

impl AddrTable {
    /// Creates the smallest table that holds these addresses.
    pub(super) fn of(addrs: &[Addr], hash_of: impl Fn(Addr) -> u64) -> Self {
        let mut table = Self::Narrow(HashTable::with_capacity(addrs.len()));
        for &addr in addrs {
            table.insert(hash_of(addr), addr, &hash_of);
        }
        table
    }

    #[inline(always)]
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Narrow(table) => table.len(),
            Self::Wide(table) => table.len(),
        }
    }

    #[inline(always)]
    pub(super) fn capacity(&self) -> usize {
        match self {
            Self::Narrow(table) => table.capacity(),
            Self::Wide(table) => table.capacity(),
        }
    }

    #[inline(always)]
    pub(super) fn allocation_size(&self) -> usize {
        match self {
            Self::Narrow(table) => table.allocation_size(),
            Self::Wide(table) => table.allocation_size() + size_of::<HashTable<Addr>>(),
        }
    }

    pub(super) fn append_to(&self, addrs: &mut Vec<Addr>) {
        match self {
            Self::Narrow(table) => addrs.extend(table.iter().copied().map(Addr::from)),
            Self::Wide(table) => addrs.extend(table.iter()),
        }
    }

    #[inline(always)]
    pub(super) fn find(&self, hash: u64, is_wanted: impl Fn(Addr) -> bool) -> Option<Addr> {
        match self {
            Self::Narrow(table) => table.find(hash, |&addr| is_wanted(addr.into())).copied().map(Addr::from),
            Self::Wide(table) => find_wide(table, hash, is_wanted),
        }
    }

    #[inline(always)]
    pub(super) fn insert(&mut self, hash: u64, addr: Addr, hash_of: impl Fn(Addr) -> u64) {
        if let Self::Narrow(table) = self
            && let Ok(narrow) = u32::try_from(addr)
        {
            table.insert_unique(hash, narrow, |&addr| hash_of(addr.into()));
        } else {
            self.insert_wide(hash, addr, hash_of);
        }
    }

    /// Replaces an address in place. Returns false, and changes nothing, if the new one does not fit.
    #[inline(always)]
    pub(super) fn try_replace(&mut self, hash: u64, from: Addr, to: Addr) -> bool {
        match self {
            Self::Narrow(table) => {
                let Ok(to) = u32::try_from(to) else { return false };
                *table.find_mut(hash, |&addr| addr == from as u32).expect(INDEXED) = to;
            }
            Self::Wide(table) => *table.find_mut(hash, |&addr| addr == from).expect(INDEXED) = to,
        }
        true
    }

    #[inline(always)]
    pub(super) fn remove(&mut self, hash: u64, addr: Addr) {
        match self {
            Self::Narrow(table) => {
                table.find_entry(hash, |&entry| entry == addr as u32).expect(INDEXED).remove();
            }
            Self::Wide(table) => {
                table.find_entry(hash, |&entry| entry == addr).expect(INDEXED).remove();
            }
        }
    }

    pub(super) fn shrink_to_fit(&mut self, hash_of: impl Fn(Addr) -> u64) {
        match self {
            Self::Narrow(table) => table.shrink_to_fit(|&addr| hash_of(addr.into())),
            Self::Wide(table) if table.is_empty() => *self = Self::default(),
            Self::Wide(table) => table.shrink_to_fit(|&addr| hash_of(addr)),
        }
    }

    #[cold]
    fn insert_wide(&mut self, hash: u64, addr: Addr, hash_of: impl Fn(Addr) -> u64) {
        let mut wide = match std::mem::take(self) {
            Self::Wide(wide) => wide,
            Self::Narrow(narrow) => {
                let mut wide = HashTable::with_capacity(narrow.len() + 1);
                for addr in narrow.into_iter().map(Addr::from) {
                    wide.insert_unique(hash_of(addr), addr, |&addr| hash_of(addr));
                }
                Box::new(wide)
            }
        };

        wide.insert_unique(hash, addr, |&addr| hash_of(addr));
        *self = Self::Wide(wide);
    }
}

const INDEXED: &str = "every live record is in the index";

#[cold]
#[inline(never)]
fn find_wide(table: &HashTable<Addr>, hash: u64, is_wanted: impl Fn(Addr) -> bool) -> Option<Addr> {
    table.find(hash, |&addr| is_wanted(addr)).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Addresses that differ only above 32 bits collide.
    fn hash_of(addr: Addr) -> u64 {
        u64::from(addr as u32).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }

    #[test]
    fn a_table_widens_for_an_address_above_four_gibibytes_and_keeps_the_others() {
        assert_eq!(size_of::<AddrTable>(), size_of::<HashTable<u32>>());
        let mut table = AddrTable::of(&Vec::from_iter(0..100), hash_of);
        let far = (1 << 40) + 7;
        assert!(!table.try_replace(hash_of(7), 7, far));

        table.insert(hash_of(far), far, hash_of);
        assert!(table.try_replace(hash_of(8), 8, far + 1));
        assert_eq!(table.find(hash_of(8), |addr| addr == 8), None);

        for wanted in (0..8).chain(9..100).chain([far, far + 1]) {
            assert_eq!(table.find(hash_of(wanted), |addr| addr == wanted), Some(wanted));
            table.remove(hash_of(wanted), wanted);
        }
        table.shrink_to_fit(hash_of);
        assert_eq!(table.allocation_size(), 0);
    }
}
