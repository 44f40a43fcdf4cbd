//! The published forms of anti-entropy queries.

use memring_protocol::message::{self as published, AntiEntropyQuery as OldQuery, VersionList, Watermark};

use crate::anti_entropy::{AntiEntropyQuery, AntiEntropyRequest, DigestKind, DigestQuery};

pub(super) fn publish(request: AntiEntropyRequest) -> published::AntiEntropyRequest {
    let AntiEntropyRequest { epoch, sender, latest, query } = request;

    let query = match query {
        AntiEntropyQuery::Digests(queries) => OldQuery::Digests(publish_digests(&queries)),
        AntiEntropyQuery::Buckets(partitions) => OldQuery::Buckets(partitions),
        AntiEntropyQuery::Lists(lists) => OldQuery::Lists(lists),
        AntiEntropyQuery::Start(partitions) => OldQuery::Start(partitions),
        AntiEntropyQuery::CompleteCopies(partitions) => {
            OldQuery::Lists(partitions.into_iter().map(VersionList::empty).collect())
        }
        AntiEntropyQuery::EvictionNotices(notices) => OldQuery::Lists(vec![VersionList::of_evictions(notices)]),
    };
    published::AntiEntropyRequest { epoch, sender, latest, query }
}

pub(super) fn interpret(request: published::AntiEntropyRequest) -> AntiEntropyRequest {
    let published::AntiEntropyRequest { epoch, sender, latest, query } = request;

    let query = match query {
        OldQuery::Digests(watermarks) => AntiEntropyQuery::Digests(interpret_digests(&watermarks)),
        OldQuery::Buckets(partitions) => AntiEntropyQuery::Buckets(partitions),
        OldQuery::Lists(lists) => interpret_lists(lists),
        OldQuery::Start(partitions) => AntiEntropyQuery::Start(partitions),
    };
    AntiEntropyRequest { epoch, sender, latest, query }
}

fn publish_digests(queries: &[DigestQuery]) -> Vec<Watermark> {
    let watermark = |query: &DigestQuery| Watermark { partition: query.partition, upto: query.upto };
    let watermarks: Vec<Watermark> = queries.iter().map(watermark).collect();

    debug_assert_eq!(interpret_digests(&watermarks), queries, "a history follows the contents of its partition");
    watermarks
}

fn interpret_digests(watermarks: &[Watermark]) -> Vec<DigestQuery> {
    let mut previous = None;
    let query = |&Watermark { partition, upto }| {
        let is_repeated = previous.replace(partition) == Some(partition);
        DigestQuery { partition, upto, kind: if is_repeated { DigestKind::History } else { DigestKind::Contents } }
    };
    watermarks.iter().map(query).collect()
}

fn interpret_lists(mut lists: Vec<VersionList>) -> AntiEntropyQuery {
    if let [list] = &mut lists[..]
        && list.is_of_evictions()
    {
        return AntiEntropyQuery::EvictionNotices(std::mem::take(&mut list.entries));
    }

    if !lists.is_empty() && lists.iter().all(|list| *list == VersionList::empty(list.partition)) {
        return AntiEntropyQuery::CompleteCopies(lists.iter().map(|list| list.partition).collect());
    }
    AntiEntropyQuery::Lists(lists)
}
