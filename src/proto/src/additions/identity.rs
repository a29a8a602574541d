//! What a member remembers about its ensemble, and tells other Ferrokeeper members in bytes that
//! Java ignores.
//!
//! Each member keeps a **member record** beside its epochs, and sends it in the
//! [trailers](super::trailer) of notifications and quorum packets.
//!
//! Records only; `zab` decides what they mean. The encoding is `key=value` lines, on disk and on
//! the wire. Unknown keys are skipped and missing keys have their default, so that releases can add
//! fields. Java has no counterpart.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;

use base::ids::{ServerId, Zxid};

use super::standing::{Keys, MemberStanding};
use super::timeline::Timeline;
use crate::membership::ListenAddress;

/// A random number that distinguishes one ensemble's history from all others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EnsembleId(pub u64);

impl fmt::Display for EnsembleId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for EnsembleId {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<EnsembleId, ParseIntError> {
        u64::from_str_radix(text, 16).map(EnsembleId)
    }
}

/// The ensemble that a member's data belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    pub id: EnsembleId,
    /// A quorum has stored this identity. Until then it is tentative: it excludes nobody, and can
    /// be replaced.
    pub is_confirmed: bool,
    /// The ensemble whose history this one continues, after a recovery or a standalone run.
    pub predecessor: Option<EnsembleId>,
}

/// Notes that the data was last used by a standalone server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StandaloneRun {
    /// The identity of whatever the standalone server has written.
    pub id: EnsembleId,
    /// The end of the log when the server first started standalone.
    pub began_at: Zxid,
}

/// A member's durable knowledge about its ensemble. Outlives snapshots and repairs, and is not part
/// of a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberRecord {
    pub identity: Option<Identity>,
    /// The recent epochs of the history that this member has, or has begun to receive.
    pub timeline: Timeline,
    /// Set only while the server is no member. `zab::identity::start_as_member` ends the run.
    pub standalone: Option<StandaloneRun>,
    /// The members that are known to have had data.
    pub had_data: BTreeSet<ServerId>,
    /// For each voter, a committed zxid that the voter is known to have had on disk.
    pub reached: BTreeMap<ServerId, Zxid>,
    pub standing: MemberStanding,
    /// The ensemble starts from this member's data, after a recovery or a standalone run, and has
    /// not served yet. That is a fact about the ensemble, and stays if this member becomes lost.
    pub is_recovering: bool,
}

/// Where a member listens for clients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientAddresses {
    pub plain: Option<ListenAddress>,
    pub secure: Option<ListenAddress>,
}

impl MemberRecord {
    /// The ensemble whose zxids the data has, if that is known.
    pub fn origin(&self) -> Option<EnsembleId> {
        self.standing.copy_of().or(self.ensemble())
    }

    /// The identity, confirmed or not.
    pub fn ensemble(&self) -> Option<EnsembleId> {
        self.identity.map(|identity| identity.id)
    }

    pub fn confirmed_identity(&self) -> Option<EnsembleId> {
        let confirmed = self.identity.filter(|identity| identity.is_confirmed);
        confirmed.map(|identity| identity.id)
    }

    pub fn encode(&self) -> String {
        let mut lines = Lines::default();
        self.write(&mut lines);
        lines.0
    }

    /// `None` if the text is malformed.
    pub fn decode(text: &str) -> Option<MemberRecord> {
        let mut record = MemberRecord::default();
        let mut keys = Keys::default();
        read_lines(text, |key, value| record.read(&mut keys, key, value))?;

        record.standing = keys.into();
        Some(record)
    }

    pub(super) fn write(&self, lines: &mut Lines) {
        if let Some(identity) = self.identity {
            lines.value("identity", Some(identity.id));
            lines.flag("confirmed", identity.is_confirmed);
            lines.value("predecessor", identity.predecessor);
        }

        lines.list("timeline", self.timeline.epochs());
        let standalone = |run: StandaloneRun| format!("{},{}", run.id, run.began_at.0);
        lines.value("standalone", self.standalone.map(standalone));
        lines.list("had-data", &self.had_data);
        let reached = self.reached.iter();
        lines.list(
            "reached",
            reached.map(|(id, zxid)| format!("{id}:{}", zxid.0)),
        );

        let keys = Keys::from(self.standing);
        lines.flag("lost-data", keys.lost_data);
        lines.flag("imported", keys.imported);
        lines.value("copy-of", keys.copy_of);
        lines.flag("recovering", self.is_recovering);
        lines.value("awaits", keys.awaits);
    }

    pub(super) fn read(&mut self, keys: &mut Keys, key: &str, value: &str) -> Option<()> {
        match key {
            "identity" => {
                self.identity = Some(Identity {
                    id: value.parse().ok()?,
                    is_confirmed: false,
                    predecessor: None,
                });
            }
            "confirmed" => self.identity.as_mut()?.is_confirmed = value.parse().ok()?,
            "predecessor" => self.identity.as_mut()?.predecessor = Some(value.parse().ok()?),
            "timeline" => self.timeline = Timeline::decode(value)?,
            "standalone" => {
                let (id, began_at) = value.split_once(',')?;
                self.standalone = Some(StandaloneRun {
                    id: id.parse().ok()?,
                    began_at: Zxid(began_at.parse().ok()?),
                });
            }
            "had-data" => self.had_data = value.split(',').map(server).collect::<Option<_>>()?,
            "reached" => self.reached = value.split(',').map(position).collect::<Option<_>>()?,
            "lost-data" => keys.lost_data = value.parse().ok()?,
            "imported" => keys.imported = value.parse().ok()?,
            "copy-of" => keys.copy_of = Some(value.parse().ok()?),
            "recovering" => self.is_recovering = value.parse().ok()?,
            "awaits" => keys.awaits = Some(server(value)?),
            _ => {}
        }
        Some(())
    }
}

/// The text of a record. Fields that have their default are left out.
#[derive(Default)]
pub(super) struct Lines(pub(super) String);

impl Lines {
    pub(super) fn value(&mut self, key: &str, value: Option<impl fmt::Display>) {
        if let Some(value) = value {
            self.0.push_str(&format!("{key}={value}\n"));
        }
    }

    pub(super) fn flag(&mut self, key: &str, is_set: bool) {
        self.value(key, is_set.then_some(true));
    }

    pub(super) fn list(&mut self, key: &str, items: impl IntoIterator<Item: fmt::Display>) {
        let items = items.into_iter().map(|item| item.to_string());
        self.value(key, items.reduce(|list, item| list + "," + &item));
    }
}

pub(super) fn read_lines(text: &str, mut read: impl FnMut(&str, &str) -> Option<()>) -> Option<()> {
    text.lines().try_for_each(|line| {
        let (key, value) = line.split_once('=')?;
        read(key, value)
    })
}

fn server(text: &str) -> Option<ServerId> {
    text.parse().ok().map(ServerId)
}

fn position(text: &str) -> Option<(ServerId, Zxid)> {
    let (id, zxid) = text.split_once(':')?;
    Some((server(id)?, Zxid(zxid.parse().ok()?)))
}
