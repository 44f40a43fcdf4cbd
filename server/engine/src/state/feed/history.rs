//! Who has been a member since the feed began. A reader that was away learns from it whose logs it can no longer read.

use std::collections::{BTreeMap, BTreeSet};

use memring_protocol::feed::{Member, Members, Position};
use memring_protocol::key::Token;
use memring_protocol::ring::{Epoch, MemberStatus, RingConfig};
use memring_protocol::version::SLOTS_MAX;
use serde::{Deserialize, Serialize};

/// The most names, which is twice the largest ring. With more, the feed starts again.
const NAMES_MAX: usize = 2 * SLOTS_MAX as usize;

pub(super) struct MemberHistory {
    epoch: Epoch,
    since: Position,
    checked_at: Position,
    members: BTreeMap<String, Member>,
}

/// A [`MemberHistory`] in the file of the logs.
#[derive(Serialize, Deserialize)]
pub(super) struct SavedHistory {
    epoch: Epoch,
    since: u64,
    checked_at: u64,
    members: Vec<SavedMember>,
}

#[derive(Serialize, Deserialize)]
struct SavedMember {
    name: String,
    domain: String,
    joined: Option<u64>,
    left: Option<u64>,
}

impl MemberHistory {
    pub(super) fn new(now: Position) -> Self {
        Self { epoch: Epoch(0), since: now, checked_at: now, members: BTreeMap::new() }
    }

    pub(super) fn to_saved(&self) -> SavedHistory {
        let save = |member: &Member| SavedMember {
            name: member.name.clone(),
            domain: member.domain.clone(),
            joined: member.joined.map(|at| at.0),
            left: member.left.map(|at| at.0),
        };
        let members = self.members.values().map(save).collect();
        SavedHistory { epoch: self.epoch, since: self.since.0, checked_at: self.checked_at.0, members }
    }

    pub(super) fn restore(saved: SavedHistory) -> Self {
        let mut members = BTreeMap::new();
        for SavedMember { name, domain, joined, left } in saved.members {
            let (joined, left) = (joined.map(Position), left.map(Position));
            members.insert(name.clone(), Member { name, domain, is_up: false, joined, left, client: None });
        }
        Self { epoch: saved.epoch, since: Position(saved.since), checked_at: Position(saved.checked_at), members }
    }

    /// Continues after a restart. Returns false if this node has missed a config, which may have had other members.
    pub(super) fn resume(&mut self, now: Position, config: &RingConfig) -> bool {
        let is_complete = matches!(config.epoch.0.checked_sub(self.epoch.0), Some(0 | 1));
        self.follow(now, config);
        is_complete
    }

    pub(super) fn is_full(&self) -> bool {
        self.members.len() > NAMES_MAX
    }

    /// Notes who has joined or left since the last call. The times err towards a longer membership.
    pub(super) fn follow(&mut self, now: Position, config: &RingConfig) {
        let checked_at = std::mem::replace(&mut self.checked_at, now);
        if config.epoch <= self.epoch {
            return;
        }

        self.epoch = config.epoch;
        for known in self.members.values_mut().filter(|known| known.left.is_none()) {
            let is_member = config.members.iter().any(|member| member.name.as_str() == known.name);
            known.left = (!is_member).then_some(now);
        }

        // When the members of the first config have joined is unknown.
        let joined_at = (!self.members.is_empty()).then_some(checked_at);
        let separates_zones = separates_zones(config);

        for member in &config.members {
            let name = member.name.to_string();
            let joined = self.members.get(&name).map_or(joined_at, |known| known.joined);
            let domain = match separates_zones {
                true => format!("{:016x}", Token::of(member.share.zone.as_bytes()).0),
                false => name.clone(),
            };
            self.members.insert(name.clone(), Member { name, domain, is_up: false, joined, left: None, client: None });
        }
    }

    /// Returns the members without their health and addresses, unless the reader knows this epoch.
    pub(super) fn unless_known(&self, epoch: Epoch) -> Option<Members> {
        let list = self.members.values().cloned();
        (epoch != self.epoch).then(|| Members { epoch: self.epoch, since: self.since, list: list.collect() })
    }
}

/// Whether the replicas of each partition are in different zones.
fn separates_zones(config: &RingConfig) -> bool {
    let active = config.members.iter().filter(|member| member.standing == MemberStatus::Active);
    let zones: BTreeSet<&str> = active.map(|member| member.share.zone.as_str()).collect();
    !zones.contains("") && zones.len() >= usize::from(config.replicas)
}
