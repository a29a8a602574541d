//! `ferrokeeper ensemble rebalance`: spreads the clients evenly. `admin::requests::drain` is the
//! server's part.
//!
//! A client chooses its next server itself. If that member is full too, the next round moves the
//! client on. Refusing the client there would save a resumption, but Java's client sleeps for up to
//! a second before each attempt, and a series of refusals could outlast the session. Nor does an
//! interrupted command leave anything to undo.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use base::ids::ServerId;
use clap::Args;
use client::Client;
use proto::additions::admin::AdminCommand;
use proto::additions::drain::{RebalanceRequest, RebalanceResponse};
use serde_json::json;

use super::change::{Ensemble, STEP_TIMEOUT};
use super::drain::{self, RETURN_TIME, ROUND};
use super::report::ServerState;
use super::survey::{Member, Survey};
use crate::common::arguments::Environment;
use crate::common::error::{Failure, Result, bail};
use crate::common::progress::{Progress, note};
use crate::common::remote::RemoteArgs;
use crate::common::time;

/// A member may differ from the mean by a tenth, or by this many clients.
const TOLERANCE_MIN: i32 = 20;
/// The maximum number of clients that are reconnecting at once. Backpressure, whatever `--over`
/// says: a client that waits behind too many others may lose its session.
const RECONNECTING_MAX: i64 = 500;

#[derive(Debug, PartialEq, Args)]
#[command(
    after_help = "Example:\n  ferrokeeper ensemble rebalance --server zk1:2181 --auth digest:super:PASSWORD\n\n\
    Exit codes: 0 balanced, 1 still uneven or failed, 2 wrong arguments."
)]
pub(crate) struct RebalanceArgs {
    /// Spread the disconnects over this time
    #[arg(long, value_name = "DURATION", value_parser = time::duration, default_value = "60s")]
    over: Duration,
    /// Also move sessions that own ephemeral nodes. A disconnect costs a Curator client its
    /// leadership
    #[arg(long)]
    with_ephemerals: bool,
    #[command(flatten)]
    remote: RemoteArgs,
}

pub(super) fn run(arguments: &RebalanceArgs, environment: &Environment) -> Result<()> {
    let remote = &arguments.remote.open(environment)?;
    let mut ensemble = Ensemble::find(remote)?;
    for member in ensemble.survey.members.iter().filter(|one| one.is_java()) {
        note(format!(
            "{} is a Java server, whose clients are left alone",
            member.name()
        ));
    }

    let mut rebalancing = Rebalancing {
        arguments,
        began: Instant::now(),
        closed: 0,
        progress: Progress::new("disconnects", 0),
    };
    ensemble.retry(|ensemble| rebalancing.run(ensemble))?;
    let closed = rebalancing.closed;
    drop(rebalancing);

    ensemble.refresh();
    let spread = Spread::of(&ensemble.survey);
    let counts = Vec::from_iter(
        spread
            .0
            .iter()
            .map(|(id, clients)| format!("{clients} on server {id}")),
    );
    let members = spread
        .0
        .iter()
        .map(|(id, clients)| json!({ "id": id, "clients": clients }));
    remote.output.print(
        format!("disconnects: {closed}\nclients: {}", counts.join(", ")),
        json!({ "disconnects": closed, "members": Vec::from_iter(members) }),
    )?;

    if let Some(imbalance) = spread.imbalance() {
        let owners = if arguments.with_ephemerals {
            ""
        } else {
            "sessions with ephemeral nodes (see --with-ephemerals), "
        };
        bail!(
            "the clients are still {imbalance}. These cannot move: {owners}local sessions, clients of Java servers, \
             and clients whose connect string lacks the emptier members"
        );
    }
    Ok(())
}

/// The number of clients of each member that accepts clients.
pub(super) struct Spread(BTreeMap<ServerId, i32>);

impl Spread {
    pub(super) fn of(survey: &Survey) -> Spread {
        let count = |member: &Member| {
            let report = member.reported()?;
            let accepts = report.state == ServerState::Serving && report.process.outage.is_none();
            if !accepts {
                return None;
            }
            Some((member.id?, report.clients?.try_into().ok()?))
        };
        Spread(survey.members.iter().filter_map(count).collect())
    }

    pub(super) fn imbalance(&self) -> Option<String> {
        let least = *self.0.values().min()?;
        let most = *self.0.values().max()?;
        let mean = self.mean();
        let is_uneven = (most - mean).max(mean - least) > TOLERANCE_MIN.max(mean / 10);
        is_uneven.then(|| format!("uneven, from {least} to {most} per member"))
    }

    fn total(&self) -> i64 {
        self.0.values().copied().map(i64::from).sum()
    }

    /// How many more clients may be disconnected now, if there are `expected` clients in all.
    fn disconnects_max(&self, expected: i64) -> i32 {
        let reconnecting = (expected - self.total()).clamp(0, RECONNECTING_MAX);
        (RECONNECTING_MAX - reconnecting) as i32
    }

    /// Returns the mean number of clients per member, rounded up so that there is a place for every
    /// client.
    fn mean(&self) -> i32 {
        (self.total() as f64 / self.0.len() as f64).ceil() as i32
    }
}

struct Rebalancing<'a> {
    arguments: &'a RebalanceArgs,
    began: Instant,
    closed: u64,
    progress: Progress,
}

/// A Ferrokeeper member that accepts clients.
struct Participant {
    id: ServerId,
    session: Client,
    before: RebalanceResponse,
}

impl Rebalancing<'_> {
    /// Lowers each member's limit steadily from its number of clients to the mean.
    fn run(&mut self, ensemble: &Ensemble<'_>) -> Result<(), Failure> {
        let mut spread = Spread::of(&ensemble.survey);
        let mut members = Vec::new();
        for (&id, clients) in &mut spread.0 {
            if !ensemble.survey.member(id).is_some_and(Member::is_java) {
                let session = drain::session(ensemble, id)?;
                let before = self.ask(&session, i32::MAX)?;
                *clients = before.clients;
                members.push(Participant {
                    id,
                    session,
                    before,
                });
            }
        }

        let mut total = spread.total();
        let first_mean = spread.mean();
        let mut mean = first_mean;
        let excess: i32 = members
            .iter()
            .map(|one| (one.before.clients - mean).max(0))
            .sum();

        let over = self.arguments.over;
        let began = self.began;
        let time_left = || over.saturating_sub(began.elapsed());
        let time_planned = time_left().max(ROUND);
        let mut closed_at = Instant::now();

        while began.elapsed() < over.saturating_add(STEP_TIMEOUT) {
            let share_left = time_left().div_duration_f64(time_planned);
            let mut is_done = true;
            let mut returned = 0;
            let mut budget = spread.disconnects_max(total);
            for member in &members {
                let allowance = f64::from((member.before.clients - mean).max(0)) * share_left;
                let clients_max = (mean + allowance as i32).max(spread.0[&member.id] - budget);
                let counts = self.ask(&member.session, clients_max)?;

                budget = (budget - counts.closed).max(0);
                if counts.closed > 0 {
                    closed_at = Instant::now();
                }
                let has_none_to_move = counts.clients <= mean || counts.movable == 0;
                is_done &= counts.closed == 0 && has_none_to_move;
                returned += counts.returned - member.before.returned;
                spread.0.insert(member.id, counts.clients);
                self.closed += u64::from(counts.closed.unsigned_abs());
            }
            self.progress.at(self.closed);

            // New clients raise the mean, but clients that are on their way must not lower the
            // mean.
            mean = first_mean.max(spread.mean());
            if closed_at.elapsed() > RETURN_TIME {
                // The missing clients have left for good.
                total = spread.total();
            }

            if is_done && spread.total() >= total {
                break;
            }
            // If no client knows the emptier members, every client would be disconnected in vain.
            if returned > excess {
                thread::sleep(RETURN_TIME);
                break;
            }

            thread::sleep(ROUND);
        }
        Ok(())
    }

    fn ask(&self, session: &Client, clients_max: i32) -> Result<RebalanceResponse, Failure> {
        let request = RebalanceRequest {
            clients_max,
            moves_owners: self.arguments.with_ephemerals,
        };
        session
            .ask(AdminCommand::REBALANCE, &request)
            .map_err(drain::failure)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_that_are_not_back_delay_further_disconnects() {
        let spread = Spread([(ServerId(1), 9000), (ServerId(2), 1000)].into());
        let budgets = [9000, 10_000, 10_400, 12_000].map(|all| spread.disconnects_max(all));
        assert_eq!(budgets, [500, 500, 100, 0]);
    }

    #[test]
    fn small_differences_are_no_imbalance() {
        let is_uneven = |counts: &[i32]| {
            let spread = Spread((1..).map(ServerId).zip(counts.iter().copied()).collect());
            spread.imbalance().is_some()
        };
        assert!(is_uneven(&[6689, 4292, 3199, 835, 0]));
        assert!(is_uneven(&[1101, 950, 949]) && is_uneven(&[1050, 1051, 899]));
        assert!(!is_uneven(&[1100, 1000, 900]) && !is_uneven(&[30, 0, 0]));
        assert!(!is_uneven(&[500]) && !is_uneven(&[]));
    }
}
