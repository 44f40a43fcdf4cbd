//! The published form of each message that travels as an unusual value of another.

use memring_protocol::entry::{Body, Entry};
use memring_protocol::feed::{ChangeKind, Note, Position, Topic};
use memring_protocol::key::{Key, Partition};
use memring_protocol::message::{
    AntiEntropyQuery as OldQuery, HandedValue, Mutation, RemoveMutation, Resend, VersionList, Watermark,
};
use memring_protocol::ring::Epoch;
use memring_protocol::version::{Ballot, Slot, Stamp, Version};

use super::*;
use crate::{
    AntiEntropyQuery, AntiEntropyRequest, ClientPorts, DigestKind, DigestQuery, FeedAnnouncement, ListVersion,
    Mutations, Replicate, StatsReply, TermRange, WriteId, WriteRequest, WriteSource,
};

const ID: RequestId = RequestId(1);
const EPOCH: Epoch = Epoch(3);
const VERSION: Version = Version { ballot: Ballot(9), stamp: Stamp(100) };

fn key() -> Key {
    Key::copy_from(b"key").unwrap()
}

fn partition() -> Partition {
    Partition::new(5).unwrap()
}

fn slot() -> Slot {
    Slot::new(2).unwrap()
}

fn mirrors_delete() -> WriteRequest {
    WriteRequest {
        id: WriteId::NONE,
        retry: None,
        stamp: None,
        epoch: EPOCH,
        key: key(),
        mutations: Mutations::One(Mutation::Remove(RemoveMutation::default())),
        copies: 2,
        takeover: false,
        terms: TermRange { after: Ballot::NONE, last: Ballot(9) },
        timeout_ms: 3000,
        source: WriteSource::Mirror,
        offered_by: Some(slot()),
        wants_value: false,
        prefers_leader: true,
    }
}

fn to_published(message: Message) -> published::Message {
    with_published(message, |published| published)
}

/// Returns the published form, after checking that it means the same.
fn round_trip(message: Message) -> published::Message {
    let published = to_published(message.clone());
    assert_eq!(from_published(published.clone()), message);
    published
}

fn published_request(request: Request) -> OldRequest {
    let published::Message::Request(ID, request) = round_trip(Message::Request(ID, request)) else { panic!() };
    request
}

fn rows(rows: &[(&str, u64)]) -> published::Message {
    let rows = rows.iter().map(|(name, count)| (name.to_string(), *count)).collect();
    published::Message::Reply(ID, OldReply::Control(ControlReply::Stats(rows)))
}

#[test]
fn the_options_of_a_write_keep_their_bits() {
    let OldRequest::Write(write) = published_request(Request::Write(mirrors_delete())) else { panic!() };
    assert_eq!((write.timeout_ms, write.is_background), (0xc000_0000 + 3000, true));

    let repair =
        WriteRequest { mutations: Mutations::One(Mutation::Confirm), source: WriteSource::Repair, ..mirrors_delete() };
    let OldRequest::Write(write) = published_request(Request::Write(WriteRequest { wants_value: true, ..repair }))
    else {
        panic!()
    };
    assert_eq!((write.timeout_ms, write.is_background), (0x4000_0000 + 3000, true));
}

#[test]
fn messages_for_the_feed_keep_their_forms() {
    let plain = Replicate::new(EPOCH, None, key(), Some(Entry { version: VERSION, body: Body::Tombstone }));
    for (replicate, stamp) in [
        (Replicate { logged_as: Some(ChangeKind::Write), ..plain.clone() }, 99),
        (Replicate { logged_as: Some(ChangeKind::Delete), ..plain.clone() }, 98),
        (Replicate { resend: Some(Resend::Restore(Stamp(100))), ..plain }, 100),
    ] {
        let OldRequest::Replicate(replicate) = published_request(Request::Replicate(replicate)) else { panic!() };
        assert_eq!(replicate.resend, Some(Resend::Restore(Stamp(stamp))));
    }

    let mode = ReadMode::Lookup(Ballot(9));
    let lookup = ReadRequest {
        epoch: EPOCH,
        mode,
        is_access: false,
        logs_delete: true,
        is_last_resort: false,
        keys: [key()].into(),
    };
    assert!(matches!(published_request(Request::Read(lookup)), OldRequest::Read(read) if read.is_access));

    let notice = FlushNotice { stamp: Stamp(7), over_s: 2, is_from_client: true, prefix: "p".into() };
    let key = Key::copy_from(b"feed-flush/1").unwrap();
    let handed = HandedValue { key, version: Version::default(), value: "\0\0\0\0\0\0\0\x07\0\0\0\x02\x01p".into() };
    assert_eq!(published_request(Request::LogFlush(notice)), OldRequest::Values(vec![handed]));

    let notes = vec![Note { name: "east".into(), written: Position(8), text: "at=5".into() }];
    let announcement = FeedAnnouncement { subscriptions: vec![(Topic::Deletes, Position(6))], notes };
    let published = round_trip(Message::Reply(ID, Reply::FeedAnnouncement(announcement)));
    assert_eq!(published, rows(&[("topic deletes", 6), ("note east at=5", 8)]));
}

#[test]
fn a_query_for_flushes_keeps_its_form() {
    let fetch = FetchRequest { epoch: EPOCH, ranges: Vec::new() };
    assert_eq!(published_request(Request::FlushState(EPOCH)), OldRequest::Fetch(fetch));
}

#[test]
fn anti_entropy_queries_keep_their_forms() {
    let (partition, upto) = (partition(), Stamp(4));
    let digests = [DigestKind::Contents, DigestKind::History].map(|kind| DigestQuery { partition, upto, kind });
    let list = VersionList { buckets: 1, ..VersionList::empty(partition) };
    let notices = vec![(7, VERSION)];

    for (query, expected) in [
        (AntiEntropyQuery::Digests(digests.into()), OldQuery::Digests(vec![Watermark { partition, upto }; 2])),
        (AntiEntropyQuery::Lists(vec![list.clone()]), OldQuery::Lists(vec![list])),
        (AntiEntropyQuery::CompleteCopies(vec![partition]), OldQuery::Lists(vec![VersionList::empty(partition)])),
        (AntiEntropyQuery::EvictionNotices(notices.clone()), OldQuery::Lists(vec![VersionList::of_evictions(notices)])),
    ] {
        let request = Request::AntiEntropy(AntiEntropyRequest { epoch: EPOCH, sender: slot(), latest: upto, query });
        let OldRequest::AntiEntropy(request) = published_request(request) else { panic!() };
        assert_eq!(request.query, expected);
    }
}

#[test]
fn ports_and_the_node_list_precede_the_counts_of_namespaces() {
    let stats = StatsReply {
        counts: vec![("curr_items".into(), 1), ("namespace:items:a".into(), 2)],
        node_list: Some(ListVersion { version: 3, digest: 4 }),
        client_ports: Some(ClientPorts { plain: 5, tls: 6 }),
    };
    let expected = rows(&[
        ("curr_items", 1),
        ("cluster_list_version", 3),
        ("cluster_list_digest", 4),
        ("client_port_plain", 5),
        ("client_port_tls", 6),
        ("namespace:items:a", 2),
    ]);
    assert_eq!(round_trip(Message::Reply(ID, Reply::Stats(stats))), expected);
}

#[test]
fn what_no_client_could_read_is_no_version() {
    let list_in = |counts: &[(&str, u64)]| match from_published(rows(counts)) {
        Message::Reply(_, Reply::Stats(stats)) => stats.node_list,
        other => panic!("{other:?}"),
    };
    let counts = |version| [("cluster_list_version", version), ("cluster_list_digest", 5)];

    assert_eq!(list_in(&counts(7)), Some(ListVersion { version: 7, digest: 5 }));
    for version in [0, i32::MAX as u64, u64::MAX] {
        assert_eq!(list_in(&counts(version)), None, "{version}");
    }
    assert_eq!(list_in(&[("uptime", 3)]), None);
}
