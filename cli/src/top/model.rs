//! What a person sees and does: the order of the table, the chosen node, its page, the usage, and the help.
//!
//! It takes the keys pressed. Must not know the keyboard, terminals, nor how a cluster is asked.

use super::cluster::ClusterMonitor;
use super::columns::{self, Column};
use super::node::NodeRow;

/// What was pressed, whichever key it is on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Press {
    /// Lines up or down.
    Move(isize),
    First,
    Last,
    Left,
    Right,
    Reverse,
    Usage,
    Enter,
    Back,
    Help,
    Leave,
    Suspend,
    /// A key without a meaning of its own.
    Other,
}

/// What that asks of the process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum LoopControl {
    Stay,
    Leave,
    Suspend,
}

/// The parts of a node's page.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Part {
    HotKeys,
    Slow,
    Statistics,
}

/// From left to right.
pub(super) const PARTS: [Part; 3] = [Part::HotKeys, Part::Slow, Part::Statistics];

/// The page of a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Page {
    pub(super) node: String,
    pub(super) tab: Part,
    /// Lines above the first that is shown.
    pub(super) above: usize,
}

/// See the top of the file.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Model {
    pub(super) cluster: ClusterMonitor,
    pub(super) sorted_by: Column,
    pub(super) is_reversed: bool,
    /// By name: it stays the chosen one wherever it moves.
    chosen: Option<String>,
    pub(super) page: Option<Page>,
    pub(super) has_help: bool,
}

impl Model {
    /// Of a cluster of which nothing is known yet.
    pub(super) fn new(cluster: ClusterMonitor) -> Self {
        Self { cluster, sorted_by: Column::Name, is_reversed: false, chosen: None, page: None, has_help: false }
    }

    /// The table, in its order.
    pub(super) fn rows(&self) -> Vec<NodeRow> {
        let mut rows = self.cluster.rows();
        rows.sort_by(|left, right| self.sorted_by.compare(left, right, self.is_reversed));
        rows
    }

    /// Where the chosen node is among these.
    pub(super) fn chosen(&self, rows: &[NodeRow]) -> usize {
        rows.iter().position(|row| Some(&row.name) == self.chosen.as_ref()).unwrap_or_default()
    }

    /// Does what was pressed. `overflow` is how many lines of an open page do not fit.
    pub(super) fn on_press(&mut self, press: Press, overflow: usize) -> LoopControl {
        match press {
            Press::Leave => return LoopControl::Leave,
            Press::Suspend => return LoopControl::Suspend,
            Press::Help => self.has_help = !self.has_help,
            _ if self.has_help => self.has_help = false,
            Press::Usage => self.cluster.set_polls_usage(!self.cluster.polls_usage()),
            _ if self.cluster.polls_usage() => self.cluster.set_polls_usage(press != Press::Back),
            press => match self.page.take() {
                Some(page) => self.page = self.on_page(page, press, overflow),
                None => self.on_table(press),
            },
        }
        LoopControl::Stay
    }

    fn on_table(&mut self, press: Press) {
        let rows = self.rows();
        let last = rows.len().saturating_sub(1);
        let at = match press {
            Press::Move(lines) => self.chosen(&rows).saturating_add_signed(lines).min(last),
            Press::First => 0,
            Press::Last => last,
            Press::Left => return self.sort_beside(columns::ALL.len() - 1, &rows),
            Press::Right => return self.sort_beside(1, &rows),
            Press::Reverse => {
                self.is_reversed = !self.is_reversed;
                return;
            }
            Press::Enter => self.chosen(&rows),
            _ => return,
        };
        self.chosen = rows.get(at).map(|row| row.name.clone());
        if press == Press::Enter
            && let Some(node) = self.chosen.clone()
        {
            self.cluster.look_into(Some(&node));
            self.page = Some(Page { node, tab: Part::HotKeys, above: 0 });
        }
    }

    fn sort_beside(&mut self, steps: usize, rows: &[NodeRow]) {
        let next = self.sorted_by.beside(steps);
        let column = if next.is_unused(rows) { next.beside(steps) } else { next };
        (self.sorted_by, self.is_reversed) = (column, false);
    }

    fn on_page(&mut self, page: Page, press: Press, overflow: usize) -> Option<Page> {
        let at = PARTS.iter().position(|tab| *tab == page.tab).unwrap_or_default();
        let switch_tab = |steps: usize| Page { tab: PARTS[(at + steps) % PARTS.len()], above: 0, ..page.clone() };
        match press {
            Press::Back => {
                self.cluster.look_into(None);
                None
            }
            Press::Left => Some(switch_tab(PARTS.len() - 1)),
            Press::Right | Press::Enter => Some(switch_tab(1)),
            Press::Move(lines) => Some(Page { above: page.above.saturating_add_signed(lines).min(overflow), ..page }),
            Press::First => Some(Page { above: 0, ..page }),
            Press::Last => Some(Page { above: overflow, ..page }),
            _ => Some(page),
        }
    }
}
