//! Renders a profile as a flame graph: a self-contained SVG without scripts or style sheets.
//!
//! Each function is a box below its caller, as wide as its share of the CPU time. Positions are percentages, so the
//! graph fills any window and its text stays readable.

use std::collections::BTreeMap;
use std::fmt::{self, Write};
use std::sync::Arc;

use super::Profile;

/// Boxes with less than one in this many samples are omitted: they would be thinner than a pixel.
const RESOLUTION: u64 = 1500;

/// The heights of a row and of the header, in pixels.
const ROW_HEIGHT: usize = 18;
const HEAD_HEIGHT: usize = 64;

/// memring's functions, those of other Rust code, and the rest.
const COLOURS: [&str; 3] = ["#f4a259", "#f7dc8b", "#b9cde3"];

#[derive(Default)]
struct CallNode {
    /// The samples in this function and its callees.
    samples: u64,
    calls: BTreeMap<Arc<str>, Self>,
}

pub(crate) fn draw(profile: &Profile, node: &str) -> String {
    let mut root = CallNode::default();
    for stack in &profile.stacks {
        root.samples += stack.samples;
        let mut call = &mut root;
        for function in &stack.functions {
            call = call.calls.entry(Arc::clone(function)).or_default();
            call.samples += stack.samples;
        }
    }
    let mut graph = FlameGraph { boxes: String::new(), total_samples: root.samples, rows: 0 };
    graph.draw_calls(&root, 0, 0);
    let height = HEAD_HEIGHT + (graph.rows + 1) * ROW_HEIGHT;
    let (seconds, samples) = (profile.duration.as_secs_f64(), root.samples);
    let [ours, rust, others] = COLOURS;
    format!(
        r##"<?xml version="1.0" encoding="UTF-8"?>
<svg xmlns="http://www.w3.org/2000/svg" width="100%" height="{height}" font-family="ui-monospace, monospace" font-size="12">
<title>{node}: CPU time</title>
<rect width="100%" height="100%" fill="#ffffff"/>
<text x="8" y="20" font-size="15">{node}: CPU time by function</text>
<text x="8" y="38">{samples} samples in {seconds:.1} s. Boxes are as wide as their share, below their caller. Point at one for its name.</text>
<text x="8" y="54"><tspan fill="{ours}">■</tspan> memring <tspan fill="{rust}">■</tspan> other Rust code <tspan fill="{others}">■</tspan> C and the system</text>
{boxes}</svg>
"##,
        node = Escaped(node),
        boxes = graph.boxes,
    )
}

struct FlameGraph {
    boxes: String,
    total_samples: u64,
    rows: usize,
}

impl FlameGraph {
    /// Draws the callees of `caller` from left to right. `before` is the number of samples to their left.
    fn draw_calls(&mut self, caller: &CallNode, row: usize, mut before: u64) {
        for (name, call) in &caller.calls {
            if call.samples * RESOLUTION >= self.total_samples {
                self.rows = self.rows.max(row + 1);
                self.draw_box(name, call, row, before);
                self.draw_calls(call, row + 1, before);
            }
            before += call.samples;
        }
    }

    /// Draws one box, as a nested `svg` element so that long text is clipped.
    fn draw_box(&mut self, name: &str, call: &CallNode, row: usize, before: u64) {
        let share = |samples: u64| 100.0 * samples as f64 / self.total_samples as f64;
        let self_samples = call.samples - call.calls.values().map(|call| call.samples).sum::<u64>();
        // The first row has the kinds of threads.
        let is_ours = row == 0 || name.contains("memring");
        let colour = COLOURS[if is_ours { 0 } else { 2 - usize::from(name.contains("::")) }];
        let drawn = writeln!(
            self.boxes,
            r##"<svg x="{:.3}%" y="{}" width="{:.3}%" height="{ROW_HEIGHT}"><title>{}
{:.1} % of the CPU time, {:.1} % in itself</title><rect width="100%" height="100%" fill="{colour}" stroke="#ffffff"/><text x="4" y="13">{}</text></svg>"##,
            share(before),
            HEAD_HEIGHT + row * ROW_HEIGHT,
            share(call.samples),
            Escaped(name),
            share(call.samples),
            share(self_samples),
            Escaped(&short(name)),
        );
        debug_assert!(drawn.is_ok(), "writing to a string cannot fail");
    }
}

/// Shortens each path in a name to its last two segments: `<a::b::Type as c::d::Trait>::step` becomes
/// `<b::Type as d::Trait>::step`.
fn short(name: &str) -> String {
    let is_path = |letter: char| letter.is_alphanumeric() || "_:".contains(letter);
    let mut short = String::with_capacity(name.len());
    let mut rest = name;
    while !rest.is_empty() {
        let (path, tail) = rest.split_at(rest.find(|letter| !is_path(letter)).unwrap_or(rest.len()));
        let last_two = path.rmatch_indices("::").nth(1).map_or(0, |(at, separator)| at + separator.len());
        short.push_str(&path[last_two..]);
        let (others, next) = tail.split_at(tail.find(is_path).unwrap_or(tail.len()));
        short.push_str(others);
        rest = next;
    }
    short
}

/// Escapes text for XML, and drops control characters.
struct Escaped<'a>(&'a str);

impl fmt::Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.chars().filter(|letter| !letter.is_control()).try_for_each(|letter| match letter {
            '<' => f.write_str("&lt;"),
            '>' => f.write_str("&gt;"),
            '&' => f.write_str("&amp;"),
            '"' => f.write_str("&quot;"),
            letter => f.write_char(letter),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::telemetry::profile::Stack;

    fn profile(stacks: &[(&[&str], u64)]) -> Profile {
        let stacks = stacks.iter().map(|(functions, samples)| Stack {
            functions: functions.iter().map(|name| Arc::from(*name)).collect(),
            samples: *samples,
        });
        let [took, period] = [2000, 10].map(Duration::from_millis);
        Profile { started_at: Duration::ZERO, duration: took, period, stacks: stacks.collect() }
    }

    #[test]
    fn boxes_are_as_wide_as_their_share() {
        let text =
            draw(&profile(&[(&["worker", "a::b::c"], 60), (&["worker", "memcpy"], 39_940), (&["x"], 10)]), "n<1>");
        for part in [
            "40010 samples in 2.0 s. ",
            "n&lt;1&gt;: CPU time",
            "<svg x=\"0.000%\" y=\"64\" width=\"99.975%\" height=\"18\"><title>worker\n100.0 % of the CPU time, 0.0 % in itself<",
            "<svg x=\"0.150%\" y=\"82\" width=\"99.825%\" height=\"18\"><title>memcpy\n99.8 % of the CPU time, 99.8 % in itself<",
            ">b::c</text>",
        ] {
            assert!(text.contains(part), "{part} in {text}");
        }
        assert!(!text.contains("<title>x"), "too thin to be seen");
        assert!(draw(&profile(&[]), "n1").contains(">0 samples in 2.0 s. "));
    }

    #[test]
    fn names_keep_what_distinguishes_them() {
        for (name, shown) in [
            ("memcpy", "memcpy"),
            ("a::b::c::run", "c::run"),
            ("<a::b::Node<a::b::Clients> as c::d::Machine>::step", "<b::Node<b::Clients> as d::Machine>::step"),
            ("a::b::run::{{closure}}", "run::{{closure}}"),
            ("", ""),
        ] {
            assert_eq!(short(name), shown);
        }
    }
}
