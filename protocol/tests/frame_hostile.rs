//! What strangers send: decoding neither panics nor makes a message that could not have been sent.
//!
//! `MEMRING_CASES=1000000 cargo test --test protocol frame_hostile::` is the long run; the cases are
//! the same in every run. Coverage-guided search is in `tests/fuzz/`.

use bytes::{BufMut, BytesMut};
use memring_protocol::frame::{
    AckBatch, BorrowedMessage, DecodedFrame, FrameDecoder, HEADER_BYTES, PREAMBLE_BYTES_MAX, Preamble, WIRE_VERSION,
    decode, decode_borrowed, decode_preamble, encode, encode_preamble,
};
use memring_protocol::limits::{FRAME_BYTES_MAX, MESSAGE_BYTES_MAX};
use memring_protocol::message::{Message, Request};
use memring_splitmix::SplitMix64;
use proptest::prelude::{Strategy, any};
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;

use crate::messages::{self, encoded, set_length};
use crate::round_trip;
use crate::seeded::Seeded;

/// Hostile frames per run unless MEMRING_CASES says more.
const CASES: u64 = 20_000;

const KINDS: [u8; 21] = [
    0x01, 0x02, 0x03, 0x04, 0x05, 0x06, 0x07, 0x42, 0x43, 0x81, 0x82, 0x83, 0x84, 0x85, 0x86, 0x87, 0x88, 0xc1, 0xc2,
    0xc4, 0xc5,
];

#[test]
fn hostile_frames_never_panic_and_never_become_what_could_not_be_sent() {
    let mut random = Seeded(SplitMix64(0x6d65_6d72_696e_6701));
    let corpus = corpus(512);
    let mut decoded = 0_u64;
    let cases = cases();
    for case in 0..cases {
        let bytes = match case % 4 {
            0 => random_bytes(&mut random),
            1 => random_body(&mut random),
            _ => mutated(&corpus[random.below(corpus.len())], &corpus, &mut random),
        };
        decoded += u64::from(check_hostile(&bytes));
        check_hostile_streams(&bytes);
        check_hostile_borrowed(&bytes);
        check_hostile_preamble(&bytes);
    }
    // A loop whose frames are all refused at the header would prove little.
    assert!(decoded > cases / 100, "only {decoded} of {cases} hostile frames were messages");
}

/// Whether the bytes were a message; and if so, that it is one that could have been sent.
fn check_hostile(bytes: &[u8]) -> bool {
    let mut buffer = BytesMut::from(bytes);
    match decode(&mut buffer) {
        Ok(Some(message)) => {
            let consumed = bytes.len() - buffer.len();
            assert!(consumed >= HEADER_BYTES && bytes.ends_with(&buffer));
            round_trip::check(message, &bytes[..consumed]);
            true
        }
        Ok(None) => {
            assert_eq!(&buffer[..], bytes);
            assert!(bytes.len() < HEADER_BYTES + FRAME_BYTES_MAX);
            false
        }
        Err(error) => {
            assert!(!error.to_string().is_empty());
            false
        }
    }
}

/// A borrowed message must equal the decoded one, and acknowledgements must survive a round trip.
fn check_hostile_borrowed(bytes: &[u8]) {
    match decode_borrowed(bytes) {
        Ok(Some((BorrowedMessage::Replicate(id, view), frame_len))) => {
            let message = Message::Request(id, Request::Replicate(view.to_replicate()));
            assert_eq!(decode(&mut BytesMut::from(&bytes[..frame_len])), Ok(Some(message)));
        }
        Ok(Some((BorrowedMessage::Compare(id, view), frame_len))) => {
            assert_eq!(view.versions().count(), view.len());
            let message = Message::Request(id, Request::Compare(view.to_request()));
            assert_eq!(decode(&mut BytesMut::from(&bytes[..frame_len])), Ok(Some(message)));
        }
        Ok(Some((BorrowedMessage::Acknowledgements(read), frame_len))) => {
            let (mut batch, mut again) = (AckBatch::default(), BytesMut::new());
            for (id, acknowledgement) in read.clone() {
                batch.push(id, acknowledgement, &mut again);
            }
            batch.flush(&mut again);
            assert!(again.len() <= frame_len, "a batch grew");
            let Ok(Some((BorrowedMessage::Acknowledgements(back), _))) = decode_borrowed(&again) else {
                panic!("not a batch")
            };
            assert!(back.eq(read) && frame_len <= bytes.len());
        }
        Ok(None) => {}
        Err(error) => assert!(error.is_fatal()),
    }
}

/// A link takes frame after frame; what is half here costs no more than was sent.
fn check_hostile_streams(bytes: &[u8]) {
    let (mut streams, mut buffer) = (FrameDecoder::default(), BytesMut::from(bytes));
    loop {
        let before = buffer.len();
        match streams.decode(&mut buffer) {
            Ok(Some(DecodedFrame::Started(id, bytes))) => {
                assert!(bytes <= MESSAGE_BYTES_MAX);
                if id.0 % 2 == 0 { assert!(streams.grant(id)) } else { streams.deny(id) }
            }
            Ok(Some(DecodedFrame::Message(message))) => assert!(encode(&message, &mut BytesMut::new()).is_ok()),
            Ok(Some(DecodedFrame::Partial(_) | DecodedFrame::Credit(..) | DecodedFrame::Context(..))) => {}
            Ok(None) => break,
            Err(error) if error.is_fatal() => break,
            Err(_) => {}
        }
        assert!(buffer.len() < before && streams.held_bytes() <= bytes.len());
    }
}

fn check_hostile_preamble(bytes: &[u8]) {
    let mut buffer = BytesMut::from(bytes);
    match decode_preamble(&mut buffer) {
        Ok(Some(preamble)) => {
            let mut again = BytesMut::new();
            encode_preamble(&preamble, &mut again);
            assert_eq!(decode_preamble(&mut again).expect("a preamble"), Some(preamble));
        }
        Ok(None) => assert!(bytes.len() < PREAMBLE_BYTES_MAX),
        Err(_) => {}
    }
}

/// Messages to mutate, and preambles; the same in every run.
fn corpus(count: usize) -> Vec<BytesMut> {
    let mut runner = TestRunner::deterministic();
    let strategy = (messages::message(), any::<bool>()).prop_map(|(message, wants_tokens)| {
        round_trip::with_key_tokens(&message).filter(|_| wants_tokens).unwrap_or_else(|| encoded(&message))
    });
    let preamble = messages::node_name().prop_map(|sender| {
        let mut bytes = BytesMut::new();
        encode_preamble(&Preamble::new("memring", sender, 1), &mut bytes);
        bytes
    });
    let mut corpus = Vec::new();
    while corpus.len() < count {
        // Short frames are mutated thousands of times faster, and have the same fields.
        let bytes = strategy.new_tree(&mut runner).expect("no filter rejects it").current();
        if bytes.len() <= 1024 {
            corpus.push(bytes);
        }
        if corpus.len() % 16 == 0 {
            corpus.push(preamble.new_tree(&mut runner).expect("a name").current());
        }
    }
    corpus
}

fn random_bytes(random: &mut Seeded) -> BytesMut {
    let length = random.below(200);
    (0..length).map(|_| random.next() as u8).collect()
}

/// A true header before a random body, of small numbers for the most part: counts and choices are small.
fn random_body(random: &mut Seeded) -> BytesMut {
    let mut bytes = BytesMut::zeroed(HEADER_BYTES);
    bytes[4] = WIRE_VERSION;
    bytes[5] = KINDS[random.below(KINDS.len())];
    for _ in 0..random.below(120) {
        let byte = random.next() as u8;
        bytes.put_u8(if random.below(3) > 0 { byte % 14 } else { byte });
    }
    set_length(&mut bytes);
    bytes
}

fn mutated(original: &[u8], corpus: &[BytesMut], random: &mut Seeded) -> BytesMut {
    let mut bytes = BytesMut::from(original);
    for _ in 0..=random.below(4) {
        if bytes.is_empty() {
            break;
        }
        let at = random.below(bytes.len());
        match random.below(7) {
            0 => bytes[at] ^= 1 << random.below(8),
            1 => bytes[at] = [0, 1, 0x7f, 0x80, 250, 251, 253, 0xff][random.below(8)],
            2 => bytes[at] = random.next() as u8,
            3 => bytes.truncate(at),
            4 => {
                let from = random.below(bytes.len());
                let piece = bytes.split_off(from);
                bytes.put_slice(&piece[piece.len() / 2..]);
            }
            5 => {
                let other = &corpus[random.below(corpus.len())];
                let from = random.below(other.len());
                bytes.truncate(at);
                bytes.put_slice(&other[from..]);
            }
            _ => bytes.put_bytes(random.next() as u8, random.below(20)),
        }
    }
    // Most must get past the length, or the bodies would not be reached.
    if bytes.len() >= HEADER_BYTES && random.below(4) > 0 {
        set_length(&mut bytes);
    }
    bytes
}

#[expect(clippy::disallowed_methods, reason = "a test's length is chosen from outside; it configures no node")]
fn cases() -> u64 {
    std::env::var("MEMRING_CASES").ok().and_then(|cases| cases.parse().ok()).unwrap_or(CASES)
}
