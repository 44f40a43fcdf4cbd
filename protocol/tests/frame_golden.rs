//! The bytes of one message of each kind, written down: the wire must not change unnoticed, since nodes of two releases
//! talk to each other during every upgrade. A changed line here needs a new wire version or a new kind.
//!
//! Must not compute what it expects.

use bytes::{Bytes, BytesMut};
use memring_protocol::entry::{AccessInfo, Body, Entry, Expiry, Item, ItemMarks, UnixMillis};
use memring_protocol::estimate::{
    Access, Estimate, EstimateMessage, HitRate, ReadCounts, Sample, SampleBatch, SampleRate,
};
use memring_protocol::flush::{FlushState, PacedFlush};
use memring_protocol::frame::{
    AckBatch, ExpiryFormat, Preamble, SendCredit, decode, decode_preamble, encode, encode_or_fragment, encode_preamble,
    encode_unfragmented, put_credit,
};
use memring_protocol::key::{Key, KeyRef, Partition, Token};
use memring_protocol::key_report::{KeyCopy, KeyEvent, KeyEventKind, KeyReport, UntrackedLoss};
use memring_protocol::limits::UNFRAGMENTED_BYTES_MAX;
use memring_protocol::message::{
    Acknowledgement, AntiEntropyQuery, AntiEntropyReply, AntiEntropyRequest, AntiEntropyResult, ArithmeticMutation,
    ArithmeticResult, ArithmeticStep, CompareRequest, ControlReply, ControlRequest, CopyDifference, CopyDigest,
    FetchRange, FetchReply, FetchRequest, FetchedPartition, GetMutation, HandedValue, Invalidate, ItemResult,
    KeyVersions, Message, Mutation, MutationOutcome, NewValue, NodeStatus, PartitionState, PrefixReply, PrefixRequest,
    PromiseReply, ReadMode, ReadRequest, ReadResult, RefetchRequest, Refusal, RemoveMutation, Replicate, Reply,
    Request, RequestId, Resend, StoreMode, StoreMutation, TouchRequest, VersionList, Watermark, WriteReply,
    WriteRequest,
};
use memring_protocol::popularity::Popularity;
use memring_protocol::prefix_flush::PrefixTable;
use memring_protocol::ring::{Epoch, NodeName, RingId};
use memring_protocol::ring_message::RingMessage;
use memring_protocol::version::{Ballot, EvictionMark, Slot, Stamp, Version};
use memring_protocol::witness::WitnessedValue;

const ID: RequestId = RequestId(0x0807_0605_0403_0201);

#[test]
fn requests_have_these_bytes() {
    let read =
        |want, noticed, keys| Request::Read(ReadRequest { epoch: Epoch(9), mode: want, is_access: noticed, keys });
    check_request(
        read(ReadMode::Digest, true, vec![key("a"), key("bc")]),
        "1100000001010000 0900000000000000020102000161026263",
    );
    check_request(
        read(ReadMode::Lookup(Ballot(7)), false, vec![key("a")]),
        "1600000001010000 09000000000000000307000000000000000001000161",
    );
    let mut holdings = KeyVersions::with_key_buffer(Bytes::from_static(b"abc"), 2);
    assert!(
        holdings.push(1, ((&key("bc")).into(), Some(entry().version))) && holdings.push(0, ((&key("a")).into(), None))
    );
    check_request(
        Request::Compare(CompareRequest { epoch: Epoch(9), is_access: true, versions: holdings }),
        "3200000001080000 09000000000000000102000262639eafc59a0305255b01000100000000000003020000000\
         000000161fca7a5fa37e4f78600",
    );
    let replicate =
        |fence, entry| Request::Replicate(Replicate { epoch: Epoch(9), fence, key: key("key"), entry, resend: None });
    check_request(
        replicate(Some(Ballot(7)), Some(entry())),
        "4100000001030000 0900000000000000010700000000000000036b65790100010000000000000302000000000000021\
         1000000220000000000000000000000050500000076616c7565",
    );
    check_request(replicate(None, None), "0e00000001030000 090000000000000000036b657900");
    let wants = vec![FetchRange { partition: partition(), digest: 5, cursor: 300 }];
    check_request(
        Request::Fetch(FetchRequest { epoch: Epoch(9), ranges: wants }),
        "0900000001040000 0901fb341205fb2c01",
    );
    check_request(
        Request::Control(ControlRequest::Ping(status())),
        "1f00000001050000 00026e31fb221109fbe803fd000000000100000001060107fbe803010508fa",
    );
    let proposals = vec![(partition(), Ballot(70_000))];
    check_request(
        Request::Control(ControlRequest::Prepare { epoch: Epoch(9), proposals }),
        "0b00000001050000 010901fb3412fc70110100",
    );
    check_request(Request::Control(ControlRequest::FlushProbe), "0100000001050000 02");
    check_request(Request::Control(ControlRequest::FlushCommit(flush())), "0b00000001050000 03060107fbe803010508fa");
}

#[test]
fn writes_have_these_bytes() {
    check_write(
        Mutation::Store(StoreMutation::set(new_value())),
        "3a00000001020000 0900000000000000020103000000000000000500000000000000f4010000036b657901010000000\
         01100000001000060010500000076616c7565",
    );
    check_write(
        Mutation::Store(StoreMutation::plain(StoreMode::Add, new_value())),
        "3a00000001020000 0900000000000000020103000000000000000500000000000000f4010000036b657901020000000\
         01100000001000060010500000076616c7565",
    );
    check_write(
        Mutation::Store(StoreMutation::plain(StoreMode::Replace, new_value())),
        "3a00000001020000 0900000000000000020103000000000000000500000000000000f4010000036b657901030000000\
         01100000001000060010500000076616c7565",
    );
    let full = StoreMutation {
        mode: StoreMode::Append,
        new: new_value(),
        compare: Some(0x22),
        accept_older: true,
        token: Some(0x33),
        create: true,
    };
    check_write(
        Mutation::Store(full),
        "4a00000001020000 0900000000000000020103000000000000000500000000000000f4010000036b657901040122000\
         0000000000001013300000000000000011100000001000060010500000076616c7565",
    );
    check_write(
        Mutation::Store(StoreMutation::plain(StoreMode::Prepend, new_value())),
        "3a00000001020000 0900000000000000020103000000000000000500000000000000f4010000036b657901050000000\
         01100000001000060010500000076616c7565",
    );
    check_write(
        Mutation::Arithmetic(ArithmeticMutation::plain(ArithmeticStep::Up(3))),
        "3000000001020000 0900000000000000020103000000000000000500000000000000f4010000036b657902010300000\
         00000000000000000",
    );
    let full = ArithmeticMutation {
        step: ArithmeticStep::Down(3),
        compare: Some(0x22),
        token: Some(0x33),
        expiry: Some(Expiry::at(0x6000_0001)),
        create: Some((4, Expiry::NEVER)),
    };
    check_write(
        Mutation::Arithmetic(full),
        "5000000001020000 0900000000000000020103000000000000000500000000000000f4010000036b657902020300000\
         000000000012200000000000000013300000000000000010100006001040000000000000000000000",
    );
}

#[test]
fn reads_that_change_and_removals_have_these_bytes() {
    check_write(
        Mutation::MetaGet(GetMutation::default()),
        "2900000001020000 0900000000000000020103000000000000000500000000000000f4010000036b657903000000000\
         000",
    );
    let full = GetMutation {
        expiry: Some(Expiry::NEVER),
        recache: Some(Expiry::at(0x6000_0001)),
        recache_after_touch: true,
        create: Some(Expiry::PAST),
        token: Some(0x33),
        is_peek: true,
    };
    check_write(
        Mutation::MetaGet(full),
        "3d00000001020000 0900000000000000020103000000000000000500000000000000f4010000036b657903010000000\
         0010100006001010100000001330000000000000001",
    );
    check_write(
        Mutation::Touch(Expiry::NEVER),
        "2700000001020000 0900000000000000020103000000000000000500000000000000f4010000036b65790400000000",
    );
    check_write(
        Mutation::Remove(RemoveMutation::default()),
        "2500000001020000 0900000000000000020103000000000000000500000000000000f4010000036b6579050000",
    );
    let instead =
        Invalidate { stale: true, empty: Some(0x11), expiry: Some(Expiry::at(0x6000_0001)), token: Some(0x33) };
    check_write(
        Mutation::Remove(RemoveMutation { compare: Some(0x22), invalidate: Some(instead) }),
        "4100000001020000 0900000000000000020103000000000000000500000000000000f4010000036b657905012200000\
         000000000010101110000000101000060013300000000000000",
    );
    check_write(
        Mutation::Confirm,
        "2300000001020000 0900000000000000020103000000000000000500000000000000f4010000036b657906",
    );
}

#[test]
fn replies_have_these_bytes() {
    check_reply(
        Reply::Read(vec![
            ReadResult::Absent,
            ReadResult::Digest(version()),
            ReadResult::Found(entry(), seen()),
            ReadResult::Found(Entry { version: version(), body: Body::Tombstone }, AccessInfo::default()),
            ReadResult::Refused(Refusal::Epoch(Epoch(9))),
            ReadResult::Later,
        ]),
        "6700000001810000 0600010200010000000000000302000000000000030001000000000000030200000000000002110\
         00000220000000000000000000000050500000076616c756501070000000300010000000000000302000000000000010\
         0000000000402090000000000000005",
    );
    let done = |outcome| Reply::Write(WriteReply::Done(outcome));
    check_reply(
        done(MutationOutcome::Stored { token: 0x33, bytes: 5 }),
        "0e00000001820000 0101330000000000000005000000",
    );
    for (outcome, number) in [
        (MutationOutcome::NotStored, 0x02),
        (MutationOutcome::Exists, 0x03),
        (MutationOutcome::NotFound, 0x04),
        (MutationOutcome::Deleted, 0x05),
        (MutationOutcome::Touched, 0x06),
        (MutationOutcome::Miss, 0x09),
        (MutationOutcome::NonNumeric, 0x0a),
        (MutationOutcome::TooLarge, 0x0b),
        (MutationOutcome::OutOfMemory, 0x0c),
    ] {
        check_reply(done(outcome), &format!("0200000001820000 01{number:02x}"));
    }
    let expiry = Expiry::at(0x6000_0001);
    check_reply(
        done(MutationOutcome::Number(ArithmeticResult { number: 12, token: 0x33, old_expiry: Expiry::NEVER, expiry })),
        "1a00000001820000 01070c0000000000000033000000000000000000000001000060",
    );
    check_reply(
        done(MutationOutcome::Item(ItemResult {
            item: item(),
            access: seen(),
            old_expiry: Expiry::NEVER,
            won: true,
            created: false,
        })),
        "2700000001820000 010811000000220000000000000000000000050500000076616c75650107000000000000000100",
    );
    check_reply(Reply::Write(WriteReply::Redirect(Slot::new(1023).expect("legal"))), "0300000001820000 02ff03");
    let ordered = WriteReply::Ordered(Version { ballot: Ballot(7), stamp: Stamp(9) });
    check_reply(Reply::Write(ordered), "1100000001820000 0607000000000000000900000000000000");
    check_reply(Reply::Write(WriteReply::Deposed(Slot::new(1023).expect("legal"))), "0300000001820000 05ff03");
    check_reply(Reply::Write(WriteReply::Refused(Refusal::Recovering)), "0200000001820000 0301");
    check_reply(Reply::Write(WriteReply::InDoubt { acknowledged: 1, needed: 2 }), "0300000001820000 040102");
    check_reply(Reply::Replicate(Acknowledgement::Held { synced: true }), "0200000001830000 0101");
    check_reply(Reply::Replicate(Acknowledgement::Fenced(Ballot(7))), "0900000001830000 020700000000000000");
    check_reply(Reply::Replicate(Acknowledgement::Refused(Refusal::NotReplica)), "0200000001830000 0303");
    check_reply(Reply::Compare(true), "0100000001890000 01");
    check_reply(Reply::Differences(vec![0, 255]), "06000000018b0000 02000000ff00");
    let state = PartitionState { promised: Ballot(7), digest: 5, dropped: Stamp(9), eviction_mark: EvictionMark::NONE };
    let fetched = |state, cursor| FetchedPartition { partition: partition(), state, cursor };
    let partitions = vec![fetched(Ok(state), Some(300)), fetched(Err(Refusal::Busy), None)];
    check_reply(
        Reply::Fetch(FetchReply {
            witnesses: Vec::new(),
            partitions,
            entries: vec![(key("key"), entry())],
            flush: flush(),
            popular: Vec::new(),
            prefixes: None,
            delta: None,
        }),
        "4f00000001840000 02fb34120007050901fb2c01fb3412010300060107fbe803010508fa01000000036b657900010000000000000\
         3020000000000000211000000220000000000000000000000050500000076616c7565",
    );
    check_reply(
        Reply::Control(ControlReply::Pong(status())),
        "1f00000001850000 00026e31fb221109fbe803fd000000000100000001060107fbe803010508fa",
    );
    check_reply(
        Reply::Control(ControlReply::Promises(vec![
            PromiseReply::Promised { synced: true, digest: 5, stamp: Stamp(6) },
            PromiseReply::Rejected(Ballot(7)),
            PromiseReply::Refused(Refusal::Recovering),
        ])),
        "0a00000001850000 01030001050601070200",
    );
    check_reply(Reply::Control(ControlReply::FlushStamp(Stamp(6))), "0200000001850000 0206");
    check_reply(Reply::Control(ControlReply::Done), "0100000001850000 03");
    check_reply(Reply::Control(ControlReply::Working), "0100000001850000 06");
}

#[test]
fn anti_entropy_messages_have_these_bytes() {
    let sender = Slot::new(3).expect("legal");
    let request_for =
        |what| Request::AntiEntropy(AntiEntropyRequest { epoch: Epoch(9), sender, latest: Stamp(6), query: what });
    let list = VersionList {
        partition: partition(),
        buckets: 1,
        first: 2,
        last: 3,
        agreed: Stamp(4),
        evicted: Stamp(8),
        upto: Stamp(5),
        all: true,
        entries: vec![(7, version())],
    };
    let agreed = Watermark { partition: partition(), upto: Stamp(5) };
    check_request(request_for(AntiEntropyQuery::Digests(vec![agreed])), "09000000010a0000 0903060001fb341205");
    check_request(request_for(AntiEntropyQuery::Buckets(vec![partition()])), "08000000010a0000 0903060101fb3412");
    check_request(
        request_for(AntiEntropyQuery::Lists(vec![list])),
        "17000000010a0000 0903060201fb3412010203040805010107fb0001fb0302",
    );
    check_request(request_for(AntiEntropyQuery::Start(vec![partition()])), "08000000010a0000 0903060301fb3412");
    let say = |found| Reply::AntiEntropy(AntiEntropyReply { latest: Stamp(6), result: found });
    let digests = vec![Ok(CopyDigest { digest: 5, copy_id: 7 }), Err(Refusal::Busy)];
    check_reply(say(AntiEntropyResult::Digests(digests)), "08000000018a0000 0600020005070103");
    check_reply(
        say(AntiEntropyResult::Buckets(vec![Ok(vec![1, 2]), Err(Refusal::Recovering)])),
        "09000000018a0000 060102000201020100",
    );
    let difference = CopyDifference { missing: vec![1], to_send: 2, too_recent: 3, deferred: 4, is_complete: true };
    check_reply(
        say(AntiEntropyResult::Lists(vec![Ok(difference), Err(Refusal::NotReplica)])),
        "0c000000018a0000 060202000101020304010102",
    );
    check_reply(say(AntiEntropyResult::Accepted), "02000000018a0000 0603");
}

#[test]
fn acknowledgements_in_one_frame_have_these_bytes() {
    let (mut batch, mut bytes) = (AckBatch::default(), BytesMut::new());
    for (behind, said) in [
        (0, Acknowledgement::Held { synced: true }),
        (3, Acknowledgement::Held { synced: true }),
        (4, Acknowledgement::Fenced(Ballot(7))),
        ((254 << 20) + 2, Acknowledgement::Held { synced: true }),
        (513 << 20, Acknowledgement::Held { synced: true }),
    ] {
        batch.push(RequestId(ID.0 + behind), said, &mut bytes);
    }
    batch.flush(&mut bytes);
    let (fenced, held) = ("ff0502030405060708020700000000000000", "ff01021324050607080101");
    assert_eq!(hex(&bytes), format!("2300000001880000 0102030405060708 00000003{fenced}fefe{held}").replace(' ', ""));
}

#[test]
fn fragments_and_credits_have_these_bytes() {
    let value = Bytes::from(vec![b'v'; UNFRAGMENTED_BYTES_MAX + 1]);
    let item = Item { value, flags: 0x11, cas: 0x22, expiry: Expiry::NEVER, marks: ItemMarks::NONE };
    let entry = Entry { version: version(), body: Body::Item(item) };
    let replicate = Replicate {
        epoch: Epoch(9),
        fence: Some(Ballot(7)),
        key: key("key"),
        entry: Some(entry.clone()),
        resend: None,
    };
    let read = Reply::Read(vec![ReadResult::Found(entry, seen())]);
    for (message, opening, rest) in [
        (
            Message::Request(ID, Request::Replicate(replicate)),
            "09040000010600000102030405060708033d000400000000000900000000000000010700000000000000036b65\
             79010001000000000000030200000000000002110000002200000000000000000000000001000400767676",
            "46fc0300010600000102030405060708033d00040000040000767676",
        ),
        (
            Message::Reply(ID, read),
            "09040000018600000102030405060708812f000400000000000100030001000000000000030200000000000002\
             110000002200000000000000000000000001000400767676",
            "38fc0300018600000102030405060708812f00040000040000767676",
        ),
    ] {
        let mut message = encode_or_fragment(&message, ExpiryFormat::Seconds, &mut BytesMut::new())
            .expect("within the limits")
            .expect("long");
        for expected in [opening, rest] {
            let fragment = message.next_fragment().concat();
            assert_eq!(hex(&fragment[..expected.len() / 2]), expected);
        }
    }
    for (of_reply, credit, expected) in [
        (false, SendCredit::Granted, "0100000001870000010203040506070801"),
        (false, SendCredit::Denied, "0100000001870000010203040506070802"),
        (true, SendCredit::Granted, "0100000001070000010203040506070801"),
    ] {
        let mut bytes = BytesMut::new();
        put_credit(ID, of_reply, credit, &mut bytes);
        assert_eq!(hex(&bytes), expected);
    }
}

/// Items end at 0x6000_0001_0002 ms.
#[test]
fn messages_with_milliseconds_have_these_bytes() {
    let ends = Expiry::at_millis(0x6000_0001_0002);
    let entry = Entry { version: version(), body: Body::Item(Item { expiry: ends, ..item() }) };
    let replicate =
        Replicate { epoch: Epoch(9), fence: None, key: key("key"), entry: Some(entry.clone()), resend: None };
    let write = WriteRequest {
        is_background: false,
        offered_by: None,
        epoch: Epoch(9),
        key: key("key"),
        mutation: Mutation::Touch(ends),
        copies: 2,
        takeover: true,
        above: Ballot(3),
        upto: Ballot(5),
        timeout_ms: 500,
    };
    let counted = ArithmeticResult { number: 12, token: 0x33, old_expiry: Expiry::NEVER, expiry: ends };
    let page = FetchReply {
        witnesses: Vec::new(),
        partitions: Vec::new(),
        entries: vec![(key("a"), entry.clone())],
        flush: flush(),
        popular: Vec::new(),
        prefixes: None,
        delta: None,
    };
    let wall = Some(UnixMillis(0x0102_0304_0506));
    for (message, expected) in [
        (
            Message::Request(ID, Request::Replicate(replicate)),
            "3d00000001430000 090000000000000000036b65790100010000000000000302000000000000021100000022000000\
             000000000200010000600000050500000076616c7565",
        ),
        (
            Message::Request(ID, Request::Write(write)),
            "2b00000001420000 0900000000000000020103000000000000000500000000000000f4010000036b65790402000100\
             00600000",
        ),
        (
            Message::Reply(ID, Reply::Read(vec![ReadResult::Found(entry, seen())])),
            "3700000001c10000 010003000100000000000003020000000000000211000000220000000000000002000100006000\
             00050500000076616c75650107000000",
        ),
        (
            Message::Reply(ID, Reply::Write(WriteReply::Done(MutationOutcome::Number(counted)))),
            "2200000001c20000 01070c00000000000000330000000000000000000000000000000200010000600000",
        ),
        (
            Message::Reply(ID, Reply::Fetch(page)),
            "4000000001c40000 00060107fbe803010508fa01000000016100010000000000000302000000000000021100000022\
             000000000000000200010000600000050500000076616c7565",
        ),
        (
            Message::Reply(ID, Reply::Control(ControlReply::Pong(NodeStatus { wall, ..status() }))),
            "2700000001c50000 00026e31fb221109fbe803fd000000000100000001060107fbe803010508fa0605040302010000",
        ),
        (Message::Reply(ID, Reply::Control(ControlReply::Done)), "0100000001c50000 03"),
    ] {
        let mut bytes = BytesMut::new();
        encode_unfragmented(&message, ExpiryFormat::Milliseconds, &mut bytes).expect("within the limits");
        assert_eq!(hex(&bytes), expected.replace(' ', "0102030405060708"), "{message:?}");
        assert_eq!(decode(&mut bytes).expect("a frame"), Some(message));
    }
}

#[test]
fn a_preamble_has_these_bytes() {
    let preamble = Preamble { features: 3, ..Preamble::new("memring", name(), 0x1122) };
    let expected =
        "230000000100000000000000000000006d656d72696e67000300000000000000002f9baddbe2a9972211000000000000026e31";
    let mut bytes = BytesMut::new();
    encode_preamble(&preamble, &mut bytes);
    assert_eq!(hex(&bytes), expected);
    assert_eq!(decode_preamble(&mut bytes).expect("a preamble"), Some(preamble));
}

fn check_request(request: Request, expected: &str) {
    check(Message::Request(ID, request), expected);
}

fn check_reply(reply: Reply, expected: &str) {
    check(Message::Reply(ID, reply), expected);
}

fn check_write(mutation: Mutation, expected: &str) {
    let write = WriteRequest {
        is_background: false,
        offered_by: None,
        epoch: Epoch(9),
        key: key("key"),
        mutation,
        copies: 2,
        takeover: true,
        above: Ballot(3),
        upto: Ballot(5),
        timeout_ms: 500,
    };
    check_request(Request::Write(write), expected);
}

/// `expected`: the header without the id, which is the same in all, then the body.
fn check(message: Message, expected: &str) {
    let mut bytes = BytesMut::new();
    encode(&message, &mut bytes).expect("within the limits");
    let id = "0102030405060708";
    let (header, body) = expected.split_once(' ').expect("a space where the id is");
    let expected = format!("{header}{id}{body}");
    assert_eq!(hex(&bytes), expected, "{message:?}");
    assert_eq!(decode(&mut bytes).expect("a frame"), Some(message));
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn key(text: &'static str) -> Key {
    Key::new(Bytes::from_static(text.as_bytes())).expect("legal")
}

fn name() -> NodeName {
    NodeName::new("n1").expect("legal")
}

fn partition() -> Partition {
    Partition::new(0x1234).expect("legal")
}

fn version() -> Version {
    Version { ballot: Ballot(0x0100), stamp: Stamp(0x0203) }
}

fn item() -> Item {
    let marks = ItemMarks::STALE.with(ItemMarks::BINARY_KEY);
    Item { value: Bytes::from_static(b"value"), flags: 0x11, cas: 0x22, expiry: Expiry::NEVER, marks }
}

fn seen() -> AccessInfo {
    AccessInfo { fetched: true, idle_s: 7 }
}

fn new_value() -> NewValue {
    let expiry = Expiry::at(0x6000_0001);
    NewValue { value: Bytes::from_static(b"value"), flags: 0x11, expiry, binary_key: true }
}

fn entry() -> Entry {
    Entry { version: version(), body: Body::Item(item()) }
}

fn flush() -> FlushState {
    let paced = PacedFlush { stamp: Stamp(5), from: UnixMillis(8), over_ms: 250 };
    FlushState { floor: Stamp(6), pending: Some((Stamp(7), UnixMillis(1000))), paced: Some(paced) }
}

fn status() -> NodeStatus {
    NodeStatus {
        name: name(),
        generation: 0x1122,
        epoch: Epoch(9),
        synced_permille: 1000,
        now: UnixMillis(0x1_0000_0000),
        is_cluster_time: true,
        wall: None,
        prefix_digest: None,
        last_answer: None,
        flush: flush(),
    }
}

#[test]
fn requests_without_values() {
    let (epoch, version) = (Epoch(9), |stamp| Version { ballot: Ballot(3), stamp: Stamp(stamp) });
    let (fetch, known) = (FetchRequest { epoch, ranges: Vec::new() }, vec![(7, version(4))]);
    check_request(
        Request::Refetch(Box::new(RefetchRequest { fetch, known, until: Some(8) })),
        "08000000010c0000 0900010703040108",
    );
    let touch = TouchRequest { epoch, key: key("k"), from: version(4), to: version(5), expiry: Expiry::at_millis(6) };
    check_request(Request::Touch(Box::new(touch)), "09000000010d0000 016b09030403050106");
}

#[test]
fn a_wanted_number_of_replicas_has_a_kind_of_its_own() {
    let message = RingMessage::WantsReplicas { ring: RingId(7), replicas: 2 };
    let request = ControlRequest::Ring { from: NodeName::new("n").expect("a legal name"), message };
    check_request(Request::Control(request), "06000000011c0000 04016e090702");
}

#[test]
fn a_report_on_a_key_has_these_bytes() {
    check_request(Request::Explain(key("k")), "0200000001190000 016b");
    let version = Version { ballot: Ballot(3), stamp: Stamp(4) };
    let report = KeyReport {
        copy: KeyCopy::Item { version, bytes: 5, expires_ms: Some(6), is_on_disk: true },
        removal: Some(KeyEvent { kind: KeyEventKind::Dropped, at_ms: 7 }),
        failed_write: Some(KeyEvent { kind: KeyEventKind::TooLarge, at_ms: 8 }),
        was_evicted: true,
        untracked: Some(UntrackedLoss::Flush(9)),
        is_synced: true,
    };
    check_reply(Reply::Explain(Box::new(report)), "1200000001990000 030304050106010105070103080101010901");
}

#[test]
fn recovery_requests_and_their_answers() {
    use memring_protocol::message::{
        Delta, DeltaQuery, DeltaRequest, DeltaResult, HeldEntries, Provenance, RecoveryRequest,
    };
    let (partition, version) =
        (|number| Partition::new(number).unwrap(), Version { ballot: Ballot(3), stamp: Stamp(4) });
    let ring = RingId(2);
    let saved = Some(Provenance { ring, complete_since: UnixMillis(3), counted_until: UnixMillis(4) });
    let request = |wants| {
        Request::Recovery(Box::new(RecoveryRequest::Delta(DeltaRequest { epoch: Epoch(9), saved, queries: wants })))
    };
    let held = HeldEntries { equal_buckets: 1, first: 2, until: None, fingerprints: vec![6], evicted: version };
    check_request(
        request(vec![(partition(7), DeltaQuery::Buckets(vec![5])), (partition(8), DeltaQuery::Entries(held))]),
        "1400000001130000 0009010203040207000105080101020001060304",
    );
    for digests in [0, 3, 128] {
        let message = Message::Request(ID, request(vec![(partition(7), DeltaQuery::Buckets(vec![5; digests]))]));
        assert!(encode(&message, &mut BytesMut::new()).is_err(), "{digests} digests");
    }
    let compared = DeltaResult::Compared { shared: vec![1], withheld: vec![(7, version)] };
    let findings = vec![DeltaResult::Refused, DeltaResult::Rebuilt, DeltaResult::Differing(5), compared];
    let delta = Some(Box::new(Delta { results: findings, acknowledges_single_copies: true }));
    check_reply(
        Reply::Fetch(FetchReply {
            witnesses: Vec::new(),
            partitions: Vec::new(),
            entries: Vec::new(),
            flush: flush(),
            popular: Vec::new(),
            prefixes: None,
            delta,
        }),
        "2200000001840000 00060107fbe803010508fa0000000000000000000104000102050301010107030401",
    );
}

#[test]
fn a_witness_record_without_a_key_keeps_its_token() {
    let version = Version { ballot: Ballot(3), stamp: Stamp(5) };
    let item = Item { value: Bytes::new(), flags: 0, cas: 5, expiry: Expiry::NEVER, marks: ItemMarks::NONE };
    let entry = (KeyRef::of_token(b"S:", Token(7)).unwrap().to_key(), Entry { version, body: Body::Item(item) });
    let page = |entries, witnesses, eviction_mark| {
        let state = Ok(PartitionState { promised: Ballot(3), digest: 0, dropped: Stamp::ZERO, eviction_mark });
        let partitions = vec![FetchedPartition { partition: Token(7).partition(), state, cursor: None }];
        let popular = Vec::new();
        Reply::Fetch(FetchReply {
            partitions,
            entries,
            flush: flush(),
            popular,
            witnesses,
            prefixes: None,
            delta: None,
        })
    };
    let witnessed = |token| page(vec![entry.clone()], vec![WitnessedValue { token, value_len: 9 }], EvictionMark::NONE);

    let mut bytes = BytesMut::new();
    encode(&Message::Reply(ID, witnessed(8)), &mut bytes).unwrap();
    assert!(decode(&mut bytes).is_err(), "only a witness record may name its token");

    check_reply(
        witnessed(7),
        "5a00000001840000 01000003000000060107fbe803010508fa0100000002533a03000000000000000500000000000000020000000\
         0050000000000000000000000000000000000000000000000000000000000000000000000000000010709010007",
    );
}

#[test]
fn witness_records_have_these_bytes() {
    let version = Version { ballot: Ballot(3), stamp: Stamp(5) };
    let handed = HandedValue { key: key("k"), version, value: Bytes::from_static(b"v") };
    check_request(
        Request::Values(vec![handed]),
        "1b000000010f0000 01000000016b030000000000000005000000000000000100000076",
    );
    let witness = Reply::Read(vec![ReadResult::Witness(version)]);
    check_reply(witness, "1300000001810000 01000703000000000000000500000000000000");

    let item = Item { value: Bytes::new(), flags: 0, cas: 5, expiry: Expiry::NEVER, marks: ItemMarks::NONE };
    let entry = |name| (key(name), Entry { version, body: Body::Item(item.clone()) });
    let page = |entries, witnesses| {
        let (partitions, popular) = (Vec::new(), Vec::new());
        Reply::Fetch(FetchReply {
            partitions,
            entries,
            flush: flush(),
            popular,
            witnesses,
            prefixes: None,
            delta: None,
        })
    };
    let witnessed = WitnessedValue { token: Token::of(b"cold").0, value_len: 9 };
    let with_witness = page(vec![entry("cold"), entry("empty")], vec![witnessed]);
    let mut bytes = BytesMut::new();
    encode(&Message::Reply(ID, with_witness.clone()), &mut bytes).unwrap();
    assert_eq!(decode(&mut bytes), Ok(Some(Message::Reply(ID, with_witness))));
}

#[test]
fn samples_and_estimates() {
    let rate = SampleRate { base: 5, size_bits: 14 };
    let sample = Sample { token: Token(7), access: Access::Write, namespace: 1, key_len: 2, value_len: 3, expiry_s: 4 };
    let reads = vec![(Token(6), ReadCounts { hits: 8, misses: 9 })];
    let batch = SampleBatch { rate, has_overflowed: true, is_reset: false, reads, samples: vec![sample] };
    check_request(
        Request::Estimate(Box::new(EstimateMessage::Samples(batch))),
        "3a000000011e0000 00050000000e01000100060000000000000008000000000000000900000000000000\
         010000000700000000000000020100020300000004000000",
    );
    let curve = [1, 2, 3, 4, 5, 10_000].map(|hundredths| HitRate::new(hundredths).expect("at most 100 %"));
    let estimate = Estimate { rate, capacity_bytes: 9, is_settled: true, curve: Some(curve), ..Estimate::default() };
    check_request(
        Request::Estimate(Box::new(EstimateMessage::Estimate(estimate))),
        "1f000000011e0000 01050000000e09000000000000000101010002000300040005001027000000",
    );
}

#[test]
fn eviction_fields_have_these_bytes() {
    let mark = EvictionMark { ballot: Ballot(3), stamp: Stamp(5) };
    let popularity = Popularity { frequency: 2, is_promoted: true };
    check_request(Request::Popular(vec![(Token(7), popularity)]), "0d000000010e0000 01000000070000000000000006");
    let replicate = Replicate { epoch: Epoch(9), fence: None, key: key("k"), entry: None, resend: None };
    let resent = |resend| Request::Replicate(Replicate { resend: Some(resend), ..replicate.clone() });
    check_request(resent(Resend::Restore(Stamp(5))), "1500000001030000 090000000000000000016b00010500000000000000");
    check_request(resent(Resend::Replay(popularity)), "0e00000001030000 090000000000000000016b000206");
    check_reply(
        Reply::Read(vec![ReadResult::MaybeEvicted(mark)]),
        "1300000001810000 01000603000000000000000500000000000000",
    );

    let write = |is_background| {
        let (epoch, key, mutation, above, upto) = (Epoch(9), key("k"), Mutation::Confirm, Ballot(3), Ballot(5));
        Request::Write(WriteRequest {
            epoch,
            key,
            mutation,
            copies: 2,
            takeover: false,
            above,
            upto,
            timeout_ms: 1,
            is_background,
            offered_by: None,
        })
    };
    check_request(write(true), "2100000001020000 090000000000000002020300000000000000050000000000000001000000016b06");
    let Request::Write(plain) = write(false) else { unreachable!() };
    check_request(
        Request::Write(WriteRequest { offered_by: Slot::new(1023), ..plain }),
        "2300000001020000 09000000000000000204ff030300000000000000050000000000000001000000016b06",
    );
}

#[test]
fn prefix_flushes_have_these_bytes() {
    let table = PrefixTable::single(b"a:", Stamp(5));
    let request = PrefixRequest { table: table.clone(), digest: 7 };
    check_request(Request::Prefixes(Box::new(request)), "0800000001160000 000102613a050007");
    let support = vec![(Slot::new(1).unwrap(), true)];
    let reply = PrefixReply { table: table.clone(), flush: FlushState::default(), latest: Stamp(9), support };
    check_reply(Reply::Prefixes(Box::new(reply)), "0e00000001960000 000102613a050000000009010101");

    let page = |prefixes| {
        let flush = FlushState::default();
        Reply::Fetch(FetchReply {
            witnesses: Vec::new(),
            partitions: Vec::new(),
            entries: Vec::new(),
            flush,
            popular: Vec::new(),
            prefixes,
            delta: None,
        })
    };
    check_reply(page(Some(table.clone().into())), "1500000001840000 00000000000000000000000001000102613a050000");
    let pong = |prefix_digest| Reply::Control(ControlReply::Pong(NodeStatus { prefix_digest, ..status() }));
    for (reply, added) in [(pong(Some(7)), &[7, 0, 0, 0, 0, 0, 0, 0][..]), (page(Some(table.into())), b"a:\x05\0\0")] {
        let (message, mut bytes) = (Message::Reply(ID, reply), BytesMut::new());
        encode_unfragmented(&message, ExpiryFormat::Milliseconds, &mut bytes).unwrap();
        assert!(bytes.ends_with(added));
        assert_eq!(decode(&mut bytes), Ok(Some(message)));
    }
}
