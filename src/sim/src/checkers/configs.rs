//! Configuration safety: a version has the same members on every server, and a server acknowledges
//! a reconfiguration only after persisting the new configuration. After a reconfiguration, the old
//! members cannot elect a leader that lacks a committed transaction.

use std::collections::{BTreeMap, BTreeSet};

use base::ids::{ServerId, Zxid};
use proto::OpCode;
use proto::membership::{Membership, Role};
use zab::quorum::Quorum;

use super::durability::holds;
use super::{Verdict, violated};
use crate::disk::Stable;
use crate::network::NodeIx;
use crate::truth::Truth;

const NAME: &str = "configs";

#[derive(Default)]
pub struct Configs {
    /// Configurations that were active on any server, by version.
    in_force: BTreeMap<Zxid, Membership>,
    /// Observers that the operator added to a server's local configuration file, with the version
    /// of that file.
    listed: BTreeSet<(Zxid, ServerId)>,
}

impl Configs {
    pub fn new(first: Membership) -> Configs {
        Configs {
            in_force: BTreeMap::from([(first.version, first)]),
            listed: BTreeSet::new(),
        }
    }

    /// Records that the operator added a non-voting server to that server's local file of this
    /// version. Other servers may adopt the file.
    pub fn listed(&mut self, version: Zxid, id: ServerId) {
        self.listed.insert((version, id));
    }

    fn without_listed(&self, config: &Membership) -> Membership {
        let mut config = config.clone();
        let version = config.version;
        config.servers.retain(|id, line| {
            line.role == Role::Participant || !self.listed.contains(&(version, *id))
        });
        config
    }

    /// Checks a configuration that became active on `node`. Version 0 is written by operators and
    /// may differ between servers.
    pub fn configured(&mut self, node: NodeIx, config: &Membership) -> Verdict {
        if config.version == Zxid::ZERO {
            return Ok(());
        }

        let config = &self.without_listed(config);
        let known = self
            .in_force
            .entry(config.version)
            .or_insert_with(|| config.clone());

        if known.has_same_members(config) {
            Ok(())
        } else {
            violated(
                NAME,
                format!("server {node} has {config}, and elsewhere this version is {known}"),
            )
        }
    }

    pub fn newest(&self) -> &Membership {
        let newest = self.in_force.last_key_value();
        newest.expect("there is a first one").1
    }

    /// The quorums that must have a committed transaction: a quorum of the configuration at that
    /// zxid or, for a reconfiguration, quorums of both the old and the new configuration.
    pub fn of(&self, zxid: Zxid) -> impl Iterator<Item = Quorum> {
        let up_to = self.in_force.range(..=zxid).next_back();
        let before = self.in_force.range(..zxid).next_back();
        let first = self.in_force.first_key_value();
        let up_to = up_to.or(first).map(|(_, config)| config);
        let before = before.map(|(_, config)| config).filter(|_| {
            // Transactions after a reconfiguration are checked by `outlasts_old_members`.
            self.in_force.contains_key(&zxid)
        });
        up_to.into_iter().chain(before).map(Quorum::new)
    }

    /// Checks a `zxid` that a server treats as committed.
    pub fn committed<'a>(
        &self,
        truth: &Truth,
        zxid: Zxid,
        disks: impl Iterator<Item = (ServerId, &'a Stable)>,
    ) -> Verdict {
        let disks: Vec<_> = disks.collect();
        let of = |id| disks.iter().filter(move |(owner, _)| *owner == id);
        let has = |id| of(id).any(|(_, disk)| holds(truth, disk, zxid));
        let version = |id| {
            let configs = of(id).filter_map(|(_, disk)| disk.committed_config.as_ref());
            configs.map(|config| config.version).max()
        };
        self.outlasts_old_members(zxid, has, version)
    }

    /// Servers that do not know that the last reconfiguration before `zxid` is committed elect one
    /// of the old members, with quorums of both configurations. So either a quorum of the new
    /// members must know of the commit, or each server in a quorum of the old members must know of
    /// the commit or have the transaction. `version` returns the version of the committed
    /// configuration on a server's disk.
    fn outlasts_old_members(
        &self,
        zxid: Zxid,
        has: impl Fn(ServerId) -> bool,
        version: impl Fn(ServerId) -> Option<Zxid>,
    ) -> Verdict {
        let mut before = self.in_force.range(..=zxid).map(|(_, config)| config);
        let (Some(new), Some(old)) = (before.next_back(), before.next_back()) else {
            return Ok(());
        };

        let knows = |id| version(id) >= Some(new.version);
        if Quorum::new(new).met(knows) || Quorum::new(old).met(|id| knows(id) || has(id)) {
            Ok(())
        } else {
            violated(
                NAME,
                format!(
                    "{zxid} was committed while the members before {} can elect a leader without it",
                    new.version
                ),
            )
        }
    }

    /// Checks a follower's acknowledgement of `zxid`.
    pub fn acknowledged(truth: &Truth, node: NodeIx, stable: &Stable, zxid: Zxid) -> Verdict {
        const TYPE_AT: std::ops::Range<usize> = 28..32;
        let is_change = truth
            .proposed
            .get(&zxid)
            .is_some_and(|p| p.bytes.get(TYPE_AT) == Some(&OpCode::RECONFIG.0.to_be_bytes()[..]));
        if !is_change {
            return Ok(());
        }

        let configs = [&stable.seen_config, &stable.committed_config];
        let newest = configs.iter().filter_map(|config| config.as_ref());
        match newest.map(|config| config.version).max() {
            Some(version) if version >= zxid => Ok(()),
            newest => violated(
                NAME,
                format!(
                    "server {node} acknowledged the members of {zxid} with {newest:?} on its disk"
                ),
            ),
        }
    }

    pub fn is_voter(&self, id: ServerId) -> bool {
        self.newest().is_voter(id)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn config(text: &str) -> Membership {
        text.replace(' ', "\n").parse().unwrap()
    }

    #[test]
    fn a_version_has_one_set_of_members() {
        let mut configs = Configs::new(config("server.1=a:1:2 server.2=b:1:2 server.3=c:1:2"));
        let next = config("server.1=a:1:2 server.2=b:1:2 version=5");
        configs.configured(0, &next).unwrap();
        configs.configured(1, &next).unwrap();
        let other = config("server.1=a:1:2 server.3=c:1:2 version=5");
        assert!(configs.configured(1, &other).is_err());
        let edited = config("server.1=a:1:2 server.2=b:1:2 server.3=c:1:2:observer version=5");
        assert!(configs.configured(2, &edited).is_err());
        configs.listed(Zxid(5), base::ids::ServerId(3));
        configs.configured(2, &edited).unwrap();
        assert!(configs.configured(1, &other).is_err(), "it has no vote");
    }

    #[test]
    fn only_a_reconfig_needs_two_quorums() {
        let mut configs = Configs::new(config("server.1=a:1:2 server.2=b:1:2 server.3=c:1:2"));
        let next = config("server.3=c:1:2 server.4=d:1:2 server.5=e:1:2 version=5");
        configs.configured(0, &next).unwrap();
        let met = |zxid, by: &[i64]| {
            configs
                .of(Zxid(zxid))
                .all(|quorum| quorum.met(|id| by.contains(&id.0)))
        };
        assert!(met(4, &[1, 2]) && !met(4, &[4, 5]));
        assert!(!met(5, &[1, 2]) && !met(5, &[4, 5]) && met(5, &[1, 3, 4]));
        assert!(met(6, &[4, 5]) && !met(6, &[1, 2]));
    }

    #[test]
    fn txn_after_reconfig_needs_old_quorum_until_commit_is_known() {
        let mut configs = Configs::new(config("server.1=a:1:2 server.2=b:1:2 server.3=c:1:2"));
        let next = config("server.3=c:1:2 server.4=d:1:2 server.5=e:1:2 version=5");
        configs.configured(0, &next).unwrap();
        let is_safe = |have: &[i64], know: &[i64]| {
            let version = |id: ServerId| know.contains(&id.0).then_some(Zxid(5));
            configs
                .outlasts_old_members(Zxid(6), |id| have.contains(&id.0), version)
                .is_ok()
        };
        assert!(!is_safe(&[3, 4, 5], &[3]));
        assert!(is_safe(&[2, 3, 4], &[]));
        assert!(is_safe(&[3, 4], &[2]));
        assert!(is_safe(&[4, 5], &[4, 5]));
    }
}
