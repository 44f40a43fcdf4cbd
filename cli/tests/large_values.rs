//! A node whose values are some megabytes each: it fills its memory, stays within it, and needs few mappings.
//!
//! `LARGE_MB="1024 2048"` says how much memory the nodes have, one after the other.

use std::ops::Range;
use std::process::Command;

use crate::real::{Node, capture, memring};

const MB: usize = 1 << 20;

const VALUE_BYTES: Range<usize> = 1_000_000..5_000_000;

/// How many times the memory is written.
const TURNOVERS: usize = 5;

/// What the program and its idle buffers may take beside the items.
const PROGRAM_BYTES: usize = 15 * MB;

/// Mappings for each GB, or part of one.
const MAPPINGS_A_GB: usize = 200;

/// Resident bytes of a process, and its mappings.
fn memory(node: &Node) -> (usize, usize) {
    let maps = std::fs::read_to_string(format!("/proc/{}/maps", node.pid())).expect("Linux");
    (node.resident_bytes().expect("it runs") as usize, maps.lines().count())
}

#[test]
#[ignore = "needs an optimised binary, whose code takes less memory: make test-all PARTS=slow-tests"]
#[expect(clippy::disallowed_methods, reason = "the binary and its memory are chosen from outside")]
fn values_of_megabytes_fill_the_memory_and_stay_within_it() {
    let binary = std::env::var("MEMRING_BIN").expect("MEMRING_BIN names an optimised binary");
    let sizes = std::env::var("LARGE_MB").unwrap_or_else(|_| "256".to_owned());
    for megabytes in sizes.split_whitespace().map(|size| size.parse::<usize>().expect("megabytes")) {
        let mut serve = Command::new(&binary);
        serve.env_clear().args(["serve", "--port", "0", "--peer-port", "0", "--admin-port", "0"]);
        let node = Node::run(serve.args(["--replicas", "1", "-I", "5m", "-m", &megabytes.to_string()]));
        let (mut client, limit) = (node.client(), megabytes * MB);
        let value = vec![b'v'; VALUE_BYTES.end];
        let (mut seed, mut written, mut at_first_eviction) = (1_u64, 0, None);
        let (mut resident_most, mut mappings_most, mut held_least) = (0, 0, usize::MAX);
        for key in 0.. {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let bytes = VALUE_BYTES.start + (seed >> 33) as usize % VALUE_BYTES.len();
            client.send(format!("set key-{key} 0 0 {bytes}\r\n")).send(&value[..bytes]).send("\r\n");
            assert_eq!(client.line(), "STORED", "{written} bytes written to {megabytes} MB");
            let stats = client.stats("stats");
            let [evictions, held] = ["evictions", "bytes"].map(|name| stats.number(name).expect("a number") as usize);
            if evictions > 0 {
                at_first_eviction.get_or_insert(written);
                held_least = held_least.min(held);
            }
            let (resident, mappings) = memory(&node);
            (resident_most, mappings_most) = (resident_most.max(resident), mappings_most.max(mappings));
            written += bytes;
            if written > TURNOVERS * limit {
                break;
            }
        }
        let first = at_first_eviction.expect("it was full");
        println!(
            "large: -m {megabytes}: first eviction at {} %, then at least {} % held; at most {} MB resident, {mappings_most} mappings",
            first * 100 / limit,
            held_least * 100 / limit,
            resident_most / MB
        );
        assert!(first >= limit / 10 * 9 && held_least >= limit / 10 * 9);
        let under_way = VALUE_BYTES.end;
        assert!(resident_most <= limit / 100 * 105 + PROGRAM_BYTES + under_way);
        assert!(mappings_most <= MAPPINGS_A_GB * megabytes.div_ceil(1024));
    }
}

#[test]
fn the_allocator_has_the_options_that_come_with_the_program() {
    let (_, _, output) = capture(memring(&["--version"]).env("_RJEM_MALLOC_CONF", "stats_print:true"));
    for option in ["opt.oversize_threshold: 16384", "opt.tcache_max: 14336", "opt.thp: \"never\""] {
        assert!(output.contains(option), "{option}: {output}");
    }
}
