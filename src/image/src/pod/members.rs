//! Decides who the members of the chart's ensemble are, without I/O.
//!
//! The first pod founds the ensemble alone, and only if every pod says that it is new. A pod with
//! data is never new.

#![deny(clippy::disallowed_methods)]

use base::ids::ServerId;
use proto::additions::identity::EnsembleId;
use proto::membership::{ListenAddress, Membership, PeerAddress, Role, ServerLine};

/// The number at the end of a pod's name.
pub(super) type Ordinal = u16;

/// How the chart names its pods.
#[derive(Clone, Debug)]
pub(super) struct Naming {
    pub stateful_set: String,
    pub domain: String,
    pub first_id: ServerId,
}

#[derive(Clone, Debug)]
pub(super) struct Pod {
    pub naming: Naming,
    pub ordinal: Ordinal,
    pub quorum_port: u16,
    pub election_port: u16,
    pub client_port: u16,
}

/// What another pod has responded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum PodState {
    Serving(Membership),
    WithoutQuorum,
    /// The pod has neither data nor a membership.
    New,
    Unreachable,
}

/// A pod whose server serves.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ServingPod {
    pub ordinal: Ordinal,
    pub members: Membership,
    /// `None` if the pod has sent no report, or no quorum has confirmed the identity yet.
    pub ensemble: Option<EnsembleId>,
}

/// How a pod starts that has no membership on its volume.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Start {
    /// Declares its empty tree valid, as the only member.
    Bootstrap(Membership),
    Join(Membership),
    Wait,
}

/// The next step before pods are deleted.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Shrink {
    Done,
    Remove(Vec<ServerId>),
    /// Pods would be deleted, and may be voters even if none responds.
    WaitForQuorum,
    NoEnsemble,
}

impl Naming {
    pub(super) fn host(&self, ordinal: Ordinal) -> String {
        format!("{}.{}", self.pod_name(ordinal), self.domain)
    }

    fn pod_name(&self, ordinal: Ordinal) -> String {
        format!("{}-{ordinal}", self.stateful_set)
    }

    fn id(&self, ordinal: Ordinal) -> ServerId {
        ServerId(self.first_id.0 + i64::from(ordinal))
    }

    fn ordinal(&self, id: ServerId) -> Option<Ordinal> {
        id.0.checked_sub(self.first_id.0)?.try_into().ok()
    }

    /// The pod that a line names, or `None` for a member that the operator has added from
    /// elsewhere.
    pub(super) fn pod_of(&self, line: &ServerLine) -> Option<Ordinal> {
        let ordinal = self.ordinal(line.id)?;
        let host = self.host(ordinal);
        line.addresses
            .iter()
            .any(|address| address.host == host)
            .then_some(ordinal)
    }

    /// Decides how to go from `size` pods to `wanted`.
    pub(super) fn shrink(&self, size: Ordinal, wanted: Ordinal, pods: &[PodState]) -> Shrink {
        let Some(members) = newest_membership(pods) else {
            // An upgrade that deletes no pod may be the repair, and must not wait for a quorum.
            return if wanted < size {
                Shrink::WaitForQuorum
            } else {
                Shrink::NoEnsemble
            };
        };

        let is_leaving = |line: &&ServerLine| {
            let is_deleted = self
                .ordinal(line.id)
                .is_some_and(|ordinal| (wanted..size).contains(&ordinal));
            is_deleted || self.pod_of(line) >= Some(wanted)
        };
        let leaving = Vec::from_iter(
            members
                .servers
                .values()
                .rev()
                .filter(is_leaving)
                .map(|line| line.id),
        );

        if leaving.is_empty() {
            Shrink::Done
        } else {
            Shrink::Remove(leaving)
        }
    }
}

impl Pod {
    pub(super) fn id(&self) -> ServerId {
        self.naming.id(self.ordinal)
    }

    /// Decides the first start. `others` are all other pods of the `size` that the chart asks for.
    pub(super) fn first_start(&self, has_data: bool, size: Ordinal, others: &[PodState]) -> Start {
        if let Some(running) = newest_membership(others) {
            let mut members = self.membership([self.ordinal]);
            members.servers.extend(running.servers.clone());
            Start::Join(members)
        } else if has_data {
            // The volume comes from another chart, in which all pods were voters. They elect the
            // newest history.
            Start::Join(self.membership((0..size).chain([self.ordinal])))
        } else if self.ordinal == 0 && others.iter().all(|other| *other == PodState::New) {
            Start::Bootstrap(self.membership([self.ordinal]))
        } else {
            Start::Wait
        }
    }

    /// The pod that this one joins: the `named` one, or else any other that serves, if all of those
    /// are known to belong to one ensemble. The error says why there is none.
    pub(super) fn source_among(
        &self,
        mut serving: Vec<ServingPod>,
        named: Option<&str>,
    ) -> Result<ServingPod, String> {
        let name = |pod: &ServingPod| self.naming.pod_name(pod.ordinal);
        serving.retain(|pod| {
            pod.ordinal != self.ordinal && named.is_none_or(|named| named == name(pod))
        });

        let ensembles = Vec::from_iter(serving.iter().map(|pod| pod.ensemble));
        let doubt = if named.is_none() && ensembles.contains(&None) {
            Some("not all serving pods have told their ensemble")
        } else if ensembles.windows(2).any(|pair| pair[0] != pair[1]) {
            Some("the serving pods belong to different ensembles")
        } else {
            None
        };
        if let Some(doubt) = doubt {
            let describe = |pod: &ServingPod| match pod.ensemble {
                Some(ensemble) => format!("{} {ensemble}", name(pod)),
                None => format!("{} unknown", name(pod)),
            };
            return Err(format!(
                "{doubt}: {}. Name a pod that has the right data, as in `ensemble.sh join POD`, which shows that \
                 pod's data before it asks",
                Vec::from_iter(serving.iter().map(describe)).join(", ")
            ));
        }

        serving.into_iter().next().ok_or_else(|| match named {
            Some(named) => format!("{named} is not among the other pods that serve"),
            None => "no other pod serves. If you have recovered a pod, wait until that pod serves. If the quorum is \
                     lost, see `ensemble.sh recover`".to_owned(),
        })
    }

    fn membership(&self, ordinals: impl IntoIterator<Item = Ordinal>) -> Membership {
        let lines = ordinals.into_iter().map(|ordinal| ServerLine {
            id: self.naming.id(ordinal),
            addresses: vec![PeerAddress {
                host: self.naming.host(ordinal),
                quorum_port: self.quorum_port,
                election_port: self.election_port,
            }],
            role: Role::Participant,
            client: Some(ListenAddress::new(None, self.client_port)),
            secure_client: None,
        });
        Membership {
            servers: lines.map(|line| (line.id, line)).collect(),
            ..Membership::default()
        }
    }

    /// How the pods were named when this stored file was written, if it lists this pod under
    /// another name of the chart. That happens when volumes are restored into another namespace or
    /// release.
    pub(super) fn former_naming(&self, stored: &str) -> Option<Naming> {
        let own = stored
            .lines()
            .filter_map(server_line)
            .find(|line| line.id == self.id())?;
        let (name, domain) = own.addresses.first()?.host.split_once('.')?;
        let former = Naming {
            stateful_set: name.strip_suffix(&format!("-{}", self.ordinal))?.to_owned(),
            domain: domain.to_owned(),
            first_id: self.naming.first_id,
        };

        let is_from_chart = domain.starts_with(&format!("{}-headless.", former.stateful_set));
        (is_from_chart && self.naming.pod_of(&own).is_none()).then_some(former)
    }

    /// Gives the pods in a stored file their present names. Ids, roles, versions and other members
    /// stay.
    pub(super) fn rename(&self, stored: &str, former: &Naming) -> String {
        let rename = |text: &str| match server_line(text).and_then(|line| former.pod_of(&line)) {
            Some(ordinal) => text.replace(&former.host(ordinal), &self.naming.host(ordinal)),
            None => text.to_owned(),
        };
        stored.split_inclusive('\n').map(rename).collect()
    }
}

fn server_line(text: &str) -> Option<ServerLine> {
    Membership::part(text.trim())
        .ok()?
        .servers
        .into_values()
        .next()
}

fn newest_membership(pods: &[PodState]) -> Option<&Membership> {
    let memberships = pods.iter().filter_map(|pod| match pod {
        PodState::Serving(members) => Some(members),
        PodState::WithoutQuorum | PodState::New | PodState::Unreachable => None,
    });
    memberships.max_by_key(|members| members.version)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn pod(name: &str, namespace: &str, ordinal: Ordinal) -> Pod {
        let naming = Naming {
            stateful_set: name.to_owned(),
            domain: format!("{name}-headless.{namespace}.svc"),
            first_id: ServerId(11),
        };
        Pod {
            naming,
            ordinal,
            quorum_port: 2888,
            election_port: 3888,
            client_port: 2181,
        }
    }

    /// Every way in which `count` pods can respond.
    fn responses(count: Ordinal, running: &Membership) -> Vec<Vec<PodState>> {
        let states = [
            PodState::Serving(running.clone()),
            PodState::WithoutQuorum,
            PodState::New,
            PodState::Unreachable,
        ];
        (0..count).fold(vec![Vec::new()], |shorter, _| {
            let extended = |list: &Vec<PodState>| {
                states
                    .clone()
                    .map(|state| [list.clone(), vec![state]].concat())
            };
            shorter.iter().flat_map(extended).collect()
        })
    }

    #[test]
    fn pod_joins_only_if_the_others_agree_or_one_is_named() {
        let own = pod("zk", "a", 0);
        let source = |ensembles: &[Option<u64>], named| {
            let pods = (0..).zip(ensembles).map(|(ordinal, id)| ServingPod {
                ordinal,
                members: own.membership([ordinal]),
                ensemble: id.map(EnsembleId),
            });
            let source = own.source_among(pods.collect(), named);
            source.map(|pod| pod.ordinal)
        };

        assert_eq!(source(&[Some(0xa), Some(0xb), Some(0xb)], None), Ok(1));
        assert!(source(&[Some(0xa)], None).is_err(), "a pod joins itself");

        let split = [Some(0xa), Some(0xa), Some(0xb)];
        let refusal = source(&split, None).unwrap_err();
        assert!(refusal.contains("zk-1 000000000000000a, zk-2 000000000000000b"));
        assert_eq!(source(&split, Some("zk-2")), Ok(2));
        assert!(source(&split, Some("zk-3")).is_err());

        let unknown = [Some(0xa), Some(0xb), None];
        let refusal = source(&unknown, None).unwrap_err();
        assert!(refusal.contains("zk-1 000000000000000b, zk-2 unknown"));
        assert!(source(&[Some(0xa), None, None], None).is_err());
        assert_eq!(source(&unknown, Some("zk-2")), Ok(2));
    }

    #[test]
    fn only_the_first_of_all_new_pods_founds_and_a_pod_with_data_never_does() {
        for (size, ordinal) in
            (1..=5).flat_map(|size| (0..size).map(move |ordinal| (size, ordinal)))
        {
            let own = pod("zk", "a", ordinal);
            let running = own.membership([0, 1, 7]);
            for others in responses(size - 1, &running) {
                let with_data = own.first_start(true, size, &others);
                let empty = own.first_start(false, size, &others);
                if others.contains(&PodState::Serving(running.clone())) {
                    assert_eq!(empty, Start::Join(own.membership([0, 1, 7, ordinal])));
                    assert_eq!(with_data, empty);
                    continue;
                }
                assert_eq!(with_data, Start::Join(own.membership(0..size)));
                let may_have_data = [PodState::WithoutQuorum, PodState::Unreachable];
                if ordinal > 0 || may_have_data.iter().any(|state| others.contains(state)) {
                    assert_eq!(empty, Start::Wait);
                } else {
                    assert_eq!(empty, Start::Bootstrap(own.membership([0])));
                }
            }
        }
    }

    #[test]
    fn no_voter_is_deleted() {
        let own = pod("zk", "a", 0);
        let outsider = server_line("server.99=elsewhere:1:2:observer").unwrap();
        for (size, wanted) in (1..=4).flat_map(|size| (1..=5).map(move |wanted| (size, wanted))) {
            let mut running = own.membership(0..size);
            running.servers.insert(outsider.id, outsider.clone());
            let deleted =
                Vec::from_iter((wanted..size).rev().map(|ordinal| own.naming.id(ordinal)));
            for pods in responses(size, &running) {
                match own.naming.shrink(size, wanted, &pods) {
                    Shrink::Remove(leaving) => assert_eq!(leaving, deleted),
                    Shrink::WaitForQuorum => {
                        assert!(!deleted.is_empty() && newest_membership(&pods).is_none())
                    }
                    Shrink::Done | Shrink::NoEnsemble => assert_eq!(deleted, []),
                }
            }
        }
    }

    #[test]
    fn voters_whose_pods_are_already_gone_leave() {
        let own = pod("zk", "a", 0);
        let pods = [PodState::Serving(own.membership(0..4))];
        assert_eq!(
            own.naming.shrink(3, 3, &pods),
            Shrink::Remove(vec![ServerId(14)])
        );
    }

    #[test]
    fn restored_volumes_get_the_present_names_and_keep_their_members() {
        let stored = |pod: &Pod| {
            format!(
                "server.14=zk-3.zk-headless.far.svc:1:2\n{}",
                pod.membership([0, 1, 2, 10])
            )
        };
        for ordinal in [0, 1, 10] {
            let before = stored(&pod("zk", "a", ordinal));
            for now in [pod("zk", "b", ordinal), pod("other-1", "a", ordinal)] {
                let after = now.rename(&before, &now.former_naming(&before).unwrap());
                assert_eq!(after, stored(&now));
                assert!(now.former_naming(&after).is_none());
            }
        }
    }

    #[test]
    fn names_that_the_operator_has_chosen_stay() {
        assert!(
            pod("zk", "a", 0)
                .former_naming("server.11=zk-0.example.org:1:2")
                .is_none()
        );
    }
}
