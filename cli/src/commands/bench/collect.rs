//! Merges the results of all load threads: each second as soon as every thread has reported it, and the total at the
//! end.

use std::collections::BTreeMap;

use super::recorder::IntervalStats;
use super::report::SecondRow;

#[derive(Debug)]
pub(super) struct Collector {
    threads: usize,
    has_due_times: bool,
    total: IntervalStats,
    /// The seconds that not all threads have reported yet: the number that have, and their sum.
    partial: BTreeMap<u32, (usize, IntervalStats)>,
    series: Vec<SecondRow>,
    last_answer: u64,
}

impl Collector {
    pub(super) fn new(threads: usize, has_due_times: bool) -> Self {
        let total = IntervalStats::new(has_due_times);
        Self { threads, has_due_times, total, partial: BTreeMap::new(), series: Vec::new(), last_answer: 0 }
    }

    /// Adds one thread's results for a second. Returns the second's row once all threads have reported it.
    pub(super) fn on_interval(&mut self, second: u32, interval: &IntervalStats) -> Option<&SecondRow> {
        self.total.add(interval);
        let (seen, sum) = self.partial.entry(second).or_insert_with(|| (0, IntervalStats::new(self.has_due_times)));
        sum.add(interval);
        *seen += 1;
        if *seen < self.threads {
            return None;
        }
        let (_, sum) = self.partial.remove(&second)?;
        self.series.push(SecondRow::new(second, &sum));
        self.series.last()
    }

    /// Records that a thread has finished, with the time of its last measured response.
    pub(super) fn on_finished(&mut self, last_answer: u64) {
        self.last_answer = self.last_answer.max(last_answer);
    }

    /// Returns the total, the rows ordered by second, and the time of the last measured response.
    pub(super) fn finish(mut self) -> (IntervalStats, Vec<SecondRow>, u64) {
        let rest = std::mem::take(&mut self.partial);
        self.series.extend(rest.into_iter().map(|(second, (_, sum))| SecondRow::new(second, &sum)));
        self.series.sort_by_key(|row| row.second);
        (self.total, self.series, self.last_answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sets(count: u64) -> IntervalStats {
        let mut interval = IntervalStats::new(false);
        interval.counts.sets = count;
        interval
    }

    #[test]
    fn a_second_is_complete_when_every_thread_has_reported_it() {
        let mut collector = Collector::new(2, false);
        assert!(collector.on_interval(0, &sets(1)).is_none());
        assert!(collector.on_interval(1, &sets(10)).is_none());
        assert_eq!(collector.on_interval(0, &sets(2)).map(|row| row.second), Some(1));
        // The other thread had ended before the second second was over.
        collector.on_finished(7);
        collector.on_finished(5);
        let (total, series, last_answer) = collector.finish();
        assert_eq!((total.counts.sets, last_answer), (13, 7));
        let seconds: Vec<u32> = series.iter().map(|row| row.second).collect();
        assert_eq!(seconds, [1, 2]);
    }
}
