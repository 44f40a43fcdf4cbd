//! Fuzzes a tiny store with arbitrary sequences of calls. It must answer like a plain map that is notified of
//! evictions, and its counters must add up.
//!
//! The checks are those of the store's own tests. A failing sequence is printed.
#![no_main]

use std::cell::RefCell;
use std::panic;

use libfuzzer_sys::fuzz_target;

#[path = "../../../server/store/tests/store_world/mod.rs"]
mod store_world;

use store_world::World;
use store_world::op::Scenario;

thread_local! {
    /// The calls so far.
    static SCENARIO: RefCell<Scenario> = RefCell::default();
}

/// What is done once, before libFuzzer takes the time of an input.
fn prepare() {
    // Prints the scenario before libFuzzer's own hook ends the process.
    let hook = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        SCENARIO.with_borrow(|scenario| eprintln!("{scenario:?}"));
        hook(panic);
    }));
    // The first world that holds anything searches for its keys, which takes seconds under the sanitizer.
    World::new(u8::MAX);
}

fuzz_target!(init: prepare(), |bytes: &[u8]| {
    let Scenario { setting, ops } = Scenario::decode(bytes);
    SCENARIO.set(Scenario { setting, ops: Vec::new() });
    let mut world = World::new(setting);
    for op in ops {
        SCENARIO.with_borrow_mut(|scenario| scenario.ops.push(op.clone()));
        world.step(&op);
    }
    world.check_all();
});
