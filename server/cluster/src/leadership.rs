//! The rule for who should lead a partition: its first healthy replica with a complete copy.
//!
//! Only the present leader applies the rule, so nodes that disagree about a peer never compete. A member becomes a
//! *candidate* once its [`Condition`] has been the same for a *hold time*. That time doubles whenever it gets worse
//! after it was given partitions, so leadership does not follow a member that flaps, or that leading makes slow.

use std::time::Duration;

use litemap::LiteMap;
use memring_protocol::level::majority;
use memring_protocol::version::Slot;

use crate::now::Mono;

/// The first hold time. A shorter stall or recovery is not worth a transfer.
const HOLD_MIN: Duration = Duration::from_secs(2);

/// The longest hold time. A member that has led for this long without a fault starts again with the shortest.
const HOLD_MAX: Duration = Duration::from_secs(300);

/// What decides whether a member should lead.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Condition {
    /// Whether it is healthy, has complete copies, and is not about to stop.
    pub is_fit: bool,
    /// The members that it cannot reach.
    pub unreachable: Vec<Slot>,
    /// Whether it reports that this node is slow. A node cannot measure that itself.
    pub finds_me_slow: bool,
}

/// The members' conditions, as this node has followed them.
#[derive(Debug, Default)]
pub struct Leadership {
    members: LiteMap<Slot, Member>,
}

#[derive(Debug, Default)]
struct Member {
    condition: Condition,
    /// When its fitness or its links last changed.
    changed_at: Mono,
    /// When it last did not find this node slow.
    not_slow_at: Mono,
    /// When it was last given partitions, unless it has relapsed since.
    transferred_at: Option<Mono>,
    relapses: u32,
    is_candidate: bool,
    /// Whether it has found this node slow for [`HOLD_MIN`].
    objects: bool,
}

/// How badly a replica would lead. The fields are in the order of their weight.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Penalty {
    unreachable_replicas: usize,
    is_slow: bool,
    /// Some coordinator would need a relay.
    has_cut_link: bool,
}

impl Leadership {
    /// Records the conditions of all members, this node included. Returns whether any successor may have changed.
    pub fn update(&mut self, now: Mono, conditions: LiteMap<Slot, Condition>) -> bool {
        self.members.retain(|slot, _| conditions.contains_key(slot));

        let mut has_changed = false;
        for (slot, condition) in conditions {
            has_changed |= self.members.entry(slot).or_default().update(now, condition);
        }
        has_changed
    }

    /// Returns the replica that should lead in place of `me`, if there is one.
    pub fn successor(&self, me: Slot, replicas: &[Slot]) -> Option<Slot> {
        let penalty = |slot: Slot| {
            let unreachable = &self.members.get(&slot).filter(|member| member.is_candidate)?.condition.unreachable;
            Some(Penalty {
                unreachable_replicas: replicas.iter().filter(|replica| unreachable.contains(replica)).count(),
                is_slow: slot == me && self.is_slow_for(replicas),
                has_cut_link: !unreachable.is_empty(),
            })
        };

        // While this node's own links change, the others' reports on the same fault are still on their way.
        penalty(me)?;

        let candidates = replicas.iter().enumerate().filter_map(|(index, slot)| Some((penalty(*slot)?, index)));
        let (_, best) = candidates.min()?;
        Some(replicas[best]).filter(|best| *best != me)
    }

    /// Whether clients suffer while `me` leads these replicas.
    pub fn is_urgent(&self, me: Slot, replicas: &[Slot]) -> bool {
        let has_cut_link = self.members.get(&me).is_some_and(|member| !member.condition.unreachable.is_empty());
        has_cut_link || self.is_slow_for(replicas)
    }

    /// Whether a majority of these replicas finds this node slow. One slow link thus moves nothing.
    pub fn is_slow_for(&self, replicas: &[Slot]) -> bool {
        let objects = |slot: &&Slot| self.members.get(*slot).is_some_and(|member| member.objects);
        replicas.iter().filter(objects).count() >= majority(replicas.len())
    }

    /// How many members find this node slow.
    pub fn objections(&self) -> usize {
        self.members.values().filter(|member| member.objects).count()
    }

    /// Records that a transfer to this member has begun.
    pub fn on_transfer(&mut self, now: Mono, successor: Slot) {
        if let Some(member) = self.members.get_mut(&successor) {
            member.transferred_at = Some(now);
        }
    }

    /// Records that a transfer to this member has failed, which has made writes wait in vain.
    pub fn on_failed_transfer(&mut self, now: Mono, successor: Slot) {
        if let Some(member) = self.members.get_mut(&successor) {
            member.relapse(now);
            member.changed_at = now;
            member.is_candidate = false;
        }
    }
}

impl Member {
    fn update(&mut self, now: Mono, condition: Condition) -> bool {
        let has_changed =
            condition.is_fit != self.condition.is_fit || condition.unreachable != self.condition.unreachable;
        if has_changed {
            self.changed_at = now;
        }
        if !condition.is_fit || condition.unreachable.len() > self.condition.unreachable.len() {
            self.relapse(now);
        }
        if !condition.finds_me_slow {
            self.not_slow_at = now;
        }
        self.condition = condition;

        let before = (self.is_candidate, self.objects);
        let hold = HOLD_MIN.saturating_mul(2_u32.saturating_pow(self.relapses)).min(HOLD_MAX);
        self.is_candidate = self.condition.is_fit && now.since(self.changed_at) >= hold;
        self.objects = now.since(self.not_slow_at) >= HOLD_MIN;
        has_changed || before != (self.is_candidate, self.objects)
    }

    fn relapse(&mut self, now: Mono) {
        if let Some(transferred_at) = self.transferred_at.take() {
            self.relapses = if now.since(transferred_at) < HOLD_MAX { self.relapses.saturating_add(1) } else { 0 };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slots() -> [Slot; 3] {
        [0, 1, 2].map(|number| Slot::new(number).unwrap())
    }

    fn fit() -> Condition {
        Condition { is_fit: true, ..Condition::default() }
    }

    fn update(leadership: &mut Leadership, second: u64, conditions: &[Condition; 3]) {
        leadership.update(Mono(second * 1_000_000), slots().into_iter().zip(conditions.clone()).collect());
    }

    #[test]
    fn the_first_healthy_replica_should_lead() {
        let [a, b, c] = slots();
        let cut = |other| Condition { unreachable: vec![other], ..fit() };
        let objecting = || Condition { finds_me_slow: true, ..fit() };

        for (me, conditions, expected) in [
            (a, [fit(), fit(), fit()], None),
            (c, [fit(), fit(), fit()], Some(a)),
            (c, [Condition::default(), fit(), fit()], Some(b)),
            (a, [cut(b), Condition::default(), fit()], Some(c)),
            (c, [cut(b), cut(a), fit()], None),
            (a, [fit(), objecting(), fit()], None),
            (a, [fit(), objecting(), objecting()], Some(b)),
        ] {
            let mut leadership = Leadership::default();
            update(&mut leadership, 0, &conditions);
            assert_eq!(leadership.successor(me, &slots()), None, "nothing moves before the hold time");

            update(&mut leadership, 2, &conditions);
            assert_eq!(leadership.successor(me, &slots()), expected, "{conditions:?}");
        }
    }

    #[test]
    fn a_member_that_relapses_waits_ever_longer_until_it_has_led_without_a_fault() {
        let [a, b, _] = slots();
        let mut leadership = Leadership::default();
        let mut second = 0;

        let waits = [1, 1, 1, 1, 1, 1, 1, 1, 300, 1].map(|leads_for| {
            let began = second;
            update(&mut leadership, second, &[fit(), fit(), fit()]);
            while leadership.successor(b, &slots()).is_none() {
                second += 1;
                update(&mut leadership, second, &[fit(), fit(), fit()]);
            }
            let waited = second - began;

            leadership.on_transfer(Mono(second * 1_000_000), a);
            second += leads_for;
            update(&mut leadership, second, &[Condition::default(), fit(), fit()]);
            waited
        });

        assert_eq!(waits, [2, 4, 8, 16, 32, 64, 128, 256, 300, 2]);
    }
}
