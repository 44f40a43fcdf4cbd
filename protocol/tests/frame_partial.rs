//! The frame of an entry without all of its value.

use bytes::BytesMut;
use memring_protocol::entry::{BodyRef, EntryRef, Expiry, ItemMarks, ItemRef, ValueRef};
use memring_protocol::frame::{
    HEADER_BYTES, PartialReplicate, UpcomingWrite, decode_partial, encode_partial, upcoming_writes,
};
use memring_protocol::key::KeyRef;
use memring_protocol::message::{ReplicateRef, RequestId};
use memring_protocol::partial::{Omission, PartialValue};
use memring_protocol::ring::Epoch;
use memring_protocol::version::{Ballot, Stamp, Version};

const BASE: Option<Version> = Some(Version { ballot: Ballot(2), stamp: Stamp(3) });

fn request(value: &[u8]) -> ReplicateRef<'_> {
    let expiry = Expiry::at_millis(1_800_000_000_001);
    let item = ItemRef { value: ValueRef::Borrowed(value), flags: 5, cas: 6, expiry, marks: ItemMarks::STALE };
    let entry = EntryRef { version: Version { ballot: Ballot(2), stamp: Stamp(4) }, body: BodyRef::Item(item) };

    let key = KeyRef::new(b"key").expect("a legal key");
    ReplicateRef { epoch: Epoch(1), fence: Some(Ballot(2)), key, entry: Some(entry), resend: None }
}

fn frame() -> BytesMut {
    let omission = Omission { range: 1..8, base: BASE, allows_witness: true };
    let mut wire = BytesMut::new();
    encode_partial(RequestId(7), request(b"<omitted>>"), &omission, &mut wire);
    wire
}

#[test]
fn a_partial_entry_has_these_bytes_and_is_decoded_once_it_is_complete() {
    let wire = frame();
    assert_eq!(wire[4..8], [1, 0x60, 0, 0]);
    assert!(
        wire[HEADER_BYTES..]
            .starts_with(b"\x01\x01\x02\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\x01\0\0\0<\x07\0\0\0\x02\0\0\0>>")
    );

    let value = PartialValue { prefix: b"<", omitted_len: 7, suffix: b">>", base: BASE, allows_witness: true };
    let expected = PartialReplicate { id: RequestId(7), replicate: request(b""), value };
    assert_eq!(decode_partial(&wire), Ok(Some((expected, wire.len()))));

    assert!((0..wire.len()).all(|len| decode_partial(&wire[..len]) == Ok(None)));
    assert!(upcoming_writes(&wire).eq([Some(UpcomingWrite::Key(b"key"))]));
}

#[test]
fn a_truncated_body_or_an_impossible_length_closes_the_link() {
    for body_len in 0..frame().len() - HEADER_BYTES {
        let mut wire = frame();
        wire[0] = body_len as u8;
        assert!(decode_partial(&wire).is_err_and(|error| error.is_fatal()), "{body_len}");
    }

    let mut wire = frame();
    let omitted_len_at = wire.iter().position(|byte| *byte == b'<').expect("the prefix") + 1;
    wire[omitted_len_at..][..4].fill(0xff);
    assert!(decode_partial(&wire).is_err_and(|error| error.is_fatal()));
}
