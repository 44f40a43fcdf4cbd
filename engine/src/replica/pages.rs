//! Holds the *pages* (batches of entries) that another replica fetches, until their *holes* (values on disk) are read.

use std::collections::BTreeMap;
use std::time::Duration;

use memring_protocol::entry::Body;
use memring_protocol::message::{FetchReply, Message, Refusal, Reply, RequestId};
use memring_protocol::version::EvictionMark;

use crate::effect::{Effect, LinkId};
use crate::now::Mono;
use crate::store::{DiskRead, LoadOutcome, MissingValue};

/// The most pages that wait. Each replica requests one at a time; further requests are refused and retried.
const PAGES_MAX: usize = 64;

/// If disk reads have timed out for every page for this long, pages are sent without those values: a disk that hangs
/// must not keep other replicas incomplete.
const TIMING_OUT_MAX: Duration = Duration::from_secs(10);

struct PendingPage {
    link: LinkId,
    id: RequestId,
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
    pub(crate) fn send(
        &mut self,
        (link, id): (LinkId, RequestId),
        (reply, holes): (FetchReply, Vec<MissingValue>),
        effects: &mut Vec<Effect>,
    ) {
        let page = PendingPage { link, id, reply, holes_left: holes.len(), lost: Vec::new(), has_timed_out: false };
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

    pub(crate) fn on_read(&mut self, now: Mono, read: DiskRead, loaded: &LoadOutcome, effects: &mut Vec<Effect>) {
        for (number, hole) in self.holes.remove(&read).unwrap_or_default() {
            let Some(page) = self.pages.get_mut(&number) else { continue };
            match (&mut page.reply.entries[hole.entry].1.body, loaded) {
                (Body::Item(item), LoadOutcome::Value(value)) => item.value = value.clone(),
                _ => page.lost.push(hole),
            }
            page.has_timed_out |= matches!(loaded, LoadOutcome::TimedOut);
            page.holes_left -= 1;
            if page.holes_left == 0
                && let Some(page) = self.pages.remove(&number)
            {
                self.timing_out_since = page.has_timed_out.then(|| self.timing_out_since.unwrap_or(now));
                let may_recover = self.timing_out_since.is_some_and(|since| now.since(since) < TIMING_OUT_MAX);
                effects.push(if may_recover { page.refuse() } else { page.answer() });
            }
        }
    }
}

impl PendingPage {
    /// Sends the page without its unreadable values. These count as evicted, so they raise the page's eviction marks.
    fn answer(mut self) -> Effect {
        self.lost.sort_unstable_by_key(|hole| hole.entry);
        for hole in self.lost.iter().rev() {
            let (key, entry) = self.reply.entries.remove(hole.entry);
            let of_key = self.reply.partitions.iter_mut().filter(|fetched| fetched.partition == key.partition());
            for state in of_key.filter_map(|fetched| fetched.state.as_mut().ok()) {
                state.eviction_mark = state.eviction_mark.merge(EvictionMark::of(entry.version));
            }
        }
        Effect::Answer(self.link, Message::Reply(self.id, Reply::Fetch(self.reply)))
    }

    fn refuse(mut self) -> Effect {
        self.reply.entries.clear();
        self.lost.clear();
        for fetched in &mut self.reply.partitions {
            (fetched.state, fetched.cursor) = (Err(Refusal::Busy), None);
        }
        self.answer()
    }
}
