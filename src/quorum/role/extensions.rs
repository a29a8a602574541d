//! Determines whether the whole ensemble supports ClickHouse Keeper's extensions and TTL znodes. A learner announces
//! its [`LearnerFeatures`], and the leader the [`EnsembleFeatures`]. The leader cannot see observers that a follower
//! serves, so the follower lists them.
//!
//! The same records carry two limits. The leader refuses writes that would not fit on the smallest connected voter,
//! because followers cannot refuse what is committed. Each learner gets a window: see [`crate::backlog`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::ids::{LinkId, ServerId};
use datatree::ops::keeper::Reach;
use proto::Trailing;
use proto::additions::piggyback::{EnsembleFeatures, LearnerFeatures, Support};
use proto::quorum::{PacketKind, QuorumPacket};
use zab::Status;

use crate::{Core, DeferredAction, QuorumPeer};

type Learner = (ServerId, Support);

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
    /// What the learners of the current role have announced.
    links: BTreeMap<LinkId, LearnerFeatures>,
    /// The observers that the follower on each link serves.
    observers: BTreeMap<LinkId, Vec<Learner>>,
    /// The extensions that each member was last known to support.
    last_heard: BTreeMap<ServerId, Support>,
    /// Members seen during the current role. Any other member may have been rolled back to Java.
    known: BTreeSet<ServerId>,
}

impl ExtensionState {
    fn features(&self, link: LinkId) -> LearnerFeatures {
        self.links.get(&link).copied().unwrap_or_default()
    }

    fn learners_with_window(&self) -> usize {
        let learners = self.links.values();
        learners.filter_map(|one| one.tree_bytes_max.0).count()
    }
}

/// The lowest tree limit of a connected voter. A voter that is down must not restrict an intact majority.
fn lowest_tree_limit(core: &Core) -> Option<usize> {
    let is_voter = |server| core.peer.committed_config().is_voter(server);
    let learners = core.peer.learners().into_iter();
    let voters = learners.filter(|learner| learner.server.is_some_and(is_voter));
    let limits = voters.filter_map(|voter| core.extended.features(voter.link).tree_bytes_max.0);
    limits.map(|bytes| bytes as usize).min()
}

/// The learners that are connected to this server.
fn learners(core: &Core) -> impl Iterator<Item = Learner> {
    core.peer.learners().into_iter().filter_map(|learner| {
        let support = core.extended.features(learner.link).support();
        Some((learner.server?, support))
    })
}

fn set_served(core: &mut Core, served: Served) {
    if std::mem::replace(&mut core.extended.served, served) != served {
        core.deferred.push_back(DeferredAction::Extensions(served));
    }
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
        core.extended.served = Served::default();
        self.pipeline.set_forwarding_window(None);
    }

    /// Records the support and the tree limit announced in a learner's greeting.
    pub(super) fn greeted(&self, core: &mut Core, link: LinkId, greeting: &QuorumPacket) {
        let features = LearnerFeatures::of(greeting);
        core.extended.links.insert(link, features);
    }

    pub(super) fn left(&self, core: &mut Core, link: LinkId) {
        core.extended.links.remove(&link);
        core.extended.observers.remove(&link);
    }

    /// Adds this follower's observers to the ping response.
    pub(super) fn report_observers(&self, core: &Core, response: &mut QuorumPacket) {
        let serves_them = self.settings.observer_master_port.is_some() && !core.peer.is_observer();
        if serves_them && self.has_extensions() && core.extended.served.reach != Reach::Nowhere {
            response.authinfo = Some(learners(core).map(Support::to_entry).collect());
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
            && core.extended.features(link).has_extensions
        {
            let observers = listed.iter().filter_map(Support::from_entry).collect();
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
        let (rules, state) = (self.pipeline.rules(), &core.extended);
        match packet.kind {
            PacketKind::FOLLOWERINFO | PacketKind::OBSERVERINFO => {
                let limit = self.pipeline.settings().memory.tree.limit();
                packet.append(&LearnerFeatures {
                    has_extensions: self.has_extensions(),
                    has_ttl: Trailing(Some(rules.extended_types)),
                    tree_bytes_max: Trailing(Some(limit as i64)),
                });
            }
            PacketKind::UPTODATE | PacketKind::PING => {
                let learner = state.features(link);
                let is_extended = self.has_extensions() && learner.has_extensions;
                let reach = if is_extended {
                    state.served.reach
                } else {
                    Reach::Nowhere
                };
                let all_have_ttl = rules.extended_types && state.served.others_have_ttl;
                let window = |_| self.learner_window(state.learners_with_window()) as i64;
                let window_bytes = learner.tree_bytes_max.0.map(window);
                if is_extended || window_bytes.is_some() {
                    packet.append(&EnsembleFeatures {
                        reach: reach as u8,
                        all_have_ttl: Trailing(Some(is_extended && all_have_ttl)),
                        window_bytes: Trailing(window_bytes),
                    });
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
        let features = EnsembleFeatures::of(last);
        let mut core = self.core.lock();
        let served = Served {
            reach: Reach::of(features.reach),
            others_have_ttl: features.all_have_ttl.0 == Some(true),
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
        let sharers = 1 + core.extended.learners_with_window();
        let window = features
            .window_bytes
            .0
            .map(|bytes| bytes as usize / sharers);
        self.pipeline.set_forwarding_window(window);
        self.finish(core);
    }
}
