//! Two hashes of a key's [`Token`](memring_protocol::key::Token): a keyed one for hash tables, and one that is the same
//! on every node, for the digests by which replicas compare their copies.

use memring_protocol::version::Version;

/// The low and high half of a 128-bit product, folded (the multiply of wyhash, Wang Yi 2019).
fn fold(a: u64, b: u64) -> u64 {
    let product = u128::from(a) * u128::from(b);
    (product as u64) ^ (product >> 64) as u64
}

/// Returns the hash of a token for the tables of one store. Tokens are public, and their low 50 bits are free within a
/// partition, so without the secret seed a client could choose keys that collide.
pub(crate) fn table_hash(token: u64, seed: u64) -> u64 {
    let once = fold(token ^ seed, 0x9e37_79b9_7f4a_7c15);
    fold(once ^ seed.rotate_left(32), 0xe703_7ed1_a0b4_28db)
}

/// Returns an entry's contribution to its partition's digest, which is the XOR of all of them. Nodes compare digests,
/// so changing this changes the peer protocol.
pub fn entry_digest(token: u64, version: Version) -> u64 {
    let key = fold(token ^ 0xa076_1d64_78bd_642f, 0xe703_7ed1_a0b4_28db);
    let term = fold(key ^ version.ballot.0, 0x8ebc_6af0_9c88_c6e3);
    fold(term ^ version.stamp.0, 0x5899_65cc_7537_4cc3).wrapping_add(key)
}

#[cfg(test)]
mod tests {
    use memring_protocol::version::{Ballot, Stamp, Version};

    use super::*;

    #[test]
    fn the_share_of_an_entry_is_the_same_on_every_node() {
        let version = |ballot, stamp| Version { ballot: Ballot(ballot), stamp: Stamp(stamp) };
        let share = entry_digest(1, version(2, 3));
        assert_eq!(share, GOLDEN, "{share:#x}: nodes of two builds would never agree");
        for other in [entry_digest(2, version(2, 3)), entry_digest(1, version(3, 3)), entry_digest(1, version(2, 4))] {
            assert_ne!(share, other);
        }
    }

    /// Pinned: see [`entry_digest`].
    const GOLDEN: u64 = 0xd758_69dc_2e8a_dcdf;

    #[test]
    fn the_seed_changes_where_keys_lie() {
        let low = |seed| (0..64u64).map(|token| table_hash(token, seed) & 0xff).collect::<Vec<_>>();
        assert_ne!(low(1), low(2));
    }
}
