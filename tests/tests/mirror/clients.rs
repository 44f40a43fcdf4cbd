//! Clients that change the source, and the check of the first invariant.
//!
//! A key is *due* if its last change was acknowledged before the time up to which the mirror claims to be caught up.
//! The target must then agree with the source, or with what the source has answered after that change.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use memring_client::feed::Topic;
use memring_protocol::text::Response;
use memring_tests::sim::meta::MetaReply;
use memring_tests::sim::steps::{is_error, millis, seconds};
use tokio::time::{Instant, sleep};

use super::World;

pub(super) const KEYS: usize = 120;
pub(super) const PREFIXES: [&str; 3] = ["a:", "b:", "c:"];

/// A third of the changes go to these, so that most other keys keep what a fault has done to them.
const HOT_KEYS: usize = 9;

const BURST_KEYS: usize = 20;

/// `K` stands for the key, `V` for a value of six digits, and `@` for the cas token.
const SETS: [&str; 3] = ["set K V 0 6\r\nV", "set K 1 9000 6\r\nV", "ms K 6 F2 T3000\r\nV"];
const REMOVALS: [&str; 7] = ["delete K", "md K", "md K I", "md K I T5000", "touch K -1", "gat -1 K", "mg K T-1"];
const OTHER_CHANGES: [&str; 16] = [
    "add K 3 0 6\r\nV",
    "replace K 4 0 6\r\nV",
    "append K 0 0 6\r\nV",
    "prepend K 0 0 6\r\nV",
    "cas K 5 0 6 @\r\nV",
    "set K 0 -1 6\r\nV",
    "incr K 7",
    "decr K 3",
    "touch K 2000",
    "gat 4000 K",
    "mg K T6000",
    "mg K N7000",
    "ma K N0 JV",
    "ms K 6 MA\r\nV",
    "md K C@",
    "md K x",
];

/// The times to live above differ by far more.
const TTL_TOLERANCE_S: u64 = 10;

#[derive(Clone, Debug)]
struct Value {
    bytes: Bytes,
    flags: Option<u32>,
    expires_s: Option<u64>,
}

#[derive(Clone, Debug, Default)]
enum Known {
    /// A change was in doubt, or the source has lost items.
    #[default]
    Nothing,
    Removed,
    /// It has changed, and the read after that has missed.
    Changed,
    Item(Value),
}

#[derive(Default)]
struct KeyState {
    known: Known,
    changed_at: Option<Instant>,
    last_command: String,
    /// Rises when a change begins.
    changes: u64,
    in_flight: usize,
    /// A write in doubt can take effect at any time. A new key counts as in doubt too.
    is_in_doubt: bool,
    is_checked: bool,
}

pub(super) struct Clients {
    keys: RefCell<Vec<KeyState>>,
    last_value: Cell<u32>,
    next_checked: Cell<usize>,
}

pub(super) fn name(key: usize) -> String {
    format!("{}{}:{key}", PREFIXES[key % 3], key / 3 % 4)
}

impl Value {
    fn is_same(&self, other: &Self) -> bool {
        let apart_s = self.expires_s.unwrap_or(0).abs_diff(other.expires_s.unwrap_or(0));
        self.bytes == other.bytes && self.flags == other.flags && apart_s <= TTL_TOLERANCE_S
    }
}

impl Clients {
    pub(super) fn new() -> Self {
        Self {
            keys: RefCell::new((0..KEYS).map(|_| KeyState { is_in_doubt: true, ..KeyState::default() }).collect()),
            last_value: Cell::new(100_000),
            next_checked: Cell::new(0),
        }
    }

    /// Forgets what the mirror was not told to send.
    pub(super) fn forget(&self, is_forgotten: impl Fn(&str) -> bool) {
        for (_, state) in self.keys.borrow_mut().iter_mut().enumerate().filter(|(key, _)| is_forgotten(&name(*key))) {
            state.known = Known::Nothing;
            state.changes += 1;
        }
    }

    fn line(&self, form: &str, key: usize) -> String {
        self.last_value.update(|value| value + 1);
        form.replace('K', &name(key)).replace('V', &self.last_value.get().to_string())
    }

    /// Returns the number of this change, unless another one of the key is in flight.
    fn begin(&self, key: usize, command: &str) -> Option<u64> {
        let state = &mut self.keys.borrow_mut()[key];
        state.in_flight += 1;
        state.changes += 1;
        command.clone_into(&mut state.last_command);
        (state.in_flight == 1).then_some(state.changes)
    }

    /// `known` is `None` if the change is in doubt.
    fn end(&self, key: usize, number: Option<u64>, known: Option<Known>) {
        let state = &mut self.keys.borrow_mut()[key];
        state.in_flight -= 1;
        state.changed_at = Some(Instant::now());
        state.is_checked = false;
        state.is_in_doubt |= known.is_none();
        state.known = known.filter(|_| number == Some(state.changes)).unwrap_or_default();
    }
}

impl World {
    /// Writes the keys that are new or in doubt. Both clusters must be healthy, so that no older write is on its way.
    pub(super) async fn fill(&self) {
        for key in 0..KEYS {
            if !std::mem::take(&mut self.clients.keys.borrow_mut()[key].is_in_doubt) {
                continue;
            }
            self.change(key, SETS[key % SETS.len()]).await;
        }
    }

    pub(super) async fn keep_changing(self: Rc<Self>) {
        loop {
            sleep(millis(self.below(250) as u64)).await;
            let key = self.below(self.choose(&[HOT_KEYS, KEYS, KEYS]));

            let world = Rc::clone(&self);
            tokio::task::spawn_local(async move { world.change(key, world.choose_form()).await });
        }
    }

    /// Changes some keys at once.
    pub(super) async fn change_many(&self) {
        let first = self.below(KEYS - BURST_KEYS);
        join_all((first..first + BURST_KEYS).map(|key| self.change(key, self.choose_form()))).await;
    }

    fn choose_form(&self) -> &'static str {
        self.choose(match self.topic() {
            Topic::Deletes => &REMOVALS[..],
            Topic::Values => self.choose(&[&SETS[..], &SETS, &REMOVALS, &OTHER_CHANGES, &OTHER_CHANGES]),
        })
    }

    pub(super) async fn change(&self, key: usize, form: &str) {
        if self.source.region().serving(0).is_none() {
            return;
        }

        let number = self.clients.begin(key, form);
        let known = self.try_change(key, form).await;

        self.trace(|| format!("{} {form:?}: {known:?}", name(key)));
        self.report.borrow_mut().done += usize::from(known.is_some());
        self.report.borrow_mut().failed += usize::from(known.is_none());
        self.clients.end(key, number, known);
    }

    async fn try_change(&self, key: usize, form: &str) -> Option<Known> {
        // The other region has its own copy for the delete to remove.
        if self.topic() == Topic::Deletes {
            let stored = self.target.region().call_any(&[self.clients.line("ms K 6 Lall\r\nV", key)]).await;
            stored.filter(|answers| !is_error(&answers[0]))?;
        }

        let source = self.source.region();
        let mut line = self.clients.line(form, key);
        if line.contains('@') {
            let found = source.call_any(&[read_line(key)]).await?;
            line = line.replace('@', &MetaReply::parse(&found[0])?.token.unwrap_or(1).to_string());
        }

        // An unmet `gat` or `mg` looks like a miss.
        let answer = source.call_any(&[line]).await?.pop().filter(|answer| !is_error(answer))?;
        let is_miss = matches!(&answer, Response::Values { values, .. } if values.is_empty())
            || MetaReply::parse(&answer).is_some_and(|reply| reply.code == "EN");
        if is_miss && !self.is_calm.get() {
            return None;
        }
        if REMOVALS.contains(&form) {
            return Some(Known::Removed);
        }

        let found = source.call_any(&[read_line(key)]).await;
        Some(found.and_then(|found| self.value_of(&found[0])?).map_or(Known::Changed, Known::Item))
    }

    /// Flushes the keys with a prefix, which takes this long after the answer. A few keys are written meanwhile.
    pub(super) async fn flush(&self, line: &str, prefix: &str, duration: Duration) {
        let keys = Vec::from_iter((0..KEYS).filter(|key| name(*key).starts_with(prefix)));
        let numbers = Vec::from_iter(keys.iter().map(|key| self.clients.begin(*key, line)));

        let flush = async {
            sleep(millis(4)).await;
            let answer = self.source.region().call_any(&[line.to_owned()]).await;
            sleep(duration).await;
            answer == Some(vec![Response::Ok])
        };
        let race = async {
            sleep(duration).await;
            for key in keys.iter().take(4).filter(|_| self.topic() == Topic::Values) {
                self.change(*key, SETS[0]).await;
            }
        };
        let (is_done, ()) = tokio::join!(flush, race);
        self.trace(|| format!("{line}: {is_done}"));

        for (key, number) in keys.into_iter().zip(numbers) {
            self.clients.end(key, number, is_done.then_some(Known::Removed));
        }
    }

    pub(super) async fn keep_checking(self: Rc<Self>) {
        loop {
            sleep(millis(300)).await;
            let first = self.clients.next_checked.replace((self.clients.next_checked.get() + 4) % KEYS);
            if let Some(claim) = self.claim() {
                self.check(claim, |key, is_checked| !is_checked || (first..first + 4).contains(&key)).await;
            } else {
                self.clients.keys.borrow_mut().iter_mut().for_each(|state| state.is_checked = false);
            }
        }
    }

    /// Checks the chosen keys that are due if the target has all changes up to `claim`.
    pub(super) async fn check(&self, claim: Instant, is_chosen: impl Fn(usize, bool) -> bool) {
        let is_due = |key: usize| {
            let state = &self.clients.keys.borrow()[key];
            let is_settled = state.in_flight == 0 && !state.is_in_doubt && state.changed_at < Some(claim);
            (is_settled && is_chosen(key, state.is_checked) && self.is_mirrored(&name(key)))
                .then_some((key, state.changes))
        };
        let due = Vec::from_iter((0..KEYS).filter_map(is_due));
        if due.is_empty() || self.is_excused() {
            return;
        }

        let began = Instant::now();
        let lines = Vec::from_iter(due.iter().map(|(key, _)| read_line(*key)));
        let (source, target) = (self.source.region(), self.target.region());
        let (originals, Some(copies)) = tokio::join!(source.call_any(&lines), target.call_any(&lines)) else { return };
        if self.is_excused() || self.claim().is_none() || began.elapsed() > seconds(1) {
            return;
        }

        for (index, (key, changes)) in due.into_iter().enumerate() {
            let state = &mut self.clients.keys.borrow_mut()[key];
            let Some(copy) = self.value_of(&copies[index]).filter(|_| state.changes == changes) else { continue };
            let original = originals.as_ref().and_then(|found| self.value_of(&found[index])?);

            state.is_checked = true;
            self.report.borrow_mut().searched += 1;
            if !self.is_right(&state.known, original.as_ref(), copy.as_ref()) {
                let KeyState { known, last_command, .. } = state;
                self.fail(format!(
                    "caught up, but {} is {copy:?} in the target, {original:?} in the source, and {known:?} after {last_command:?}",
                    name(key)
                ));
            }
        }
    }

    fn is_right(&self, known: &Known, original: Option<&Value>, copy: Option<&Value>) -> bool {
        if self.topic() == Topic::Deletes {
            return copy.is_none() || !matches!(known, Known::Removed);
        }

        match (known, original, copy) {
            (_, None, None) | (Known::Removed, _, None) => true,
            (_, Some(_), None) => self.has_target_lost_items.get(),
            (Known::Item(last), _, Some(copy)) if last.is_same(copy) => true,
            (_, Some(original), Some(copy)) => original.is_same(copy),
            (Known::Item(_) | Known::Removed, None, Some(_)) => false,
            // The source's miss may be an unmet read, or an item that a crash has taken.
            (Known::Changed | Known::Nothing, None, Some(_)) => !self.is_calm.get() || self.has_source_lost_items.get(),
        }
    }

    /// Returns `None` for an error. A stale item and the placeholder of a lease count as no value.
    fn value_of(&self, response: &Response) -> Option<Option<Value>> {
        let MetaReply { value, flags, ttl_s, stale, lost, .. } = MetaReply::parse(response)?;
        let expires_s = ttl_s.and_then(|ttl| u64::try_from(ttl).ok()).map(|ttl| ttl + self.origin.elapsed().as_secs());

        let value = value.filter(|bytes| !(stale || lost && bytes.is_empty()));
        Some(value.map(|bytes| Value { bytes, flags, expires_s }))
    }
}

/// Reads from all replicas, and changes nothing.
fn read_line(key: usize) -> String {
    format!("mg {} v f t c u Lall Pmirror", name(key))
}
