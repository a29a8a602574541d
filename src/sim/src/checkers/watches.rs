//! A one-shot watch fires for the first change after it was set, before the client sees any state
//! with that change, and for nothing else. A client that restores its watches on another server
//! loses none and gets no event twice.

use std::collections::BTreeMap;

use base::ids::Zxid;
use proto::EventType;

use super::{Verdict, violated};
use crate::truth::Truth;

const NAME: &str = "watches";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Set by a read of an existing znode.
    Data,
    /// Set by an exists request for a missing znode.
    Exist,
    Child,
}

impl Kind {
    pub fn events(self) -> &'static [EventType] {
        match self {
            Kind::Data | Kind::Exist => &[
                EventType::NODE_CREATED,
                EventType::NODE_DELETED,
                EventType::NODE_DATA_CHANGED,
            ],
            Kind::Child => &[EventType::NODE_DELETED, EventType::NODE_CHILDREN_CHANGED],
        }
    }
}

/// The watches of one client.
#[derive(Default)]
pub struct ClientWatches {
    /// The watches, each with the zxid of the response that set the watch.
    set: BTreeMap<(String, Kind), Zxid>,
}

impl ClientWatches {
    pub fn set(&mut self, path: &str, kind: Kind, zxid: Zxid) {
        // A second watch of the same kind changes nothing.
        self.set.entry((path.to_owned(), kind)).or_insert(zxid);
    }

    pub fn of(&self, kind: Kind) -> Vec<String> {
        self.set
            .keys()
            .filter(|(_, k)| *k == kind)
            .map(|(path, _)| path.clone())
            .collect()
    }

    /// Makes this watch ignore changes up to `zxid`.
    pub fn move_on(&mut self, path: &str, kind: Kind, zxid: Zxid) {
        if let Some(since) = self.set.get_mut(&(path.to_owned(), kind)) {
            *since = zxid;
        }
    }

    pub fn is_empty(&self) -> bool {
        self.set.is_empty()
    }

    /// Drops all watches because the session ended.
    pub fn clear(&mut self) {
        self.set.clear();
    }

    /// Checks a watch event. `zxid` is -1 if the server only knows that something changed while the
    /// client was disconnected.
    pub fn fired(&mut self, truth: &Truth, path: &str, event: EventType, zxid: Zxid) -> Verdict {
        let mut heard = false;
        for kind in [Kind::Data, Kind::Exist, Kind::Child] {
            let key = (path.to_owned(), kind);
            let Some(since) = self.set.get(&key).copied() else {
                continue;
            };
            if !kind.events().contains(&event) {
                continue;
            }
            let Some((at, first)) = truth.first_event(path, kind.events(), since) else {
                continue;
            };

            // A transaction is atomic. Also, a server that learns of several changes late may
            // report only their net result.
            let is_first_change =
                || at == zxid && (first == event || same_txn(truth, path, at, event));
            if zxid > Zxid::ZERO && !is_first_change() {
                return violated(
                    NAME,
                    format!(
                        "{event} of {path} at {} for a watch set at {since}; the first change was {first} at {at}",
                        zxid
                    ),
                );
            }

            self.set.remove(&key);
            heard = true;
        }

        if heard {
            return Ok(());
        }
        violated(
            NAME,
            format!("{event} of {path} at {} without a watch for it", zxid),
        )
    }

    /// Checks that a client that sees the state at `zxid` has received the events for all changes
    /// up to `zxid`.
    pub fn seen(&self, truth: &Truth, zxid: Zxid) -> Verdict {
        for ((path, kind), since) in &self.set {
            if let Some((at, event)) = truth.first_event(path, kind.events(), *since)
                && at <= zxid
            {
                return violated(
                    NAME,
                    format!(
                        "a client sees {zxid} and has not heard of {event} of {path} at {at}, watched since {since}"
                    ),
                );
            }
        }
        Ok(())
    }
}

/// A persistent recursive watch: while the connection lasts, the watch fires for every change below
/// its znode, in order.
pub struct RecursiveWatch {
    top: &'static str,
    /// Index of the next entry of [`Truth::changes`]. All earlier events were received.
    heard: usize,
}

impl RecursiveWatch {
    pub fn new(truth: &Truth, top: &'static str, since: Zxid) -> RecursiveWatch {
        let heard = truth.changes.partition_point(|(at, ..)| *at <= since);
        RecursiveWatch { top, heard }
    }

    fn next<'t>(&mut self, truth: &'t Truth) -> Option<(Zxid, &'t str, EventType)> {
        loop {
            let (zxid, path, event) = truth.changes.get(self.heard)?;
            if path.starts_with(self.top) && *event != EventType::NODE_CHILDREN_CHANGED {
                return Some((*zxid, path, *event));
            }
            self.heard += 1;
        }
    }

    pub fn fired(&mut self, truth: &Truth, path: &str, event: EventType, zxid: Zxid) -> Verdict {
        let next = self.next(truth);
        self.heard += 1;
        if next == Some((zxid, path, event)) {
            Ok(())
        } else {
            violated(
                NAME,
                format!("{event} of {path} at {zxid} came, and not {next:x?}"),
            )
        }
    }

    pub fn seen(&mut self, truth: &Truth, zxid: Zxid) -> Verdict {
        match self.next(truth).filter(|(at, ..)| *at <= zxid) {
            None => Ok(()),
            Some(missed) => violated(NAME, format!("a client sees {zxid} before {missed:x?}")),
        }
    }
}

fn same_txn(truth: &Truth, path: &str, at: Zxid, event: EventType) -> bool {
    truth
        .first_event(path, &[event], at.previous())
        .is_some_and(|(zxid, _)| zxid == at)
}
