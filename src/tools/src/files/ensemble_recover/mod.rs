//! `ferrokeeper ensemble recover`: starts a new ensemble from the data of one stopped member, after the quorum is lost.
//!
//! The whole log is kept, because its uncommitted end may have been acknowledged. The command only changes the member's
//! record (`zab::recovery`), the epochs and, for `--voters`, the list of members. The next start does the rest. On a
//! second survivor the same command keeps a copy of the files, and joins the recovered ensemble. Every step can be
//! repeated after a crash. Damaged files are salvaged first. `ferrokeeper recover` does only that.

mod members;
mod verdict;

use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::io::{self, ErrorKind, Write};
use std::path::PathBuf;

use admin::report::Report;
use base::ids::{Epoch, ServerId, Zxid};
use base::time::WallTime;
use clap::Args;
use config::Config;
use proto::additions::identity::{EnsembleId, Identity};
use proto::membership::Membership;
use quorum::recovery::HistoryReport;
use server::storage_config;
use storage::quarantine::{self, Reason};
use storage::view::View;
use storage::{Locks, StorageError};
use verdict::{Response, Survey};
use zab::quorum::Quorum;

use crate::common::arguments::Environment;
use crate::common::error::{Error, Result, bail};
use crate::files::backup::logged_at;
use crate::files::common::confirmation::confirm;
use crate::files::common::data::{self, QuarantineArgs, no_data};
use crate::files::common::install::{self, unseen_epoch};
use crate::files::common::owner::{as_root, become_reader, become_writer};

#[derive(Debug, PartialEq, Args)]
pub(crate) struct EnsembleRecoverArgs {
    /// The member's configuration file
    file: PathBuf,
    #[command(flatten)]
    options: Options,
    /// Only show what would happen. The member may be running
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

#[derive(Debug, Default, PartialEq, Args)]
pub struct Options {
    /// Shrink the ensemble to these members, and make them voters: 3,4
    #[arg(long, value_name = "IDS", value_delimiter = ',', value_parser = |id: &str| id.parse().map(ServerId))]
    pub voters: Vec<ServerId>,
    /// Recover even if a quorum seems to live or another member is ahead. This can lose data, or split the ensemble
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub quarantine: QuarantineArgs,
}

pub(crate) fn run(arguments: &EnsembleRecoverArgs, environment: &Environment) -> Result<()> {
    let config = environment.load(&arguments.file)?;
    let mut out = io::stdout();
    if arguments.dry_run {
        let config = become_reader(config)?;
        return Ok(write!(out, "{}", preview(&config, &arguments.options)?)?);
    }

    let config = become_writer(config)?;
    let plan = match plan(&config, &arguments.options) {
        Err(Error::Storage(StorageError::InUse { holder, .. })) => {
            bail!("this server is running ({holder}): stop it first, or add --dry-run")
        }
        plan => plan?,
    };

    write!(out, "{}", plan.proposal).map_err(Error::failed)?;
    if !arguments.yes {
        confirm()?;
    }

    plan.execute()?;
    let next = "now start this server, and go on with `ferrokeeper help recovery lost-quorum`";
    writeln!(out, "recovered: {next}")?;
    Ok(())
}

/// A recovery that has been checked. The data stays locked.
pub struct Plan<'a> {
    config: &'a Config,
    proposal: Proposal,
    view: View,
    locks: Locks,
}

/// `Display` tells the operator what the recovery does.
struct Proposal {
    survey: Survey,
    /// The recovered ensemble to join. `None`: this server's data starts one.
    joins: Option<(ServerId, Identity)>,
    kept: Option<Membership>,
    /// When the last transaction was made.
    last_time: Option<WallTime>,
    is_fuzzy: bool,
}

/// Asks the other members, and refuses a recovery that is unnecessary or would discard newer data. Changes nothing.
pub fn plan<'a>(config: &'a Config, options: &Options) -> Result<Plan<'a>> {
    let source = options.quarantine.redirect(config);
    let id = check_member(&source)?;
    let (view, locks) = data::open_stopped(&source)?;
    Ok(Plan {
        config,
        proposal: propose(config, id, options, &view)?,
        view,
        locks,
    })
}

/// The text of [`plan`], also while the server is running.
fn preview(config: &Config, options: &Options) -> Result<String> {
    let source = options.quarantine.redirect(config);
    let id = check_member(&source)?;
    let view = View::open_or_salvage(&storage_config(&source))?;
    Ok(propose(config, id, options, &view)?.to_string())
}

impl Plan<'_> {
    pub fn execute(self) -> Result<()> {
        drop(self.locks);
        let mut store = install::salvaged(self.config, &self.view)?;

        let survey = &self.proposal.survey;
        let epochs = &mut store.epochs;
        let mut kept = self.proposal.kept;
        if let Some((_, identity)) = self.proposal.joins {
            // The member itself cannot always tell what the leader lacks, and would keep no older history.
            if self.view.salvaged.is_none() && store.log.last_zxid() > Zxid::ZERO {
                let why = "the operator has let this member join a recovered ensemble";
                quarantine::make_copy(&storage_config(self.config), Reason::BeforeJoin, why)?;
            }
            epochs.set_record(zab::recovery::joined(identity))?;
        } else {
            // Clients may have seen zxids that are lost, and refuse a server that is behind those.
            let epoch = unseen_epoch(Zxid::new(survey.highest_epoch(), 0), WallTime::now());
            // Each `RandomState` has different keys.
            let fresh = EnsembleId(RandomState::new().hash_one(()));
            let record = zab::recovery::recovered(&survey.own.record, fresh, survey.old_identity());

            epochs.set_accepted(epoch)?;
            // As after a restore, all sessions end: a lock may have changed hands in a transaction that is lost.
            epochs.set_restored(true)?;
            epochs.set_record(record)?;
            // After the record, because with this epoch the server would win an election in the old ensemble.
            epochs.set_current(epoch)?;
            if self.config.reconfig_enabled
                && let Some(kept) = &mut kept
            {
                kept.version = Zxid::new(epoch, 1);
            }
        }

        kept.map_or(Ok(()), |kept| members::write(self.config, survey.id, &kept))
    }
}

fn check_member(config: &Config) -> Result<ServerId> {
    let Some(id) = config.member_id() else {
        bail!(
            "this is a standalone server, which needs no quorum: start the server. If its files are damaged, run \
             `ferrokeeper recover zoo.cfg`"
        );
    };
    if !storage::is_any_there(&storage_config(config)) {
        return Err(no_data(&config.data_dir));
    }
    Ok(id)
}

fn propose(config: &Config, id: ServerId, options: &Options, view: &View) -> Result<Proposal> {
    if view.salvaged.is_some() || view.rolled_back_from.is_some() {
        data::check_and_warn(config, view)?;
    }

    let View { log, epochs, .. } = view;
    let last = log.last_zxid();
    let mut kept = match options.voters.as_slice() {
        [] => None,
        voters if voters.contains(&id) => Some(members::shrink(config, voters)?),
        _ => bail!("--voters must name this server, {id}"),
    };

    let current_epoch = epochs.current().unwrap_or(Epoch::ZERO).max(last.epoch());
    let own = HistoryReport {
        is_serving: false,
        is_unused: false,
        is_damaged: false,
        accepted_epoch: epochs.accepted().unwrap_or(Epoch::ZERO).max(current_epoch),
        current_epoch,
        last,
        voters: config.membership.voter_ids().collect(),
        record: epochs.record().clone(),
    };

    // The key stores and the JAAS file may be root's.
    let others = as_root(|| server::members::ask_all(config, id).map_err(Error::failed))?;
    let others = Vec::from_iter(others.into_iter().map(|(id, text)| (id, classify(text))));
    let survey = Survey { id, own, others };

    let successor = survey.successor();
    if let Some((other, _, report)) = successor {
        let is_ahead_of_recovery = report.record.is_recovering && last > report.last;
        if is_ahead_of_recovery && !options.force {
            bail!(
                "{survey}refused: server {other} was recovered but has not served yet, and this server is ahead. To \
                 keep this server's data, stop server {other}, run `ferrokeeper recover zoo.cfg --empty` there, and \
                 repeat this command with --force. To give up this server's data, use --force while server {other} runs"
            );
        }

        // With reconfiguration, the recovered members send their list.
        let has_shrunk = report.voters != survey.own.voters && report.voters.contains(&id);
        kept = if has_shrunk && !config.reconfig_enabled {
            Some(members::shrink(config, &report.voters)?)
        } else {
            None
        };
    } else if last == Zxid::ZERO {
        return Err(no_data(&config.data_dir));
    } else {
        let objection = survey.objection(&config.membership, kept.as_ref());
        if !options.force
            && let Some(objection) = objection
        {
            bail!("{survey}refused: {objection}");
        }

        let quorum = Quorum::new(kept.as_ref().unwrap_or(&config.membership));
        if !quorum.is_voter(id) || !quorum.has_weight(id) {
            bail!(
                "this server has no vote, and so cannot lead: name the new voters, as in --voters {id}"
            );
        }
    }

    Ok(Proposal {
        joins: successor.map(|(id, identity, _)| (id, identity)),
        kept,
        last_time: logged_at(log, last)?,
        is_fuzzy: epochs.is_fuzzy(),
        survey,
    })
}

fn classify(response: io::Result<String>) -> Response {
    match response {
        Ok(text) => match Report::from_json(&text).and_then(|report| report.member.history) {
            Some(report) => Response::Report(report),
            None => Response::Opaque("a Java server, or an older release".to_owned()),
        },
        Err(e) => match e.kind() {
            ErrorKind::ConnectionReset
            | ErrorKind::BrokenPipe
            | ErrorKind::UnexpectedEof
            | ErrorKind::InvalidData
            | ErrorKind::PermissionDenied => Response::Opaque(e.to_string()),
            _ => Response::Unreachable(e.to_string()),
        },
    }
}

impl fmt::Display for Survey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let own = self.id;
        let last = self.own.last;
        writeln!(f, "server {own} (this one): data up to zxid {last}")?;

        for (id, response) in &self.others {
            let state = match response {
                Response::Unreachable(why) => format!("unreachable ({why})"),
                Response::Opaque(why) => format!("running, but sends no report ({why})"),
                Response::Report(report) if report.is_damaged => {
                    "damaged files, which may be ahead: compare by running this command there with --dry-run".to_owned()
                }
                Response::Report(report) if report.is_unused => "empty".to_owned(),
                Response::Report(report) if self.is_foreign(report) => {
                    format!("data of another ensemble, up to zxid {}", report.last)
                }
                Response::Report(report) if self.is_on_another_branch(report) => {
                    format!("another branch of the history, up to zxid {}", report.last)
                }
                Response::Report(report) => format!("data up to zxid {}", report.last),
            };
            writeln!(f, "server {id}: {state}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let last = self.survey.own.last;
        writeln!(f, "{}", self.survey)?;

        if let Some((id, identity)) = self.joins {
            writeln!(
                f,
                "Server {id} has been recovered already, as ensemble {}. This server will join that ensemble.\n\
                 Lost: whatever this server has and that ensemble lacks. The present files will be kept in the quarantine.",
                identity.id
            )?;
        } else {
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
            if self.is_fuzzy {
                writeln!(
                    f,
                    "Warning: this server has not served since receiving a snapshot, and may lack the transactions \
                     that make the snapshot consistent. Prefer another survivor, or a backup."
                )?;
            }
        }

        if let Some(kept) = &self.kept {
            writeln!(
                f,
                "The only members will be {}. The others must not start again with their data: they could form a \
                 quorum of their own.",
                ServerId::list(kept.servers.keys().copied())
            )?;
        }
        Ok(())
    }
}
