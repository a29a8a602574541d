//! The operator's handbook, one Markdown file per page. GitHub renders the files, and `ferrokeeper help` prints them on
//! the server's machine. `compat-tests/operations/handbook` runs the commands and checks the links.

macro_rules! pages {
    ($($name:ident)*) => {
        &[$(Page {
            name: stringify!($name),
            markdown: include_str!(concat!(stringify!($name), ".md")),
        },)*]
    };
}

pub(crate) const PAGES: &[Page] = pages!(
    troubleshooting alarms operations recovery backups sizing failover monitoring tools security containers migration
    development compatibility settings performance versions changelog
);

const TABLE_WIDTH_MAX: usize = 118;

pub(crate) struct Page {
    pub name: &'static str,
    markdown: &'static str,
}

enum Line {
    Heading { level: usize, anchor: String },
    Prose,
    Code,
}

impl Page {
    pub(crate) fn find(name: &str) -> Option<&'static Page> {
        PAGES.iter().find(|page| page.name == name)
    }

    /// The whole page, for a terminal.
    pub(crate) fn text(&self) -> String {
        self.render(self.lines())
    }

    /// One section with its subsections. `name` is the heading, or the heading's anchor.
    pub(crate) fn section(&self, name: &str) -> Option<String> {
        let wanted = anchor_of(name);
        let mut lines = self.lines();
        let (top, heading) = lines.find_map(|(kind, text)| match kind {
            Line::Heading { level, ref anchor } if *anchor == wanted => Some((level, (kind, text))),
            _ => None,
        })?;
        let body = lines
            .take_while(|(kind, _)| !matches!(kind, Line::Heading { level, .. } if *level <= top));
        Some(self.render(std::iter::once(heading).chain(body)))
    }

    pub(crate) fn anchors(&self) -> Vec<String> {
        let anchors = self.lines().filter_map(|(kind, _)| match kind {
            Line::Heading { level, anchor } if level > 1 => Some(anchor),
            _ => None,
        });
        anchors.collect()
    }

    /// The lines that a reader sees: no code fences, comments or link definitions.
    fn lines(&self) -> impl Iterator<Item = (Line, &'static str)> {
        let mut is_code = false;
        self.markdown.lines().filter_map(move |text| {
            if text.trim_start().starts_with("```") {
                is_code = !is_code;
                return None;
            }
            let title = text.trim_start_matches('#');
            let kind = if is_code {
                Line::Code
            } else if text.starts_with("<!--") || (text.starts_with('[') && text.contains("]: ")) {
                return None;
            } else if title.len() < text.len() {
                Line::Heading {
                    level: text.len() - title.len(),
                    anchor: anchor_of(title),
                }
            } else {
                Line::Prose
            };
            Some((kind, text))
        })
    }

    fn render(&self, lines: impl Iterator<Item = (Line, &'static str)>) -> String {
        let lines = lines.map(|(kind, text)| match kind {
            Line::Heading { .. } => text.to_owned(),
            Line::Prose => self.spell_out_links(text),
            Line::Code => format!("    {text}"),
        });
        let lines: Vec<String> = lines.collect();
        let mut text = String::new();
        for block in lines.chunk_by(|a, b| a.ends_with('|') && b.ends_with('|')) {
            match block {
                [header, _rule, rows @ ..] => text += &table(header, rows),
                _ => text.extend(block.iter().flat_map(|line| [line, "\n"])),
            }
        }
        text.trim_end().to_owned()
    }

    /// Turns `[text](recovery.md#lost-quorum)` into `text (help recovery lost-quorum)`.
    fn spell_out_links(&self, mut rest: &str) -> String {
        let mut line = String::new();
        while let Some((before, after)) = rest.split_once("](")
            && let Some((before, text)) = before.rsplit_once('[')
            && let Some((target, after)) = after.split_once(')')
        {
            let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
            let page = match file {
                "" => Some(self),
                _ => file.strip_suffix(".md").and_then(Page::find),
            };
            let target = match page {
                Some(page) => format!("help {} {anchor}", page.name),
                None => target.trim_start_matches("../").to_owned(),
            };
            line.extend([before, text, " (", target.trim_end(), ")"]);
            rest = after;
        }
        line + rest
    }
}

/// Aligns the columns of a Markdown table. A table that is too wide for that gets a paragraph per row.
fn table(header: &str, rows: &[String]) -> String {
    fn cells(row: &str) -> Vec<&str> {
        let row = row.trim().trim_matches('|');
        row.split(" | ").map(str::trim).collect()
    }
    let (header, rows) = (
        cells(header),
        Vec::from_iter(rows.iter().map(|row| cells(row))),
    );
    let all = || std::iter::once(&header).chain(&rows);
    let mut widths = vec![0; header.len()];
    for row in all() {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = (cell.chars().count() + 2).max(*width);
        }
    }
    let mut lines = Vec::new();
    if widths.iter().sum::<usize>() <= TABLE_WIDTH_MAX {
        lines.extend(all().map(|row| {
            let padded = row.iter().zip(&widths);
            String::from_iter(padded.map(|(cell, width)| format!("{cell:width$}")))
        }));
    } else {
        for row in &rows {
            lines.extend(row.first().map(|first| format!("* {first}")));
            let rest = header.iter().zip(row).skip(1);
            let rest = rest.filter(|(_, cell)| !cell.is_empty());
            lines.extend(rest.map(|(name, cell)| format!("    {name}: {cell}")));
        }
    }
    String::from_iter(lines.iter().flat_map(|line| ["  ", line.trim_end(), "\n"]))
}

/// The anchor that GitHub gives a heading.
fn anchor_of(heading: &str) -> String {
    let mut anchor = heading.trim().to_lowercase().replace(' ', "-");
    anchor.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
    anchor
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use base::alarms::AlarmKind;

    use super::*;

    const PAGE: Page = Page {
        name: "sample",
        markdown: "<!-- generated -->\n# Title\n## Is it up?\n```sh\n# a comment [a](b)\n```\n### Details\nmore\n\n\
                   ## Links\n[x] [a](#is-it-up), [b](alarms.md), [c](recovery.md#lost-quorum), [d](../../README.md).\n",
    };

    #[test]
    fn section_has_its_code_and_subsections() {
        let expected = "## Is it up?\n    # a comment [a](b)\n### Details\nmore";
        assert_eq!(PAGE.section("is-it-up").unwrap(), expected);
        assert_eq!(PAGE.section("Is it up?").unwrap(), expected);
        assert_eq!(PAGE.section("a comment"), None);
        assert_eq!(PAGE.anchors(), ["is-it-up", "details", "links"]);
        assert!(PAGE.text().starts_with("# Title\n"));
    }

    #[test]
    fn links_become_help_commands() {
        assert_eq!(
            PAGE.section("links").unwrap(),
            "## Links\n[x] a (help sample is-it-up), b (help alarms), c (help recovery lost-quorum), d (README.md)."
        );
    }

    #[test]
    fn tables_are_aligned_unless_too_wide() {
        let header = "| Name | Default | Meaning |";
        let row = |meaning: &str| [format!("| tickTime |  | {meaning} |")];
        assert_eq!(
            table(header, &row("a tick")),
            "  Name      Default  Meaning\n  tickTime           a tick\n"
        );
        let long = "x".repeat(TABLE_WIDTH_MAX);
        assert_eq!(
            table(header, &row(&long)),
            format!("  * tickTime\n      Meaning: {long}\n")
        );
    }

    #[test]
    fn every_alarm_has_an_entry_with_its_severity() {
        let page = Page::find("alarms").unwrap();
        for kind in AlarmKind::ALL {
            let (name, severity) = (kind.name(), kind.severity().name());
            let group = page.section(&format!("{severity} alarms")).unwrap();
            assert!(group.contains(&format!("\n### {name}\n")), "{name}");
        }
    }
}
