//! A set of 64-bit hashes in fixed memory, which drops old members to make space. It is four-way set associative, so a
//! lookup reads one cache line.

/// Members, the newest first, and then zeros.
#[derive(Clone, Copy, Debug, Default)]
#[repr(align(32))]
struct Bucket([u64; 4]);

#[derive(Debug, Default)]
pub(super) struct DigestSet {
    buckets: Box<[Bucket]>,
}

impl DigestSet {
    pub(super) fn new(limit_bytes: usize) -> Self {
        Self { buckets: vec![Bucket::default(); limit_bytes / size_of::<Bucket>()].into() }
    }

    /// Compares all four members without a branch, so that the cache misses of successive calls overlap.
    #[inline]
    pub(super) fn contains(&self, digest: u64) -> bool {
        let Some(Bucket(members)) = self.buckets.get(self.index_of(digest)) else { return false };
        digest != 0 && members.iter().fold(false, |found, member| found | (*member == digest))
    }

    pub(super) fn insert(&mut self, digest: u64) {
        if let Some(Bucket(members)) = self.buckets.get_mut(self.index_of(digest))
            && !members.contains(&digest)
        {
            *members = [digest, members[0], members[1], members[2]];
        }
    }

    /// Scales the upper half of the digest to the number of buckets, which needs no division.
    #[inline]
    fn index_of(&self, digest: u64) -> usize {
        (((digest >> 32) * self.buckets.len() as u64) >> 32) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_bucket_drops_its_oldest_member_and_holds_no_duplicate() {
        let mut set = DigestSet::new(32);
        let members = |set: &DigestSet| (0..9).filter(|digest| set.contains(*digest)).collect::<Vec<_>>();
        [1, 2, 3, 4, 4, 5].into_iter().for_each(|digest| set.insert(digest));
        assert_eq!(members(&set), [2, 3, 4, 5]);
        assert_eq!(members(&DigestSet::default()), [0; 0]);
    }
}
