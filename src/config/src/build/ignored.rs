//! Settings that Java obeys and this server does not. They only cause a warning. Settings that
//! would be dangerous to ignore (encryption, authentication) are rejected where they are read.

use crate::keys::{JAVA_FILES, RESPONSE_CACHE, THROTTLE_SHUTDOWN, Verdict};
use crate::settings::{KILOBYTES, LONG, Reader, Setting};
use crate::{Config, Impact};

/// Checks that the values are valid for Java.
pub(super) fn check_values(r: &mut Reader<'_>) {
    r.int("preAllocSize", 65_536, LONG, KILOBYTES);
    r.boolean("serializeLastProcessedZxid.enabled", true);
    r.count("maxResponseCacheSize", 0);
    r.count("maxGetChildrenResponseCacheSize", 0);
    r.count("request_throttler.shutdownTimeout", 0);
}

/// Warns of classes that only a JVM could load.
pub(super) fn check_classes(r: &mut Reader<'_>) {
    let mut check = |key: &str, known: [&str; 2], instead: &str| {
        let Some(class) = r.nonempty(key) else { return };
        let name = class.rsplit('.').next().unwrap_or_default();
        if !(known.contains(&name) && class.starts_with("org.apache.zookeeper.")) {
            let text =
                format!("{key} has no effect: the class {class} cannot be loaded; {instead}");
            r.warn(key, text);
        }
    };

    check(
        "serverCnxnFactory",
        ["NIOServerCnxnFactory", "NettyServerCnxnFactory"],
        "the built-in connection handling is used",
    );
    check(
        "watchManagerName",
        ["WatchManager", "WatchManagerOptimized"],
        "the built-in watch manager is used",
    );
    check(
        "audit.impl.class",
        ["Slf4jAuditLogger", "Log4jAuditLogger"],
        "with audit.enable=true audit records go to the server log",
    );
}

pub(super) fn warn(config: &Config, r: &mut Reader<'_>) {
    if config.is_distributed() {
        for (name, setting) in r.settings.iter() {
            if let Verdict::IgnoredByMembers { default, reason } = setting.key.verdict
                && !setting.value.eq_ignore_ascii_case(default)
            {
                let text = format!("{name} has no effect: {reason}");
                r.report(impact_of_ignoring([name]), name, text);
            }
        }
    }

    warn_once(JAVA_FILES, r);
    if config.request_throttle.is_some() {
        warn_once(THROTTLE_SHUTDOWN, r);
    }
    warn_once(RESPONSE_CACHE, r);
}

/// One warning for all settings that have no effect for this reason.
fn warn_once(reason: &'static str, r: &mut Reader<'_>) {
    let mut ignored = r.settings.by_line();
    ignored.retain(|(_, Setting { key, value, .. })| {
        // A disabled feature needs no warning.
        key.verdict == Verdict::OnlyChecked(reason) && !value.eq_ignore_ascii_case("false")
    });
    let Some(((first, _), others)) = ignored.split_first() else {
        return;
    };

    let verb = if others.is_empty() { "has" } else { "have" };
    let located = |(name, setting): &(&str, &Setting)| format!(", {name} ({})", setting.origin);
    let others: String = others.iter().map(located).collect();
    let text = format!("{first}{others} {verb} no effect: {reason}");
    let impact = impact_of_ignoring(ignored.iter().map(|(name, _)| *name));
    r.report(impact, first, text);
}

/// Returns the impact of ignoring these keys, which is a warning unless all are harmless. Two keys
/// are harmless: `preAllocSize` only tunes Java's log, and Java members need `snapshotSizeFactor`
/// in a migration.
fn impact_of_ignoring<'a>(names: impl IntoIterator<Item = &'a str>) -> Impact {
    let is_harmless = |name| matches!(name, "preAllocSize" | "snapshotSizeFactor");
    if names.into_iter().all(is_harmless) {
        Impact::Harmless
    } else {
        Impact::Warning
    }
}
