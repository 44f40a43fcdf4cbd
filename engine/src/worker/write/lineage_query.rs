//! Asks the other replicas for the lineage of a key's latest versions, if the leader's own log cannot decide a retry.

use memring_messages::{LINEAGE_RECORDS_MAX, LineageQuery, Reply, Request};

use super::leader::{Leader, WritePhase};
use super::retry::FetchedLineage;
use crate::worker::runtime::context::Context;
use crate::worker::runtime::ops::OpId;
use crate::worker::runtime::purpose::Purpose;

impl Leader {
    /// Has a retry wait for more records. It is in doubt if all replicas have answered already.
    #[cold]
    pub(super) fn await_lineage(&mut self, ctx: &mut Context<'_>, id: OpId) {
        let Some(write) = self.writes.get_mut(id) else { return };
        let query = LineageQuery { token: write.request.key.digest().token().0, after: write.request.id.0 };
        let replicas = ctx.current_replicas(write.request.key.partition());

        let fetched = write.fetched.get_or_insert_with(|| {
            let mut pending = 0;
            for &slot in replicas {
                let can_answer = Some(slot) != ctx.topology.me() && ctx.shared.can_answer(ctx.topology, slot);
                pending += usize::from(can_answer && ctx.call(slot, Purpose::Lineage(id), Request::Lineage(query)));
            }
            Box::new(FetchedLineage { records: Vec::new(), pending })
        });
        if fetched.pending == 0 {
            return self.leave_in_doubt(ctx, id);
        }

        write.phase = WritePhase::AwaitLineage;
        let deadline = write.deadline;
        self.writes.set_timer(deadline, id, ctx);
    }

    /// Tries the write again with a replica's records. `reply` is `None` if it was lost.
    #[cold]
    pub(crate) fn on_lineage_reply(&mut self, ctx: &mut Context<'_>, id: OpId, reply: Option<Reply>) {
        let Some(write) = self.writes.get_mut(id) else { return };
        let Some(fetched) = &mut write.fetched else { return };

        fetched.pending -= 1;
        if let Some(Reply::Lineage(records)) = reply {
            fetched.records.extend(records.into_iter().take(LINEAGE_RECORDS_MAX));
        }

        if matches!(write.phase, WritePhase::AwaitLineage) {
            write.phase = WritePhase::AwaitTerm;
            self.advance(ctx, id);
        }
    }
}
