//! `ferrokeeper log-level`: shows the log level of the members, or raises the level for a limited
//! time.

use std::time::Duration;

use base::ids::ServerId;
use base::time::AsMillis;
use clap::{Args, Subcommand};
use proto::additions::admin::{AdminCommand, LogLevelRequest, LogLevelResponse};
use serde_json::json;
use telemetry::logging::level::RAISED_MAX;

use crate::common::arguments::Environment;
use crate::common::error::{Error, Result, bail};
use crate::common::remote::{Remote, RemoteArgs, in_parallel};
use crate::common::text::escaped;
use crate::common::time;
use crate::online::ensemble::survey::{Member, Survey};

#[derive(Debug, PartialEq, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Example: ferrokeeper log-level set debug --for 15m --member 2\n\n\
    Needs all permissions on the root znode, which everybody has by default, and members that serve. A member never \
    logs less than it was started with (RUST_LOG), and returns to that level at a restart.\n\n\
    Exit codes: 0 done; 1 failed for at least one member; 2 wrong arguments."
)]
pub struct LogLevelArgs {
    #[command(subcommand)]
    change: Option<Change>,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, PartialEq, Subcommand)]
enum Change {
    /// Raise the log level to debug or trace for a limited time
    Set {
        #[arg(value_parser = ["info", "debug", "trace"])]
        level: String,
        /// How long the level applies, at most 24h
        #[arg(long = "for", value_name = "DURATION", default_value = "10m", value_parser = duration)]
        duration: Duration,
        #[command(flatten)]
        target: Target,
    },
    /// Return to the configured log level
    Reset(Target),
}

#[derive(Debug, PartialEq, Args)]
struct Target {
    /// Only this member, instead of all
    #[arg(long, value_name = "ID")]
    member: Option<i64>,
    #[command(flatten)]
    remote: RemoteArgs,
}

fn duration(text: &str) -> Result<Duration, String> {
    let duration = time::duration(text)?;
    if duration.is_zero() || duration > RAISED_MAX {
        return Err("the time is between 1s and 24h".to_owned());
    }
    Ok(duration)
}

pub(crate) fn run(arguments: &LogLevelArgs, environment: &Environment) -> Result<()> {
    let (target, level, duration) = match &arguments.change {
        None => (&arguments.target, "", Duration::ZERO),
        Some(Change::Reset(target)) => (target, "info", Duration::ZERO),
        Some(Change::Set {
            target,
            level,
            duration,
        }) => (target, level.as_str(), *duration),
    };

    let remote = target.remote.open(environment)?;
    let survey = Survey::take(&remote);
    let members = select(&survey, target.member.map(ServerId))?;

    let request = LogLevelRequest {
        level: level.to_owned(),
        for_ms: duration.millis_i64(),
    };
    let results = in_parallel(members, |member| (member, ask(&remote, member, &request)));

    let mut text = String::new();
    let mut failures = Vec::new();
    let mut members = Vec::new();
    for (member, result) in &results {
        match result {
            Ok(state) => {
                let seconds_left = (state.left_ms.max(0) as u64).div_ceil(1000);
                text += &(escaped(&format!(
                    "{}: {}",
                    member.name(),
                    describe(state, seconds_left)
                )) + "\n");
                members.push(json!({
                    "id": member.id,
                    "level": state.level,
                    "configured_level": state.configured,
                    "seconds_left": seconds_left,
                }));
            }
            Err(why) => {
                failures.push(escaped(&format!("{}: {why}", member.name())));
                members.push(json!({ "id": member.id, "error": why.to_string() }));
            }
        }
    }

    // A member's failure goes before an error of the output, because a closed pipe would end with
    // exit code 0.
    let written = remote.output.print(text, json!({ "members": members }));
    if !failures.is_empty() {
        return Err(Error::failed(failures.join("\n")));
    }
    written
}

fn select(survey: &Survey, id: Option<ServerId>) -> Result<Vec<&Member>> {
    let all = Vec::from_iter(&survey.members);
    // If nobody responds, the reasons say more than that the id is unknown.
    let has_report = all.iter().any(|member| member.report.is_ok());
    let id = match id {
        Some(id) if has_report => id,
        _ => return Ok(all),
    };

    let unknown = format!(
        "there is no server {}: `ferrokeeper ensemble` lists the members",
        id.0
    );
    let member = survey.member(id).ok_or_else(|| Error::failed(unknown))?;
    Ok(vec![member])
}

fn ask(remote: &Remote, member: &Member, request: &LogLevelRequest) -> Result<LogLevelResponse> {
    if member.is_java() {
        bail!("a Java server takes its log level from logback.xml");
    }

    let client = remote.admin_session(member).map_err(Error::failed)?;
    let response = client.ask(AdminCommand::LOG_LEVEL, request);
    response.map_err(Error::failed)
}

fn describe(state: &LogLevelResponse, seconds_left: u64) -> String {
    let level = &state.level;
    let configured = &state.configured;
    if seconds_left == 0 || level == configured {
        return level.clone();
    }

    let left = match seconds_left {
        seconds @ ..120 => format!("{seconds} s"),
        seconds => format!("{} min", seconds.div_ceil(60)),
    };
    format!("{level} for {left}, then {configured}")
}
