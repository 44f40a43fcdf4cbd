//! Fuzzes hint segments. Any file must be scanned safely, and whatever is accepted from it must be something that could
//! have been written.
#![no_main]

use libfuzzer_sys::fuzz_target;
use memring_cluster::hints::{ParsedRecord, SegmentHeader, parse_record, scan, write_record};
use memring_protocol::entry::UnixMillis;
use memring_protocol::ring::{NodeName, RingId};

fuzz_target!(|bytes: &[u8]| {
    check(bytes);
    // Once more after a valid header, so that most inputs reach the records.
    let target = NodeName::new("n1").expect("a legal name");
    let mut segment = SegmentHeader { ring: RingId(1), target, created: UnixMillis(1) }.to_bytes();
    segment.extend_from_slice(bytes);
    check(&segment);
});

fn check(bytes: &[u8]) {
    let Ok(found) = scan(bytes) else { return };
    let mut written = found.header.to_bytes();
    assert_eq!(written.len() as u64, found.records_start);
    let mut rest = &bytes[written.len()..];
    let mut hints = 0;
    while let ParsedRecord::Hint(key, version, length) = parse_record(rest) {
        assert!(found.partitions.contains(key.partition()), "a hint of a partition that was not listed");
        write_record(&key, version, &mut written);
        rest = &rest[length..];
        hints += 1;
    }
    assert_eq!((hints, written.len() as u64), (found.hints, found.records_end));
    assert_eq!(written, bytes[..written.len()], "what was read is not what is written");
    assert_eq!(found.file_bytes, bytes.len() as u64);
    assert_eq!(found.is_corrupt, matches!(parse_record(rest), ParsedRecord::Corrupt));
}
