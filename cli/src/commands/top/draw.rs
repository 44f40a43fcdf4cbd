//! Draws the model, omitting whatever does not fit, down to a terminal of size zero.

use ratatui::Frame;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::Span;
use ratatui::widgets::{RenderDirection, Sparkline, Widget};

use super::cluster::Totals;
use super::columns::{Column, TableLayout, truncate};
use super::format::{bytes, count, percent, spaced_micros};
use super::model::{NodePage, TABS, UiState};
use super::node::{NodeMonitor, NodeRow};
use super::page::summary;
use super::usage::ClusterUsage;

/// This many table rows take priority over the sparklines and totals above them.
const ROWS_MIN: usize = 6;

/// The help screen. No line is wider than 40 characters.
const HELP: &str = "\
Up, Down     choose a node
Enter        look into it
Left, Right  sort by another column
r            reverse the order
u            busiest clients, prefixes
Esc          back
q, Ctrl-C    leave
Ctrl-Z       suspend; fg returns

On a node's page, Left and Right change
the part. Up and Down scroll.

OPS/S    commands for keys a second
HIT%     share of gets with a value
P99      99th percentile of latency
EVICT/S  items evicted to free memory
DISK     values on disk, of its size

silent       no answer for two seconds
unreachable  alive, but not reached here";

/// The key hints of each footer, the most important first.
pub(super) const TABLE_KEYS: &str = "q quit  ? help  Enter look inside  u usage  ←→ sort  r reverse";
pub(super) const PAGE_KEYS: &str = "q quit  ? help  Esc back  ←→ part  ↑↓ scroll";
pub(super) const USAGE_KEYS: &str = "q quit  ? help  Esc back";
pub(super) const HELP_KEYS: &str = "q quit  any other key: back";

const FOOTER_HEIGHT_MIN: u16 = 4;

/// A node's page always shows its title, tabs and column header. Next in priority are `PAGE_LINES_MIN` lines of
/// content, and then the summary.
const PAGE_HEADER_LINES: usize = 3;
const PAGE_LINES_MIN: usize = 4;

const ERROR_LINES_MAX: usize = 4;

/// Writes lines into an area from the top down.
struct LineWriter<'a> {
    buffer: &'a mut Buffer,
    area: Rect,
    has_colours: bool,
}

impl LineWriter<'_> {
    fn width(&self) -> usize {
        usize::from(self.area.width)
    }

    fn lines_left(&self) -> usize {
        usize::from(self.area.height)
    }

    fn next_line(&mut self) -> Rect {
        let line = Rect { height: self.area.height.min(1), ..self.area };
        self.area.y += line.height;
        self.area.height -= line.height;
        line
    }

    fn line(&mut self, text: &str, style: Style) {
        let line = self.next_line();
        if !line.is_empty() {
            let text = truncate(text.to_owned(), usize::from(line.width));
            self.buffer.set_stringn(line.x, line.y, text, usize::from(line.width), style);
        }
    }

    /// Writes a line whose style covers the full width.
    fn bar(&mut self, text: &str, style: Style) {
        let line = Rect { height: self.area.height.min(1), ..self.area };
        self.line(text, style);
        self.buffer.set_style(line, style);
    }

    /// Writes pieces of text side by side, wrapping between them.
    fn flow(&mut self, pieces: &[String]) {
        for line in pack_lines(pieces, self.width()) {
            self.line(&line, Style::new());
        }
    }

    fn colour(&self, colour: Color) -> Style {
        if self.has_colours { Style::new().fg(colour) } else { Style::new() }
    }

    fn state(&self, state: &str) -> Style {
        match state {
            "alive" | "-" => Style::new(),
            "failed" => self.colour(Color::Red).patch(BOLD),
            _ => self.colour(Color::Yellow).patch(BOLD),
        }
    }
}

const BOLD: Style = Style::new().add_modifier(Modifier::BOLD);
const REVERSED: Style = Style::new().add_modifier(Modifier::REVERSED);

pub(super) fn draw(frame: &mut Frame<'_>, model: &UiState, has_colours: bool) {
    let [area, last] = split_footer(frame.area());
    let mut out = LineWriter { buffer: frame.buffer_mut(), area, has_colours };
    let keys = match &model.page {
        _ if model.shows_help => {
            HELP.lines().for_each(|line| out.line(line, Style::new()));
            HELP_KEYS
        }
        _ if model.cluster.polls_usage() => {
            draw_usage(&mut out, model);
            USAGE_KEYS
        }
        Some(page) => {
            draw_page(&mut out, model, page);
            PAGE_KEYS
        }
        None => {
            draw_table(&mut out, model);
            TABLE_KEYS
        }
    };
    out.area = last;
    // Show only the hints that fit completely.
    let keys: Vec<String> = keys.split("  ").map(str::to_owned).collect();
    let line = pack_lines(&keys, out.width()).into_iter().next().unwrap_or_default();
    out.bar(&line, REVERSED);
}

fn split_footer(area: Rect) -> [Rect; 2] {
    let height = area.height - u16::from(area.height >= FOOTER_HEIGHT_MIN);
    [Rect { height, ..area }, Rect { y: area.y + height, height: area.height - height, ..area }]
}

/// Returns how many lines of the open page do not fit into the area.
pub(super) fn overflow(model: &UiState, area: Rect) -> usize {
    let Some((page, node)) = model.page.as_ref().and_then(|page| Some((page, model.cluster.node(&page.node)?))) else {
        return 0;
    };
    let [area, _] = split_footer(area);
    let above = PAGE_HEADER_LINES + summary_lines(node, &row_of(model, page), area).len();
    let visible = usize::from(area.height).saturating_sub(above);
    page.tab.lines(node).1.len().saturating_sub(visible)
}

/// Returns the summary lines of a node's page, truncated to leave space for its content.
fn summary_lines(node: &NodeMonitor, row: &NodeRow, area: Rect) -> Vec<String> {
    let mut lines = pack_lines(&summary(node, row), usize::from(area.width));
    lines.truncate(usize::from(area.height).saturating_sub(PAGE_HEADER_LINES + PAGE_LINES_MIN));
    lines
}

/// Joins the pieces with two spaces into as few lines of this width as their order allows.
fn pack_lines(pieces: &[String], width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for piece in pieces {
        match lines.last_mut() {
            Some(line) if Span::raw(&*line).width() + 2 + Span::raw(piece).width() <= width => {
                line.push_str("  ");
                line.push_str(piece);
            }
            _ => lines.push(piece.clone()),
        }
    }
    lines
}

fn wrapped(text: &str, width: usize) -> Vec<String> {
    let mut lines = vec![String::new()];
    for word in text.split_inclusive(' ') {
        let line = lines.last_mut().expect("there is always one");
        if !line.is_empty() && Span::raw(&*line).width() + Span::raw(word.trim_end()).width() > width {
            lines.push(word.to_owned());
        } else {
            line.push_str(word);
        }
    }
    lines
}

fn draw_table(out: &mut LineWriter<'_>, model: &UiState) {
    let rows = model.rows();
    draw_head(out, model, rows.len());
    if rows.is_empty() {
        return;
    }
    let layout = TableLayout::new(&rows, Some(model.sorted_by), out.width());
    let head = |column: Column| match column == model.sorted_by {
        true if column.is_text() == model.is_reversed => format!("{}▼", column.header()),
        true => format!("{}▲", column.header()),
        false => column.header().to_owned(),
    };
    out.line(&layout.line(head), BOLD);
    let selected = model.selected(&rows);
    // If the selected node cannot be polled, show why below the table.
    let note = rows[selected].error.as_ref().map(|why| format!("{}: {why}", rows[selected].name));
    let visible = out.lines_left().saturating_sub(usize::from(note.is_some())).max(1);
    // Scroll so that the selected row is in the middle, but not past the last row.
    let above = selected.saturating_sub(visible / 2).min(rows.len().saturating_sub(visible));
    for (at, row) in rows.iter().enumerate().skip(above).take(visible) {
        let style = out.state(&row.state);
        let line = layout.line(|column| column.cell(row));
        if at == selected { out.bar(&line, style.patch(REVERSED)) } else { out.line(&line, style) }
    }
    if let Some(note) = note {
        let style = out.colour(Color::Yellow);
        out.line(&note, style);
    }
}

fn draw_head(out: &mut LineWriter<'_>, model: &UiState, rows: usize) {
    let totals = model.cluster.totals();
    let name = model.cluster.name().unwrap_or("servers");
    let alive = format!("{} of {} nodes alive", totals.alive, totals.nodes);
    let down: Vec<String> = model.rows().into_iter().filter(|row| row.state == "failed").map(|row| row.name).collect();
    let down = match &down[..] {
        [node] if totals.alive > 0 => format!("; {node} is down"),
        [_, _, ..] if totals.alive > 0 => format!("; {} are down", down.join(", ")),
        _ => String::new(),
    };
    let titles = [format!("{name}: {alive}{down}"), format!("{name}: {alive}")];
    let title = titles.iter().find(|title| Span::raw(*title).width() <= out.width());
    out.line(title.unwrap_or(&alive), BOLD);
    if let Some(error) = model.cluster.error() {
        let style = out.colour(Color::Red);
        // Reserve two lines for the table's header and one node.
        let lines = out.lines_left().saturating_sub(2).clamp(1, ERROR_LINES_MAX);
        for line in wrapped(&error, out.width()).iter().take(lines) {
            out.line(line, style);
        }
    }
    if rows == 0 {
        return;
    }
    // The lines that the table leaves free go first to the two sparklines, then to the totals, then to a blank line.
    let above = out.lines_left().saturating_sub(1 + rows.min(ROWS_MIN));
    let pieces = total_labels(&totals);
    let lines = pack_lines(&pieces, out.width()).len();
    if above >= 2 {
        let operations = |totals: &Totals| totals.operations_per_s.map(|operations| operations as u64);
        let label = format!("{:5} {:>5} ", "ops/s", totals.operations_per_s.map_or_else(dash, count));
        draw_sparkline(out, &label, Color::Cyan, model.cluster.history().map(operations), None);
        let hits = |totals: &Totals| totals.hit_rate.map(|share| (share * 1000.0) as u64);
        let label = format!("{:5} {:>5} ", "hits", totals.hit_rate.map_or_else(dash, percent));
        draw_sparkline(out, &label, Color::Green, model.cluster.history().map(hits), Some(1000));
    }
    if above >= 2 + lines {
        out.flow(&pieces);
    }
    if above > 2 + lines {
        out.line("", Style::new());
    }
}

/// Formats the cluster's totals as separate labels.
fn total_labels(totals: &Totals) -> Vec<String> {
    let mut pieces = vec![format!("memory {}/{}", bytes(totals.bytes), bytes(totals.limit_bytes))];
    if totals.disk_limit_bytes > 0 {
        pieces.push(format!("disk {}/{}", bytes(totals.disk_bytes), bytes(totals.disk_limit_bytes)));
    }
    pieces.extend([
        format!("items {}", count(totals.items as f64)),
        format!("evictions/s {}", totals.evictions_per_s.map_or_else(dash, count)),
        format!("max p99 {}", totals.p99_us.map_or_else(dash, spaced_micros)),
    ]);
    pieces
}

fn dash() -> String {
    "-".to_owned()
}

/// Draws a label and a sparkline, with the latest value at the right.
fn draw_sparkline(
    out: &mut LineWriter<'_>,
    label: &str,
    colour: Color,
    values: impl Iterator<Item = Option<u64>>,
    max: Option<u64>,
) {
    let style = out.colour(colour);
    let line = out.area;
    out.line(label, Style::new());
    let taken = (label.len() as u16).min(line.width);
    let bars = Rect { x: line.x + taken, width: line.width - taken, height: line.height.min(1), ..line };
    let values: Vec<Option<u64>> = values.take(usize::from(bars.width)).collect();
    let max = max.or_else(|| values.iter().copied().flatten().max()).unwrap_or_default().max(1);
    let sparkline = Sparkline::default().data(values).max(max).direction(RenderDirection::RightToLeft);
    sparkline.absent_value_symbol(" ").style(style).render(bars, out.buffer);
}

fn draw_usage(out: &mut LineWriter<'_>, model: &UiState) {
    let usage = ClusterUsage::new(&model.cluster);
    out.line(&usage.title(), BOLD);
    let style = out.colour(Color::Yellow);
    usage.notes.iter().take(ERROR_LINES_MAX).for_each(|note| out.line(note, style));
    for table in usage.tables(out.lines_left()) {
        out.line("", Style::new());
        out.line(&table.head, BOLD);
        table.rows.iter().for_each(|row| out.line(row, Style::new()));
    }
}

fn row_of(model: &UiState, page: &NodePage) -> NodeRow {
    model.cluster.rows().into_iter().find(|row| row.name == page.node).unwrap_or_default()
}

fn draw_page(out: &mut LineWriter<'_>, model: &UiState, page: &NodePage) {
    let Some(node) = model.cluster.node(&page.node) else {
        return out.line(&format!("{} has left the cluster.", page.node), BOLD);
    };
    let row = row_of(model, page);
    let lines_above = summary_lines(node, &row, out.area);
    let state = if row.state == "failed" { " is down".to_owned() } else { format!(": {}", row.state) };
    out.line(&format!("{}{state}", row.name), BOLD);
    lines_above.iter().for_each(|line| out.line(line, Style::new()));
    let open = format!("[{}]", page.tab.title());
    let titles = TABS.map(|tab| if tab == page.tab { open.clone() } else { tab.title().to_owned() }).join(" ");
    out.line(if titles.len() <= out.width() { &titles } else { &open }, BOLD);
    let (head, lines) = page.tab.lines(node);
    out.line(head, BOLD);
    let above = page.scroll.min(lines.len().saturating_sub(out.lines_left()));
    for line in lines.iter().skip(above).take(out.lines_left()) {
        out.line(line, Style::new());
    }
}
