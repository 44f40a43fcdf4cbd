//! The planned operations and faults of one side.

use std::rc::Rc;

use memring_mirror::LOST_AFTER;
use memring_tests::sim::network::NetConditions;
use memring_tests::sim::steps::{millis, seconds};
use tokio::time::sleep;

use super::World;
use super::region::{Region, Shape};
use super::server::Route;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Event {
    Nothing,
    Restart,
    RollingRestart,
    WholeRestart,
    Join,
    Drain,
    CancelDrain,
    Replace,
    ChangeWeight,
    ChangeReplicas,
    Crash,
    TwoCrashes,
    Pause,
    LongPause,
    Isolate,
    BadNetwork,
    /// The balancer leads to a new cluster, and the old one stays up.
    Switch,
    /// Deletes of other keys displace the source's logs.
    Overflow,
    /// Somebody flushes the target.
    Empty,
}

impl Event {
    /// The events that this cluster can have.
    pub(super) fn possible(region: &Region, is_source: bool) -> Vec<Self> {
        let shape = region.shape.get();
        let members = region.members().len();

        let mut events = vec![Self::Nothing, Self::WholeRestart, Self::Pause, Self::Switch];
        events.push(if is_source { Self::Overflow } else { Self::Empty });

        // Those make the mirror copy everything again, which hides its mistakes. So the others are more frequent.
        events.extend(if is_source {
            vec![Self::Pause; 3]
        } else {
            [Self::Nothing, Self::Nothing, Self::Pause].repeat(3)
        });

        // With `--expect 1`, a second node would found a ring of its own.
        if members > 1 {
            events.extend([Self::Restart, Self::RollingRestart, Self::Join, Self::Replace, Self::ChangeWeight]);
            events.extend([Self::Restart, Self::Restart, Self::RollingRestart, Self::Isolate]);
            events.extend([Self::CancelDrain, Self::ChangeReplicas, Self::LongPause, Self::Isolate, Self::BadNetwork]);
        }
        if members > 2 {
            events.push(Self::Drain);
        }

        // A target that loses an acknowledged write can return to an older value, which is a stated limit.
        if is_source || shape.replicas == 1 || region.write_copies() > 1 {
            events.extend([Self::Crash, Self::Crash]);
        }
        if is_source && members > 2 {
            events.push(Self::TwoCrashes);
        }
        events.retain(|event| *event != Self::WholeRestart || members >= shape.nodes);
        events
    }

    /// How many nodes lose changes, or are silent for too long. A planned stop does so only if the mirror is away.
    pub(super) fn lost_logs(self, is_mirror_away: bool) -> usize {
        match self {
            Self::WholeRestart | Self::Switch | Self::Overflow => usize::MAX,
            Self::TwoCrashes => 2,
            Self::Crash | Self::LongPause => 1,
            Self::RollingRestart | Self::ChangeReplicas if is_mirror_away => usize::MAX,
            Self::Restart | Self::Drain | Self::Replace | Self::ChangeWeight => is_mirror_away.into(),
            _ => 0,
        }
    }

    pub(super) fn keeps_ring(self) -> bool {
        !matches!(self, Self::WholeRestart | Self::Switch | Self::Crash | Self::TwoCrashes)
    }

    /// The fewest copies of a write during the event. A node leaves a ring of two before it stops.
    pub(super) fn write_copies(self, region: &Region) -> usize {
        let is_restart =
            matches!(self, Self::Restart | Self::RollingRestart | Self::ChangeWeight | Self::ChangeReplicas);
        if region.members().len() == 2 && (is_restart || self == Self::CancelDrain) { 1 } else { region.write_copies() }
    }

    /// Whether a cluster of this shape can lose items without becoming another ring.
    pub(super) fn loses_items(self, shape: Shape) -> bool {
        match self {
            _ if shape.nodes == 1 => false,
            Self::Crash | Self::LongPause => shape.replicas == 1 || shape.is_cold || shape.is_level_one,
            _ => self == Self::TwoCrashes,
        }
    }
}

impl World {
    pub(super) async fn perform(&self, event: Event, route: &Rc<Route>) {
        sleep(millis(self.below(2000) as u64)).await;

        let region = route.region();
        let node = self.choose(&region.members());
        let downtime = millis(self.choose(&[0, 300, 2000, 4000, 7000]));
        self.trace(|| format!("{event:?} of {} for {downtime:?}", region.cluster().address_of(node)));

        // The event meets changes that the mirror has not read yet.
        self.change_many().await;

        match event {
            Event::Nothing => {}
            Event::Restart => region.restart(node, downtime).await,
            Event::RollingRestart | Event::ChangeReplicas => {
                if event == Event::ChangeReplicas {
                    region.shape.update(|shape| Shape { replicas: if shape.replicas == 2 { 3 } else { 2 }, ..shape });
                    region.cluster().given_replicas.fill(Some(region.shape.get().replicas));
                }
                for member in region.members() {
                    region.restart(member, downtime / 4).await;
                }
            }
            Event::WholeRestart => {
                region.restart_all(downtime).await;

                // A target that saves no items returns as another, empty cluster.
                if Rc::ptr_eq(route, &self.target) && !region.shape.get().has_data_dir {
                    self.excuse_until_noticed();
                }
            }
            Event::Join => region.join().await,
            Event::Drain => region.drain(node).await,
            Event::CancelDrain => {
                region.cluster().drain(node);
                sleep(downtime / 4).await;
                region.cluster().operate(node, |control, now, effects| control.cancel_drain(now, effects));
                sleep(seconds(2)).await;
            }
            Event::Replace => {
                region.join().await;
                region.remove(node).await;
            }
            Event::ChangeWeight => {
                region.cluster().weights[node] -= 15;
                region.restart(node, downtime).await;
            }
            Event::Crash | Event::TwoCrashes => {
                let nodes = if event == Event::Crash { vec![node] } else { region.members()[..2].to_vec() };
                nodes.iter().for_each(|node| region.crash(*node));
                sleep(downtime).await;
                nodes.iter().for_each(|node| region.start(*node));
            }
            Event::Pause | Event::LongPause => {
                region.cluster().pause(node);
                sleep(if event == Event::Pause { seconds(1) + 2 * downtime } else { LOST_AFTER + seconds(8) }).await;
                region.cluster().resume(node);
            }
            Event::Isolate => {
                region.cluster().isolate(node);
                sleep(seconds(1) + downtime).await;
                region.cluster().network.heal();
            }
            Event::BadNetwork => {
                // TCP loses no single frame.
                region.cluster().network.conditions = NetConditions { frame_loss: 0.0, ..NetConditions::degraded() };
                sleep(seconds(4)).await;
                region.cluster().network.conditions = NetConditions::good();
            }
            Event::Switch => self.switch(route).await,
            Event::Overflow => self.overflow(&region).await,
            Event::Empty => {
                self.excuse_until_noticed();
                region.call_any(&["flush_all".to_owned()]).await;
            }
        }

        // At level `one`, a node that returns serves older values until it has its hints, also to the checker.
        let has_returned = matches!(event, Event::Pause | Event::LongPause | Event::Isolate);
        if has_returned
            && Rc::ptr_eq(route, &self.target)
            && region.shape.get().is_level_one
            && region.members().len() > 1
        {
            self.excuse_until_noticed();
        }

        route.region().until_healthy().await;
        self.trace(|| format!("end of {event:?}"));
    }

    async fn switch(&self, route: &Rc<Route>) {
        let is_source = Rc::ptr_eq(route, &self.source);
        let subnet = route.region().cluster().subnets[0] + 1;
        let new = Region::new(Shape::SINGLE, is_source, subnet, self.origin, self.seed);
        new.until_healthy().await;

        self.excuse_until_noticed();
        route.regions.borrow_mut().push(new);
        if is_source {
            self.clients.forget(|_| true);
        }
    }

    /// Logs more than the 1 MiB that a node keeps, if the node has the key.
    async fn overflow(&self, region: &Region) {
        let deletes = vec![format!("delete {}", "x".repeat(250)); 200];
        for _ in 0..21 {
            region.call_any(&deletes).await;
        }
    }
}
