//! Two commands on one key, in the orders of their messages and with one fault. `sim::races` states the bound.

use memring_tests::sim::races::{Race, SearchBound, search_races};

#[test]
fn a_set_of_a_new_key_and_the_release_of_a_lock_take_effect_once() {
    let names = ["new,full,set@second,incr@leader", "existing,free,add@third,delete@second"];
    search_races(&names.map(|name| Race::named(name).expect("a race")), SearchBound::FEW_RACES);
}

#[test]
#[ignore = "takes minutes: make test-all"]
fn every_small_race_is_linearizable() {
    search_races(&Race::all(), SearchBound::ALL_RACES);
}
