//! The cluster as this node sees it: the content of `/api/cluster`.
//!
//! Scripts rely on the field names: releases may add fields, and never rename them.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use memring_protocol::key::PARTITIONS;
use memring_protocol::ring::{MemberState, MemberStatus};
use serde::Serialize;

use super::estimate::{EstimateView, estimate_view};
use super::stats::NamespaceRow;
use crate::cluster::availability::Availability;
use crate::cluster::membership::OtherRing;
use crate::state::{DrainView, LevelsView, PingReport, Shared, Topology};

/// Clients' commands for keys, by the names of `stats`: their sum is a member's `operations`.
pub const OPERATIONS: [&str; 9] = [
    "cmd_get",
    "cmd_set",
    "cmd_touch",
    "delete_hits",
    "delete_misses",
    "incr_hits",
    "incr_misses",
    "decr_hits",
    "decr_misses",
];

/// The JSON of `/api/cluster`.
#[derive(Clone, Debug, Serialize)]
pub struct ClusterView {
    /// The cluster's name.
    pub cluster: String,
    /// The ring's id in hexadecimal; empty before there is a ring.
    pub ring_id: String,
    /// The ring config's number.
    pub epoch: u64,
    /// How many partitions a ring has.
    pub partitions: u16,
    /// The number of replicas (N).
    pub replicas: u8,
    /// The number of replicas that the ring is changing to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_replicas: Option<u8>,
    /// This node's `--replicas`, if it was given and the ring has another number.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wanted_replicas: Option<u8>,
    /// Which operations the ring can serve with the members that are up.
    pub health: Availability,
    /// The node that answers.
    pub node: String,
    /// This node's read and write levels.
    pub levels: LevelsView,
    /// What this node waits for while it has no ring.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting: Option<String>,
    /// Other rings that this node's `--join` leads to.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub other_rings: Vec<OtherRing>,
    /// The ring's members, by name.
    pub members: Vec<MemberRow>,
    /// The hit rate at other sizes of the cache, once enough reads are sampled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub estimate: Option<EstimateView>,
}

/// One member.
#[derive(Clone, Debug, Serialize)]
pub struct MemberRow {
    /// Its name.
    pub name: String,
    /// alive, suspect, failed, joining, leaving or restarting.
    pub state: &'static str,
    /// Its failure domain.
    pub zone: String,
    /// Its share of the ring; 1 is one full share.
    pub weight: f64,
    /// Where clients reach it.
    pub client: String,
    /// Where peers reach it.
    pub peer: String,
    /// Where its admin HTTP is.
    pub admin: String,
    /// The part of its partitions whose copies are complete.
    pub synced: f64,
    /// When its process started, in milliseconds since 1970; 0 if no ping has reported it.
    #[serde(skip)]
    pub started_at_ms: u64,
    /// Its load, if that was queried.
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    pub load: Option<MemberLoad>,
}

/// What a member holds, and its clients' requests since its start.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct MemberLoad {
    /// Items.
    pub items: u64,
    /// The bytes of memory that they take.
    pub bytes: u64,
    /// The limit for these bytes.
    pub limit_bytes: u64,
    /// Gets that found a value.
    pub get_hits: u64,
    /// Gets that found none.
    pub get_misses: u64,
    /// Clients' commands for keys.
    pub operations: u64,
    /// The bytes of its values on disk.
    pub disk_bytes: u64,
    /// The size of its disks; 0 without disks.
    pub disk_limit_bytes: u64,
    /// Disks that fail to read or write.
    pub disks_failing: u64,
}

impl MemberLoad {
    /// Made from counts with the names of `stats`.
    pub(crate) fn of(counts: &[(String, u64)]) -> Self {
        let count = |key: &str| counts.iter().find(|(name, _)| name == key).map_or(0, |(_, count)| *count);
        Self {
            items: count("curr_items"),
            bytes: count("bytes"),
            limit_bytes: count("limit_maxbytes"),
            get_hits: count("get_hits"),
            get_misses: count("get_misses"),
            operations: OPERATIONS.into_iter().map(count).fold(0, u64::saturating_add),
            disk_bytes: count("extstore_bytes_used"),
            disk_limit_bytes: count("extstore_limit_maxbytes"),
            disks_failing: count("disks_failing"),
        }
    }
}

/// The answer to `config get status`: `/api/cluster` with the load of each member that answers, and `/api/drain`.
#[derive(Clone, Debug, Serialize)]
pub struct StatusView {
    /// The cluster's state.
    #[serde(flatten)]
    pub cluster: ClusterView,
    /// What each namespace reads, holds and loses on the nodes that answer.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<NamespaceRow>,
    /// How far this node is with leaving the ring.
    pub drain: DrainView,
}

/// Formats the answer to `config get status`. The server supplies it, and writes JSON.
pub type StatusFormatter = Arc<dyn Fn(&Shared, StatusView) -> Option<String> + Send + Sync>;

/// The content of `/api/cluster`.
pub fn cluster_view(shared: &Shared) -> ClusterView {
    let topology = shared.topology();
    let mut view = ClusterView {
        cluster: shared.settings().cluster.clone(),
        ring_id: String::new(),
        epoch: topology.epoch().0,
        partitions: PARTITIONS,
        replicas: shared.settings().replicas,
        next_replicas: None,
        wanted_replicas: None,
        health: Availability::clone(&shared.availability()),
        node: shared.settings().name.to_string(),
        levels: shared.levels_view(&topology),
        waiting: shared.waiting().map(|waiting| waiting.to_string()),
        other_rings: shared.cluster.other_rings.lock().clone(),
        members: Vec::new(),
        estimate: estimate_view(shared),
    };
    if let Some(layout) = topology.layout() {
        view.cluster = layout.config.cluster.clone();
        view.ring_id = layout.config.ring_id.to_string();
        view.wanted_replicas =
            Some(view.replicas).filter(|own| shared.settings().is_replicas_given && *own != layout.config.replicas);
        (view.replicas, view.next_replicas) = (layout.config.replicas, layout.config.next_replicas());
        view.members = layout.config.members.iter().map(|member| row(shared, &topology, member)).collect();
    }
    view
}

fn row(shared: &Shared, topology: &Topology, member: &memring_protocol::ring::RingMember) -> MemberRow {
    let settings = shared.settings();
    let is_me = Some(member.slot) == topology.me();
    let peer = topology.peer(member.slot);
    let state = if is_me { MemberState::Alive } else { peer.map(|peer| peer.state).unwrap_or_default() };
    let report = if is_me {
        let synced_permille = shared.cluster.synced_permille.load(Ordering::Relaxed);
        let advertised_port = settings.advertised_client_port;
        PingReport {
            generation: settings.generation,
            epoch: topology.epoch(),
            synced_permille,
            client_port: if advertised_port == 0 { settings.client_port } else { advertised_port },
            admin_port: settings.advertised_admin_port,
        }
    } else {
        shared.cluster.ping_reports.get(member.name.as_str()).map(|report| report.clone()).unwrap_or_default()
    };
    let address = if is_me { Some(settings.peer) } else { peer.map(|peer| peer.address) };
    // The member's IP address with another port, or with `None` its peer address. Empty if either is unknown.
    let at = |port: Option<u16>| match (address, port) {
        (Some(address), None) => address.to_string(),
        (Some(address), Some(port)) if port != 0 => std::net::SocketAddr::new(address.ip(), port).to_string(),
        _ => String::new(),
    };
    MemberRow {
        name: member.name.to_string(),
        state: state_name(&member.standing, state),
        zone: member.share.zone.clone(),
        weight: f64::from(member.share.weight) / 100.0,
        client: at(Some(report.client_port)),
        peer: at(None),
        admin: at(Some(report.admin_port)),
        synced: f64::from(report.synced_permille) / 1000.0,
        started_at_ms: report.generation,
        load: None,
    }
}

fn state_name(status: &MemberStatus, state: MemberState) -> &'static str {
    match (state, status) {
        (MemberState::Failed | MemberState::Unknown, _) => "failed",
        (MemberState::Restarting, _) => "restarting",
        (_, MemberStatus::Joining) => "joining",
        (_, MemberStatus::Leaving) => "leaving",
        (MemberState::Suspect, _) => "suspect",
        (MemberState::Alive, _) => "alive",
    }
}
