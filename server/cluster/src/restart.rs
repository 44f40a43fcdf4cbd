//! Decides when a cluster that was stopped founds its new ring, and with which members.
//!
//! Saved copies are of use only where the new ring places them as the old one did. So the nodes first ask each other how
//! they last stopped, and wait for the members of the newest config. Those found the ring, and any other node joins it
//! afterwards. A member that is still missing stays in the ring if the others can serve all keys without it, so that
//! it can bring its copies later.
//!
//! This only saves hits. Whether a saved copy is current is decided afterwards, in `saved_copies`.

use std::collections::BTreeSet;
use std::time::Duration;

use litemap::LiteMap;
use memring_protocol::key::Partition;
use memring_protocol::level::majority;
use memring_protocol::message::LastStop;
use memring_protocol::ring::{NodeName, Placement, RingConfig};
use memring_protocol::version::Slot;

use super::loading::LoadingNodes;
use super::ring::{Awaited, Founders, check_config};
use crate::now::Mono;

/// How long a node has to say how it last stopped. After that it counts as having saved nothing.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// How soon a node that has not answered is queried again.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// A node's settings for the restart.
#[derive(Clone, Debug)]
pub struct RestartConfig {
    /// Its name.
    pub name: NodeName,
    /// `--start-wait`.
    pub wait: Duration,
    /// How many nodes exist, if that is known from outside. When all are here, nobody else is waited for.
    pub nodes_total: Option<usize>,
    /// The number of replicas of a ring that it founds.
    pub replicas: u8,
    /// The number of virtual nodes of a ring that it founds.
    pub vnodes: u16,
}

/// What a node without a ring knows of how the cluster has stopped.
#[derive(Debug)]
pub struct ClusterRestart {
    config: RestartConfig,
    own: LastStop,
    /// The other nodes that are up.
    present: LiteMap<NodeName, PresentNode>,
    loading: LoadingNodes,
    /// When this node began to search for a ring.
    began_at: Option<Mono>,
    query_at: Mono,
    /// The founders without any further wait, until the nodes or their answers change. It takes a placement to find them.
    chosen_founders: Option<Founders>,
}

#[derive(Debug)]
struct PresentNode {
    generation: u64,
    seen_at: Mono,
    stop: Option<LastStop>,
}

impl ClusterRestart {
    /// `own` is how this node has last stopped.
    pub fn new(config: RestartConfig, own: LastStop) -> Self {
        Self {
            config,
            own,
            present: LiteMap::new(),
            loading: LoadingNodes::default(),
            began_at: None,
            query_at: Mono(0),
            chosen_founders: None,
        }
    }

    /// Sets the other nodes that are up, with their generations.
    pub fn set_present(&mut self, now: Mono, nodes: impl IntoIterator<Item = (NodeName, u64)>) {
        let mut before = std::mem::take(&mut self.present);
        for (name, generation) in nodes {
            let known = before.remove(&name).filter(|known| known.generation == generation);
            if known.is_none() {
                self.query_at = now;
            }
            self.present.insert(name, known.unwrap_or(PresentNode { generation, seen_at: now, stop: None }));
        }
        self.chosen_founders = None;
    }

    /// Returns the nodes to ask now how they last stopped.
    pub fn next_queries(&mut self, now: Mono) -> Vec<NodeName> {
        if now < self.query_at {
            return Vec::new();
        }

        self.query_at = now.after(RETRY_AFTER);
        self.present.iter().filter(|(_, node)| node.stop.is_none()).map(|(name, _)| name.clone()).collect()
    }

    /// Records a node's answer.
    pub fn on_last_stop(&mut self, from: &NodeName, stop: LastStop) {
        let is_valid = !matches!(&stop, LastStop::Member { config, .. } if check_config(config).is_err());
        if let Some(node) = self.present.get_mut(from) {
            node.stop = Some(if is_valid { stop } else { LastStop::Unknown });
            self.chosen_founders = None;
        }
    }

    /// Replaces how this node has last stopped.
    pub fn set_own_stop(&mut self, stop: LastStop) {
        self.own = stop;
        self.chosen_founders = None;
    }

    /// Counts a node as having saved nothing, because its file is outdated.
    pub fn on_outdated(&mut self, name: &NodeName) {
        if *name == self.config.name {
            self.own = LastStop::Unknown;
        } else if let Some(stop) = self.present.get_mut(name).and_then(|node| node.stop.as_mut()) {
            *stop = LastStop::Unknown;
        }
        self.chosen_founders = None;
    }

    /// Records the notice of a node that is loading its items. Returns whether it shows progress.
    pub fn on_loading(&mut self, now: Mono, name: NodeName, percent: u8) -> bool {
        name != self.config.name && self.loading.on_notice(now, name, percent)
    }

    /// Returns who would found the ring now, or whom this node waits for.
    pub fn founders(&mut self, now: Mono) -> Founders {
        let began_at = *self.began_at.get_or_insert(now);

        let may_answer = |node: &PresentNode| node.stop.is_none() && now.since(node.seen_at) < ANSWER_TIMEOUT;
        if self.present.values().any(may_answer) {
            return Founders::Undecided;
        }
        if let Some(awaited) = self.awaited(now, began_at.after(self.config.wait)) {
            return Founders::Awaited(awaited);
        }

        let founders = self.chosen_founders.take().unwrap_or_else(|| self.choose_founders());
        self.chosen_founders.insert(founders).clone()
    }

    /// The members that were down when this node last chose the founders.
    pub fn absent_founders(&self) -> Vec<NodeName> {
        match &self.chosen_founders {
            Some(Founders::Earlier { absent, .. }) => absent.keys().cloned().collect(),
            _ => Vec::new(),
        }
    }

    /// The nodes that may still bring saved items.
    fn awaited(&self, now: Mono, until: Mono) -> Option<Awaited> {
        let are_all_present = self.config.nodes_total.is_some_and(|total| self.present.len() + 1 >= total);
        if self.config.wait.is_zero() || are_all_present {
            return None;
        }

        let loading = self.loading.advancing(now).filter(|(name, _)| !self.is_present(name));
        let loading: LiteMap<NodeName, u8> = loading.map(|(name, percent)| (name.clone(), percent)).collect();

        let members = self.last_config().filter(|_| now < until).into_iter().flat_map(|config| &config.members);
        let names = members.map(|member| member.name.clone());
        let missing: Vec<NodeName> =
            names.filter(|name| !self.is_present(name) && !loading.contains_key(name)).collect();

        let awaits_any = !loading.is_empty() || !missing.is_empty();
        awaits_any.then_some(Awaited { loading, missing, until })
    }

    fn choose_founders(&self) -> Founders {
        let Some(last) = self.last_config() else { return Founders::All };

        // Without a majority, the saved copies are dropped in any ring.
        let with_copies = last.voters().filter(|voter| self.has_saved(&voter.name)).count();
        if with_copies < majority(last.voters().count()) {
            return Founders::All;
        }

        let (present, absent): (Vec<_>, Vec<_>) = last.members.iter().partition(|member| self.is_present(&member.name));
        let keeps_absent = !absent.is_empty() && self.serves_without_absent(last);
        let absent = absent.into_iter().filter(|_| keeps_absent);
        Founders::Earlier {
            present: present.into_iter().map(|member| member.name.clone()).collect(),
            absent: absent.map(|member| (member.name.clone(), member.share.clone())).collect(),
        }
    }

    /// Whether a ring with all members of this config would have a quorum of saved copies for each partition at once.
    fn serves_without_absent(&self, last: &RingConfig) -> bool {
        let is_same_placement =
            !last.is_in_transition() && last.replicas == self.config.replicas && last.vnodes == self.config.vnodes;
        let needs_all_replicas =
            self.stops().any(|(_, stop)| matches!(stop, LastStop::Member { acknowledged_single_copies: true, .. }));
        if !is_same_placement || needs_all_replicas {
            return false;
        }

        let with_copies = last.members.iter().filter(|member| self.has_saved(&member.name));
        let with_copies: BTreeSet<Slot> = with_copies.map(|member| member.slot).collect();
        let placement = Placement::current(last);
        Partition::all().all(|partition| {
            let replicas = placement.replicas_of(partition);
            replicas.iter().filter(|slot| with_copies.contains(slot)).count() >= majority(replicas.len())
        })
    }

    /// The newest config in which any present node has stopped. `None` if they have stopped in different rings.
    fn last_config(&self) -> Option<&RingConfig> {
        let configs = || {
            self.stops().filter_map(|(_, stop)| match stop {
                LastStop::Member { config, .. } => Some(config),
                LastStop::Alone | LastStop::Unknown => None,
            })
        };
        let last = configs().max_by_key(|config| config.epoch)?;
        let is_one_ring = configs().all(|config| config.ring_id == last.ring_id);

        // A node that was alone is the last member of that ring if the others have left it to that node.
        let has_stranger = self.stops().any(|(name, stop)| *stop == LastStop::Alone && !is_only_member(last, name));

        (is_one_ring && !has_stranger).then_some(last)
    }

    fn stops(&self) -> impl Iterator<Item = (&NodeName, &LastStop)> {
        let others = self.present.iter().filter_map(|(name, node)| Some((name, node.stop.as_ref()?)));
        others.chain([(&self.config.name, &self.own)])
    }

    fn is_present(&self, name: &NodeName) -> bool {
        *name == self.config.name || self.present.contains_key(name)
    }

    fn has_saved(&self, name: &NodeName) -> bool {
        self.stops().any(|(other, stop)| other == name && *stop != LastStop::Unknown)
    }
}

/// Whether the ring consists of this node alone.
pub fn is_only_member(config: &RingConfig, name: &NodeName) -> bool {
    matches!(&config.members[..], [only] if only.name == *name)
}

#[cfg(test)]
mod tests {
    use memring_protocol::ring::{Epoch, MemberStatus, RingId, RingMember, Share};

    use super::*;

    const WAIT: Duration = Duration::from_secs(60);

    fn at(seconds: u64) -> Mono {
        Mono(0).after(Duration::from_secs(seconds))
    }

    fn name(number: u16) -> NodeName {
        NodeName::new(&format!("n{number}")).unwrap()
    }

    fn share() -> Share {
        Share { zone: String::new(), weight: 100 }
    }

    fn stopped_in(ring: u64, epoch: u64, members: &[u16]) -> LastStop {
        let member = |number: &u16| RingMember {
            name: name(*number),
            slot: Slot::new(*number).unwrap(),
            share: share(),
            standing: MemberStatus::Active,
        };
        let config = RingConfig {
            ring_id: RingId(ring),
            epoch: Epoch(epoch),
            cluster: "memring".to_owned(),
            replicas: 3,
            vnodes: 16,
            members: members.iter().map(member).collect(),
        };
        LastStop::Member { config, acknowledged_single_copies: false }
    }

    /// The view of n1, which has begun its search at time 0. The other stops are those of n2, n3 and so on.
    fn restart(stops: &[LastStop]) -> ClusterRestart {
        let config = RestartConfig { name: name(1), wait: WAIT, nodes_total: None, replicas: 3, vnodes: 16 };
        let mut restart = ClusterRestart::new(config, stops[0].clone());
        let others = || (2..).map(name).zip(&stops[1..]);

        restart.set_present(at(0), others().map(|(name, _)| (name, 1)));
        assert_eq!(restart.founders(at(0)), Founders::Undecided);
        others().for_each(|(name, stop)| restart.on_last_stop(&name, stop.clone()));
        restart
    }

    fn earlier(present: &[u16], absent: &[u16]) -> Founders {
        Founders::Earlier {
            present: present.iter().copied().map(name).collect(),
            absent: absent.iter().map(|number| (name(*number), share())).collect(),
        }
    }

    #[test]
    fn the_members_of_the_newest_config_found_the_ring() {
        let last = stopped_in(1, 5, &[2, 3, 4]);
        let stops = [stopped_in(1, 3, &[1, 2, 3, 4]), last.clone(), last.clone(), last, LastStop::Unknown];
        assert_eq!(restart(&stops).founders(at(0)), earlier(&[2, 3, 4], &[]));
    }

    #[test]
    fn a_missing_member_is_awaited_and_stays_only_if_all_keys_have_a_quorum_without_it() {
        let of_five = stopped_in(1, 1, &[1, 2, 3, 4, 5]);
        for (present, expected) in
            [(4, earlier(&[1, 2, 3, 4], &[5])), (3, earlier(&[1, 2, 3], &[])), (2, Founders::All)]
        {
            let mut restart = restart(&vec![of_five.clone(); present]);
            let missing = (present as u16 + 1..=5).map(name).collect();
            let awaited = Awaited { loading: LiteMap::new(), missing, until: at(60) };
            assert_eq!(restart.founders(at(59)), Founders::Awaited(awaited));
            assert_eq!(restart.founders(at(60)), expected);
        }
    }

    #[test]
    fn a_loading_node_is_awaited_only_while_it_advances_and_not_for_ever() {
        let of_three = stopped_in(1, 1, &[1, 2, 3]);
        let waits_until = |percent_at: fn(u64) -> u8| {
            let mut restart = restart(&[of_three.clone(), of_three.clone()]);
            (0..).find(|second| {
                restart.on_loading(at(*second), name(3), percent_at(*second));
                !matches!(restart.founders(at(*second)), Founders::Awaited(_))
            })
        };

        assert_eq!(waits_until(|_| 7), Some(60));
        assert_eq!(waits_until(|second| (second / 10).min(50) as u8), Some(530));
        assert_eq!(waits_until(|second| (second % 2) as u8), Some(231), "it restarts in a loop");
    }

    #[test]
    fn a_node_that_was_alone_founds_the_ring_only_if_the_others_have_left_it_their_items() {
        assert_eq!(restart(&[stopped_in(1, 3, &[2]), LastStop::Alone]).founders(at(0)), earlier(&[2], &[]));

        for other in [LastStop::Unknown, LastStop::Alone, stopped_in(1, 3, &[1, 2])] {
            assert_eq!(restart(&[other, LastStop::Alone]).founders(at(0)), Founders::All);
        }
    }

    #[test]
    fn nodes_of_different_rings_wait_for_nobody() {
        let stops = [stopped_in(1, 1, &[1, 3]), stopped_in(2, 1, &[2, 4])];
        assert_eq!(restart(&stops).founders(at(0)), Founders::All);
    }
}
