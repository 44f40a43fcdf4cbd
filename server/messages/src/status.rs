//! What a node tells its peers about itself: statistics, ports, and the state of its feed.

use memring_protocol::feed::{Note, Position, Topic};

/// The body of [`Reply::Stats`](crate::Reply::Stats).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StatsReply {
    /// Statistics by name. Those of namespaces come last.
    pub counts: Vec<(String, u64)>,
    /// The node list that the node last gave a client, if any.
    pub node_list: Option<ListVersion>,
    /// Gossip names only one of these ports.
    pub client_ports: Option<ClientPorts>,
}

/// Identifies an answer to `config get cluster`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ListVersion {
    /// 0 means none. It must fit into an `i32`, as clients parse it so.
    pub version: u32,
    /// The digest of the list's text.
    pub digest: u64,
}

/// The ports that a node advertises to clients. 0 means that it has none of that kind.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ClientPorts {
    /// For clients without TLS.
    pub plain: u16,
    /// For clients with TLS.
    pub tls: u16,
}

/// What all members must know for the mirrors that read their feeds.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct FeedAnnouncement {
    /// The topics that have a reader, and until when.
    pub subscriptions: Vec<(Topic, Position)>,
    /// The mirrors' notes.
    pub notes: Vec<Note>,
}

impl FeedAnnouncement {
    /// Whether there is nothing to announce.
    pub fn is_empty(&self) -> bool {
        self.subscriptions.is_empty() && self.notes.is_empty()
    }
}
