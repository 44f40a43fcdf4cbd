//! The bytes of the frames that came after 0.3.0, and what that release gets in their place.

use memring_protocol::entry::{AccessInfo, Body, Entry, Expiry, Item, ItemMarks, UnixMillis};
use memring_protocol::frame::{DecodedFrame, FrameDecoder, HEADER_BYTES};
use memring_protocol::key::{Key, KeyRef, Partition, Token};
use memring_protocol::limits::READ_KEYS_MAX;
use memring_protocol::message::{ItemResult, Mutation, MutationOutcome, ReadMode, RecoveryRequest};
use memring_protocol::ring::{Epoch, NodeName, RingId};
use memring_protocol::version::{Ballot, Slot, Stamp, Version};

use super::*;
use crate::runs::{RunQuery, RunReport, SeenMembers};
use crate::{
    AbsenceTimeouts, AttemptStamp, BATCH_MUTATIONS_MAX, Lineage, LineageQuery, LineageRecord, LinkReport, Mutations,
    Parent, PreVote, ReadRequest, Refounding, Reply, Retry, TermRange, WriteId, WriteRequest, WriteSource,
};

const ID: RequestId = RequestId(1);
const VERSION: Version = Version { ballot: Ballot(8), stamp: Stamp(9) };
const LINEAGE: Lineage = Lineage { write: WriteId(Stamp(7)), parent: Parent::Exactly(Stamp(6)) };
const KIND_OFFSET: usize = 5;

fn key() -> Key {
    Key::copy_from(b"key").unwrap()
}

fn write(retry: Option<Retry>) -> Message {
    let write = WriteRequest {
        id: LINEAGE.write,
        retry,
        stamp: None,
        epoch: Epoch(1),
        key: key(),
        mutations: Mutations::One(Mutation::Touch(Expiry::NEVER)),
        copies: 2,
        takeover: false,
        terms: TermRange { after: Ballot::NONE, last: Ballot(9) },
        timeout_ms: 3000,
        source: WriteSource::Client,
        offered_by: None,
        wants_value: true,
        prefers_leader: false,
    };
    Message::Request(ID, Request::Write(write))
}

fn replicate(value_len: usize) -> Replicate {
    let value = vec![b'x'; value_len].into();
    let item = Item { value, flags: 0, cas: 9, expiry: Expiry::NEVER, marks: ItemMarks::NONE };
    let entry = Entry { version: VERSION, body: Body::Item(item) };
    Replicate { lineage: Some(LINEAGE), ..Replicate::new(Epoch(1), Some(Ballot(8)), key(), Some(entry)) }
}

fn frame_for(peer: Features, message: &Message) -> BytesMut {
    let mut bytes = BytesMut::new();
    assert!(encode(message.clone(), peer, &mut bytes).unwrap().is_none());
    bytes
}

#[test]
fn an_extended_frame_is_its_numbers_and_the_body_that_the_last_release_gets() {
    let (base, version, lineage) = (VERSION, VERSION, Some(LINEAGE));
    let touch =
        Box::new(crate::PartialEntry { epoch: Epoch(1), key: key(), base, version, expiry: Expiry::NEVER, lineage });
    let bounded = Lineage { parent: Parent::AtMost(Stamp(6)), ..LINEAGE };

    for (message, kinds, numbers) in [
        (write(None), [0x42, 0x62], &[7_u64][..]),
        (write(Some(Retry::InDoubt)), [0x42, 0x62], &[7, 1]),
        (write(Some(Retry::Ordered(VERSION))), [0x42, 0x62], &[7, 2, 8, 9]),
        (Message::Request(ID, Request::Replicate(replicate(3))), [0x43, 0x63], &[7, 6, 1]),
        (Message::Request(ID, Request::Partial(touch)), [0x0d, 0x6d], &[7, 6, 1]),
        (Message::Reply(ID, Reply::Ordered(VERSION, bounded)), [0xc2, 0xe2], &[7, 6, 0]),
    ] {
        let [old, mut new] = [Features::V0_3, Features::V0_4].map(|peer| frame_for(peer, &message));
        assert_eq!([old[KIND_OFFSET], new[KIND_OFFSET]], kinds);

        let mut body = vec![numbers.len() as u8];
        body.extend(numbers.iter().flat_map(|number| number.to_le_bytes()));
        body.extend(&old[HEADER_BYTES..]);
        assert_eq!(new[HEADER_BYTES..], body);

        let mut too_many = new.clone();
        too_many[HEADER_BYTES] = u8::MAX;
        assert_eq!(decode(&mut too_many), Err(FrameError::Short));
        assert_eq!(decode(&mut new), Ok(Some(message)));
    }
}

#[test]
fn borrowed_and_partial_entries_keep_their_lineage() {
    let (mut complete, mut partial) = (BytesMut::new(), BytesMut::new());
    let omission = Omission { range: 0..3, base: Some(VERSION), allows_witness: false };
    encode_replicate(ID, &replicate(3), Features::CURRENT, &mut complete).unwrap();
    encode_partial(ID, &replicate(3), &omission, Features::CURRENT, &mut partial).unwrap();
    assert_eq!(partial[KIND_OFFSET], 0x61);

    for frame in [complete, partial] {
        let decoded = decode_borrowed(&frame, |message| match message {
            BorrowedMessage::Replicate(_, replicate) => replicate.lineage,
            BorrowedMessage::Partial(partial) => partial.replicate.lineage,
            other => panic!("{other:?}"),
        });
        assert_eq!(decoded, Ok(Some((frame.len(), Some(LINEAGE)))));
        assert_eq!(frame::upcoming_writes(&frame).next(), Some(Some(frame::UpcomingWrite::Key(b"key"))));
    }
}

fn read(keys: Vec<Key>) -> Message {
    let mode = ReadMode::Value;
    let read = ReadRequest {
        epoch: Epoch(1),
        mode,
        is_access: true,
        logs_delete: false,
        is_last_resort: false,
        keys: keys.into(),
    };
    Message::Request(ID, Request::Read(read))
}

#[test]
fn a_short_request_has_a_flag_and_a_token_after_its_key() {
    let token = key().digest().token().0.to_le_bytes();

    for message in [read(vec![key()]), write(None), Message::Request(ID, Request::Replicate(replicate(3)))] {
        let [old, mut new] = [Features::V0_4, Features::CURRENT].map(|peer| frame_for(peer, &message));
        assert_eq!([&old[6..8], &new[6..8]], [[0, 0], [0, 1]]);

        let key_end = old.windows(4).position(|field| field == b"\x03key").unwrap() + 4;
        assert_eq!(new[HEADER_BYTES..], [&old[HEADER_BYTES..key_end], &token, &old[key_end..]].concat());
        assert_eq!(decode(&mut new), Ok(Some(message)));
    }
}

#[test]
fn the_receiver_takes_the_tokens_as_they_were_sent() {
    let with_token = |number| KeyRef::of_token(b"key", Token(number)).unwrap().to_key();
    let sent = Replicate { key: with_token(3), ..replicate(3) };

    for message in [read(vec![with_token(1), with_token(2)]), Message::Request(ID, Request::Replicate(sent.clone()))] {
        assert_eq!(decode(&mut frame_for(Features::CURRENT, &message)), Ok(Some(message)));
    }

    let mut frames = BytesMut::new();
    let omission = Omission { range: 0..3, base: Some(VERSION), allows_witness: false };
    encode_replicate(ID, &sent, Features::CURRENT, &mut frames).unwrap();
    encode_partial(ID, &sent, &omission, Features::CURRENT, &mut frames).unwrap();
    assert!(frame::peek_writes(&frames).map(|peeked| peeked.unwrap().token).eq([Some(Token(3)); 2]));
}

#[test]
fn a_request_with_tokens_is_always_one_frame() {
    let longest_key = Key::copy_from(&[b'k'; 250]).unwrap();
    let reads = (1000..=READ_KEYS_MAX).map(|count| read(vec![longest_key.clone(); count]));
    let entries = [8 << 10, (8 << 10) + 1].map(|len| Message::Request(ID, Request::Replicate(replicate(len))));

    for message in reads.chain(entries) {
        let mut frame = BytesMut::new();
        if let Some(pieces) = encode(message.clone(), Features::CURRENT, &mut frame).unwrap() {
            frame.extend(pieces.into_frame().unwrap());
        }
        assert!(decode(&mut frame) == Ok(Some(message)));
    }
}

#[test]
fn a_fragmented_message_keeps_its_lineage() {
    let sent = Message::Request(ID, Request::Replicate(replicate(2 << 20)));
    let mut long = encode(sent.clone(), Features::CURRENT, &mut BytesMut::new()).unwrap().unwrap();
    let mut decoder = FrameDecoder::default();

    loop {
        match decoder.decode(&mut BytesMut::from(&long.next_fragment().concat()[..])).unwrap().unwrap() {
            DecodedFrame::Started(id, _) => assert!(decoder.grant(id)),
            DecodedFrame::Message(message) => return assert!(interpret(message, decoder.extension()) == sent),
            _ => {}
        }
    }
}

#[test]
fn custom_frames_keep_their_bytes_and_wait_until_they_are_complete() {
    let query = Message::Request(ID, Request::Lineage(LineageQuery { token: 5, after: Stamp(7) }));
    let reply = Message::Reply(ID, Reply::Lineage(vec![LineageRecord { stamp: Stamp(9), lineage: LINEAGE }]));

    for (message, kind, body) in [(query, 0x30, &[5, 7][..]), (reply, 0xb0, &[1, 9, 7, 0, 6])] {
        let mut frame = frame_for(Features::CURRENT, &message);
        assert_eq!((frame[KIND_OFFSET], &frame[HEADER_BYTES..]), (kind, body));

        for len in 0..frame.len() {
            assert_eq!(decode(&mut BytesMut::from(&frame[..len])), Ok(None));
        }
        assert_eq!(decode(&mut frame), Ok(Some(message)));
        assert!(frame.is_empty());
    }
}

#[test]
fn an_unknown_custom_request_is_refused_and_an_unknown_reply_closes_the_link() {
    for (kind, is_fatal) in [(0x3f, false), (0xbf, true)] {
        let mut frame = BytesMut::new();
        frame::encode_custom(kind, ID, &"later", &mut frame).unwrap();
        assert_eq!(decode(&mut frame).unwrap_err().is_fatal(), is_fatal);
        assert!(frame.is_empty());
    }
}

#[test]
fn reports_on_runs_keep_their_bytes_and_an_older_peer_is_asked_for_its_last_stop() {
    let name = NodeName::new("a").unwrap();
    let query = Message::Request(ID, Request::LastRun(Box::new(RunQuery { name: name.clone(), generation: 7 })));
    let last_seen = [(name, UnixMillis(9))].into();
    let seen = SeenMembers { ring: RingId(3), earlier_rings: vec![RingId(2)], wall_ahead_ms: -1, last_seen };
    let report = RunReport { stopped_at: Some(UnixMillis(8)), seen_before: Some(seen), ..RunReport::default() };
    let reply = Message::Reply(ID, Reply::LastRun(Box::new(report)));

    let last_stop = Message::Request(ID, Request::Recovery(Box::new(RecoveryRequest::LastStop)));
    assert_eq!(frame_for(Features::V0_3, &query), frame_for(Features::V0_3, &last_stop));

    for (message, kind, body) in
        [(query, 0x31, &[1, b'a', 7][..]), (reply, 0xb1, &[0, 1, 8, 1, 3, 1, 2, 1, 1, 1, b'a', 9, 0])]
    {
        let mut frame = frame_for(Features::CURRENT, &message);
        assert_eq!((frame[KIND_OFFSET], &frame[HEADER_BYTES..]), (kind, body));
        assert_eq!(decode(&mut frame), Ok(Some(message)));
    }
}

#[test]
fn the_messages_of_partial_failures_keep_their_bytes() {
    let slot = |number| Slot::new(number).unwrap();
    let report = Box::new(LinkReport { unreachable: vec![slot(2)], is_receiver_slow: true, ..LinkReport::default() });
    let vote = PreVote { partition: Partition::new(5).unwrap(), candidate: slot(1), promised: Ballot(9) };

    for (message, kind, body) in [
        (Message::Request(ID, Request::Links(slot(1), report.clone())), 0x32, &[1, 1, 2, 0, 1, 0][..]),
        (Message::Reply(ID, Reply::Links(report)), 0xb2, &[1, 2, 0, 1, 0]),
        (Message::Request(ID, Request::PreVote(vote)), 0x33, &[5, 1, 9]),
        (Message::Reply(ID, Reply::PreVote(true)), 0xb3, &[1]),
        (read_of(b"k", 1, true), 0x34, &[3, 1, 1, 1, b'k']),
    ] {
        let mut frame = frame_for(Features::CURRENT, &message);
        assert_eq!((frame[KIND_OFFSET], &frame[HEADER_BYTES..]), (kind, body));
        assert_eq!(decode(&mut frame), Ok(Some(message)));
    }
}

#[test]
fn the_messages_of_long_outages_keep_their_bytes() {
    let (lost, partitions) = (vec![Slot::new(2).unwrap()], vec![Partition::new(5).unwrap()]);
    let refounding = Box::new(Refounding { epoch: Epoch(3), lost, partitions });
    let timeouts = AbsenceTimeouts { refound_after_ms: 30, remove_after_ms: Some(60) };

    for (message, kind, body) in [
        (Message::Request(ID, Request::Refound(refounding)), 0x36, &[3, 1, 2, 1, 5][..]),
        (Message::Reply(ID, Reply::Outdated(Stamp(9))), 0xb7, &[9]),
        (Message::Request(ID, Request::Timeouts), 0x38, &[]),
        (Message::Reply(ID, Reply::Timeouts(timeouts)), 0xb8, &[30, 1, 60]),
    ] {
        let mut frame = frame_for(Features::CURRENT, &message);
        assert_eq!((frame[KIND_OFFSET], &frame[HEADER_BYTES..]), (kind, body));
        assert_eq!(decode(&mut frame), Ok(Some(message)));
    }
}

#[test]
fn an_attempts_stamp_precedes_the_write_and_the_last_release_gets_none() {
    let Message::Request(_, Request::Write(plain)) = write(None) else { unreachable!("it is a write") };
    let with = |stamp| Message::Request(ID, Request::Write(WriteRequest { id: WriteId::NONE, stamp, ..plain.clone() }));

    for (is_renewed, code) in [(false, 3_u64), (true, 4)] {
        let message = with(Some(AttemptStamp { stamp: Stamp(9), ballot: Ballot(8), is_renewed }));
        assert_eq!(decode(&mut frame_for(Features::V0_5, &message)), Ok(Some(with(None))));

        let mut frame = frame_for(Features::CURRENT, &message);
        let numbers = [9, code, 8].map(u64::to_le_bytes).concat();
        assert!(frame[HEADER_BYTES..].starts_with(&[&[3][..], &numbers].concat()));
        assert_eq!(decode(&mut frame), Ok(Some(message)));
    }
}

#[test]
fn the_longest_read_of_last_resort_fits_a_frame_and_an_older_peer_gets_a_plain_read() {
    let longest = |is_last_resort| read_of(&[b'k'; 250], READ_KEYS_MAX, is_last_resort);
    assert_eq!(decode(&mut frame_for(Features::CURRENT, &longest(true))), Ok(Some(longest(true))));

    assert_eq!(frame_for(Features::V0_3, &read_of(b"k", 1, true)), frame_for(Features::V0_3, &read_of(b"k", 1, false)));
}

fn read_of(key: &[u8], count: usize, is_last_resort: bool) -> Message {
    let keys = vec![Key::copy_from(key).unwrap(); count];
    let read = ReadRequest {
        epoch: Epoch(3),
        mode: ReadMode::Value,
        is_access: true,
        logs_delete: false,
        is_last_resort,
        keys: keys.into(),
    };
    Message::Request(ID, Request::Read(read))
}

fn batch(mutations: Vec<Mutation>) -> Message {
    let Message::Request(id, Request::Write(write)) = write(Some(Retry::InDoubt)) else { unreachable!() };
    Message::Request(id, Request::Write(WriteRequest { mutations: Mutations::Batch(mutations.into()), ..write }))
}

#[test]
fn a_batch_keeps_its_bytes_and_its_limits() {
    let message = batch(vec![Mutation::Confirm, Mutation::Touch(Expiry::NEVER)]);
    let mut frame = frame_for(Features::CURRENT, &message);
    assert_eq!(frame[KIND_OFFSET], 0x35);
    assert_eq!(frame[HEADER_BYTES..], *b"\x07\x01\x01\x02\0\0\x09\xfb\xb8\x0b\x03key\x0a\x06\x04\0\0\0\0\0\0\0\0");

    let mut unknown_mutation = frame.clone();
    unknown_mutation[frame.len() - 10] = 99;
    assert!(matches!(decode(&mut unknown_mutation), Err(FrameError::Value { .. })));
    assert_eq!(decode(&mut frame), Ok(Some(message)));

    for count in [0, BATCH_MUTATIONS_MAX + 1] {
        let mut frame = frame_for(Features::CURRENT, &batch(vec![Mutation::Confirm; count]));
        assert!(matches!(decode(&mut frame), Err(FrameError::Count { .. })), "{count}");
    }
}

#[test]
fn a_batch_without_values_has_a_kind_of_its_own_and_the_last_release_gets_a_plain_one() {
    let plain = batch(vec![Mutation::Confirm, Mutation::Touch(Expiry::NEVER)]);
    let Message::Request(id, Request::Write(write)) = plain.clone() else { unreachable!() };
    let valueless = Message::Request(id, Request::Write(WriteRequest { wants_value: false, ..write }));

    let mut frame = frame_for(Features::CURRENT, &valueless);
    assert_eq!(frame[KIND_OFFSET], 0x39);
    assert_eq!(frame[HEADER_BYTES..], frame_for(Features::CURRENT, &plain)[HEADER_BYTES..]);
    assert_eq!(frame_for(Features::V0_5, &valueless), frame_for(Features::V0_5, &plain));
    assert_eq!(decode(&mut frame), Ok(Some(valueless)));
}

#[test]
fn the_reply_to_a_batch_carries_a_shared_value_once() {
    let found = |value_len| {
        let item = replicate(value_len).entry.unwrap().into_live_item(UnixMillis(0)).unwrap();
        let access = AccessInfo::default();
        Some(MutationOutcome::Item(ItemResult { item, access, old_expiry: Expiry::NEVER, won: false, created: false }))
    };
    let (first, second) = (found(1000), found(2000));
    let outcomes = vec![first.clone(), None, first, Some(MutationOutcome::Touched), second.clone(), second];

    let message = Message::Reply(ID, Reply::Batch(outcomes));
    let mut frame = frame_for(Features::CURRENT, &message);
    assert_eq!((frame[KIND_OFFSET], frame.len() / 1000), (0xb5, 3));
    assert_eq!(decode(&mut frame), Ok(Some(message)));
}

#[test]
fn a_directly_encoded_message_has_the_bytes_of_a_converted_one() {
    let stored = WriteReply::Done(MutationOutcome::Touched);
    let messages = [
        read_of(b"k", 1, false),
        read_of(&[b'k'; 250], 200, false),
        write(None),
        write(Some(Retry::Ordered(VERSION))),
        Message::Reply(ID, Reply::Write(stored)),
        Message::Reply(ID, Reply::Ordered(VERSION, LINEAGE)),
    ];

    for message in messages {
        for peer in [Features::V0_3, Features::V0_4, Features::CURRENT] {
            let (mut direct, mut converted) = (BytesMut::new(), BytesMut::new());
            assert!(matches!(encode_directly(&message, peer, &mut direct), Some(Ok(None))));
            assert!(matches!(encode_converted(message.clone(), peer, &mut converted), Ok(None)));
            assert_eq!(direct, converted, "{message:?}");
        }
    }
}
