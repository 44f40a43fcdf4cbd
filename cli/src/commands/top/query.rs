//! The queries that `top` sends to servers, and their results: plain data between the model and the connections.

use super::sample::Stats;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct PollQuery {
    pub(super) subject: Subject,
    pub(super) address: String,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Subject {
    /// All members, as the queried server sees them.
    Cluster,
    /// These groups of statistics of the member with this name.
    Node(String, Vec<StatsGroup>),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum StatsGroup {
    Counts,
    Latency,
    Settings,
    HotKeys,
    Slow,
    Usage,
}

impl StatsGroup {
    /// Returns the argument of the `stats` command for this group.
    pub(super) fn argument(self) -> &'static str {
        match self {
            Self::Counts => "",
            Self::Latency => "latency",
            Self::Settings => "settings",
            Self::HotKeys => "hotkeys",
            Self::Slow => "slow",
            Self::Usage => "usage",
        }
    }
}

/// A group of statistics, or the error message with which the node refused it.
pub(super) type StatsReply = Result<Stats, String>;

#[derive(Clone, PartialEq, Debug)]
pub(super) enum PollResponse {
    /// The cluster status as JSON; `None` from a server that has no cluster support.
    Cluster(Option<String>),
    /// The requested groups of statistics.
    Node(Vec<(StatsGroup, StatsReply)>),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct PollError {
    pub(super) kind: PollErrorKind,
    pub(super) why: String,
}

/// What a failed query indicates about the server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum PollErrorKind {
    /// The connection was refused or closed.
    Disconnected,
    /// The server did not answer in time.
    TimedOut,
    /// The server runs, but rejects the request, for example because it requires a login or TLS.
    Rejected,
}
