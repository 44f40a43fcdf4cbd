//! `config get cluster`: the node list, with the version number by which ElastiCache clients recognise a newer list.
//!
//! Such a client keeps its list until it sees a higher version, on any node. Versions have 32 bits. The epoch and the
//! members' start times do not show when a member went down, so a node cannot compute a version alone. A node with a
//! new list queries the versions that the others have advertised, and takes this list's version or the next free one.
//! Versions travel with the statistics that nodes exchange anyway, where earlier releases ignore them.
//! `report::discovery` builds the list.

use std::time::Duration;

use memring_protocol::key::Token;
use memring_protocol::message::{ControlReply, ControlRequest, Reply, Request};
use memring_protocol::text::{ErrorReply, Response};
use memring_protocol::version::{STAMP_EPOCH_UNIX_MS, Slot};

use super::Commands;
use super::members::others_up;
use crate::cluster::quorum::Slots;
use crate::effect::{Effect, Ticket};
use crate::now::Mono;
use crate::report::discovery::{config_text, node_list};
use crate::state::members::{AdvertisedList, ListVersion};
use crate::worker::runtime::context::Context;
use crate::worker::runtime::ops::OpId;
use crate::worker::runtime::purpose::Purpose;

/// After this time the command is answered without the missing replies.
const QUERY_TIMEOUT: Duration = Duration::from_millis(300);

/// How often the others are queried about an unchanged list: they may have advertised another list since.
const QUERY_INTERVAL: Duration = Duration::from_secs(10);

/// A list that waits for its version.
#[derive(Debug)]
pub(crate) struct NodeListOp {
    ticket: Ticket,
    list: String,
    min_version: u32,
    /// What the members that have replied advertise.
    others: Vec<ListVersion>,
    waiting: Slots,
}

impl Commands {
    /// Answers at once if the list is unchanged and its version was verified recently. Otherwise queries the others.
    pub(crate) fn start_node_list(&mut self, ctx: &mut Context<'_>, ticket: Ticket) {
        let Some((list, newest_start)) = node_list(ctx.shared, ctx.topology) else {
            // memcached gives the same answer. Clients then keep the address that they have.
            return ctx.effects.push(Effect::Respond(ticket, Response::Failed(ErrorReply::Unknown)));
        };

        let AdvertisedList { list: advertised, queried_at } = ctx.shared.cluster.advertised_list();
        if advertised.version > 0
            && advertised.digest == digest_of(&list)
            && ctx.mono().since(queried_at) < QUERY_INTERVAL
        {
            return ctx.effects.push(Effect::Respond(ticket, list_response(advertised.version, &list)));
        }

        let waiting = others_up(ctx.topology);
        let min_version = seconds_of(newest_start.min(ctx.cluster_time().0));
        let op = NodeListOp { ticket, list, min_version, others: Vec::new(), waiting: waiting.clone() };
        let id = self.lists.insert(op);
        self.lists.set_timer(ctx.mono().after(QUERY_TIMEOUT), id, ctx);

        for slot in waiting {
            if !ctx.call(slot, Purpose::List(id), Request::Control(ControlRequest::Stats)) {
                self.on_list_version(ctx, id, slot, None);
            }
        }
        self.check_node_list(ctx, id);
    }

    /// Records the version that another node has advertised. `reply` is `None` if it was lost.
    pub(crate) fn on_list_version(&mut self, ctx: &mut Context<'_>, id: OpId, from: Slot, reply: Option<Reply>) {
        let Some(op) = self.lists.get_mut(id) else { return };
        op.waiting.retain(|slot| *slot != from);
        if let Some(Reply::Control(ControlReply::Stats(counts))) = reply {
            op.others.extend(ListVersion::from_counts(&counts));
        }
        self.check_node_list(ctx, id);
    }

    fn check_node_list(&mut self, ctx: &mut Context<'_>, id: OpId) {
        if self.lists.get(id).is_some_and(|op| op.waiting.is_empty()) {
            self.finish_node_list(ctx, id);
        }
    }

    /// Answers with the versions that have arrived.
    pub(crate) fn finish_node_list(&mut self, ctx: &mut Context<'_>, id: OpId) {
        let Some(NodeListOp { ticket, list, min_version, others, waiting }) = self.lists.close(id, ctx) else { return };

        // If a reply is missing, query again next time.
        let queried_at = if waiting.is_empty() { ctx.mono() } else { Mono(0) };
        let next = |last| next_version(digest_of(&list), min_version, last, &others);
        let advertised = ctx.shared.cluster.advertise_list(queried_at, next);

        ctx.effects.push(Effect::Respond(ticket, list_response(advertised.version, &list)));
    }
}

/// Returns the highest advertised version if it belongs to this list alone, and otherwise the next one.
fn next_version(digest: u64, min_version: u32, own: ListVersion, others: &[ListVersion]) -> ListVersion {
    let all = || others.iter().copied().chain([own]);
    let highest = all().map(|advertised| advertised.version).max().unwrap_or_default();
    let is_this_list =
        highest > 0 && all().all(|advertised| advertised.version < highest || advertised.digest == digest);

    let version = if is_this_list { highest } else { (highest + 1).max(min_version) };
    ListVersion { version, digest }
}

/// Returns the lowest version for a list whose newest member started at `unix_ms`: the seconds since 2025. If all nodes
/// restart and forget their versions, the next version is thus still higher than those that clients remember.
fn seconds_of(unix_ms: u64) -> u32 {
    let seconds = unix_ms.saturating_sub(STAMP_EPOCH_UNIX_MS) / 1000;
    u32::try_from(seconds).unwrap_or(u32::MAX).clamp(1, i32::MAX as u32 / 2)
}

fn digest_of(list: &str) -> u64 {
    Token::of(list.as_bytes()).0
}

fn list_response(version: u32, list: &str) -> Response {
    config_text("cluster", &format!("{version}\n{list}\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advertised(version: u32, digest: u64) -> ListVersion {
        ListVersion { version, digest }
    }

    #[test]
    fn a_list_has_one_version_and_the_next_list_a_higher_one() {
        let none = ListVersion::default();
        for (own, others, version) in [
            // The first list of a ring, and nodes that are queried at the same moment.
            (none, &[][..], 900),
            (none, &[none, none], 900),
            // Some node has advertised it.
            (none, &[advertised(950, 1)], 950),
            (advertised(950, 1), &[advertised(950, 1), none], 950),
            (advertised(940, 7), &[advertised(950, 1)], 950),
            // It is another one.
            (advertised(950, 7), &[advertised(950, 7)], 951),
            (advertised(10, 7), &[], 900),
            // It was advertised before another one, and is advertised again.
            (advertised(950, 1), &[advertised(951, 7)], 952),
            // Two lists have met under one number.
            (advertised(950, 1), &[advertised(950, 7)], 951),
        ] {
            assert_eq!(next_version(1, 900, own, others), advertised(version, 1), "{own:?} {others:?}");
        }
    }

    #[test]
    fn versions_are_seconds_at_least_and_fit_31_bits() {
        assert_eq!(seconds_of(STAMP_EPOCH_UNIX_MS + 61_999), 61);
        assert_eq!(seconds_of(0), 1, "clients take 0 for none");
        assert!(next_version(1, seconds_of(u64::MAX), ListVersion::default(), &[]).version <= i32::MAX as u32);
    }
}
