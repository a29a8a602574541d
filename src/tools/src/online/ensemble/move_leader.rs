//! `ferrokeeper ensemble move-leader`: asks any member for a hand-over of leadership, and waits
//! until that member serves under the next leader.

use std::time::{Duration, Instant};

use base::ids::ServerId;
use clap::Args;
use client::Client;
use proto::ErrorCode;
use proto::additions::hand_over::{ANY_SERVER, HandOverRequest, HandOverResponse, Refusal};
use serde_json::json;

use super::report::ServerState;
use super::survey::{Member, Survey};
use crate::common::arguments::Environment;
use crate::common::error::{Error, Result, bail};
use crate::common::remote::RemoteArgs;

const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Debug, PartialEq, Args)]
pub(crate) struct MoveLeaderArgs {
    /// The id of the next leader. By default the leader chooses a voter that is up to date
    #[arg(long, value_name = "ID", value_parser = clap::value_parser!(i64).range(0..))]
    to: Option<i64>,
    #[command(flatten)]
    remote: RemoteArgs,
}

pub(super) fn run(arguments: &MoveLeaderArgs, environment: &Environment) -> Result<()> {
    let remote = arguments.remote.open(environment)?;
    let to = arguments.to.map(ServerId);
    if let Some(id) = to
        && Survey::take(&remote).member(id).and_then(Member::state) == Some(ServerState::Drained)
    {
        bail!(
            "server {id} is drained: choose another member, or first run `ferrokeeper ensemble drain {id} --undo`"
        );
    }

    let leader = hand_over(&remote.session()?, to)?;
    let text = format!("server {leader} is the leader");
    remote.output.print(text, json!({ "leader": leader }))
}

/// Begins a hand-over to `wanted`, or to a voter that the leader chooses, and polls for the result.
/// Returns the id of the new leader.
pub(crate) fn hand_over(client: &Client, wanted: Option<ServerId>) -> Result<ServerId> {
    let to = wanted.unwrap_or(ANY_SERVER);
    let begin = HandOverRequest { begins: true, to };
    let poll = || client.hand_over(HandOverRequest { begins: false, to });
    let before = client.hand_over(begin).map_err(explain)?;

    let began = Instant::now();
    let mut now = before;
    loop {
        if let Some(result) = result(wanted, before, now) {
            return result;
        }
        if began.elapsed() > TIMEOUT {
            return Err(explain(ErrorCode::OPERATION_TIMEOUT));
        }

        std::thread::sleep(POLL_INTERVAL);
        match poll() {
            Ok(response) => now = response,
            // The member may close its connections at an election. The client reconnects.
            Err(ErrorCode::CONNECTION_LOSS) => {}
            Err(code) => return Err(explain(code)),
        }
    }
}

/// The new leader, or the error. `None` while the hand-over is in progress.
fn result(
    to: Option<ServerId>,
    before: HandOverResponse,
    now: HandOverResponse,
) -> Option<Result<ServerId>> {
    let leader = now.leader;
    if to.map_or(leader != before.leader, |to| leader == to) {
        Some(Ok(leader))
    } else if now.refusal != Refusal::NONE {
        let text = format!("server {leader} remains the leader: {}", now.refusal);
        Some(Err(Error::failed(text)))
    } else if now.epoch > before.epoch {
        let text =
            format!("an election took place instead, and server {leader} has won: try again");
        Some(Err(Error::failed(text)))
    } else {
        None
    }
}

fn explain(code: ErrorCode) -> Error {
    Error::failed(match code {
        ErrorCode::NO_AUTH => client::reconfig::NO_RIGHT.to_owned(),
        ErrorCode::AUTH_FAILED => "the server rejected the credentials".to_owned(),
        ErrorCode::UNIMPLEMENTED => {
            "the server is standalone, or is a Java server: ask a Ferrokeeper member of an ensemble"
                .to_owned()
        }
        code => format!(
            "the result is unknown ({code}): `ferrokeeper ensemble` shows which server leads"
        ),
    })
}

#[cfg(test)]
mod tests {
    use base::ids::Epoch;

    use super::*;

    #[test]
    fn success_needs_the_wanted_leader() {
        let under = |leader, epoch| HandOverResponse {
            leader,
            epoch,
            refusal: Refusal::NONE,
        };
        let is_ok =
            |to, now| result(to, under(ServerId(3), Epoch(7)), now).map(|result| result.is_ok());
        assert_eq!(
            is_ok(Some(ServerId(3)), under(ServerId(3), Epoch(7))),
            Some(true)
        );
        assert_eq!(is_ok(Some(ServerId(1)), under(ServerId(3), Epoch(7))), None);
        assert_eq!(
            is_ok(Some(ServerId(1)), under(ServerId(1), Epoch(8))),
            Some(true)
        );
        assert_eq!(
            is_ok(Some(ServerId(1)), under(ServerId(2), Epoch(8))),
            Some(false)
        );
        assert_eq!(is_ok(None, under(ServerId(3), Epoch(7))), None);
        assert_eq!(is_ok(None, under(ServerId(2), Epoch(8))), Some(true));
        assert_eq!(is_ok(None, under(ServerId(3), Epoch(8))), Some(false));
    }
}
