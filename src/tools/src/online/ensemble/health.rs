//! `ferrokeeper ensemble` without a subcommand: prints the verdict and a row for each member, at
//! once or when the ensemble is healthy.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::{Duration, Instant};

use admin::diagnoses::ensemble::restarts::Outlook;
use admin::diagnoses::ensemble::verdict::{Health, Verdict, latency};
use admin::report::ProcessReport;
use admin::status::self_check::PAUSE_FOR_COMMANDS;
use base::ids::ServerId;
use serde::Serialize;
use serde_json::{Value, json};

use super::rebalance::Spread;
use super::report::{Report, ReportedRole, ServerState};
use super::survey::{Member, Survey};
use crate::common::error::{Error, FAILED, Result};
use crate::common::progress::Progress;
use crate::common::remote::{Address, Remote};
use crate::common::text::{self, Table, cell};

const UNAVAILABLE: u8 = 3;
/// A member that has lost its quorum says so after this long.
const LOSS_DETECTION: Duration = Duration::from_secs(3);
/// How long to wait for the self-checks. Enough for a self-check that is under way and for the next
/// one, if the probes of both time out.
const CHECKS_TIMEOUT: Duration = Duration::from_secs(25);

/// Surveys the ensemble, prints the result, and ends with the exit code of the verdict. With `wait`
/// or `stopping` the command is a gate before a restart: the ensemble must have been healthy in two
/// surveys in a row, the self-checks must be newer than the command, and nothing may speak against
/// the restart. `wait` repeats the survey for that long.
pub(super) fn run(
    remote: &mut Remote,
    wait: Option<Duration>,
    stopping: Option<ServerId>,
) -> Result<()> {
    let began = Instant::now();
    let progress = wait.map(|_| Progress::new("waiting until the ensemble is healthy", 0));

    remote.accepts_relayed_reports = true;
    let mut earlier = Survey::take(remote);
    if wait.is_none() && began.elapsed() >= super::report::TIMEOUT {
        let silent = earlier
            .members
            .iter()
            .filter(|member| member.report.is_err() || member.relayed_by.is_some());
        remote.silent = silent.filter_map(|member| member.address.clone()).collect();
    }

    // A restart follows a gate, and a file may have been changed just before.
    let is_gate = wait.is_some() || stopping.is_some();
    let slack = if is_gate {
        Duration::ZERO
    } else {
        PAUSE_FOR_COMMANDS
    };

    let (survey, awaited, has_passed) = loop {
        if let Some(progress) = &progress {
            progress.set_label(format!("waiting: {}", obstacle(&earlier, stopping)));
        }

        let survey = earlier.again(remote);
        let awaited = survey.awaited_checks(began, slack);
        let has_passed = survey
            .relevant_to(stopping)
            .has_settled_since(&earlier.relevant_to(stopping))
            && awaited.is_empty()
            && objection(&survey, stopping).is_none();

        let is_too_early = survey.lacks_visible_quorum() && began.elapsed() < LOSS_DETECTION
            || !awaited.is_empty() && began.elapsed() < CHECKS_TIMEOUT;
        let is_out_of_time = || wait.is_none_or(|limit| began.elapsed() >= limit);
        if has_passed || (!is_too_early && is_out_of_time()) {
            break (survey, awaited, has_passed);
        }
        earlier = survey;
    };
    drop(progress);

    let mut verdict = survey.verdict();
    if !awaited.is_empty() {
        let ids = ServerId::list(awaited.into_iter());
        verdict.health = verdict.health.max(Health::Degraded);
        verdict.summary += &format!(" The self-check of server {ids} is incomplete.");
    }

    let output = if remote.output.is_json() {
        format!("{}\n", as_json(&survey, &verdict))
    } else {
        as_text(&survey, &verdict)
    };
    match io::stdout().write_all(output.as_bytes()) {
        // The exit code must tell the verdict, whatever the reader does.
        Err(e) if e.kind() == io::ErrorKind::BrokenPipe => {}
        written => written?,
    }

    let exit_code = match verdict.health {
        _ if is_gate && has_passed => return Ok(()),
        Health::Healthy if !is_gate => return Ok(()),
        Health::Healthy | Health::Slow | Health::Degraded => FAILED,
        Health::Unavailable => UNAVAILABLE,
    };
    let text = match wait {
        Some(limit) => format!("gave up after {limit:?}: {}", obstacle(&survey, stopping)),
        None if is_gate => obstacle(&survey, stopping),
        None => String::new(),
    };
    Err(Error::exit(exit_code, text::escaped(&text)))
}

/// What speaks against a restart of this member, or else of any voter.
fn objection(survey: &Survey, stopping: Option<ServerId>) -> Option<String> {
    let restarts = survey.restarts();
    let Some(id) = stopping else {
        return restarts.risk().or_else(|| survey.session_key_risk());
    };

    if let Some(doubt) = restarts.doubts.get(&id) {
        return Some(format!(
            "it is unknown whether server {id} may stop: {doubt}. To go on deliberately, verify that yourself, and \
             leave out --may-stop (`ferrokeeper help health the-outlook-is-unknown-after-a-change`)"
        ));
    }

    let why = match restarts.of(id) {
        Outlook::ExpiresSessions => "incompatible session keys would expire sessions",
        Outlook::MayStop | Outlook::Unchecked => return None,
        Outlook::Essential => "the quorum needs it",
        Outlook::LosesQuorum => "the others might not form a quorum",
        Outlook::StaysOut => "it might not come back",
        Outlook::Unknown if survey.member(id).is_none() => "it is not a member",
        Outlook::Unknown => "the self-checks are incomplete",
    };
    Some(format!("server {id} may not stop: {why}"))
}

/// What `--wait` is waiting for.
fn obstacle(survey: &Survey, stopping: Option<ServerId>) -> String {
    let survey = &survey.relevant_to(stopping);
    let states = survey.members.iter().filter_map(|member| {
        let state = state_with_progress(survey, member);
        (state != ServerState::Serving.name()).then(|| format!("{}: {state}", member.name()))
    });
    let states = Vec::from_iter(states);

    let verdict = survey.verdict();
    if !states.is_empty() {
        let states = states.join(", ");
        match stopping {
            Some(id) => format!("server {id} may not stop ({states})"),
            None => states,
        }
    } else if let Some(objection) = objection(survey, stopping) {
        objection
    } else if verdict.health <= Health::Slow {
        "the ensemble is healthy, but must stay so until the members have checked themselves"
            .to_owned()
    } else {
        verdict.summary
    }
}

pub(crate) fn as_text(survey: &Survey, verdict: &Verdict) -> String {
    let mut table = Table::new(&[
        "ID", "~ADDRESS", "ROLE", "STATE", ">LAG", ">CLIENTS", ">REQ/S", ">WRITE", ">FSYNC",
        ">MEMORY", ">DISK",
    ]);

    let unknown = Report::default();
    let mut versions: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for member in &survey.members {
        let report = member.report.as_ref().unwrap_or(&unknown);
        let process = &report.process;
        table.row(vec![
            cell(member.id),
            cell(member.address.as_ref()),
            cell(role(member, report)),
            state_with_progress(survey, member),
            cell(member.lag),
            cell(report.clients),
            cell(member.requests_per_s.map(|rate| format!("{rate:.0}"))),
            cell(process.write_us.first().copied().map(latency)),
            cell(process.fsync_us.first().copied().map(latency)),
            cell(memory_percent(process).map(|percent| format!("{percent} %"))),
            cell(process.disk_free_bytes.map(text::bytes)),
        ]);

        if let Some(version) = version(report) {
            versions.entry(version).or_default().push(member.name());
        }
    }

    let table = table.fit(text::WIDTH);
    let health = verdict.health.name().to_uppercase();
    let mut output = format!("{health}  {}\n{table}", text::escaped(&verdict.summary));

    for (version, names) in versions {
        output += &text::escaped(&format!("VERSION  {version}: {}", names.join(", ")));
        output.push('\n');
    }
    if let Some(names) = stoppable(survey) {
        output += &format!("MAY STOP  {names}\n");
    }

    for note in notes(survey) {
        let about = note.about.join(", ");
        output += &text::escaped(&format!("{}  {about}: {}", note.severity, note.text));
        output.push('\n');
    }
    output
}

/// Lists the members that may stop, one at a time. `None` without a complete prediction.
fn stoppable(survey: &Survey) -> Option<String> {
    let restarts = survey.restarts();
    let mut names = Vec::new();
    for member in &survey.members {
        match restarts.of(member.id?) {
            Outlook::MayStop => names.push(member.name()),
            Outlook::Unchecked => names.push(format!("{} (unchecked)", member.name())),
            Outlook::Unknown if member.is_voter && !restarts.doubts.contains_key(&member.id?) => {
                return None;
            }
            _ => {}
        }
    }

    Some(if names.is_empty() {
        "none".to_owned()
    } else {
        names.join(", ")
    })
}

fn as_json(survey: &Survey, verdict: &Verdict) -> Value {
    let restarts = survey.restarts();
    let unknown = Report::default();

    let members = survey.members.iter().map(|member| {
        let report = member.report.as_ref().unwrap_or(&unknown);
        let process = &report.process;
        json!({
            "id": member.id,
            "address": member.address.as_ref().map(Address::to_string),
            "address_guessed": member.is_guessed,
            "relayed_by": member.relayed_by,
            "voter": member.is_voter,
            "role": role(member, report),
            "state": state(member),
            "restart": member.id.map(|id| restarts.of(id)),
            "error": member.report.as_ref().err().map(ToString::to_string),
            "sync_percent": sync_percent(survey, member),
            "zxid": report.zxid.map(|zxid| zxid.to_string()),
            "lag": member.lag,
            "clients": report.clients,
            "requests_per_second": member.requests_per_s.map(|rate| rate.round() as u64),
            "write_latency_us": process.write_us.first(),
            "fsync_latency_us": process.fsync_us.first(),
            "memory_percent": memory_percent(process),
            "memory_used_bytes": process.memory_used_bytes,
            "memory_limit_bytes": process.memory_limit_bytes,
            "disk_free_bytes": process.disk_free_bytes,
            "disk_total_bytes": process.disk_total_bytes,
            "version": version(report),
            "alarms": process.alarms,
        })
    });

    let membership = survey.membership.as_ref();
    let (serving, voters) = membership.map(|_| survey.count_voters()).unzip();
    json!({
        "health": verdict.health,
        "summary": verdict.summary,
        "leader": survey.leader().and_then(|leader| leader.id),
        "voters": voters,
        "voters_serving": serving,
        "config_version": membership.map(|members| members.version.to_string()),
        "members": Vec::from_iter(members),
        "notes": notes(survey),
    })
}

fn role(member: &Member, report: &Report) -> Option<ReportedRole> {
    let configured = (!member.is_voter).then_some(ReportedRole::Observer);
    report.role.or(configured)
}

fn state(member: &Member) -> &'static str {
    match member.state() {
        None => "unreachable",
        Some(_) if member.is_stale => ServerState::NoContact.name(),
        Some(ServerState::Serving) if member.is_lagging => "lagging",
        Some(state) => state.name(),
    }
}

fn state_with_progress(survey: &Survey, member: &Member) -> String {
    match sync_percent(survey, member) {
        Some(percent) => format!("{} {percent} %", state(member)),
        None => state(member).to_owned(),
    }
}

/// The share of the leader's znodes that a snapshot has brought. Below 100, because the snapshot is
/// installed last.
fn sync_percent(survey: &Survey, member: &Member) -> Option<u64> {
    let report = member
        .reported()
        .filter(|report| report.state == ServerState::Syncing)?;
    // The leader itself is syncing until a quorum has its data.
    let nodes = survey.member(report.leader?)?.reported()?.nodes;
    percent(report.snapshot_nodes?, nodes?).map(|percent| percent.min(99))
}

fn memory_percent(process: &ProcessReport) -> Option<u64> {
    percent(process.memory_used_bytes?, process.memory_limit_bytes?)
}

fn percent(part: u64, whole: u64) -> Option<u64> {
    part.saturating_mul(100).checked_div(whole)
}

fn version(report: &Report) -> Option<String> {
    let product = if report.is_java { "Java " } else { "" };
    (!report.version.is_empty()).then(|| format!("{product}{}", report.version))
}

/// A line below the table.
#[derive(Serialize)]
struct Note {
    severity: String,
    about: Vec<String>,
    text: String,
}

/// Collects the alarms, warnings and notes below the table, the critical ones first. Members with
/// the same note share one.
fn notes(survey: &Survey) -> Vec<Note> {
    let mut notes: Vec<Note> = Vec::new();
    let mut add = |severity: &str, about: String, text: String| match notes
        .iter_mut()
        .find(|note| note.text == text)
    {
        Some(note) => note.about.push(about),
        None => notes.push(Note {
            severity: severity.to_owned(),
            about: vec![about],
            text,
        }),
    };

    let reconfig_of = |member: &Member| member.reported()?.member.reconfig_enabled;
    let is_reconfig_used = survey
        .members
        .iter()
        .any(|member| reconfig_of(member) == Some(true));
    let is_nobody_known = survey.membership.is_none() && survey.reports().next().is_none();

    for member in &survey.members {
        match &member.report {
            Err(why) => add("warning", member.name(), why.to_string()),
            Ok(Report { process, .. }) => {
                for alarm in &process.alarms {
                    // A relayed alarm has no text.
                    let what = if alarm.text.is_empty() {
                        &alarm.name
                    } else {
                        &alarm.text
                    };
                    let text = format!("{what} (`ferrokeeper help alarms {}`)", alarm.name);
                    add(&alarm.severity, member.name(), text);
                }
                // An outage becomes an alarm only after some seconds.
                if process.alarms.is_empty()
                    && let Some(outage) = &process.outage
                {
                    add("note", member.name(), outage.clone());
                }
            }
        }

        if let Some(fsync) = member.slow_fsync_us().map(latency) {
            add(
                "warning",
                member.name(),
                format!("the disk is slow: an fsync takes {fsync}"),
            );
        }

        if is_nobody_known {
            let text = "other members may serve: add their addresses to --server, or give a member's zoo.cfg";
            add("note", member.name(), text.to_owned());
        }
        if is_reconfig_used && reconfig_of(member) == Some(false) {
            let text = "reconfigEnabled is off, unlike on other members, so `add` and `remove` are refused";
            add("note", member.name(), text.to_owned());
        }

        let is_tls_only = member
            .reported()
            .and_then(|report| report.process.is_tls_only);
        if is_tls_only == Some(false) {
            let text = "a plaintext port is open beside TLS (`ferrokeeper help security close-the-plaintext-port`)";
            add("warning", member.name(), text.to_owned());
        }
        if let Some(report) = member.reported() {
            if report.process.has_unified_member_ports {
                let text = "portUnification keeps the quorum and election ports open to plaintext \
                            (`ferrokeeper help security close-the-plaintext-port`)";
                add("warning", member.name(), text.to_owned());
            }
            let pending = &report.process.pending_settings;
            for (step, keys) in [("reload", &pending.reload), ("restart", &pending.restart)] {
                if !keys.is_empty() {
                    let keys = Vec::from_iter(keys.iter().map(String::as_str)).join(", ");
                    let text = format!("waits for a {step} to apply {keys}");
                    add("warning", member.name(), text);
                }
            }
        }

        if let Some(text) = survey.session_key_warning(member) {
            add("warning", member.name(), text);
        }
        if let Some(via) = member.relayed_by {
            let text = format!(
                "out of reach from here, and asked through server {via}. The client port is unchecked"
            );
            add("note", member.name(), text);
        }
        if member.is_guessed {
            let text = "the client port is a guess, because the server.N line has none and the member has not told";
            add("note", member.name(), text.to_owned());
        }
    }

    let restarts = survey.restarts();
    for (id, fault) in &restarts.faults {
        let text = format!("{fault} (`ferrokeeper help alarms restart_unsafe`)");
        add("warning", format!("server {id}"), text);
    }
    for (id, doubt) in &restarts.doubts {
        let text = format!(
            "the outcome of a restart is unknown: {doubt} (`ferrokeeper help health the-outlook-is-unknown-after-a-change`)"
        );
        add("warning", format!("server {id}"), text);
    }

    for (outlook, text) in [
        (
            Outlook::Essential,
            "may not stop, because the other voters are no quorum",
        ),
        (
            Outlook::Unchecked,
            "a restart cannot be checked in advance, which is normal beside Java and for some observers (`ferrokeeper help health check-whether-a-member-may-stop`)",
        ),
    ] {
        for id in restarts.with(outlook) {
            add("note", format!("server {id}"), text.to_owned());
        }
    }

    for gap in survey.protection_gaps() {
        for id in &gap.weaker {
            add("warning", format!("server {id}"), gap.warning());
        }
    }
    for (name, values) in survey.differing_settings() {
        let values = values
            .into_iter()
            .map(|(value, ids)| format!("{value} on server {}", ServerId::list(ids.into_iter())));
        let text = format!("{name} differs: {}", Vec::from_iter(values).join("; "));
        add("warning", "settings".to_owned(), text);
    }
    if let Some(imbalance) = Spread::of(survey).imbalance() {
        let text = format!("{imbalance} (`ferrokeeper help move-clients rebalance-clients`)");
        add("note", "clients".to_owned(), text);
    }
    for (address, why) in &survey.strays {
        add("warning", address.to_string(), why.clone());
    }

    notes.sort_by_key(|note| (note.severity != "critical", note.severity != "warning"));
    notes
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn member_without_reconfiguration_is_named_only_if_others_differ() {
        let named = |flags: [bool; 2]| {
            let member = |(is_enabled, id)| {
                let mut report = Report::default();
                report.member.reconfig_enabled = Some(is_enabled);
                Member::new(Some(ServerId(id)), Ok(report))
            };
            let membership = "server.1=a:1:2\nserver.2=b:1:2".parse().unwrap();
            let members = flags.into_iter().zip(1..).map(member).collect();
            let notes = notes(&Survey::default().with_members(membership, members));
            Vec::from_iter(notes.into_iter().flat_map(|note| note.about))
        };
        assert_eq!(named([true, false]), ["server 2"]);
        assert!(named([false, false]).is_empty() && named([true, true]).is_empty());
    }

    #[test]
    fn table_shows_progress_java_members_and_shared_alarms() {
        let alarms =
            r#""alarms":[{"name":"disk_low","severity":"warning","since":"","text":"low\u001b"}]"#;
        let reports = [
            format!(
                r#"{{"state":"serving","role":"follower","zxid":"0x3","clients":212,"memory_used_bytes":31,
                    "memory_limit_bytes":100,"disk_free_bytes":2048,"write_us":[1440],"fsync_us":[25000],
                    "version":"0.1.0",{alarms}}}"#
            ),
            format!(
                r#"{{"state":"syncing","role":"follower","leader":3,"snapshot_nodes":410,{alarms}}}"#
            ),
            r#"{"state":"serving","role":"leader","zxid":"0x5","nodes":1000,
                "version":"3.10.0","is_java":true}"#
                .to_owned(),
        ];
        let member = |(report, id): (&String, i64)| {
            Member::new(
                Some(ServerId(id)),
                Ok(serde_json::from_str(report).unwrap()),
            )
        };
        let membership = "server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2"
            .parse()
            .unwrap();
        let survey = Survey::default()
            .with_members(membership, reports.iter().zip(1..).map(member).collect());
        let expected = "\
DEGRADED  2 of 3 voters serve. One more failure stops the ensemble.
ID  ADDRESS  ROLE      STATE         LAG  CLIENTS  REQ/S   WRITE  FSYNC  MEMORY     DISK
1   -        follower  serving         2      212      -  1.4 ms  25 ms    31 %  2.0 KiB
2   -        follower  syncing 41 %    -        -      -       -      -       -        -
3   -        leader    serving         -        -      -       -      -       -        -
VERSION  0.1.0: server 1
VERSION  Java 3.10.0: server 3
warning  server 1, server 2: low\\u{1b} (`ferrokeeper help alarms disk_low`)
";
        assert_eq!(as_text(&survey, &survey.verdict()), expected);
    }
}
