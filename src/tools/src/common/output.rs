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

/// Unlike `println`, does not panic if the reader has closed the pipe.
pub(crate) fn print_line(line: impl Display) -> Result<()> {
    Ok(writeln!(io::stdout(), "{line}")?)
}
