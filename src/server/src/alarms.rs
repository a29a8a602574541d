//! Polls the conditions behind the alarms that concern the whole server: the quorum, the disk, the
//! memory and the certificates. Other alarms are raised where they are detected.

use std::sync::Arc;
use std::time::{Duration, Instant};

use admin::Status;
use base::time::WallTime;
use config::Config;
use context::{Context, PipelineRole};
use datatree::tree::missing_acls::MissingAcls;
use pipeline::Pipeline;
use quorum::{DataDirHealth, QuorumPeer};
use storage::LogHandle;
use telemetry::alarms::{AlarmKind, Alarms};

use crate::data_dir::SLOW_ROUND;
use crate::tls::Certificates;

/// How long a condition must last to raise its alarm. An ordinary failover, or a follower's
/// catching up, is over sooner.
const GRACE: Duration = Duration::from_secs(3);
/// The disk is slow after this many slow fsyncs, or after one write that takes as long as these
/// together.
const SLOW_SYNCS_MIN: u32 = 3;
/// The disk is no longer slow after this long without a slow fsync.
pub(crate) const SLOW_DISK_MEMORY: Duration = Duration::from_mins(1);
/// A certificate is about to expire in the last 1/`EXPIRY_PART` of its life. Tools that renew
/// certificates act earlier.
const EXPIRY_PART: i64 = 5;
const EXPIRY_SECONDS_MAX: i64 = 30 * 86_400;

/// Raises and clears the alarms whose conditions must be polled.
pub(crate) struct AlarmMonitor {
    log: LogHandle,
    certificates: Arc<Certificates>,
    fsync_threshold: Duration,
    slow_syncs: SlowSyncs,
    outage: Debounce,
    no_spare_voter: Debounce,
    /// The tree whose ACLs were checked last, by the number of trees that it has replaced.
    checked_tree: Option<u64>,
}

impl AlarmMonitor {
    pub(crate) fn new(
        config: &Config,
        log: LogHandle,
        certificates: Arc<Certificates>,
    ) -> AlarmMonitor {
        AlarmMonitor {
            log,
            certificates,
            fsync_threshold: config.fsync_warning_threshold,
            slow_syncs: SlowSyncs::default(),
            outage: Debounce::default(),
            no_spare_voter: Debounce::default(),
            checked_tree: None,
        }
    }

    /// Raises or clears each polled alarm. Call about once a second.
    pub(crate) fn poll(&mut self, status: &Status, data_dir: DataDirHealth, now: Instant) {
        let alarms = &status.context.alarms;
        if let Some(member) = &status.member {
            self.poll_ensemble(alarms, member, now);
            member.poll_connections();
        }

        let disk_space = &status.context.disk_space;
        let refusal = disk_space.refusal().or_else(|| status.memory.refusal());
        alarms.set(AlarmKind::WritesRefused, refusal);
        alarms.set(AlarmKind::DiskLow, disk_space.warning());

        let causes = [
            self.check_slow_disk(&status.pipeline, now),
            slow_data_dir(data_dir),
        ];
        let slow_disk = causes
            .into_iter()
            .flatten()
            .reduce(|log, other| format!("{log}; {other}"));
        alarms.set(AlarmKind::SlowDisk, slow_disk);

        alarms.set(AlarmKind::CertificateExpiring, self.expiring_certificate());
        alarms.sweep(now);
        self.warn_of_missing_acls(&status.context);
    }

    /// Logs the znodes that have lost their ACL, once for each tree from the disk or from a leader.
    /// Waits until a member serves, because the transactions after the snapshot may supply the ACL.
    pub(crate) fn warn_of_missing_acls(&mut self, context: &Context) {
        if self.checked_tree == Some(context.installs()) {
            return;
        }

        let tree = context.tree.read();
        if context.role() != PipelineRole::Looking {
            self.checked_tree = Some(context.installs());
            if let Some(missing) = MissingAcls::find(&tree) {
                tracing::warn!("{missing}");
            }
        }
    }

    fn poll_ensemble(&mut self, alarms: &Alarms, member: &QuorumPeer, now: Instant) {
        let outage = self.outage.filter(member.outage(), now);
        for kind in [AlarmKind::NoQuorum, AlarmKind::Synchronising] {
            let of_kind = outage.as_ref().filter(|outage| outage.alarm == Some(kind));
            alarms.set(kind, of_kind.map(|outage| outage.text.clone()));
        }

        let lack = member.lack_of_spare_voter();
        let lack = self.no_spare_voter.filter(lack, now);
        alarms.set(AlarmKind::NoSpareVoter, lack);
        alarms.set(AlarmKind::NotAMember, member.lack_of_membership());
    }

    /// Returns the alarm's text if the log's disk is slow: the current write has stalled, or
    /// several recent fsyncs have exceeded the threshold.
    fn check_slow_disk(&mut self, pipeline: &Pipeline, now: Instant) -> Option<String> {
        let count = self.slow_syncs.count_recent(self.log.slow_syncs(), now);
        let busy = pipeline.log_busy_for();
        let threshold = self.fsync_threshold;
        let what = if busy >= threshold.max(Duration::from_secs(1)) * SLOW_SYNCS_MIN {
            format!(
                "a write to the log has been waiting for {} s",
                busy.as_secs()
            )
        } else if count >= u64::from(SLOW_SYNCS_MIN) {
            format!(
                "{count} recent fsyncs took more than {} ms",
                threshold.as_millis()
            )
        } else {
            return None;
        };

        Some(format!(
            "{what}: check the disk of dataLogDir, or give the log a faster disk or a dedicated one"
        ))
    }

    /// Returns the alarm's text if certificates have expired or are about to. The text names the
    /// one that ends first.
    fn expiring_certificate(&self) -> Option<String> {
        let now_s = WallTime::now().as_secs();
        let all = self.certificates.validities();
        let due =
            all.filter(|(_, validity)| is_expiring(*validity.start(), *validity.end(), now_s));
        let (what, validity) = due.min_by_key(|(_, validity)| *validity.end())?;

        Some(format!(
            "a certificate in the key store for {what} {}, at {}: renew the certificate, and send SIGHUP to the \
             server",
            expiry(validity.end() - now_s),
            WallTime::from_millis(validity.end() * 1000)
        ))
    }
}

fn slow_data_dir(health: DataDirHealth) -> Option<String> {
    (health != DataDirHealth::Works).then(|| {
        format!(
            "writing a small file has taken more than {} s: check the disk of dataDir",
            SLOW_ROUND.as_secs()
        )
    })
}

fn expiry(left_s: i64) -> String {
    match left_s / 3600 {
        _ if left_s < 0 => "expired".to_owned(),
        ..2 => format!("expires in {} minutes", left_s / 60),
        hours @ ..48 => format!("expires in {hours} hours"),
        hours => format!("expires in {} days", hours / 24),
    }
}

fn is_expiring(not_before_s: i64, not_after_s: i64, now_s: i64) -> bool {
    not_after_s - now_s < ((not_after_s - not_before_s) / EXPIRY_PART).clamp(1, EXPIRY_SECONDS_MAX)
}

/// Hides a condition until the condition has lasted for [`GRACE`].
#[derive(Default)]
struct Debounce(Option<Instant>);

impl Debounce {
    fn filter<T>(&mut self, condition: Option<T>, now: Instant) -> Option<T> {
        self.0 = condition.as_ref().map(|_| self.0.unwrap_or(now));
        let has_lasted = self.0.is_some_and(|since| now - since >= GRACE);
        if has_lasted { condition } else { None }
    }
}

/// Counts the slow fsyncs since the disk was last fast for [`SLOW_DISK_MEMORY`].
#[derive(Default)]
struct SlowSyncs {
    total: u64,
    forgotten: u64,
    last_at: Option<Instant>,
}

impl SlowSyncs {
    fn count_recent(&mut self, total: u64, now: Instant) -> u64 {
        if total != self.total {
            self.total = total;
            self.last_at = Some(now);
        } else if self.last_at.is_some_and(|at| now - at >= SLOW_DISK_MEMORY) {
            self.forgotten = total;
        }
        total.saturating_sub(self.forgotten)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_outage_raises_no_alarm() {
        let mut debounce = Debounce::default();
        let began = Instant::now();
        let polls = [true, true, true, false, true, true, true, true, false];
        let shown = polls.into_iter().zip(0..).filter_map(|(holds, second)| {
            debounce.filter(holds.then_some(second), began + Duration::from_secs(second))
        });
        assert_eq!(shown.collect::<Vec<_>>(), [7]);
    }

    #[test]
    fn slow_syncs_are_forgotten_after_a_quiet_minute() {
        let mut slow = SlowSyncs::default();
        let began = Instant::now();
        let polls = [(0, 1), (50, 3), (100, 3), (110, 3), (111, 4)];
        let recent =
            polls.map(|(s, total)| slow.count_recent(total, began + Duration::from_secs(s)));
        assert_eq!(recent, [1, 3, 3, 0, 1]);
    }

    #[test]
    fn expiry_is_told_in_a_fitting_unit() {
        assert_eq!(expiry(-1), "expired");
        assert_eq!(expiry(5400), "expires in 90 minutes");
        assert_eq!(expiry(47 * 3600), "expires in 47 hours");
        assert_eq!(expiry(60 * 3600), "expires in 2 days");
    }

    #[test]
    fn expiry_warning_scales_with_the_life_of_the_certificate() {
        let warns =
            |life_h: i64, left_h: i64| is_expiring(0, life_h * 3600, (life_h - left_h) * 3600);
        assert!(!warns(24, 8) && warns(24, 4) && warns(24, -1));
        assert!(!warns(3650 * 24, 31 * 24) && warns(3650 * 24, 29 * 24));
    }
}
