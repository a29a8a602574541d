//! Looks for faults that sleep until the next restart: a member that serves on old connections may
//! be unable to open new ones, or to start from today's files. Only observes, and has no
//! counterpart in Java.
//!
//! A serving member rereads its files, probes each voter, and puts the result into its report.
//! `diagnoses::ensemble::restarts` judges the reports of all members. The responses to the probes
//! are such reports, so the leader can raise the alarm. The other members cannot, because they
//! cannot tell a voter that is down from one that only refuses new connections.

mod probes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::ids::ServerId;
use config::{Finding, Impact};
use net::election::ElectionNetConfig;
use quorum::QuorumPeer;
use telemetry::alarms::AlarmKind;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::diagnoses::ensemble::survey::{Member, Survey};
use crate::report::self_check::{Check, Fault};
use crate::report::{Mode, Report, ReportedRole, ServerState};
use crate::status::Status;
use crate::status::self_check::{Progress, SelfCheckState};

const INTERVAL: Duration = Duration::from_mins(1);
/// The leader's interval while it sees a risk.
const INTERVAL_AT_RISK: Duration = Duration::from_secs(10);
/// How long a risk must last to raise the alarm. A pause, or the replacement of several files, is
/// over sooner.
const GRACE: Duration = Duration::from_secs(30);
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// How long rehearsals reuse one read of the files. Anybody can ask for a rehearsal, so not every
/// request may cause a read.
const READ_REUSE: Duration = Duration::from_millis(250);

/// The settings with which the member would dial and accept others after a restart, or why there
/// are none.
pub type NextSettings = Result<Arc<ElectionNetConfig>, Finding>;

/// What a member finds on its own machine. The fields other than `settings` become those of its
/// [`Check`].
#[derive(Clone)]
pub struct NextStart {
    pub settings: NextSettings,
    pub doubts: Vec<String>,
    pub vote: Fault,
    pub lead: Fault,
}

impl NextStart {
    fn into_check(mut self) -> Check {
        let impact = self.settings.err().map(|finding| finding.impact);
        let mut start = impact.map(|impact| summary(impact).to_owned());
        if impact == Some(Impact::Unchecked) {
            self.doubts.extend(start.take());
        }

        Check {
            start,
            vote: self.vote,
            lead: self.lead,
            doubts: self.doubts,
            ..Check::default()
        }
    }
}

/// Returns the generic text that replaces a finding in the report. The finding's own text is only
/// logged, because it may name files and values.
fn summary(impact: Impact) -> &'static str {
    match impact {
        Impact::Unchecked => "only a new process can try its Kerberos settings",
        Impact::RefusesLogins => "a TLS certificate is expired or not yet valid",
        Impact::Unavailable => {
            "a file, a directory, an address or a port is missing, misplaced, forbidden or taken"
        }
        Impact::CannotJoin => "its myid or its server.N lines describe another server",
        _ => "its configuration, its myid, a key store or its JAAS file is unreadable or invalid",
    }
}

pub struct SelfCheck {
    read_files: Box<dyn Fn() -> NextStart + Send + Sync>,
    /// The latest read of the files, and when that read began. Locked during a read, so that a
    /// hanging disk blocks only one thread.
    last_read: Arc<tokio::sync::Mutex<Option<(Instant, NextStart)>>>,
    state: Arc<SelfCheckState>,
}

impl SelfCheck {
    /// Creates the self-check. `read_files` reads what a restart would read, and may block.
    pub fn new(read_files: impl Fn() -> NextStart + Send + Sync + 'static) -> Arc<SelfCheck> {
        Arc::new(SelfCheck {
            read_files: Box::new(read_files),
            last_read: Arc::default(),
            state: Arc::new(SelfCheckState::new()),
        })
    }

    /// Runs the checks on the current runtime. Call before the first election.
    pub fn start(self: Arc<Self>, status: &Arc<Status>, member: &Arc<QuorumPeer>) {
        status.self_check.get_or_init(|| self.state.clone());

        let own = self.clone();
        member.election_net().rehearse_with(Box::new(move || {
            let own = own.clone();
            Box::pin(async move { own.next_start(READ_REUSE).await.settings.ok() })
        }));

        let checker = Checker {
            shared: self,
            status: status.clone(),
            member: member.clone(),
            reports: BTreeMap::new(),
            logged: None,
            at_risk_since: None,
        };
        tokio::spawn(checker.run());
    }

    /// Starts a check, at the latest after the current one.
    pub fn request(&self) {
        self.state.request();
    }

    /// Reads the files as a restart would, or reuses a read that began at most `age_max` before
    /// this call. A read that times out counts as a fault of both the next start and the next
    /// election.
    async fn next_start(self: Arc<Self>, age_max: Duration) -> NextStart {
        let asked_at = Instant::now();
        let reading = async {
            let mut last = self.last_read.clone().lock_owned().await;
            last.take_if(|(began, _)| *began + age_max < asked_at);
            let read = move || (Instant::now(), (self.read_files)());
            let read = move || last.get_or_insert_with(read).1.clone();
            Ok(tokio::task::spawn_blocking(read).await?)
        };

        let read = net::within(READ_TIMEOUT, reading).await;
        read.unwrap_or_else(|e| {
            let why = "reading its files, or resolving its name, hangs";
            NextStart {
                settings: Err(Finding::new(Impact::Unavailable, format!("{why}: {e}"))),
                doubts: Vec::new(),
                vote: Some(why.to_owned()),
                lead: None,
            }
        })
    }
}

/// The task that runs one check after the other.
struct Checker {
    shared: Arc<SelfCheck>,
    status: Arc<Status>,
    member: Arc<QuorumPeer>,
    /// The voters' responses in the latest check.
    reports: BTreeMap<ServerId, Report>,
    logged: Option<Finding>,
    at_risk_since: Option<Instant>,
}

impl Checker {
    async fn run(mut self) {
        loop {
            let interval = self.at_risk_since.map_or(INTERVAL, |_| INTERVAL_AT_RISK);
            let _ = timeout(interval, self.shared.state.is_due.notified()).await;

            self.shared.state.progress.lock().is_running = true;
            let began = Instant::now();
            let check = self.check().await;
            *self.shared.state.progress.lock() = Progress {
                ended_at: check.is_some().then(Instant::now),
                latest: check.map(|check| (began, check)),
                is_running: false,
            };

            self.update_alarm();
        }
    }

    /// Runs one self-check: rereads this member's files, and probes the other voters. Returns
    /// `None` unless the member serves under one leader throughout.
    async fn check(&mut self) -> Option<Check> {
        let position = self.member.position();
        let epoch = position.epoch?;

        let next = self.next_start().await;
        let net = self.member.election_net();
        let running = Arc::new(net.running_settings(position.membership));
        let settings = next.settings.clone().ok();
        let mut check = next.into_check();

        // The voters that are known to accept probes go first, because their reports tell which of
        // the others do.
        let others = running.committed.voter_ids().filter(|id| *id != running.id);
        let offers = self.member.probe_offers();
        let is_certain = |id: &ServerId| offers.contains(id) && net.is_connected(*id);
        let (certain, doubtful): (Vec<_>, _) = others.partition(is_certain);

        self.reports.clear();
        for wave in [certain, doubtful] {
            let mut tasks = JoinSet::new();
            for voter in wave {
                if self.accepts_probes(voter) {
                    let leads = position.leader == Some(voter);
                    let target = probes::Target { voter, leads };
                    tasks.spawn(target.probe(running.clone(), settings.clone()));
                } else {
                    check.skipped.push(voter);
                }
            }

            while let Some(finished) = tasks.join_next().await {
                let (probe, report) = finished.ok()?;
                self.reports
                    .extend(report.map(|report| (probe.voter, report)));
                check.probes.push(probe);
            }
        }

        if self.status.role() == Some(ReportedRole::Observer) {
            // Nobody probes an observer's own port, which the voters with higher ids dial, or
            // `observerMasterPort`.
            let has_masters = self.status.config.ensemble.observer_master_port.is_some();
            let voters = check.probes.iter().map(|probe| probe.voter);
            check
                .skipped
                .extend(voters.filter(|id| has_masters || *id > running.id));
        }

        check.probes.sort_by_key(|probe| probe.voter);
        let is_same_epoch = self.member.position().epoch == Some(epoch);
        is_same_epoch.then_some(check)
    }

    /// Rereads the files, and logs a fault once.
    async fn next_start(&mut self) -> NextStart {
        let mut next = self.shared.clone().next_start(Duration::ZERO).await;
        if let Ok(settings) = &next.settings
            && let Err(e) = settings.check_own_hosts().await
        {
            let text =
                format!("the host of its server.N line does not resolve to its machine: {e}");
            next.settings = Err(Finding::new(Impact::Unavailable, text));
        }

        let fault = next
            .settings
            .clone()
            .err()
            .filter(|finding| finding.impact != Impact::Unchecked);
        if let Some(Finding { impact, text, .. }) = &fault
            && fault != self.logged
        {
            let summary = summary(*impact);
            tracing::warn!(
                "this member would not start again, or not serve, because {summary}: {text}"
            );
        }

        self.logged = fault;
        next
    }

    /// Whether the voter has offered probes to this member, or to one that has just responded. Not
    /// all members exchange notifications, and an observer does not hear that Java has replaced a
    /// voter.
    fn accepts_probes(&self, voter: ServerId) -> bool {
        let reports = self.reports.values();
        let mut reports = reports.filter_map(|report| report.member.self_check.as_ref());
        let knows_best =
            self.reports.is_empty() || self.status.role() != Some(ReportedRole::Observer);
        let has_offered_here = knows_best && self.member.probe_offers().contains(&voter);
        has_offered_here || reports.any(|report| report.offers.contains(&voter))
    }

    /// Raises `RestartUnsafe` once a risk has lasted for [`GRACE`], and clears the alarm otherwise.
    /// Only the leader can see a risk.
    fn update_alarm(&mut self) {
        let risk = self.survey().and_then(|survey| survey.restarts().risk());
        let since = self.at_risk_since.unwrap_or_else(Instant::now);
        self.at_risk_since = risk.is_some().then_some(since);

        let risk = risk.filter(|_| since.elapsed() >= GRACE);
        let alarms = &self.status.context.alarms;
        alarms.set(AlarmKind::RestartUnsafe, risk);
    }

    /// The serving members as their leader sees them. `None` at any other member.
    fn survey(&self) -> Option<Survey> {
        let position = self.member.position();
        let own_id = self.status.server_id();
        if position.leader != Some(own_id) {
            return None;
        }

        let members = self.member.members().into_iter().filter_map(|view| {
            let mut report = Report {
                state: ServerState::Serving,
                role: Some(view.mode.and_then(Mode::role)?),
                ..Report::default()
            };
            report.member.self_check = match self.reports.get(&view.id) {
                Some(response) => response.member.self_check.clone(),
                None => view
                    .is_self
                    .then(|| self.shared.state.report(&self.status, &self.member)),
            };
            Some(Member {
                is_voter: view.is_voter,
                ..Member::new(Some(view.id), Ok(report))
            })
        });

        Some(Survey::default().with_members(position.membership, members.collect()))
    }
}
