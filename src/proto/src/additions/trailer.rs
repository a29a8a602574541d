//! A **trailer** is what a member appends to a message for other Ferrokeeper members, in bytes that
//! Java ignores.
//!
//! Every trailer begins with a [`MemberSummary`] of the sender. Most messages add some fields:
//!
//! | Message | Trailer |
//! |---|---|
//! | a notification on the election port | [`NotificationTrailer`] |
//! | FOLLOWERINFO, OBSERVERINFO | [`GreetingTrailer`] |
//! | LEADERINFO | [`LeaderInfoTrailer`] |
//! | NEWLEADER | [`NewLeaderTrailer`] |
//! | UPTODATE, PING | only the [`MemberSummary`] |
//!
//! Records only; `zab` decides what they mean. The encoding is `key=value` lines, as for the
//! [`MemberRecord`]. Unknown keys are skipped and missing keys have their default, so that releases
//! can add fields. Java has no counterpart.

use std::sync::Arc;

use base::ids::{Epoch, Zxid};

use super::identity::{ClientAddresses, Lines, MemberRecord, read_lines};
use super::lease::Lessee;
use super::standing::Keys;
use super::timeline::Timeline;
use crate::membership::ListenAddress;
use crate::membership::address::listen_address;
use crate::quorum::QuorumPacket;
use crate::{Id, Text};

/// Marks a trailer, in case another implementation uses the same bytes.
pub(crate) const TRAILER_NAME: &str = "ferrokeeper";
/// Length limit for a client address in a trailer: a DNS name and a port.
const ADDRESS_BYTES_MAX: usize = 260;

/// The trailer of one kind of message.
pub trait Trailer: Sized {
    fn encode(&self) -> String;

    /// `None` if the text is malformed.
    fn decode(text: &str) -> Option<Self>;
}

/// What every trailer says about the sender's data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberSummary {
    pub record: MemberRecord,
    /// How far the sender's history reaches: the end of its log, or the start of its current epoch
    /// if that is later.
    pub history: Option<Zxid>,
    /// The end of the sender's log, and its current epoch. They say how much of the record's
    /// timeline counts.
    pub log_end: Option<Zxid>,
    pub current_epoch: Option<Epoch>,
    /// The end of the sender's log, if the sender
    /// [may lead](super::standing::MemberStanding::may_lead) only from a copy.
    pub copy_end: Option<Zxid>,
    /// The sender has no durable history of known age: the sender has no data, has only imported or
    /// set-back files, or is still writing the first epoch that replaces them.
    pub is_empty: bool,
}

/// The trailer of a notification on the election port.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NotificationTrailer {
    pub sender: MemberSummary,
    /// The sender leads, and invites the receiver to follow without a quorum of votes. A leader
    /// sets this only until it serves, and only if it leads from a copy or needs lost voters.
    pub invites: bool,
    /// Set only with `invites`: the voters that have lost data are no quorum, so they cannot have
    /// committed a write among themselves.
    pub is_lossless: bool,
    /// The notification only tells the receiver that the sender takes no part in the receiver's
    /// elections.
    pub is_refusal: bool,
    /// Where the sender listens for clients. Only for tools: `zab` does not look at this.
    pub clients: ClientAddresses,
    /// Other members may probe the sender's ports. `zab` does not look at this either.
    pub accepts_probes: bool,
}

/// The trailer of a learner's FOLLOWERINFO or OBSERVERINFO.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GreetingTrailer {
    pub sender: MemberSummary,
    /// The sender is a follower that asks for EARLYCOMMIT packets.
    pub takes_early_commits: bool,
    /// Names the sender's process, if the sender takes leases.
    pub lessee: Option<Lessee>,
}

/// The trailer of LEADERINFO.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaderInfoTrailer {
    pub sender: MemberSummary,
    /// The timeline of the history that the sender will send, up to the proposed epoch.
    pub next_timeline: Timeline,
}

/// The trailer of NEWLEADER.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewLeaderTrailer {
    pub sender: MemberSummary,
    /// Since this epoch, every leader has logged a fence for each session that moved.
    pub fenced_since: Option<Epoch>,
}

/// A decoded line that only one kind of message has. All messages share one set of keys.
enum MessageField {
    Invites(bool),
    Lossless(bool),
    Refusal(bool),
    Client(Option<ListenAddress>),
    SecureClient(Option<ListenAddress>),
    Probes(bool),
    EarlyCommits(bool),
    Lessee(Lessee),
    NextTimeline(Timeline),
    FencedSince(Epoch),
}

impl MemberSummary {
    fn lines(&self) -> Lines {
        let mut lines = Lines::default();
        self.record.write(&mut lines);

        lines.value("history", self.history.map(|zxid| zxid.0));
        lines.value("log-end", self.log_end.map(|zxid| zxid.0));
        lines.value("current-epoch", self.current_epoch);
        lines.value("copy-end", self.copy_end.map(|zxid| zxid.0));
        lines.flag("empty", self.is_empty);
        lines
    }

    /// Decodes the summary in any trailer, and passes the other known lines to `take`.
    fn decode_with(text: &str, mut take: impl FnMut(MessageField)) -> Option<MemberSummary> {
        let mut summary = MemberSummary::default();
        let mut keys = Keys::default();
        read_lines(text, |key, value| {
            // An odd address must not void the rest of the trailer.
            let address = || listen_address(value).filter(|_| value.len() <= ADDRESS_BYTES_MAX);
            match key {
                "history" => summary.history = Some(Zxid(value.parse().ok()?)),
                "log-end" => summary.log_end = Some(Zxid(value.parse().ok()?)),
                "current-epoch" => summary.current_epoch = Some(Epoch(value.parse().ok()?)),
                "copy-end" => summary.copy_end = Some(Zxid(value.parse().ok()?)),
                "empty" => summary.is_empty = value.parse().ok()?,
                "counts-lost" => take(MessageField::Invites(value.parse().ok()?)),
                "lossless" => take(MessageField::Lossless(value.parse().ok()?)),
                "refusal" => take(MessageField::Refusal(value.parse().ok()?)),
                "client" => take(MessageField::Client(address())),
                "secure-client" => take(MessageField::SecureClient(address())),
                "probes" => take(MessageField::Probes(value.parse().ok()?)),
                "early-commits" => take(MessageField::EarlyCommits(value.parse().ok()?)),
                "lessee" => take(MessageField::Lessee(Lessee(value.parse().ok()?))),
                "next-timeline" => take(MessageField::NextTimeline(Timeline::decode(value)?)),
                "fenced-since" => take(MessageField::FencedSince(Epoch(value.parse().ok()?))),
                _ => summary.record.read(&mut keys, key, value)?,
            }
            Some(())
        })?;

        summary.record.standing = keys.into();
        Some(summary)
    }
}

impl Trailer for MemberSummary {
    fn encode(&self) -> String {
        self.lines().0
    }

    fn decode(text: &str) -> Option<Self> {
        MemberSummary::decode_with(text, drop)
    }
}

impl Trailer for NotificationTrailer {
    fn encode(&self) -> String {
        let mut lines = self.sender.lines();
        lines.flag("counts-lost", self.invites);
        lines.flag("lossless", self.is_lossless);
        lines.flag("refusal", self.is_refusal);
        lines.value("client", self.clients.plain.as_ref());
        lines.value("secure-client", self.clients.secure.as_ref());
        lines.flag("probes", self.accepts_probes);
        lines.0
    }

    fn decode(text: &str) -> Option<Self> {
        let mut trailer = Self::default();
        let sender = MemberSummary::decode_with(text, |field| match field {
            MessageField::Invites(value) => trailer.invites = value,
            MessageField::Lossless(value) => trailer.is_lossless = value,
            MessageField::Refusal(value) => trailer.is_refusal = value,
            MessageField::Client(address) => trailer.clients.plain = address,
            MessageField::SecureClient(address) => trailer.clients.secure = address,
            MessageField::Probes(value) => trailer.accepts_probes = value,
            _ => {}
        })?;
        Some(Self { sender, ..trailer })
    }
}

impl Trailer for GreetingTrailer {
    fn encode(&self) -> String {
        let mut lines = self.sender.lines();
        lines.flag("early-commits", self.takes_early_commits);
        lines.value("lessee", self.lessee.map(|lessee| lessee.0));
        lines.0
    }

    fn decode(text: &str) -> Option<Self> {
        let mut trailer = Self::default();
        let sender = MemberSummary::decode_with(text, |field| match field {
            MessageField::EarlyCommits(value) => trailer.takes_early_commits = value,
            MessageField::Lessee(lessee) => trailer.lessee = Some(lessee),
            _ => {}
        })?;
        Some(Self { sender, ..trailer })
    }
}

impl Trailer for LeaderInfoTrailer {
    fn encode(&self) -> String {
        let mut lines = self.sender.lines();
        lines.list("next-timeline", self.next_timeline.epochs());
        lines.0
    }

    fn decode(text: &str) -> Option<Self> {
        let mut next_timeline = Timeline::default();
        let sender = MemberSummary::decode_with(text, |field| {
            if let MessageField::NextTimeline(timeline) = field {
                next_timeline = timeline;
            }
        })?;
        Some(Self {
            sender,
            next_timeline,
        })
    }
}

impl Trailer for NewLeaderTrailer {
    fn encode(&self) -> String {
        let mut lines = self.sender.lines();
        lines.value("fenced-since", self.fenced_since);
        lines.0
    }

    fn decode(text: &str) -> Option<Self> {
        let mut fenced_since = None;
        let sender = MemberSummary::decode_with(text, |field| {
            if let MessageField::FencedSince(epoch) = field {
                fenced_since = Some(epoch);
            }
        })?;
        Some(Self {
            sender,
            fenced_since,
        })
    }
}

impl QuorumPacket {
    /// Adds a trailer as the authinfo, which Java reads only in a REQUEST.
    #[must_use]
    pub fn with_trailer(self, trailer: &impl Trailer) -> Self {
        let entry = Id {
            scheme: Text::from(TRAILER_NAME),
            id: Text::from(trailer.encode()),
        };
        QuorumPacket {
            authinfo: Some(Arc::new([entry])),
            ..self
        }
    }

    /// The sender's trailer. Meaningless in a ping response, where Java echoes the authinfo of the
    /// ping.
    pub fn trailer<T: Trailer>(&self) -> Option<T> {
        let is_trailer = |entry: &&Id<'_>| entry.scheme.or_empty() == TRAILER_NAME;
        T::decode(self.ids().first().filter(is_trailer)?.id.or_empty())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use base::ids::ServerId;
    use bytes::BytesMut;

    use super::*;
    use crate::election::{Notification, PeerState};
    use crate::quorum::PacketKind;

    /// Data directories and other releases depend on these texts.
    const RECORD: &str = "identity=00000000000000ab\nconfirmed=true\npredecessor=ffffffffffffffff\n\
        timeline=1:a,3:ffffffffffffffff\nstandalone=0000000000000002,7\nhad-data=-1,3\nreached=1:8,3:9\n\
        lost-data=true\ncopy-of=00000000000000cd\nrecovering=true\n";
    const SUMMARY: &str = "history=9\nlog-end=8\ncurrent-epoch=3\ncopy-end=6\nempty=true\n";
    const NOTIFICATION: &str = "counts-lost=true\nlossless=true\nrefusal=true\n\
        client=0.0.0.0:2181\nsecure-client=zk1:2281\nprobes=true\n";

    fn assert_round_trip<T: Trailer + Default>(own_fields: &str) {
        let text = [RECORD, SUMMARY, own_fields].concat();
        assert_eq!(T::decode(&text).unwrap().encode(), text);
        assert_eq!(T::default().encode(), "");
    }

    #[test]
    fn all_fields_round_trip() {
        assert_eq!(MemberRecord::decode(RECORD).unwrap().encode(), RECORD);
        assert_round_trip::<MemberSummary>("");
        assert_round_trip::<NotificationTrailer>(NOTIFICATION);
        assert_round_trip::<GreetingTrailer>("early-commits=true\nlessee=5\n");
        assert_round_trip::<LeaderInfoTrailer>("next-timeline=1:a,4:b\n");
        assert_round_trip::<NewLeaderTrailer>("fenced-since=4\n");
    }

    #[test]
    fn unknown_keys_are_skipped_and_bad_values_are_rejected() {
        let decoded = MemberSummary::decode("later=1\nlessee=5\n");
        assert_eq!(decoded, Some(MemberSummary::default()));
        for text in ["identity", "identity=x", "confirmed=true", "had-data=1,"] {
            assert_eq!(MemberSummary::decode(text), None, "{text}");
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
        for text in [String::new(), [RECORD, SUMMARY, NOTIFICATION].concat()] {
            let trailer = NotificationTrailer::decode(&text).unwrap();
            let summary = trailer.sender.clone();
            let extended = Notification {
                trailer: Some(Box::new(trailer)),
                ..plain.clone()
            };
            assert!(encoded(&extended).starts_with(&encoded(&plain)));
            assert_eq!(Notification::decode(&encoded(&extended)), Ok(extended));

            let packet = QuorumPacket::new(PacketKind::UPTODATE, Zxid(-1));
            assert_eq!(packet.trailer::<MemberSummary>(), None);
            let mut wire = BytesMut::new();
            packet.with_trailer(&summary).encode(&mut wire);
            let packet = QuorumPacket::decode(&mut wire, 1024).unwrap().unwrap();
            assert_eq!(packet.trailer::<MemberSummary>(), Some(summary));
            assert_eq!(packet.data, None);
        }
        let mut other = encoded(&plain);
        other.extend_from_slice(b"\xff something else");
        assert_eq!(Notification::decode(&other), Ok(plain));
    }
}
