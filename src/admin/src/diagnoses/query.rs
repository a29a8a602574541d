//! The diagnostic queries, and how one is put to all members. The tools and the dashboard share
//! this code.
//!
//! Every diagnosis takes the same steps. An [`Inquiry`] sends a [`Query`] to all [`Members`]. Each
//! member responds in JSON with the records that the user may see (`requests::answer`). The
//! `gather` function of `events`, `slow`, `sessions`, `lock` or `clients` merges the [`Sourced`]
//! records into a result, which a tool prints or the dashboard draws.

use base::ids::{ServerId, SessionId};
use base::time::{Millis, WallTime};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::diagnoses::ensemble::survey::{AskError, Member};

/// A question to one member. No query changes data or settings, and each needs the right to operate
/// the server.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Query {
    /// Lists the member's events.
    Events,
    /// Lists the slow requests that ended at this time or later.
    Slow { since: WallTime },
    /// Describes the lock at a path, and also the connections of `sessions`.
    Lock {
        path: String,
        sessions: Vec<SessionId>,
    },
    /// Finds the sessions of an id, an address or a user. An empty `who` finds the sessions that
    /// expired.
    FindSessions { who: String, period: Period },
    /// Lists the entries of the client log about these sessions, and about the server itself.
    ClientLog { sessions: Vec<SessionId> },
    /// Ranks the clients by a column of the dashboard, up to the end of the page at `offset`.
    Clients { order: String, offset: u16 },
    /// Lists one page of all clients. The first page, `from` zero, also has the busiest paths of
    /// the last `window`.
    Top { from: i64, window: Millis },
}

/// A period of time that includes both ends.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Period {
    pub since: WallTime,
    pub until: WallTime,
}

impl Period {
    pub const ALWAYS: Period = Period {
        since: WallTime::MIN,
        until: WallTime::MAX,
    };

    pub fn contains(self, time: WallTime) -> bool {
        (self.since..=self.until).contains(&time)
    }
}

/// A record, and the member that it came from.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Sourced<T> {
    #[serde(flatten)]
    pub record: T,
    /// `None` for a standalone server.
    pub server: Option<ServerId>,
}

/// Marks each record with the member that it came from.
pub(crate) fn sourced<T>(
    server: Option<ServerId>,
    records: Vec<T>,
) -> impl Iterator<Item = Sourced<T>> {
    records
        .into_iter()
        .map(move |record| Sourced { record, server })
}

/// Sends a query to all members with one user's rights. Blocks until each member has responded, or
/// has failed to.
pub type Members<'a> = &'a dyn Fn(&Query) -> Vec<(&'a Member, Result<Value, AskError>)>;

/// The queries of one diagnosis. Remembers which members are missing from the result.
pub struct Inquiry<'a> {
    members: Members<'a>,
    /// Names each member that has not responded to the latest query, and says why.
    pub warnings: Vec<String>,
}

/// No member has responded, for these reasons.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.join("\n"))]
pub struct NoResponse(pub Vec<String>);

impl<'a> Inquiry<'a> {
    pub fn new(members: Members<'a>) -> Self {
        Inquiry {
            members,
            warnings: Vec::new(),
        }
    }

    /// Returns the response of each member that gives one. Fails if none does.
    pub(crate) fn ask<T: DeserializeOwned>(
        &mut self,
        query: Query,
    ) -> Result<Vec<Sourced<T>>, NoResponse> {
        let mut responses = Vec::new();
        self.warnings.clear();
        for (member, response) in (self.members)(&query) {
            match response.and_then(|json| Ok(serde_json::from_value(json)?)) {
                Ok(record) => responses.push(Sourced {
                    record,
                    server: member.id,
                }),
                Err(why) => self.warnings.push(format!("{}: {why}", member.name())),
            }
        }

        if responses.is_empty() {
            return Err(NoResponse(self.warnings.clone()));
        }
        Ok(responses)
    }

    /// Returns the records of all members, for a query whose response is a list.
    pub(crate) fn list<T: DeserializeOwned>(
        &mut self,
        query: Query,
    ) -> Result<Vec<Sourced<T>>, NoResponse> {
        let lists = self.ask(query)?.into_iter();
        Ok(lists
            .flat_map(|list| sourced(list.server, list.record))
            .collect())
    }

    /// Adds the warnings to the JSON of a result.
    pub fn finish(self, mut result: Value) -> Value {
        result["warnings"] = json!(self.warnings);
        result
    }
}
