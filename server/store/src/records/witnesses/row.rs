//! One witness record, and its split into numbers that differ little between the records of a block.

use memring_protocol::entry::{BodyRef, EntryRef, Expiry, ItemMarks, ItemRef, ValueRef};
use memring_protocol::key::Token;
use memring_protocol::popularity::Popularity;
use memring_protocol::version::{Ballot, SLOTS_MAX, Stamp, Version};

pub(super) const COLUMNS: usize = 13;

pub(super) type Row = [u64; COLUMNS];

/// The time of the writes keeps rising. With a spare bit, a block is packed anew about twice per turnover of its rows.
pub(super) const SPARE_BITS: [u8; COLUMNS] = [0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];

/// A ballot and a stamp both end with a slot, and a stamp has a counter between that and its milliseconds.
const SLOTS: u64 = SLOTS_MAX as u64;
const COUNTS: u64 = 1 << 12;

/// The time to live of an item that never expires. Real ones lie above it, or below if they are negative.
const NEVER: u64 = 1 << 63;

/// All of an item but its key and its value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Witness {
    pub(crate) token: Token,
    pub(crate) version: Version,
    pub(crate) flags: u32,
    pub(crate) cas: u64,
    pub(crate) expiry: Expiry,
    pub(crate) marks: ItemMarks,
    pub(crate) namespace: usize,
    pub(crate) state: WitnessState,
}

/// What a witness record knows beyond its entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct WitnessState {
    /// The table rounds it up to a power of two.
    pub value_len: usize,
    /// How much the item is read.
    pub popularity: Popularity,
}

impl Witness {
    pub(crate) fn new(
        token: Token,
        version: Version,
        item: ItemRef<'_>,
        namespace: usize,
        state: WitnessState,
    ) -> Self {
        let ItemRef { flags, cas, expiry, marks, .. } = item;
        Self { token, version, flags, cas, expiry, marks, namespace, state }
    }

    /// Returns a record that has expired with its write, and so acts like a tombstone.
    pub(crate) fn expired(token: Token, version: Version) -> Self {
        let expiry = Expiry::at_millis(version.stamp.unix_ms());
        let state = WitnessState::default();
        Self { token, version, flags: 0, cas: version.stamp.0, expiry, marks: ItemMarks::NONE, namespace: 0, state }
    }

    pub(crate) fn entry_with<'a>(&self, value: ValueRef<'a>) -> EntryRef<'a> {
        let Self { version, flags, cas, expiry, marks, .. } = *self;
        EntryRef { version, body: BodyRef::Item(ItemRef { value, flags, cas, expiry, marks }) }
    }

    pub(super) fn to_row(self) -> Row {
        let Version { ballot, stamp } = self.version;
        let Popularity { frequency, is_promoted } = self.state.popularity;
        let ttl = |at_ms| NEVER + at_ms - stamp.unix_ms() + u64::from(at_ms >= stamp.unix_ms());

        [
            self.token.0,
            stamp.0 / SLOTS / COUNTS,
            stamp.0 / SLOTS % COUNTS,
            stamp.0 % SLOTS,
            ballot.0 / SLOTS,
            // The leader has made most stamps, and most cas tokens are the stamp.
            (ballot.0 ^ stamp.0) % SLOTS,
            stamp.0.wrapping_sub(self.cas),
            self.expiry.unix_millis().map_or(NEVER, ttl),
            self.flags.into(),
            self.marks.bits().into(),
            self.namespace as u64,
            self.state.value_len.next_power_of_two().ilog2().into(),
            u64::from(frequency) << 1 | u64::from(is_promoted),
        ]
    }

    pub(super) fn from_row(row: Row) -> Self {
        let [token, millis, count, slot, round, leader, cas, ttl, flags, marks, namespace, size, popularity] = row;
        let stamp = Stamp((millis * COUNTS + count) * SLOTS + slot);
        let ballot = Ballot(round * SLOTS + (leader ^ slot));
        let popularity = Popularity { frequency: (popularity >> 1) as u8, is_promoted: popularity & 1 == 1 };
        let expiry = match ttl {
            NEVER => Expiry::NEVER,
            _ => Expiry::at_millis(stamp.unix_ms() + ttl - NEVER - u64::from(ttl > NEVER)),
        };

        Self {
            token: Token(token),
            version: Version { ballot, stamp },
            flags: flags as u32,
            cas: stamp.0.wrapping_sub(cas),
            expiry,
            marks: ItemMarks::from_bits(marks as u8).expect("they were encoded from marks"),
            namespace: namespace as usize,
            state: WitnessState { value_len: 1 << size, popularity },
        }
    }
}
