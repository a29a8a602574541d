//! Sends the requests that advance sequence counters and versions to those of the dump.
//!
//! Clients rely on these numbers never going back. ClickHouse, for one, numbers its inserts with
//! the counter of a znode that has no children, and discards an insert whose number was used
//! before.
//!
//! A raise does that in one request. Without it, each step is a write that leaves the znode as it
//! was: a child is created and deleted, or the data or the ACL is set again. Each round reads the
//! znodes and writes on condition of their versions, so a round can be repeated, and never undoes
//! another client's write.

use std::collections::VecDeque;

use client::pipelined::{ANY_VERSION, Write, WriteError};
use client::{Client, CreateKind, acl, path};
use proto::additions::raise::{NUMBER_MAX, Number, TRANSIENT_CHILD, Versions};
use proto::{Acl, ErrorCode, Stat};

use super::BATCH_BYTES;
use super::budget::{Gap, Method, NoRaise};
use crate::common::error::Result;
use crate::common::progress::Progress;
use crate::online::tree::retry;

/// The version that is furthest from a new znode's, for a write that is meant to fail.
const WRONG_VERSION: i32 = -2;
/// How often in a row another client's write may come between a read and our write.
const CONFLICTS_MAX: u32 = 100;

/// Asks whether the server accepts raises, with one that overflows. Returns `None` if the result is
/// unclear.
pub(super) fn find_method(client: &Client) -> Option<Method> {
    let raise = Write::raise(
        client,
        "/",
        Versions::default(),
        Number::Counter,
        NUMBER_MAX + 1,
    );
    match client.write_all(vec![raise]).map_err(|error| error.code) {
        Err(ErrorCode::BAD_ARGUMENTS) => Some(Method::Raise),
        Err(ErrorCode::NO_AUTH) => Some(Method::Step(NoRaise::NoAdministrator)),
        Err(ErrorCode::UNIMPLEMENTED) => Some(Method::Step(NoRaise::Unsupported)),
        _ => None,
    }
}

/// A gap that stays open, with the server's reason.
pub(super) type Failure<'g> = (Gap<'g>, ErrorCode);

/// A znode as it was just read.
struct Current {
    data: Option<Vec<u8>>,
    acl: Vec<Acl<'static>>,
    /// No newer than the data and the ACL.
    stat: Stat,
}

/// What one round did about a gap.
enum Outcome {
    Closed,
    Advanced {
        steps: usize,
    },
    /// The multi may have exceeded the server's `jute.maxbuffer`.
    TooLarge,
    Failed(ErrorCode),
}

pub(super) struct Advancer<'a> {
    client: &'a Client,
    method: Method,
    /// The size limit of a multi. Halved when a multi fails as a whole.
    multi_bytes: usize,
}

impl<'a> Advancer<'a> {
    pub(super) fn new(client: &'a Client, method: Method) -> Advancer<'a> {
        Advancer {
            client,
            method,
            multi_bytes: BATCH_BYTES,
        }
    }

    /// Asks whether the client may advance a number, with a request that fails after the ACL check.
    /// Returns the server's objection.
    pub(super) fn probe(&self, gap: &Gap<'_>) -> Result<Option<ErrorCode>> {
        let client = self.client;
        let path = gap.path;
        let attempt = || {
            let writes = match (self.method, gap.number) {
                (Method::Raise, number) => {
                    vec![Write::raise(client, path, Versions::default(), number, 0)]
                }
                (_, Number::Counter) => create_and_delete(client, path, WRONG_VERSION).into(),
                (_, Number::DataVersion) => {
                    vec![Write::set_data(client, path, None, WRONG_VERSION)]
                }
                (_, Number::AclVersion) => {
                    let (acl, _) = client.begin_get_acl(path).wait()?;
                    vec![Write::set_acl(client, path, &acl, WRONG_VERSION)]
                }
            };
            client.write_all(writes).map_err(|error| error.code)
        };

        retry(client, || match attempt() {
            Ok(()) | Err(ErrorCode::BAD_VERSION) => Ok(None),
            Err(ErrorCode::CONNECTION_LOSS) => Err(ErrorCode::CONNECTION_LOSS),
            Err(code) => Ok(Some(code)),
        })
    }

    /// Closes gaps of different znodes, and returns those that stay open.
    pub(super) fn close<'g>(
        &mut self,
        gaps: impl Iterator<Item = Gap<'g>>,
    ) -> Result<Vec<Failure<'g>>> {
        let mut open = VecDeque::from_iter(gaps.map(|gap| (gap, 0)));
        let mut failures = Vec::new();
        let mut progress = None;
        while !open.is_empty() {
            let window = self.window(open.iter().map(|(gap, _)| *gap));
            let outcomes = retry(self.client, || self.run_round(&window))?;

            let tried = Vec::from_iter(open.drain(..window.len()));
            for ((gap, conflicts), outcome) in tried.into_iter().zip(outcomes) {
                match outcome {
                    // No client can rely on the counter of an empty container or an ephemeral.
                    Outcome::Closed | Outcome::Failed(ErrorCode::NO_CHILDREN_FOR_EPHEMERALS) => {}
                    Outcome::Advanced { steps } => {
                        let begin = || Progress::new("advancing counters and versions", 0);
                        progress.get_or_insert_with(begin).add(steps as u64);
                        open.push_back((gap, 0));
                    }
                    Outcome::TooLarge => open.push_back((gap, conflicts)),
                    Outcome::Failed(ErrorCode::BAD_VERSION) if conflicts < CONFLICTS_MAX => {
                        open.push_back((gap, conflicts + 1));
                    }
                    Outcome::Failed(code) => failures.push((gap, code)),
                }
            }
        }

        Ok(failures)
    }

    /// The first gaps, whose requests are sent together.
    fn window<'g>(&self, gaps: impl Iterator<Item = Gap<'g>>) -> Vec<Gap<'g>> {
        let mut bytes = 0;
        let fits = |gap: &Gap<'_>| {
            let has_room = bytes < BATCH_BYTES as u64;
            bytes = bytes.saturating_add(gap.log_bytes(self.method));
            has_room
        };
        gaps.take_while(fits).collect()
    }

    /// Sends one request for each gap. Fails if the connection was lost.
    fn run_round(&mut self, gaps: &[Gap<'_>]) -> Result<Vec<Outcome>, ErrorCode> {
        let client = self.client;
        let mut sent = Vec::new();
        for (gap, current) in gaps.iter().zip(self.read(gaps)?) {
            sent.push(current.map_err(Outcome::Failed).and_then(|current| {
                let Ok(left @ 1..) = usize::try_from(gap.target - gap.number.of(&current.stat))
                else {
                    return Err(Outcome::Closed);
                };
                let (writes, steps) = self.writes(gap, &current, left);
                Ok((client.begin_write_all(writes), steps, left))
            }));
        }

        let mut outcomes = Vec::new();
        let mut failed_bytes = None;
        for (gap, request) in gaps.iter().zip(sent) {
            let outcome = request.map(|(response, steps, left)| match response.wait() {
                Ok(()) if steps == left => Outcome::Closed,
                Ok(()) => Outcome::Advanced { steps },
                Err(WriteError { index: None, .. }) if steps > 1 => {
                    failed_bytes = failed_bytes.max(Some(steps * gap.step_bytes()));
                    Outcome::TooLarge
                }
                Err(error) => Outcome::Failed(error.code),
            });
            outcomes.push(outcome.unwrap_or_else(|unsent| unsent));
        }

        self.multi_bytes = failed_bytes.map_or(self.multi_bytes, |bytes| bytes / 2);
        let is_lost = |it: &Outcome| matches!(it, Outcome::Failed(ErrorCode::CONNECTION_LOSS));
        if outcomes.iter().any(is_lost) {
            return Err(ErrorCode::CONNECTION_LOSS);
        }
        Ok(outcomes)
    }

    /// Reads the znodes after a sync, which shows the writes whose responses were lost.
    fn read(&self, gaps: &[Gap<'_>]) -> Result<Vec<Result<Current, ErrorCode>>, ErrorCode> {
        let client = self.client;
        client.sync("/").map_err(|error| error.code())?;
        let begin = |gap: &Gap<'_>| {
            (
                client.begin_get_data(gap.path),
                client.begin_get_acl(gap.path),
            )
        };
        let pending = Vec::from_iter(gaps.iter().map(begin));

        let znodes = pending.into_iter().map(|(data, acl)| {
            let (data, stat) = data.wait()?;
            let (acl, _) = acl.wait()?;
            Ok(Current { data, acl, stat })
        });
        Ok(znodes.collect())
    }

    /// The next request for a number that is `left` behind, and by how much that request advances
    /// the number.
    fn writes(&self, gap: &Gap<'_>, current: &Current, left: usize) -> (Vec<Write>, usize) {
        let client = self.client;
        let path = gap.path;
        let Current { data, acl, stat } = current;
        let steps = (self.multi_bytes / gap.step_bytes()).clamp(1, left);

        match (self.method, gap.number) {
            (Method::Raise, number) => {
                let raise = Write::raise(client, path, Versions::of(stat), number, gap.target);
                (vec![raise], left)
            }
            (_, Number::Counter) => {
                let pairs = (0..steps).map(|_| create_and_delete(client, path, ANY_VERSION));
                (pairs.flatten().collect(), steps)
            }
            (_, Number::DataVersion) => {
                // The writes form one multi, so only the first checks the version, and only the
                // last carries the data.
                let update = |step| {
                    let expected = if step == 1 { stat.version } else { ANY_VERSION };
                    Write::set_data(
                        client,
                        path,
                        data.as_deref().filter(|_| step == steps),
                        expected,
                    )
                };
                ((1..=steps).map(update).collect(), steps)
            }
            (_, Number::AclVersion) => (vec![Write::set_acl(client, path, acl, stat.aversion)], 1),
        }
    }
}

fn create_and_delete(client: &Client, parent: &str, version: i32) -> [Write; 2] {
    let path = &path::child(parent, TRANSIENT_CHILD);
    let create = Write::create(client, path, None, &acl::open(), CreateKind::default());
    [create, Write::delete(client, path, version)]
}
