//! `ferrokeeper dev`: a throwaway ensemble on one machine, with faults on demand. Corresponds to
//! Java's `ControllerService`, but the servers know nothing of the faults: they are ordinary
//! processes behind a proxy.
//!
//! ```text
//! client -> 127.0.0.1:PORT  proxy -> 127.0.0.2:PORT  member
//!                             ^                        ^
//! `dev kill`, HTTP -----> control ------ signals ------+
//! ```
//!
//! On a machine that has only 127.0.0.1, the member listens there, on another port.

mod control;
mod detach;
mod directory;
mod ensemble;
mod member;
mod narration;
mod port;
mod proxy;
mod supervisor;

use std::os::unix::process::parent_id;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, ValueHint, value_parser};
use datatree::auth::digest::{self, Algorithm};
use directory::{Directory, open_log};
use ensemble::{Ensemble, OWN_KEYS};
use member::Member;
use nix::unistd::setsid;
use port::{DEFAULT_PORT, Port};
use serde_json::json;
use supervisor::{Action, Supervisor};
use tokio::signal::unix::{SignalKind, signal};

use crate::common::arguments::Environment;
use crate::common::error::Result;
use crate::common::output::Output;
use crate::common::password::random_password;
use crate::common::progress;

const PARENT_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Has the messages of a detached `dev`.
const LOG_FILE: &str = "dev.log";

/// The limits of ZooKeeper's sample configuration, with a shorter tick so that a session can be as
/// short as a second.
const DEFAULT_SETTINGS: &str = "\
tickTime=500
initLimit=40
syncLimit=20
maxSessionTimeout=40000
maxClientCnxns=0
reconfigEnabled=true
";

#[derive(Debug, PartialEq, Args)]
#[command(after_help = "Example:\n  \
    ferrokeeper dev\n  \
    ferrokeeper dev kill leader      # in another terminal\n\n\
    Without --detach, the members end with this process or its parent. See `ferrokeeper help development`.\n\
    Exit codes: 0 done, 1 failed, 2 wrong arguments.")]
pub struct DevArgs {
    /// What to do to a running `dev`. Without an action, a new ensemble starts
    #[arg(conflicts_with_all = ["members", "port", "zookeeper_elections", "set", "data_dir", "detach"])]
    action: Option<Action>,
    /// MEMBER is an id, `leader`, `follower` or `all`. SESSION is a hexadecimal id or `all`
    #[arg(value_name = "MEMBER|SESSION|PATH|TIME")]
    operands: Vec<String>,
    /// How many members to start
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u16).range(1..=9))]
    members: u16,
    /// The client port of member 1. The other members take the next ports. 0 takes any free ports
    /// [default: 2181 if that is free, otherwise 0]
    #[arg(long, value_parser = value_parser!(u16).range(..=65_500))]
    port: Option<u16>,
    /// Elect as ZooKeeper does: an election disconnects all clients, and a frozen leader stays for
    /// 10 s
    #[arg(long)]
    zookeeper_elections: bool,
    /// A line for each member's zoo.cfg. May be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = setting)]
    set: Vec<String>,
    /// Keep the data and logs in this directory, and continue with the data that is there
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    data_dir: Option<PathBuf>,
    /// Return once the members serve, and run in the background until `dev stop`
    #[arg(long)]
    detach: bool,
    /// For an action: the control URL that `dev` printed [default: your only running `dev`]
    #[arg(long, env = "FERROKEEPER_DEV", hide_env_values = true)]
    control: Option<String>,
    #[arg(long, hide = true)]
    janitor: bool,
    #[arg(long, hide = true)]
    in_background: bool,
    #[command(flatten)]
    output: Output,
}

/// Validates a value of `--set`, and rejects unknown keys, keys without effect, and the keys that
/// `dev` sets. A server only warns of a key that has no effect, and nobody reads the log of a
/// throwaway member.
fn setting(line: &str) -> Result<String, String> {
    let (key, _) = line.split_once('=').ok_or("write KEY=VALUE")?;
    let key = key.trim();
    if OWN_KEYS.contains(&key) {
        return Err(format!(
            "`dev` sets {key} itself: see --port and --data-dir"
        ));
    }

    config::check_key(key).map_err(|e| e.to_string())?;
    Ok(line.to_owned())
}

pub(crate) fn run(arguments: &DevArgs, environment: &Environment) -> Result<()> {
    if arguments.janitor {
        return directory::run_janitor();
    }

    if let Some(action) = arguments.action {
        let given = arguments.control.clone().filter(|url| !url.is_empty());
        let url = given.map_or_else(directory::find_control_url, Ok)?;
        let argument = arguments.operands.join(" ");
        return control::send(&url, action, &argument, arguments.output);
    }

    if arguments.in_background {
        setsid().map_err(std::io::Error::from)?;
    } else if arguments.detach {
        return detach::start_in_background();
    }

    let parent = parent_id();
    // One thread, because the kernel kills a member when the thread that started the member ends.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;

    let flag = |(key, value)| format!("-D{key}={value}");
    let flags = Vec::from_iter(environment.server.iter().map(flag));
    let result = runtime.block_on(async {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        tokio::select! {
            result = serve(arguments, &flags) => result,
            () = wait_until_orphaned(parent), if !arguments.detach => Ok(()),
            _ = terminate.recv() => Ok(()),
            _ = interrupt.recv() => Ok(()),
        }
    });

    // Drops all tasks, and with them the members and the directory.
    runtime.shutdown_background();
    result
}

/// Waits until the parent process has ended. Polls, because a parent-death signal would also come
/// when only a thread of a test runner ends.
async fn wait_until_orphaned(parent: u32) {
    while parent_id() == parent {
        tokio::time::sleep(PARENT_POLL_INTERVAL).await;
    }
    progress::note("Stopping, because the parent process has ended. --detach keeps `dev` running.");
}

/// Starts the members and the control port, prints how to connect, and runs until `dev stop`.
async fn serve(arguments: &DevArgs, flags: &[String]) -> Result<()> {
    let credentials = format!("super:{}", random_password()?);
    let ensemble = prepare(arguments, flags, &credentials)?;
    let connect = Vec::from_iter(ensemble.members.iter().map(Member::address)).join(",");
    let dashboard = ensemble.members[0].dashboard();
    let directory = ensemble.directory.path.clone();

    let supervisor = Arc::new(Supervisor::new(ensemble, &credentials));
    let (port, control) = control::bind(supervisor.clone())?;
    // Before the members serve, so that an action that comes early waits instead of failing.
    let mut ensemble = supervisor.ensemble.lock().await;
    ensemble.directory.publish_control_url(&control)?;
    drop(ensemble);

    supervisor.execute(Action::Heal, "").await?;
    // So that the first leader is narrated too.
    supervisor.ensemble.lock().await.term = None;

    let path = directory.to_string_lossy();
    let stop = if arguments.detach {
        "`ferrokeeper dev stop`"
    } else {
        "Ctrl-C"
    };
    let fate = if arguments.data_dir.is_some() {
        "keeps"
    } else {
        "deletes"
    };
    let auth = format!("digest:{credentials}");
    let text = format!(
        "Connect string  {connect}\n\
         Dashboard       {dashboard}\n\
         Logs and data   {path}\n\n\
         export FERROKEEPER_SERVER={connect}\n\
         export FERROKEEPER_AUTH={auth}\n\
         export FERROKEEPER_DEV={control}\n\n\
         Try `ferrokeeper dev kill leader`. {stop} stops the members, and {fate} their data."
    );

    let json = json!({
        "connect": connect,
        "dashboard": dashboard,
        "directory": path,
        "auth": auth,
        "control": control,
    });
    arguments.output.print(text, json)?;
    if arguments.detach {
        detach::continue_in(&open_log(&directory.join(LOG_FILE))?)?;
    }

    tokio::select! {
        () = port.run() => Ok(()),
        () = supervisor.stopped.notified() => Ok(()),
        result = supervisor.watch() => result,
    }
}

/// Takes the ports and the directory, and writes the members' files.
fn prepare(arguments: &DevArgs, flags: &[String], credentials: &str) -> Result<Ensemble> {
    let ports = Port::for_clients(arguments.port, arguments.members.into())?;

    // The janitor of a detached `dev` must not keep the caller's stderr open.
    let errors = if arguments.detach {
        Stdio::null()
    } else {
        Stdio::inherit()
    };
    let mut ensemble = Ensemble::new(Directory::create(errors)?);
    if let Some(path) = &arguments.data_dir {
        ensemble.directory.keep_data_in(path, arguments.members)?;
    }

    if arguments.port.is_none() && ports[0].number() != DEFAULT_PORT {
        progress::note(format!(
            "Port {DEFAULT_PORT} is in use: other commands need --server or FERROKEEPER_SERVER to reach this ensemble."
        ));
    }

    for (id, port) in (1..).zip(ports) {
        let member = Member::new(id, port, flags, &ensemble.directory)?;
        ensemble.members.push(member);
    }
    ensemble.configure(&settings(arguments, credentials))?;
    Ok(ensemble)
}

/// The lines of zoo.cfg that the user may override.
fn settings(arguments: &DevArgs, credentials: &str) -> String {
    format!(
        "{DEFAULT_SETTINGS}election.seamless={}\nDigestAuthenticationProvider.superDigest={}\n{}",
        !arguments.zookeeper_elections,
        digest::id_of(Algorithm::Sha1, credentials),
        arguments.set.join("\n")
    )
}
