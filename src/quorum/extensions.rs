//! Determines whether the whole ensemble supports ClickHouse Keeper's extensions. Members announce support in trailing
//! bytes of packets, which Java members ignore: a learner announces its own in the greeting (FOLLOWERINFO or
//! OBSERVERINFO), and the leader announces the ensemble's in UPTODATE and PING. A second byte does the same for TTL
//! znodes (`extendedTypesEnabled`).
//!
//! A greeting then has eight bytes with the limit of the learner's memory account for the tree. The leader refuses
//! writes that would not fit on the smallest connected voter, because followers cannot refuse what is committed.
//!
//! To a learner that sent this limit, UPTODATE and PING have eight bytes in the same position with the learner's
//! window: the bytes of requests that the learner may have in flight. See [`crate::backlog`].
//!
//! The leader cannot see observers that a follower serves. The follower lists them in the `authinfo` of each ping
//! response, which is otherwise unused there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::ids::{LinkId, ServerId};
use bytes::BytesMut;
use datatree::ops::keeper::Reach;
use proto::quorum::{LearnerInfo, PacketKind, QuorumPacket};
use proto::{Id, Text};
use zab::Status;

use crate::{Core, DeferredAction, QuorumPeer};

/// The trailing byte in the greeting of a learner that supports the extensions.
const SUPPORTS_EXTENSIONS: u8 = 1;
/// The bytes for the extensions and for TTL znodes, which precede the tree limit or the window.
const FLAG_BYTES: usize = 2;

/// What a learner supports. The discriminants appear on the wire, in a follower's list of observers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Support {
    Plain = 0,
    Extensions = 1,
    ExtensionsAndTtl = 2,
}

type Learner = (ServerId, Support);

fn to_wire((server, support): Learner) -> Id<'static> {
    Id {
        scheme: Text::from((support as u8).to_string()),
        id: Text::from(server.0.to_string()),
    }
}

fn from_wire(entry: &Id<'_>) -> Option<Learner> {
    let support = match entry.scheme.or_empty() {
        "1" => Support::Extensions,
        "2" => Support::ExtensionsAndTtl,
        _ => Support::Plain,
    };
    Some((ServerId(entry.id.or_empty().parse().ok()?), support))
}

/// What the ensemble supports.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Served {
    reach: Reach,
    others_have_ttl: bool,
    /// Only a leader knows this.
    has_unknown_members: bool,
    /// On a leader: the lowest tree limit of the connected voters.
    tree_bytes_max: Option<usize>,
}

/// What this server knows about the members' support.
#[derive(Default)]
pub(super) struct ExtensionState {
    /// Announced to other members immediately. Clients see the change later, ordered with role changes.
    served: Served,
    /// Learners of the current role that support the extensions, and whether they support TTL znodes.
    links: BTreeMap<LinkId, bool>,
    /// The observers that the follower on each link serves.
    observers: BTreeMap<LinkId, Vec<Learner>>,
    /// The extensions that each member was last known to support.
    last_heard: BTreeMap<ServerId, Support>,
    /// Members seen during the current role. Any other member may have been rolled back to Java.
    known: BTreeSet<ServerId>,
    /// The tree limits that the learners of the current role have announced. These learners also obey a window.
    link_limits: BTreeMap<LinkId, usize>,
}

/// The lowest tree limit of a connected voter. A voter that is down must not restrict an intact majority.
fn lowest_tree_limit(core: &Core) -> Option<usize> {
    let is_voter = |server| core.peer.committed_config().is_voter(server);
    let learners = core.peer.learners().into_iter();
    let voters = learners.filter(|learner| learner.server.is_some_and(is_voter));
    let limits = voters.filter_map(|voter| core.extended.link_limits.get(&voter.link));
    limits.min().copied()
}

/// The learners that are connected to this server.
fn learners(core: &Core) -> impl Iterator<Item = Learner> {
    core.peer.learners().into_iter().filter_map(|learner| {
        let support = match core.extended.links.get(&learner.link) {
            None => Support::Plain,
            Some(false) => Support::Extensions,
            Some(true) => Support::ExtensionsAndTtl,
        };
        Some((learner.server?, support))
    })
}

fn set_served(core: &mut Core, served: Served) {
    if std::mem::replace(&mut core.extended.served, served) != served {
        core.deferred.push_back(DeferredAction::Extensions(served));
    }
}

/// Reads the second byte.
fn has_ttl(trailer: &[u8]) -> bool {
    trailer.get(1) == Some(&1)
}

/// Reads the tree limit or the window.
fn byte_count(trailer: &[u8]) -> Option<usize> {
    let bytes = trailer.get(FLAG_BYTES..)?.first_chunk()?;
    Some(u64::from_be_bytes(*bytes) as usize)
}

impl QuorumPeer {
    fn has_extensions(&self) -> bool {
        self.pipeline.rules().extensions.is_enabled()
    }

    pub(super) fn serve_extensions(&self, served: Served) {
        let extensions = &self.pipeline.rules().extensions;
        extensions.set_others_have_ttl(served.others_have_ttl);
        extensions.set_has_unknown_members(served.has_unknown_members);
        extensions.set_reach(served.reach);
        let tree_limit = &self.pipeline.rules().tree_limit;
        tree_limit.set_lowest_of_voters(served.tree_bytes_max);
    }

    /// Called when a role ends. Clients keep the extensions until the pipeline has left that role too.
    pub(super) fn forget_extensions(&self, core: &mut Core) {
        core.extended.links.clear();
        core.extended.observers.clear();
        core.extended.known.clear();
        core.extended.link_limits.clear();
        core.extended.served = Served::default();
        self.pipeline.set_forwarding_window(None);
    }

    /// Records the support and the tree limit announced in a learner's greeting.
    pub(super) fn greeted(&self, core: &mut Core, link: LinkId, greeting: &QuorumPacket) {
        match greeting.data_or_empty().get(LearnerInfo::LEN..) {
            Some(trailer @ [SUPPORTS_EXTENSIONS, ..]) => {
                core.extended.links.insert(link, has_ttl(trailer))
            }
            _ => core.extended.links.remove(&link),
        };
        let trailer = greeting.data_or_empty().get(LearnerInfo::LEN..);
        if let Some(bytes) = trailer.and_then(byte_count) {
            core.extended.link_limits.insert(link, bytes);
        }
    }

    pub(super) fn left(&self, core: &mut Core, link: LinkId) {
        core.extended.links.remove(&link);
        core.extended.observers.remove(&link);
        core.extended.link_limits.remove(&link);
    }

    /// Adds this follower's observers to the ping response.
    pub(super) fn report_observers(&self, core: &Core, response: &mut QuorumPacket) {
        let serves_them = self.settings.observer_master_port.is_some() && !core.peer.is_observer();
        if serves_them && self.has_extensions() && core.extended.served.reach != Reach::Nowhere {
            response.authinfo = Some(learners(core).map(to_wire).collect());
        }
    }

    /// Reads the list of observers from a follower's ping response.
    pub(super) fn read_observer_report(
        &self,
        core: &mut Core,
        link: LinkId,
        response: &QuorumPacket,
    ) {
        if let Some(listed) = &response.authinfo
            && core.extended.links.contains_key(&link)
        {
            let observers = listed.iter().filter_map(from_wire).collect();
            core.extended.observers.insert(link, observers);
            self.update_extensions(core);
        }
    }

    /// Recomputes the ensemble's support on the leader. Called when serving starts, and when members join, leave or
    /// change.
    pub(super) fn update_extensions(&self, core: &mut Core) {
        if core.peer.status() != Status::Leading {
            return;
        }
        let tree_bytes_max = lowest_tree_limit(core);
        let behind_followers = core.extended.observers.values().flatten().copied();
        let connected: Vec<Learner> = behind_followers.chain(learners(core)).collect();
        let members = &core.peer.committed_config().servers;
        let last_heard = &mut core.extended.last_heard;
        last_heard.retain(|server, _| members.contains_key(server));
        last_heard.extend(connected.iter().copied());
        // Check `connected` too: observers that are not members may share an id.
        let all = connected
            .iter()
            .map(|(_, support)| support)
            .chain(last_heard.values());
        let (reach, others_have_ttl) = match all.min() {
            Some(Support::Plain) => (Reach::Here, false),
            Some(Support::Extensions) => (Reach::Everywhere, false),
            Some(Support::ExtensionsAndTtl) | None => (Reach::Everywhere, true),
        };
        let known = &mut core.extended.known;
        known.retain(|server| members.contains_key(server));
        known.extend(connected.iter().map(|(server, _)| server));
        let is_known = |id: &ServerId| *id == self.settings.id || known.contains(id);
        let served = Served {
            reach,
            others_have_ttl,
            has_unknown_members: !members.keys().all(is_known),
            tree_bytes_max,
        };
        set_served(core, served);
    }

    /// Appends the extension bytes to a packet for another member.
    pub(super) fn announce_extensions(&self, core: &Core, link: LinkId, packet: &mut QuorumPacket) {
        let (rules, kind) = (self.pipeline.rules(), packet.kind);
        let mut append = |trailer: &[u8]| {
            let mut data = BytesMut::from(packet.data_or_empty());
            data.extend_from_slice(trailer);
            packet.data = Some(data.freeze());
        };
        match kind {
            PacketKind::FOLLOWERINFO | PacketKind::OBSERVERINFO => {
                let support = if self.has_extensions() {
                    SUPPORTS_EXTENSIONS
                } else {
                    0
                };
                let flags: [u8; FLAG_BYTES] = [support, rules.extended_types.into()];
                let limit = self.pipeline.settings().memory.tree.limit() as u64;
                append(&[&flags[..], &limit.to_be_bytes()].concat());
            }
            PacketKind::UPTODATE | PacketKind::PING => {
                let state = &core.extended;
                let flags = (self.has_extensions() && state.links.contains_key(&link)).then(|| {
                    let all_have_ttl = rules.extended_types && state.served.others_have_ttl;
                    [state.served.reach as u8, all_have_ttl.into()]
                });
                if state.link_limits.contains_key(&link) {
                    let window = self.learner_window(state.link_limits.len()) as u64;
                    append(&[&flags.unwrap_or_default()[..], &window.to_be_bytes()].concat());
                } else if let Some(flags) = flags {
                    append(&flags);
                }
            }
            _ => {}
        }
    }

    /// Reads the extension bytes in packets from the leader.
    pub(super) fn read_leader_extensions(self: &Arc<Self>, packets: &[QuorumPacket]) {
        let last = packets
            .iter()
            .rev()
            .find(|packet| matches!(packet.kind, PacketKind::UPTODATE | PacketKind::PING));
        let Some(last) = last else { return };
        let mut core = self.core.lock();
        let served = Served {
            reach: Reach::of(last.data_or_empty().first().copied()),
            others_have_ttl: has_ttl(last.data_or_empty()),
            ..Served::default()
        };
        match core.peer.status() {
            Status::Following(leader) => {
                if served.reach == Reach::Nowhere {
                    core.extended.last_heard.insert(leader, Support::Plain);
                }
                set_served(&mut core, served);
            }
            Status::Observing(_) => set_served(&mut core, served),
            Status::Looking | Status::Leading => return self.finish(core),
        }
        // The requests of this follower's observers reach the leader on the same link.
        let sharers = 1 + core.extended.link_limits.len();
        let window = byte_count(last.data_or_empty()).map(|bytes| bytes / sharers);
        self.pipeline.set_forwarding_window(window);
        self.finish(core);
    }
}
