//! Finds the lineage of a key's latest versions: in this node's log, or on the other replicas if that cannot decide a retry.

use std::time::Duration;

use memring_messages::{LINEAGE_RECORDS_MAX, Lineage, LineageQuery, LineageRecord, Reply, Request, WriteRequest};
use memring_protocol::key::Key;
use memring_protocol::version::Stamp;

use super::operation::WRITE_TIMEOUT;
use crate::worker::runtime::context::Context;
use crate::worker::runtime::ops::OpId;
use crate::worker::runtime::purpose::Purpose;

/// What a retry has learned from the other replicas about the lineage of its key's versions.
#[derive(Debug)]
pub(super) struct FetchedLineage {
    pub(super) records: Vec<LineageRecord>,
    /// How many replicas may still answer.
    pub(super) pending: usize,
}

impl FetchedLineage {
    pub(super) fn query_replicas(ctx: &mut Context<'_>, id: OpId, request: &WriteRequest) -> Self {
        let query = LineageQuery { token: request.key.digest().token().0, after: request.id.0 };

        let mut pending = 0;
        for &slot in ctx.current_replicas(request.key.partition()) {
            let can_answer = Some(slot) != ctx.topology.me() && ctx.shared.peers.can_answer(ctx.topology, slot);
            pending += usize::from(can_answer && ctx.call(slot, Purpose::Lineage(id), Request::Lineage(query)));
        }
        Self { records: Vec::new(), pending }
    }

    /// `reply` is `None` if it was lost.
    pub(super) fn on_reply(&mut self, reply: Option<Reply>) {
        self.pending -= 1;
        if let Some(Reply::Lineage(records)) = reply {
            self.records.extend(records.into_iter().take(LINEAGE_RECORDS_MAX));
        }
    }
}

/// Returns the lineage of a version that is sent again, if a retry may still ask for it.
pub(super) fn recent_lineage(ctx: &Context<'_>, key: &Key, stamp: Stamp) -> Option<Lineage> {
    let age = Duration::from_millis(ctx.cluster_time().0.saturating_sub(stamp.unix_ms()));
    if age < WRITE_TIMEOUT { ctx.shared.lineage.find(key.digest().token(), stamp) } else { None }
}
