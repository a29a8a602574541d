//! Determines whether the whole ensemble supports ClickHouse Keeper's extensions and TTL znodes. A
//! learner announces its [`LearnerFeatures`], and the leader the [`EnsembleFeatures`]. The leader
//! cannot see observers that a follower serves, so the follower lists them.
//!
//! The same records carry two limits. The leader refuses writes that would not fit on the smallest
//! connected voter, because followers cannot refuse what is committed. Each learner gets a window:
//! see [`learner_window`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::ids::{LinkId, ServerId};
use context::Context;
use datatree::ops::keeper::Reach;
use pipeline::{Pipeline, Replica};
use proto::additions::piggyback::{EnsembleFeatures, LearnerFeatures, Support};
use proto::quorum::{PacketKind, QuorumPacket};
use zab::{Peer, Status};

use crate::driver::{Deferred, Outbox};
use crate::forwarding::learner_window;
use crate::settings::Settings;

type Learner = (ServerId, Support);

/// What the ensemble supports.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Served {
    /// Which members support the extensions.
    reach: Reach,
    /// Whether the other members support TTL znodes, as far as known.
    others_have_ttl: bool,
    /// Whether some member's support is unknown. Only set on a leader.
    has_unknown_members: bool,
    /// On a leader: the lowest tree limit of the connected voters.
    tree_bytes_max: Option<usize>,
}

impl Served {
    /// Copies these values to the rules, where they take effect for clients.
    pub(crate) fn publish(self, context: &Context) {
        let extensions = &context.rules.extensions;
        extensions.set_others_have_ttl(self.others_have_ttl);
        extensions.set_has_unknown_members(self.has_unknown_members);
        extensions.set_reach(self.reach);
        let tree_limit = &context.rules.tree_limit;
        tree_limit.set_lowest_of_voters(self.tree_bytes_max);
    }
}

/// What this server knows about the members' support.
pub(crate) struct Extensions {
    settings: Arc<Settings>,
    context: Arc<Context>,
    replica: Arc<dyn Replica>,
    /// Announced to other members immediately. Clients see the change later, ordered with role
    /// changes.
    served: Served,
    /// What the Ferrokeeper learners of the current role have announced.
    links: BTreeMap<LinkId, LearnerFeatures>,
    /// The observers that the follower on each link serves.
    observers: BTreeMap<LinkId, Vec<Learner>>,
    /// The extensions that each member was last known to support.
    last_heard: BTreeMap<ServerId, Support>,
    /// Members seen during the current role. Any other member may have been rolled back to Java.
    known: BTreeSet<ServerId>,
}

impl Extensions {
    pub(crate) fn new(settings: &Arc<Settings>, pipeline: &Pipeline) -> Extensions {
        Extensions {
            settings: settings.clone(),
            context: pipeline.context().clone(),
            replica: pipeline.replica(),
            served: Served::default(),
            links: BTreeMap::new(),
            observers: BTreeMap::new(),
            last_heard: BTreeMap::new(),
            known: BTreeSet::new(),
        }
    }

    /// Forgets what members have announced in the role. Held clients go on reading, so they keep
    /// the extensions until [`Extensions::serve`].
    pub(crate) fn on_role_ended(&mut self) {
        self.links.clear();
        self.observers.clear();
        self.known.clear();
        self.served = Served::default();
        self.replica.set_admission_window(None);
    }

    /// Recomputes the ensemble's support, and has it published to clients. Call when this member
    /// starts to serve.
    pub(crate) fn serve(&mut self, peer: &Peer, outbox: &mut Outbox) {
        self.update(peer, outbox);
        outbox.defer(Deferred::Extensions(self.served));
    }

    /// Records the support and the tree limit announced in a learner's greeting.
    pub(crate) fn on_greeted(&mut self, link: LinkId, greeting: &QuorumPacket) {
        match LearnerFeatures::of(greeting) {
            Some(features) => self.links.insert(link, features),
            None => self.links.remove(&link),
        };
    }

    pub(crate) fn on_left(&mut self, link: LinkId) {
        self.links.remove(&link);
        self.observers.remove(&link);
    }

    /// Adds this follower's observers to the ping response.
    pub(crate) fn report_observers(&self, peer: &Peer, response: &mut QuorumPacket) {
        let serves_them = self.settings.observer_master_port.is_some() && !peer.is_observer();
        if serves_them && self.has_extensions() && self.served.reach != Reach::Nowhere {
            response.authinfo = Some(self.learners(peer).map(Support::to_entry).collect());
        }
    }

    /// Reads the list of observers from a follower's ping response.
    pub(crate) fn read_observers(
        &mut self,
        peer: &Peer,
        outbox: &mut Outbox,
        link: LinkId,
        response: &QuorumPacket,
    ) {
        if let Some(listed) = &response.authinfo
            && self.support(link) != Support::Plain
        {
            let observers = listed.iter().filter_map(Support::from_entry).collect();
            self.observers.insert(link, observers);
            self.update(peer, outbox);
        }
    }

    /// Recomputes the ensemble's support on the leader. Called when serving starts, and when
    /// members join, leave or change.
    ///
    /// The member with the least support decides. A member that has disconnected counts with what
    /// that member announced last. For example, if server 3 has followed this leader as a Java
    /// server and is then stopped, the extensions stay unadvertised until server 3 returns as
    /// Ferrokeeper with extensions, or is removed.
    pub(crate) fn update(&mut self, peer: &Peer, outbox: &mut Outbox) {
        if peer.status() != Status::Leading {
            return;
        }

        let tree_bytes_max = self.lowest_tree_limit(peer);
        let behind_followers = self.observers.values().flatten().copied();
        let connected: Vec<Learner> = behind_followers.chain(self.learners(peer)).collect();

        let members = &peer.committed_config().servers;
        let last_heard = &mut self.last_heard;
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

        let known = &mut self.known;
        known.retain(|server| members.contains_key(server));
        known.extend(connected.iter().map(|(server, _)| server));
        let is_known = |id: &ServerId| *id == self.settings.id || known.contains(id);

        let served = Served {
            reach,
            others_have_ttl,
            has_unknown_members: !members.keys().all(is_known),
            tree_bytes_max,
        };
        self.set_served(outbox, served);
    }

    /// Appends this member's announcement to an outgoing packet. A learner's greeting gets the
    /// [`LearnerFeatures`]. An UPTODATE or PING for a Ferrokeeper learner gets the
    /// [`EnsembleFeatures`], with that learner's window. Other packets stay unchanged.
    pub(crate) fn announce(&self, link: LinkId, packet: &mut QuorumPacket) {
        let rules = &self.context.rules;
        match packet.kind {
            PacketKind::FOLLOWERINFO | PacketKind::OBSERVERINFO => {
                let limit = self.context.settings.memory.tree.limit();
                packet.append(&LearnerFeatures {
                    has_extensions: self.has_extensions(),
                    has_ttl: rules.extended_types,
                    tree_bytes_max: limit as i64,
                });
            }
            PacketKind::UPTODATE | PacketKind::PING if self.links.contains_key(&link) => {
                let is_extended = self.has_extensions() && self.support(link) != Support::Plain;
                let reach = if is_extended {
                    self.served.reach
                } else {
                    Reach::Nowhere
                };
                let all_have_ttl = rules.extended_types && self.served.others_have_ttl;

                packet.append(&EnsembleFeatures {
                    reach: reach as u8,
                    all_have_ttl: is_extended && all_have_ttl,
                    window_bytes: learner_window(&self.context, &*self.replica, self.links.len())
                        as i64,
                });
            }
            _ => {}
        }
    }

    /// Adopts the [`EnsembleFeatures`] in the leader's latest UPTODATE or PING: what the ensemble
    /// supports, and this learner's window. A packet without them, as from Java, means no
    /// extensions and no window.
    pub(crate) fn learn(&mut self, peer: &Peer, outbox: &mut Outbox, packet: &QuorumPacket) {
        let features = EnsembleFeatures::of(packet);
        let served = features.map_or_else(Served::default, |features| Served {
            reach: Reach::of(features.reach),
            others_have_ttl: features.all_have_ttl,
            ..Served::default()
        });

        match peer.status() {
            Status::Following(leader) => {
                if served.reach == Reach::Nowhere {
                    self.last_heard.insert(leader, Support::Plain);
                }
                self.set_served(outbox, served);
            }
            Status::Observing(_) => self.set_served(outbox, served),
            Status::Looking | Status::Leading => return,
        }

        // The requests of this follower's observers reach the leader on the same link.
        let sharers = 1 + self.links.len();
        let window = features.map(|features| features.window_bytes as usize / sharers);
        self.replica.set_admission_window(window);
    }

    fn has_extensions(&self) -> bool {
        self.context.rules.extensions.is_enabled()
    }

    fn support(&self, link: LinkId) -> Support {
        self.links
            .get(&link)
            .map_or(Support::Plain, |one| one.support())
    }

    /// The lowest tree limit of a connected voter. A voter that is down must not restrict an intact
    /// majority.
    fn lowest_tree_limit(&self, peer: &Peer) -> Option<usize> {
        let is_voter = |server| peer.committed_config().is_voter(server);
        let learners = peer.learners().into_iter();
        let voters = learners.filter(|learner| learner.server.is_some_and(is_voter));
        let features = voters.filter_map(|voter| self.links.get(&voter.link));
        features.map(|one| one.tree_bytes_max as usize).min()
    }

    /// The learners that are connected to this server.
    fn learners(&self, peer: &Peer) -> impl Iterator<Item = Learner> {
        peer.learners()
            .into_iter()
            .filter_map(|learner| Some((learner.server?, self.support(learner.link))))
    }

    /// Stores what the ensemble supports, and has a change published to clients.
    fn set_served(&mut self, outbox: &mut Outbox, served: Served) {
        if std::mem::replace(&mut self.served, served) != served {
            outbox.defer(Deferred::Extensions(served));
        }
    }
}
