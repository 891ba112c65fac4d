//! Docker-style tables: no borders, and columns that are padded with three spaces and at least ten characters wide.

use super::safe;

/// Minimum width of a column, including its padding.
const WIDTH_MIN: usize = 10;

const PADDING: usize = 3;

/// Maximum number of spaces after a cell. Without it, one huge cell would make every row as long.
const SPACES_MAX: usize = 4096;

/// A table with a header row.
#[derive(Debug, Default)]
pub struct Table {
    text: String,
}

impl Table {
    /// Creates a table that has only a header.
    pub fn new(header: &[&'static str]) -> Self {
        Self { text: header.join("\t") + "\n" }
    }

    /// Appends a row. It must have as many cells as the header.
    pub fn row<const N: usize>(&mut self, cells: [String; N]) {
        self.text.push_str(&cells.map(|cell| printable(&cell)).join("\t"));
        self.text.push('\n');
    }

    /// Renders the table, with a newline after each row.
    pub fn render(&self) -> String {
        align(&self.text)
    }
}

/// Renders rows as a table, with the first row as the header. Use this when the columns are only known at run time.
pub fn render_rows(rows: &[Vec<String>]) -> String {
    let line = |row: &Vec<String>| row.iter().map(|cell| printable(cell)).collect::<Vec<_>>().join("\t") + "\n";
    align(&rows.iter().map(line).collect::<String>())
}

/// Aligns tab-terminated cells like Go's `text/tabwriter`. A column is as wide as its widest cell within a block of
/// consecutive lines.
pub fn align(text: &str) -> String {
    let lines: Vec<Vec<&str>> = text.lines().map(|line| line.split('\t').collect()).collect();
    let mut widths: Vec<Vec<usize>> = lines.iter().map(|cells| vec![0; cells.len() - 1]).collect();
    let columns = widths.iter().map(Vec::len).max().unwrap_or(0);
    for column in 0..columns {
        let mut begin = 0;
        while begin < lines.len() {
            let block = widths[begin..].iter().take_while(|widths| widths.len() > column).count();
            let range = begin..begin + block;
            let widest = lines[range.clone()].iter().map(|cells| cells[column].chars().count()).max().unwrap_or(0);
            for widths in &mut widths[range] {
                widths[column] = (widest + PADDING).max(WIDTH_MIN);
            }
            begin += block + 1;
        }
    }
    lines.iter().zip(&widths).map(|(cells, widths)| line(cells, widths)).collect()
}

/// Renders one line, without trailing whitespace.
fn line(cells: &[&str], widths: &[usize]) -> String {
    let mut text = String::new();
    for (index, cell) in cells.iter().enumerate() {
        let width = widths.get(index).copied().unwrap_or(0);
        text.push_str(cell);
        text.extend(padding(cell, width));
    }
    text.truncate(text.trim_end().len());
    text.push('\n');
    text
}

/// Appends up to [`SPACES_MAX`] spaces to make `text` `width` characters long. `format!` panics on a large width.
pub fn pad(text: &str, width: usize) -> String {
    text.chars().chain(padding(text, width)).collect()
}

fn padding(text: &str, width: usize) -> impl Iterator<Item = char> {
    std::iter::repeat_n(' ', width.saturating_sub(text.chars().count()).min(SPACES_MAX))
}

/// Replaces control characters with `?`. Names and labels are untrusted and must not move the cursor.
pub fn printable(text: &str) -> String {
    text.chars().map(|c| if safe::is_control(c) { '?' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn huge_cell_is_printed_whole_with_limited_padding_in_other_rows() {
        let huge = "é".repeat(70_000);
        let spaces = " ".repeat(SPACES_MAX);
        assert_eq!(align(&format!("{huge}\ta\nb\tc\n")), format!("{huge}   a\nb{spaces}c\n"));
    }

    #[test]
    fn columns_are_aligned() {
        let mut table = Table::new(&["NAME", "STATE"]);
        table.row(["a-long-name".into(), "up".into()]);
        table.row(["b\x1b[2J".into(), "".into()]);
        assert_eq!(table.render(), "NAME          STATE\na-long-name   up\nb?[2J\n");
        assert_eq!(align("a\tb\tc\n1\t2\t3\n"), "a         b         c\n1         2         3\n");
    }

    #[test]
    fn column_width_resets_after_line_without_tabs() {
        assert_eq!(align("a-very-long-cell\tb\nplain\nc\td\n\n"), "a-very-long-cell   b\nplain\nc         d\n\n");
        assert_eq!(align("one\tü\tx\nthree and more\ty\n"), "one              ü         x\nthree and more   y\n");
    }
}
