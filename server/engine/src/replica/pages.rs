//! Holds the pages that another replica fetches, until their holes ([`MissingValue`]) are filled from disk.

use std::collections::BTreeMap;
use std::time::Duration;

use memring_cluster::now::Mono;
use memring_messages::{Message, Reply};
use memring_protocol::entry::Body;
use memring_protocol::message::{FetchReply, Refusal, RequestId};
use memring_protocol::version::EvictionMark;
use memring_store::MissingValue;
use memring_store::disk::{DiskRead, LoadOutcome};

use crate::effect::{Effect, LinkId};

/// The most pages that wait. Each replica requests a few at a time; further requests are refused and retried.
const PAGES_MAX: usize = 64;

/// If disk reads have timed out for every page for this long, pages are sent without those values: a disk that hangs
/// must not keep other replicas incomplete.
const TIMING_OUT_MAX: Duration = Duration::from_secs(10);

/// The link and the id of a peer's request, which address the reply.
#[derive(Clone, Copy)]
pub(crate) struct ReplyTo {
    pub(crate) link: LinkId,
    pub(crate) id: RequestId,
}

struct PendingPage {
    to: ReplyTo,
    reply: FetchReply,
    holes_left: usize,
    /// Entries whose values could not be read.
    lost: Vec<MissingValue>,
    has_timed_out: bool,
}

#[derive(Default)]
pub(crate) struct PendingPages {
    pages: BTreeMap<u64, PendingPage>,
    /// For each disk read under way: the holes that it fills, with the numbers of their pages.
    holes: BTreeMap<DiskRead, Vec<(u64, MissingValue)>>,
    last_page_number: u64,
    timing_out_since: Option<Mono>,
}

impl PendingPages {
    /// Answers with a page, now or once its values are here.
    pub(crate) fn send(&mut self, to: ReplyTo, reply: FetchReply, holes: Vec<MissingValue>, effects: &mut Vec<Effect>) {
        let page = PendingPage { to, reply, holes_left: holes.len(), lost: Vec::new(), has_timed_out: false };
        if holes.is_empty() {
            return effects.push(page.answer());
        }
        if self.pages.len() >= PAGES_MAX {
            return effects.push(page.refuse());
        }

        self.last_page_number += 1;
        for hole in holes {
            let waiting = self.holes.entry(hole.read).or_default();
            waiting.push((self.last_page_number, hole));
            if waiting.len() == 1 {
                effects.push(Effect::ReadDisk(hole.read));
            }
        }
        self.pages.insert(self.last_page_number, page);
    }

    /// Answers without the entries of a page, so that the peer requests them again.
    pub(crate) fn refuse(to: ReplyTo, reply: FetchReply) -> Effect {
        PendingPage { to, reply, holes_left: 0, lost: Vec::new(), has_timed_out: false }.refuse()
    }

    /// Fills the holes that have waited for this read, and answers with the pages that have no more.
    pub(crate) fn on_read(&mut self, now: Mono, read: DiskRead, loaded: &LoadOutcome, effects: &mut Vec<Effect>) {
        for (number, hole) in self.holes.remove(&read).unwrap_or_default() {
            let Some(page) = self.pages.get_mut(&number) else { continue };
            page.fill(hole, loaded);

            if page.holes_left == 0
                && let Some(page) = self.pages.remove(&number)
            {
                effects.push(self.finish(now, page));
            }
        }
    }

    /// Refuses a page with a read that timed out, so that the peer retries, until [`TIMING_OUT_MAX`] has passed.
    fn finish(&mut self, now: Mono, page: PendingPage) -> Effect {
        if !page.has_timed_out {
            self.timing_out_since = None;
            return page.answer();
        }

        let since = *self.timing_out_since.get_or_insert(now);
        if now.since(since) < TIMING_OUT_MAX { page.refuse() } else { page.answer() }
    }
}

impl PendingPage {
    fn fill(&mut self, hole: MissingValue, loaded: &LoadOutcome) {
        debug_assert!(self.holes_left > 0, "each hole is filled once");

        let (_, entry) = &mut self.reply.entries[hole.entry];
        match (&mut entry.body, loaded) {
            (Body::Item(item), LoadOutcome::Value(value)) => item.value = value.clone(),
            _ => self.lost.push(hole),
        }

        self.has_timed_out |= matches!(loaded, LoadOutcome::TimedOut);
        self.holes_left -= 1;
    }

    /// Sends the page without its unreadable values. These count as evicted, so they raise the page's eviction marks.
    fn answer(mut self) -> Effect {
        debug_assert!(self.holes_left == 0 || self.reply.entries.is_empty(), "no entry is sent with an unread value");

        // Remove from the back, so that the indexes of the other holes stay valid.
        self.lost.sort_unstable_by_key(|hole| hole.entry);
        for hole in self.lost.iter().rev() {
            let (key, entry) = self.reply.entries.remove(hole.entry);
            let of_key = self.reply.partitions.iter_mut().filter(|fetched| fetched.partition == key.partition());
            for state in of_key.filter_map(|fetched| fetched.state.as_mut().ok()) {
                state.eviction_mark = state.eviction_mark.merge(EvictionMark::of(entry.version));
            }
        }

        Effect::Answer(self.to.link, Message::Reply(self.to.id, Reply::Fetch(self.reply)))
    }

    fn refuse(mut self) -> Effect {
        self.reply.entries.clear();
        self.lost.clear();
        for fetched in &mut self.reply.partitions {
            fetched.state = Err(Refusal::Busy);
            fetched.cursor = None;
        }
        self.answer()
    }
}
