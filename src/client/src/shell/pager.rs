//! Displays long text on a terminal, in columns and through a pager.

use std::io::{self, Write};
use std::process::{Command, Stdio};

use platform::signals::{Signal, ignore_for_now};

/// Space between two columns.
const GAP: usize = 2;
/// The fallback if the terminal does not report its size.
const SIZE: Size = Size {
    columns: 80,
    rows: 24,
};

#[derive(Clone, Copy)]
pub struct Size {
    pub columns: usize,
    pub rows: usize,
}

/// The size of the terminal at stdout.
pub fn size() -> Size {
    platform::machine::terminal_size().map_or(SIZE, |(columns, rows)| Size {
        columns: columns.into(),
        rows: rows.into(),
    })
}

/// Lays out as many names per line as fit. The order is row-major, so that it continues from page
/// to page.
pub(super) fn columns(names: &[String], width: usize) -> String {
    let longest = names.iter().map(|name| name.chars().count()).max();
    let cell = (longest.unwrap_or(0) + GAP).min(width);
    let mut text = String::new();
    for line in names.chunks((width / cell).max(1)) {
        let cells = line.iter().map(|name| format!("{name:<cell$}"));
        text.push_str(cells.collect::<String>().trim_end());
        text.push('\n');
    }
    text
}

/// Shows the text in `$PAGER`, or else `less`. Prints the text directly if the pager cannot be
/// started.
pub fn show(text: &str) -> io::Result<()> {
    let mut pager = match std::env::var("PAGER") {
        Ok(named) if !named.trim().is_empty() => {
            let mut shell = Command::new("sh");
            shell.args(["-c", &named]);
            shell
        }
        _ => Command::new("less"),
    };
    if std::env::var_os("LESS").is_none() {
        pager.env("LESS", "FRX");
    }

    // Ctrl-C is for the pager, and must not end the session.
    let _ignored = ignore_for_now(Signal::SIGINT);
    match pager.stdin(Stdio::piped()).spawn() {
        Ok(mut pager) => {
            if let Some(mut to) = pager.stdin.take() {
                // If the user quits the pager, the rest is not read.
                let _ = to.write_all(text.as_bytes());
            }
            pager.wait().map(drop)
        }
        Err(_) => io::stdout().write_all(text.as_bytes()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_laid_out_in_columns() {
        let names = ["a", "bb", "ccc", "d", "e"].map(str::to_owned);
        assert_eq!(columns(&names, 14), "a    bb\nccc  d\ne\n");
        assert_eq!(columns(&names, 1), "a\nbb\nccc\nd\ne\n");
        assert_eq!(columns(&[], 80), "");
    }

    #[test]
    fn a_name_may_be_longer_than_any_line() {
        let names = ["x".repeat(70_000), "y".to_owned()];
        assert_eq!(columns(&names, 80), format!("{}\ny\n", names[0]));
    }
}
