//! The output of `ferrokeeper config check`: the settings, notices, warnings and errors.
//!
//! Must not print a secret. Java has no such command.

use std::fmt::Write as _;
use std::path::Path;

use crate::build::cluster::MY_ID_IS_MISSING;
use crate::diagnostics::{ConfigError, Invalid, Level, Notice, Origin};
use crate::keys::Verdict;
use crate::settings::{Diagnostics, Setting, Settings};
use crate::{Config, Loaded, SourceFile, Sources, SystemProperties, build, load, release};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    pub text: String,
    /// Whether the server would start.
    pub is_valid: bool,
}

/// A problem with a file that the configuration names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FileProblem {
    /// The file is not on this machine, but may be on the server's.
    Warning(String),
    Error(String),
}

/// `look` checks the files that the configuration refers to.
pub fn check(
    path: &Path,
    properties: &SystemProperties,
    look: impl FnOnce(&Config) -> Vec<FileProblem>,
) -> Report {
    let mut text = String::new();
    let mut missing = Vec::new();
    let read = load::read_lenient(path, |error| missing.push(error.to_string()));
    let result = match read {
        Ok(sources) => {
            let settings = build::settings(&sources, properties, &mut Diagnostics::default());
            understood(&settings, &mut text);
            as_a_member(sources, &settings, properties, &mut missing)
        }
        Err(error) => Err(Invalid::from(error)),
    };
    let (mut notices, mut errors) = match result {
        Ok((config, notices)) => {
            let mut errors = Vec::new();
            for problem in look(&config) {
                match problem {
                    FileProblem::Warning(text) => missing.push(text),
                    FileProblem::Error(text) => errors.push(ConfigError::general(text)),
                }
            }
            (notices, errors)
        }
        Err(Invalid { errors, notices }) => (notices, errors),
    };
    let missing = missing.into_iter();
    notices.extend(missing.map(|text| Notice::general(Level::Warn, text)));
    errors.dedup();
    section(
        "Good to know",
        &notices,
        |notice| notice.level == Level::Info,
        &mut text,
    );
    section(
        "Warnings",
        &notices,
        |notice| notice.level > Level::Info,
        &mut text,
    );
    if errors.is_empty() {
        text.push_str("The configuration is valid.\n");
    } else {
        text.push_str("Errors: the server would not start\n");
        for error in &errors {
            let _ = writeln!(text, "  {error}");
        }
    }
    Report {
        text,
        is_valid: errors.is_empty(),
    }
}

/// Checks a file that all members share. If myid is missing, the file is checked as the first member.
fn as_a_member(
    mut sources: Sources,
    settings: &Settings,
    properties: &SystemProperties,
    missing: &mut Vec<String>,
) -> Result<Loaded, Invalid> {
    let result = Config::from_sources(&sources, properties);
    let is_missed = |error: &ConfigError| error.message.starts_with(MY_ID_IS_MISSING);
    let is_unknown = matches!(&result, Err(invalid) if invalid.errors.iter().any(is_missed));
    let first = settings.family("server.").next().map(|(id, _)| id);
    let (Some(first), true) = (first, is_unknown) else {
        return result;
    };
    let data_dir = settings.get("dataDir").map_or("", |dir| &dir.value);
    let name = format!("{data_dir}/myid");
    missing.push(format!(
        "{name} is not on this machine, so this was checked as server {first}; each member needs that file, with its \
         server id"
    ));
    sources.my_id = Some(SourceFile {
        name,
        bytes: first.as_bytes().to_vec(),
    });
    Config::from_sources(&sources, properties)
}

fn understood(settings: &Settings, text: &mut String) {
    let honoured = settings.iter().filter(|(_, setting)| {
        matches!(setting.key.verdict, Verdict::Honour | Verdict::EnsembleOnly)
            && !release::is_unsupported(setting.key.feature)
    });
    let mut honoured: Vec<(&str, &Setting)> = honoured.collect();
    honoured.sort_by_key(|(_, setting)| setting.origin.line());
    if !honoured.is_empty() {
        text.push_str("Understood\n");
    }
    for (name, setting) in honoured {
        let value = if setting.key.secret {
            "(hidden)"
        } else {
            &setting.value
        };
        let _ = match &setting.origin {
            Origin::Arguments => writeln!(text, "  {name}={value}"),
            origin => writeln!(text, "  {origin}: {name}={value}"),
        };
    }
}

fn section(title: &str, notices: &[Notice], belongs: impl Fn(&Notice) -> bool, text: &mut String) {
    let mut notices = notices.iter().filter(|notice| belongs(notice)).peekable();
    if notices.peek().is_some() {
        let _ = writeln!(text, "{title}");
    }
    for notice in notices {
        let _ = writeln!(text, "  {notice}");
    }
}
