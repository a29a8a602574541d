//! `--output`: a tool prints its result as text for people, or as JSON for scripts.

use std::fmt::Display;
use std::io::{self, Write};

use clap::{Args, ValueEnum};

use crate::common::error::Result;
use crate::common::text::escaped;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Args)]
pub struct Output {
    /// The format of the output
    #[arg(long = "output", value_enum, default_value_t)]
    format: Format,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
enum Format {
    #[default]
    Text,
    Json,
}

impl Output {
    pub(crate) fn is_json(self) -> bool {
        self.format == Format::Json
    }

    /// Prints one of the two forms of a result. The lines of the text are escaped.
    pub fn print(self, text: impl Display, json: impl Display) -> Result<()> {
        if self.is_json() {
            return print_line(json);
        }
        let text = text.to_string();
        text.lines().map(escaped).try_for_each(print_line)
    }
}

/// Prints a line to stdout. Unlike `println`, does not panic if the reader has closed the pipe.
pub(crate) fn print_line(line: impl Display) -> Result<()> {
    Ok(writeln!(stdout(), "{line}")?)
}

/// The standard output, for tools that end with success if their reader has seen enough, as in
/// `ferrokeeper history | head`. A broken pipe anywhere else is a failure.
pub(crate) fn stdout() -> Stdout {
    Stdout(io::stdout())
}

pub(crate) struct Stdout(io::Stdout);

/// Marks the error of a write to [`stdout`] whose reader is gone.
#[derive(Debug, thiserror::Error)]
#[error("the standard output is closed")]
struct ClosedOutput;

pub(crate) fn is_closed_output(error: &io::Error) -> bool {
    error
        .get_ref()
        .is_some_and(|cause| cause.is::<ClosedOutput>())
}

impl Write for Stdout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes).map_err(mark_if_closed)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush().map_err(mark_if_closed)
    }
}

fn mark_if_closed(error: io::Error) -> io::Error {
    match error.kind() {
        kind @ io::ErrorKind::BrokenPipe => io::Error::new(kind, ClosedOutput),
        _ => error,
    }
}
