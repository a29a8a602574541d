//! `ferrokeeper session kill`: takes the steps of `admin::requests::kill`, and repeats them through
//! elections.

use std::thread;
use std::time::{Duration, Instant};

use admin::diagnoses::ensemble::in_parallel;
use admin::diagnoses::ensemble::survey::{AskError, Member, Survey};
use admin::report::ReportedRole;
use base::ids::SessionId;
use clap::Args;
use client::Client;
use proto::ErrorCode;
use proto::additions::admin::{AdminCommand, AdminError};
use serde_json::json;

use crate::common::arguments::{self, Environment};
use crate::common::error::{Error, Failure, Result, bail};
use crate::common::progress::Progress;
use crate::common::remote::{Remote, RemoteArgs};

const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// Time for elections, in addition to the time in which a session without a connection expires.
const ELECTION_ALLOWANCE: Duration = Duration::from_secs(20);

#[derive(Debug, PartialEq, Args)]
#[command(
    after_help = "Example: ferrokeeper session kill 0x1a29fd430cf0001 --server zk1:2181\n\n\
    The client is disconnected first, if its member can be asked, and then sees its session as expired. Needs all \
    permissions on all znodes, or the super user.\n\n\
    Exit codes: 0 the session has ended; 1 there is no such session, or it has not ended; 2 wrong arguments."
)]
pub(crate) struct KillArgs {
    /// The session id, as `ferrokeeper lock` shows it
    #[arg(value_name = "ID", value_parser = arguments::session)]
    session: SessionId,
    #[command(flatten)]
    remote: RemoteArgs,
}

pub(crate) fn run(arguments: &KillArgs, environment: &Environment) -> Result<()> {
    let remote = arguments.remote.open(environment)?;
    let session = arguments.session;
    if !kill(&remote, session)? {
        bail!(
            "there is no session {session}: `ferrokeeper session {session}` shows whether it has ended"
        );
    }

    let text = format!("Killed session {session}. Its ephemeral znodes are deleted.");
    let json = json!({ "session": session.to_string() });
    remote.output.print(text, json)
}

/// Kills a session, and retries through elections. Returns once the session has ended, or false if
/// the session did not exist.
pub(crate) fn kill(remote: &Remote, session: SessionId) -> Result<bool> {
    let began = Instant::now();
    let progress = Progress::new(format!("killing session {session}"), 0);
    let mut kill = Kill {
        remote,
        session,
        timeout: None,
    };

    loop {
        let why = match kill.attempt() {
            Ok(has_existed) => return Ok(has_existed),
            Err(Failure::Final(error)) => return Err(error),
            Err(Failure::Transient(why)) => why,
        };

        match kill.timeout {
            None => bail!("{why}"),
            Some(timeout) if began.elapsed() > 2 * timeout + ELECTION_ALLOWANCE => {
                bail!(
                    "session {session} has not ended, but cannot write until the next election: {why}"
                )
            }
            Some(_) => progress.set_label(why),
        }
        thread::sleep(RETRY_INTERVAL);
    }
}

struct Kill<'a> {
    remote: &'a Remote,
    session: SessionId,
    /// Known once a leader has revoked the session.
    timeout: Option<Duration>,
}

impl From<AdminError> for Failure {
    fn from(error: AdminError) -> Failure {
        match error {
            AdminError::Code(ErrorCode::NO_AUTH) => Failure::Final(Error::failed(error)),
            _ => Failure::Transient(error.to_string()),
        }
    }
}

impl Kill<'_> {
    /// Makes one attempt: revokes the session at the leader, disconnects the client at every
    /// member, and then closes the session at the leader. A local session ends with the disconnect.
    /// Returns whether the session existed.
    fn attempt(&mut self) -> Result<bool, Failure> {
        let survey = Survey::take(self.remote);
        let leader = self.remote.admin_session(leader(&survey)?);
        let leader = leader.map_err(Failure::transient)?;

        let is_global = self.revoke(&leader)?;
        let has_ended_meanwhile = !is_global && self.timeout.is_some();
        if has_ended_meanwhile {
            return Ok(true);
        }

        let results = in_parallel(&survey.members, |member| {
            let result = self.disconnect(member);
            result.map_err(|why| format!("{}: {why}", member.name()))
        });
        let was_connected = results.contains(&Ok(true));
        if !was_connected && let Some(why) = results.into_iter().find_map(Result::err) {
            return Err(Failure::Transient(if is_global {
                format!("waiting for the expiry, because the client may be at {why}")
            } else {
                format!("the leader has no such session, but a local one may be at {why}")
            }));
        }

        if !is_global {
            if was_connected && self.revoke(&leader)? {
                let why = "the local session has just become a global one";
                return Err(Failure::transient(why));
            }
            return Ok(was_connected);
        }

        leader.ask::<()>(AdminCommand::CLOSE_SESSION, &self.session)?;
        sync(&leader)?;
        if self.revoke(&leader)? {
            return Err(Failure::Transient(
                "the leader has not closed the session yet".to_owned(),
            ));
        }
        Ok(true)
    }

    /// Revokes the session at the leader, and records the session's timeout. Returns whether the
    /// leader has the session.
    fn revoke(&mut self, leader: &Client) -> Result<bool, AdminError> {
        let timeout_ms: i64 = leader.ask(AdminCommand::REVOKE_SESSION, &self.session)?;
        let timeout = u64::try_from(timeout_ms).ok().map(Duration::from_millis);
        self.timeout = timeout.or(self.timeout);
        Ok(timeout.is_some())
    }

    /// Closes the session's connection at one member. Returns whether the member had the session's
    /// connection.
    fn disconnect(&self, member: &Member) -> Result<bool, AskError> {
        let client = self.remote.admin_session(member)?;
        // The sync closes a connection that the client has left for another member.
        sync(&client)?;
        Ok(client.ask(AdminCommand::DISCONNECT_SESSION, &self.session)?)
    }
}

/// The leader, or the standalone server.
fn leader(survey: &Survey) -> Result<&Member, Failure> {
    let is_standalone = |member: &&Member| member.role() == Some(ReportedRole::Standalone);
    let standalone = || survey.members.iter().find(is_standalone);
    let Some(leader) = survey.leader().or_else(standalone) else {
        let why = "no leader responds: `ferrokeeper ensemble` shows why";
        return Err(Failure::transient(why));
    };

    if leader.is_java() {
        let why = format!("{} leads, and Java cannot kill a session", leader.name());
        return Err(Failure::refused(why));
    }
    Ok(leader)
}

fn sync(client: &Client) -> Result<(), AdminError> {
    let synced = client.sync("/");
    synced.map_err(|error| AdminError::Code(error.code()))
}
