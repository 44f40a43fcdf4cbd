//! The control thread's state, and its requests to peers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use memring_protocol::flush::FlushState;
use memring_protocol::gossip::NodeId;
use memring_protocol::key::{PARTITIONS, Partition, Token};
use memring_protocol::message::{FetchRange, Message, Request, RequestId};
use memring_protocol::ring::{Epoch, NodeName, RingConfig, Share};
use memring_protocol::version::{Slot, Version};

use super::availability::AvailabilityTracker;
use super::copy_log::CopyLog;
use super::prefixes::PrefixSync;
use super::returning::SavedCopyTracker;
use crate::cluster::clocks::PeerClocks;
use crate::cluster::departure::OtherCopies;
use crate::cluster::health::PeerHealth;
use crate::cluster::membership::{JoinList, Membership, MembershipConfig, RingMerge};
use crate::cluster::ping_schedule::PingSchedule;
use crate::cluster::recovery::{Recovery, SourceStatus};
use crate::cluster::repair::RepairScheduler;
use crate::cluster::ring::{KeeperConfig, RingKeeper};
use crate::cluster::slow_peers::SlowPeerDetector;
use crate::effect::Effect;
use crate::now::{ClusterTime, Mono, Now};
use crate::replica::anti_entropy::SentList;
use crate::replica::pages::PendingPages;
use crate::state::peers::CALL_TIMEOUT;
use crate::state::{Settings, Shared};

/// What the control thread knows of time.
#[derive(Debug, Default)]
pub(super) struct Timekeeping {
    pub(super) clocks: PeerClocks,
    /// The base of this node's own wall clock, and the time that the node uses; `None` before the first timer.
    pub(super) own: Option<(u64, ClusterTime)>,
    /// The machine's suspensions that the node's time has already made up for.
    pub(super) suspended: Duration,
    /// Whether the node uses the cluster's time.
    pub(super) is_synchronized: bool,
    /// A config that arrived before the node knew the time, and when the first such config came.
    pub(super) held: Option<(Arc<RingConfig>, Mono)>,
    pub(super) skew_logged_at: Option<Mono>,
    pub(super) warned: bool,
}

/// What membership has requested while handling the current input, and what a merge must know.
#[derive(Debug, Default)]
pub(super) struct RingChanges {
    pub(super) merge: Option<RingMerge>,
    pub(super) in_old_ring: Vec<NodeName>,
    /// The number of clients' writes before this node had its ring.
    pub(super) writes_before: u64,
}

/// A departure under way.
#[derive(Debug, Default)]
pub(super) struct Departing {
    /// When it stops in any case. `None`: it leaves the ring, and runs until it is stopped.
    pub(super) give_up_at: Option<Mono>,
    pub(super) copies: OtherCopies,
    pub(super) announce_at: Mono,
    /// When the stop was requested.
    pub(super) requested_at: Mono,
    /// The members that have been up at some time since the departure began.
    pub(super) seen_up: BTreeSet<Slot>,
    /// When it next checks all partitions without a reason.
    pub(super) check_at: Mono,
    /// Whether the log has said what the stop waits for.
    pub(super) has_logged_wait: bool,
    /// Whether it has requested to leave the ring.
    pub(super) is_leaving: bool,
    /// Since when it is no member.
    pub(super) out_since: Option<Mono>,
    pub(super) total: usize,
    pub(super) left: usize,
    pub(super) may_stop: bool,
}

/// The partitions of the open query to each replica, with the epoch of the query.
pub(super) type CopyQueries = BTreeMap<Slot, (Epoch, Vec<Partition>)>;

/// What the control thread has seen of one peer.
#[derive(Debug, Default)]
pub(super) struct Watched {
    pub(super) health: PeerHealth,
    /// The number of replies and their total time at the end of the last window.
    pub(super) replies_before: (u64, u64),
    /// The number of answered pings in this window, and their total time in microseconds.
    pub(super) pongs: (u64, u64),
    /// When the last answered ping was sent.
    pub(super) answered_at: Option<Mono>,
    /// The number of this node's news that the peer has received.
    pub(super) acked_version: u64,
    /// Whether the peer has sent its status since this node knows it.
    pub(super) heard: bool,
}

/// What the control thread has seen of all its peers.
#[derive(Debug, Default)]
pub(super) struct Watch {
    pub(super) peers: BTreeMap<SocketAddr, Watched>,
    pub(super) pace: SlowPeerDetector<SocketAddr>,
    pub(super) window_ends: Mono,
    /// Since when every tick was on time.
    pub(super) awake_since: Mono,
}

/// News of this node that others should get soon, with a number that rises at each change.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StatusVersion {
    /// Its number; 0: there is none.
    pub(super) number: u64,
    pub(super) advertised: (u16, FlushState, u64),
}

/// How fast copies are fetched, and in which order.
#[derive(Debug, Default)]
pub(super) struct Fetching {
    /// Bytes that may be fetched now. Negative after a page that took more.
    pub(super) budget: i64,
    pub(super) paced_at: Mono,
    pub(super) prefer_at: Mono,
    /// Replicas that have refused a refetch, and until when they get fetches.
    pub(super) plain_until: BTreeMap<Slot, Mono>,
    /// The same for those that have refused a delta request.
    pub(super) no_deltas_until: BTreeMap<Slot, Mono>,
    pub(super) log: CopyLog,
}

/// A question to a replica that has no answer yet.
#[derive(Debug)]
pub(super) enum PendingQuery {
    Digests(Vec<Partition>),
    Buckets(Vec<Partition>),
    Lists(Vec<SentList>),
}

/// The state of comparing copies between ticks.
#[derive(Debug, Default)]
pub(super) struct Comparing {
    /// The open question to each replica.
    pub(super) queries: BTreeMap<Slot, PendingQuery>,
    /// The replicas that could be compared with at the last tick.
    pub(super) comparable: BTreeSet<Slot>,
    /// Replicas that send the queries in their pair with this node, and that missed a write while they were down. They
    /// must compare everything when they are back.
    pub(super) suspected_absent: BTreeSet<Slot>,
}

/// When the last tick was, and whether the next may come later.
#[derive(Debug, Default)]
pub(super) struct Ticks {
    pub(super) last: Option<Mono>,
    /// The last tick found nothing to do.
    pub(super) rests: bool,
}

/// The control thread's ids differ from those of all workers.
const CALLS_FROM: u64 = 0xffff << 48;

/// The most open calls; further ones are not sent.
const CALLS_MAX: usize = 4096;

/// What a fetch in flight has stated to its source.
#[derive(Debug, Default)]
pub(super) struct PendingFetch {
    /// The recovery attempt for which each partition was requested.
    pub(super) attempts: Vec<(Partition, Option<u64>)>,
    /// Of a delta request: the tokens that each want stands for.
    pub(super) listed: Vec<Vec<Token>>,
    pub(super) wants: Vec<FetchRange>,
    /// Token and version of the entries that come without their values.
    pub(super) known: Vec<(u64, Version)>,
}

/// The subject of an open request.
#[derive(Debug)]
pub(super) enum CallKind {
    /// With the number of this node's news that it carried.
    Ping {
        sent: Mono,
        status_version: u64,
    },
    /// An exchange of the tables of prefix flushes.
    Prefixes {
        sent: Mono,
    },
    Fetch(Slot, PendingFetch),
    LastStop(NodeName),
    AntiEntropy(Slot),
    Copies(Slot),
    Start,
    Popular,
    Ring,
}

#[derive(Debug)]
pub(super) struct ControlCall {
    pub(super) peer: SocketAddr,
    pub(super) kind: CallKind,
    pub(super) expires: Mono,
}

/// The machine of a process for everything except requests.
pub struct Control {
    pub(super) shared: Arc<Shared>,
    pub(super) membership: Membership,
    pub(super) keeper: RingKeeper,
    pub(super) rings: RingChanges,
    pub(super) recovery: Recovery,
    pub(super) fetching: Fetching,
    pub(super) returning: SavedCopyTracker,
    /// Whether the node's copies are being saved: see [`Control::seal`].
    pub(super) is_sealed: bool,
    /// Whether anything has arrived since the copies were last checked.
    pub(super) recovery_moved: bool,
    /// The state of the sources at that time.
    pub(super) last_statuses: BTreeMap<Slot, SourceStatus>,
    /// When this process woke from a long sleep, until enough members have answered it.
    pub(super) woke_at: Option<Mono>,
    pub(super) repair: RepairScheduler,
    pub(super) comparing: Comparing,
    pub(super) pages: PendingPages,
    pub(super) watch: Watch,
    pub(super) calls: BTreeMap<RequestId, ControlCall>,
    pub(super) next_call: u64,
    pub(super) ticks: Ticks,
    pub(super) time: Timekeeping,
    /// The partitions of this node, in the current or the next placement.
    pub(super) owned: Vec<bool>,
    /// Those of them whose copies were complete at some time, and have not been emptied since.
    pub(super) was_complete: Vec<bool>,
    /// Ring members that are not up, and since when.
    pub(super) absent_since: BTreeMap<Slot, Mono>,
    /// When a majority of the ring last answered, as far as this node knows.
    pub(super) majority_seen_at: Mono,
    /// Whether this node must count who is up: some replicas have been away for long, and copies wait for them.
    pub(super) counts_majority: bool,
    pub(super) rounds: PingSchedule,
    pub(super) status_version: StatusVersion,
    pub(super) prefix_sync: PrefixSync,
    /// The config for which the keeper knows that everything is copied.
    pub(super) reported_epoch: Epoch,
    pub(super) members_changed: bool,
    /// This node's own departure, once it is requested.
    pub(super) departing: Option<Departing>,
    pub(super) copy_queries: CopyQueries,
    pub(super) availability: AvailabilityTracker,
    pub(super) started: bool,
    /// Whether all hints must go to the disk because this node stops.
    pub(super) saves_hints: bool,
}

impl Control {
    /// Creates the state of a starting node. Without `--join` it founds a ring at its first timer.
    pub fn new(shared: Arc<Shared>) -> Self {
        let settings = shared.settings();
        let saved = shared.saved.lock().take();
        let id = NodeId {
            name: settings.name.clone(),
            generation: settings.generation,
            peer: settings.peer,
            client_port: settings.advertised_client_port,
            admin_port: settings.advertised_admin_port,
        };
        let keeper = new_keeper(settings, saved.is_some());
        let mut membership = Membership::new(id, &settings.cluster, MembershipConfig::default(), settings.seed);
        membership.set_rejoin_empty(settings.rejoin_empty);
        membership.follow_ring(keeper.config());
        if settings.joining {
            membership.set_join_list(Mono(0), &JoinList::default(), &mut Vec::new());
        }
        Self {
            membership,
            keeper,
            rings: RingChanges::default(),
            recovery: Recovery::default(),
            fetching: Fetching::default(),
            returning: SavedCopyTracker::new(saved, shared.restored.load(Ordering::Relaxed)),
            is_sealed: false,
            recovery_moved: false,
            last_statuses: BTreeMap::new(),
            woke_at: None,
            repair: RepairScheduler::default(),
            comparing: Comparing::default(),
            pages: PendingPages::default(),
            watch: Watch::default(),
            calls: BTreeMap::new(),
            next_call: CALLS_FROM,
            ticks: Ticks::default(),
            time: Timekeeping::default(),
            owned: vec![false; usize::from(PARTITIONS)],
            was_complete: vec![false; usize::from(PARTITIONS)],
            absent_since: BTreeMap::new(),
            majority_seen_at: Mono(0),
            counts_majority: false,
            rounds: PingSchedule::default(),
            status_version: StatusVersion::default(),
            prefix_sync: PrefixSync::default(),
            reported_epoch: Epoch(0),
            members_changed: true,
            departing: None,
            copy_queries: CopyQueries::new(),
            availability: AvailabilityTracker::default(),
            started: false,
            saves_hints: false,
            shared,
        }
    }

    pub(super) fn address_of(&self, name: &NodeName) -> Option<SocketAddr> {
        self.membership.members().find(|member| member.id.name == *name).map(|member| member.id.peer)
    }

    pub(super) fn call(
        &mut self,
        now: Now,
        peer: SocketAddr,
        kind: CallKind,
        request: Request,
        effects: &mut Vec<Effect>,
    ) {
        if self.calls.len() >= CALLS_MAX {
            return;
        }
        self.next_call += 1;
        let id = RequestId(self.next_call);
        self.calls.insert(id, ControlCall { peer, kind, expires: now.mono.after(CALL_TIMEOUT) });
        effects.push(Effect::Send(peer, Message::Request(id, request)));
    }
}

fn new_keeper(settings: &Settings, has_saved_copies: bool) -> RingKeeper {
    // A node without `--join` would found a ring alone at once, and so lose its saved copies. It first listens for the others.
    let awaits_others = has_saved_copies && !settings.joining;
    let keeper = KeeperConfig {
        name: settings.name.clone(),
        generation: settings.generation,
        cluster: settings.cluster.clone(),
        share: Share { zone: settings.zone.clone(), weight: settings.weight },
        replicas: settings.replicas,
        vnodes: settings.vnodes,
        joining: settings.joining || awaits_others,
        expect: if awaits_others { Some(1) } else { settings.expect },
        nodes_total: settings.nodes_total,
        rejoin_empty: settings.rejoin_empty,
        remove_after: settings.remove_after,
    };
    let mut keeper = RingKeeper::new(keeper, Mono(0), settings.seed ^ 0x5eed);
    // Until the node knows the time.
    keeper.hold_founding(true);
    keeper.want_replicas(settings.is_replicas_given.then_some(settings.replicas));
    keeper
}
