//! Holds the pages that another replica fetches until their values have been read from disk.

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

/// If the disk has been late for every page for this long, pages are sent without its values: a disk that hangs must
/// not keep other replicas incomplete.
const LATE_MAX: Duration = Duration::from_secs(10);

struct PendingPage {
    link: LinkId,
    id: RequestId,
    reply: FetchReply,
    missing: usize,
    /// Entries whose values could not be read.
    lost: Vec<MissingValue>,
    is_late: bool,
}

/// The fetch replies that wait for disk reads.
#[derive(Default)]
pub(crate) struct PendingPages {
    pages: BTreeMap<u64, PendingPage>,
    holes: BTreeMap<DiskRead, Vec<(u64, MissingValue)>>,
    next: u64,
    late_since: Option<Mono>,
}

impl PendingPages {
    /// Answers with a page, now or once its values are here.
    pub(crate) fn send(
        &mut self,
        (link, id): (LinkId, RequestId),
        (reply, holes): (FetchReply, Vec<MissingValue>),
        effects: &mut Vec<Effect>,
    ) {
        let page = PendingPage { link, id, reply, missing: holes.len(), lost: Vec::new(), is_late: false };
        if holes.is_empty() {
            return effects.push(page.answer());
        }
        if self.pages.len() >= PAGES_MAX {
            return effects.push(page.refuse());
        }
        self.next += 1;
        for hole in holes {
            let waiting = self.holes.entry(hole.read).or_default();
            waiting.push((self.next, hole));
            if waiting.len() == 1 {
                effects.push(Effect::ReadDisk(hole.read));
            }
        }
        self.pages.insert(self.next, page);
    }

    pub(crate) fn on_read(&mut self, now: Mono, read: DiskRead, loaded: &LoadOutcome, effects: &mut Vec<Effect>) {
        for (number, hole) in self.holes.remove(&read).unwrap_or_default() {
            let Some(page) = self.pages.get_mut(&number) else { continue };
            match (&mut page.reply.entries[hole.entry].1.body, loaded) {
                (Body::Item(item), LoadOutcome::Value(value)) => item.value = value.clone(),
                _ => page.lost.push(hole),
            }
            page.is_late |= matches!(loaded, LoadOutcome::TimedOut);
            page.missing -= 1;
            if page.missing == 0
                && let Some(page) = self.pages.remove(&number)
            {
                self.late_since = page.is_late.then(|| self.late_since.unwrap_or(now));
                let may_recover = self.late_since.is_some_and(|since| now.since(since) < LATE_MAX);
                effects.push(if may_recover { page.refuse() } else { page.answer() });
            }
        }
    }
}

impl PendingPage {
    /// Lost values count as evicted: they raise the eviction marks of the page.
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
        self.reply
            .partitions
            .iter_mut()
            .for_each(|fetched| (fetched.state, fetched.cursor) = (Err(Refusal::Busy), None));
        self.answer()
    }
}
