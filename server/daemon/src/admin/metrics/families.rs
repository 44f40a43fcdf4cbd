//! Metric families as plain data, and their encoding as OpenMetrics or Prometheus text.
//!
//! A family has the name of its samples, as in queries, so a counter's name ends in `_total`.

use std::borrow::Cow;
use std::fmt;

use memring_server::telemetry::spans::Exemplar;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{
    DescriptorEncoder, EncodeLabel, EncodeLabelSet, LabelSetEncoder, MetricEncoder, NoLabelSet, text,
};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum MetricKind {
    /// A monotonic counter, whose name ends in `_total`.
    Counter,
    /// A counter of memcached_exporter whose name lacks `_total`. OpenMetrics does not allow that, so its type there is
    /// `unknown`.
    BareCounter,
    Gauge,
    Histogram,
}

#[derive(Clone, PartialEq, Debug)]
pub(super) enum MetricValue {
    Integer(u64),
    Float(f64),
    Histogram {
        sum: f64,
        /// Each bucket's upper bound and non-cumulative count. The last bound is infinite.
        buckets: Vec<(f64, u64)>,
        /// A traced request for each bucket that has one. The list may be shorter than `buckets`.
        exemplars: Vec<Option<Exemplar>>,
    },
}

/// The label names and values that distinguish the series of a family.
pub(super) type Labels = Vec<(&'static str, Cow<'static, str>)>;

#[derive(Debug)]
struct Family {
    name: &'static str,
    help: &'static str,
    kind: MetricKind,
    series: Vec<(Labels, MetricValue)>,
}

/// All families, in the order they were added.
#[derive(Debug, Default)]
pub(super) struct Families {
    all: Vec<Family>,
}

impl Families {
    /// Adds a family, unless it has no series.
    pub(super) fn add(
        &mut self,
        (name, kind, help): (&'static str, MetricKind, &'static str),
        series: impl IntoIterator<Item = (Labels, MetricValue)>,
    ) {
        debug_assert_eq!(kind == MetricKind::Counter, name.ends_with("_total"), "{name}");
        let series: Vec<_> = series.into_iter().collect();
        if !series.is_empty() {
            self.all.push(Family { name, help, kind, series });
        }
    }

    /// Adds a family with a single series without labels.
    pub(super) fn add_one(&mut self, family: (&'static str, MetricKind, &'static str), value: MetricValue) {
        self.add(family, [(Labels::new(), value)]);
    }

    pub(super) fn open_metrics(self) -> Result<String, fmt::Error> {
        let exemplars = self.exemplars();
        let written = self.encoded()?;
        Ok(if exemplars.iter().any(Option::is_some) { with_exemplars(&written, exemplars) } else { written })
    }

    /// Returns the exemplars of all histogram buckets, in the order in which the buckets are encoded.
    fn exemplars(&self) -> Vec<Option<Exemplar>> {
        let series = self.all.iter().flat_map(|family| &family.series);
        let of_buckets = series.filter_map(|(_, value)| match value {
            MetricValue::Histogram { buckets, exemplars, .. } => {
                Some((0..buckets.len()).map(|bucket| exemplars.get(bucket).copied().flatten()))
            }
            _ => None,
        });
        of_buckets.flatten().collect()
    }

    fn encoded(self) -> Result<String, fmt::Error> {
        let mut registry = Registry::default();
        registry.register_collector(Box::new(self));
        let mut written = String::new();
        text::encode(&mut written, &registry)?;
        Ok(written)
    }

    /// Encodes all families in the Prometheus text format 0.0.4, which names counters differently and has no `# EOF`.
    pub(super) fn text(self) -> Result<String, fmt::Error> {
        let kinds: Vec<(&str, MetricKind)> = self.all.iter().map(|family| (family.name, family.kind)).collect();
        let open_metrics = self.encoded()?;
        let mut written = String::with_capacity(open_metrics.len());
        let mut kinds = kinds.into_iter();
        let mut current = ("", MetricKind::Gauge);
        for line in open_metrics.lines() {
            if let Some(rest) = line.strip_prefix("# HELP ") {
                current = kinds.next().ok_or(fmt::Error)?;
                let help = rest.split_once(' ').map_or("", |(_, help)| help);
                written += &format!("# HELP {} {help}\n", current.0);
            } else if line.starts_with("# TYPE ") {
                written += &format!("# TYPE {} {}\n", current.0, current.1.in_text());
            } else if line != "# EOF" {
                written += line;
                written.push('\n');
            }
        }
        Ok(written)
    }
}

/// Appends exemplars to the bucket lines. prometheus-client encodes only exemplars that it has recorded itself.
fn with_exemplars(written: &str, exemplars: Vec<Option<Exemplar>>) -> String {
    let (mut output, mut exemplars) = (String::with_capacity(2 * written.len()), exemplars.into_iter());
    for line in written.lines() {
        output += line;
        let is_bucket = line.split('{').next().is_some_and(|name| name.ends_with("_bucket"));
        if let Some(Exemplar { trace, us, at_us }) = is_bucket.then(|| exemplars.next().flatten()).flatten() {
            let (trace, value, at) = (u128::from_be_bytes(trace), us as f64 / 1e6, at_us as f64 / 1e6);
            output += &format!(" # {{trace_id=\"{trace:032x}\"}} {value} {at}");
        }
        output.push('\n');
    }
    output
}

impl MetricKind {
    pub(super) fn in_text(self) -> &'static str {
        match self {
            Self::Counter | Self::BareCounter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        }
    }

    fn in_open_metrics(self) -> MetricType {
        match self {
            Self::Counter => MetricType::Counter,
            Self::BareCounter => MetricType::Unknown,
            Self::Gauge => MetricType::Gauge,
            Self::Histogram => MetricType::Histogram,
        }
    }
}

impl Collector for Families {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        for family in &self.all {
            let name = match family.kind {
                MetricKind::Counter => family.name.trim_end_matches("_total"),
                _ => family.name,
            };
            let mut metric = encoder.encode_descriptor(name, family.help, None, family.kind.in_open_metrics())?;
            for (labels, value) in &family.series {
                if labels.is_empty() {
                    write(&mut metric, family.kind, value)?;
                } else {
                    let labels = LabelPairs(labels);
                    write(&mut metric.encode_family(&labels)?, family.kind, value)?;
                }
            }
        }
        Ok(())
    }
}

fn write(metric: &mut MetricEncoder<'_>, kind: MetricKind, value: &MetricValue) -> Result<(), fmt::Error> {
    match (kind, value) {
        (MetricKind::Counter, MetricValue::Integer(count)) => {
            metric.encode_counter::<NoLabelSet, u64, u64>(count, None)
        }
        (MetricKind::Counter, MetricValue::Float(count)) => metric.encode_counter::<NoLabelSet, f64, u64>(count, None),
        (MetricKind::Histogram, MetricValue::Histogram { sum, buckets, .. }) => {
            let count = buckets.iter().map(|(_, count)| count).sum();
            metric.encode_histogram::<NoLabelSet>(*sum, count, buckets, None)
        }
        (_, MetricValue::Integer(number)) => metric.encode_gauge(number),
        (_, MetricValue::Float(number)) => metric.encode_gauge(number),
        (_, MetricValue::Histogram { .. }) => Err(fmt::Error),
    }
}

struct LabelPairs<'a>(&'a Labels);

impl EncodeLabelSet for LabelPairs<'_> {
    fn encode(&self, encoder: &mut LabelSetEncoder<'_>) -> Result<(), fmt::Error> {
        for (name, value) in self.0 {
            (*name, value.as_ref()).encode(encoder.encode_label())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn families() -> Families {
        let mut families = Families::default();
        let label = |value: &'static str| vec![("of", Cow::Borrowed(value))];
        families.add(
            ("a_total", MetricKind::Counter, "Counted."),
            [(label("x"), MetricValue::Integer(7)), (label("a\"b\\c\nd"), MetricValue::Float(0.5))],
        );
        families.add_one(("b_seconds", MetricKind::BareCounter, "Bare."), MetricValue::Integer(3));
        families.add_one(("c", MetricKind::Gauge, "Now."), MetricValue::Float(-1.5));
        let buckets = vec![(0.00005, 2), (0.1, 1), (f64::INFINITY, 4)];
        let exemplars = vec![None, Some(Exemplar { trace: [0x1f; 16], us: 70_000, at_us: 1_750_000_000_250_000 })];
        families.add(
            ("d_seconds", MetricKind::Histogram, "Long."),
            [(label("x"), MetricValue::Histogram { sum: 1.25, buckets, exemplars })],
        );
        families
    }

    const SERIES: &str = r#"a_total{of="x"} 7
a_total{of="a\"b\\c\nd"} 0.5
"#;

    const EXEMPLAR: &str = r#" # {trace_id="1f1f1f1f1f1f1f1f1f1f1f1f1f1f1f1f"} 0.07 1750000000.25"#;

    const HISTOGRAM: &str = r#"d_seconds_sum{of="x"} 1.25
d_seconds_count{of="x"} 7
d_seconds_bucket{le="0.00005",of="x"} 2
d_seconds_bucket{le="0.1",of="x"} 3
d_seconds_bucket{le="+Inf",of="x"} 7
"#;

    #[test]
    fn open_metrics_names_counters_without_their_suffix() {
        let expected = format!(
            "# HELP a Counted.\n# TYPE a counter\n{SERIES}# HELP b_seconds Bare.\n# TYPE b_seconds unknown\nb_seconds 3\n\
             # HELP c Now.\n# TYPE c gauge\nc -1.5\n# HELP d_seconds Long.\n# TYPE d_seconds histogram\n{HISTOGRAM}# EOF\n"
        );
        let expected = expected.replace("le=\"0.1\",of=\"x\"} 3", &format!("le=\"0.1\",of=\"x\"}} 3{EXEMPLAR}"));
        assert_eq!(families().open_metrics().expect("written"), expected);
    }

    #[test]
    fn the_text_format_names_every_type_like_its_samples() {
        let expected = format!(
            "# HELP a_total Counted.\n# TYPE a_total counter\n{SERIES}# HELP b_seconds Bare.\n# TYPE b_seconds counter\n\
             b_seconds 3\n# HELP c Now.\n# TYPE c gauge\nc -1.5\n# HELP d_seconds Long.\n# TYPE d_seconds histogram\n{HISTOGRAM}"
        );
        assert_eq!(families().text().expect("written"), expected);
    }
}
