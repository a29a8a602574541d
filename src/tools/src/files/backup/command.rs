//! The command line of `ferrokeeper backup`.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base::time::WallTime;
use clap::Args;
use client::tls::ClientTls;
use config::Config;
use serde_json::{Value, json};

use super::contents::{Check, Contents, Span};
use super::local::LocalServer;
use super::manifest::Manifest;
use super::remote::RemoteServer;
use super::retention::{Deleted, Retention};
use super::{BackupSummary, OnGap, RunOptions, rotation};
use crate::common::arguments::Environment;
use crate::common::error::{Error, Result};
use crate::common::progress::note;
use crate::common::remote::RemoteArgs;
use crate::common::{text, time};
use crate::files::common::data::QuarantineArgs;
use crate::files::common::owner::Owner;

const EXAMPLES: &str = "\
Examples:
  ferrokeeper backup --server zk1:2181 /backups/zk --keep 7d   from any machine, as the super user
  ferrokeeper backup zoo.cfg /backups/zk                       on the server's machine, whether the server runs or not

Each run checks that the files of earlier runs exist and have their sizes. If one that a restore
needs does not, the run takes a new snapshot. Only --verify finds changed bytes.

Exit codes: 0 the backup can be restored up to the zxid that is printed,
1 failed, 2 wrong arguments. See `ferrokeeper help manual-backups`.";

#[derive(Debug, PartialEq, Args)]
#[command(
    override_usage = "ferrokeeper backup [OPTIONS] --server <HOST:PORT> <DIR>\n       \
                      ferrokeeper backup [OPTIONS] <FILE> <DIR>",
    after_help = EXAMPLES
)]
pub struct BackupArgs {
    /// The backup's directory. To read the files of a server on this machine, put its configuration
    /// file first
    #[arg(value_name = "DIR", required = true, num_args = 1..=2)]
    paths: Vec<PathBuf>,
    /// Keep every time of this period restorable, and delete older files: 7d, 12h. By default
    /// nothing is deleted
    #[arg(long, value_name = "DURATION", value_parser = time::duration)]
    keep: Option<Duration>,
    /// Save the whole tree again, so that a restore has less of the log to replay
    #[arg(long)]
    full: bool,
    /// Also check the checksums of all earlier files, and take a new snapshot if a restore needs
    /// one that is damaged
    #[arg(long)]
    verify: bool,
    /// If the server has another history, as after a restore or a loss of its data, rename the
    /// backup to DIR.1 (or .2, ...) and start a new one. Each run then warns, until you delete the
    /// file HISTORY_CHANGED there
    #[arg(long)]
    rotate: bool,
    #[command(flatten)]
    quarantine: QuarantineArgs,
    #[command(flatten)]
    remote: RemoteArgs,
}

pub(crate) fn run(arguments: &BackupArgs, environment: &Environment) -> Result<()> {
    let (file, dir) = match &arguments.paths[..] {
        [dir] => (None, dir),
        [file, dir] => (Some(file), dir),
        _ => return Err(Error::wrong("name one directory for the backup")),
    };
    if dir.is_file() {
        let dir = dir.display();
        return Err(Error::wrong(format!(
            "{dir} is a file: name the backup's directory last"
        )));
    }
    if file.is_some() && arguments.remote.has_server_option() {
        return Err(Error::wrong(
            "name either a configuration file or --server, not both",
        ));
    }

    let (backup_owner, [dir]) = &Owner::of([dir.clone()])?;
    let retention = || {
        arguments.keep.map(|period| Retention {
            period,
            now: WallTime::now(),
        })
    };
    let manifest = backup_owner
        .run(|| Manifest::read(dir))?
        .unwrap_or_default();
    let whole = arguments.full || retention().is_some_and(|keep| keep.is_snapshot_due(&manifest));
    let options = RunOptions {
        whole,
        may_rotate: arguments.rotate,
        on_gap: OnGap::Snapshot,
        check: if arguments.verify {
            Check::Checksum
        } else {
            Check::Size
        },
    };

    let summary = match file {
        Some(file) => {
            let (data_owner, config) = Owner::of_server(environment.load(file)?)?;
            let config = arguments.quarantine.redirect(&config);
            let tls = client_tls(&config, &arguments.remote, environment);
            let server = LocalServer::open(&config, tls.as_deref(), data_owner)?;
            backup_owner.assume()?;
            super::take_local(&server, dir, options)?
        }
        None if arguments.quarantine.name.is_some() => {
            return Err(Error::wrong("--quarantine needs a configuration file"));
        }
        None => {
            let remote = arguments.remote.open(environment)?;
            let (first, others) = RemoteServer::connect(&remote)?;
            backup_owner.assume()?;
            super::members::take_from_any(first, others, dir, options)?
        }
    };

    let deleted = retention().map(|keep| keep.prune(dir)).transpose()?;
    let deleted = deleted.unwrap_or_default();

    let mut text = format!("backed up: {summary}");
    if deleted.files > 0 {
        let files = text::count(deleted.files, "file");
        let size = text::bytes(deleted.bytes);
        text += &format!("\ndeleted: {files} ({size}) that --keep no longer needs");
    }

    let contents = Contents::present(Manifest::read(dir)?.unwrap_or_default());
    text += &format!("\nyou can restore {}", contents.zxids());
    if let Some(times) = contents.times() {
        text += &format!(", or {times}");
    }

    let markers = rotation::renew_markers(dir)?;
    for marker in &markers {
        note(format!(
            "warning: the history has changed, so the ensemble may have lost data. When you have checked that, delete \
             {}. See `ferrokeeper help backups the-history-has-changed`",
            marker.display()
        ));
    }

    let json = json(&summary, deleted, &contents, !markers.is_empty());
    arguments.remote.output.print(text, json)
}

/// The TLS options, if the server has no plaintext port. Unusable options do not prevent a backup
/// from files.
fn client_tls(
    config: &Config,
    options: &RemoteArgs,
    environment: &Environment,
) -> Option<Arc<ClientTls>> {
    if !config.has_only_tls_port() {
        return None;
    }
    let tls = options.tls(environment);
    tls.inspect_err(|e| note(format!("warning: {e}"))).ok()?
}

fn json(
    summary: &BackupSummary,
    deleted: Deleted,
    contents: &Contents,
    has_history_changed: bool,
) -> Value {
    let snapshot = summary
        .base
        .map(|(zxid, nodes)| json!({ "zxid": zxid.to_string(), "znodes": nodes }));
    json!({
        "snapshot": snapshot,
        "transactions": summary.txns,
        "last_zxid": summary.last.to_string(),
        "gap": summary.gap,
        "left_out": summary.left_out,
        "deleted_files": deleted.files,
        "deleted_bytes": deleted.bytes,
        "restorable": Vec::from_iter(contents.spans().iter().map(span_json)),
        "history_changed": has_history_changed,
    })
}

fn span_json(span: &Span) -> Value {
    let times = Some(&span.times).filter(|times| !times.is_empty());
    json!({
        "first_zxid": span.zxids.start().to_string(),
        "last_zxid": span.zxids.end().to_string(),
        "since_unix_ms": times.map(|times| times.start()),
        "until_unix_ms": times.map(|times| times.end()),
    })
}
