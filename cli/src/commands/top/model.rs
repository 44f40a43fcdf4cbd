//! The state of the user interface: sort order, selected node, open page, usage view and help.

use super::cluster::ClusterMonitor;
use super::columns::{self, Column};
use super::node::NodeRow;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum KeyAction {
    /// Move by this many lines; negative is up.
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
    Quit,
    Suspend,
    Other,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum LoopControl {
    Continue,
    Quit,
    Suspend,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Tab {
    HotKeys,
    Slow,
    Statistics,
}

/// From left to right.
pub(super) const TABS: [Tab; 3] = [Tab::HotKeys, Tab::Slow, Tab::Statistics];

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct NodePage {
    pub(super) node: String,
    pub(super) tab: Tab,
    /// The number of lines scrolled past.
    pub(super) scroll: usize,
}

/// Everything that `top` draws: the monitored cluster, and what the user has selected.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct UiState {
    pub(super) cluster: ClusterMonitor,
    pub(super) sorted_by: Column,
    pub(super) is_reversed: bool,
    /// The selected node, by name, so that the selection follows it when the order changes.
    selected: Option<String>,
    pub(super) page: Option<NodePage>,
    pub(super) shows_help: bool,
}

impl UiState {
    /// Creates the initial state: the node table, sorted by name.
    pub(super) fn new(cluster: ClusterMonitor) -> Self {
        Self { cluster, sorted_by: Column::Name, is_reversed: false, selected: None, page: None, shows_help: false }
    }

    /// Returns the table's rows in display order.
    pub(super) fn rows(&self) -> Vec<NodeRow> {
        let mut rows = self.cluster.rows();
        rows.sort_by(|left, right| self.sorted_by.compare(left, right, self.is_reversed));
        rows
    }

    pub(super) fn selected(&self, rows: &[NodeRow]) -> usize {
        rows.iter().position(|row| Some(&row.name) == self.selected.as_ref()).unwrap_or_default()
    }

    /// Handles a key press. `overflow` is the number of lines of the open page that do not fit.
    pub(super) fn on_key(&mut self, action: KeyAction, overflow: usize) -> LoopControl {
        match action {
            KeyAction::Quit => return LoopControl::Quit,
            KeyAction::Suspend => return LoopControl::Suspend,
            KeyAction::Help => self.shows_help = !self.shows_help,
            _ if self.shows_help => self.shows_help = false,
            KeyAction::Usage => self.cluster.set_polls_usage(!self.cluster.polls_usage()),
            _ if self.cluster.polls_usage() => self.cluster.set_polls_usage(action != KeyAction::Back),
            action => match self.page.take() {
                Some(page) => self.page = self.on_page(page, action, overflow),
                None => self.on_table(action),
            },
        }
        LoopControl::Continue
    }

    fn on_table(&mut self, action: KeyAction) {
        let rows = self.rows();
        let last = rows.len().saturating_sub(1);
        let at = match action {
            KeyAction::Move(lines) => self.selected(&rows).saturating_add_signed(lines).min(last),
            KeyAction::First => 0,
            KeyAction::Last => last,
            KeyAction::Left => return self.cycle_sort(columns::ALL.len() - 1, &rows),
            KeyAction::Right => return self.cycle_sort(1, &rows),
            KeyAction::Reverse => {
                self.is_reversed = !self.is_reversed;
                return;
            }
            KeyAction::Enter => self.selected(&rows),
            _ => return,
        };
        self.selected = rows.get(at).map(|row| row.name.clone());
        if action == KeyAction::Enter
            && let Some(node) = self.selected.clone()
        {
            self.cluster.inspect(Some(&node));
            self.page = Some(NodePage { node, tab: Tab::HotKeys, scroll: 0 });
        }
    }

    fn cycle_sort(&mut self, steps: usize, rows: &[NodeRow]) {
        let next = self.sorted_by.cycle(steps);
        let column = if next.is_unused(rows) { next.cycle(steps) } else { next };
        (self.sorted_by, self.is_reversed) = (column, false);
    }

    fn on_page(&mut self, page: NodePage, action: KeyAction, overflow: usize) -> Option<NodePage> {
        let at = TABS.iter().position(|tab| *tab == page.tab).unwrap_or_default();
        let switch_tab = |steps: usize| NodePage { tab: TABS[(at + steps) % TABS.len()], scroll: 0, ..page.clone() };
        match action {
            KeyAction::Back => {
                self.cluster.inspect(None);
                None
            }
            KeyAction::Left => Some(switch_tab(TABS.len() - 1)),
            KeyAction::Right | KeyAction::Enter => Some(switch_tab(1)),
            KeyAction::Move(lines) => {
                Some(NodePage { scroll: page.scroll.saturating_add_signed(lines).min(overflow), ..page })
            }
            KeyAction::First => Some(NodePage { scroll: 0, ..page }),
            KeyAction::Last => Some(NodePage { scroll: overflow, ..page }),
            _ => Some(page),
        }
    }
}
