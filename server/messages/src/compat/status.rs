//! The published forms of statistics and of the feed's announcements. Both are rows of a name and a number, and every
//! release skips the names that it does not know.

use memring_protocol::feed::{Note, Position, Topic};
use memring_protocol::message::{self as published, ControlReply, RequestId};

use crate::message::Reply;
use crate::status::{ClientPorts, FeedAnnouncement, ListVersion, StatsReply};

const LIST_VERSION: &str = "cluster_list_version";
const LIST_DIGEST: &str = "cluster_list_digest";
const PLAIN_PORT: &str = "client_port_plain";
const TLS_PORT: &str = "client_port_tls";

/// No request of a control thread has this id, so releases without a feed drop the reply.
pub(super) const ANNOUNCEMENT_ID: RequestId = RequestId(1);

type Rows = Vec<(String, u64)>;

pub(super) fn publish_stats(stats: StatsReply) -> published::Reply {
    let StatsReply { mut counts, node_list, client_ports } = stats;

    let list = node_list.unwrap_or_default();
    let mut rows = vec![(LIST_VERSION, list.version.into()), (LIST_DIGEST, list.digest)];
    if let Some(ports) = client_ports {
        rows.extend([(PLAIN_PORT, ports.plain.into()), (TLS_PORT, ports.tls.into())]);
    }

    // The first releases read only 127 rows, so the many of namespaces stay last.
    let at = counts.iter().position(|(name, _)| name.starts_with("namespace:")).unwrap_or(counts.len());
    counts.splice(at..at, rows.into_iter().map(|(name, count)| (name.to_owned(), count)));
    published::Reply::Control(ControlReply::Stats(counts))
}

pub(super) fn publish_announcement(announcement: &FeedAnnouncement) -> published::Reply {
    let FeedAnnouncement { subscriptions, notes } = announcement;
    let topics = subscriptions.iter().map(|(topic, until)| (format!("topic {}", topic.name()), until.0));
    let notes = notes.iter().map(|note| (format!("note {} {}", note.name, note.text), note.written.0));

    let rows = topics.chain(notes).collect();
    published::Reply::Control(ControlReply::Stats(rows))
}

pub(super) fn interpret(id: RequestId, rows: Rows) -> Reply {
    // A worker's request may have the same id, but the name of a statistic has no space.
    if id == ANNOUNCEMENT_ID && rows.iter().all(|(name, _)| name.contains(' ')) {
        Reply::FeedAnnouncement(interpret_announcement(&rows))
    } else {
        Reply::Stats(interpret_stats(rows))
    }
}

fn interpret_stats(mut counts: Rows) -> StatsReply {
    let [version, digest, plain, tls] = [LIST_VERSION, LIST_DIGEST, PLAIN_PORT, TLS_PORT].map(|wanted| {
        let at = counts.iter().position(|(name, _)| name == wanted)?;
        Some(counts.remove(at).1)
    });

    let version = version.filter(|version| (1..i32::MAX as u64).contains(version));
    let node_list = version.zip(digest).map(|(version, digest)| ListVersion { version: version as u32, digest });

    let [plain, tls] = [plain, tls].map(|port| u16::try_from(port?).ok());
    let client_ports = plain.zip(tls).map(|(plain, tls)| ClientPorts { plain, tls });

    StatsReply { counts, node_list, client_ports }
}

fn interpret_announcement(rows: &Rows) -> FeedAnnouncement {
    let mut announcement = FeedAnnouncement::default();

    for (row, time) in rows {
        if let Some(topic) = row.strip_prefix("topic ").and_then(Topic::named) {
            announcement.subscriptions.push((topic, Position(*time)));
        } else if let Some((name, text)) = row.strip_prefix("note ").and_then(|note| note.split_once(' ')) {
            announcement.notes.push(Note { name: name.to_owned(), written: Position(*time), text: text.to_owned() });
        }
    }
    announcement
}
