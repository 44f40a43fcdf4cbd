//! What `top` asks servers, and what can come of it: plain words between the model and those who perform them.
//!
//! Must not know connections, nor what is done with an answer.

use super::sample::Stats;

/// A question to one server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct PollQuery {
    pub(super) subject: Subject,
    pub(super) address: String,
}

/// Whom it is about.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Subject {
    /// All members, as this one sees them.
    Cluster,
    /// The member of this name, and which of its statistics.
    Node(String, Vec<StatsGroup>),
}

/// A group of a node's statistics.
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
    /// What comes after `stats`.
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

/// A group of statistics, or in which words the node refuses it.
pub(super) type StatsReply = Result<Stats, String>;

/// An answer.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum PollResponse {
    /// JSON; `None` of a server that knows no cluster.
    Cluster(Option<String>),
    /// The groups that were asked for.
    Node(Vec<(StatsGroup, StatsReply)>),
}

/// Why there is none.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct PollError {
    pub(super) kind: PollErrorKind,
    pub(super) why: String,
}

/// What that says of a server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum PollErrorKind {
    /// Nobody is there.
    Disconnected,
    /// It takes too long.
    TimedOut,
    /// It is there, and wants something else: a login, TLS.
    Rejected,
}
