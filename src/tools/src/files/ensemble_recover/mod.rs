//! `ferrokeeper ensemble recover`: continues an ensemble from the data of one stopped member, after
//! the quorum is lost.
//!
//! A recovery is one decision: a history, an identity and a list of members. The command takes that
//! decision on the first member (`found`). With `--join`, the command asks the running member that
//! the operator has named, and makes this member a part of that member's ensemble (`join`). That is
//! also how a member with wrong data is repaired. The command does what it is asked to do, or
//! refuses: it never joins without `--join`.
//!
//! `verdict` and `lists` have the rules, and do no I/O. Every step can be repeated after a crash.

mod found;
mod join;
mod lists;
mod verdict;

use std::fmt;
use std::io::{self, ErrorKind, Write};
use std::path::PathBuf;
use std::sync::Arc;

use admin::report::Report;
use base::ids::{Epoch, ServerId, Zxid};
use clap::Args;
use config::{Config, Purpose};
use found::Founding;
use join::{Joining, Source};
use quorum::recovery::{HistoryReport, join_command};
use server::storage_config;
use storage::view::View;
use storage::{Epochs, Locks, StorageError};
use verdict::{Member, Response, Survey};

use crate::common::arguments::Environment;
use crate::common::error::{Error, Result, bail};
use crate::common::output::stdout;
use crate::common::progress::Progress;
use crate::files::common::confirmation::confirm;
use crate::files::common::data::{self, QuarantineArgs};
use crate::files::common::owner::{as_root, become_reader, become_writer};

const AFTER_HELP: &str = "\
Examples:
  ferrokeeper ensemble recover zoo.cfg --dry-run    on each survivor, to find the one that is furthest ahead
  ferrokeeper ensemble recover zoo.cfg              on that survivor, here zk1. Then start it
  ferrokeeper ensemble recover zoo.cfg --join zk1   on each other member, or one with wrong data. Then start it

See `ferrokeeper help lost-quorum`.";

#[derive(Debug, PartialEq, Args)]
#[command(after_help = AFTER_HELP)]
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
    /// Join the ensemble of the member that runs there, and give up whatever that member lacks. The
    /// port is its election port
    #[arg(long, value_name = "HOST[:PORT]", conflicts_with_all = ["voters", "quarantine"], value_parser = Source::parse)]
    pub join: Option<Source>,
    /// Shrink the ensemble to these members, and make them voters: 3,4
    #[arg(long, value_name = "IDS", value_delimiter = ',', value_parser = server_id)]
    pub voters: Vec<ServerId>,
    /// With --voters: keep these members too, as observers
    #[arg(long, value_name = "IDS", value_delimiter = ',', value_parser = server_id, requires = "voters")]
    pub observers: Vec<ServerId>,
    /// Recover even if a quorum seems to live or another member is ahead. With --join, give up the
    /// data in any case. This can lose data, or split the ensemble
    #[arg(long)]
    pub force: bool,
    /// For the Helm chart, which lists a pod only once the operator has confirmed the join
    #[arg(long, hide = true, requires_all = ["join", "dry_run"])]
    pub will_be_listed: bool,
    #[command(flatten)]
    pub quarantine: QuarantineArgs,
}

fn server_id(text: &str) -> Result<ServerId, std::num::ParseIntError> {
    text.parse().map(ServerId)
}

pub(crate) fn run(arguments: &EnsembleRecoverArgs, environment: &Environment) -> Result<()> {
    let config = environment.load_for(Purpose::Members, &arguments.file)?;
    let mut out = stdout();
    if arguments.dry_run {
        let config = become_reader(config)?;
        let step = propose(&config, &arguments.options, Server::MayRun)?;
        return Ok(write!(out, "{step}")?);
    }

    let config = become_writer(config)?;
    let plan = match plan(&config, &arguments.options) {
        Err(Error::Storage(StorageError::InUse { holder, .. })) => {
            bail!("this server is running ({holder}): stop it first, or add --dry-run")
        }
        plan => plan?,
    };

    write!(out, "{}", plan.step).map_err(Error::failed)?;
    let changes_nothing = matches!(&plan.step, Step::Join(joining) if joining.changes_nothing());
    if !arguments.yes && !changes_nothing {
        confirm()?;
    }

    let next = plan.execute()?;
    writeln!(out, "{next}")?;
    Ok(())
}

/// A step that has been checked. The data stays locked until the step is complete.
pub struct Plan<'a> {
    step: Step<'a>,
    locks: Arc<Locks>,
}

/// What the command does on this member. `Display` tells that to the operator.
enum Step<'a> {
    Found(Box<Founding<'a>>),
    Join(Box<Joining<'a>>),
}

/// Whether this member's server may be running while the command reads the files.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Server {
    MayRun,
    IsStopped,
}

/// Asks the other members, and refuses a step that is unnecessary or would discard newer data.
/// Changes nothing.
pub fn plan<'a>(config: &'a Config, options: &Options) -> Result<Plan<'a>> {
    let locks = data::lock(config)?;
    let step = propose(config, options, Server::IsStopped)?;
    Ok(Plan { step, locks })
}

impl Plan<'_> {
    /// Executes the step, and returns what the operator does next.
    pub fn execute(self) -> Result<String> {
        match self.step {
            Step::Found(founding) => founding.execute(&self.locks),
            Step::Join(joining) => joining.execute(&self.locks),
        }
    }
}

/// Plans the join that `--join` asks for, or else surveys the other members and plans a recovery
/// from this member's data. Changes nothing.
fn propose<'a>(config: &'a Config, options: &Options, server: Server) -> Result<Step<'a>> {
    let Some(id) = config.member_id() else {
        bail!(
            "this is a standalone server, which needs no quorum: start the server. If its files are damaged, run \
             `ferrokeeper recover zoo.cfg`"
        );
    };
    if let Some(source) = &options.join {
        let joining = join::propose(config, id, source, options, server)?;
        return Ok(Step::Join(Box::new(joining)));
    }

    let files = storage_config(&options.quarantine.redirect(config));
    let open = match server {
        Server::MayRun => View::open_or_salvage,
        Server::IsStopped => View::salvage,
    };
    let progress = Progress::new("checking the files", 0);
    let view = storage::is_any_there(&files).then(|| open(&files));
    let view = view.transpose()?;
    drop(progress);

    let own = own_member(config, id, view.as_ref());
    // The key stores and the JAAS file may be root's.
    let others = as_root(|| server::members::ask_all(config, id).map_err(Error::failed))?;
    let others = Vec::from_iter(others.into_iter().map(|(id, text)| (id, classify(text))));
    let survey = Survey { own, others };

    // A second recovery beside the first would split the ensemble, so `--force` does not help.
    if let Some(Member { id, .. }) = survey.successor() {
        bail!(
            "{survey}refused: server {id} has been recovered already. To give up this server's data for that of server \
             {id}, run {}. To continue from this server's data instead, stop all members, and repeat this command",
            join_command(config.membership.servers.get(id))
        );
    }

    let founding = found::propose(config, survey, options, view)?;
    Ok(Step::Found(Box::new(founding)))
}

/// What this server would report if it ran, without the size and the age of its tree. `view` is
/// `None` without snapshots and logs.
fn own_member(config: &Config, id: ServerId, view: Option<&View>) -> Member {
    let last = view.map_or(Zxid::ZERO, |view| view.log.last_zxid());
    let epochs = match view {
        Some(view) => view.epochs.clone(),
        // An earlier join has left only a record.
        None => Epochs::open(&config.data_dir).unwrap_or_default(),
    };
    let is_damaged =
        view.is_some_and(|view| view.salvaged.is_some() || view.rolled_back_from.is_some());

    let current_epoch = epochs.current().unwrap_or(Epoch::ZERO).max(last.epoch());
    let history = HistoryReport {
        is_serving: false,
        is_unused: last == Zxid::ZERO && !is_damaged,
        is_damaged,
        accepted_epoch: epochs.accepted().unwrap_or(Epoch::ZERO).max(current_epoch),
        current_epoch,
        last,
        epoch_ends: Vec::new(),
        written_at: None,
        voters: config.membership.voter_ids().collect(),
        record: epochs.record().clone(),
    };
    Member {
        id,
        history,
        znodes: None,
        list: config.membership.clone(),
    }
}

/// Interprets the outcome of a query on the election port. An error after which something is known
/// to listen there counts as `Opaque`, and any other error as `Unreachable`.
fn classify(response: io::Result<String>) -> Response {
    match response {
        Ok(text) => match member_in(&text) {
            Some(member) => Response::Report(Box::new(member)),
            None => Response::Opaque("probably a Java server".to_owned()),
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

fn member_in(report: &str) -> Option<Member> {
    let Report { member, nodes, .. } = Report::from_json(report)?;
    Some(Member {
        id: member.id?,
        history: member.history?,
        znodes: nodes,
        list: member.membership?,
    })
}

impl fmt::Display for Step<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Step::Found(founding) => founding.fmt(f),
            Step::Join(joining) => joining.fmt(f),
        }
    }
}

impl fmt::Display for Survey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Member { id, history, .. } = &self.own;
        if history.is_unused {
            writeln!(f, "server {id} (this one): empty")?;
        } else {
            writeln!(
                f,
                "server {id} (this one): data up to zxid {}",
                history.last
            )?;
        }

        for (id, response) in &self.others {
            let state = match response {
                Response::Unreachable(why) => format!("unreachable ({why})"),
                Response::Opaque(why) => format!("running, but sends no report ({why})"),
                Response::Report(other) => describe(&self.own, other),
            };
            writeln!(f, "server {id}: {state}")?;
        }
        Ok(())
    }
}

fn describe(own: &Member, other: &Member) -> String {
    let last = other.history.last;
    if other.history.is_damaged {
        "damaged files, which may be ahead: compare by running this command there with --dry-run"
            .to_owned()
    } else if other.history.is_unused {
        "empty".to_owned()
    } else if other.history.record.is_recovering {
        format!("recovered, with data up to zxid {last}")
    } else if own.is_foreign_to(other) {
        format!("data of another ensemble, up to zxid {last}")
    } else if own.has_forked_from(other) {
        format!("another branch of the history, up to zxid {last}")
    } else {
        format!("data up to zxid {last}")
    }
}
