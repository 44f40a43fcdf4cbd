//! The results of a load, and their output as JSON, tables and CSV.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

use super::heat::HeatMap;
use super::options::{BenchPlan, LoopMode};
use super::recorder::{FailureKind, IntervalStats, Latencies};
use crate::output::json;

const SECONDS_SHOWN_MAX: usize = 60;

const CSV_HEADER: &str = "second,operations,hits,misses,errors,p50_us,p99_us,max_us\n";

/// The number of points on the percentile curve between 0 and 50 %, again between 50 and 75 %, and so on.
const POINTS_PER_HALF: u32 = 5;

/// The parameters and results of a load. Other releases read this JSON, so its fields must not change.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct BenchReport {
    #[serde(rename = "asked")]
    pub(super) parameters: Parameters,
    interrupted: bool,
    pub(super) seconds: f64,
    pub(super) operations: u64,
    pub(super) operations_per_second: f64,
    gets: u64,
    sets: u64,
    hits: u64,
    misses: u64,
    pub(super) errors_total: u64,
    errors: BTreeMap<String, u64>,
    first_error: Option<String>,
    bytes_sent: u64,
    bytes_received: u64,
    latency_us: LatencyReport,
    /// Pairs of percentile and latency in microseconds. Latency counts from the due time in an open loop, and otherwise
    /// from sending.
    #[serde(default)]
    pub(super) percentiles: Vec<(f64, f64)>,
    /// The same latencies over time.
    pub(super) heat_map: Option<HeatMap>,
    pub(super) series: Vec<SecondRow>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct Parameters {
    pub(super) servers: Vec<String>,
    #[serde(rename = "loop")]
    requests: String,
    rate: Option<u64>,
    pipeline: Option<usize>,
    connections: usize,
    threads: usize,
    keys: u64,
    distribution: String,
    value_size: String,
    ratio: String,
    multi_get: u16,
    seed: u64,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct LatencyReport {
    /// Only in an open loop: latencies from the time when each request was due.
    from_due: Option<LatencyByCommand>,
    from_sent: LatencyByCommand,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct LatencyByCommand {
    all: Percentiles,
    get: Percentiles,
    set: Percentiles,
}

/// A latency distribution in microseconds.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct Percentiles {
    count: u64,
    mean: f64,
    pub(super) p50: f64,
    p90: f64,
    pub(super) p99: f64,
    #[serde(rename = "p99.9")]
    pub(super) p99_9: f64,
    pub(super) max: f64,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct SecondRow {
    /// The second in which the responses arrived, counted from 1.
    pub(super) second: u32,
    operations: u64,
    hits: u64,
    misses: u64,
    errors: u64,
    p50_us: f64,
    p99_us: f64,
    max_us: f64,
}

impl BenchReport {
    pub(super) fn new(
        plan: &BenchPlan,
        total: &IntervalStats,
        seconds: f64,
        interrupted: bool,
        series: Vec<SecondRow>,
    ) -> Self {
        let counts = &total.counts;
        let operations = counts.operations();
        Self {
            parameters: Parameters::new(plan),
            interrupted,
            seconds: rounded(seconds),
            operations,
            operations_per_second: if seconds > 0.0 { rounded(operations as f64 / seconds) } else { 0.0 },
            gets: counts.gets,
            sets: counts.sets,
            hits: counts.hits,
            misses: counts.misses,
            errors_total: counts.errors(),
            errors: FailureKind::ALL
                .iter()
                .map(|kind| (kind.name().to_owned(), counts.errors[*kind as usize]))
                .collect(),
            first_error: counts.first_error.clone(),
            bytes_sent: counts.bytes_sent,
            bytes_received: counts.bytes_received,
            latency_us: LatencyReport {
                from_due: total.from_due.as_ref().map(LatencyByCommand::new),
                from_sent: LatencyByCommand::new(&total.from_sent),
            },
            percentiles: curve(&total.observed().all()),
            heat_map: Some(total.heat.map()),
            series,
        }
    }

    /// Returns the latencies of all requests as a client observes them: from the due time if there is one, otherwise
    /// from sending.
    pub(super) fn observed(&self) -> &Percentiles {
        &self.latency_us.from_due.as_ref().unwrap_or(&self.latency_us.from_sent).all
    }

    pub(super) fn has_answers(&self) -> bool {
        self.operations > 0
    }

    pub(super) fn json(&self) -> String {
        json::line(serde_json::to_string(self).unwrap_or_default())
    }

    pub(super) fn csv(&self) -> String {
        let rows = self.series.iter().map(SecondRow::csv);
        std::iter::once(CSV_HEADER.to_owned()).chain(rows).collect()
    }

    pub(super) fn tables(&self) -> String {
        let mut out = String::new();
        // Writing to a string does not fail.
        let _ = self.write(&mut out);
        out
    }

    fn write(&self, out: &mut String) -> std::fmt::Result {
        writeln!(out, "{}\n", self.parameters.summary())?;
        let note = if self.interrupted { ", interrupted" } else { "" };
        let (operations, rate) = (self.operations, self.operations_per_second);
        writeln!(out, "{operations} requests in {:.2} s{note}: {rate:.0} per second", self.seconds)?;
        let keys_requested = self.hits + self.misses;
        if keys_requested > 0 {
            let percent = self.hits as f64 * 100.0 / keys_requested as f64;
            writeln!(out, "{} gets of {keys_requested} keys, hit rate {percent:.2} %; {} sets", self.gets, self.sets)?;
        } else {
            writeln!(out, "{} sets", self.sets)?;
        }
        let per_second = |bytes: u64| bytes as f64 / self.seconds.max(f64::MIN_POSITIVE) / 1e6;
        let (sent, received) = (per_second(self.bytes_sent), per_second(self.bytes_received));
        writeln!(out, "{sent:.1} MB/s sent, {received:.1} MB/s received")?;
        if self.errors_total == 0 {
            writeln!(out, "no errors")?;
        } else {
            let kinds = self.errors.iter().filter(|(_, count)| **count > 0);
            let kinds: Vec<String> = kinds.map(|(kind, count)| format!("{count} {kind}")).collect();
            let message = self.first_error.as_deref().map_or(String::new(), |message| format!(" (first: {message})"));
            writeln!(out, "{} errors: {}{message}", self.errors_total, kinds.join(", "))?;
        }
        let LatencyReport { from_due, from_sent } = &self.latency_us;
        writeln!(out, "\nlatency, µs              p50       p90       p99     p99.9       max      mean")?;
        if let Some(from_due) = from_due {
            from_due.write("from due", out)?;
        }
        from_sent.write("from sent", out)?;
        writeln!(out, "\nsecond   requests    hit %   errors       p50       p99       max")?;
        for row in self.series.iter().take(SECONDS_SHOWN_MAX) {
            writeln!(out, "{}", row.line())?;
        }
        if let Some(more) = self.series.len().checked_sub(SECONDS_SHOWN_MAX).filter(|more| *more > 0) {
            writeln!(out, "… {more} more; --json shows all")?;
        }
        Ok(())
    }
}

impl Parameters {
    fn new(plan: &BenchPlan) -> Self {
        let (requests, rate, pipeline) = match plan.requests {
            LoopMode::Closed { pipeline } => ("closed", None, Some(pipeline)),
            LoopMode::Open { rate } => ("open", Some(rate), None),
        };
        Self {
            servers: plan.servers.all().to_vec(),
            requests: requests.to_owned(),
            rate,
            pipeline,
            connections: plan.connections,
            threads: plan.threads,
            keys: plan.keys,
            distribution: plan.distribution.to_string(),
            value_size: plan.sizes.to_string(),
            ratio: format!("{}:{}", plan.gets, plan.sets),
            multi_get: plan.keys_per_get,
            seed: plan.seed,
        }
    }

    fn summary(&self) -> String {
        let (servers, Self { keys, distribution, value_size, .. }) = (self.servers.join(","), self);
        format!("{servers}: {}, {keys} keys {distribution}, values of {value_size} bytes", self.traffic())
    }

    pub(super) fn brief(&self) -> String {
        format!("{}, values of {} bytes", self.traffic(), self.value_size)
    }

    fn traffic(&self) -> String {
        let pace = match (self.rate, self.pipeline) {
            (Some(rate), _) => format!("{rate} requests per second (open loop)"),
            (None, Some(1) | None) => "closed loop".to_owned(),
            (None, Some(pipeline)) => format!("closed loop, pipelines of {pipeline}"),
        };
        let keys_a_get = if self.multi_get > 1 { format!(", {} keys per get", self.multi_get) } else { String::new() };
        format!("{pace} on {} connections, gets to sets {}{keys_a_get}", self.connections, self.ratio)
    }
}

impl LatencyByCommand {
    fn new(latencies: &Latencies) -> Self {
        Self {
            all: Percentiles::new(&latencies.all()),
            get: Percentiles::new(&latencies.gets),
            set: Percentiles::new(&latencies.sets),
        }
    }

    fn write(&self, from: &str, out: &mut String) -> std::fmt::Result {
        for (kind, times) in [("all", &self.all), ("gets", &self.get), ("sets", &self.set)] {
            let Percentiles { p50, p90, p99, p99_9, max, mean, .. } = times;
            // If there is only one kind of request, its row would repeat "all".
            if times.count > 0 && (kind == "all" || times.count < self.all.count) {
                let name = format!("{from}, {kind}");
                writeln!(out, "{name:<16}{p50:>12.1}{p90:>10.1}{p99:>10.1}{p99_9:>10.1}{max:>10.1}{mean:>10.1}")?;
            }
        }
        Ok(())
    }
}

impl Percentiles {
    fn new(nanos: &Histogram<u64>) -> Self {
        let at = |quantile| micros(nanos.value_at_quantile(quantile));
        Self {
            count: nanos.len(),
            mean: rounded(nanos.mean() / 1000.0),
            p50: at(0.5),
            p90: at(0.9),
            p99: at(0.99),
            p99_9: at(0.999),
            max: micros(nanos.max()),
        }
    }
}

impl SecondRow {
    pub(super) fn new(second: u32, interval: &IntervalStats) -> Self {
        let (counts, observed) = (&interval.counts, interval.observed().all());
        Self {
            second: second + 1,
            operations: counts.operations(),
            hits: counts.hits,
            misses: counts.misses,
            errors: counts.errors(),
            p50_us: micros(observed.value_at_quantile(0.5)),
            p99_us: micros(observed.value_at_quantile(0.99)),
            max_us: micros(observed.max()),
        }
    }

    pub(super) fn summary(&self) -> String {
        let Self { second, operations, errors, p50_us, p99_us, .. } = self;
        format!("{second} s: {operations} requests, p50 {p50_us:.0} µs, p99 {p99_us:.0} µs, {errors} errors")
    }

    fn csv(&self) -> String {
        let Self { second, operations, hits, misses, errors, p50_us, p99_us, max_us } = self;
        format!("{second},{operations},{hits},{misses},{errors},{p50_us},{p99_us},{max_us}\n")
    }

    fn line(&self) -> String {
        let Self { second, operations, errors, p50_us, p99_us, max_us, .. } = self;
        let keys_requested = self.hits + self.misses;
        let found = match keys_requested {
            0 => "-".to_owned(),
            _ => format!("{:.1}", self.hits as f64 * 100.0 / keys_requested as f64),
        };
        format!("{second:>6}{operations:>11}{found:>9}{errors:>9}{p50_us:>10.1}{p99_us:>10.1}{max_us:>10.1}")
    }
}

/// Returns the percentile curve, whose points get denser towards 100 %.
fn curve(nanos: &Histogram<u64>) -> Vec<(f64, f64)> {
    let points = nanos.iter_quantiles(POINTS_PER_HALF);
    // Ten decimal places keep the points distinct for more requests than a day has.
    let percent = |quantile: f64| (quantile * 1e12).round() / 1e10;
    points.map(|point| (percent(point.quantile_iterated_to()), micros(point.value_iterated_to()))).collect()
}

fn micros(nanos: u64) -> f64 {
    rounded(nanos as f64 / 1000.0)
}

/// Rounds to three decimal places; the measurements are no more precise.
fn rounded(number: f64) -> f64 {
    (number * 1000.0).round() / 1000.0
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::Value;

    use super::super::options::command;
    use super::super::recorder::LoadRecorder;
    use super::super::replies::{InFlightRequest, ReplyOutcome};
    use super::super::schedule::Timeline;
    use super::super::workload::RequestKind;
    use super::*;

    fn report(message: &str, interrupted: bool) -> BenchReport {
        let message = std::iter::once("bench").chain(message.split_whitespace());
        let matches = command().try_get_matches_from(message).expect("legal flags");
        let plan = BenchPlan::from_arguments(&matches).expect("a plan");
        let is_open = matches!(plan.requests, LoopMode::Open { .. });
        let mut recorder = LoadRecorder::new(Timeline::new(Duration::ZERO, None), is_open);
        for at in 1..=1000u64 {
            let waiting = InFlightRequest { request: RequestKind::Get { keys: 2 }, due: 0, sent: 1000 * at };
            recorder.record_reply(waiting, ReplyOutcome::Values { hits: 1 }, 1000 * at + 50_000);
        }
        let set = InFlightRequest { request: RequestKind::Set, due: 0, sent: 0 };
        recorder.record_reply(set, ReplyOutcome::Stored, 2_000_000);
        recorder.record_reply(set, ReplyOutcome::Failed(b"out of memory"), 2_000_000);
        let (second, interval) = recorder.take();
        BenchReport::new(&plan, &interval, 2.0, interrupted, vec![SecondRow::new(second, &interval)])
    }

    #[test]
    fn the_object_has_both_latencies_counts_and_the_series() {
        let report: Value = serde_json::from_str(&report("--rate 500", false).json()).expect("JSON");
        let at = |path: &str| report.pointer(path).cloned().unwrap_or_else(|| panic!("no {path} in {report}"));
        assert_eq!((at("/operations"), at("/operations_per_second")), (1001.into(), 500.5.into()));
        assert_eq!((at("/hits"), at("/misses"), at("/sets")), (1000.into(), 1000.into(), 1.into()));
        assert_eq!((at("/errors/failed"), at("/errors_total"), at("/errors/lost")), (1.into(), 1.into(), 0.into()));
        assert_eq!((at("/first_error"), at("/interrupted")), ("out of memory".into(), false.into()));
        assert_eq!(
            (at("/asked/loop"), at("/asked/rate"), at("/asked/pipeline")),
            ("open".into(), 500.into(), Value::Null)
        );
        let near = |path: &str, expected: f64| {
            let value = at(path).as_f64().expect("a number");
            assert!((value - expected).abs() <= expected / 500.0, "{path}: {value}");
        };
        near("/latency_us/from_sent/get/p50", 50.0);
        near("/latency_us/from_due/get/p50", 550.0);
        near("/latency_us/from_due/get/p99.9", 1049.0);
        near("/latency_us/from_due/all/max", 2000.0);
        near("/latency_us/from_sent/set/mean", 2000.0);
        assert_eq!((at("/series/0/second"), at("/series/0/operations")), (1.into(), 1001.into()));
        near("/series/0/p99_us", 1040.0);
    }

    #[test]
    fn a_closed_loop_has_one_latency() {
        let report: Value = serde_json::from_str(&report("--pipeline 4", true).json()).expect("JSON");
        assert_eq!((&report["latency_us"]["from_due"], &report["asked"]["pipeline"]), (&Value::Null, &4.into()));
        assert_eq!((&report["interrupted"], &report["asked"]["rate"]), (&true.into(), &Value::Null));
    }

    #[test]
    fn people_read_tables() {
        let tables = report("--rate 500 --multi-get 2", true).tables();
        let lines: Vec<&str> = tables.lines().collect();
        assert_eq!(
            lines[0],
            "127.0.0.1:11211: 500 requests per second (open loop) on 16 connections, gets to sets 9:1, 2 keys per get, 100000 \
             keys zipf:0.99, values of 100 bytes"
        );
        assert_eq!(lines[2], "1001 requests in 2.00 s, interrupted: 500 per second");
        assert_eq!(lines[3], "1000 gets of 2000 keys, hit rate 50.00 %; 1 sets");
        assert_eq!(lines[5], "1 errors: 1 failed (first: out of memory)");
        for (line, begin) in lines[8..14].iter().zip([
            "from due, all ",
            "from due, gets ",
            "from due, sets ",
            "from sent, all ",
            "from sent, gets ",
            "from sent, sets ",
        ]) {
            assert!(line.starts_with(begin), "{line}");
            assert_eq!(line.chars().count(), lines[7].chars().count(), "{line}");
        }
        assert_eq!(lines[16].chars().count(), lines[15].chars().count(), "{tables}");
    }
}
