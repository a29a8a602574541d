//! `ferrokeeper help`: finds a command, or a page, section or setting of the handbook, and shows
//! the text.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal, Write};

use client::shell::{self, pager};
use handbook::{Moved, PAGES, Page, anchor_of, wrap};

use crate::cli::{self, Stop};

/// The commands by task. Fits a terminal of 80 columns and 24 rows.
pub(crate) const OVERVIEW: &str = include_str!("help.txt").trim_ascii_end();
/// Also the width for a pipe.
const WIDTH_MAX: usize = 120;

/// The width to which text for stdout is wrapped.
pub(crate) fn width() -> usize {
    if io::stdout().is_terminal() {
        pager::size().columns.min(WIDTH_MAX)
    } else {
        WIDTH_MAX
    }
}

pub(crate) fn show(text: &str) {
    let text = format!("{text}\n");
    // The reader may close the pipe early.
    let _ = if io::stdout().is_terminal() && text.lines().count() >= pager::size().rows {
        pager::show(&text)
    } else {
        io::stdout().write_all(text.as_bytes())
    };
}

/// Wraps the help of a command.
pub(crate) fn wrapped(text: &str, width: usize) -> String {
    Vec::from_iter(text.lines().map(|line| wrap(line, width))).join("\n")
}

pub(crate) fn find(words: &[String], width: usize) -> Result<String, Stop> {
    let Some((first, rest)) = words.split_first() else {
        return Ok(OVERVIEW.to_owned());
    };
    let topic = words.join(" ");
    if topic == "cli" {
        return Ok(wrapped(shell::arguments::USAGE, width));
    }

    let commands = cli::commands();
    let by_path = commands.iter().find(|(path, _)| *path == topic);
    let by_name = || {
        commands
            .iter()
            .find(|(_, command)| command.get_name() == topic)
    };
    if let Some((_, command)) = by_path.or_else(by_name) {
        let text = command.clone().render_help().to_string();
        return Ok(wrapped(&text, width));
    }

    let section = rest.join(" ");
    if let Some(text) = in_page(first, &section, width) {
        return Ok(text);
    }
    if let Some(page) = Page::find(first) {
        // A heading can begin with the name of a page, as "TLS for clients" does.
        return by_heading(&topic, width).ok_or_else(|| {
            Stop::invalid(format!(
                "the page {} has no section {section}. The sections are:\n  {}",
                page.name,
                page.anchors().join("\n  ")
            ))
        });
    }

    let setting = Page::find("settings").and_then(|page| page.setting(&topic, width));
    let found = setting.or_else(|| by_heading(&topic, width));
    found.or_else(|| by_text(&topic)).ok_or_else(|| {
        let names = commands.iter().map(|(_, command)| command.get_name());
        let names = names.chain(PAGES.iter().map(|page| page.name));
        let meant = shell::arguments::similar(first, names);
        let meant = meant.map_or(String::new(), |meant| format!(" Did you mean {meant}?"));
        Stop::invalid(format!("There is no help on {topic}.{meant}"))
    })
}

/// A page or one of its sections, by its present or its former name.
fn in_page(page: &str, section: &str, width: usize) -> Option<String> {
    let present = Page::find(page).and_then(|page| page.section(section, width));
    present.or_else(|| {
        let anchor = anchor_of(section);
        let moved =
            Moved::all().find(|moved| moved.old_page == page && moved.old_anchor == anchor)?;
        moved.page.section(moved.anchor, width)
    })
}

/// The section with this heading, or else the first with these words in its heading. Former
/// headings count too, after the present ones. Lists the other sections that match.
fn by_heading(topic: &str, width: usize) -> Option<String> {
    let wanted = anchor_of(match topic {
        "rollback" | "roll back" => "Back to ZooKeeper",
        other => other,
    });
    let has_words = |anchor: &str| format!("-{anchor}-").contains(&format!("-{wanted}-"));

    // "AdminServer" and "lost quorum" are the names of pages, written as headings.
    let whole_page = Page::find(&wanted).map(|page| (wanted.clone(), page, String::new()));
    let present = sections().map(|(page, anchor)| (anchor.clone(), page, anchor));
    let former = Moved::all()
        .filter(|moved| !moved.old_anchor.is_empty())
        .map(|moved| {
            (
                moved.old_anchor.to_owned(),
                moved.page,
                moved.anchor.to_owned(),
            )
        });
    let names = whole_page.into_iter().chain(present).chain(former);
    let mut matches = Vec::from_iter(names.filter(|(name, ..)| has_words(name)));
    matches.sort_by_key(|(name, ..)| *name != wanted);

    let mut seen = BTreeSet::new();
    let places = matches.into_iter().map(|(_, page, anchor)| (page, anchor));
    let found =
        Vec::from_iter(places.filter(|(page, anchor)| seen.insert((page.name, anchor.clone()))));
    let ((page, anchor), others) = found.split_first()?;

    let mut text = page.section(anchor, width)?;
    if !others.is_empty() {
        text += &format!("\n\nSee also:{}", references(others));
    }
    Some(text)
}

/// Lists the sections that mention the topic.
fn by_text(topic: &str) -> Option<String> {
    let wanted = topic.to_lowercase();
    let found = Vec::from_iter(sections().filter(|(page, anchor)| {
        let text = page.section(anchor, usize::MAX);
        text.is_some_and(|text| text.to_lowercase().contains(&wanted))
    }));
    (!found.is_empty()).then(|| format!("These sections mention {topic}:{}", references(&found)))
}

fn sections() -> impl Iterator<Item = (&'static Page, String)> {
    let of_page =
        |page: &'static Page| page.anchors().into_iter().map(move |anchor| (page, anchor));
    PAGES.iter().flat_map(of_page)
}

fn references(sections: &[(&Page, String)]) -> String {
    let line = |(page, anchor): &(&Page, String)| {
        let line = format!("\n  ferrokeeper help {} {anchor}", page.name);
        line.trim_end().to_owned()
    };
    sections.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn help(line: &str) -> Result<String, Stop> {
        find(&Vec::from_iter(line.split(' ').map(str::to_owned)), 80)
    }

    #[test]
    fn overview_fits_one_screen_and_has_every_command() {
        assert!(OVERVIEW.lines().count() < 24);
        assert!(OVERVIEW.lines().all(|line| line.len() < 80));
        let cells = Vec::from_iter(OVERVIEW.split("  ").map(str::trim));
        for (path, _) in cli::commands() {
            assert!(
                path.contains(' ') || cells.contains(&&*path),
                "add {path} to help.txt"
            );
        }
    }

    #[test]
    fn finds_commands_pages_sections_settings_and_alarms() {
        for (topic, beginning) in [
            ("ls", "List the children"),
            ("set", "Write the value"),
            ("cli", "Usage: ferrokeeper cli"),
            ("ensemble move-leader", "Hand leadership over"),
            ("drain", "Move leadership and clients"),
            ("change-members add a member", "## Add a member\n"),
            ("add a member", "## Add a member\n"),
            ("standby", "## Set up the standby site\n"),
            ("tls", "# Manage TLS certificates\n"),
            ("tls for clients", "## TLS for clients\n"),
            ("slow_disk", "### slow_disk\n"),
            ("maxClientCnxns", "  * `maxClientCnxns`"),
            ("zookeeper.forcesync", "  * `forceSync`"),
            ("oraclePath", "These sections mention oraclePath:\n"),
        ] {
            let text = help(topic).unwrap();
            assert!(text.starts_with(beginning), "{topic}: {text}");
        }
        assert!(
            help("standby")
                .unwrap()
                .contains("help standby-site fail-over-to-the-standby-site")
        );
        assert!(
            help("drain")
                .unwrap()
                .contains("Usage: ferrokeeper ensemble drain")
        );
        for Page { name, .. } in PAGES {
            assert!(help(name).unwrap().starts_with("# "), "{name}");
        }
    }

    #[test]
    fn former_names_lead_to_the_same_subject() {
        for (topic, beginning) in [
            ("recovery lost-quorum", "# Recover from a lost quorum"),
            ("recovery Lost quorum", "# Recover from a lost quorum"),
            ("lost quorum", "# Recover from a lost quorum"),
            ("who-may-stop", "## Check whether a member may stop\n"),
            ("restore a subtree", "## Restore a subtree\n"),
            ("containers restore-a-subtree", "## Restore a subtree from"),
            ("containers a-job-cannot-use-tls", "## A pod or job cannot"),
            ("operations install", "# Install on"),
            ("first-ensemble", "## Set up an ensemble\n"),
            ("AdminServer", "# The AdminServer\n"),
            ("rollback", "# Go back to ZooKeeper\n"),
        ] {
            let text = help(topic).unwrap();
            assert!(text.starts_with(beginning), "{topic}: {text}");
        }
    }

    #[test]
    fn unknown_topics_get_a_suggestion() {
        for (topic, advice) in [
            ("statsu", "Did you mean stat"),
            ("migratoin", "Did you mean migration?"),
            ("sizing ram", "\n  memory\n"),
        ] {
            let stop = help(topic).unwrap_err();
            assert!(
                stop.exit_code == 2 && stop.text.contains(advice),
                "{stop:?}"
            );
        }
    }
}
