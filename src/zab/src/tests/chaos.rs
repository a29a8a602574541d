//! Ensembles under seeded random faults: messages in any order that the links allow, slow disks,
//! crashes that lose non-durable writes, broken connections and log purges.
//!
//! The cluster checks continuously that the same transactions are delivered everywhere, that each
//! is on the disks of a quorum, and that an epoch has one leader. At the end the faults stop, and a
//! new transaction has to reach every server.

use std::collections::BTreeSet;

use base::rng::Rng;

use super::cluster::Cluster;
use super::*;

fn run_with_faults(seed: u64, voters: i64) -> Cluster {
    let mut rng = Rng::new(seed);
    let mut cluster = Cluster::new(&members(voters, 0));
    let trouble = 20 + rng.below(200);
    cluster.start_all();
    for _ in 0..6000 {
        let turn = rng.next_u64() as usize;
        if !cluster.happen(turn) || rng.below(60) == 0 {
            cluster.now += Duration::from_millis(1 + rng.below(150));
            cluster.tick_all();
        }
        if rng.below(8) == 0 && cluster.leader().is_some() {
            cluster.propose(1 + rng.below(3) as u32);
        }
        if rng.below(trouble) != 0 {
            continue;
        }
        let id = 1 + rng.below(voters as u64) as i64;
        match rng.below(4) {
            0 => cluster.crash(id),
            1 => cluster.break_any(rng.next_u64() as usize),
            2 => cluster.purge(id),
            _ if cluster.nodes[&id].peer.is_none() => cluster.start(id),
            _ => {}
        }
    }
    cluster
}

fn recover(cluster: &mut Cluster) {
    let all: Vec<i64> = cluster.nodes.keys().copied().collect();
    for id in &all {
        if cluster.nodes[id].peer.is_none() {
            cluster.start(*id);
        }
    }
    cluster.until("all serve in one epoch", |cluster| {
        let epochs = all.iter().map(|id| cluster.nodes[id].serving);
        let epochs: BTreeSet<Option<Epoch>> = epochs.collect();
        epochs.len() == 1 && !epochs.contains(&None)
    });
    let end = cluster.commit(1);
    cluster.until("all have the last one", |cluster| {
        all.iter()
            .all(|id| cluster.nodes[id].store.tree.last() == Some(&end))
    });
    cluster.assert_trees_equal(&all);
}

/// As many as run in about a second. A failure prints the seed, which can then be run alone.
const SEEDS: u64 = 40;

#[test]
fn three_servers_survive_random_faults() {
    for seed in 0..SEEDS {
        println!("seed {seed}");
        recover(&mut run_with_faults(seed, 3));
    }
}

#[test]
fn five_servers_survive_random_faults() {
    for seed in 0..SEEDS {
        println!("seed {seed}");
        recover(&mut run_with_faults(seed, 5));
    }
}

#[test]
fn random_faults_still_allow_progress() {
    let delivered: usize = (0..20)
        .map(|seed| run_with_faults(seed, 3).history.len())
        .sum();
    assert!(delivered > 200, "{delivered} transactions");
}
