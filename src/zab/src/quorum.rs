//! Decides whether a set of voters is a quorum, and finds the highest value that a quorum has
//! reached.
//!
//! Pure functions, without messages or time. Corresponds to Java's `QuorumMaj`,
//! `QuorumHierarchical` and the ack sets of `SyncedLearnerTracker`.

use std::collections::{BTreeMap, BTreeSet};

use base::ids::ServerId;
use proto::membership::Membership;

/// The voters of a configuration, and how their votes count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quorum {
    /// Sorted.
    voters: Vec<ServerId>,
    groups: Groups,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Groups {
    /// A quorum is more than half of the voters.
    None,
    /// A quorum has more than half of the weight in more than half of the groups that have any
    /// weight. Only voters are listed here, but the weight of a group includes its observers.
    Weighted(Vec<Group>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Group {
    voters: Vec<(ServerId, i64)>,
    weight: i128,
}

/// Whether the members for which `agrees` holds are a quorum.
pub fn is_quorum(membership: &Membership, agrees: &dyn Fn(ServerId) -> bool) -> bool {
    Quorum::new(membership).met(agrees)
}

impl Quorum {
    pub fn new(membership: &Membership) -> Quorum {
        let voters: Vec<ServerId> = membership.voter_ids().collect();
        let groups = if membership.is_hierarchical() {
            Groups::Weighted(groups(membership))
        } else {
            Groups::None
        };
        Quorum { voters, groups }
    }

    pub fn voters(&self) -> &[ServerId] {
        &self.voters
    }

    pub fn is_voter(&self, id: ServerId) -> bool {
        self.voters.binary_search(&id).is_ok()
    }

    /// Whether this server can lead. A zero-weight server never wins an election. An unknown server
    /// has weight 0 if there are groups, and 1 otherwise.
    pub fn has_weight(&self, id: ServerId) -> bool {
        match &self.groups {
            Groups::None => true,
            Groups::Weighted(groups) => groups
                .iter()
                .flat_map(|group| &group.voters)
                .any(|(voter, weight)| *voter == id && *weight > 0),
        }
    }

    /// Whether the voters for which `agrees` holds are a quorum.
    pub fn met(&self, agrees: impl Fn(ServerId) -> bool) -> bool {
        self.highest_reached(agrees) == Some(true)
    }

    /// The highest value that a quorum has reached. `None` without voters.
    pub fn highest_reached<T: Ord + Copy>(&self, reached: impl Fn(ServerId) -> T) -> Option<T> {
        match &self.groups {
            Groups::None => reached_by_most(self.voters.iter().map(|id| reached(*id))),
            // A group whose voters cannot exceed half of the group's weight never agrees. The group
            // still counts, with `None`, which is below every value.
            Groups::Weighted(groups) => {
                reached_by_most(groups.iter().map(|group| group.highest_reached(&reached)))?
            }
        }
    }
}

/// The highest value that more than half of these have reached.
fn reached_by_most<T: Ord + Copy>(values: impl Iterator<Item = T>) -> Option<T> {
    let mut values: Vec<T> = values.collect();
    values.sort_unstable_by(|a, b| b.cmp(a));
    values.get(values.len() / 2).copied()
}

impl Group {
    /// The highest value that voters with more than half of the group's weight have reached.
    fn highest_reached<T: Ord + Copy>(&self, reached: impl Fn(ServerId) -> T) -> Option<T> {
        let weighed = self.voters.iter();
        let mut weighed: Vec<(T, i64)> = weighed
            .map(|(id, weight)| (reached(*id), *weight))
            .collect();
        weighed.sort_unstable_by(|a, b| b.cmp(a));

        let mut weight = 0;
        let enough = weighed.iter().find(|(_, of_voter)| {
            weight += i128::from(*of_voter);
            weight > self.weight / 2
        });
        enough.map(|(value, _)| *value)
    }
}

/// The groups of a hierarchical configuration, without those whose weights are all 0.
///
/// A negative weight counts as 0, but its group still counts, as in Java. So every quorum here
/// contains a Java quorum.
fn groups(membership: &Membership) -> Vec<Group> {
    let weights = membership.effective_weights();
    let mut groups: BTreeMap<i64, Group> = BTreeMap::new();
    let mut counted = BTreeSet::new();
    for (id, number) in membership.group_of() {
        let weight = weights.get(&id).copied().unwrap_or(0);
        if weight != 0 {
            counted.insert(number);
        }

        let weight = weight.max(0);
        let group = groups.entry(number).or_insert(Group {
            voters: Vec::new(),
            weight: 0,
        });
        group.weight += i128::from(weight);
        if membership.is_voter(id) {
            group.voters.push((id, weight));
        }
    }

    groups
        .into_iter()
        .filter_map(|(number, group)| counted.contains(&number).then_some(group))
        .collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;

    use super::*;

    fn membership(voters: &[i64], rest: &str) -> Membership {
        let mut text = rest.to_owned();
        for id in voters {
            text += &format!("\nserver.{id}=h:1:2");
        }
        text.parse().unwrap()
    }

    /// Reference implementation: Java's rule, literal and slow.
    fn twin_met(membership: &Membership, set: &BTreeSet<ServerId>) -> bool {
        if !membership.is_hierarchical() {
            return set.len() > membership.voters().count() / 2;
        }
        let weights = membership.effective_weights();
        let weight_of = |ids: &mut dyn Iterator<Item = &ServerId>| -> i64 {
            ids.map(|id| weights.get(id).copied().unwrap_or(0)).sum()
        };
        let mut won = 0;
        let mut counted = 0;
        for servers in membership.groups.values() {
            let total = weight_of(&mut servers.iter());
            let mine = weight_of(&mut servers.iter().filter(|id| set.contains(id)));
            counted += usize::from(total != 0);
            won += usize::from(mine > total / 2);
        }
        won > counted / 2
    }

    fn memberships() -> impl Strategy<Value = Membership> {
        let server = (0..4_u8, 0..4_i64, 0..4_i64);
        (prop::collection::vec(server, 1..8), any::<bool>()).prop_map(|(servers, hierarchical)| {
            let mut text = String::new();
            let mut groups: BTreeMap<i64, Vec<String>> = BTreeMap::new();
            for (id, (role, group, weight)) in servers.into_iter().enumerate() {
                // The first server votes. Of the others, one in four observes.
                let role = if id > 0 && role == 0 {
                    "observer"
                } else {
                    "participant"
                };
                text += &format!("server.{id}=h:1:2:{role}\n");
                if hierarchical {
                    text += &format!("weight.{id}={weight}\n");
                    groups.entry(group).or_default().push(id.to_string());
                }
            }
            for (group, ids) in groups {
                text += &format!("group.{group}={}\n", ids.join(":"));
            }
            text.parse().unwrap()
        })
    }

    proptest! {
        #[test]
        fn met_matches_java(membership in memberships(), mask: u8) {
            let quorum = Quorum::new(&membership);
            let agreeing = quorum.voters().iter().filter(|id| mask & (1 << id.0) != 0);
            let agreeing: BTreeSet<ServerId> = agreeing.copied().collect();
            prop_assert_eq!(quorum.met(|id| agreeing.contains(&id)), twin_met(&membership, &agreeing));
        }

        #[test]
        fn highest_reached_is_the_highest_value_with_a_quorum(membership in memberships(), reached in prop::array::uniform8(0..6_i64)) {
            let quorum = Quorum::new(&membership);
            let reached = |id: ServerId| reached[id.0 as usize];
            let at_least = |value| {
                let ids = quorum.voters().iter().filter(|id| reached(**id) >= value);
                ids.copied().collect::<BTreeSet<ServerId>>()
            };
            let expected = (0..6).rev().find(|value| twin_met(&membership, &at_least(*value)));
            prop_assert_eq!(quorum.highest_reached(reached), expected);
        }
    }

    #[test]
    fn majorities() {
        for (voters, enough) in [(1, 1), (2, 2), (3, 2), (4, 3), (5, 3), (6, 4), (7, 4)] {
            let ids: Vec<i64> = (1..=voters).collect();
            let quorum = Quorum::new(&membership(&ids, ""));
            for size in 0..=voters {
                assert_eq!(
                    quorum.met(|id| id.0 <= size),
                    size >= enough,
                    "{size} of {voters}"
                );
            }
        }
    }

    #[test]
    fn observers_and_unknown_servers_do_not_count() {
        let quorum = Quorum::new(&membership(&[1, 2, 3], "server.4=h:1:2:observer"));
        assert!(!quorum.met(|id| id.0 == 1 || id.0 > 3));
        assert!(quorum.is_voter(ServerId(3)) && !quorum.is_voter(ServerId(4)));
        assert_eq!(quorum.highest_reached(|id| id.0 * 10), Some(20));
    }

    #[test]
    fn empty_or_weightless_membership_has_no_quorum() {
        let quorum = Quorum::new(&Membership::default());
        assert!(!quorum.met(|_| true));
        assert_eq!(quorum.highest_reached(|_| 7), None);
        let weightless = membership(&[1], "group.1=1\nweight.1=0");
        assert!(!Quorum::new(&weightless).met(|_| true));
    }

    #[test]
    fn three_data_centres_survive_loss_of_one() {
        let text = "group.1=1:2:3\ngroup.2=4:5:6\ngroup.3=7:8:9";
        let quorum = Quorum::new(&membership(&[1, 2, 3, 4, 5, 6, 7, 8, 9], text));
        assert!(quorum.met(|id| [1, 2, 4, 5].contains(&id.0)));
        assert!(!quorum.met(|id| [1, 2, 3, 4, 7].contains(&id.0)));
        assert!(quorum.has_weight(ServerId(9)) && !quorum.has_weight(ServerId(10)));
    }

    #[test]
    fn no_weight_no_leadership() {
        let text = "group.1=1:2:3\nweight.3=0";
        let quorum = Quorum::new(&membership(&[1, 2, 3], text));
        assert!(quorum.has_weight(ServerId(1)) && !quorum.has_weight(ServerId(3)));
        assert!(
            !quorum.met(|id| id.0 != 1),
            "3 of 3 servers would do without weights"
        );
        assert!(quorum.met(|id| id.0 != 3));
    }

    #[test]
    fn a_group_of_negative_weights_counts() {
        let text = "group.1=1:2\ngroup.2=3:4:5\nweight.1=0\nweight.2=-2\nweight.3=2\nweight.5=-2";
        let quorum = Quorum::new(&membership(&[1, 2, 3, 4, 5], text));
        assert!(!quorum.met(|id| id.0 == 3), "in Java 1 and 4 are a quorum");
        let text = "group.1=1\ngroup.2=2\ngroup.3=3\nweight.3=-1";
        let quorum = Quorum::new(&membership(&[1, 2, 3], text));
        assert!(quorum.met(|id| id.0 != 3) && !quorum.met(|id| id.0 != 1));
    }

    #[test]
    fn weights_do_not_overflow() {
        let text = format!("group.1=1:2\nweight.1={0}\nweight.2={0}", i64::MAX);
        let quorum = Quorum::new(&membership(&[1, 2], &text));
        assert!(quorum.met(|_| true) && !quorum.met(|id| id.0 == 1));
    }
}
