//! `ferrokeeper ensemble` and its subcommands.

use clap::{Args, Subcommand};
use client::tls::Properties;
use config::SystemProperties;

use crate::leader::{self, LeaderArgs};
use crate::{RecoverArgs, Stopped, run_recover};

#[derive(Clone, Debug, PartialEq, Eq, Args)]
pub struct EnsembleArgs {
    #[command(subcommand)]
    tool: EnsembleTool,
}

#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum EnsembleTool {
    /// Hand leadership over to another member, without an election. The exit code is 1 if the leader refuses
    Leader(LeaderArgs),
    /// Continue from this member's data after the quorum is lost for good. Stop this member first: see `help recovery`
    Recover(RecoverArgs),
}

pub(crate) fn run(
    arguments: &EnsembleArgs,
    properties: &SystemProperties,
    client: &Properties,
) -> Result<(), Stopped> {
    match &arguments.tool {
        EnsembleTool::Leader(arguments) => leader::run(arguments, properties, client),
        EnsembleTool::Recover(arguments) => run_recover(arguments, properties),
    }
}
