//! The operator's handbook, one Markdown file per page. GitHub renders the files, mdBook builds a
//! site from them, and `ferrokeeper help` prints them on the server's machine. Diagrams are
//! therefore plain text. `compat-tests/operations/handbook` runs the commands, compares their
//! output, and checks the links.

macro_rules! pages {
    ($($name:literal)*) => {
        &[$(Page {
            name: $name,
            markdown: include_str!(concat!("../", $name, ".md")),
        },)*]
    };
}

/// If several pages have a heading, `help` shows that of the first page. `SUMMARY.md` has the order
/// for readers.
pub const PAGES: &[Page] = pages!(
    "troubleshooting" "alarms" "operations" "rolling-restart" "reload-settings" "move-clients"
    "change-members" "standby-site" "requirements" "install" "upgrade" "recovery" "restore-subtree"
    "lost-member" "lost-quorum" "restore-backup" "corrupted-data" "two-histories" "data-files"
    "backups" "manual-backups" "sizing" "resources" "failover" "health" "monitoring" "metrics"
    "adminserver" "tools" "security" "secure-clients" "quotas" "super-user" "session-keys" "tls"
    "sasl" "containers" "kubernetes" "kubernetes-security" "kubernetes-backups"
    "kubernetes-recovery" "migration" "back-to-zookeeper" "development" "compatibility" "settings"
    "performance" "versions" "changelog" "concepts" "checklist" "recipes" "known-issues" "testing"
    "clickhouse" "quick-start" "rehearse-migration" "undo-deleteall" "lost-majority" "replace-disk"
    "differences"
);

/// The indentation of a wrapped line whose last column is too narrow.
const HANGING_INDENT: usize = 8;

const OUTPUT_FENCE: &str = "```text output";

pub struct Page {
    pub name: &'static str,
    markdown: &'static str,
}

/// A former name of a page or a section, and where its subject is now. An empty anchor stands for
/// the whole page.
pub struct Moved {
    pub old_page: &'static str,
    pub old_anchor: &'static str,
    pub page: &'static Page,
    pub anchor: &'static str,
}

impl Moved {
    /// The entries of `moved.txt`, in the order of that file.
    pub fn all() -> impl Iterator<Item = Moved> {
        Self::lines().filter_map(Self::parse)
    }

    fn lines() -> impl Iterator<Item = &'static str> {
        let lines = include_str!("../moved.txt").lines();
        lines.filter(|line| !line.starts_with('#'))
    }

    fn parse(line: &'static str) -> Option<Moved> {
        let split = |name: &'static str| name.split_once(' ').unwrap_or((name, ""));
        let (old, new) = line.split_once(" -> ")?;
        let ((old_page, old_anchor), (page, anchor)) = (split(old), split(new));
        Some(Moved {
            old_page,
            old_anchor,
            page: Page::find(page)?,
            anchor,
        })
    }
}

enum Line {
    Heading {
        level: usize,
        anchor: String,
    },
    Prose,
    Code,
    /// The fence that opens a block of recorded output, which would otherwise look like more
    /// commands.
    OutputFence,
}

impl Page {
    pub fn find(name: &str) -> Option<&'static Page> {
        PAGES.iter().find(|page| page.name == name)
    }

    /// The whole page, for a terminal.
    pub fn text(&self, width: usize) -> String {
        self.render(self.lines(), width)
    }

    /// One section with its subsections. `name` is the heading, or the heading's anchor. An empty
    /// name stands for the whole page.
    pub fn section(&self, name: &str, width: usize) -> Option<String> {
        if name.is_empty() {
            return Some(self.text(width));
        }

        let wanted = anchor_of(name);
        let mut lines = self.lines();
        let (top, heading) = lines.find_map(|(kind, text)| match kind {
            Line::Heading { level, ref anchor } if *anchor == wanted => Some((level, (kind, text))),
            _ => None,
        })?;
        let body = lines
            .take_while(|(kind, _)| !matches!(kind, Line::Heading { level, .. } if *level <= top));
        Some(self.render(std::iter::once(heading).chain(body), width))
    }

    /// The table row of a setting, whose name may have Java's prefix and any case.
    pub fn setting(&self, name: &str, width: usize) -> Option<String> {
        let wanted = format!("| `{}`", name.trim_start_matches("zookeeper.")).to_lowercase();
        let mut lines = self.markdown.lines();
        let header = lines.find(|line| line.starts_with('|'))?;
        let row = lines.find(|line| line.to_lowercase().starts_with(&wanted))?;
        let row = self.spell_out_links(row);
        Some(paragraphs(&cells(header), &[cells(&row)], width).join("\n"))
    }

    pub fn anchors(&self) -> Vec<String> {
        let anchors = self.lines().filter_map(|(kind, _)| match kind {
            Line::Heading { level, anchor } if level > 1 => Some(anchor),
            _ => None,
        });
        anchors.collect()
    }

    /// The lines that a reader sees: no fences of code, comments or link definitions.
    fn lines(&self) -> impl Iterator<Item = (Line, &'static str)> {
        let mut is_code = false;
        self.markdown.lines().filter_map(move |text| {
            if text.trim_start().starts_with("```") {
                is_code = !is_code;
                let opens_output = text.trim_start() == OUTPUT_FENCE;
                return opens_output.then_some((Line::OutputFence, text));
            }

            let title = text.trim_start_matches('#');
            let is_link_definition = text.starts_with('[') && text.contains("]: ");
            let kind = if is_code {
                Line::Code
            } else if text.starts_with("<!--") || is_link_definition {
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

    fn render(&self, lines: impl Iterator<Item = (Line, &'static str)>, width: usize) -> String {
        let lines = Vec::from_iter(lines);
        let mut rendered = Vec::new();
        for block in lines.chunk_by(is_continued) {
            let texts = Vec::from_iter(block.iter().map(|(_, text)| self.spell_out_links(text)));
            match (&block[0], &texts[..]) {
                ((Line::Code, text), _) => rendered.push(format!("    {text}")),
                ((Line::OutputFence, text), _) => {
                    rendered.push(text.replace(OUTPUT_FENCE, "Output:"));
                }
                (_, [header, _rule, rows @ ..]) if header.ends_with('|') => {
                    rendered.extend(table(header, rows, width));
                }
                (_, [first, rest @ ..]) => {
                    let rest = String::from_iter(rest.iter().flat_map(|text| [" ", text.trim()]));
                    rendered.push(wrap(&format!("{first}{rest}"), width));
                }
                (_, []) => {}
            }
        }

        rendered.join("\n").trim_end().to_owned()
    }

    /// Turns `[text](sizing.md#memory)` into `text (help sizing memory)`.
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

/// Whether two lines belong to one paragraph, list item or table.
fn is_continued(line: &(Line, &str), next: &(Line, &str)) -> bool {
    let ((Line::Prose, line), (Line::Prose, next)) = (line, next) else {
        return false;
    };
    !line.is_empty() && !next.is_empty() && item_indent(next).is_none()
}

/// Where the text of a list item begins.
fn item_indent(line: &str) -> Option<usize> {
    let (marker, text) = line.trim_start().split_once(' ')?;
    let is_number = marker
        .strip_suffix('.')
        .is_some_and(|number| number.parse::<u8>().is_ok());
    (is_number || marker == "-" || marker == "*").then_some(line.len() - text.len())
}

/// Breaks a long line. The rest is aligned with the text of a list item, or with the last column.
pub fn wrap(line: &str, width: usize) -> String {
    let last_column = || line.trim_end().rfind("  ").map(|gap| gap + 2);
    let indent = item_indent(line).or_else(last_column).unwrap_or(0);
    let indent = " ".repeat(if indent > width / 2 {
        HANGING_INDENT
    } else {
        indent
    });

    let options = textwrap::Options::new(width)
        .subsequent_indent(&indent)
        .word_splitter(textwrap::WordSplitter::NoHyphenation)
        .break_words(false);
    textwrap::fill(line, options)
}

fn cells(row: &str) -> Vec<&str> {
    let row = row.trim().trim_matches('|');
    row.split(" | ").map(str::trim).collect()
}

/// Aligns the columns of a Markdown table. A table that is too wide for that gets a paragraph per
/// row.
fn table(header: &str, rows: &[String], width_max: usize) -> Vec<String> {
    let header = cells(header);
    let rows = Vec::from_iter(rows.iter().map(|row| cells(row)));
    let all = || std::iter::once(&header).chain(&rows);

    let mut widths = vec![0; header.len()];
    for row in all() {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = (cell.chars().count() + 2).max(*width);
        }
    }
    if widths.iter().sum::<usize>() > width_max {
        return paragraphs(&header, &rows, width_max);
    }

    let line = |row: &Vec<&str>| {
        let padded = row.iter().zip(&widths);
        let line = String::from_iter(padded.map(|(cell, width)| format!("  {cell:0$}", width - 2)));
        line.trim_end().to_owned()
    };
    all().map(line).collect()
}

fn paragraphs(header: &[&str], rows: &[Vec<&str>], width: usize) -> Vec<String> {
    let mut lines = Vec::new();
    for row in rows {
        lines.extend(row.first().map(|first| format!("  * {first}")));
        let rest = header.iter().zip(row).skip(1);
        let rest = rest.filter(|(_, cell)| !cell.is_empty());
        lines.extend(rest.map(|(name, cell)| format!("      {name}: {cell}")));
    }
    lines.iter().map(|line| wrap(line, width)).collect()
}

/// The anchor that GitHub gives a heading.
pub fn anchor_of(heading: &str) -> String {
    let mut anchor = heading.trim().to_lowercase().replace(' ', "-");
    anchor.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
    anchor
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use telemetry::alarms::AlarmKind;

    use super::*;

    const PAGE: Page = Page {
        name: "sample",
        markdown: "<!-- generated -->\n# Title\n## Is it up?\n```sh\n# a comment [a](b)\n```\n### Details\nmore\n\n\
                   ## Links\n[x] [a](#is-it-up), [b](alarms.md), [c](sizing.md#memory), [d](../../README.md).\n",
    };

    #[test]
    fn section_has_its_code_and_subsections() {
        let expected = "## Is it up?\n    # a comment [a](b)\n### Details\nmore";
        assert_eq!(PAGE.section("is-it-up", 120).unwrap(), expected);
        assert_eq!(PAGE.section("Is it up?", 120).unwrap(), expected);
        assert_eq!(PAGE.section("a comment", 120), None);
        assert_eq!(PAGE.anchors(), ["is-it-up", "details", "links"]);
        assert!(PAGE.text(120).starts_with("# Title\n"));
    }

    #[test]
    fn output_is_set_apart_from_its_commands() {
        let page = Page {
            name: "sample",
            markdown: "```sh run\nls\n```\n\n```text output\n# a\n```",
        };
        assert_eq!(page.text(80), "    ls\n\nOutput:\n    # a");
    }

    #[test]
    fn links_become_help_commands() {
        assert_eq!(
            PAGE.section("links", 120).unwrap(),
            "## Links\n[x] a (help sample is-it-up), b (help alarms), c (help sizing memory), d (README.md)."
        );
    }

    #[test]
    fn tables_are_aligned_unless_too_wide() {
        let header = "| Name | Default | Meaning |";
        let rows = ["| tickTime |  | a tick of time |".to_owned()];
        assert_eq!(
            table(header, &rows, 35),
            [
                "  Name      Default  Meaning",
                "  tickTime           a tick of time"
            ]
        );
        assert_eq!(
            table(header, &rows, 25),
            ["  * tickTime", "      Meaning: a tick of\n      time"]
        );
    }

    #[test]
    fn prose_is_filled_and_code_is_not() {
        let page = Page {
            name: "sample",
            markdown: "one two three\nfour\n\n1. five six seven\n   eight\n- nine\n```\nten eleven twelve\n```",
        };
        let expected =
            "one two\nthree four\n\n1. five six\n   seven\n   eight\n- nine\n    ten eleven twelve";
        assert_eq!(page.text(12), expected);
        assert_eq!(
            wrap("  -a  one two three", 14),
            "  -a  one two\n      three"
        );
    }

    #[test]
    fn site_and_program_have_the_same_pages() {
        let summary = include_str!("../SUMMARY.md");
        assert_eq!(summary.matches(".md)").count(), PAGES.len());
        for Page { name, .. } in PAGES {
            assert!(summary.contains(&format!("({name}.md)")), "{name}");
        }
    }

    #[test]
    fn every_former_name_leads_to_an_existing_place() {
        for line in Moved::lines() {
            let moved = Moved::parse(line);
            let text = moved.and_then(|moved| moved.page.section(moved.anchor, 120));
            assert!(text.is_some(), "{line}");
        }
    }

    #[test]
    fn no_former_name_is_in_use_again() {
        for moved in Moved::all() {
            let page = Page::find(moved.old_page);
            let text = page.and_then(|page| page.section(moved.old_anchor, 120));
            assert!(text.is_none(), "{} {}", moved.old_page, moved.old_anchor);
        }
    }

    #[test]
    fn diagrams_recipes_and_checklist_fit_a_terminal() {
        for name in ["concepts", "recipes"] {
            for line in Page::find(name).unwrap().text(80).lines() {
                assert!(line.len() <= 80, "{name}: {line}");
            }
        }
        let checklist = Page::find("checklist").unwrap().text(120);
        assert!(checklist.lines().count() < 24);
    }

    #[test]
    fn every_alarm_has_an_entry_with_its_severity() {
        let page = Page::find("alarms").unwrap();
        for kind in AlarmKind::ALL {
            let name = kind.name();
            let severity = kind.severity().name();
            let group = page.section(&format!("{severity} alarms"), 120).unwrap();
            assert!(group.contains(&format!("\n### {name}\n")), "{name}");
        }
    }
}
