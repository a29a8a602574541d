//! Operational settings: four-letter commands, autopurge, AdminServer, metrics.
//!
//! Corresponds to the settings handling in Java's `FourLetterCommands`, `DatadirCleanupManager`, `JettyAdminServer` and
//! `MetricsProviderBootstrap`.

use super::{COUNT, INT, MILLISECONDS, POSITIVE};
use crate::diagnostics::Level;
use crate::settings::Reader;
use crate::{
    Admin, Autopurge, FourLetterWhitelist, ListenAddress, Metrics, MetricsProvider, values,
};

const FOUR_LETTER_WORDS: &[&str] = &[
    "conf", "cons", "crst", "dirs", "dump", "envi", "gtmk", "hash", "isro", "mntr", "ruok", "srst",
    "srvr", "stat", "stmk", "wchc", "wchp", "wchs",
];

/// These change the leader, so `*` does not include them.
const HAND_OVER_WORDS: &[&str] = &["rqld", "ydld"];

pub(super) fn four_letter_whitelist(
    read_only_mode: bool,
    r: &mut Reader<'_>,
) -> FourLetterWhitelist {
    let mut whitelist = FourLetterWhitelist {
        all: false,
        words: vec!["srvr".to_owned()],
    };
    if read_only_mode {
        whitelist.words.push("isro".to_owned());
    }
    let Some(setting) = r.setting("4lw.commands.whitelist") else {
        return whitelist;
    };
    for word in values::list(&setting.value) {
        if word == "*" {
            whitelist.all = true;
        } else if HAND_OVER_WORDS.contains(&word) {
            whitelist.words.push(word.to_owned());
        } else if !FOUR_LETTER_WORDS.contains(&word) {
            let text = format!("4lw.commands.whitelist: there is no command {word}");
            r.diagnostics.warn(&setting.origin, text);
        } else if !whitelist.allows(word) {
            whitelist.words.push(word.to_owned());
        }
    }
    whitelist
}

pub(super) fn autopurge(r: &mut Reader<'_>) -> Autopurge {
    let retained = r.int("autopurge.snapRetainCount", 3, INT, COUNT);
    if retained != 3
        && let Some(setting) = r.setting("autopurge.snapRetainCount")
    {
        let text = if retained < 3 {
            format!("Invalid autopurge.snapRetainCount: {retained}. Defaulting to 3")
        } else {
            "autopurge.snapRetainCount has no effect: only the current state and its transaction log are kept; use \
             backups to keep more"
                .to_owned()
        };
        r.diagnostics.warn(&setting.origin, text);
    } else {
        let text = "autopurge.snapRetainCount set to 3";
        r.diagnostics.general(Level::Info, text);
    }
    let expected = "a number of hours, or a number with one of the units ms s m h d";
    let (key, parse) = ("autopurge.purgeInterval", values::hours_or_duration_ms);
    let interval_ms = r.parsed(key, 0, expected, parse);
    let (interval_ms, text) = match r.setting(key) {
        Some(setting) => (
            u64::try_from(interval_ms).ok().filter(|ms| *ms > 0),
            format!("{key} set to {}", setting.value),
        ),
        // In Java purging is off by default, which is the most common cause of full disks.
        None => (
            Some(0),
            format!(
                "{key} is not set: the transaction log is purged once the data tree is saved; 0 keeps the log while \
                 there is disk space"
            ),
        ),
    };
    r.diagnostics.general(Level::Info, text);
    Autopurge { interval_ms }
}

/// Java's AdminServer listens on every address by default, which many people have reported as a problem.
const ADMIN_HOST: &str = "127.0.0.1";

pub(super) fn admin(r: &mut Reader<'_>) -> Admin {
    let mut enabled = r.boolean("admin.enableServer", true);
    let host = r.nonempty("admin.serverAddress");
    let port = r.int("admin.serverPort", 8080, 0..=65535, "a port number") as u16;
    let url = r.nonempty("admin.commandURL");
    let url = url.as_deref().unwrap_or("/commands").trim_matches('/');
    let unified = r.boolean("admin.portUnification", false);
    let forced = r.boolean("admin.forceHttps", false);
    let needs_certificates = r.boolean("admin.needClientAuth", false);
    let user = match (forced, unified) {
        _ if !enabled => None,
        (true, _) => Some("admin.forceHttps"),
        (_, true) => Some("admin.portUnification"),
        _ => None,
    };
    let errors_before = r.diagnostics.errors.len();
    let tls = user.and_then(|user| super::tls::admin(user, needs_certificates, r));
    // As in Java, the server starts without the AdminServer if its settings are wrong.
    for error in r.diagnostics.errors.split_off(errors_before) {
        enabled = false;
        let text = format!("the AdminServer is not started: {error}");
        r.diagnostics.general(Level::Warn, text);
    }
    let asking = tls.as_ref().filter(|_| needs_certificates);
    let users = asking.and_then(|tls| super::tls::admin_users(tls, r));
    if user.is_none()
        && enabled
        && needs_certificates
        && let Some(setting) = r.setting("admin.needClientAuth")
    {
        let text =
            "admin.needClientAuth has no effect without admin.forceHttps or admin.portUnification";
        r.diagnostics.warn(&setting.origin, text);
    }
    Admin {
        enabled,
        is_explicit: r.setting("admin.enableServer").is_some(),
        address: ListenAddress::new(Some(host.as_deref().unwrap_or(ADMIN_HOST)), port),
        is_address_explicit: host.is_some(),
        command_url: format!("/{url}"),
        idle_ms: r.int("admin.idleTimeout", 30_000, POSITIVE, MILLISECONDS) as u32,
        accepts_plaintext: !forced,
        tls,
        users,
        snapshot_enabled: r.boolean("admin.snapshot.enabled", true),
        restore_enabled: r.boolean("admin.restore.enabled", true),
        dashboard_edits: r.boolean("admin.dashboard.edit", false),
        allowed_hosts: r.nonempty("admin.allowedHosts").map_or(Vec::new(), |list| {
            list.split(',').map(|name| name.trim().to_owned()).collect()
        }),
        rate_interval_ms: r.int(
            "admin.rateLimiterIntervalInMS",
            300_000,
            POSITIVE,
            MILLISECONDS,
        ) as u32,
        trusts_forwarded_for: r.boolean("IPAuthenticationProvider.usexforwardedfor", false),
    }
}

const HTTP_PORT: &str = "metricsProvider.httpPort";
const HTTPS_PORT: &str = "metricsProvider.httpsPort";

pub(super) fn metrics(r: &mut Reader<'_>) -> Metrics {
    let provider = match r.setting("metricsProvider.className") {
        None => MetricsProvider::Default,
        Some(setting) => match setting.value.as_str() {
            "org.apache.zookeeper.metrics.impl.DefaultMetricsProvider" => MetricsProvider::Default,
            "org.apache.zookeeper.metrics.impl.NullMetricsProvider" => MetricsProvider::Null,
            "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider" => {
                MetricsProvider::Prometheus
            }
            other => {
                let text = format!(
                    "metricsProvider.className has no effect: the class {other} cannot be loaded, so only the built-in \
                     metrics endpoints are available. For Prometheus choose \
                     org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider"
                );
                r.diagnostics.warn(&setting.origin, text);
                MetricsProvider::Default
            }
        },
    };
    let host = r.nonempty("metricsProvider.httpHost");
    let is_served = provider == MetricsProvider::Prometheus;
    let [http, https] = [HTTP_PORT, HTTPS_PORT].map(|key| {
        let port = if is_served {
            r.int(key, -1, -1..=65535, "a port number, -1 for none,")
        } else {
            // Java reads the port only for the Prometheus provider, and config templates leave it empty otherwise.
            values::integer(&r.text(key)?)?
        };
        u16::try_from(port).ok()
    });
    let accepts_plaintext = https.is_none() || https == http;
    if let Some(setting) = r.setting(HTTP_PORT).filter(|_| is_served) {
        if https.is_none() && values::integer(&setting.value) == Some(-1) {
            let message =
                "Either httpPort or httpsPort must be configured for Prometheus exporter.";
            r.diagnostics.error(&setting.origin, HTTP_PORT, message);
        } else if http.is_some() && !accepts_plaintext {
            let text = format!(
                "{HTTP_PORT} has no effect: only {HTTPS_PORT} is opened, as in ZooKeeper. If both are set to the same \
                 port, that port also accepts HTTP"
            );
            r.diagnostics.warn(&setting.origin, text);
        }
    }
    let port = https.or(http).unwrap_or(7000);
    let user = (is_served && https.is_some()).then_some(HTTPS_PORT);
    Metrics {
        provider,
        address: ListenAddress::new(host.as_deref(), port),
        tls: super::tls::metrics(user, r),
        accepts_plaintext,
        has_totals: r.boolean("metricsProvider.totalSuffix", false),
        // In Java every value other than true means false.
        exports_process_metrics: r
            .text("metricsProvider.exportJvmInfo")
            .is_none_or(|value| value.eq_ignore_ascii_case("true")),
    }
}

/// Warns if a setting names a class that only a JVM could load. `instead` describes the fallback behaviour.
pub(super) fn check_known_class(key: &str, known: &[&str], instead: &str, r: &mut Reader<'_>) {
    let Some(setting) = r.setting(key).filter(|setting| !setting.value.is_empty()) else {
        return;
    };
    let class = setting.value.rsplit('.').next().unwrap_or_default();
    if !(known.contains(&class) && setting.value.starts_with("org.apache.zookeeper.")) {
        let text = format!(
            "{key} has no effect: the class {} cannot be loaded; {instead}",
            setting.value
        );
        r.diagnostics.warn(&setting.origin, text);
    }
}
