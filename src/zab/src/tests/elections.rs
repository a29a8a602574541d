//! Whole elections on a seeded network that drops, delays and reorders notifications.

use std::collections::BTreeMap;

use base::rng::Rng;

use super::cluster::Cluster;
use super::*;

/// The network loses notifications until this time. Afterwards all servers have to agree on a
/// leader.
const FAULTS_END: PeerTime = PeerTime::from_millis(15_000);
const END: PeerTime = PeerTime::from_millis(200_000);

enum Scheduled {
    Start(i64),
    Notification(i64, Input),
}

/// Starts servers with random histories at random times, and runs until all have the same leader.
/// Returns the leader, the time, and the number of notifications.
fn elect(seed: u64, voters: i64, observers: i64) -> (i64, PeerTime, usize) {
    let mut rng = Rng::new(seed);
    let mut cluster = Cluster::new(&members(voters, observers));
    cluster.intercepted = Some(Vec::new());
    let mut schedule = BTreeMap::<PeerTime, Vec<Scheduled>>::new();
    let mut histories = BTreeMap::new();
    for (id, node) in &mut cluster.nodes {
        let last = 1 + rng.below(4) as u32;
        node.store.accepted = Epoch(2);
        node.store.current = Epoch(1 + rng.below(2) as i64);
        node.store.log = (1..=last).map(|counter| txn(z(1, counter))).collect();
        histories.insert(*id, (node.store.current, z(1, last)));
        let start = PeerTime::ZERO + Duration::from_millis(rng.below(3000));
        schedule
            .entry(start)
            .or_default()
            .push(Scheduled::Start(*id));
    }
    let mut sent = 0;
    loop {
        let deadline = cluster
            .deadline()
            .unwrap_or(END)
            .max(cluster.now + millis(1));
        cluster.now = deadline.min(*schedule.keys().next().unwrap_or(&END));
        assert!(cluster.now < END, "seed {seed}: no leader that all follow");
        for event in schedule.remove(&cluster.now).unwrap_or_default() {
            match event {
                Scheduled::Start(id) => cluster.start(id),
                Scheduled::Notification(to, input) => cluster.step(to, input),
            }
        }
        if cluster.now == deadline {
            cluster.tick_all();
        }
        cluster.run();
        for (to, input) in cluster.intercepted.replace(Vec::new()).unwrap() {
            let is_lost = cluster.now < FAULTS_END && rng.below(100) < 35;
            if !is_lost {
                let arrival = cluster.now + Duration::from_millis(1 + rng.below(400));
                schedule
                    .entry(arrival)
                    .or_default()
                    .push(Scheduled::Notification(to, input));
                sent += 1;
            }
        }
        if cluster.now > FAULTS_END
            && let Some(leader) = common_leader(&cluster, voters)
        {
            check_choices(&cluster, &histories, voters);
            return (leader, cluster.now, sent);
        }
    }
}

fn common_leader(cluster: &Cluster, voters: i64) -> Option<i64> {
    let leader = cluster.leader()?;
    let agrees = |&id: &i64| match cluster.peer(id).status() {
        Status::Leading => id == leader,
        Status::Following(of) => of.0 == leader && id <= voters,
        Status::Observing(of) => of.0 == leader && id > voters,
        Status::Looking => false,
    };
    cluster.nodes.keys().all(agrees).then_some(leader)
}

/// Each winner's history must be at least as recent as those of a quorum. Otherwise the winner
/// would roll back transactions that a quorum has.
fn check_choices(cluster: &Cluster, histories: &BTreeMap<i64, (Epoch, Zxid)>, voters: i64) {
    for (id, node) in &cluster.nodes {
        for note in &node.notes {
            let chosen = match note {
                Output::Became(Status::Following(leader) | Status::Observing(leader)) => leader.0,
                Output::Became(Status::Leading) => *id,
                _ => continue,
            };
            let not_better = (1..=voters).filter(|voter| histories[voter] <= histories[&chosen]);
            assert!(
                not_better.count() as i64 > voters / 2,
                "{chosen} is worse than most"
            );
        }
    }
}

#[test]
fn every_election_ends_with_one_leader() {
    for seed in 0..300 {
        for (voters, observers) in [(3, 0), (5, 0), (3, 2)] {
            let (leader, ..) = elect(seed, voters, observers);
            assert!((1..=voters).contains(&leader), "seed {seed}");
        }
    }
}

#[test]
fn a_seed_replays_an_election() {
    let run = |seed| elect(seed, 5, 1);
    assert_eq!(run(7), run(7));
    assert_ne!((1..9).map(run).collect::<Vec<_>>(), vec![run(1); 8]);
}
