//! Operational settings: four-letter commands, autopurge, AdminServer, metrics.
//!
//! Corresponds to the settings handling in Java's `FourLetterCommands`, `DatadirCleanupManager`,
//! `JettyAdminServer` and `MetricsProviderBootstrap`.

use std::collections::BTreeSet;
use std::time::Duration;

use base::time::millis;
use proto::four_letter::Command;

use crate::settings::{COUNT, INT, KILOBYTES, LONG, Reader};
use crate::{Admin, Files, Impact, ListenAddress, Metrics, MetricsProvider, values};

pub(super) fn four_letter_whitelist(read_only_mode: bool, r: &mut Reader<'_>) -> BTreeSet<Command> {
    use Command::*;
    const KEY: &str = "4lw.commands.whitelist";
    // The tools need these.
    let mut whitelist = BTreeSet::from([Srvr, Alrm, Rprt, Mbrs]);
    if read_only_mode {
        whitelist.insert(Isro);
    }

    for word in values::list(r.text(KEY).unwrap_or_default()) {
        match Command::parse(word) {
            None if word == "*" => {
                // `*` excludes the commands that change the leader.
                whitelist.extend(
                    Command::ALL
                        .iter()
                        .filter(|one| !matches!(one, Rqld | Ydld)),
                );
            }
            None | Some(Alrm | Rprt | Mbrs | TelnetClose) => {
                r.warn(KEY, format!("{KEY}: there is no command {word}"))
            }
            Some(command) => {
                whitelist.insert(command);
            }
        }
    }
    whitelist
}

pub(super) fn files(r: &mut Reader<'_>) -> Files {
    let key = "autopurge.snapRetainCount";
    let count = r.int(key, 3, INT, COUNT);
    if count < 3 {
        r.warn(key, format!("Invalid {key}: {count}. Defaulting to 3"));
    } else {
        r.diagnostics
            .general(Impact::Echo, format!("{key} set to {count}"));
    }

    let enabled = |limit: i64| u64::try_from(limit).ok().filter(|limit| *limit > 0);
    let bytes = |kilobytes: i64| enabled(kilobytes.saturating_mul(1024));
    Files {
        retained_snapshots: count.max(3) as usize,
        snapshot_txns: enabled(r.int("snapCount", -1, INT, COUNT)),
        snapshot_log_bytes: bytes(r.int("snapSizeLimitInKb", -1, LONG, KILOBYTES)),
        log_file_bytes: bytes(r.int("txnLogSizeLimitInKb", -1, LONG, KILOBYTES)),
        trusts_missing_snapshot: r.boolean("snapshot.trust.empty", false),
        snapshot_at_stop: r.boolean("snapshot.atStop", false),
    }
}

/// Reads how long old snapshots and logs are kept. An unset key gives zero, and the value 0 gives
/// `None`, which keeps all files.
pub(super) fn log_retention(r: &mut Reader<'_>) -> Option<Duration> {
    let expected = "a number of hours, or a number with one of the units ms s m h d";
    let key = "autopurge.purgeInterval";
    let parse = values::hours_or_duration_ms;
    let count = r.parsed(key, 0, expected, parse);

    // In Java purging is off by default, which is the most common cause of full disks.
    let Some(setting) = r.setting(key) else {
        let text = format!(
            "{key} is not set: only the newest snapshots and their logs are kept; 0 keeps all files while there is \
             disk space"
        );
        r.diagnostics.general(Impact::Hint, text);
        return Some(Duration::ZERO);
    };

    let text = format!("{key} set to {}", setting.value);
    r.diagnostics.general(Impact::Echo, text);
    (count > 0).then(|| millis(count))
}

/// The AdminServer's default address. Java's AdminServer listens on every address by default, which
/// many people have reported as a problem.
const ADMIN_HOST: &str = "127.0.0.1";

pub(super) fn admin(r: &mut Reader<'_>) -> Admin {
    let mut enabled = r.boolean("admin.enableServer", true);
    let host = r.nonempty("admin.serverAddress");
    let port = r.int("admin.serverPort", 8080, 0..=65535, "a port number") as u16;
    let url = r.nonempty_or("admin.commandURL", "/commands");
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
    let consequence = "the AdminServer is not started";
    enabled &= !r.diagnostics.tolerate(errors_before, consequence);

    let asking = tls.as_ref().filter(|_| needs_certificates);
    let users = asking.and_then(|tls| super::tls::admin_users(tls, r));

    let is_plaintext_only = enabled && user.is_none();
    if is_plaintext_only && needs_certificates {
        let text =
            "admin.needClientAuth has no effect without admin.forceHttps or admin.portUnification";
        r.warn("admin.needClientAuth", text);
    }

    Admin {
        enabled,
        is_explicit: r.setting("admin.enableServer").is_some(),
        address: ListenAddress::new(Some(host.as_deref().unwrap_or(ADMIN_HOST)), port),
        is_address_explicit: host.is_some(),
        command_url: format!("/{}", url.trim_matches('/')),
        idle_timeout: r.timeout("admin.idleTimeout", 30_000),
        accepts_plaintext: !forced,
        tls,
        users,
        snapshot_enabled: r.boolean("admin.snapshot.enabled", true),
        restore_enabled: r.boolean("admin.restore.enabled", true),
        allowed_hosts: r.nonempty("admin.allowedHosts").map_or(Vec::new(), |list| {
            list.split(',').map(|name| name.trim().to_owned()).collect()
        }),
        rate_interval: r.duration("admin.rateLimiterIntervalInMS", 300_000, INT),
        trusts_forwarded_for: r.boolean("IPAuthenticationProvider.usexforwardedfor", false),
    }
}

const DEFAULT_PROVIDER: &str = "org.apache.zookeeper.metrics.impl.DefaultMetricsProvider";
const NULL_PROVIDER: &str = "org.apache.zookeeper.metrics.impl.NullMetricsProvider";
const PROMETHEUS: &str = "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";
const HTTP_PORT: &str = "metricsProvider.httpPort";
const HTTPS_PORT: &str = "metricsProvider.httpsPort";

pub(super) fn metrics(r: &mut Reader<'_>) -> Metrics {
    const CLASS: &str = "metricsProvider.className";
    let provider = match r.text(CLASS) {
        None | Some(DEFAULT_PROVIDER) => MetricsProvider::Default,
        Some(NULL_PROVIDER) => MetricsProvider::Null,
        Some(PROMETHEUS) => MetricsProvider::Prometheus,
        Some(other) => {
            let text = format!(
                "{CLASS} has no effect: the class {other} cannot be loaded, so only the built-in metrics endpoints \
                 are available. For Prometheus choose {PROMETHEUS}, with which Java does not start unless it has \
                 the jar zookeeper-prometheus-metrics"
            );
            r.warn(CLASS, text);
            MetricsProvider::Default
        }
    };

    let host = r.nonempty("metricsProvider.httpHost");
    let is_served = provider == MetricsProvider::Prometheus;
    let [http, https] = [HTTP_PORT, HTTPS_PORT].map(|key| {
        let port = if is_served {
            r.int(key, -1, -1..=65535, "a port number, -1 for none,")
        } else {
            // Java reads the port only for the Prometheus provider, and config templates leave it
            // empty otherwise.
            values::integer(r.text(key)?)?
        };
        u16::try_from(port).ok()
    });

    let accepts_plaintext = https.is_none() || https == http;
    if let Some(given) = r.text(HTTP_PORT).filter(|_| is_served) {
        if https.is_none() && values::integer(given) == Some(-1) {
            let message =
                "Either httpPort or httpsPort must be configured for Prometheus exporter.";
            r.error(HTTP_PORT, message);
        } else if http.is_some() && !accepts_plaintext {
            let text = format!(
                "{HTTP_PORT} has no effect: only {HTTPS_PORT} is opened, as in ZooKeeper. If both are set to the same \
                 port, that port also accepts HTTP"
            );
            r.warn(HTTP_PORT, text);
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
