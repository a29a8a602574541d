//! Checks what the handbook asks to prepare on the Java members of a mixed ensemble.

use config::Config;

use super::survey::Survey;
use crate::common::remote::Remote;

/// Surveys the ensemble, and returns warnings about the Java members that respond. Java tells its
/// version but not `snapshotSizeFactor`, so this member's configuration stands for theirs.
pub fn check(config: &Config) -> Vec<String> {
    let remote = Remote::default().at_file(config);
    let survey = remote.map(|remote| Survey::take(&remote));
    let mut members = survey.unwrap_or_default().members;
    members.retain(|member| member.is_java());
    let mut warnings = Vec::new();
    if members.is_empty() {
        return warnings;
    }

    for member in &members {
        if let Ok(report) = &member.report
            && can_lose_writes(&report.version)
        {
            warnings.push(format!(
                "{} runs ZooKeeper {}, whose synchronisation can lose writes. Take a backup, and keep the \
                 mixed phase short",
                member.name(),
                report.version
            ));
        }
    }

    let sends_no_log = config
        .source
        .properties
        .iter()
        .any(|(name, value)| name == "zookeeper.snapshotSizeFactor" && value.starts_with('-'));
    if !sends_no_log {
        let text = "check that the Java members have snapshotSizeFactor=-1, or they can send a log with a gap";
        warnings.push(text.to_owned());
    }
    warnings
}

/// Parses the first three numbers of a version: `[3, 9, 4]` for `3.9.4-c26634f`.
pub fn numbers(version: &str) -> Vec<u32> {
    let parts = version.split(|c: char| !c.is_ascii_digit());
    parts.filter_map(|part| part.parse().ok()).take(3).collect()
}

/// Whether a release has known defects in the synchronisation of a restarted member.
pub fn can_lose_writes(version: &str) -> bool {
    matches!(
        numbers(version)[..],
        [3, 0..=7, ..] | [3, 8, 0..=4, ..] | [3, 9, 0..=2, ..]
    )
}
