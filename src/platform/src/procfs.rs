//! Reads the kernel's tables in `/proc` and `/sys`. For the portable implementation they do not
//! exist.

use std::path::{Path, PathBuf};
use std::{fs, io};

/// The path of a file in `/proc` or `/sys`. Fails in the portable implementation.
pub(crate) fn path(file: impl AsRef<Path>) -> io::Result<PathBuf> {
    if crate::IS_PORTABLE {
        let why = "only Linux shows that";
        return Err(io::Error::new(io::ErrorKind::Unsupported, why));
    }
    Ok(file.as_ref().to_owned())
}

pub(crate) fn read(file: impl AsRef<Path>) -> io::Result<String> {
    fs::read_to_string(path(file)?)
}

pub(crate) fn write(file: &str, text: &str) -> io::Result<()> {
    fs::write(path(file)?, text)
}

pub(crate) fn list(dir: impl AsRef<Path>) -> io::Result<impl Iterator<Item = fs::DirEntry>> {
    Ok(fs::read_dir(path(dir)?)?.flatten())
}

/// The entries of a directory that are named by a number, such as processes or threads.
pub(crate) fn ids(dir: impl AsRef<Path>) -> io::Result<impl Iterator<Item = u32>> {
    Ok(list(dir)?.filter_map(|entry| entry.file_name().to_str()?.parse().ok()))
}

/// The number in the line of `file` that begins with `row`. Column 0 is the first word after `row`.
pub(crate) fn number(file: impl AsRef<Path>, row: &str, column: usize) -> Option<u64> {
    number_in(&read(file).ok()?, row, column)
}

pub(crate) fn number_in(text: &str, row: &str, column: usize) -> Option<u64> {
    let cells = text.lines().find_map(|line| line.strip_prefix(row))?;
    cells.split_whitespace().nth(column)?.parse().ok()
}

/// The bytes in a row that counts KiB.
pub(crate) fn bytes(file: impl AsRef<Path>, row: &str) -> Option<u64> {
    number(file, row, 0)?.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_found_by_row_and_column() {
        let text = "MemTotal:     2048 kB\nMax open files  1024  4096  files\n";
        assert_eq!(number_in(text, "MemTotal:", 0), Some(2048));
        assert_eq!(number_in(text, "Max open files", 1), Some(4096));
        assert_eq!(number_in(text, "MemFree:", 0), None);
    }
}
