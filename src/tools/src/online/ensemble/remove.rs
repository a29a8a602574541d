//! `ferrokeeper ensemble remove`: takes a member out of the configuration.

use std::time::{Duration, Instant};

use base::ids::ServerId;
use clap::Args;
use proto::membership::Membership;
use zab::quorum::is_quorum;

use super::change;
use super::change::{Ensemble, Step};
use super::survey::Member;
use crate::common::arguments::Environment;
use crate::common::error::{Failure, Result, bail};
use crate::common::progress::Progress;
use crate::common::remote::RemoteArgs;

/// How long a refused hand-over is repeated.
const HAND_OVER_PATIENCE: Duration = Duration::from_secs(30);

#[derive(Debug, PartialEq, Args)]
#[command(
    after_help = "Example:\n  ferrokeeper ensemble remove 4 --server zk1:2181 --auth digest:super:PASSWORD\n\n\
    Drain a running member first, and stop it afterwards.\n\
    Exit codes: 0 removed, 1 refused or failed, 2 wrong arguments."
)]
pub(crate) struct RemoveArgs {
    /// The member's id
    #[arg(value_parser = change::server_id)]
    id: ServerId,
    #[command(flatten)]
    remote: RemoteArgs,
}

pub(super) fn run(arguments: &RemoveArgs, environment: &Environment) -> Result<()> {
    let remote = &arguments.remote.open(environment)?;
    let id = arguments.id;
    let progress = Progress::new(format!("removing server {id}"), 0);
    let mut ensemble = Ensemble::find(remote)?;
    ensemble.measure_lag();
    let was_running = ensemble.report(id).is_some();

    let began = Instant::now();
    let mut was_sent = false;
    let membership = ensemble.retry(|ensemble| {
        let (client, current) = ensemble.configuration()?;
        if was_sent && !current.servers.contains_key(&id) {
            return Ok(current);
        }

        match check(&current, id, &|id| ensemble.is_available(id)) {
            // The first attempt may have caused an election.
            Err(why) if was_sent => return Err(Failure::Transient(why)),
            checked => checked.map_err(Failure::refused)?,
        }
        ensemble.check_reconfig_enabled(Some(id))?;

        was_sent = true;
        // Without a hand-over, which Java members may prevent, the change itself moves leadership,
        // with a longer pause.
        let has_java = ensemble.survey.members.iter().any(Member::is_java);
        match ensemble.move_leadership(id, &current) {
            Err(Failure::Transient(_)) if has_java || began.elapsed() > HAND_OVER_PATIENCE => {}
            Err(failure) => return Err(failure),
            Ok(_) => {}
        }

        let next = ensemble.reconfigure(&client, &current, Step::Leave(id))?;
        next.ok_or_else(|| Failure::transient(change::NO_NEW_QUORUM))
    })?;
    drop(progress);

    let advice = if was_running {
        "stop it now, because it still serves clients"
    } else {
        "do not start it again"
    };
    let voters = change::describe_voters(&membership);
    let text = format!("server {id} is removed: {advice}. {voters}");
    remote
        .output
        .print(text, change::result_json(id, &membership))
}

/// Checks that the member can be removed: the ensemble has no groups, and the remaining voters that
/// are available form a quorum.
fn check(
    current: &Membership,
    id: ServerId,
    is_available: &dyn Fn(ServerId) -> bool,
) -> Result<(), String> {
    change::check_member(current, id)?;
    change::check_no_groups(current)?;

    let mut next = current.clone();
    next.servers.remove(&id);
    let voters = || next.voter_ids();
    if voters().next().is_none() {
        bail!("server {id} is the only voter: add another one first");
    }
    if !is_quorum(&next, is_available) {
        bail!(
            "removing server {id} would leave no quorum: of the remaining voters ({}), these are down, lagging or \
             drained: {}. Bring them back, or remove them first",
            ServerId::list(voters()),
            ServerId::list(voters().filter(|id| !is_available(*id))),
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::voters;

    #[test]
    fn removal_must_leave_a_serving_quorum() {
        let refusal = |count, id, down: &[i64]| {
            let checked = check(&voters(count), ServerId(id), &|id| !down.contains(&id.0));
            checked.err().unwrap_or_default()
        };
        assert_eq!(refusal(3, 1, &[]), "");
        assert_eq!(refusal(3, 1, &[1]), "");
        assert_eq!(refusal(5, 1, &[2]), "");
        assert!(
            refusal(3, 1, &[2]).contains("voters (2, 3), these are down, lagging or drained: 2.")
        );
        assert!(refusal(5, 1, &[2, 3]).contains("no quorum"));
        assert!(refusal(1, 1, &[]).contains("only voter"));
        assert!(refusal(3, 4, &[]).ends_with("the members are 1, 2, 3"));
    }
}
