//! Kills a process repeatedly and checks that every acknowledged transaction survives.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use base::child_process;

use super::*;

const ROUNDS: u64 = 15;

/// Runs in the child process.
fn append_until_killed(dir: &Path) {
    let config = StorageConfig {
        warm_log: true,
        ..config(dir)
    };
    let mut storage = open(&config, &mut Restored::default()).unwrap();
    let mut checkpointed = storage.opened.marker;
    loop {
        let last = storage.log.last_zxid();
        let size = 1 + last % 7;
        append(&mut storage.log, last + 1..=last + size, 300);
        println!("ack {}", last + size);
        if storage.log.last_zxid() - checkpointed > 500 {
            let zxid = storage.log.last_zxid();
            let mut batch = CheckpointBatch::new(zxid);
            for z in checkpointed + 1..=zxid {
                let mut twin = Model::default();
                let path = twin.apply(&txn(z, &format!("/n{z}"), Some(&[z as u8; 300])));
                twin.put_into(&path, &mut batch);
            }
            storage.state.write(batch).unwrap();
            storage.log.handle().purge(zxid, 100, |_| true).unwrap();
            checkpointed = zxid;
        }
    }
}

#[test]
fn every_acknowledged_zxid_survives_sigkill() {
    if let Some(dir) = child_process::directory() {
        return append_until_killed(&dir);
    }
    let dir = tempfile::tempdir().unwrap();
    let mut total = 0;
    for round in 0..ROUNDS {
        let mut child = child_process::command(dir.path())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let mut acknowledged = 0;
        // Vary the number of groups per round, to cross log flushes and checkpoints.
        let mut left: u64 = 40 + round * 97 % 900;
        for line in lines {
            let Ok(line) = line else { break };
            // The test harness prints the test name, without a newline, before our first line.
            let Some((_, zxid)) = line.split_once("ack ") else {
                continue;
            };
            acknowledged = zxid.parse::<i64>().unwrap();
            // Lines printed before the signal arrived count too.
            left = left.saturating_sub(1);
            if left == 0 {
                child.kill().unwrap();
            }
        }
        let status = child.wait().unwrap();
        assert!(!status.success() && left == 0, "ended by itself: {status}");

        let (storage, restored) = open_at(dir.path()).unwrap();
        let last = storage.log.last_zxid();
        assert!(
            last >= acknowledged,
            "round {round}: {last} of {acknowledged}"
        );
        assert!(acknowledged > total, "round {round} made no progress");
        let nodes = restored.twin.nodes.len() as i64;
        assert_eq!(nodes, last, "round {round}: one node for each zxid");
        for (path, (zxid, data)) in &restored.twin.nodes {
            assert_eq!(path, &format!("/n{zxid}"));
            assert_eq!(data.as_deref(), Some(&[*zxid as u8; 300][..]));
        }
        total = acknowledged;
    }
}
