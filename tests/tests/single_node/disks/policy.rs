//! What a disk takes, keeps and gives up.

use std::io::ErrorKind;

use memring_engine::state::{Namespace, Settings};
use memring_store::{Eviction, MemoryShare};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{CONFIG, File, Run, VALUE_BYTES};
use crate::single_node::settings;

#[test]
fn an_evicted_value_is_written_once_however_often_it_comes_back() {
    let mut run = Run::new();
    run.fill("k", 0..1500);
    for _ in 0..3 {
        assert_eq!(run.hits("k", 0..1500), 1500);
    }
    assert!((1300..=1500).contains(&run.stats().admitted), "{:?}", run.stats());
    (0..1500).for_each(|number| drop(run.request(&format!("delete k{number}"))));
    assert_eq!((run.stats().items, run.stats().live_bytes), (0, 0));
}

#[test]
fn small_values_and_those_that_end_soon_stay_out() {
    let mut run = Run::new();
    for number in 0..2000 {
        run.request(&format!("set small{number} 0 0 511\r\n{}", "x".repeat(511)));
        run.request(&format!("set brief{number} 0 9 512\r\n{}", "x".repeat(512)));
    }
    assert!(run.alone.shared.store.stats().evictions > 0 && run.stats().admitted == 0);
}

#[test]
fn a_disk_that_is_only_written_holds_the_newest() {
    let mut run = Run::new();
    run.fill("k", 0..6000);
    assert_eq!((run.hits("k", 0..3900), run.hits("k", 4500..6000)), (0, 1500));
}

#[test]
fn values_that_nobody_reads_push_out_none_that_are_read_until_these_are_idle() {
    let mut run = Run::new();
    for number in 0..2500 {
        run.set(&format!("read{number}"));
        assert!(run.has(&format!("read{number}")));
    }
    run.fill("scan", 0..4000);
    assert!(run.stats().declined > 3800, "{:?}", run.stats());
    assert_eq!(run.hits("read", 1000..2500), 1500);
    run.wait(601);
    run.fill("later", 0..1000);
    assert_eq!(run.hits("later", 0..1000), 1000);
}

#[test]
fn a_segment_that_is_mostly_dead_is_freed_without_a_loss() {
    // Under LRU the two kinds of value would not share segments, and nothing would have to move.
    let settings = Settings { eviction: Some(Eviction::Adaptive), ..settings() };
    let mut run = Run::with(settings, CONFIG, File::of(Vec::new(), CONFIG));
    for round in 0..20 {
        for number in 0..40 {
            run.set(&format!("stays{}", round * 40 + number));
            run.fill("changes", number * 10..number * 10 + 10);
        }
    }
    assert_eq!(run.hits("stays", 0..800), 800, "{:?}", run.stats());
    assert!(run.stats().cleaned_segments > 100 && run.stats().moved > 400, "{:?}", run.stats());
}

#[test]
fn cleaning_writes_a_quarter_more_at_most_though_all_is_wanted() {
    let (mut run, mut random) = (Run::new(), StdRng::seed_from_u64(1));
    for _ in 0..20_000 {
        let key = format!("k{}", random.random_range(0..2500));
        if !run.has(&key) {
            run.set(&key);
        }
    }
    let stats = run.stats();
    assert!(stats.moved > 500 && stats.written_bytes * 10 <= stats.admitted_bytes * 13, "{stats:?}");
}

#[test]
fn shares_of_the_memory_are_shares_of_the_disk() {
    let kept = |shares: [MemoryShare; 2]| {
        let namespaces = ["a", "b"].map(|prefix| Namespace { prefix: prefix.into(), ..Namespace::default() }).into();
        let mut run = Run::with(Settings { namespaces, ..settings() }, CONFIG, File::of(Vec::new(), CONFIG));
        run.alone.shared.store.set_shares(&shares);
        run.fill("a", 0..1200);
        run.fill("b", 0..5000);
        (run.hits("a", 0..1200), run.hits("b", 0..5000))
    };
    assert_eq!(kept([MemoryShare::NONE; 2]).0, 0);
    assert!(matches!(kept([MemoryShare { min: 700 << 10, ..MemoryShare::NONE }, MemoryShare::NONE]), (1200, 500..)));
    assert!(matches!(kept([MemoryShare::NONE, MemoryShare { min: 0, max: 128 << 10 }]), (1200, 150..300)));
}

#[test]
fn bytes_on_disk_are_reported_by_namespace() {
    for (prefixes, parts) in [(&["a", "b"][..], &[0, 0, 1][..]), (&[], &[1])] {
        let namespace = |prefix: &&str| Namespace { prefix: (*prefix).into(), ..Namespace::default() };
        let settings = Settings { namespaces: prefixes.iter().map(namespace).collect(), ..settings() };
        let mut run = Run::with(settings, CONFIG, File::of(Vec::new(), CONFIG));
        // The second time leaves dead values there.
        (0..2).for_each(|_| run.fill("b", 0..500));
        let (stats, all) = (run.alone.shared.namespace_reports((0, 0)), run.stats().live_bytes);
        assert!((200..500).contains(&(all as usize / VALUE_BYTES)), "{all}");
        let reported: Vec<_> = stats.iter().map(|namespace| namespace.held.disk_bytes).collect();
        assert_eq!(reported, parts.iter().map(|part| part * all).collect::<Vec<_>>());
    }
}

#[test]
fn a_disk_that_stands_still_is_owed_no_more_than_its_limit() {
    let mut run = Run::new();
    (0..1000).for_each(|number| run.set_unwritten(&format!("k{number}")));
    let stats = run.stats();
    assert!(stats.refused > 500 && stats.waiting_bytes as usize <= CONFIG.waiting_bytes_max + VALUE_BYTES, "{stats:?}");
    assert!(run.has("k0") && run.stats().reads == 0, "what waits is read from memory");
}

#[test]
fn a_disk_that_takes_no_writes_is_still_read_and_written_again_later() {
    let mut run = Run::new();
    run.fill("before", 0..1000);
    *run.file.fails.lock() = Some((0, ErrorKind::ReadOnlyFilesystem));
    run.fill("during", 0..3000);
    run.wait(2);
    assert_eq!((run.hits("before", 0..800), run.stats().failing, run.stats().waiting), (800, 1, 0));
    *run.file.fails.lock() = None;
    run.wait(2);
    run.fill("after", 0..500);
    assert_eq!((run.hits("after", 0..500), run.stats().failing), (500, 0));
}

#[test]
fn a_full_file_system_shrinks_the_disk_to_the_available_space() {
    let mut run = Run::new();
    *run.file.fails.lock() = Some((CONFIG.file_bytes() / 2, ErrorKind::StorageFull));
    run.fill("first", 0..1500);
    run.wait(2);
    run.fill("k", 0..3000);
    assert_eq!((run.hits("k", 2300..3000), run.stats().failed_writes), (700, 1));
}

#[test]
fn a_file_system_counts_as_full_and_not_as_slow_until_the_file_grows() {
    let mut run = Run::new();
    *run.file.fails.lock() = Some((CONFIG.start_of(1) / 2, ErrorKind::StorageFull));
    run.fill("first", 0..1500);
    run.wait(2);
    run.fill("second", 0..1500);
    assert_eq!((run.stats().full, run.stats().failing, run.stats().refused), (1, 0, 0));
    *run.file.fails.lock() = None;
    run.wait(61);
    run.fill("third", 0..1500);
    assert_eq!(run.stats().full, 0);
}
