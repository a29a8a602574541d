//! The output of `ferrokeeper config check`: the settings, and the findings by their impact.
//!
//! Must not print a secret. Java has no such command.

use std::fmt::{Display, Write as _};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::unistd::Uid;

use crate::build::cluster::MY_ID;
use crate::diagnostics::{ConfigError, Diagnostics, Invalid};
use crate::keys::Verdict;
use crate::redact::is_secret;
use crate::settings::{Setting, Settings};
use crate::{
    Config, Finding, Impact, Loaded, ServiceFlags, SessionKeyFiles, SourceFile, Sources,
    SystemProperties, build, load,
};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    pub text: String,
    /// Whether the server would start.
    pub is_valid: bool,
}

/// `look` checks the files that the configuration refers to.
pub fn check(
    path: &Path,
    properties: &SystemProperties,
    look: impl FnOnce(&Config) -> Vec<Finding>,
) -> Report {
    let service = ServiceFlags::find(path);
    let properties = &properties.with_service(&service);

    let mut text = String::new();
    let mut missing = Vec::new();
    let sources = load::read(path, |error| {
        missing.push(error.to_string());
        Ok(())
    });

    let loaded = sources.map_err(Invalid::from).and_then(|sources| {
        let settings = build::settings(&sources, properties, &mut Diagnostics::default());
        section("Understood", &understood(&settings), &mut text);
        as_a_member(sources, &settings, properties, &mut missing)
    });

    // Whether a server has run here, and this process is its user or root. What this process cannot
    // reach, the server then cannot reach either. Anywhere else, the file may be meant for another
    // machine or another user.
    let mut is_in_servers_place = false;
    let mut findings = match loaded {
        Ok((config, findings)) => {
            let user = Uid::effective();
            let owners = data_owners(&config);
            // The user of dataDir counts too, for whom a tool under root may have made version-2.
            let owns_data_dir = owner_of(&config.data_dir) == Some(user);
            is_in_servers_place = owners
                .iter()
                .any(|owner| user.is_root() || *owner == user || owns_data_dir);
            let unchecked = unchecked_access(user, &owners);
            [findings, look(&config), Vec::from_iter(unchecked)].concat()
        }
        Err(Invalid {
            errors,
            mut findings,
        }) => {
            findings.extend(errors.iter().map(|e| Finding::new(Impact::CannotStart, e)));
            if errors.iter().any(ConfigError::may_lack_flag) {
                findings.push(Finding::new(Impact::Hint, service.advice()));
            }
            findings
        }
    };

    findings.extend(
        missing
            .iter()
            .map(|text| Finding::new(Impact::Unavailable, text)),
    );
    findings.extend(of_service(&service));
    findings.dedup();

    judge(findings, is_in_servers_place, text)
}

fn of_service(service: &ServiceFlags) -> impl Iterator<Item = Finding> {
    let read = service.sources.iter().map(|file| {
        let text = format!(
            "the -D flags in {} count, assuming that the service reads that file: `ferrokeeper server` alone does not",
            file.display()
        );
        Finding::new(Impact::Hint, text)
    });
    let unknown = service.unknown.iter().map(|file| {
        let text = format!(
            "the -D flags that {} may set, because it is unreadable or needs a shell: add them to this command",
            file.display()
        );
        Finding::new(Impact::Unchecked, text)
    });
    read.chain(unknown)
}

/// The owners of the directories `version-2`. Empty if no server has run here.
fn data_owners(config: &Config) -> Vec<Uid> {
    [&config.data_dir, &config.data_log_dir]
        .into_iter()
        .filter_map(|dir| owner_of(&dir.join("version-2")))
        .collect()
}

fn owner_of(path: &Path) -> Option<Uid> {
    Some(Uid::from_raw(path.metadata().ok()?.uid()))
}

/// Root can open every file, and so cannot tell whether a server that runs as another user could.
fn unchecked_access(user: Uid, owners: &[Uid]) -> Option<Finding> {
    let owner = owners.iter().find(|owner| !owner.is_root())?;
    let text = format!(
        "access to the files for uid {owner}, which owns the data: run this command as that user"
    );
    user.is_root()
        .then(|| Finding::new(Impact::Unchecked, text))
}

/// Appends the findings and the verdict to `text`.
fn judge(findings: Vec<Finding>, is_in_servers_place: bool, mut text: String) -> Report {
    let mut hints = Vec::new();
    let mut warnings = Vec::new();
    let mut unchecked = Vec::new();
    let mut errors = Vec::new();
    for finding in findings {
        let list = match finding.impact {
            Impact::Echo => continue,
            Impact::Hint => &mut hints,
            Impact::Harmless
            | Impact::Warning
            | Impact::UnknownKey
            | Impact::RefusesLogins
            | Impact::CannotJoin => &mut warnings,
            Impact::Unavailable if is_in_servers_place => &mut errors,
            Impact::Unavailable | Impact::Unchecked => &mut unchecked,
            Impact::CannotStart => &mut errors,
        };
        list.push(finding);
    }

    section("Good to know", &hints, &mut text);
    section("Warnings", &warnings, &mut text);
    section(
        "Not checked: the server needs these to start",
        &unchecked,
        &mut text,
    );
    section("Errors: the server would not start", &errors, &mut text);

    let is_valid = errors.is_empty();
    if is_valid && unchecked.is_empty() {
        text.push_str("The configuration is valid.\n");
    } else if is_valid {
        text.push_str("No error was found, but the check is incomplete: see \"Not checked\".\n");
    }
    Report { text, is_valid }
}

/// Checks a file that all members share. If myid is missing, the file is checked as the first
/// member.
fn as_a_member(
    mut sources: Sources,
    settings: &Settings,
    properties: &SystemProperties,
    missing: &mut Vec<String>,
) -> Result<Loaded, Invalid> {
    let result = Config::from_sources(&sources, properties);
    let is_missed = |e: &ConfigError| e.line.is_none() && e.key.as_deref() == Some(MY_ID);
    let is_unknown = matches!(&result, Err(invalid) if invalid.errors.iter().any(is_missed));
    if !is_unknown {
        return result;
    }
    let Some((first, _)) = settings.family("server.").next() else {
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

fn understood(settings: &Settings) -> Vec<String> {
    let mut lines = Vec::new();
    for (name, Setting { key, value, origin }) in settings.by_line() {
        if !matches!(key.verdict, Verdict::OnlyChecked(_)) {
            let value = if is_secret(name) {
                "(hidden)"
            } else if name.starts_with("sessionKey.") {
                SessionKeyFiles::redacted(value)
            } else {
                value
            };
            lines.push(format!("{origin}: {name}={value}"));
        }
    }
    lines
}

fn section(title: &str, lines: &[impl Display], text: &mut String) {
    if !lines.is_empty() {
        let _ = writeln!(text, "{title}");
    }
    for line in lines {
        let _ = writeln!(text, "  {line}");
    }
}
