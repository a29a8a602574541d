//! What a member remembers about its ensemble, and tells other Ferrokeeper members in bytes that
//! Java ignores.
//!
//! Each member keeps a **member record** beside its epochs, and sends it in a **trailer** of
//! notifications and quorum packets.
//!
//! Records only; `zab` decides what they mean. The encoding is `key=value` lines, on disk and on
//! the wire. Unknown keys are skipped and missing keys have their default, so that releases can add
//! fields. Java has no counterpart.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;
use std::sync::Arc;

use base::ids::{Epoch, ServerId, Zxid};

use super::lease::Lessee;
use super::standing::{Keys, MemberStanding};
use super::timeline::Timeline;
use crate::membership::ListenAddress;
use crate::membership::address::listen_address;
use crate::quorum::QuorumPacket;
use crate::{Id, Text};

/// Length limit for a client address in a trailer: a DNS name and a port.
const ADDRESS_BYTES_MAX: usize = 260;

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

/// What a member appends to notifications and to some quorum packets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trailer {
    pub record: MemberRecord,
    /// How far the sender's history reaches: the end of its log, or the start of its current epoch
    /// if that is later.
    pub history: Option<Zxid>,
    /// The end of the sender's log, and its current epoch. They say how much of the record's
    /// timeline counts.
    pub log_end: Option<Zxid>,
    pub current_epoch: Option<Epoch>,
    /// The end of the sender's log, if the sender [may lead](MemberStanding::may_lead) only from a
    /// copy.
    pub copy_end: Option<Zxid>,
    /// The sender has no history, or only an imported one.
    pub is_empty: bool,
    /// The sender lets voters that have lost data take part in this election.
    pub counts_lost_voters: bool,
    /// Those voters are no quorum, so every committed write has survived on another voter.
    pub is_lossless: bool,
    /// The notification only tells the receiver that the sender takes no part in the receiver's
    /// elections.
    pub is_refusal: bool,
    /// In LEADERINFO: the timeline of the history that the sender will send. It ends with the
    /// proposed epoch.
    pub next_timeline: Timeline,
    /// In NEWLEADER: since this epoch, every leader has logged a fence for each session that moved.
    pub fenced_since: Option<Epoch>,
    /// In FOLLOWERINFO: the sender acts on a COMMIT only once the transaction is on the sender's
    /// own disk.
    pub takes_early_commits: bool,
    /// In a greeting: the sender takes leases.
    pub lessee: Option<Lessee>,
    /// In notifications: where the sender listens for clients. Only for tools: `zab` does not look
    /// at this.
    pub clients: ClientAddresses,
    /// In notifications: other members may probe the sender's ports. `zab` does not look at this
    /// either.
    pub accepts_probes: bool,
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

    fn write(&self, lines: &mut Lines) {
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

    fn read(&mut self, keys: &mut Keys, key: &str, value: &str) -> Option<()> {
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

impl Trailer {
    /// Marks a trailer, in case another implementation uses the same bytes.
    pub(crate) const NAME: &str = "ferrokeeper";

    pub fn encode(&self) -> String {
        let mut lines = Lines::default();
        self.record.write(&mut lines);

        lines.value("history", self.history.map(|zxid| zxid.0));
        lines.value("log-end", self.log_end.map(|zxid| zxid.0));
        lines.value("current-epoch", self.current_epoch);
        lines.value("copy-end", self.copy_end.map(|zxid| zxid.0));
        lines.flag("empty", self.is_empty);
        lines.flag("counts-lost", self.counts_lost_voters);
        lines.flag("lossless", self.is_lossless);
        lines.flag("refusal", self.is_refusal);
        lines.list("next-timeline", self.next_timeline.epochs());
        lines.value("fenced-since", self.fenced_since);
        lines.flag("early-commits", self.takes_early_commits);
        lines.value("lessee", self.lessee.map(|lessee| lessee.0));
        lines.value("client", self.clients.plain.as_ref());
        lines.value("secure-client", self.clients.secure.as_ref());
        lines.flag("probes", self.accepts_probes);
        lines.0
    }

    /// `None` if the text is malformed.
    pub fn decode(text: &str) -> Option<Trailer> {
        let mut trailer = Trailer::default();
        let mut keys = Keys::default();
        read_lines(text, |key, value| trailer.read(&mut keys, key, value))?;

        trailer.record.standing = keys.into();
        Some(trailer)
    }

    fn read(&mut self, keys: &mut Keys, key: &str, value: &str) -> Option<()> {
        // An odd address must not void the rest of the trailer.
        let address = || listen_address(value).filter(|_| value.len() <= ADDRESS_BYTES_MAX);
        match key {
            "client" => self.clients.plain = address(),
            "secure-client" => self.clients.secure = address(),
            "probes" => self.accepts_probes = value.parse().ok()?,
            "history" => self.history = Some(Zxid(value.parse().ok()?)),
            "log-end" => self.log_end = Some(Zxid(value.parse().ok()?)),
            "current-epoch" => self.current_epoch = Some(Epoch(value.parse().ok()?)),
            "next-timeline" => self.next_timeline = Timeline::decode(value)?,
            "copy-end" => self.copy_end = Some(Zxid(value.parse().ok()?)),
            "lossless" => self.is_lossless = value.parse().ok()?,
            "empty" => self.is_empty = value.parse().ok()?,
            "counts-lost" => self.counts_lost_voters = value.parse().ok()?,
            "fenced-since" => self.fenced_since = Some(Epoch(value.parse().ok()?)),
            "early-commits" => self.takes_early_commits = value.parse().ok()?,
            "lessee" => self.lessee = Some(Lessee(value.parse().ok()?)),
            "refusal" => self.is_refusal = value.parse().ok()?,
            _ => self.record.read(keys, key, value)?,
        }
        Some(())
    }
}

impl QuorumPacket {
    /// Adds a trailer as the authinfo, which Java reads only in a REQUEST.
    #[must_use]
    pub fn with_trailer(self, trailer: &Trailer) -> Self {
        let entry = Id {
            scheme: Text::from(Trailer::NAME),
            id: Text::from(trailer.encode()),
        };
        QuorumPacket {
            authinfo: Some(Arc::new([entry])),
            ..self
        }
    }

    /// The sender's trailer. Meaningless in a ping response, where Java echoes the authinfo of the
    /// ping.
    pub fn trailer(&self) -> Option<Trailer> {
        let is_trailer = |entry: &&Id<'_>| entry.scheme.or_empty() == Trailer::NAME;
        Trailer::decode(self.ids().first().filter(is_trailer)?.id.or_empty())
    }
}

/// The text of a record. Fields that have their default are left out.
#[derive(Default)]
struct Lines(String);

impl Lines {
    fn value(&mut self, key: &str, value: Option<impl fmt::Display>) {
        if let Some(value) = value {
            self.0.push_str(&format!("{key}={value}\n"));
        }
    }

    fn flag(&mut self, key: &str, is_set: bool) {
        self.value(key, is_set.then_some(true));
    }

    fn list(&mut self, key: &str, items: impl IntoIterator<Item: fmt::Display>) {
        let items = items.into_iter().map(|item| item.to_string());
        self.value(key, items.reduce(|list, item| list + "," + &item));
    }
}

fn read_lines(text: &str, mut read: impl FnMut(&str, &str) -> Option<()>) -> Option<()> {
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

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use bytes::BytesMut;

    use super::*;
    use crate::election::{Notification, PeerState};
    use crate::quorum::PacketKind;

    /// Data directories and other releases depend on this text.
    const FULL: &str = "identity=00000000000000ab\nconfirmed=true\npredecessor=ffffffffffffffff\n\
        timeline=1:a,3:ffffffffffffffff\n\
        standalone=0000000000000002,7\nhad-data=-1,3\nreached=1:8,3:9\nlost-data=true\ncopy-of=00000000000000cd\nrecovering=true\n\
        history=9\nlog-end=8\ncurrent-epoch=3\ncopy-end=6\nempty=true\ncounts-lost=true\nlossless=true\nrefusal=true\n\
        next-timeline=1:a,4:b\nfenced-since=4\n\
        early-commits=true\nlessee=5\nclient=0.0.0.0:2181\nsecure-client=zk1:2281\nprobes=true\n";

    #[test]
    fn all_fields_round_trip() {
        let trailer = Trailer::decode(FULL).unwrap();
        assert_eq!(trailer.encode(), FULL);
        let record = MemberRecord::decode(&trailer.record.encode());
        assert_eq!(record, Some(trailer.record));
        assert_eq!(Trailer::default().encode(), "");
    }

    #[test]
    fn unknown_keys_are_skipped_and_bad_values_are_rejected() {
        assert_eq!(Trailer::decode("later=1\n"), Some(Trailer::default()));
        for text in ["identity", "identity=x", "confirmed=true", "had-data=1,"] {
            assert_eq!(Trailer::decode(text), None, "{text}");
        }
    }

    #[test]
    fn trailer_follows_the_bytes_that_java_reads() {
        let plain = Notification {
            state: PeerState::Looking,
            leader: ServerId(1),
            zxid: Zxid(2),
            election_epoch: 3,
            peer_epoch: Epoch(4),
            version: Notification::VERSION,
            config: Some("version=0".into()),
            trailer: None,
        };
        let encoded = |notification: &Notification| {
            let mut payload = BytesMut::new();
            notification.encode(&mut payload);
            payload
        };
        for trailer in [Trailer::default(), Trailer::decode(FULL).unwrap()] {
            let extended = Notification {
                trailer: Some(Box::new(trailer.clone())),
                ..plain.clone()
            };
            assert!(encoded(&extended).starts_with(&encoded(&plain)));
            assert_eq!(Notification::decode(&encoded(&extended)), Ok(extended));

            let packet = QuorumPacket::new(PacketKind::UPTODATE, Zxid(-1));
            assert_eq!(packet.trailer(), None);
            let mut wire = BytesMut::new();
            packet.with_trailer(&trailer).encode(&mut wire);
            let packet = QuorumPacket::decode(&mut wire, 1024).unwrap().unwrap();
            assert_eq!((packet.trailer(), packet.data), (Some(trailer), None));
        }
        let mut other = encoded(&plain);
        other.extend_from_slice(b"\xff something else");
        assert_eq!(Notification::decode(&other), Ok(plain));
    }
}
