//! The committed and the last seen configuration, and the rules for activating a new one.
//!
//! Must not know about roles. While a newer configuration is known but not yet active, decisions
//! need a quorum of both. Corresponds to Java's `QuorumPeer.setLastSeenQuorumVerifier` and
//! `QuorumPeer.processReconfig`.

use base::ids::ServerId;
use proto::membership::{Membership, Role};

use crate::disk::Disk;
use crate::quorum::Quorum;
use crate::{Output, Write};

/// The configurations that this server knows: the committed one, and perhaps a newer, proposed one.
#[derive(Debug)]
pub(super) struct PeerMemberships {
    me: ServerId,
    reconfig_enabled: bool,
    committed: MembershipWithQuorum,
    /// The last seen configuration, if its version is above the committed one's.
    newer: Option<MembershipWithQuorum>,
}

#[derive(Debug)]
struct MembershipWithQuorum {
    membership: Membership,
    quorum: Quorum,
}

impl MembershipWithQuorum {
    fn new(membership: Membership) -> MembershipWithQuorum {
        let quorum = Quorum::new(&membership);
        MembershipWithQuorum { membership, quorum }
    }
}

impl PeerMemberships {
    pub(super) fn new(
        me: ServerId,
        reconfig_enabled: bool,
        committed: Membership,
        last_seen: Option<Membership>,
    ) -> PeerMemberships {
        let newer = last_seen.filter(|seen| reconfig_enabled && seen.version > committed.version);
        PeerMemberships {
            me,
            reconfig_enabled,
            committed: MembershipWithQuorum::new(committed),
            newer: newer.map(MembershipWithQuorum::new),
        }
    }

    pub(super) fn committed(&self) -> &Membership {
        &self.committed.membership
    }

    pub(super) fn last_seen(&self) -> &Membership {
        let seen = self.newer.as_ref().unwrap_or(&self.committed);
        &seen.membership
    }

    pub(super) fn newer(&self) -> Option<&Membership> {
        self.newer.as_ref().map(|newer| &newer.membership)
    }

    pub(super) fn quorum(&self) -> &Quorum {
        &self.committed.quorum
    }

    pub(super) fn newer_quorum(&self) -> Option<&Quorum> {
        self.newer.as_ref().map(|newer| &newer.quorum)
    }

    /// Whether the servers for which `agrees` holds form a quorum of the committed configuration
    /// and of any newer one.
    pub(super) fn met(&self, agrees: impl Fn(ServerId) -> bool) -> bool {
        let newer = self.newer_quorum();
        self.quorum().met(&agrees) && newer.is_none_or(|quorum| quorum.met(&agrees))
    }

    /// Whether `agrees` holds for every voter of the committed configuration and of any newer one.
    pub(super) fn all_voters(&self, agrees: impl Fn(ServerId) -> bool) -> bool {
        let quorums = std::iter::once(self.quorum()).chain(self.newer_quorum());
        quorums.flat_map(Quorum::voters).all(|id| agrees(*id))
    }

    /// Whether the server is in the committed or in the last seen configuration.
    pub(super) fn lists(&self, id: ServerId) -> bool {
        [self.committed(), self.last_seen()]
            .iter()
            .any(|members| members.servers.contains_key(&id))
    }

    /// Whether the committed configuration lists this server as an observer. An unlisted server is
    /// a non-voting follower, not an observer.
    pub(super) fn is_observer(&self) -> bool {
        let listed = self.committed().servers.get(&self.me);
        listed.is_some_and(|server| server.role == Role::Observer)
    }

    /// Persists a newer, proposed configuration. Does nothing if reconfiguration is disabled.
    pub(super) fn store_proposed(
        &mut self,
        config: Membership,
        disk: &mut Disk,
        out: &mut Vec<Output>,
    ) {
        if self.reconfig_enabled && config.version > self.last_seen().version {
            disk.write(Write::SeenConfig(config.clone()), out);
            self.newer = Some(MembershipWithQuorum::new(config));
            self.announce(out);
        }
    }

    /// Adopts the configuration of an elected leader. If this server has seen a newer one that the
    /// leader does not know, the newer one is dropped: a quorum has accepted the leader's epoch, so
    /// no quorum ever acknowledged the newer configuration, and none ever will.
    pub(super) fn adopt_from_leader(
        &mut self,
        config: Membership,
        disk: &mut Disk,
        out: &mut Vec<Output>,
    ) {
        let known = self.last_seen().version;
        if self.reconfig_enabled && config.version != known {
            let is_newer = config.version > self.committed().version;
            disk.write(Write::SeenConfig(config.clone()), out);
            self.newer = is_newer.then(|| MembershipWithQuorum::new(config));
            self.announce(out);
        }
    }

    /// Stores and activates a configuration, unless that is no newer than the committed one or
    /// reconfiguration is disabled. Returns true if this server becomes an observer or stops being
    /// one.
    pub(super) fn commit(
        &mut self,
        config: Membership,
        disk: &mut Disk,
        out: &mut Vec<Output>,
    ) -> bool {
        if !self.reconfig_enabled || config.version <= self.committed().version {
            return false;
        }

        let was_observer = self.is_observer();
        let committed = config.version;
        disk.write(Write::CommittedConfig(config.clone()), out);
        self.committed = MembershipWithQuorum::new(config);
        self.newer = self
            .newer
            .take()
            .filter(|newer| newer.membership.version > committed);

        self.announce(out);
        was_observer != self.is_observer()
    }

    /// Tells the driver which configurations now apply.
    fn announce(&self, out: &mut Vec<Output>) {
        out.push(Output::Configure {
            committed: self.committed().clone(),
            last_seen: self.newer().cloned().map(Box::new),
        });
    }
}

/// Whether a leader can stay the leader: the server votes in the new configuration, with the same
/// hosts and quorum ports as in the old one.
pub(super) fn keeps_voting_at_same_address(
    id: ServerId,
    old: &Membership,
    new: &Membership,
) -> bool {
    let place = |membership: &Membership| {
        let server = membership.servers.get(&id)?;
        let mut addresses: Vec<(String, u16)> = server
            .addresses
            .iter()
            .map(|address| (address.host.clone(), address.quorum_port))
            .collect();
        addresses.sort();
        Some(addresses)
    };
    new.is_voter(id) && place(old) == place(new)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use base::ids::{Epoch, Zxid};

    use super::*;
    use crate::{Durable, LogShape};

    fn config(text: &str) -> Membership {
        text.replace(' ', "\n").parse().unwrap()
    }

    fn disk() -> Disk {
        Disk::new(Durable {
            accepted_epoch: Epoch(0),
            current_epoch: Epoch(0),
            log: LogShape::default(),
            delivered: Zxid::ZERO,
            starts_lost: false,
            is_declared_new: false,
            is_restored: false,
            record: Default::default(),
        })
    }

    #[test]
    fn both_quorums_are_needed_until_newer_config_commits() {
        let old = config("server.1=a:1:2 server.2=b:1:2 server.3=c:1:2 version=5");
        let new = config("server.3=c:1:2 server.4=d:1:2 server.5=e:1:2 version=6");
        let mut configs = PeerMemberships::new(ServerId(1), true, old, None);
        let mut disk = disk();
        let mut out = Vec::new();
        let met = |configs: &PeerMemberships, ids: &[i64]| configs.met(|id| ids.contains(&id.0));
        assert!(met(&configs, &[1, 2]));
        configs.store_proposed(new.clone(), &mut disk, &mut out);
        assert!(!met(&configs, &[1, 2]) && !met(&configs, &[4, 5]));
        assert!(met(&configs, &[1, 3, 4]));
        assert!(
            !configs.commit(new.clone(), &mut disk, &mut out),
            "it votes no more, and follows on"
        );
        assert!(met(&configs, &[4, 5]));
        assert_eq!(configs.newer(), None);
        let written: Vec<bool> = out
            .iter()
            .map(|o| matches!(o, Output::Persist(_)))
            .collect();
        assert_eq!(written, [true, false, true, false]);
        out.clear();
        assert!(!configs.commit(new, &mut disk, &mut out), "once");
        assert_eq!(out, []);
    }

    #[test]
    fn config_is_ignored_if_older_or_reconfig_is_disabled() {
        let old = config("server.1=a:1:2 version=5");
        let newer = config("server.2=a:1:2 version=6");
        let mut off = PeerMemberships::new(ServerId(1), false, old.clone(), Some(newer.clone()));
        let mut disk = disk();
        let mut out = Vec::new();
        off.store_proposed(newer.clone(), &mut disk, &mut out);
        off.commit(newer.clone(), &mut disk, &mut out);
        assert_eq!((off.last_seen(), out.len()), (&old, 0));
        let mut on = PeerMemberships::new(ServerId(1), true, newer.clone(), Some(old.clone()));
        on.store_proposed(old, &mut disk, &mut out);
        assert_eq!((on.last_seen(), out.len()), (&newer, 0));
    }

    #[test]
    fn server_stays_if_it_votes_at_the_same_quorum_address() {
        let old = config("server.1=a:1:2 server.2=b:1:2 server.3=c:1:2");
        let new = config("server.1=a:1:9 server.2=b:7:2 server.3=c:1:2:observer server.4=d:1:2");
        let expected = [(1, true), (2, false), (3, false), (4, false)];
        for (id, stay) in expected {
            assert_eq!(
                keeps_voting_at_same_address(ServerId(id), &old, &new),
                stay,
                "{id}"
            );
        }
    }
}
