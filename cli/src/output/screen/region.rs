//! Computes the escape sequences that draw and erase the live region (console_codes(4)). Pure.
//!
//! Between frames, the cursor is visible and on the line below the region, so a killed process leaves nothing to undo.

use std::collections::BTreeSet;

use super::row::{Priority, Row};

/// The properties of the terminal at the time of one frame.
#[derive(Debug, Clone, Copy)]
pub struct Window {
    pub rows: usize,
    pub columns: usize,
    pub is_coloured: bool,
}

impl Window {
    /// Returns the number of cells that a row can use. Some terminals wrap as soon as the last column is written.
    pub fn width(self) -> usize {
        self.columns.saturating_sub(1)
    }

    fn render(self, rows: &[Row]) -> Vec<String> {
        rows.iter().map(|row| format!("\r\x1b[K{}\n", row.render(self.width(), self.is_coloured))).collect()
    }
}

/// The lines at the end of the output that may still change. Its methods return the text to send to the terminal.
#[derive(Debug, Default)]
pub struct Region {
    drawn: Vec<String>,
    /// Whether the permanent output ends with an incomplete line.
    is_mid_line: bool,
}

impl Region {
    /// Replaces the region with as many of `rows` as fit.
    pub fn draw(&mut self, rows: Vec<Row>, window: Window) -> String {
        let lines = window.render(&fit(rows, window.rows.saturating_sub(1)));
        if self.is_mid_line || lines == self.drawn {
            return String::new();
        }

        let text = format!("{}{}", self.erase(), lines.concat());
        self.drawn = lines;
        text
    }

    /// Replaces the region with all of `rows`, as permanent lines.
    pub fn keep(&mut self, rows: &[Row], window: Window) -> String {
        let start = if std::mem::take(&mut self.is_mid_line) { "\n".to_owned() } else { self.erase() };
        format!("{start}{}", window.render(rows).concat())
    }

    /// Erases the region, and moves the cursor to its start.
    ///
    /// A terminal that has become narrower may or may not have wrapped the rows. Counting one line per row can leave a
    /// part of the old frame, but never erases a permanent line.
    pub fn erase(&mut self) -> String {
        match std::mem::take(&mut self.drawn).len() {
            0 => String::new(),
            // Clear from the second column. When cleared from its corner, tmux copies the screen to the scrollback.
            lines => format!("\r\x1b[{lines}A\x1b[K\x1b[C\x1b[J\r"),
        }
    }

    /// Leaves the last frame where it is, because another program has printed below it.
    pub fn abandon(&mut self) {
        self.drawn.clear();
    }

    /// Records permanent output, which must follow [`erase`](Self::erase).
    pub fn note_printed(&mut self, bytes: &[u8]) {
        if let Some(last) = bytes.last() {
            self.is_mid_line = *last != b'\n';
        }
    }
}

/// Returns at most `height` rows. Rows of low priority are left out first, and among those the earliest.
fn fit(rows: Vec<Row>, height: usize) -> Vec<Row> {
    if rows.len() <= height {
        return rows;
    }

    let has_summary = height > 2;
    let count = rows.len() - height + usize::from(has_summary);
    let mut order: Vec<usize> = (0..rows.len()).collect();
    order.sort_by_key(|index| rows[*index].priority);
    let hidden: BTreeSet<usize> = order.into_iter().take(count).collect();

    // The summary takes the place of the first hidden row.
    let mut summary = has_summary.then(|| Row::new(Priority::Pinned, format!(" ... {count} more lines")));
    let shown = |(index, row): (usize, Row)| if hidden.contains(&index) { summary.take() } else { Some(row) };
    rows.into_iter().enumerate().filter_map(shown).collect()
}
