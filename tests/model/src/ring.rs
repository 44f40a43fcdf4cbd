//! The ring configs of a scenario, as far as one partition sees them.

use memring_cluster::quorum::Slots;
use memring_cluster::recovery::Position;
use memring_protocol::ring::Epoch;
use memring_protocol::version::Slot;

use crate::Scenario;

/// The most nodes in a scenario.
pub(crate) const NODES: usize = 6;

/// A change of the ring.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Move {
    /// This node joins.
    Join(u8),
    /// This member is drained or removed.
    Leave(u8),
    /// The replication factor changes to this number.
    Replicas(usize),
}

/// A set of nodes, with a bit for each.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Nodes(u8);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Config {
    pub(crate) epoch: u8,
    pub(crate) voters: Nodes,
    pub(crate) current: Nodes,
    /// The replicas after the move, if one is under way. They may be the same.
    pub(crate) after_move: Option<Nodes>,
}

impl Nodes {
    pub(crate) fn contains(self, node: u8) -> bool {
        self.0 >> node & 1 == 1
    }

    pub(crate) fn with(self, node: u8) -> Self {
        Self(self.0 | 1 << node)
    }

    pub(crate) fn without(self, node: u8) -> Self {
        Self(self.0 & !(1 << node))
    }

    pub(crate) fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = u8> {
        (0..NODES as u8).filter(move |node| self.contains(*node))
    }

    pub(crate) fn filter(self, is_kept: impl Fn(u8) -> bool) -> Self {
        self.iter().filter(|node| is_kept(*node)).collect()
    }

    pub(crate) fn subsets(self) -> impl Iterator<Item = Self> {
        (0..=self.0).filter(move |bits| bits & !self.0 == 0).map(Self)
    }

    pub(crate) fn slots(self) -> Slots {
        self.iter().map(slot).collect()
    }
}

impl FromIterator<u8> for Nodes {
    fn from_iter<I: IntoIterator<Item = u8>>(nodes: I) -> Self {
        nodes.into_iter().fold(Self::default(), Self::with)
    }
}

impl std::fmt::Debug for Nodes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}", self.iter().collect::<Vec<_>>())
    }
}

pub(crate) fn slot(node: u8) -> Slot {
    Slot::new(node.into()).expect("there are few nodes")
}

impl Config {
    /// The replicas after the move, if it changes them.
    pub(crate) fn next(&self) -> Option<Nodes> {
        self.after_move.filter(|next| *next != self.current)
    }

    pub(crate) fn all_replicas(&self) -> Nodes {
        Nodes(self.current.0 | self.next().unwrap_or_default().0)
    }

    pub(crate) fn position(&self, node: u8) -> Position {
        let next = self.next().map(Nodes::slots);
        Position::new(Epoch(self.epoch.into()), Some(slot(node)), &self.current.slots(), next.as_deref())
    }
}

impl Scenario {
    /// The configs up to `last_epoch`, from epoch 1 on. `aborted` has a bit for each move.
    pub(crate) fn configs(&self, last_epoch: u8, aborted: u8) -> Vec<Config> {
        let place = |members: Nodes, replicas: usize| members.iter().take(replicas).collect::<Nodes>();
        let (mut members, mut replicas) = (self.members.iter().copied().collect(), self.replicas);

        let mut configs = Vec::new();
        for index in 0..=self.moves.len() {
            let epoch = 2 * index as u8 + 1;
            let stable = Config { epoch, voters: members, current: place(members, replicas), after_move: None };
            configs.push(stable);

            let after = match self.moves.get(index) {
                Some(Move::Join(node)) => (members.with(*node), replicas),
                Some(Move::Leave(node)) => (members.without(*node), replicas),
                Some(Move::Replicas(count)) => (members, *count),
                None => break,
            };
            configs.push(Config { epoch: epoch + 1, after_move: Some(place(after.0, after.1)), ..stable });

            if aborted >> index & 1 == 0 {
                (members, replicas) = after;
            }
        }

        configs.truncate(last_epoch.into());
        configs
    }

    /// The nodes that are members at some time.
    pub(crate) fn nodes(&self) -> Nodes {
        let joining =
            self.moves.iter().filter_map(|change| if let Move::Join(node) = change { Some(node) } else { None });
        self.members.iter().chain(joining).copied().collect()
    }
}
