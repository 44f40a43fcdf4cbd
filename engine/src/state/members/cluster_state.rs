//! What this node knows about the cluster besides the topology.

use std::sync::atomic::{AtomicI64, AtomicU16};

use arc_swap::{ArcSwap, ArcSwapOption};
use memring_protocol::ring::Epoch;
use parking_lot::Mutex;

use super::SharedMap;
use super::list_version::AdvertisedList;
use crate::cluster::availability::Availability;
use crate::cluster::membership::OtherRing;
use crate::cluster::ring::WaitReason;
use crate::state::flush::PrefixSupport;

/// Any thread may read this, and the control thread writes nearly all of it.
#[derive(Default)]
pub(crate) struct ClusterState {
    /// By node name.
    pub(crate) ping_reports: SharedMap<String, PingReport>,
    /// The part of this node's copies that are complete, in thousandths.
    pub(crate) synced_permille: AtomicU16,
    pub(crate) advertised_list: Mutex<AdvertisedList>,
    pub(crate) prefix_support: PrefixSupport,
    pub(super) availability: ArcSwap<Availability>,
    pub(super) waiting: ArcSwapOption<WaitReason>,
    pub(crate) other_rings: Mutex<Vec<OtherRing>>,
    /// How far the clients' wall clock is ahead of cluster time: see `wall_clock`.
    pub(crate) wall_ahead_ms: AtomicI64,
    /// How far the clients' wall clock is ahead of this node's own.
    pub(crate) clock_offset_ms: AtomicI64,
}

/// What a node has reported about itself in its last ping.
#[derive(Clone, Debug, Default)]
pub(crate) struct PingReport {
    /// Its start, in unix milliseconds.
    pub(crate) generation: u64,
    /// The ring config that `synced_permille` refers to.
    pub(crate) epoch: Epoch,
    pub(crate) synced_permille: u16,
    pub(crate) client_port: u16,
    pub(crate) admin_port: u16,
}
