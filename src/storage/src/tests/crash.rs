//! Kills a process repeatedly and checks that every acknowledged transaction survives.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use base::child_process;

use super::*;

/// Runs in the child process, which waits for its end after a bounded amount of work.
fn work_until_killed(dir: &Path) {
    let (mut storage, _) = open(&StorageConfig::new(dir)).unwrap();
    for step in 0..16 {
        let last = storage.log.last_zxid().0 + 3;
        storage.append(last - 2..=last);
        println!("ack {last}");
        match step {
            0 | 2 => storage.checkpoint(last),
            4 | 6 => storage.install(1..=last + 2),
            _ => {
                storage.snapshot(last - 1, last);
                storage.purge(last - 1);
            }
        }
    }
    std::io::stdin().lines().next();
}

#[test]
fn every_acknowledged_zxid_survives_sigkill() {
    if let Some(dir) = child_process::directory() {
        return work_until_killed(&dir);
    }
    let server = Server::new();
    for round in 0..8 {
        let mut command = child_process::command(&server.config.data_dir);
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap())
            .lines()
            .map(Result::unwrap);
        let mut acks = lines.filter_map(|line| line.split_once("ack ")?.1.parse::<i64>().ok());
        let seen = acks.nth(round).unwrap();
        child.kill().unwrap();
        let acknowledged = acks.last().unwrap_or(seen);
        assert_eq!(child.wait().unwrap().code(), None, "ended by itself");
        let found = server.history();
        assert_eq!(
            found,
            Vec::from_iter(1..=acknowledged.max(found.len() as i64))
        );
    }
}
