//! What the next run finds in a file: whole, damaged, or another's.

use std::io::ErrorKind;
use std::sync::Arc;

use memring_engine::disk::{DiskWriter, LastSnapshot};
use memring_engine::state::{Settings, Shared};
use memring_protocol::ring::NodeName;
use memring_store::disk::DiskConfig;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{CONFIG, File, Run, key_of};
use crate::single_node::{START, settings};

/// Three values to a segment.
const SMALL: DiskConfig = DiskConfig { segment_bytes: 17 << 10, segments: 5, ..CONFIG };

/// `k0` to `k8` in a [`SMALL`] file, as version 1 of the format has them after a planned stop. `k4` was deleted.
const VERSION_1: &[u8] = include_bytes!("version-1.values");

/// The first of two [`SMALL`] files of release 0.7.0, after a planned stop with the snapshot 7.
const ONE_OF_TWO: &[u8] = include_bytes!("version-1-of-two.values");

fn stopped() -> Arc<File> {
    let mut run = Run::new();
    run.fill("k", 0..1000);
    run.stop()
}

fn small(settings: Settings, bytes: &[u8]) -> Run {
    Run::without_ring(settings, SMALL, File::of(bytes.to_vec(), SMALL))
}

#[test]
fn a_planned_stop_keeps_live_items_and_nothing_else() {
    let mut run = Run::new();
    run.fill("flushed", 0..300);
    run.request("flush_all");
    run.fill("k", 0..1000);
    for line in ["delete k0", "set k1 0 0 1\r\nx", "touch k2 100"] {
        run.request(line);
    }
    assert!(run.has("k3"));
    let before = run.alone.shared.store.get(START, &key_of("k3"));
    let mut run = Run::on(Run::on(run.stop()).stop());
    assert_eq!((run.found.count, run.found.is_trusted, run.found.damaged), (998, true, 0));
    assert!(run.has("k3") && run.alone.shared.store.get(START, &key_of("k3")) == before, "with flags and token");
    assert_eq!((run.hits("flushed", 0..300), run.hits("k", 0..2), run.hits("k", 2..1000)), (0, 0, 998));
    run.wait(101);
    assert!(!run.has("k2"));
}

#[test]
fn a_flush_that_is_to_come_outlasts_the_stop() {
    let mut run = Run::on(stopped());
    run.request("flush_all 60");
    let mut run = Run::on(run.stop());
    assert!(run.has("k1"));
    run.wait(61);
    assert_eq!(run.hits("k", 0..1000), 0);
}

#[test]
fn after_a_crash_a_single_node_is_empty_and_all_space_is_free() {
    let mut run = Run::on(Run::on(stopped()).file);
    assert_eq!((run.found.is_trusted, run.hits("k", 0..1000)), (false, 0));
    run.fill("new", 0..1700);
    let mut run = Run::on(run.stop());
    assert_eq!((run.hits("k", 0..1000), run.hits("new", 0..1700)), (0, 1700));
}

#[test]
fn segments_that_a_stop_had_no_time_for_are_not_trusted() {
    let mut run = Run::on(stopped());
    run.request("delete k0");
    assert!(run.writer.close(run.alone.now, |done, _| done < 10).expect("it is written") > 20);
    let mut run = Run::on(run.file);
    assert!(!run.has("k0") && (250..350).contains(&run.hits("k", 0..1000)));
}

#[test]
fn a_file_that_cannot_be_marked_as_in_use_is_not_trusted() {
    let file = stopped();
    *file.fails.lock() = Some((0, ErrorKind::ReadOnlyFilesystem));
    let mut run = Run::on(file);
    assert!(run.found.stays_closed);
    assert_eq!(run.hits("k", 0..1000), 0);
}

#[test]
fn a_file_that_counts_the_files_of_its_run_opens_whole_only_beside_them() {
    let file = File::of(ONE_OF_TWO.to_vec(), SMALL);
    let shared = Shared::new(settings());
    let tier = shared.store.disk_values().use_disks(&[SMALL]).remove(0);
    let last_use = DiskWriter::new(shared, tier, file).last_use().expect("it is readable");

    assert!(last_use.is_outdated(&[last_use], LastSnapshot::Unknown));
    assert!(!last_use.is_outdated(&[last_use, last_use], LastSnapshot::Unknown));
    assert!(!last_use.is_outdated(&[last_use], LastSnapshot::Saved(7)));
    assert_eq!(small(settings(), ONE_OF_TWO).hits("k", 0..6), 3);
}

#[test]
fn a_file_of_version_1_opens_whole_and_those_of_other_versions_and_nodes_empty() {
    assert_eq!(small(settings(), VERSION_1).hits("k", 0..9), 8);
    let mut later = VERSION_1.to_vec();
    later[14] = 2;
    assert_eq!(small(settings(), &later).hits("k", 0..9), 0);
    let name = NodeName::new("n2").expect("a legal name");
    for other in [Settings { name, ..settings() }, Settings { cluster: "other".to_owned(), ..settings() }] {
        let run = small(other, VERSION_1);
        assert_eq!((run.found.count, run.found.damaged), (0, 3));
    }
}

#[test]
fn a_file_that_is_cut_anywhere_keeps_its_whole_segments() {
    let mut random = StdRng::seed_from_u64(1);
    for _ in 0..1000 {
        let cut = random.random_range(0..VERSION_1.len());
        let mut run = small(settings(), &VERSION_1[..cut]);
        assert_eq!(run.hits("k", 0..9), [0, 3, 5, 8][(cut / SMALL.segment_bytes).min(3)], "cut at {cut}");
    }
}

#[test]
fn a_turned_bit_costs_its_segment_at_most() {
    let mut random = StdRng::seed_from_u64(2);
    for round in 0..1000 {
        let end = random.random_range(1..=4) * SMALL.segment_bytes;
        let at = random.random_range([0..64, end - 200..end, 0..end][round % 3].clone());
        let mut bytes = VERSION_1.to_vec();
        bytes[at] ^= 1 << random.random_range(0..8);
        let mut run = small(settings(), &bytes);
        // With a damaged head it is as after a crash.
        let kept = if at < 512 { run.found.count } else { run.hits("k", 0..9) };
        assert!(kept >= 5 && !run.has("k4"), "{kept} with a bit of byte {at}");
    }
}
