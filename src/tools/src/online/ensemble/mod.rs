//! `ferrokeeper ensemble` and its subcommands.

mod add;
mod change;
mod drain;
mod enable_reconfig;
pub(crate) mod health;
pub mod java_members;
mod move_leader;
mod new_settings;
mod rebalance;
mod remove;
pub(crate) mod report;

use std::time::Duration;

pub(crate) use admin::diagnoses::ensemble::survey;
use base::ids::ServerId;
use clap::{Args, Subcommand};
use move_leader::MoveLeaderArgs;

use crate::common::arguments::Environment;
use crate::common::error::Result;
use crate::common::remote::RemoteArgs;
use crate::common::time;
use crate::files::ensemble_recover::{self, EnsembleRecoverArgs};

const AFTER_HELP: &str = "\
Without a command, finds all members from the one given, and shows their state. That needs no credentials, and no
quorum. MEMORY is the share of the limit for znodes, and DISK the free space. LAG counts transactions behind the leader.
WRITE and FSYNC are the mean latencies of the last second that had any.
MAY STOP lists the members whose files are in force or differ in a way that was checked, and that the others can spare.
`ferrokeeper help health` says what those checks cannot see.

Exit codes:
  0  healthy: every member serves, keeps up with the leader, and has no stalled disk or critical alarm;
     and no voter's restart is known to fail
  1  degraded; or slow, which --wait accepts: writes have been taking over a second
  2  wrong arguments
  3  unavailable: there is no quorum, or no member responds

Examples:
  ferrokeeper ensemble --server zk1:2181
  ferrokeeper ensemble --wait 5m --may-stop 2    # before you restart server 2";

#[derive(Debug, PartialEq, Args)]
#[command(args_conflicts_with_subcommands = true, after_help = AFTER_HELP)]
pub struct EnsembleArgs {
    #[command(subcommand)]
    tool: Option<EnsembleTool>,
    /// Wait this long for the ensemble to be healthy, as between two restarts: 90s, 5m
    #[arg(long, value_name = "DURATION", value_parser = time::duration)]
    wait: Option<Duration>,
    /// Succeed if all members serve and this one may stop, even if others may not. A voter does not
    /// wait for stopped observers
    #[arg(long, value_name = "ID", value_parser = change::server_id)]
    may_stop: Option<ServerId>,
    #[command(flatten)]
    remote: RemoteArgs,
}

#[derive(Debug, PartialEq, Subcommand)]
pub(crate) enum EnsembleTool {
    /// Move leadership and clients away from a member before maintenance, unless the quorum needs
    /// that member
    Drain(drain::DrainArgs),
    /// Spread the clients evenly over the members, as after a rolling restart
    Rebalance(rebalance::RebalanceArgs),
    /// Add a member: print its settings, wait until it has caught up, and only then give it a vote
    Add(add::AddArgs),
    /// Remove a member, unless that leaves no quorum
    Remove(remove::RemoveArgs),
    /// Hand leadership over to another member, without an election. The exit code is 1 if the
    /// leader refuses
    MoveLeader(MoveLeaderArgs),
    /// Continue from this member's data after the quorum is lost for good. Stop this member first:
    /// see `help recovery`
    Recover(EnsembleRecoverArgs),
}

pub(crate) fn run(arguments: &EnsembleArgs, environment: &Environment) -> Result<()> {
    let Some(tool) = &arguments.tool else {
        let remote = &mut arguments.remote.open(environment)?;
        return health::run(remote, arguments.wait, arguments.may_stop);
    };
    match tool {
        EnsembleTool::Drain(arguments) => drain::run(arguments, environment),
        EnsembleTool::Rebalance(arguments) => rebalance::run(arguments, environment),
        EnsembleTool::Add(arguments) => add::run(arguments, environment),
        EnsembleTool::Remove(arguments) => remove::run(arguments, environment),
        EnsembleTool::MoveLeader(arguments) => move_leader::run(arguments, environment),
        EnsembleTool::Recover(arguments) => ensemble_recover::run(arguments, environment),
    }
}
