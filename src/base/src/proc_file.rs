//! Reads numbers from the kernel's tables in `/proc`.

use std::fs;
use std::path::Path;

/// The number in the line of `file` that begins with `row`. Column 0 is the first word after `row`.
pub fn number(file: impl AsRef<Path>, row: &str, column: usize) -> Option<u64> {
    number_in(&fs::read_to_string(file).ok()?, row, column)
}

pub(crate) fn number_in(text: &str, row: &str, column: usize) -> Option<u64> {
    let cells = text.lines().find_map(|line| line.strip_prefix(row))?;
    cells.split_whitespace().nth(column)?.parse().ok()
}
