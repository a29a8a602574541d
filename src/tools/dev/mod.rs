//! `ferrokeeper dev`: a throwaway ensemble on one machine, with faults on demand. Corresponds to Java's
//! `ControllerService`, but the servers know nothing of the faults: they are ordinary processes behind a proxy.
//!
//! ```text
//! client -> 127.0.0.1:PORT  proxy -> 127.0.0.2:PORT  member
//!                             ^                        ^
//! `dev kill`, HTTP -----> control ------ signals ------+
//! ```

mod control;
mod directory;
mod ensemble;
mod member;
mod proxy;
mod supervisor;

use std::os::unix::process::parent_id;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, value_parser};
use datatree::auth::digest::{self, Algorithm};
use directory::Directory;
use ensemble::Ensemble;
use member::Member;
use proxy::Proxy;
use serde_json::json;
use supervisor::{Action, Supervisor};
use tokio::signal::unix::{SignalKind, signal};

use crate::arguments::Environment;
use crate::digest::random_password;
use crate::error::Result;
use crate::output::Output;

const PARENT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The limits of ZooKeeper's sample configuration, with a shorter tick so that a session can be as short as a second.
const DEFAULT_SETTINGS: &str = "\
tickTime=500
initLimit=40
syncLimit=20
maxSessionTimeout=40000
maxClientCnxns=0
reconfigEnabled=true
";

#[derive(Clone, Debug, PartialEq, Eq, Args)]
#[command(after_help = "Example:\n  \
    ferrokeeper dev --port 2181\n  \
    ferrokeeper dev kill leader      # in another terminal\n\n\
    The members and their data end with this process or its parent. See `ferrokeeper help development`.\n\
    Exit codes: 0 done, 1 failed, 2 wrong arguments.")]
pub struct DevArgs {
    /// What to do to a running `dev`. Without an action, a new ensemble starts
    #[arg(conflicts_with_all = ["members", "port", "zookeeper_elections", "set"])]
    action: Option<Action>,
    /// MEMBER is an id, `leader` or `all`. SESSION is a hexadecimal id or `all`
    #[arg(value_name = "MEMBER|SESSION|PATH|TIME")]
    argument: Option<String>,
    /// How many members to start
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u16).range(1..=9))]
    members: u16,
    /// The client port of member 1. The other members take the next ports [default: free ports]
    #[arg(long, value_parser = value_parser!(u16).range(1..=65_500))]
    port: Option<u16>,
    /// Elect as ZooKeeper does: an election disconnects all clients, and a frozen leader stays for 10 s
    #[arg(long)]
    zookeeper_elections: bool,
    /// A line for each member's zoo.cfg. May be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// For an action: the control URL that `dev` printed [default: your only running `dev`]
    #[arg(long, env = "FERROKEEPER_DEV", hide_env_values = true)]
    control: Option<String>,
    #[arg(long, hide = true)]
    janitor: bool,
    #[command(flatten)]
    output: Output,
}

pub(super) fn run(arguments: &DevArgs, environment: &Environment) -> Result<()> {
    if arguments.janitor {
        return directory::run_janitor();
    }
    if let Some(action) = arguments.action {
        let given = arguments.control.clone().filter(|url| !url.is_empty());
        let url = given.map_or_else(directory::find_control_url, Ok)?;
        let argument = arguments.argument.as_deref().unwrap_or_default();
        return control::send(&url, action, argument, arguments.output);
    }
    let parent = parent_id();
    let directory = Directory::create()?;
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
            result = serve(arguments, &flags, &directory) => result,
            () = orphaned(parent) => Ok(()),
            _ = terminate.recv() => Ok(()),
            _ = interrupt.recv() => Ok(()),
        }
    });
    // Drops all tasks, and with them the members, which pin the directory.
    runtime.shutdown_background();
    result
}

/// Polls, because a parent-death signal would also come when only a thread of a test runner ends.
async fn orphaned(parent: u32) {
    while parent_id() == parent {
        tokio::time::sleep(PARENT_POLL_INTERVAL).await;
    }
}

async fn serve(arguments: &DevArgs, flags: &[String], directory: &Directory) -> Result<()> {
    let credentials = format!("super:{}", random_password()?);
    let port = |id: u16| arguments.port.map_or(0, |first| first + id - 1);
    let members = (1..=arguments.members).map(|id| Member::new(id, port(id), flags, directory));
    let members = members.collect::<Result<Vec<_>>>()?;
    let connect = Vec::from_iter(members.iter().map(Member::address)).join(",");
    let dashboard = members[0].dashboard();
    let supervisor = Arc::new(Supervisor {
        ensemble: Ensemble::configure(members, &settings(arguments, &credentials))?.into(),
        proxy: Proxy::default(),
    });
    let (port, control) = control::bind(supervisor.clone())?;
    // Before the members serve, so that an action that comes early waits instead of failing.
    let _published = directory.publish_control_url(&control)?;
    supervisor.execute(Action::Heal, "").await?;

    let path = directory.path.to_string_lossy();
    let auth = format!("digest:{credentials}");
    let text = format!(
        "Connect string  {connect}\n\
         Dashboard       {dashboard}\n\
         Logs and data   {path}\n\n\
         export FERROKEEPER_SERVER={connect}\n\
         export FERROKEEPER_AUTH={auth}\n\
         export FERROKEEPER_DEV={control}\n\n\
         Try `ferrokeeper dev kill leader`. Ctrl-C stops the members, and deletes their data."
    );
    let json = json!({
        "connect": connect,
        "dashboard": dashboard,
        "directory": path,
        "auth": auth,
        "control": control,
    });
    arguments.output.print(text, json)?;
    port.run().await;
    Ok(())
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
