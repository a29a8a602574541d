//! Makes text from clients safe to print.

use std::fmt;

/// Writes untrusted text. Escapes control characters, so that the text cannot forge a log line or
/// control a terminal. Tabs are kept, because audit records contain them.
pub fn one_line(out: &mut impl fmt::Write, text: &str) -> fmt::Result {
    let mut rest = text;
    while let Some(at) = rest.find(|c: char| c.is_control() && c != '\t') {
        let (before, behind) = rest.split_at(at);
        let mut behind = behind.chars();
        out.write_str(before)?;
        for escaped in behind.next().into_iter().flat_map(char::escape_debug) {
            out.write_char(escaped)?;
        }
        rest = behind.as_str();
    }
    out.write_str(rest)
}
