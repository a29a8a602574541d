//! Text for people: tables, sizes, and the escaping of whatever clients or servers have sent.

use std::fmt;

pub(crate) use client::shell::print::escaped;

/// The width to which tables are fitted. JSON has all that is cut short.
pub(crate) const WIDTH: usize = 100;

/// Formats a number with a noun, as in `1 znode` or `2 znodes`.
pub fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Formats a size, as in `512 B`, `1.5 KiB` or `68 GiB`.
pub fn bytes(count: u64) -> String {
    const UNITS: [&str; 7] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    let power = count.checked_ilog(1024).unwrap_or(0);
    let value = count as f64 / 1024f64.powi(power as i32);
    let unit = UNITS[power as usize];
    let decimals = usize::from(power > 0 && value < 9.95);
    format!("{value:.decimals$} {unit}")
}

/// A table's cell for a value that may be missing.
pub(crate) fn cell(value: Option<impl ToString>) -> String {
    value.map_or("-".to_owned(), |value| value.to_string())
}

/// Aligned columns under a line of headings. `Display` ends each line with a newline.
pub(crate) struct Table {
    is_right_aligned: Vec<bool>,
    may_shrink: Vec<bool>,
    rows: Vec<Vec<String>>,
}

impl Table {
    /// Creates a table with these headings. A heading that begins with `>` makes a right-aligned
    /// column, and one with `~` a column that `fit` may narrow.
    pub(crate) fn new(headings: &[&str]) -> Table {
        let names = headings
            .iter()
            .map(|name| name.trim_start_matches(['>', '~']));
        Table {
            is_right_aligned: headings.iter().map(|name| name.starts_with('>')).collect(),
            may_shrink: headings.iter().map(|name| name.starts_with('~')).collect(),
            rows: vec![names.map(str::to_owned).collect()],
        }
    }

    /// Adds a row, and escapes the cells.
    pub(crate) fn row(&mut self, cells: Vec<String>) {
        assert_eq!(cells.len(), self.is_right_aligned.len());
        self.rows
            .push(cells.iter().map(|cell| escaped(cell)).collect());
    }

    /// Narrows the widest of the `~` columns until the table fits, by cutting the middle out of
    /// their cells.
    pub(crate) fn fit(mut self, line_width: usize) -> Table {
        const WIDTH_MIN: usize = 8;
        let mut widths = self.widths();
        while widths.iter().sum::<usize>() + 2 * (widths.len() - 1) > line_width {
            let columns = widths.iter_mut().zip(&self.may_shrink);
            let shrinking = columns.filter(|(width, may)| **may && **width > WIDTH_MIN);
            let Some((widest, _)) = shrinking.max() else {
                break;
            };
            *widest -= 1;
        }

        let rows = self.rows.iter_mut();
        for (cell, &width) in rows.flat_map(|row| row.iter_mut().zip(&widths)) {
            let mut characters = Vec::from_iter(cell.chars());
            if let excess @ 1.. = characters.len().saturating_sub(width) {
                characters.splice(width / 2..=width / 2 + excess, ['…']);
                *cell = String::from_iter(characters);
            }
        }

        self
    }

    fn widths(&self) -> Vec<usize> {
        let mut widths = vec![0; self.is_right_aligned.len()];
        for row in &self.rows {
            for (width, cell) in widths.iter_mut().zip(row) {
                *width = cell.chars().count().max(*width);
            }
        }
        widths
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let widths = self.widths();
        for row in &self.rows {
            let mut line = String::new();
            for ((cell, width), is_right) in row.iter().zip(&widths).zip(&self.is_right_aligned) {
                // Not `{:width$}`, which panics beyond 65535 characters.
                let padding = " ".repeat(width - cell.chars().count());
                let parts = if *is_right {
                    [&padding, cell]
                } else {
                    [cell, &padding]
                };
                line.extend([parts[0], parts[1], "  "]);
            }
            writeln!(f, "{}", line.trim_end())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_at_least_two_digits() {
        let shown = [0, 1023, 1536, 68 << 30, u64::MAX].map(bytes);
        assert_eq!(shown, ["0 B", "1023 B", "1.5 KiB", "68 GiB", "16 EiB"]);
    }

    #[test]
    fn only_the_widest_of_the_marked_columns_shrinks() {
        let mut table = Table::new(&["ID", "~USER", "~PATH"]);
        table.row(vec![
            "0123456789ab".into(),
            "alice".into(),
            "/löcks/orders/41".into(),
        ]);
        let expected = "ID            USER   PATH\n0123456789ab  alice  /löc…s/41\n";
        assert_eq!(table.fit(30).to_string(), expected);
    }

    #[test]
    fn columns_are_aligned_and_escaped() {
        let mut table = Table::new(&["ID", ">COUNT", "PATH"]);
        table.row(vec!["123".into(), "7".into(), "/a\n".into()]);
        assert_eq!(table.to_string(), "ID   COUNT  PATH\n123      7  /a\\n\n");
    }
}
