//! The source's side of recovery: answers the fetches of replicas that recover their copies.

use memring_protocol::message::{DeltaRequest, FetchRequest, Refusal};

use super::LocalCopies;
use crate::effect::Effect;
use crate::now::Now;
use crate::replica::pages::ReplyTo;
use crate::replica::{self, delta};
use crate::store::{DiskRead, KnownEntries, LoadOutcome};

impl LocalCopies {
    /// Answers another replica's fetch. Entries that it lists as `known` are sent without their values.
    pub(in crate::control) fn send_page(
        &mut self,
        now: Now,
        to: ReplyTo,
        fetch: &FetchRequest,
        known: KnownEntries<'_>,
        effects: &mut Vec<Effect>,
    ) {
        let (mut page, holes) = replica::answer_fetch(&self.shared, &self.shared.topology(), now.cluster, fetch, known);

        // `Recovering` would let the requester re-found the partition without our saved copy. `Busy` makes it retry.
        for fetched in &mut page.partitions {
            if fetched.state == Err(Refusal::Recovering) && self.saved.may_keep(fetched.partition) {
                fetched.state = Err(Refusal::Busy);
            }
        }

        self.pages.send(to, page, holes, effects);
    }

    /// Answers another replica's delta request with the entries in which the two copies differ.
    pub(in crate::control) fn send_delta(
        &mut self,
        now: Now,
        to: ReplyTo,
        request: &DeltaRequest,
        effects: &mut Vec<Effect>,
    ) {
        let roles = &self.shared.roles;
        let can_serve = |partition| self.saved.check_can_serve(partition, roles.is_synced(partition), request.saved);
        let (mut page, holes) = delta::answer(&self.shared, &self.shared.topology(), now.cluster, request, &can_serve);

        if let Some(delta) = &mut page.delta {
            delta.acknowledges_single_copies = self.acknowledges_single_copies();
        }
        self.pages.send(to, page, holes, effects);
    }

    pub(in crate::control) fn on_disk_read(
        &mut self,
        now: Now,
        read: DiskRead,
        loaded: &LoadOutcome,
        effects: &mut Vec<Effect>,
    ) {
        self.pages.on_read(now.mono, read, loaded, effects);
    }
}
