//! Tables of left-aligned columns, which can be fitted into a terminal.

use std::io::IsTerminal;

const GAP: &str = "  ";

/// Rows of equal length, of which the first has the columns' titles.
#[derive(Clone)]
pub(crate) struct Table(pub(crate) Vec<Vec<String>>);

/// Returns the number of columns of standard output, if that is a terminal which knows its size.
pub(crate) fn terminal_width() -> Option<usize> {
    let stdout = Some(std::io::stdout()).filter(IsTerminal::is_terminal)?;
    let size = rustix::termios::tcgetwinsize(stdout).ok()?;
    (size.ws_col > 0).then_some(size.ws_col.into())
}

impl Table {
    pub(crate) fn text(&self) -> String {
        let widths = self.widths();
        let line = |row: &Vec<String>| {
            let cells: Vec<String> = row.iter().zip(&widths).map(|(cell, &width)| format!("{cell:width$}")).collect();
            format!("{}\n", cells.join(GAP).trim_end())
        };
        self.0.iter().map(line).collect()
    }

    pub(crate) fn fits(&self, width: usize) -> bool {
        self.text().lines().all(|line| line.chars().count() <= width)
    }

    /// Removes the columns with these titles, as far as it has them.
    pub(crate) fn without(mut self, titles: &[&str]) -> Self {
        for title in titles {
            self.remove(title);
        }
        self
    }

    /// Removes columns in this order until the table fits. Returns their titles.
    pub(crate) fn fit<'a>(&mut self, width: usize, expendable: &[&'a str]) -> Vec<&'a str> {
        expendable.iter().copied().filter(|title| !self.fits(width) && self.remove(title)).collect()
    }

    fn remove(&mut self, title: &str) -> bool {
        let Some(column) = self.0.first().and_then(|titles| titles.iter().position(|it| it == title)) else {
            return false;
        };

        for row in &mut self.0 {
            row.remove(column);
        }
        true
    }

    fn widths(&self) -> Vec<usize> {
        let width = |column: usize| self.0.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
        (0..self.0.first().map_or(0, Vec::len)).map(width).collect()
    }
}
