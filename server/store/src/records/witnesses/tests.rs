//! Tests of the table of witness records: against a plain map, and for its size.

use std::collections::BTreeMap;

use memring_protocol::entry::{Expiry, ItemMarks};
use memring_protocol::key::Token;
use memring_protocol::popularity::Popularity;
use memring_protocol::version::{Ballot, Slot, Stamp, Version};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{Witness, WitnessState, WitnessTable};

const NOW_MS: u64 = 1_800_000_000_000;
const DAY_MS: u64 = 86_400_000;

/// A record that one of three leaders has written within `period_ms`, for a day.
fn usual(random: &mut StdRng, period_ms: u64) -> Witness {
    let slot = Slot::new(random.random_range(0..3)).expect("a slot");
    let written_ms = NOW_MS + random.random_range(0..period_ms);
    let stamp = (0..random.random_range(0..30)).fold(Stamp::at(written_ms, slot), |stamp, _| stamp.next(slot));
    let ballot = Ballot::new(NOW_MS + random.random_range(0..2000), slot);
    let popularity = Popularity { frequency: random.random_range(0..4), is_promoted: random.random() };

    Witness {
        expiry: Expiry::at_millis(written_ms + DAY_MS - random.random_range(0..4)),
        state: WitnessState { value_len: 1 << random.random_range(6..10), popularity },
        ..Witness::expired(Token(random.random()), Version { ballot, stamp })
    }
}

fn extreme(random: &mut StdRng) -> Witness {
    let mut number =
        || [0, 1, u64::MAX, random.random::<u64>() >> random.random_range(0..64)][random.random_range(0..4)];
    let base = Witness::expired(Token(number()), Version { ballot: Ballot(number()), stamp: Stamp(number()) });

    Witness {
        flags: number() as u32,
        cas: number(),
        expiry: [Expiry::NEVER, base.expiry, Expiry::at_millis(number())][number() as usize % 3],
        marks: ItemMarks::STALE,
        namespace: number() as usize,
        state: WitnessState { value_len: 1 << (number() % 31), ..base.state },
        ..base
    }
}

#[test]
fn the_table_holds_what_a_map_holds_while_it_grows_and_empties() {
    let mut random = StdRng::seed_from_u64(1);
    let mut table = WitnessTable::default();
    let mut model = BTreeMap::new();

    for step in 0..40_000 {
        let mut witness = if step % 200 == 0 { extreme(&mut random) } else { usual(&mut random, DAY_MS) };
        let stored = model.range(witness.token..).next().map_or(witness.token, |(token, _)| *token);
        if random.random_bool(if step < 20_000 { 0.2 } else { 0.7 }) {
            assert_eq!(table.remove(stored), model.remove(&stored));
        } else {
            witness.token = if random.random_bool(0.2) { stored } else { witness.token };
            table.put(witness);
            model.insert(witness.token, witness);
        }

        assert_eq!(table.len(), model.len());
        assert_eq!(table.get(witness.token), model.get(&witness.token).copied());
        let first = stored.partition().first_token();
        let expected = model.range(first..).take_while(|(token, _)| token.partition() == first.partition());
        assert!(table.rest_of_partition(first).eq(expected.map(|(_, witness)| *witness)));
    }

    for (token, witness) in model {
        assert_eq!(table.remove(token), Some(witness));
    }
    assert_eq!((table.len(), table.bytes()), (0, 0));
}

#[test]
fn a_record_takes_under_twenty_bytes_also_if_its_neighbours_are_a_day_older() {
    for (period_ms, bytes_max) in [(60_000, 17), (DAY_MS, 19)] {
        let mut random = StdRng::seed_from_u64(2);
        let mut table = WitnessTable::default();
        for _ in 0..100_000 {
            table.put(usual(&mut random, period_ms));
        }
        assert!(table.bytes() <= bytes_max * table.len(), "{} bytes", table.bytes());
    }
}
