//! Makes one pass over a dump, in batches.
//!
//! Each batch is compared with the server's tree, and what is missing is written in one multi.
//! After a lost connection or a race with another client, the batch is compared again. The same
//! comparison makes a second run harmless.

use std::collections::VecDeque;
use std::fmt::Display;

use client::path::is_within;
use client::pipelined::{ANY_VERSION, Write, WriteError};
use client::{Client, CreateKind, acl};
use datatree::tree::Kind;
use proto::additions::raise::Number;
use proto::{Acl, ErrorCode};
use serde_json::json;

use super::advance::Advancer;
use super::budget::{Budget, Gap, Method};
use super::plan::{self, Action, Ancestors, Parent, Step, request_bytes};
use super::totals::Totals;
use super::{BATCH_BYTES, BATCH_ZNODES, LoadArgs, failed};
use crate::common::error::Result;
use crate::common::output::Output;
use crate::common::progress::Progress;
use crate::common::text;
use crate::online::tree::format::{self, DumpRecord, Line, Reader};
use crate::online::tree::input::Input;
use crate::online::tree::live::Found;
use crate::online::tree::{note, retry};

/// How often a batch of one znode is tried.
const ATTEMPTS_MAX: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pass {
    /// Changes nothing, and warns of what the other pass will leave out.
    Check,
    Write,
}

/// Which ACL of a znode the load sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AclStage {
    /// An ACL with an entry for the load, which can therefore set the ACL again.
    Interim,
    /// The ACL of the dump.
    Final,
}

pub(super) struct Loader<'a> {
    arguments: &'a LoadArgs,
    client: &'a Client,
    pass: Pass,
    queue: VecDeque<DumpRecord>,
    queued_bytes: usize,
    last_queued: String,
    /// The size limit of a batch. Halved when a batch fails, in case the server's `jute.maxbuffer`
    /// is small. Grows back slowly.
    batch_bytes: usize,
    advancer: Advancer<'a>,
    pub ancestors: Ancestors,
    pub budget: Budget,
    pub totals: Totals,
}

impl<'a> Loader<'a> {
    pub(super) fn new(
        arguments: &'a LoadArgs,
        client: &'a Client,
        method: Method,
        pass: Pass,
    ) -> Loader<'a> {
        Loader {
            arguments,
            client,
            pass,
            queue: VecDeque::new(),
            queued_bytes: 0,
            last_queued: String::new(),
            batch_bytes: BATCH_BYTES,
            advancer: Advancer::new(client, method),
            ancestors: Ancestors::default(),
            budget: Budget::new(method, arguments.max_sequence_gap, arguments.max_version),
            totals: Totals::default(),
        }
    }

    pub(super) fn load(&mut self, input: &mut Input) -> Result<()> {
        let mut reader = Reader::new(input.read_from_start()?).map_err(failed)?;
        let progress = if self.arguments.dry_run {
            Progress::beside_output("comparing znodes", 0)
        } else if self.pass == Pass::Check {
            Progress::new("comparing znodes", 0)
        } else {
            Progress::new("loading znodes", 0)
        };

        let mut records = 0;
        let dumped = loop {
            match reader.read().map_err(failed)? {
                Line::End { znodes } => break znodes,
                Line::Unreadable(_) if self.pass == Pass::Write => {
                    self.totals.unreadable.count += 1
                }
                Line::Unreadable(path) => self
                    .totals
                    .unreadable
                    .add(format_args!("the dump lacks {path}")),
                Line::Znode(mut record) => {
                    if let Some(to) = &self.arguments.to {
                        record.path = plan::relocate(&record.path, &reader.top, to);
                    }
                    self.enqueue(record)?;
                    records += 1;
                }
            }

            while self.queue.len() >= BATCH_ZNODES || self.queued_bytes >= BATCH_BYTES {
                self.load_batch()?;
            }
            progress.at(records);
        };

        while !self.queue.is_empty() {
            self.load_batch()?;
        }
        let finished = self.ancestors.finish();
        self.finish_parents(&finished)?;

        if records != dumped && self.pass == Pass::Check {
            note(format_args!(
                "warning: the dump was edited: it has {} instead of {dumped}",
                text::count(records, "znode")
            ));
        }
        Ok(())
    }

    /// Queues a znode, after any ancestors that the previous znode does not share. Skips the znodes
    /// of `/zookeeper`, and refuses an ACL whose digests the dump lacks.
    fn enqueue(&mut self, mut record: DumpRecord) -> Result<()> {
        if is_within(&self.client.prepend_chroot(&record.path), "/zookeeper") {
            self.totals.reserved += 1;
            return Ok(());
        }

        if self.arguments.no_acls {
            record.acl = acl::open();
            record.acl_version = 0;
        } else if record.acl.iter().any(format::is_masked) {
            return Err(failed(format!(
                "the dump lacks the digests in the ACL of {}, so its users would be locked out. Dump again with the \
                 ADMIN permission or from a backup, or load with --no-acls",
                record.path
            )));
        }

        let previous = std::mem::replace(&mut self.last_queued, record.path.clone());
        let implied = plan::new_ancestors(&self.last_queued, &previous).map(plan::implied);
        for record in implied.chain([record]) {
            self.queued_bytes += request_bytes(&record);
            self.queue.push_back(record);
        }
        Ok(())
    }

    /// Loads some znodes from the front of the queue.
    fn load_batch(&mut self) -> Result<()> {
        let mut is_retry = false;
        let mut attempts = 0;
        let steps = loop {
            let batch = self.batch();
            let steps = retry(self.client, || self.compare(&batch, is_retry))?;

            // Only the load has access while both data and ACL are replaced, or the old ACL would
            // show the new data.
            let replaced = || {
                let pairs = batch.iter().copied().zip(&steps);
                pairs.filter(|(_, step)| step.replaces_data_and_acl())
            };
            let closed = replaced().map(|(record, _)| (&*record.path, plan::exclusive_acl()));
            self.set_acls(&Vec::from_iter(closed), AclStage::Interim)?;
            let Err((error, path)) = self.write(&batch, &steps) else {
                let opened =
                    replaced().map(|(record, step)| (&*record.path, step.initial_acl(record)));
                self.set_acls(&Vec::from_iter(opened), AclStage::Interim)?;
                break steps;
            };

            attempts += usize::from(batch.len() == 1);
            if !is_retryable(error) || attempts == ATTEMPTS_MAX {
                let advice = advice(error.code);
                return Err(failed(format!("cannot load {path}: {advice}")));
            }
            self.batch_bytes = batch.into_iter().map(request_bytes).sum::<usize>() / 2;
            is_retry = true;
        };

        self.batch_bytes = BATCH_BYTES.min(self.batch_bytes + self.batch_bytes / 64 + 1);
        let multis = steps.iter().any(Step::writes_data).into();
        self.budget.charge(multis, 0);

        let mut finished = Vec::new();
        for (record, step) in self.queue.drain(..steps.len()).zip(steps) {
            self.queued_bytes -= request_bytes(&record);
            self.totals.count(&record, step.action);
            self.budget
                .charge(step.acl_writes() as u64, step.log_bytes(&record));
            if self.arguments.dry_run {
                list(&record.path, step.action, self.arguments.remote.output)?;
            }
            self.ancestors.push(record, step, &mut finished);
        }

        self.finish_parents(&finished)
    }

    fn batch(&self) -> Vec<&DumpRecord> {
        let mut bytes = 0;
        let fits = |record: &&DumpRecord| {
            let is_first = bytes == 0;
            bytes += request_bytes(record);
            is_first || bytes <= self.batch_bytes
        };
        self.queue
            .iter()
            .take(BATCH_ZNODES)
            .take_while(fits)
            .collect()
    }

    /// Reads the batch's znodes from the server, and decides the step for each. A znode below one
    /// that this load has created is not read, except in a retry.
    fn compare(&self, batch: &[&DumpRecord], is_retry: bool) -> Result<Vec<Step>, ErrorCode> {
        let begin = |record: &&DumpRecord| {
            let path = &record.path;
            let may_exist = is_retry || !self.ancestors.is_below_new(path);
            let client = self.client;
            may_exist.then(|| (client.begin_get_data(path), client.begin_get_acl(path)))
        };
        let pending: Vec<_> = batch.iter().map(begin).collect();

        let overwrite = self.arguments.overwrite;
        let mut steps = Vec::new();
        for (record, responses) in batch.iter().zip(pending) {
            let found = match responses {
                None => Found::Missing,
                Some((data, acl)) => {
                    Found::of(data.wait().and_then(|data| Ok((data, acl.wait()?.0))))?
                }
            };

            steps.push(match found {
                Found::Missing => Step::missing(record),
                Found::Unreadable => {
                    let mut step = Step::unreadable(record, overwrite);
                    step.sets_acl &= !self.arguments.no_acls;
                    step
                }
                Found::Readable(((data, stat), acl)) => {
                    let acl = if self.arguments.no_acls {
                        &record.acl
                    } else {
                        &acl
                    };
                    Step::existing(record, &data.unwrap_or_default(), acl, &stat, overwrite)
                }
            });
        }
        Ok(steps)
    }

    /// Sends the batch's creates and data writes atomically, except in the checking pass. The error
    /// has the path of the znode that failed, or else of the first one.
    fn write<'r>(
        &self,
        batch: &[&'r DumpRecord],
        steps: &[Step],
    ) -> Result<(), (WriteError, &'r str)> {
        let mut writes = Vec::new();
        let mut paths = Vec::new();
        for (record, step) in batch.iter().copied().zip(steps) {
            let path = record.path.as_str();
            let data = record.data.as_deref();
            if step.action == Action::Create {
                let acl = step.initial_acl(record);
                let kind = create_kind(record.kind);
                writes.push(Write::create(self.client, path, data, &acl, kind));
            } else if step.sets_data {
                writes.push(Write::set_data(self.client, path, data, ANY_VERSION));
            }
            paths.resize(writes.len(), path);
        }

        if self.pass == Pass::Check || writes.is_empty() {
            return Ok(());
        }
        self.client.write_all(writes).map_err(|error| {
            let path = paths.get(error.index.unwrap_or(0));
            (error, path.copied().unwrap_or_default())
        })
    }

    /// Restores the numbers, and then sets the final ACLs, of znodes whose descendants are all
    /// loaded.
    fn finish_parents(&mut self, parents: &[Parent]) -> Result<()> {
        self.restore_numbers(parents)?;
        let acls = parents
            .iter()
            .filter(|parent| parent.step.sets_acl)
            .map(|Parent { record, .. }| (&*record.path, record.acl.clone()));
        self.set_acls(&Vec::from_iter(acls), AclStage::Final)
    }

    /// Advances the numbers that are below the dump's, or in the first pass checks that this is
    /// possible.
    fn restore_numbers(&mut self, parents: &[Parent]) -> Result<()> {
        let mut gaps = Vec::new();
        for parent in parents {
            for gap in parent.gaps() {
                match (self.budget.admit(&gap), self.pass) {
                    (Ok(()), Pass::Check) => self.probe(&gap, &parent.step)?,
                    (Ok(()), Pass::Write) => gaps.push(gap),
                    (Err(excess), Pass::Check) => self.give_up(&gap, excess),
                    (Err(_), Pass::Write) => self.totals.count_reset(gap.number),
                }
            }
        }

        for number in Number::ALL {
            let of_number = gaps.iter().copied().filter(|gap| gap.number == number);
            for (gap, code) in self.advancer.close(of_number)? {
                // The final ACLs could keep the next load from finishing the numbers.
                if code == ErrorCode::UNIMPLEMENTED {
                    return Err(failed(format!(
                        "cannot raise the {number} of {}, because the server or its leader has changed: load again",
                        gap.path
                    )));
                }
                self.give_up(&gap, advice(code));
            }
        }
        Ok(())
    }

    fn probe(&mut self, gap: &Gap<'_>, step: &Step) -> Result<()> {
        let objection = match step.found {
            _ if step.action == Action::Create => None,
            None => Some(ErrorCode::NO_AUTH),
            Some(_) => self.advancer.probe(gap)?,
        };
        if let Some(code) = objection {
            self.give_up(gap, advice(code));
        }
        Ok(())
    }

    fn give_up(&mut self, Gap { number, path, .. }: &Gap<'_>, why: impl Display) {
        note(format_args!(
            "warning: cannot restore the {number} of {path}: {why}"
        ));
        self.totals.count_reset(*number);
    }

    /// Sets these ACLs, except in the checking pass. A final ACL may end the load's permission to
    /// set the ACL, so NoAuth after a lost response means success.
    fn set_acls(&self, acls: &[(&str, Vec<Acl<'_>>)], stage: AclStage) -> Result<()> {
        if self.pass == Pass::Check {
            return Ok(());
        }

        let mut is_retry = false;
        retry(self.client, || {
            let may_be_set = std::mem::replace(&mut is_retry, true) && stage == AclStage::Final;
            let pending = acls
                .iter()
                .map(|(path, acl)| (path, self.client.begin_set_acl(path, acl, ANY_VERSION)));
            for (path, response) in Vec::from_iter(pending) {
                match response.wait() {
                    Ok(_) | Err(ErrorCode::NO_NODE) => {}
                    Err(ErrorCode::NO_AUTH) if may_be_set => {}
                    Err(ErrorCode::CONNECTION_LOSS) => return Err(ErrorCode::CONNECTION_LOSS),
                    Err(code) => {
                        let text = format!("cannot set the ACL of {path}: {}", advice(code));
                        return Ok(Err(failed(text)));
                    }
                }
            }
            Ok(Ok(()))
        })?
    }
}

fn create_kind(kind: Kind) -> CreateKind {
    CreateKind {
        ephemeral: false,
        sequential: false,
        container: kind == Kind::Container,
        ttl: match kind {
            Kind::Ttl(ttl) => Some(ttl),
            _ => None,
        },
    }
}

/// Whether a new comparison or a smaller batch may avoid the error.
fn is_retryable(error: WriteError) -> bool {
    error.index.is_none()
        || matches!(
            error.code,
            ErrorCode::CONNECTION_LOSS | ErrorCode::NODE_EXISTS | ErrorCode::NO_NODE
        )
}

fn advice(code: ErrorCode) -> String {
    let advice = match code {
        ErrorCode::NO_AUTH => "An existing ACL forbids the write: add --auth, and load again",
        ErrorCode::INVALID_ACL => {
            "Enable the ACL's scheme on the server, add --auth, or load with --no-acls"
        }
        ErrorCode::UNIMPLEMENTED => "A TTL znode needs extendedTypesEnabled=true on the server",
        ErrorCode::CONNECTION_LOSS | ErrorCode::MARSHALLING_ERROR | ErrorCode::BAD_ARGUMENTS => {
            "If the znode is large, raise the server's jute.maxbuffer. Then load again"
        }
        ErrorCode::NO_NODE => "Another client deletes the parent, or the chroot does not exist",
        ErrorCode::BAD_VERSION => "Stop the client that keeps writing the znode, and load again",
        ErrorCode::QUOTA_EXCEEDED => "The server's log names the quota or the limit",
        _ => "Load again once the cause is removed",
    };
    format!("{code}. {advice}")
}

fn list(path: &str, action: Action, output: Output) -> Result<()> {
    let action = match action {
        Action::Create => "create",
        Action::Overwrite => "overwrite",
        Action::KeepDiffering => "differs",
        Action::Keep => return Ok(()),
    };
    let json = json!({ "action": action, "path": path });
    output.print(format!("{action} {path}"), json)
}
