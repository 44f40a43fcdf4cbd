//! The simulation with scripted accesses. `tests/tests/single_node/estimate.rs` compares it with real stores.

use memring_protocol::key::Token;
use memring_store::policy::Eviction;

use super::*;

const VALUE_BYTES: u32 = 16_000;

/// The cache of [`model`] holds about this many items.
const ITEMS: u64 = 4000;

const WHOLE: NamespaceModel =
    NamespaceModel { cold_replicas: 1, eviction: Eviction::Adaptive, share_min: 0.0, share_max: None };

fn model() -> CacheModel {
    CacheModel { capacity_bytes: 64 << 20, replicas: 1, namespaces: vec![WHOLE] }
}

/// Passes clients' accesses to a simulation. The test decides what the real cache finds.
struct Clients {
    simulation: Simulation,
    now_s: u32,
    namespace: u16,
    value_len: u32,
    ttl_s: Option<u32>,
}

impl Clients {
    fn of(model: CacheModel) -> Self {
        let simulation = Simulation::new(0, model, 512 << 10);
        Self { simulation, now_s: 0, namespace: 0, value_len: VALUE_BYTES, ttl_s: None }
    }

    fn access(&mut self, access: Access, key: u64) {
        // Fibonacci hashing spreads consecutive keys evenly, so the sample has no luck.
        let token = Token(key << 32 | u64::from((key as u32).wrapping_mul(0x9e37_79b9)));
        let value_len = if matches!(access, Access::Hit | Access::Write) { self.value_len } else { 0 };
        let expiry_s = self.ttl_s.map_or(NEVER, |ttl_s| self.now_s + ttl_s);
        let sample = Sample { token, access, namespace: self.namespace, key_len: 20, value_len, expiry_s };
        self.simulation.on_sample(self.now_s, &sample);
    }

    fn each(&mut self, access: Access, keys: std::ops::Range<u64>) {
        keys.for_each(|key| self.access(access, key));
    }

    /// Reads the keys, and stores them if the real cache misses them.
    fn read(&mut self, keys: std::ops::Range<u64>, is_hit: bool) {
        for key in keys {
            self.simulation
                .count_reads(self.namespace.into(), ReadCounts { hits: is_hit.into(), misses: (!is_hit).into() });
            self.access(if is_hit { Access::Hit } else { Access::Miss }, key);
            if !is_hit {
                self.access(Access::Write, key);
            }
        }
    }

    #[track_caller]
    fn assert_curve(&self, expected: [u16; SIZES]) {
        assert_near(self.simulation.curve(), expected);
    }
}

#[track_caller]
fn assert_near(curve: Option<HitCurve>, expected: [u16; SIZES]) {
    let percents = curve.expect("enough samples").map(|rate| rate.hundredths() / 100);
    assert!(percents.iter().zip(expected).all(|(found, expected)| found.abs_diff(expected) <= 3), "{percents:?}");
}

#[test]
fn items_that_no_read_precedes_are_hits_in_the_sizes_that_hold_them() {
    let mut clients = Clients::of(model());
    assert_eq!(clients.simulation.curve(), None);
    clients.each(Access::Write, 0..3 * ITEMS);
    clients.read(0..ITEMS, false);
    clients.assert_curve([0, 0, 0, 0, 100, 100]);
}

#[test]
fn no_size_finds_what_was_deleted_or_flushed() {
    for remove in
        [|clients: &mut Clients| clients.each(Access::Delete, 0..ITEMS), |it: &mut Clients| it.simulation.flush()]
    {
        let mut clients = Clients::of(model());
        clients.each(Access::Write, 0..3 * ITEMS);
        remove(&mut clients);
        clients.read(0..ITEMS, false);
        clients.assert_curve([0; SIZES]);
    }
}

#[test]
fn a_larger_cache_would_not_get_the_writes_that_renew_a_time_to_live() {
    let mut clients = Clients { ttl_s: Some(100), ..Clients::of(model()) };
    for _ in 0..4 {
        clients.read(0..3 * ITEMS, false);
        clients.now_s += 60;
    }
    let [.., four_times, eight_times] = clients.simulation.curve().expect("enough samples");
    assert!([four_times, eight_times].iter().all(|rate| (0.47..0.53).contains(&rate.ratio())), "{four_times:?}");
}

#[test]
fn a_touch_keeps_an_item_alive() {
    let mut clients = Clients { ttl_s: Some(100), ..Clients::of(model()) };
    clients.each(Access::Write, 0..3 * ITEMS);
    clients.ttl_s = None;
    clients.each(Access::Touch, 0..ITEMS / 2);
    clients.now_s += 100;
    clients.read(0..ITEMS, false);
    clients.assert_curve([0, 0, 0, 0, 50, 50]);
}

#[test]
fn the_curve_follows_a_new_workload() {
    let mut clients = Clients::of(model());
    (0..4).for_each(|_| clients.read(0..3 * ITEMS, false));
    clients.read(100_000..100_500, false);
    for _ in 0..40 {
        (0..24).for_each(|_| clients.read(100_000..100_500, true));
        clients.now_s += STEP_S;
        clients.simulation.advance(clients.now_s);
    }
    clients.assert_curve([100; SIZES]);
}

#[test]
fn copies_divide_the_memory_unless_cold_items_drop_them() {
    let after_two_rounds = |cold_replicas| {
        let namespaces = vec![NamespaceModel { cold_replicas, ..WHOLE }];
        let mut clients = Clients::of(CacheModel { replicas: 3, namespaces, ..model() });
        clients.each(Access::Write, 0..ITEMS * 3 / 2);
        clients.simulation.forget_reads();
        clients.read(0..ITEMS * 3 / 5, false);
        clients
    };
    let (all, one) = (after_two_rounds(3), after_two_rounds(1));
    // Four times the memory holds four thirds of `ITEMS` with three copies, so the reads begin among evicted items.
    let curve = all.simulation.curve().expect("enough samples").map(|rate| rate.hundredths() / 100);
    assert!(curve[..4] == [0; 4] && curve[4] < 75 && curve[5] > 97, "{curve:?}");
    one.assert_curve([0, 0, 0, 100, 100, 100]);
    assert!(all.simulation.with_one_cold_replica().is_some());
    assert_eq!(one.simulation.with_one_cold_replica(), None);
}

#[test]
fn a_namespace_keeps_its_share_in_each_size() {
    let mut clients =
        Clients::of(CacheModel { namespaces: vec![WHOLE, NamespaceModel { share_min: 0.8, ..WHOLE }], ..model() });
    clients.namespace = 1;
    clients.each(Access::Write, 0..ITEMS * 3 / 4);
    clients.namespace = 0;
    clients.read(100_000..100_000 + 3 * ITEMS, false);
    clients.namespace = 1;
    clients.read(0..ITEMS * 3 / 4, true);
    let [quarter, _, own, ..] = clients.simulation.curve_of(1).expect("enough samples");
    assert!(quarter.ratio() < 0.3 && own.ratio() == 1.0, "{quarter:?}");
    assert_near(clients.simulation.curve_of(0), [0; SIZES]);
}

#[test]
fn many_keys_lower_the_rate_and_take_no_more_memory() {
    let mut clients = Clients { value_len: 10, ..Clients::of(model()) };
    let bytes = clients.simulation.bytes();
    assert!(bytes <= 512 << 10, "{bytes}");
    clients.each(Access::Write, 0..100_000);
    assert!(clients.simulation.rate().share(0) <= 1.0 / 80.0, "small values afford few samples");
    clients.each(Access::Write, 100_000..1_000_000);
    let lowered = clients.simulation.rate().share(0);
    assert!(lowered < 1.0 / 128.0, "{lowered}");
    assert_eq!(clients.simulation.bytes(), bytes);

    clients.simulation.flush();
    (1..=30).for_each(|step| clients.simulation.advance(step * STEP_S));
    assert!(clients.simulation.rate().share(0) > 1.0 / 81.0, "it rises again when there is room");
}

#[test]
fn a_cache_has_settled_after_it_has_filled_twice_or_after_a_day() {
    let mut clients = Clients::of(model());
    clients.each(Access::Write, 0..ITEMS);
    assert!(!clients.simulation.is_settled(3600) && clients.simulation.is_settled(SETTLED_AFTER_S));
    clients.each(Access::Write, ITEMS..3 * ITEMS);
    assert!(clients.simulation.is_settled(0));
}
