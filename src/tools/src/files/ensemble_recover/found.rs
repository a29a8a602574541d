//! The first member of a recovery: decides the history, the identity and the list of members.
//!
//! The whole log is kept, because its uncommitted end may have been acknowledged. Only the member's
//! record (`zab::recovery`), its epochs and its list change, and the next start does the rest.
//! Damaged files are salvaged first.

use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use base::ids::Zxid;
use base::time::WallTime;
use config::Config;
use proto::additions::identity::{EnsembleId, MemberRecord};
use proto::membership::Membership;
use quorum::recovery::join_command;
use storage::Locks;
use storage::view::View;

use super::verdict::Survey;
use super::{Options, lists};
use crate::common::error::{Error, Result, bail};
use crate::files::backup::logged_at;
use crate::files::common::data::{self, no_data};
use crate::files::common::install::{self, unseen_epoch};
use crate::files::common::members::{file_in_force, quoted, replace_history};

/// A checked plan to continue the ensemble from this member's data.
pub(super) struct Founding<'a> {
    config: &'a Config,
    survey: Survey,
    view: View,
    members: Membership,
    /// When the last transaction was made.
    last_time: Option<WallTime>,
}

/// Checks that the ensemble may continue from this member's data, and decides the list of members.
/// Changes nothing. Refuses if this member has no data or could not lead, and without `--force`
/// also if the survey has an objection.
pub(super) fn propose<'a>(
    config: &'a Config,
    survey: Survey,
    options: &Options,
    view: Option<View>,
) -> Result<Founding<'a>> {
    let own = &survey.own;
    let Some(view) = view.filter(|_| own.history.last > Zxid::ZERO) else {
        return Err(Error::failed(format!(
            "{}. To take the data of another member, add --join HOST",
            no_data(&options.quarantine.redirect(config).data_dir)
        )));
    };
    if own.history.is_damaged {
        data::check_and_warn(config, &view)?;
    }

    let mut known = config.membership.clone();
    known
        .servers
        .extend(config.own_line().map(|line| (line.id, line.clone())));
    let members = match options.voters.as_slice() {
        [] => config.membership.clone(),
        voters if voters.contains(&own.id) => lists::select(&known, voters, &options.observers)
            .map_err(|why| format!("{why} in {}", file_in_force(config).display()))?,
        _ => bail!("--voters must name this server, {}", own.id),
    };

    if let Some(objection) = survey.objection(&members).filter(|_| !options.force) {
        bail!("{survey}refused: {objection}");
    }
    if !lists::can_lead(&members, own.id) {
        bail!(
            "{survey}refused: this server has no vote, and so cannot lead. Name the new voters with --voters. To keep \
             all members, and give this one a vote, add `{}`",
            lists::options_to_promote(&known, own.id)
        );
    }

    Ok(Founding {
        config,
        last_time: logged_at(&view.log, own.history.last)?,
        survey,
        view,
        members,
    })
}

impl Founding<'_> {
    /// Gives this member a new identity, an epoch that no client has seen, and the new list of
    /// members. Returns what the operator does next.
    pub(super) fn execute(mut self, locks: &Arc<Locks>) -> Result<String> {
        let survey = &self.survey;
        // Clients may have seen zxids that are lost, and refuse a server that is behind those.
        let epoch = unseen_epoch(Zxid::new(survey.highest_epoch(), 0), WallTime::now());
        // Each `RandomState` has different keys.
        let fresh = EnsembleId(RandomState::new().hash_one(()));
        let old = &survey.own.history.record;
        let record = MemberRecord {
            // Tells `--join` which members are on another branch. To the servers, a timeline that
            // ends before the current epoch does not count.
            timeline: old.timeline.clone(),
            ..zab::recovery::recovered(old, fresh, survey.old_identity())
        };

        // A recovery counts as a reconfiguration, so that this list overrules those of all earlier
        // histories.
        if self.config.reconfig_enabled {
            self.members.version = Zxid::new(epoch, 1);
        } else if !self.members.has_same_members(&self.config.membership) {
            self.members.version = Zxid::ZERO;
        }

        replace_history(self.config, Some(&self.members), || {
            let mut store = install::salvaged(self.config, &self.view, locks)?;
            let epochs = &mut store.epochs;
            epochs.set_accepted(epoch)?;
            // As after a restore, all sessions end: a lock may have changed hands in a transaction
            // that is lost.
            epochs.set_restored(true)?;
            epochs.set_record(record)?;
            // After the record, because with this epoch the server would win an election in the old
            // ensemble.
            Ok(epochs.set_current(epoch)?)
        })?;

        let mut next = "recovered: now start this server".to_owned();
        if self.members.servers.len() > 1 {
            let join = join_command(self.members.servers.get(&survey.own.id));
            next += &format!(". Then run {join} on each other member, before it starts");
        }
        Ok(next + ". See `ferrokeeper help lost-quorum`")
    }
}

impl fmt::Display for Founding<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.survey)?;

        let last = self.survey.own.history.last;
        write!(f, "The ensemble will continue from zxid {last}")?;
        if let Some(time) = self.last_time {
            write!(f, ", written at {time}")?;
        }
        writeln!(
            f,
            ". All sessions end.\n\
             Included: every write up to that zxid, even if its client got no response.\n\
             Lost: every write after that zxid, even if acknowledged, that only other members have."
        )?;
        if self.view.epochs.is_fuzzy() {
            writeln!(
                f,
                "Warning: this server has not served since receiving a snapshot, and may lack the transactions that \
                 make the snapshot consistent. Prefer another survivor, or a backup."
            )?;
        }

        writeln!(
            f,
            "The members, from {}:\n{}Keep all other servers off: they could form an ensemble of their own.",
            file_in_force(self.config).display(),
            quoted(&self.members)
        )
    }
}
