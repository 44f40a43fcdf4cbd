//! Lays out the chart of one or two runs: a table, latency by percentile, and latency over time. All runs share the
//! same scales.

use super::super::report::BenchReport;
use super::font::Font;
use super::heat_map;
use super::picture::{Anchor, Area, ColourRole, Picture, Shape};
use super::scale::{self, LatencyAxis, PercentileAxis, Ticks, TimeAxis};

/// The maximum number of runs, limited by the colours and by the width of the chart.
pub(super) const RUNS_MAX: usize = 2;

/// All lengths are in units of the picture.
const WIDTH: f64 = 920.0;
const MARGIN: f64 = 24.0;

/// From one line of text to the next.
const LINE_HEIGHT: f64 = 26.0;

/// The left edge of the plots, to the right of the latency labels.
const LEFT: f64 = MARGIN + 66.0;
const RIGHT: f64 = WIDTH - MARGIN;

const PERCENTILES_HEIGHT: f64 = 300.0;
const HEAT_HEIGHT: f64 = 230.0;

/// Between heat maps side by side.
const GAP: f64 = 40.0;

/// A safety factor for text widths, because an SVG viewer may substitute a wider font.
const FONT_SLACK: f64 = 1.15;

/// How far an axis label may extend beyond its plot without reaching the next one.
const LABEL_REACH: f64 = 8.0;

/// The right edge and header of each numeric column of the table.
const COLUMNS: [(f64, &str); 6] =
    [(500.0, "requests/s"), (586.0, "p50"), (668.0, "p99"), (750.0, "p99.9"), (832.0, "max"), (RIGHT, "errors")];

/// A finished benchmark, with the name under which it is shown.
#[derive(Clone, PartialEq, Debug)]
pub(in super::super) struct BenchRun {
    pub(in super::super) name: String,
    pub(in super::super) report: BenchReport,
}

/// A chart under construction. It is drawn from the top down, and `y` is the current position.
struct Chart<'a> {
    runs: &'a [BenchRun],
    font: Font,
    latency: LatencyAxis,
    shapes: Vec<Shape>,
    y: f64,
}

/// One picture of one or two runs.
pub(super) fn draw(runs: &[BenchRun]) -> Picture {
    let latencies = runs.iter().flat_map(|run| run.report.percentiles.iter().map(|(_, us)| *us));
    let latency = LatencyAxis::over(latencies);
    let mut chart = Chart { runs, font: Font::new(), latency, shapes: Vec::new(), y: MARGIN };
    chart.table();
    chart.percentiles();
    chart.heat_maps();
    let names: Vec<&str> = runs.iter().map(|run| run.name.as_str()).collect();
    let title = format!("Latency of {}: percentiles, and over time", names.join(" and "));
    Picture { width: WIDTH as u32, height: (chart.y + MARGIN) as u32, title, shapes: chart.shapes }
}

impl Chart<'_> {
    fn text(&mut self, x: f64, y: f64, anchor: Anchor, ink: ColourRole, text: impl Into<String>) {
        self.shapes.push(Shape::Text { x, y, anchor, ink, text: text.into() });
    }

    fn table(&mut self) {
        self.y += 14.0;
        for (x, name) in COLUMNS {
            self.text(x, self.y, Anchor::End, ColourRole::Muted, name);
        }
        let loads: Vec<String> = self.runs.iter().map(|run| run.report.parameters.brief()).collect();
        let is_same_load = loads.windows(2).all(|pair| pair[0] == pair[1]);
        for (at, run) in self.runs.iter().enumerate() {
            self.y += LINE_HEIGHT;
            let line = vec![(MARGIN, self.y - 6.0), (MARGIN + 20.0, self.y - 6.0)];
            self.shapes.push(Shape::Line { points: line, width: 4.0, ink: ColourRole::Run(at) });
            let name = self.font.truncated(&run.name, (COLUMNS[0].0 - 100.0 - MARGIN - 32.0) / FONT_SLACK);
            self.text(MARGIN + 32.0, self.y, Anchor::Start, ColourRole::Text, name);
            let (report, observed) = (&run.report, run.report.observed());
            let latencies = [observed.p50, observed.p99, observed.p99_9, observed.max].map(scale::latency);
            let cells = [grouped(report.operations_per_second)].into_iter().chain(latencies);
            for ((x, _), cell) in COLUMNS.iter().zip(cells.chain([grouped(report.errors_total as f64)])) {
                self.text(*x, self.y, Anchor::End, ColourRole::Text, cell);
            }
            if !is_same_load {
                self.load(&loads[at]);
            }
        }
        if is_same_load && let Some(load) = loads.first() {
            self.load(load);
        }
        self.y += 20.0;
    }

    fn load(&mut self, load: &str) {
        self.y += LINE_HEIGHT;
        let load = self.font.truncated(load, (RIGHT - MARGIN - 32.0) / FONT_SLACK);
        self.text(MARGIN + 32.0, self.y, Anchor::Start, ColourRole::Muted, load);
    }

    fn percentiles(&mut self) {
        self.y += LINE_HEIGHT;
        self.text(MARGIN, self.y, Anchor::Start, ColourRole::Text, "Latency by percentile");
        self.y += 16.0;
        let requests = |run: &BenchRun| run.report.operations;
        let scale = PercentileAxis::new(self.runs.iter().map(requests).max().unwrap_or(0));
        let area = Area { left: LEFT, top: self.y, right: RIGHT, bottom: self.y + PERCENTILES_HEIGHT };
        self.latency_axis(area, true);
        self.x_axis(area, &scale.ticks());
        for (at, run) in self.runs.iter().enumerate() {
            let to_point = |(percent, us): &(f64, f64)| {
                (x_at(area, scale.at(*percent, requests(run))), y_at(area, self.latency.at(*us)))
            };
            let points = run.report.percentiles.iter().map(to_point).collect();
            self.shapes.push(Shape::Line { points, width: 2.5, ink: ColourRole::Run(at) });
        }
        self.y = area.bottom + LINE_HEIGHT + 20.0;
    }

    fn heat_maps(&mut self) {
        self.y += LINE_HEIGHT;
        self.text(MARGIN, self.y, Anchor::Start, ColourRole::Text, "Latency over time");
        self.legend();
        self.y += 16.0;
        let scale = TimeAxis::new(self.runs.iter().map(|run| run.report.seconds).fold(0.0, f64::max));
        let count = self.runs.len() as f64;
        let width = (RIGHT - LEFT - GAP * (count - 1.0)) / count;
        for (at, run) in self.runs.iter().enumerate() {
            let left = LEFT + (width + GAP) * at as f64;
            let area = Area { left, top: self.y, right: left + width, bottom: self.y + HEAT_HEIGHT };
            self.latency_axis(area, at == 0);
            self.x_axis(area, &scale.ticks(10 / self.runs.len()));
            if let Some(map) = &run.report.heat_map {
                let to_point = |seconds, us| (x_at(area, scale.at(seconds)), y_at(area, self.latency.at(us)));
                self.shapes.extend(heat_map::draw(map, ColourRole::Run(at), to_point));
            }
        }
        self.y += HEAT_HEIGHT + LINE_HEIGHT;
    }

    /// Draws the colour scale of the heat maps.
    fn legend(&mut self) {
        let ink = if self.runs.len() == 1 { ColourRole::Run(0) } else { ColourRole::Muted };
        let (least, most) = ("share of requests: under 0.1 %", "over 30 %");
        let (size, end) = (16.0, RIGHT - self.font.width(most) * FONT_SLACK - 10.0);
        let begin = end - size * heat_map::OPACITIES.len() as f64;
        for (at, strength) in heat_map::OPACITIES.into_iter().enumerate() {
            let left = begin + size * at as f64;
            let area = Area { left, top: self.y - 13.0, right: left + size, bottom: self.y + 3.0 };
            self.shapes.push(Shape::Areas { areas: vec![area], strength, ink });
        }
        self.text(begin - 10.0, self.y, Anchor::End, ColourRole::Muted, least);
        self.text(end + 10.0, self.y, Anchor::Start, ColourRole::Muted, most);
    }

    /// Draws the horizontal grid lines, and optionally their latency labels.
    fn latency_axis(&mut self, area: Area, is_labelled: bool) {
        let marks = self.latency.ticks();
        // Include the top and bottom border.
        for at in marks.iter().map(|(at, _)| *at).chain([0.0, 1.0]) {
            let (left, right) = ((area.left, y_at(area, at)), (area.right, y_at(area, at)));
            self.shapes.push(Shape::Line { points: vec![left, right], width: 1.0, ink: ColourRole::Grid });
        }
        for (at, label) in marks.into_iter().filter(|_| is_labelled) {
            self.text(area.left - 10.0, y_at(area, at) + 6.0, Anchor::End, ColourRole::Muted, label);
        }
    }

    /// Draws the vertical grid lines, and those of their labels that do not overlap.
    fn x_axis(&mut self, area: Area, marks: &Ticks) {
        let mut taken = 0.0;
        for (at, label) in marks {
            let x = x_at(area, *at);
            self.shapes.push(Shape::Line {
                points: vec![(x, area.top), (x, area.bottom)],
                width: 1.0,
                ink: ColourRole::Grid,
            });
            let half = self.font.width(label) / 2.0;
            let middle = x.max(area.left + half - LABEL_REACH).min(area.right - half + LABEL_REACH);
            if middle - half > taken {
                self.text(middle, area.bottom + 23.0, Anchor::Middle, ColourRole::Muted, label);
                taken = middle + half + 8.0;
            }
        }
    }
}

fn x_at(area: Area, part: f64) -> f64 {
    area.left + (area.right - area.left) * part
}

fn y_at(area: Area, part: f64) -> f64 {
    area.bottom - (area.bottom - area.top) * part
}

/// Formats an integer with thousands separators.
fn grouped(number: f64) -> String {
    let digits = format!("{number:.0}");
    let mut out = String::new();
    for (at, digit) in digits.char_indices() {
        if at > 0 && (digits.len() - at) % 3 == 0 {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::json;

    use super::*;

    /// A run of ten seconds, of which the fifth had a pause.
    pub(in super::super) fn run(name: &str) -> BenchRun {
        let times =
            json!({ "count": 90, "mean": 80.0, "p50": 61.5, "p90": 90.0, "p99": 900.0, "p99.9": 900.0, "max": 1000.0 });
        let kinds = json!({ "all": times, "get": times, "set": times });
        let mut columns = vec![vec![8, 1]; 10];
        columns[4] = vec![0, 0, 0, 0, 9];
        let report = json!({
            "asked": {
                "servers": ["a:11211"], "loop": "open", "rate": 9, "pipeline": null, "connections": 16, "threads": 1, "keys": 5,
                "distribution": "uniform", "value_size": "100", "ratio": "9:1", "multi_get": 1, "seed": 1,
            },
            "interrupted": false, "seconds": 10.0, "operations": 90, "operations_per_second": 12_345.6, "gets": 90, "sets": 0,
            "hits": 90, "misses": 0, "errors_total": 0, "errors": {}, "first_error": null, "bytes_sent": 0, "bytes_received": 0,
            "latency_us": { "from_due": kinds, "from_sent": kinds },
            "percentiles": [[0.0, 50.0], [50.0, 61.5], [90.0, 90.0], [100.0, 1000.0]],
            "heat_map": { "column_ms": 1000, "rows_us": [48, 64, 96, 128, 512, 1024], "columns": columns },
            "series": [],
        });
        BenchRun { name: name.to_owned(), report: serde_json::from_value(report).expect("a result") }
    }

    fn texts(picture: &Picture) -> Vec<&str> {
        let mut texts = Vec::new();
        for shape in &picture.shapes {
            if let Shape::Text { text, .. } = shape {
                texts.push(text.as_str());
            }
        }
        texts
    }

    #[test]
    fn everything_lies_on_the_paper() {
        for runs in [&[run("a")][..], &[run(&"long ".repeat(100)), run("b")]] {
            let (picture, font) = (draw(runs), Font::new());
            let is_within = |x: f64, y: f64| {
                (0.0..=f64::from(picture.width)).contains(&x) && (0.0..=f64::from(picture.height)).contains(&y)
            };
            for shape in &picture.shapes {
                let is_on_paper = match shape {
                    Shape::Text { x, y, anchor, text, .. } => {
                        let width = font.width(text);
                        let left = x - width * [0.0, 0.5, 1.0][*anchor as usize];
                        is_within(left, y - 17.0) && is_within(left + width, y + 5.0)
                    }
                    Shape::Line { points, .. } => points.iter().all(|(x, y)| is_within(*x, *y)),
                    Shape::Areas { areas, .. } => areas.iter().all(|area| {
                        is_within(area.left, area.top) && is_within(area.right, area.bottom) && area.left < area.right
                    }),
                };
                assert!(is_on_paper, "{shape:?}");
            }
        }
    }

    #[test]
    fn a_run_has_its_numbers_and_both_plots_their_ticks() {
        let picture = draw(&[run("one")]);
        let texts = texts(&picture);
        for text in ["one", "12,346", "61.5 µs", "900 µs", "1 ms", "90 %", "100 µs", "10 s", "Latency over time"] {
            assert!(texts.contains(&text), "{text} in {texts:?}");
        }
    }

    #[test]
    fn runs_side_by_side_have_the_same_scales() {
        let (fast, mut slow) = (run("fast"), run("slow"));
        slow.report.percentiles[3].1 = 90_000.0;
        slow.report.seconds = 100.0;
        let picture = draw(&[fast, slow]);
        let mut curves = Vec::new();
        for shape in &picture.shapes {
            match shape {
                Shape::Line { points, ink: ColourRole::Run(_), .. } if points.len() == 4 => curves.push(points),
                _ => {}
            }
        }
        let [fast, slow] = curves[..] else { panic!("{} curves", curves.len()) };
        assert_eq!(fast[..3], slow[..3], "the same latencies have the same positions");
        assert!(slow[3].1 < fast[3].1, "the slower one ends higher");
        let longest = |run| {
            let areas = picture.shapes.iter().filter_map(|shape| match shape {
                Shape::Areas { areas, ink, .. } if *ink == ColourRole::Run(run) => Some(areas),
                _ => None,
            });
            areas.flatten().map(|area| area.right - area.left).fold(0.0, f64::max)
        };
        assert!((longest(0) - longest(1)).abs() < 0.1, "a second is as long in both");
    }
}
