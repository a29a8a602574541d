//! A simulated disk with exactly the guarantees of the real storage. Writes complete in order,
//! several appends may share an fsync, and a crash loses some or all unsynced writes. A checkpoint
//! holds only transactions that are durable in the log.
//!
//! Has no notion of time: the world decides when an fsync completes. Stands in for `storage`.

use std::collections::VecDeque;
use std::sync::Arc;

use base::ids::{Epoch, Zxid};
use base::rng::Rng;
use proto::additions::identity::MemberRecord;
use proto::membership::Membership;
use zab::{LogShape, Txn};

use crate::image::Image;

/// The transactions after `base`. The state contains at least everything up to `base`.
#[derive(Clone)]
pub struct Log {
    pub base: Zxid,
    pub txns: VecDeque<Txn>,
}

impl Log {
    pub fn last(&self) -> Zxid {
        self.txns.back().map_or(self.base, |t| t.zxid)
    }

    /// Index of the first transaction above `zxid`.
    pub fn after(&self, zxid: Zxid) -> usize {
        self.txns.partition_point(|t| t.zxid <= zxid)
    }

    pub fn get(&self, zxid: Zxid) -> Option<&Txn> {
        let at = self.txns.binary_search_by_key(&zxid, |t| t.zxid).ok()?;
        self.txns.get(at)
    }

    pub fn truncate_after(&mut self, zxid: Zxid) {
        let keep = self.after(zxid);
        self.txns.truncate(keep);
    }

    /// The zxid up to which the log can be purged if the state is at `zxid` and `retain` earlier
    /// transactions are kept.
    pub fn purge_point(&self, zxid: Zxid, retain: usize) -> Zxid {
        let keep_from = self.after(zxid).saturating_sub(retain);
        keep_from
            .checked_sub(1)
            .and_then(|at| self.txns.get(at))
            .map_or(self.base, |txn| txn.zxid)
    }

    pub fn shape(&self) -> LogShape {
        let mut shape = LogShape::starting_at(self.base);
        for txn in &self.txns {
            shape
                .append(txn.zxid)
                .expect("what was appended was checked");
        }
        shape
    }

    pub fn purge(&mut self, up_to: Zxid) {
        while self.txns.front().is_some_and(|t| t.zxid <= up_to) {
            if let Some(first) = self.txns.pop_front() {
                self.base = first.zxid;
            }
        }
    }
}

#[derive(Clone)]
pub enum Write {
    AcceptedEpoch(Epoch),
    CurrentEpoch(Epoch),
    Append(Vec<Txn>),
    Truncate(Zxid),
    /// A snapshot from the leader. Replaces the checkpoint and empties the log.
    Install(Arc<Image>),
    /// Loading the tree after a dropped snapshot. Takes time, and changes nothing.
    Reload,
    SeenConfig(Membership),
    CommittedConfig(Membership),
    Record(Box<MemberRecord>),
}

/// The state that survives a crash.
#[derive(Clone)]
pub struct Stable {
    pub accepted: Epoch,
    pub current: Epoch,
    pub log: Log,
    pub checkpoint: Arc<Image>,
    /// An operator has recovered the ensemble from this disk, and the server has not served since.
    pub is_restored: bool,
    pub seen_config: Option<Membership>,
    pub committed_config: Option<Membership>,
    pub record: MemberRecord,
}

impl Stable {
    pub fn empty(empty: Arc<Image>) -> Stable {
        Stable {
            accepted: Epoch(0),
            current: Epoch(0),
            log: Log {
                base: Zxid::ZERO,
                txns: VecDeque::new(),
            },
            checkpoint: empty,
            is_restored: false,
            seen_config: None,
            committed_config: None,
            record: MemberRecord::default(),
        }
    }

    fn write(&mut self, write: &Write) {
        match write {
            Write::AcceptedEpoch(epoch) => self.accepted = *epoch,
            Write::CurrentEpoch(epoch) => self.current = *epoch,
            Write::Append(txns) => self.log.txns.extend(txns.iter().cloned()),
            Write::Truncate(zxid) => self.log.truncate_after(*zxid),
            Write::Install(image) => {
                self.checkpoint = Arc::clone(image);
                self.log = Log {
                    base: image.zxid,
                    txns: VecDeque::new(),
                };
            }
            Write::Reload => {}
            Write::Record(record) => self.record.clone_from(record),
            Write::SeenConfig(config) => self.seen_config = Some(config.clone()),
            Write::CommittedConfig(config) => {
                let is_superseded = self
                    .seen_config
                    .as_ref()
                    .is_some_and(|seen| seen.version <= config.version);
                if is_superseded {
                    self.seen_config = None;
                }
                self.committed_config = Some(config.clone());
            }
        }
    }

    /// The last zxid after a restart.
    pub fn last(&self) -> Zxid {
        self.log.last().max(self.checkpoint.zxid)
    }
}

pub(crate) struct Disk<M> {
    pub stable: Stable,
    /// Writes that are not synced yet.
    queue: VecDeque<(Write, M)>,
    /// How many queued writes the current fsync covers.
    syncing: usize,
}

/// The maximum number of appends that share an fsync.
const GROUP_MAX: usize = 16;

impl<M: Clone> Disk<M> {
    pub(crate) fn of(stable: Stable) -> Disk<M> {
        Disk {
            stable,
            queue: VecDeque::new(),
            syncing: 0,
        }
    }

    /// [`Disk::finish`] returns `mark` when the write is durable.
    pub(crate) fn push(&mut self, write: Write, mark: M) {
        self.queue.push_back((write, mark));
    }

    /// Starts an fsync if writes are queued and no fsync is in progress.
    pub(crate) fn begin(&mut self) -> bool {
        if self.syncing > 0 || self.queue.is_empty() {
            return false;
        }

        let appends = self
            .queue
            .iter()
            .take(GROUP_MAX)
            .take_while(|(write, _)| matches!(write, Write::Append(_)))
            .count();
        self.syncing = appends.max(1);
        true
    }

    /// Completes the fsync and returns the marks of its writes, in order. `look` is called before
    /// each write takes effect.
    pub(crate) fn finish(&mut self, mut look: impl FnMut(&Stable, &Write)) -> Vec<M> {
        let done = self.queue.drain(..self.syncing);
        self.syncing = 0;
        let mut marks = Vec::new();
        for (write, mark) in done {
            look(&self.stable, &write);
            self.stable.write(&write);
            marks.push(mark);
        }
        marks
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.queue.is_empty()
    }

    /// Simulates a process or machine crash. A prefix of the unsynced writes may reach the disk,
    /// including a prefix of the transactions of an append. A torn transaction is detected and
    /// dropped when the log is opened.
    pub(crate) fn crash(&mut self, rng: &mut Rng, mut look: impl FnMut(&Stable, &Write)) {
        let queue = std::mem::take(&mut self.queue);
        let reached = if rng.chance(700) {
            0
        } else {
            rng.index(queue.len() + 1)
        };

        for (at, (write, _)) in queue.into_iter().enumerate() {
            match write {
                write if at < reached => {
                    look(&self.stable, &write);
                    self.stable.write(&write);
                }
                Write::Append(mut txns) if at == reached && reached > 0 => {
                    txns.truncate(rng.index(txns.len()));
                    let write = Write::Append(txns);
                    look(&self.stable, &write);
                    self.stable.write(&write);
                }
                _ => break,
            }
        }

        self.syncing = 0;
    }

    /// Stores a checkpoint of transactions that are durable in the log, and purges the log below it
    /// except for `retain` transactions.
    pub(crate) fn checkpoint(&mut self, image: Arc<Image>, retain: usize) {
        assert!(
            image.zxid <= self.stable.log.last(),
            "the state is at {}, ahead of the log's {}",
            image.zxid,
            self.stable.log.last()
        );
        let up_to = self.stable.log.purge_point(image.zxid, retain);
        self.stable.log.purge(up_to);
        self.stable.checkpoint = image;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use bytes::Bytes;
    use datatree::tree::Tree;

    use super::*;

    fn txn(epoch: i64, counter: u32) -> Txn {
        Txn {
            zxid: Zxid::new(Epoch(epoch), counter),
            bytes: Bytes::new(),
        }
    }

    fn disk() -> Disk<u32> {
        Disk::of(Stable::empty(Arc::new(Image::of(&Tree::new(true)))))
    }

    #[test]
    fn crash_keeps_synced_writes_and_a_prefix_of_the_rest() {
        // For every seed, synced writes survive, and only a prefix of the unsynced writes does.
        let mut lost_all = 0;
        for seed in 0..200 {
            let mut disk = disk();
            disk.push(Write::Append(vec![txn(1, 1), txn(1, 2)]), 1);
            assert!(disk.begin());
            assert!(!disk.begin(), "one fsync at a time");
            disk.push(Write::AcceptedEpoch(Epoch(2)), 2);
            disk.push(Write::Append(vec![txn(1, 3), txn(1, 4)]), 3);
            assert_eq!(disk.finish(|_, _| {}), [1]);
            disk.crash(&mut Rng::new(seed), |_, _| {});
            let last = disk.stable.log.last();
            assert!(last >= txn(1, 2).zxid);
            assert!(
                last == txn(1, 2).zxid || disk.stable.accepted == Epoch(2),
                "a later write survived an earlier one"
            );
            lost_all += u32::from(last == txn(1, 2).zxid && disk.stable.accepted == Epoch(0));
        }
        assert!((100..200).contains(&lost_all), "{lost_all}");
    }

    #[test]
    fn truncate_removes_the_tail_and_purge_the_head() {
        let mut log = disk().stable.log;
        log.txns.extend([txn(1, 1), txn(1, 2)]);
        assert_eq!(log.purge_point(txn(1, 2).zxid, 1), txn(1, 1).zxid);
        assert_eq!(log.purge_point(txn(1, 2).zxid, 5), Zxid::ZERO);
        log.truncate_after(txn(1, 1).zxid);
        assert_eq!(log.last(), txn(1, 1).zxid);
        log.purge(txn(1, 1).zxid);
        assert_eq!((log.last(), log.txns.len()), (txn(1, 1).zxid, 0));
    }

    #[test]
    fn appends_share_an_fsync_and_other_writes_do_not() {
        let mut disk = disk();
        disk.push(Write::Append(vec![txn(1, 1)]), 1);
        disk.push(Write::Append(vec![txn(1, 2)]), 2);
        disk.push(Write::CurrentEpoch(Epoch(1)), 3);
        let mut groups = Vec::new();
        while disk.begin() {
            groups.push(disk.finish(|_, _| {}).len());
        }
        assert_eq!(groups, [2, 1]);
        assert!(disk.is_idle());
    }
}
