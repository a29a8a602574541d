//! The ensemble settings that this release does not support. As in Java, a standalone server ignores them, and so gets
//! no warning.

use crate::settings::{Diagnostics, Settings};

/// Settings without effect: (key, Java's default, reason). A value other than the default causes a warning.
const UNSUPPORTED: &[(&str, &str, &str)] = &[
    (
        "oraclePath",
        "",
        "an ensemble of two stops serving as soon as one member is down",
    ),
    (
        "snapshotSizeFactor",
        "0.33",
        "this server decides automatically whether a learner gets transactions or a snapshot",
    ),
    (
        "observerMaster.sizeLimit",
        "33554432",
        "a follower serves its observers from its log when transactions are no longer in memory",
    ),
];

pub(super) fn warn(settings: &Settings, diagnostics: &mut Diagnostics) {
    for (key, default, reason) in UNSUPPORTED {
        if let Some(setting) = settings.get(key)
            && !setting.value.eq_ignore_ascii_case(default)
        {
            diagnostics.warn(&setting.origin, format!("{key} has no effect: {reason}"));
        }
    }
}

#[cfg(test)]
pub(super) fn why_unsupported(key: &str) -> Option<&'static str> {
    let found = UNSUPPORTED.iter().find(|(absent, ..)| *absent == key);
    found.map(|(.., reason)| *reason)
}
