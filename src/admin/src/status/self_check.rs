//! Holds the latest self-check for the report, and lets a reader of the report ask for a new one.
//! `checks::self_check` runs the checks.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use base::locks::Mutex;
use connection::sasl::Mechanism;
use quorum::QuorumPeer;
use tokio::sync::Notify;

use super::Status;
use crate::diagnoses::ensemble::is_loopback;
use crate::report::self_check::{Check, Protections, SelfCheckReport};

/// A request for the report starts a check if the last one ended this long ago.
pub const PAUSE_FOR_COMMANDS: Duration = Duration::from_secs(2);
/// The same for a status query. Probes are such queries, so the members check at about the same
/// time.
pub(crate) const PAUSE_FOR_MEMBERS: Duration = Duration::from_secs(7);

/// What the task that runs the self-checks shares with those who request them and read their
/// results.
pub(crate) struct SelfCheckState {
    pub progress: Mutex<Progress>,
    pub is_due: Notify,
    started_at: Instant,
}

#[derive(Default)]
pub(crate) struct Progress {
    /// The latest complete check, and when it began.
    pub latest: Option<(Instant, Check)>,
    pub ended_at: Option<Instant>,
    pub is_running: bool,
}

impl SelfCheckState {
    pub(crate) fn new() -> SelfCheckState {
        SelfCheckState {
            progress: Mutex::default(),
            is_due: Notify::new(),
            started_at: Instant::now(),
        }
    }

    /// Starts a check, at the latest after the current one.
    pub(crate) fn request(&self) {
        self.is_due.notify_one();
    }

    pub(crate) fn report(&self, status: &Status, member: &QuorumPeer) -> SelfCheckReport {
        let latest = self.progress.lock().latest.clone();
        SelfCheckReport {
            uptime: self.started_at.elapsed().into(),
            settings: common_settings(status),
            protections: protections(status),
            offers: member.probe_offers(),
            latest: latest.map(|(began, check)| Check {
                age: began.elapsed().into(),
                ..check
            }),
        }
    }
}

impl Status {
    /// Starts a self-check, unless one is running or has ended within `pause`. Does not wait.
    pub(crate) fn refresh_self_check(&self, pause: Duration) {
        let Some(check) = self.self_check.get() else {
            return;
        };

        let mut progress = check.progress.lock();
        let is_due =
            !progress.is_running && progress.ended_at.is_none_or(|at| at.elapsed() >= pause);
        if is_due {
            progress.is_running = true;
            check.request();
        }
    }
}

/// The settings with which members disagree about a request, a session or a timeout if they differ.
fn common_settings(status: &Status) -> BTreeMap<String, String> {
    let config = &status.config;
    let settings: [(&str, &dyn ToString); _] = [
        ("tickTime", &config.tick.as_millis()),
        ("initLimit", &config.ensemble.init_limit_ticks),
        ("syncLimit", &config.ensemble.sync_limit_ticks),
        ("minSessionTimeout", &config.session_timeout_min.as_millis()),
        ("maxSessionTimeout", &config.session_timeout_max.as_millis()),
        ("jute.maxbuffer", &config.frame_bytes_max),
        ("skipACL", &config.skip_acl),
        ("enforceQuota", &status.context.rules.enforces_quota()),
        ("extendedTypesEnabled", &config.extended_types_enabled),
        ("digest.enabled", &config.tree_digest_enabled),
        ("election.seamless", &config.ensemble.seamless_elections),
    ];
    BTreeMap::from(settings.map(|(name, value)| (name.to_owned(), value.to_string())))
}

/// Reports what protects the client ports now. Reads the running server and not its configuration,
/// because a reload or a reconfiguration can change each answer.
fn protections(status: &Status) -> Protections {
    let live = status.context.settings.live.get();
    let sasl = status.pipeline.sasl();
    let has_accounts = sasl.is_some_and(|sasl| match &sasl.mechanism {
        Mechanism::DigestMd5(accounts) => !accounts.is_empty(),
        Mechanism::Gssapi { .. } => true,
        Mechanism::RefusedByFips => false,
    });

    let [plain, _] = status.listen_addresses();
    let is_local = plain.is_none_or(|at| at.host.as_deref().is_some_and(is_loopback));

    Protections {
        requires_login: Some(!live.enforced_schemes.is_empty()),
        has_accounts: Some(has_accounts),
        refuses_remote_plaintext: Some(is_local),
    }
}
