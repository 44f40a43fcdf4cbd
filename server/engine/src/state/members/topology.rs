//! The topology: an immutable snapshot of the ring config, the placement and the members' liveness, replaced as a
//! whole.
//!
//! During a *move* (a member joins, leaves or changes its share) a partition has a current and a next set of replicas.

use std::net::SocketAddr;
use std::sync::Arc;

use memring_protocol::key::Partition;
use memring_protocol::ring::{Epoch, MemberState, MemberStatus, NodeName, Placement, RingConfig, RingMember};
use memring_protocol::version::Slot;

use memring_cluster::quorum::Slots;
use memring_cluster::recovery::Position;

/// A ring member that gossip knows.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopologyPeer {
    /// Its name.
    pub name: NodeName,
    /// Where it listens for peers.
    pub address: SocketAddr,
    /// Its state in gossip.
    pub state: MemberState,
}

/// Whether a node's complete copies serve: see [`memring_cluster::lease`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Lease {
    /// They serve all levels.
    #[default]
    Held,
    /// The node has just become a member, and its first pings are under way. They serve level one.
    Awaited,
    /// Too few voters have answered. They serve level one.
    Expired,
    /// The process was paused for long, and has heard from too few members since. They serve no level.
    Paused,
}

/// The replicas of all partitions in one ring config, precomputed so that a request only indexes an array.
pub struct Layout {
    /// The config.
    pub config: Arc<RingConfig>,
    current: Placement,
    next: Option<Placement>,
}

impl std::fmt::Debug for Layout {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Layout").field(&self.config).finish()
    }
}

impl Layout {
    /// Walks the ring of `config`. This is expensive, and happens once for each config.
    pub fn of(config: Arc<RingConfig>) -> Self {
        let current = Placement::current(&config);
        let next = config.is_in_transition().then(|| Placement::next(&config));
        Self { config, current, next }
    }

    /// Returns how many replicas a partition has: N, or fewer in a smaller ring.
    pub fn replica_count(&self) -> usize {
        self.current.replicas()
    }

    /// Returns the replicas that reads query and that writes must reach.
    #[inline]
    pub fn replicas(&self, partition: Partition) -> &[Slot] {
        self.current.replicas_of(partition)
    }

    /// The replicas after the move under way, if it changes them.
    #[inline]
    pub fn next_replicas(&self, partition: Partition) -> Option<&[Slot]> {
        let next = self.next.as_ref()?.replicas_of(partition);
        (next != self.replicas(partition)).then_some(next)
    }

    /// Whether a member is leaving a ring with one copy. Every other move can be cancelled before it ends.
    pub(crate) fn is_leave(&self) -> bool {
        self.config.replicas == 1 && self.config.members.iter().any(|member| member.standing == MemberStatus::Leaving)
    }

    /// Current and next replicas, each once.
    pub(crate) fn all_replicas(&self, partition: Partition) -> Slots {
        let mut all: Slots = self.replicas(partition).into();
        for slot in self.next_replicas(partition).unwrap_or_default() {
            if !all.contains(slot) {
                all.push(*slot);
            }
        }
        all
    }

    fn has_same_replicas(&self, other: &Self, partition: Partition) -> bool {
        self.replicas(partition) == other.replicas(partition)
            && self.next_replicas(partition) == other.next_replicas(partition)
    }
}

/// A node's current view of the cluster. A change of liveness alone makes a new one cheaply.
#[derive(Clone, Debug, Default)]
pub struct Topology {
    layout: Option<Arc<Layout>>,
    /// The layout before the last change of the ring config, for requests of nodes that still have it.
    previous: Option<Arc<Layout>>,
    me: Option<Slot>,
    /// By slot: whether the member is in another zone than this node. Empty if no other member is in this node's zone.
    far: Arc<[bool]>,
    /// By slot number.
    peers: Arc<[Option<TopologyPeer>]>,
    /// How often a member's name has gone to another process.
    address_changes: u16,
    lease: Lease,
}

impl Topology {
    /// Returns the topology with a new placement. It keeps the previous one, to find out which partitions have moved.
    ///
    /// The result has no peers, because slots may have changed. Add them with [`Topology::with_peers`] before workers
    /// can see it, or they count all other members as down.
    pub fn with_layout(&self, layout: Arc<Layout>, me: &NodeName) -> Self {
        let me = layout.config.member_named(me).map(|member| member.slot);
        let far = far_from(&layout.config, me).into();

        Self {
            previous: self.layout.clone(),
            layout: Some(layout),
            me,
            far,
            peers: Arc::default(),
            address_changes: self.address_changes,
            lease: self.lease,
        }
    }

    /// The view after a change of liveness.
    pub fn with_peers(&self, peers: &[(Slot, TopologyPeer)]) -> Self {
        let length = peers.iter().map(|(slot, _)| slot.index() + 1).max().unwrap_or(0);
        let mut by_slot = vec![None; length];
        for (slot, peer) in peers {
            by_slot[slot.index()] = Some(peer.clone());
        }

        let has_moved =
            |(slot, peer): &(Slot, TopologyPeer)| self.peer(*slot).is_some_and(|known| known.address != peer.address);
        let address_changes = self.address_changes.wrapping_add(u16::from(peers.iter().any(has_moved)));
        Self { peers: by_slot.into(), address_changes, ..self.clone() }
    }

    pub(crate) fn with_lease(&self, lease: Lease) -> Self {
        Self { lease, ..self.clone() }
    }

    #[inline]
    pub(crate) fn lease(&self) -> Lease {
        self.lease
    }

    #[inline]
    pub(crate) fn was_paused(&self) -> bool {
        self.lease == Lease::Paused
    }

    /// Where partitions lie; `None` before a ring is known.
    pub fn layout(&self) -> Option<&Arc<Layout>> {
        self.layout.as_ref()
    }

    /// This node's slot; `None` when it is not a member.
    pub fn me(&self) -> Option<Slot> {
        self.me
    }

    /// The ring config's number; 0 before a ring is known.
    pub fn epoch(&self) -> Epoch {
        self.layout.as_ref().map_or(Epoch(0), |layout| layout.config.epoch)
    }

    /// Returns a number that changes whenever a partition may have got a new, empty replica: with the epoch (its upper
    /// bits), and when a name passes to another process (its lower 16 bits).
    #[inline]
    pub(crate) fn version(&self) -> u64 {
        self.epoch().0 << u16::BITS | u64::from(self.address_changes)
    }

    /// Extracts the epoch from a [`Topology::version`].
    pub(in crate::state) fn epoch_of(version: u64) -> Epoch {
        Epoch(version >> u16::BITS)
    }

    /// The peer with this slot, if gossip knows it.
    pub fn peer(&self, slot: Slot) -> Option<&TopologyPeer> {
        self.peers.get(slot.index())?.as_ref()
    }

    /// The ring member that listens on this peer address.
    pub(crate) fn slot_at(&self, address: SocketAddr) -> Option<Slot> {
        let index = self.peers.iter().position(|peer| peer.as_ref().is_some_and(|peer| peer.address == address))?;
        Slot::new(index as u16)
    }

    /// Where this node stands in a partition.
    pub(crate) fn position(&self, partition: Partition) -> Position {
        let replicas = self.layout.as_ref().map_or(&[][..], |layout| layout.replicas(partition));
        let next = self.layout.as_ref().and_then(|layout| layout.next_replicas(partition));
        Position::new(self.epoch(), self.me, replicas, next)
    }

    /// Whether gossip expects a member to answer.
    pub fn is_up(&self, slot: Slot) -> bool {
        Some(slot) == self.me
            || self.peer(slot).is_some_and(|peer| matches!(peer.state, MemberState::Alive | MemberState::Suspect))
    }

    /// Whether a member has announced a graceful shutdown, and has not returned yet.
    pub(crate) fn has_stopped(&self, slot: Slot) -> bool {
        self.peer(slot).is_some_and(|peer| peer.state == MemberState::Restarting)
    }

    /// Whether the ring has any member that may answer.
    pub(super) fn has_member_up(&self) -> bool {
        self.layout.as_ref().is_some_and(|layout| layout.config.members.iter().any(|member| self.is_up(member.slot)))
    }

    /// Whether gossip counts all replicas of a partition as failed, and no move gives it new ones. Then nobody can
    /// order its writes until a replica is back.
    pub fn has_lost(&self, partition: Partition) -> bool {
        let Some(layout) = &self.layout else { return false };
        layout.next_replicas(partition).is_none() && !layout.replicas(partition).iter().any(|slot| self.is_up(*slot))
    }

    /// Whether some members are in this node's zone and some are in others.
    pub(crate) fn has_far(&self) -> bool {
        !self.far.is_empty()
    }

    /// Whether a member is in another zone while others are in this node's.
    pub fn is_far(&self, slot: Slot) -> bool {
        self.far.get(slot.index()).is_some_and(|far| *far)
    }

    /// Returns the addresses of the members in other zones than this one. A node without a zone could be in any.
    pub(crate) fn addresses_outside(&self, zone: &str) -> Vec<SocketAddr> {
        let Some(layout) = self.layout.as_ref().filter(|_| !zone.is_empty()) else { return Vec::new() };

        let is_outside = |member: &&RingMember| !member.share.zone.is_empty() && member.share.zone != zone;
        let outside = layout.config.members.iter().filter(is_outside);
        outside.filter_map(|member| Some(self.peer(member.slot)?.address)).collect()
    }

    /// Whether the sender of a request, whose config is `epoch`, has this partition on the same replicas.
    #[inline(always)]
    pub(crate) fn agrees(&self, epoch: Epoch, partition: Partition) -> bool {
        let Some(layout) = &self.layout else { return false };
        let previous = self.previous.as_ref().filter(|previous| previous.config.epoch == epoch);
        layout.config.epoch == epoch || previous.is_some_and(|previous| layout.has_same_replicas(previous, partition))
    }
}

/// By slot: the members in another zone than `me`. Empty if there are none, or if no other member shares its zone.
fn far_from(config: &RingConfig, me: Option<Slot>) -> Vec<bool> {
    let Some(own) = me.and_then(|me| config.member(me)).filter(|own| !own.share.zone.is_empty()) else {
        return Vec::new();
    };

    let is_near = |member: &RingMember| member.share.zone == own.share.zone;
    let near = config.members.iter().filter(|member| is_near(member)).count();
    if near == 1 || near == config.members.len() {
        return Vec::new();
    }

    let slots = config.members.iter().map(|member| member.slot.index() + 1).max().unwrap_or(0);
    let mut far = vec![false; slots];
    for member in &config.members {
        far[member.slot.index()] = !is_near(member);
    }
    far
}
