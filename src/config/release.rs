//! The settings that this release does not support. Remove an entry when its feature is implemented.
//!
//! These settings only cause a warning, one per feature. Settings that would be dangerous to ignore (encryption,
//! authentication) are rejected in `build`.
//!
//! Works on the validated `Config` and the origins of its settings. Java has no counterpart.

mod ensemble;

use crate::diagnostics::{Level, Notice};
use crate::keys::{Feature, Verdict};
use crate::settings::{Diagnostics, Setting, Settings};
use crate::{Config, Membership};

const UNSUPPORTED: &[(Feature, &str)] = &[
    (
        Feature::JavaFiles,
        "logs and snapshots use this server's own format, and are written and purged automatically",
    ),
    (
        Feature::ThrottleShutdown,
        "throttled requests get no response when the server stops",
    ),
    (
        Feature::ResponseCache,
        "reads are served from memory, without a response cache",
    ),
];

impl Config {
    pub(super) fn warn_unsupported(&self, settings: &Settings, diagnostics: &mut Diagnostics) {
        if self.is_distributed() {
            ensemble::warn(settings, diagnostics);
        }
        self.warn_unsupported_features(settings, diagnostics);
    }

    fn warn_unsupported_features(&self, settings: &Settings, diagnostics: &mut Diagnostics) {
        for (feature, reason) in UNSUPPORTED {
            if *feature == Feature::ThrottleShutdown && self.request_throttle.requests_max == 0 {
                continue;
            }
            let missed = settings.iter().filter(|(_, setting)| {
                setting.key.feature == *feature
                    && matches!(setting.key.verdict, Verdict::Honour | Verdict::EnsembleOnly)
                    // A disabled feature needs no warning.
                    && !setting.value.eq_ignore_ascii_case("false")
            });
            let mut missed: Vec<(&str, &Setting)> = missed.collect();
            missed.sort_by_key(|(_, setting)| setting.origin.line());
            let Some((_, first)) = missed.first() else {
                continue;
            };
            let text = match &missed[..] {
                [(name, _)] => format!("{name} has no effect: {reason}"),
                _ => {
                    // The warning already starts with the first setting's location, so do not repeat it.
                    let named = |(name, setting): &(&str, &Setting)| {
                        if setting.origin == first.origin {
                            (*name).to_owned()
                        } else {
                            format!("{name} ({})", setting.origin)
                        }
                    };
                    let names: Vec<String> = missed.iter().map(named).collect();
                    format!("{} have no effect: {reason}", names.join(", "))
                }
            };
            diagnostics.warn(&first.origin, text);
        }
        if self.admin.enabled && !self.admin.is_address_explicit {
            let text = "admin.serverAddress is not set: the AdminServer listens on 127.0.0.1 only";
            diagnostics.notices.push(Notice::general(Level::Info, text));
        }
    }
}

/// Whether this feature's keys have no effect.
pub(super) fn is_unsupported(feature: Feature) -> bool {
    UNSUPPORTED.iter().any(|(absent, _)| *absent == feature)
}

pub(super) fn membership_settings(settings: &Settings) -> impl Iterator<Item = (&str, &Setting)> {
    settings.iter().filter(|(name, _)| {
        ["server.", "group.", "weight."]
            .iter()
            .any(|family| name.starts_with(family))
    })
}

/// The reason in this module's warning about the key, if there is one. For the tests of the key table.
#[cfg(test)]
pub(super) fn why_unsupported(key: &crate::keys::Key) -> Option<&'static str> {
    let of_feature = UNSUPPORTED
        .iter()
        .find(|(absent, _)| *absent == key.feature);
    let of_feature = of_feature.map(|(_, reason)| *reason);
    of_feature.or_else(|| ensemble::why_unsupported(key.name))
}

/// The sole server line, if there is exactly one. Used for a standalone server.
pub(super) fn only_member(membership: &Membership) -> Option<&crate::ServerLine> {
    let mut servers = membership.servers.values();
    servers.next().filter(|_| servers.next().is_none())
}
