//! Records the request counts and latency histograms of one load thread, one second at a time.
//!
//! Times are nanoseconds since the start of the load. A request is *due* at the time for which it was scheduled. Only
//! an *open loop*, which sends at a fixed rate, has a schedule; otherwise a request is due when it is sent. A request
//! is *measured* if it was due after the warm-up. All others are left out of the results.

use hdrhistogram::Histogram;

use super::heat::HeatRecorder;
use super::replies::{InFlightRequest, ReplyOutcome};
use super::schedule::Timeline;
use super::workload::RequestKind;

/// The lower bound of the histograms, in nanoseconds. It gives a resolution of 64 ns, with three significant digits.
const LATENCY_MIN_NS: u64 = 100;

/// The upper bound of the histograms. Longer latencies count as one minute.
const LATENCY_MAX_NS: u64 = 60_000_000_000;

const LATENCY_DIGITS: u8 = 3;

/// The length to which the server's first error message is cut.
const MESSAGE_BYTES_MAX: usize = 200;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum FailureKind {
    /// A reconnect failed; counted once per attempt.
    Connect,
    /// The request was due while no connection was up.
    Unsent,
    /// The connection broke before the answer.
    Lost,
    /// No answer came in time.
    Timeout,
    /// `ERROR` or `CLIENT_ERROR`.
    Refused,
    /// `SERVER_ERROR`.
    Failed,
    /// The reply was malformed or did not match the request.
    Protocol,
}

impl FailureKind {
    pub(super) const ALL: [Self; 7] =
        [Self::Connect, Self::Unsent, Self::Lost, Self::Timeout, Self::Refused, Self::Failed, Self::Protocol];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Connect => "connect",
            Self::Unsent => "unsent",
            Self::Lost => "lost",
            Self::Timeout => "timeout",
            Self::Refused => "refused",
            Self::Failed => "failed",
            Self::Protocol => "protocol",
        }
    }
}

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(super) struct RequestCounts {
    /// The numbers of successful gets and sets.
    pub(super) gets: u64,
    pub(super) sets: u64,
    /// Keys of these gets that had a value, and that had none.
    pub(super) hits: u64,
    pub(super) misses: u64,
    /// The number of failures of each kind, indexed by `FailureKind as usize`.
    pub(super) errors: [u64; FailureKind::ALL.len()],
    pub(super) bytes_sent: u64,
    pub(super) bytes_received: u64,
    pub(super) first_error: Option<String>,
}

impl RequestCounts {
    pub(super) fn operations(&self) -> u64 {
        self.gets + self.sets
    }

    pub(super) fn errors(&self) -> u64 {
        self.errors.iter().sum()
    }

    fn add(&mut self, other: &Self) {
        self.gets += other.gets;
        self.sets += other.sets;
        self.hits += other.hits;
        self.misses += other.misses;
        self.errors.iter_mut().zip(other.errors).for_each(|(sum, count)| *sum += count);
        self.bytes_sent += other.bytes_sent;
        self.bytes_received += other.bytes_received;
        self.first_error = self.first_error.take().or_else(|| other.first_error.clone());
    }
}

#[derive(Clone, PartialEq, Debug)]
pub(super) struct Latencies {
    pub(super) gets: Histogram<u64>,
    pub(super) sets: Histogram<u64>,
}

impl Latencies {
    fn new() -> Self {
        let none = Histogram::new_with_bounds(LATENCY_MIN_NS, LATENCY_MAX_NS, LATENCY_DIGITS).expect("legal bounds");
        Self { gets: none.clone(), sets: none }
    }

    fn record(&mut self, request: RequestKind, nanos: u64) {
        match request {
            RequestKind::Get { .. } => self.gets.saturating_record(nanos),
            RequestKind::Set => self.sets.saturating_record(nanos),
        }
    }

    fn add(&mut self, other: &Self) {
        self.gets.add(&other.gets).expect("the same bounds");
        self.sets.add(&other.sets).expect("the same bounds");
    }

    pub(super) fn all(&self) -> Histogram<u64> {
        let mut all = self.gets.clone();
        all.add(&self.sets).expect("the same bounds");
        all
    }
}

/// The results of one second, or the sum of several seconds or threads.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct IntervalStats {
    pub(super) counts: RequestCounts,
    /// From when a request was sent to its answer.
    pub(super) from_sent: Latencies,
    /// Only in an open loop: latencies from the time when each request was due.
    pub(super) from_due: Option<Latencies>,
    /// The same latencies that [`Self::observed`] returns, by the time of the answer.
    pub(super) heat: HeatRecorder,
}

impl IntervalStats {
    pub(super) fn new(has_due_times: bool) -> Self {
        Self {
            counts: RequestCounts::default(),
            from_sent: Latencies::new(),
            from_due: has_due_times.then(Latencies::new),
            heat: HeatRecorder::default(),
        }
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.counts.add(&other.counts);
        self.from_sent.add(&other.from_sent);
        if let (Some(sum), Some(other)) = (&mut self.from_due, &other.from_due) {
            sum.add(other);
        }
        self.heat.add(&other.heat);
    }

    /// Returns the latencies as a client observes them: from the due time if there is one, otherwise from sending.
    pub(super) fn observed(&self) -> &Latencies {
        self.from_due.as_ref().unwrap_or(&self.from_sent)
    }
}

/// Records the results of one thread, one second at a time.
#[derive(Debug)]
pub(super) struct LoadRecorder {
    timeline: Timeline,
    interval: IntervalStats,
    /// The second that `interval` covers, counted from the end of the warm-up.
    second: u32,
    /// The time of the last measured response.
    pub(super) last_answer: u64,
}

impl LoadRecorder {
    pub(super) fn new(timeline: Timeline, has_due_times: bool) -> Self {
        Self { timeline, interval: IntervalStats::new(has_due_times), second: 0, last_answer: 0 }
    }

    pub(super) fn record_reply(&mut self, in_flight: InFlightRequest, outcome: ReplyOutcome<'_>, now: u64) {
        if !self.timeline.is_measured(in_flight.due) {
            return;
        }
        self.last_answer = now;
        let counts = &mut self.interval.counts;
        match (outcome, in_flight.request) {
            (ReplyOutcome::Values { hits }, RequestKind::Get { keys }) => {
                counts.gets += 1;
                counts.hits += u64::from(hits);
                counts.misses += u64::from(keys.saturating_sub(hits));
            }
            (ReplyOutcome::Stored, RequestKind::Set) => counts.sets += 1,
            (ReplyOutcome::Refused(message), _) => return self.record_error(FailureKind::Refused, message),
            (ReplyOutcome::Failed(message), _) => return self.record_error(FailureKind::Failed, message),
            (ReplyOutcome::Values { .. }, RequestKind::Set) | (ReplyOutcome::Stored, RequestKind::Get { .. }) => {
                return self.record_failure(FailureKind::Protocol, in_flight.due);
            }
        }
        let mut observed = now.saturating_sub(in_flight.sent);
        self.interval.from_sent.record(in_flight.request, observed);
        if let Some(from_due) = &mut self.interval.from_due {
            observed = now.saturating_sub(in_flight.due);
            from_due.record(in_flight.request, observed);
        }
        self.interval.heat.record(self.timeline.slice(now), observed);
    }

    fn record_error(&mut self, kind: FailureKind, message: &[u8]) {
        self.interval.counts.errors[kind as usize] += 1;
        let message = &message[..message.len().min(MESSAGE_BYTES_MAX)];
        self.interval.counts.first_error.get_or_insert_with(|| message.escape_ascii().to_string());
    }

    /// Records that the request due at this time has failed.
    pub(super) fn record_failure(&mut self, kind: FailureKind, due: u64) {
        if self.timeline.is_measured(due) {
            self.interval.counts.errors[kind as usize] += 1;
        }
    }

    pub(super) fn record_bytes(&mut self, sent: usize, received: usize, now: u64) {
        if self.timeline.is_measured(now) {
            self.interval.counts.bytes_sent += sent as u64;
            self.interval.counts.bytes_received += received as u64;
        }
    }

    /// Takes the number and the results of the current second if it has ended, and starts the next one.
    pub(super) fn next_complete(&mut self, now: u64) -> Option<(u32, IntervalStats)> {
        (self.timeline.second(now) > self.second).then(|| {
            let complete = self.take();
            self.second += 1;
            complete
        })
    }

    /// Ends the load now. Requests in flight are still recorded.
    pub(super) fn stop_at(&mut self, now: u64) {
        self.timeline.ends_at = Some(self.timeline.ends_at.map_or(now, |end| end.min(now)));
    }

    /// Takes the results of the current second, even if it has not ended.
    pub(super) fn take(&mut self) -> (u32, IntervalStats) {
        let next = IntervalStats::new(self.interval.from_due.is_some());
        (self.second, std::mem::replace(&mut self.interval, next))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const SECOND: u64 = 1_000_000_000;

    fn get(keys: u16, due: u64, sent: u64) -> InFlightRequest {
        InFlightRequest { request: RequestKind::Get { keys }, due, sent }
    }

    fn set(due: u64) -> InFlightRequest {
        InFlightRequest { request: RequestKind::Set, due, sent: due }
    }

    #[test]
    fn answers_are_counted_and_timed_from_both_times() {
        let mut recorder = LoadRecorder::new(Timeline::new(Duration::from_secs(1), None), true);
        recorder.record_reply(get(1, SECOND - 1, SECOND), ReplyOutcome::Values { hits: 1 }, SECOND + 5);
        recorder.record_reply(get(3, SECOND, SECOND + 40_000), ReplyOutcome::Values { hits: 2 }, SECOND + 100_000);
        recorder.record_reply(set(SECOND), ReplyOutcome::Stored, SECOND + 20_000);
        recorder.record_reply(set(SECOND), ReplyOutcome::Failed(b"quorum\xff"), SECOND + 20_000);
        recorder.record_reply(set(SECOND), ReplyOutcome::Refused(b"later"), SECOND + 20_000);
        recorder.record_reply(set(SECOND), ReplyOutcome::Values { hits: 0 }, SECOND + 20_000);
        recorder.record_failure(FailureKind::Lost, SECOND - 1);
        recorder.record_failure(FailureKind::Timeout, SECOND);
        let (_, interval) = recorder.take();
        let counts = &interval.counts;
        assert_eq!((counts.gets, counts.sets, counts.hits, counts.misses), (1, 1, 2, 1));
        assert_eq!((counts.operations(), counts.errors(), counts.errors), (2, 4, [0, 0, 0, 1, 1, 1, 1]));
        assert_eq!(counts.first_error.as_deref(), Some("quorum\\xff"));
        let max = |latencies: &Latencies| (latencies.gets.max() / 1000, latencies.sets.max() / 1000);
        assert_eq!(max(&interval.from_sent), (60, 20));
        assert_eq!(interval.from_due.as_ref().map(max), Some((100, 20)));
        assert_eq!(interval.observed().all().len(), 2);
    }

    #[test]
    fn every_second_is_handed_over_once_and_in_order() {
        let mut recorder = LoadRecorder::new(Timeline::new(Duration::ZERO, None), false);
        recorder.record_reply(set(0), ReplyOutcome::Stored, 10);
        assert!(recorder.next_complete(SECOND - 1).is_none());
        let complete: Vec<(u32, u64)> = std::iter::from_fn(|| recorder.next_complete(3 * SECOND))
            .map(|(second, interval)| (second, interval.counts.sets))
            .collect();
        assert_eq!(complete, [(0, 1), (1, 0), (2, 0)]);
        recorder.record_reply(set(3 * SECOND), ReplyOutcome::Stored, 3 * SECOND + 1);
        recorder.stop_at(3 * SECOND + 2);
        // What comes late belongs to the last second.
        assert!(recorder.next_complete(9 * SECOND).is_none());
        let (second, interval) = recorder.take();
        assert_eq!((second, interval.counts.sets, recorder.last_answer), (3, 1, 3 * SECOND + 1));
    }

    #[test]
    fn intervals_add_up() {
        let timeline = Timeline::new(Duration::ZERO, None);
        let (mut one, mut other) = (LoadRecorder::new(timeline, true), LoadRecorder::new(timeline, true));
        one.record_reply(get(1, 0, 0), ReplyOutcome::Values { hits: 0 }, 1_000_000);
        other.record_reply(get(1, 0, 0), ReplyOutcome::Values { hits: 1 }, 3_000_000);
        other.record_reply(set(0), ReplyOutcome::Failed(b"no"), 1);
        other.record_bytes(7, 8, 1);
        let mut sum = IntervalStats::new(true);
        sum.add(&one.take().1);
        sum.add(&other.take().1);
        let RequestCounts { gets, hits, misses, bytes_sent, bytes_received, first_error: message, .. } = &sum.counts;
        assert_eq!((*gets, *hits, *misses, *bytes_sent, *bytes_received), (2, 1, 1, 7, 8));
        assert_eq!((message.as_deref(), sum.counts.errors()), (Some("no"), 1));
        assert_eq!((sum.observed().gets.len(), sum.observed().gets.max() / 100_000), (2, 30));
    }

    #[test]
    fn what_takes_longer_than_a_minute_counts_as_a_minute() {
        let mut latencies = Latencies::new();
        latencies.record(RequestKind::Set, u64::MAX);
        assert!(latencies.sets.max() >= LATENCY_MAX_NS);
    }
}
