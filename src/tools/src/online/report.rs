//! `ferrokeeper report`: collects what the other commands say of all members into one archive, for
//! a bug report. Reads no znode's value, and copies no file.

use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use admin::diagnoses::ensemble::in_parallel;
use admin::diagnoses::ensemble::survey::{Member, Survey};
use admin::diagnoses::query::{Inquiry, NoResponse, Period, Query};
use admin::diagnoses::{events, sessions, slow};
use base::time::WallTime;
use clap::Args;
use flate2::Compression;
use flate2::write::GzEncoder;
use proto::four_letter::Command;
use serde::Serialize;
use serde_json::json;

use super::diagnosis::{ask_all, print_warnings};
use crate::common::arguments::Environment;
use crate::common::error::{Result, bail, in_file};
use crate::common::remote::{Remote, RemoteArgs};
use crate::online::ensemble::health;

#[derive(Debug, PartialEq, Args)]
#[command(after_help = "Example: ferrokeeper report --server zk1:2181\n\n\
    The archive has paths, addresses and user names, but no values or passwords. \
    See `ferrokeeper help tools report-a-bug`.\n\n\
    Exit codes: 0 done, perhaps with warnings; 1 no member answered, or the file cannot be created; 2 wrong arguments.")]
pub struct ReportArgs {
    /// The archive to create
    #[arg(default_value = "ferrokeeper-report.tar.gz")]
    file: PathBuf,
    #[command(flatten)]
    remote: RemoteArgs,
}

pub(crate) fn run(arguments: &ReportArgs, environment: &Environment) -> Result<()> {
    let remote = &arguments.remote.open(environment)?;
    let survey = &Survey::take(remote).again(remote);
    let table = health::as_text(survey, &survey.verdict());
    if survey.reports().next().is_none() {
        bail!("{}", table.trim_end());
    }

    let members = in_parallel(&survey.members, |member| describe(remote, member));
    let ask = |query: &Query| ask_all(remote, survey, query);
    let inquiry = &mut Inquiry::new(&ask);
    let files = [
        ("ensemble.txt", table),
        ("members.txt", members.concat()),
        (
            "events.json",
            as_json(events::gather(inquiry, Period::ALWAYS), inquiry),
        ),
        (
            "slow.json",
            as_json(slow::gather(inquiry, WallTime::ZERO), inquiry),
        ),
        (
            "session.json",
            as_json(sessions::gather(inquiry, "", Period::ALWAYS), inquiry),
        ),
    ];
    print_warnings(inquiry);

    write_archive(&arguments.file, &files).map_err(in_file(&arguments.file))?;
    let file = arguments.file.to_string_lossy();
    let text = format!(
        "Wrote {file}. Read it before you share it: it has paths, addresses and user names."
    );
    remote.output.print(text, json!({ "file": file }))
}

/// Formats the result of the latest query. If no member has responded, the warnings say why.
fn as_json(result: Result<impl Serialize, NoResponse>, inquiry: &Inquiry<'_>) -> String {
    let json = json!({ "warnings": inquiry.warnings, "result": result.ok() });
    format!("{json:#}\n")
}

/// Returns what a member tells without a session.
fn describe(remote: &Remote, member: &Member) -> String {
    let mut text = format!("== {} ==\n", member.name());
    if let Some((report, address)) = member.reported().zip(member.address.as_ref()) {
        text += &format!("{:#}\n", json!(report));
        for command in [Command::Conf, Command::Mntr] {
            let response = remote.ask(address, command);
            text += &format!("\n{}\n", response.unwrap_or_else(|e| e.to_string()));
        }
    }
    text
}

/// Writes pairs of a name and a text as a compressed tar archive.
fn write_archive(path: &Path, files: &[(&str, String)]) -> io::Result<()> {
    let file = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
    let now = UNIX_EPOCH.elapsed().unwrap_or_default();

    for (name, text) in files {
        let mut header = tar::Header::new_ustar();
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_size(text.len() as u64);
        header.set_mtime(now.as_secs());
        archive.append_data(
            &mut header,
            format!("ferrokeeper-report/{name}"),
            text.as_bytes(),
        )?;
    }

    archive.into_inner()?.finish().map(drop)
}
