//! `ls`, `get`, `set`, `create`, `rm`, `stat` and `watch`: the shell's most common commands, for
//! pipes and scripts. They share the shell's requests and JSON, print only data to stdout, and work
//! with any ZooKeeper server.

use std::ffi::{OsStr, OsString};
use std::io::{self, IsTerminal, Write};
use std::os::unix::ffi::OsStrExt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};

use clap::{Args, Subcommand};
use client::pipelined::ANY_VERSION;
use client::shell::{self, print};
use client::{CallError, Client, CreateKind, Watch, WatchKind, WatchedEvent, acl};
use proto::{Acl, ErrorCode, EventType, KeeperState};
use serde_json::json;

use crate::common::arguments::Environment;
use crate::common::error::{Error, FAILED, Result, bail};
use crate::common::output::{Output, stdout};
use crate::common::progress::{Progress, note};
use crate::common::remote::{Remote, RemoteArgs};
use crate::common::text::escaped;

const NOT_FOUND: u8 = 3;
const CONFLICT: u8 = 4;
const EXIT_CODES: &str = "Exit codes: 0 done, 1 failed, 2 wrong arguments, 3 no such znode, 4 conflict: the znode \
    exists, has children, or has another version.";
/// How many events may wait for a slow reader of stdout.
const EVENTS_MAX: usize = 100_000;

#[derive(Debug, PartialEq, Subcommand)]
pub enum ZnodeTool {
    /// List the children of a znode, one per line
    #[command(mut_arg("path", |path| path.required(false).default_value("/")))]
    Ls {
        #[command(flatten)]
        znode: Znode,
        /// List the paths of the znode and of all its descendants
        #[arg(long, short, short_alias = 'R')]
        recursive: bool,
    },
    /// Read the value of a znode. A pipe gets the exact bytes
    Get(Znode),
    /// Write the value of an existing znode
    Set {
        #[command(flatten)]
        znode: Znode,
        /// The new value, or - for stdin
        #[arg(allow_negative_numbers = true)]
        value: OsString,
        #[command(flatten)]
        condition: Condition,
    },
    /// Create a znode, and print its path
    // The name of a sequential znode may be empty, so a final slash counts.
    #[command(mut_arg("path", |path| path.value_parser(clap::value_parser!(String))))]
    Create(CreateArgs),
    /// Delete a znode, and with -r its descendants
    Rm {
        #[command(flatten)]
        znode: Znode,
        /// Also delete all descendants
        #[arg(long, short, short_alias = 'R', conflicts_with = "if_version")]
        recursive: bool,
        #[command(flatten)]
        condition: Condition,
    },
    /// Show the versions, times, size and owner of a znode
    Stat(Znode),
    /// Print a line for each change of a znode, with the value that the znode has by then
    Watch {
        #[command(flatten)]
        znode: Znode,
        /// Also watch all descendants
        #[arg(long, short, short_alias = 'R')]
        recursive: bool,
        /// Exit after the first change
        #[arg(long)]
        once: bool,
    },
}

#[derive(Debug, PartialEq, Args)]
#[command(after_help = EXIT_CODES)]
pub struct Znode {
    /// The znode's path, below the chroot if --server has one
    #[arg(value_parser = crate::online::tree::path)]
    path: String,
    #[command(flatten)]
    remote: RemoteArgs,
}

#[derive(Debug, PartialEq, Args)]
pub struct Condition {
    /// Fail unless the znode has this dataVersion
    #[arg(long, value_name = "VERSION", value_parser = clap::value_parser!(i32).range(0..))]
    if_version: Option<i32>,
}

#[derive(Debug, PartialEq, Args)]
pub struct CreateArgs {
    #[command(flatten)]
    znode: Znode,
    /// The value, or - for stdin
    #[arg(index = 2, allow_negative_numbers = true, default_value = "")]
    value: OsString,
    /// Create missing parents, empty and open to everybody
    #[arg(long, short)]
    parents: bool,
    /// Append a sequence number to the name
    #[arg(long, short)]
    sequential: bool,
    /// Keep running, and hold the znode until Ctrl-C
    #[arg(long, short)]
    ephemeral: bool,
    /// The entries of the ACL, separated by commas
    #[arg(
        long,
        value_name = "SCHEME:ID:PERMISSIONS",
        default_value = "world:anyone:cdrwa"
    )]
    #[arg(value_delimiter = ',', value_parser = acl::parse_strictly)]
    acl: Vec<Acl<'static>>,
}

pub(crate) fn run(tool: &ZnodeTool, environment: &Environment) -> Result<()> {
    let (ZnodeTool::Ls { znode, .. }
    | ZnodeTool::Get(znode)
    | ZnodeTool::Set { znode, .. }
    | ZnodeTool::Create(CreateArgs { znode, .. })
    | ZnodeTool::Rm { znode, .. }
    | ZnodeTool::Stat(znode)
    | ZnodeTool::Watch { znode, .. }) = tool;
    let session = Session::open(&znode.remote.open(environment)?)?;

    let path = &znode.path;
    let version = |condition: &Condition| condition.if_version.unwrap_or(ANY_VERSION);
    match tool {
        ZnodeTool::Ls {
            recursive: true, ..
        } => session.list_tree(path),
        ZnodeTool::Ls { .. } => session.list(path),
        ZnodeTool::Get(_) => session.get(path),
        ZnodeTool::Set {
            value, condition, ..
        } => session.set(path, value, version(condition)),
        ZnodeTool::Create(arguments) => session.create(arguments),
        ZnodeTool::Rm {
            recursive: true, ..
        } => session.delete_tree(path),
        ZnodeTool::Rm { condition, .. } => session.delete(path, version(condition)),
        ZnodeTool::Stat(_) => session.stat(path),
        ZnodeTool::Watch {
            recursive, once, ..
        } => {
            let kind = if *recursive {
                WatchKind::Recursive
            } else {
                WatchKind::Persistent
            };
            session.watch(path, kind, *once)
        }
    }
}

struct Session {
    client: Client,
    output: Output,
    events: mpsc::Receiver<WatchedEvent>,
    has_dropped_events: Arc<AtomicBool>,
}

impl Session {
    fn open(remote: &Remote) -> Result<Session> {
        let (sender, events) = mpsc::sync_channel(EVENTS_MAX);
        let has_dropped_events = Arc::<AtomicBool>::default();
        let has_dropped = has_dropped_events.clone();
        // Must not block: the same thread sends the pings, and delivers the responses.
        let client = remote.session_with(Arc::new(move |event| {
            has_dropped.fetch_or(sender.try_send(event).is_err(), Ordering::Relaxed);
        }))?;

        // The script's previous command may have written at another member.
        crate::online::tree::sync(&client)?;
        Ok(Session {
            client,
            output: remote.output,
            events,
            has_dropped_events,
        })
    }

    fn list(&self, path: &str) -> Result<()> {
        let (mut children, _) = self.client.get_children(path, Watch::None)?;
        children.sort_unstable();
        let json = json!({ "path": path, "children": children });
        self.output.print(children.join("\n"), json)
    }

    fn list_tree(&self, path: &str) -> Result<()> {
        let mut paths = Vec::new();
        self.client.visit(path, Watch::None, |path| -> Result<()> {
            paths.push(path.to_owned());
            Ok(())
        })?;
        self.output
            .print(paths.join("\n"), json!({ "paths": paths }))
    }

    fn get(&self, path: &str) -> Result<()> {
        let (value, stat) = self.client.get_data(path, Watch::None)?;
        let bytes = value.as_deref().unwrap_or_default();
        if !self.output.is_json() && !io::stdout().is_terminal() {
            stdout().write_all(bytes)?;
            return Ok(stdout().flush()?);
        }

        let mut json = json!({ "path": path });
        print::add_data(&mut json, value.as_deref());
        json["stat"] = print::stat_json(&stat);
        self.output.print(String::from_utf8_lossy(bytes), json)
    }

    fn set(&self, path: &str, value: &OsStr, version: i32) -> Result<()> {
        let value = read_value(value)?;
        let stat = self.client.set_data(path, &value, version)?;
        let json = json!({ "path": path, "stat": print::stat_json(&stat) });
        self.output.print("", json)
    }

    fn create(&self, arguments: &CreateArgs) -> Result<()> {
        let path = &arguments.znode.path;
        let value = read_value(&arguments.value)?;
        let kind = CreateKind {
            ephemeral: arguments.ephemeral,
            sequential: arguments.sequential,
            ..CreateKind::default()
        };

        let create = || self.client.create(path, Some(&value), &arguments.acl, kind);
        let created = match create() {
            Err(error) if error.code() != ErrorCode::NO_NODE => return Err(error.into()),
            Err(_) if arguments.parents => {
                self.client.create_parents(path)?;
                create()?
            }
            Err(_) => {
                let text = format!("{path}: the parent does not exist: add --parents");
                return Err(Error::exit(NOT_FOUND, text));
            }
            Ok(created) => created,
        };

        self.output.print(&created, json!({ "created": created }))?;
        if kind.ephemeral {
            note(format!("holding {created} until Ctrl-C"));
            // Without a watch, only the end of the session ends the wait.
            self.next_change()?;
        }
        Ok(())
    }

    fn delete(&self, path: &str, version: i32) -> Result<()> {
        self.client.delete(path, version)?;
        self.output.print("", json!({ "deleted": 1 }))
    }

    fn delete_tree(&self, path: &str) -> Result<()> {
        if path == "/" {
            return Err(Error::wrong("the root cannot be deleted: name a subtree"));
        }

        let progress = Progress::new("deleting znodes", 0);
        let Some(count) = self.client.delete_all(path, None)? else {
            bail!(
                "{path}: some znodes remain: ACLs protect them, or another client changes the subtree"
            );
        };
        drop(progress);
        self.output.print("", json!({ "deleted": count }))
    }

    fn stat(&self, path: &str) -> Result<()> {
        let stat = self.client.exists(path, Watch::None)?;
        let stat = stat.ok_or_else(|| CallError::at(path, ErrorCode::NO_NODE))?;
        let json = json!({ "path": path, "stat": print::stat_json(&stat) });
        self.output.print(print::stat_lines(&stat), json)
    }

    fn watch(&self, path: &str, kind: WatchKind, is_once: bool) -> Result<()> {
        // A server accepts a watch on an unreadable znode, and then withholds the events.
        match self.client.get_data(path, Watch::None) {
            Err(error) if error.code() != ErrorCode::NO_NODE => return Err(error.into()),
            _ => self.client.add_watch(path, kind)?,
        }

        note(format!("watching {path}"));
        loop {
            self.print_change(&self.next_change()?)?;
            if is_once {
                return Ok(());
            }
        }
    }

    fn print_change(&self, event: &WatchedEvent) -> Result<()> {
        let path = event.path.as_deref().unwrap_or_default();
        let mut text = format!("{} {path}", print::java_name(event.kind.name()));
        let mut json = print::event_json(event);

        // An event carries no value, and the znode may be gone by now.
        let has_new_value = matches!(
            event.kind,
            EventType::NODE_CREATED | EventType::NODE_DATA_CHANGED
        );
        if has_new_value && let Ok((value, _)) = self.client.get_data(path, Watch::None) {
            print::add_data(&mut json, value.as_deref());
            if let Some(value) = value.filter(|value| !value.is_empty()) {
                text += &format!(" {}", escaped(&String::from_utf8_lossy(&value)));
            }
        }

        self.output.print(text, json)
    }

    /// Waits for a watch's event. Fails when the session ends.
    fn next_change(&self) -> Result<WatchedEvent> {
        let mut is_connected = true;
        for event in &self.events {
            if self.has_dropped_events.load(Ordering::Relaxed) {
                bail!("changes come faster than they can be printed: watch a smaller subtree");
            }

            match event.state {
                _ if event.kind != EventType::NONE => return Ok(event),
                KeeperState::DISCONNECTED if is_connected => {
                    is_connected = false;
                    note(
                        "disconnected: changes and an expiry go unnoticed until a server responds again",
                    );
                }
                KeeperState::SYNC_CONNECTED if !is_connected => {
                    is_connected = true;
                    note("reconnected");
                }
                KeeperState::EXPIRED | KeeperState::AUTH_FAILED => break,
                _ => {}
            }
        }

        let id = self.client.session_id();
        bail!("the session has ended: `ferrokeeper session {id}` shows why")
    }
}

/// Returns the argument, or stdin for `-`. Without that request, stdin may belong to the loop of a
/// script.
fn read_value(argument: &OsStr) -> io::Result<Vec<u8>> {
    if argument == "-" {
        return shell::read_data(io::stdin());
    }
    Ok(argument.as_bytes().to_vec())
}

impl From<CallError> for Error {
    fn from(error: CallError) -> Error {
        let (code, path) = match error {
            CallError::Path(why) => return Error::wrong(escaped(&why.to_string())),
            CallError::Server(code, path) => (code, path.unwrap_or_default()),
        };

        let (exit_code, why) = match code {
            ErrorCode::NO_NODE => (NOT_FOUND, "no such znode"),
            ErrorCode::NODE_EXISTS => (CONFLICT, "the znode exists: `set` changes its value"),
            ErrorCode::NOT_EMPTY => (CONFLICT, "the znode has children: add --recursive"),
            ErrorCode::BAD_VERSION => (
                CONFLICT,
                "the znode has another version, which `stat` shows",
            ),
            ErrorCode::NO_AUTH => (FAILED, "permission denied: give credentials with --auth"),
            ErrorCode::CONNECTION_LOSS => (
                FAILED,
                "the connection was lost, so the result is unknown. A value above jute.maxbuffer has that effect too",
            ),
            _ => return Error::failed(format!("{path}: the request failed with {code}")),
        };
        Error::exit(exit_code, format!("{path}: {why}"))
    }
}
