//! Runs the real command lines on a machine, interrupts some, and reads what they print.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use base::hooks::reached;
use base::ids::{Zxid, parse_hex};
use clap::Parser;
use config::SystemProperties;
use proto::membership::Membership;
use tools::{Environment, Tool};

use super::site::Members;
use super::{Checked, World, machines};
use crate::checkers::{Violation, violated};
use crate::real::system::disks::{self, SyncFault};
use crate::real::system::output;
use crate::real::system::threads::{self, Owner};
use crate::real::{directories, servers};

#[derive(Parser)]
struct CommandLine {
    #[command(subcommand)]
    tool: Tool,
}

/// What a command has printed, including its error.
pub(super) struct Output {
    command: String,
    text: String,
    pub has_succeeded: bool,
}

/// A refusal for which the handbook or the message names a way.
pub(super) enum Refusal {
    /// This machine has newer data.
    Behind(usize),
    /// The server that is to join has newer data than the recovered one, which has not served yet.
    Ahead,
    /// The same, but the command cannot tell whether the two have one history.
    MayBeAhead,
    /// Another member has been recovered, and runs.
    RecoveredAlready,
    /// The server cannot lead. The command proposes these options.
    NoVote(String),
    /// The options name a server that is not on this server's list.
    UnknownMember,
    /// The member to join is between two leaders.
    NotServing,
    /// The ensemble to join does not list this server.
    NotListed,
    /// These lines have to be put into a read-only `zoo.cfg`.
    ReadOnly(Vec<String>),
    /// `restore` has found data, which an interrupted attempt has left.
    HasData,
}

impl World {
    /// Runs a command that changes the files of a stopped server. The command may be interrupted,
    /// and is then repeated. So is one that asks for a change of `zoo.cfg`, after that change.
    pub(super) fn change(&mut self, at: usize, command: &str) -> Checked<Output> {
        self.machines[at].is_handled = true;
        let mut has_edited = false;
        loop {
            self.pause()?;
            let before = self.files(at);
            let Some(output) = self.run_interruptibly(at, command)? else {
                continue;
            };

            if !output.has_succeeded && self.files(at) != before {
                let what = format!("a refusal has changed files: {}", output.failure().what);
                violated("refusal", what)?;
            }

            match output.refusal() {
                Some(Refusal::ReadOnly(lines)) if !has_edited => {
                    reached("refusal: zoo.cfg cannot be changed");
                    machines::edit(&self.machines[at].zoo_cfg(), &lines);
                    has_edited = true;
                }
                _ => return Ok(output),
            }
        }
    }

    /// Runs a command that only reads the server's files.
    pub(super) fn inspect(&mut self, at: usize, command: &str) -> Checked<Output> {
        let output = self.execute(at, command)?;
        Ok(output.expect("no fault was set"))
    }

    /// `None` if the command was killed at one of its syncs.
    fn run_interruptibly(&mut self, at: usize, command: &str) -> Checked<Option<Output>> {
        if self.rng.chance(250) {
            let syncs = self.rng.below(48) >> self.rng.below(4);
            let faults = [SyncFault::KilledBeforeSync, SyncFault::KilledAfterSync];
            disks::of(at).sync_fault = Some((syncs, *self.rng.pick(&faults)));
        }

        let output = self.execute(at, command)?;
        disks::of(at).sync_fault = None;

        if output.is_none() {
            reached("command: interrupted and repeated");
            let power_fails = self.rng.chance(300);
            self.end_processes(at, power_fails);
        }
        Ok(output)
    }

    /// Runs `ferrokeeper COMMAND`, in which `zoo.cfg` stands for the machine's file.
    fn execute(&mut self, at: usize, command: &str) -> Checked<Option<Output>> {
        let command = format!("ferrokeeper {command}");
        trace!("on machine {}: {command}", at + 1);
        let zoo_cfg = self.machines[at].zoo_cfg();
        let words = command.split_whitespace().map(|word| match word {
            "zoo.cfg" => zoo_cfg.as_os_str(),
            word => word.as_ref(),
        });
        let CommandLine { tool } = CommandLine::try_parse_from(words).expect("a valid command");

        servers::add_background_thread();
        let process = threads::spawn(Owner::Server(at), move || {
            output::capture(true);
            let environment = Environment {
                server: &SystemProperties::default(),
                client: &BTreeMap::new(),
            };
            tools::dispatch(&tool, &environment).map_err(|error| error.to_string())
        });
        self.wait_for(|world| {
            let has_ended = process.is_finished() || world.machines[at].is_interrupted;
            (!has_ended).then(|| format!("`{command}` does not end"))
        })?;

        let mut text = output::take();
        if std::mem::take(&mut self.machines[at].is_interrupted) {
            trace!("the command is interrupted");
            return Ok(None);
        }

        let error = process.join().expect("a panic ends the world").err();
        text.extend(error.as_deref());
        trace!("the command prints:\n{text}");
        Ok(Some(Output {
            command: format!("`{command}` on server {}", at + 1),
            text,
            has_succeeded: error.is_none(),
        }))
    }

    /// The files that decide what a stopped server would serve, and with whom.
    fn files(&self, at: usize) -> BTreeMap<PathBuf, Vec<u8>> {
        let dir = &self.machines[at].dir;
        let mut files = directories::files_in(dir, &["."]);
        files.retain(|file| !file.iter().any(|name| name == "ferrokeeper"));

        let read = |file: PathBuf| {
            let bytes = fs::read(&file).expect("no other thread runs");
            (file, bytes)
        };
        files.into_iter().map(read).collect()
    }
}

impl Output {
    /// Fails unless the command has succeeded.
    pub(super) fn success(self) -> Checked<Output> {
        if self.has_succeeded {
            Ok(self)
        } else {
            Err(self.failure())
        }
    }

    /// The violation for an output with which the operator cannot go on.
    pub(super) fn failure(&self) -> Violation {
        let text = self.text.trim().replace('\n', " | ");
        Violation {
            checker: "promise 1",
            what: format!("no way on after {}: {text}", self.command),
        }
    }

    pub(super) fn says(&self, words: &str) -> bool {
        self.text.contains(words)
    }

    pub(super) fn refusal(&self) -> Option<Refusal> {
        if self.has_succeeded {
            return None;
        }

        let says = |words| self.says(words);
        if let Some((before, _)) = self.text.split_once(" is ahead of this server") {
            let id: usize = before.rsplit(' ').next()?.parse().ok()?;
            Some(Refusal::Behind(id - 1))
        } else if let Some((_, advice)) = self.text.split_once("this server has no vote") {
            let options = advice.split('`').find(|part| part.starts_with("--voters"));
            Some(Refusal::NoVote(options?.to_owned()))
        } else if let Some((_, advice)) = self.text.split_once("cannot be changed") {
            Some(Refusal::ReadOnly(indented_lines(advice)))
        } else if says("has not served yet, and this server is ahead") {
            Some(Refusal::Ahead)
        } else if says("has not served yet, and this server may be ahead") {
            Some(Refusal::MayBeAhead)
        } else if says("has been recovered already") {
            Some(Refusal::RecoveredAlready)
        } else if says("does not serve, and ") {
            Some(Refusal::NotServing)
        } else if says("does not list this server") {
            Some(Refusal::NotListed)
        } else if says("is not a member") {
            Some(Refusal::UnknownMember)
        } else if says("recover zoo.cfg --empty") && self.command.contains("restore") {
            Some(Refusal::HasData)
        } else {
            None
        }
    }

    /// How far this server's data reaches, by the report of `ensemble recover`.
    pub(super) fn own_zxid(&self) -> Option<Zxid> {
        let (_, rest) = self.text.split_once("(this one): data up to zxid ")?;
        parse_hex(rest.lines().next()?).map(Zxid)
    }

    /// Whether the report of a join shows intact files on this server, with the larger tree.
    pub(super) fn has_better_tree(&self) -> bool {
        let znodes = |line: &str| {
            let (before, _) = line.split_once(" znodes up to zxid")?;
            before.rsplit(' ').next()?.parse::<u64>().ok()
        };
        let sizes = Vec::from_iter(self.text.lines().filter_map(znodes));
        !self.says("(this one): damaged") && matches!(sizes[..], [own, other] if own > other)
    }

    /// The file with the list in force, and the members that the recovery would have.
    pub(super) fn members(&self) -> Option<(PathBuf, Members)> {
        let (_, rest) = self.text.split_once("The members, from ")?;
        let (file, rest) = rest.split_once(":\n")?;
        let membership = Membership::part(&indented_lines(rest).join("\n")).ok()?;
        Some((file.into(), Members::of(&membership)))
    }
}

/// The indented lines, without their indentation.
fn indented_lines(text: &str) -> Vec<String> {
    let lines = text.lines().filter_map(|line| line.strip_prefix("  "));
    lines.map(str::to_owned).collect()
}
