//! `ferrokeeper ensemble drain`: moves leadership and clients away from a member.
//! `admin::requests::drain` is the server's part.

use std::thread;
use std::time::{Duration, Instant};

use base::ids::ServerId;
use clap::Args;
use client::Client;
use proto::ErrorCode;
use proto::additions::admin::{AdminCommand, AdminError};
use proto::additions::drain::{DrainRequest, DrainResponse};
use proto::membership::Membership;
use serde_json::json;
use zab::quorum::is_quorum;

use super::change;
use super::change::{Ensemble, STEP_TIMEOUT};
use super::survey::Member;
use crate::common::arguments::Environment;
use crate::common::error::{Failure, Result, bail};
use crate::common::progress::{Progress, note};
use crate::common::remote::RemoteArgs;
use crate::common::text;
use crate::common::time;

pub(super) const ROUND: Duration = Duration::from_millis(200);
/// How long to wait for disconnected clients that may come back. Java's client waits for up to two
/// seconds before it tries the same address again, and needs two attempts.
pub(super) const RETURN_TIME: Duration = Duration::from_secs(4);

#[derive(Debug, PartialEq, Args)]
#[command(
    after_help = "Example:\n  ferrokeeper ensemble drain 2 --server zk1:2181 --auth digest:super:PASSWORD\n\n\
    The member still votes, and takes no new clients until --undo or a restart.\n\
    Exit codes: 0 drained, 1 refused or failed, 2 wrong arguments."
)]
pub(crate) struct DrainArgs {
    /// The member's id
    #[arg(value_parser = change::server_id)]
    id: ServerId,
    /// Spread the disconnects over this time
    #[arg(long, value_name = "DURATION", value_parser = time::duration, default_value = "10s")]
    over: Duration,
    /// Let the member accept clients again
    #[arg(long, conflicts_with = "over")]
    undo: bool,
    #[command(flatten)]
    remote: RemoteArgs,
}

pub(super) fn run(arguments: &DrainArgs, environment: &Environment) -> Result<()> {
    let remote = &arguments.remote.open(environment)?;
    let id = arguments.id;
    let progress = Progress::new(format!("draining server {id}"), 0);
    let mut ensemble = Ensemble::find(remote)?;

    let (_, membership) = ensemble.retry(Ensemble::configuration)?;
    change::check_member(&membership, id)?;
    if ensemble.survey.member(id).is_some_and(Member::is_java) {
        bail!(
            "server {id} is a Java server, which cannot be drained: stop it while `ferrokeeper ensemble` says HEALTHY"
        );
    }
    if !ensemble.survey.serves(id) {
        bail!("server {id} does not serve clients: `ferrokeeper ensemble` shows why");
    }

    if arguments.undo {
        ensemble.retry(|ensemble| ask(&session(ensemble, id)?, DrainState::Undrained, 0))?;
        drop(progress);
        let json = json!({ "id": id, "drained": false });
        return remote
            .output
            .print(format!("server {id} accepts clients again"), json);
    }

    ensemble.measure_lag();
    check_spare(&membership, id, &|id| ensemble.is_available(id))?;
    let leader = ensemble.retry(|ensemble| ensemble.move_leadership(id, &membership))?;
    claim(&mut ensemble, id, &membership)?;

    let mut shedding = Shedding {
        began: Instant::now(),
        over: arguments.over,
        counts: DrainResponse::default(),
    };
    progress.set_label(format!("clients disconnected from server {id}"));
    ensemble.retry(|ensemble| shedding.run(&session(ensemble, id)?, &progress))?;
    drop(progress);

    report(&ensemble, id, leader, shedding.counts)
}

/// Marks the member as drained, and only then checks the quorum again. So of two concurrent drains
/// at least one sees the other, and withdraws before it has closed a connection.
fn claim(ensemble: &mut Ensemble<'_>, id: ServerId, membership: &Membership) -> Result<()> {
    let before = ensemble.drained();
    ensemble.retry(|ensemble| ask(&session(ensemble, id)?, DrainState::Drained, 0))?;

    ensemble.refresh();
    let checked = ensemble.retry(|ensemble| {
        let is_rival = |other: &ServerId| *other != id && !before.contains(other);
        let has_rival = ensemble.drained().iter().any(is_rival);
        check_spare(membership, id, &|id| ensemble.is_available(id)).map_err(|why| {
            // Otherwise the members may still be joining a new leader.
            if has_rival {
                Failure::refused(why)
            } else {
                Failure::Transient(why)
            }
        })
    });

    if checked.is_err() && !before.contains(&id) {
        ensemble.retry(|ensemble| ask(&session(ensemble, id)?, DrainState::Undrained, 0))?;
    }
    checked
}

/// Fails unless the available voters form a quorum without this member. A drained member is about
/// to be stopped, so the quorum must not need that member, nor one that is drained already.
fn check_spare(
    membership: &Membership,
    id: ServerId,
    is_available: &dyn Fn(ServerId) -> bool,
) -> Result<(), String> {
    let is_spare = !membership.is_voter(id)
        || is_quorum(membership, &|other| other != id && is_available(other));
    if is_spare {
        return Ok(());
    }

    let voters = membership.voter_ids();
    let missing = ServerId::list(voters.filter(|other| *other != id && !is_available(*other)));
    Err(if missing.is_empty() {
        format!(
            "the quorum needs server {id}, because the ensemble has no spare voter: add one first"
        )
    } else {
        format!(
            "the quorum needs server {id}, because the voters with these ids are down, lagging or drained: \
             {missing}. Bring them back first"
        )
    })
}

pub(super) fn session(ensemble: &Ensemble<'_>, id: ServerId) -> Result<Client, Failure> {
    ensemble.session(|member| member.id == Some(id))
}

/// The state that a drain request gives the member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DrainState {
    Drained,
    Undrained,
}

fn ask(client: &Client, state: DrainState, close_max: i32) -> Result<DrainResponse, Failure> {
    let request = DrainRequest {
        is_drained: state == DrainState::Drained,
        close_max,
    };
    let response = client.ask(AdminCommand::DRAIN, &request);
    response.map_err(failure)
}

pub(super) fn failure(error: AdminError) -> Failure {
    match error {
        AdminError::Code(ErrorCode::CONNECTION_LOSS | ErrorCode::SESSION_EXPIRED) => {
            Failure::Transient(error.to_string())
        }
        AdminError::Code(ErrorCode::NO_AUTH) => Failure::refused(client::reconfig::NO_RIGHT),
        _ => Failure::refused(error.to_string()),
    }
}

struct Shedding {
    began: Instant,
    over: Duration,
    /// The counts so far. `closed` and `closed_local` are sums, and the rest is from the last
    /// response.
    counts: DrainResponse,
}

impl Shedding {
    /// Disconnects the clients, spread evenly over the time `over`. Then waits up to
    /// [`RETURN_TIME`], to count the clients that find no other server and come back.
    fn run(&mut self, client: &Client, progress: &Progress) -> Result<(), Failure> {
        self.close(client, 0)?;
        while self.counts.remaining > 0 {
            let elapsed = self.began.elapsed();
            if elapsed > self.over.saturating_add(STEP_TIMEOUT) {
                let remaining = text::count(self.counts.remaining as u64, "client");
                return Err(Failure::refused(format!(
                    "{remaining} still connected: run this command again"
                )));
            }

            self.close(client, due(self.counts, elapsed, self.over))?;
            progress.at(self.counts.closed.unsigned_abs().into());
            thread::sleep(ROUND);
        }

        let emptied = Instant::now();
        while self.counts.returned < self.counts.closed && emptied.elapsed() < RETURN_TIME {
            thread::sleep(ROUND);
            self.close(client, 0)?;
        }
        Ok(())
    }

    fn close(&mut self, client: &Client, close_max: i32) -> Result<(), Failure> {
        let mut counts = ask(client, DrainState::Drained, close_max)?;
        counts.closed = counts.closed.saturating_add(self.counts.closed);
        counts.closed_local = counts.closed_local.saturating_add(self.counts.closed_local);
        self.counts = counts;
        Ok(())
    }
}

/// How many connections to close now, so that the disconnects are evenly spread.
fn due(counts: DrainResponse, elapsed: Duration, over: Duration) -> i32 {
    if elapsed >= over {
        return counts.remaining;
    }
    let total = f64::from(counts.closed) + f64::from(counts.remaining);
    let due = (total * elapsed.div_duration_f64(over)).ceil() as i32;
    due.saturating_sub(counts.closed).max(0)
}

fn report(
    ensemble: &Ensemble<'_>,
    id: ServerId,
    leader: Option<ServerId>,
    counts: DrainResponse,
) -> Result<()> {
    let DrainResponse {
        closed,
        closed_local,
        returned,
        ..
    } = counts;

    let mut text = leader.map_or_else(String::new, |leader| {
        format!("server {leader} is the leader\n")
    });
    let clients = if closed == 1 {
        "client was"
    } else {
        "clients were"
    };
    text += &format!("server {id} is drained: {closed} {clients} disconnected");

    let json = json!({
        "id": id,
        "drained": true,
        "new_leader": leader,
        "disconnected": closed,
        "local_sessions": closed_local,
        "returned": returned,
    });
    ensemble.remote.output.print(&text, &json)?;

    if closed_local > 0 {
        note(format!(
            "warning: {closed_local} of the clients had a local session, which no other member can resume"
        ));
    }
    if returned > 0 {
        note(format!(
            "warning: {returned} of the clients found no other server, and were let back in. Their sessions expire if \
             server {id} stays down for longer than their timeout. `ferrokeeper top` shows who they are"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::voters;

    #[test]
    fn member_that_the_quorum_needs_is_not_drained() {
        let refusal = |membership: &Membership, id, down: &[i64]| {
            let checked = check_spare(membership, ServerId(id), &|id| !down.contains(&id.0));
            checked.err().unwrap_or_default()
        };
        assert_eq!(refusal(&voters(3), 1, &[]), "");
        assert_eq!(refusal(&voters(3), 1, &[1]), "");
        assert_eq!(refusal(&voters(5), 1, &[2]), "");
        assert!(refusal(&voters(3), 1, &[2]).contains("ids are down, lagging or drained: 2."));
        assert!(refusal(&voters(2), 1, &[]).contains("no spare voter"));

        let weighted = "server.1=a:1:2 server.2=b:1:2 server.3=c:1:2 server.4=d:1:2:observer group.1=1:2:3 weight.1=3";
        let weighted = weighted.replace(' ', "\n").parse().expect("valid lines");
        assert!(refusal(&weighted, 1, &[]).contains("no spare voter"));
        assert_eq!(refusal(&weighted, 2, &[3]), "");
        assert_eq!(refusal(&weighted, 4, &[2, 3]), "");
    }

    #[test]
    fn disconnects_are_spread_evenly() {
        let due = |closed, remaining, elapsed, over| {
            let counts = DrainResponse {
                closed,
                remaining,
                ..DrainResponse::default()
            };
            due(
                counts,
                Duration::from_secs(elapsed),
                Duration::from_secs(over),
            )
        };
        assert_eq!(due(0, 100, 1, 10), 10);
        assert_eq!(due(10, 90, 5, 10), 40);
        // Clients have left by themselves.
        assert_eq!(due(50, 10, 6, 10), 0);
        assert_eq!(due(90, 10, 11, 10), 10);
        assert_eq!(due(0, 100, 0, 0), 100);
    }
}
