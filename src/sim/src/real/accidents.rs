//! Accidents that cost a server its data: a wiped disk, an old copy, flipped bytes, deleted files,
//! the data of another ensemble or of a recovered clone, and a lost quorum that an operator
//! recovers. The ordinary checkers stay in force, so no acknowledged write may be lost and no two
//! trees may differ.
//!
//! An accident happens only while all other servers have their data. The protocol simulator
//! combines accidents. The exception is a torn log without its ack mark, which can hit any number
//! of servers.

use std::path::{Path, PathBuf};

use base::hooks::reached;
use base::ids::{ServerId, Zxid};
use proto::additions::identity::MemberRecord;

use super::side_workloads::{SideWorkload, administrator};
use super::system::{sockets, threads};
use super::{ELECTION_PORT, MS, Node, Phase, QUORUM_PORT, Time, World, directories};
use crate::checkers::{Verdict, violated};

const NAME: &str = "accidents";
/// How long the operator waits for a leader after the last fault.
const OPERATOR_DELAY: Time = 20_000 * MS;

/// What a server's disk holds.
#[derive(Default)]
pub(crate) enum Data {
    #[default]
    Own,
    /// The data was lost. The loss is over when the server serves a tree with this zxid.
    Lost(Zxid),
    /// Bytes were flipped, or files are missing. The server may notice at any later time.
    Damaged,
    /// Files were deleted under the running process. The operator stops the process at this time,
    /// which must leave intact files.
    Deleted(Time),
    /// A script makes the data foreign, by a write or a recovery. The path is that of a copy of the
    /// server's data.
    Away(SideWorkload, PathBuf),
    /// The data is not the ensemble's. At this time the operator brings the copy back, or empties
    /// the directory.
    Foreign(Time, Option<PathBuf>),
    /// The operator's command runs on this survivor.
    Recovering(SideWorkload),
    /// The server has not served since the command.
    Recovered,
}

impl Data {
    /// Whether an accident has hit single files.
    pub(crate) fn is_harmed(&self) -> bool {
        matches!(self, Data::Damaged | Data::Deleted(_))
    }

    /// Whether the server's history is not the ensemble's.
    pub(crate) fn is_foreign(&self) -> bool {
        matches!(self, Data::Away(..) | Data::Foreign(..))
    }
}

impl World {
    /// Advances the operator's procedures, and checks that a server with foreign data stays out.
    pub(super) fn follow_accidents(&mut self) -> Verdict {
        for at in 0..self.nodes.len() {
            if self.scenario.copies_disks {
                self.copy_disk(at);
            }

            let node = &mut self.nodes[at];
            self.nodes[at].data = match std::mem::take(&mut node.data) {
                Data::Lost(zxid) if node.serves() && node.applied >= zxid => Data::Own,
                Data::Deleted(due) if due <= self.now && self.phase == Phase::Faults => {
                    node.stop = None;
                    Data::Deleted(threads::NEVER)
                }
                Data::Recovered if node.serves() => Data::Own,
                Data::Away(script, own) if script.is_finished() => {
                    let has_written = matches!(script.join(), Ok(Ok(())));
                    self.rejoin(at, has_written, own)
                }
                Data::Foreign(..) if node.serves() || node.snapshots > 0 => {
                    return violated(NAME, format!("server {} joins with foreign data", at + 1));
                }
                Data::Foreign(until, own) if until <= self.now || self.phase != Phase::Faults => {
                    self.replace_foreign_data(at, own)
                }
                Data::Recovering(command) if command.is_finished() => {
                    if let Ok(Err(why)) = command.join() {
                        return violated(NAME, format!("the recovery fails: {why}"));
                    }
                    self.start_after_recovery();
                    Data::Recovered
                }
                data => data,
            };
        }

        self.recover_from_torn_logs();
        Ok(())
    }

    /// Follows the handbook's procedure for a lost quorum, if torn logs have left no majority that
    /// votes.
    ///
    /// Without the ack mark a tear may be damage. Such a member records that it has lost data, and
    /// its files may still be the newest, so the operator has to decide unless the voters can rank
    /// those files as a copy.
    fn recover_from_torn_logs(&mut self) {
        for node in self.nodes.iter_mut().filter(|node| node.serves()) {
            node.has_lost_power = false;
            node.has_truncated_log = false;
        }

        let is_due = self.phase == Phase::Recovery && self.now >= self.since + OPERATOR_DELAY;
        if !is_due || self.nodes.iter().any(Node::serves) {
            return;
        }

        let voters = self.voters();
        let mut lost = voters.clone();
        lost.retain(|at| {
            let node = &self.nodes[*at];
            let has_cause = node.has_truncated_log || !matches!(node.data, Data::Own);
            has_cause && self.record(*at).standing.is_lost()
        });
        let mut torn = lost.clone();
        torn.retain(|at| self.nodes[*at].has_truncated_log);

        let has_majority = voters.len() - lost.len() > voters.len() / 2;
        if torn.is_empty() || has_majority {
            return;
        }

        reached("accident: torn logs without a majority");
        for at in 0..self.nodes.len() {
            self.kill_with_power_failures(at, 0);
            self.nodes[at].has_truncated_log = false;
        }

        let survivor = voters
            .into_iter()
            .filter(|at| matches!(self.nodes[*at].data, Data::Own))
            .max_by_key(|at| directories::history(&self.nodes[*at].dir));
        self.recover_on(survivor.expect("an accident spares a voter"), &torn);
    }

    /// A self-repair, a rollback or a rewritten file would hide a bug that leaves bad files behind.
    pub(super) fn check_is_harmed(&self, at: usize, reaction: &str) -> Verdict {
        if !self.nodes[at].data.is_harmed() {
            return violated(
                NAME,
                format!("server {} {reaction} without an accident", at + 1),
            );
        }
        Ok(())
    }

    /// Whether clients may connect to this server. During a recovery the operator keeps clients
    /// away, because empty members may form an ensemble, which yields to the recovered member only
    /// while it is unused.
    pub(super) fn admits_clients(&self, at: usize) -> bool {
        let is_recovery = |data: &Data| matches!(data, Data::Recovering(_) | Data::Recovered);
        !matches!(self.nodes[at].data, Data::Away(..))
            && !self.nodes.iter().any(|node| is_recovery(&node.data))
    }

    fn record(&self, at: usize) -> MemberRecord {
        let epochs = storage::Epochs::open(&self.nodes[at].dir.join("data"));
        epochs.map_or_else(|_| MemberRecord::default(), |e| e.record().clone())
    }

    /// Whether the membership is fixed, and all other servers have their data.
    pub(super) fn has_spare_copies(&self, victim: usize) -> bool {
        let mut nodes = self.nodes.iter().enumerate();
        self.scenario.voters >= 3
            && !self.scenario.reconfigures
            && nodes.all(|(at, node)| match node.data {
                Data::Own => true,
                Data::Lost(_) | Data::Damaged | Data::Deleted(_) => at == victim,
                _ => false,
            })
    }

    /// A voter that has never heard of the victim's data cannot tell the victim from a new member,
    /// unless the operator marks new members.
    fn is_missed_if_empty(&self, victim: usize) -> bool {
        let id = ServerId(victim as i64 + 1);
        let mut others = (0..self.scenario.voters).filter(|at| *at != victim);
        self.scenario.marks_new_servers || others.all(|at| self.record(at).had_data.contains(&id))
    }

    /// A member without a confirmed identity adopts any.
    fn all_know_their_ensemble(&self) -> bool {
        (0..self.nodes.len()).all(|at| {
            let identity = self.record(at).identity;
            matches!(self.nodes[at].data, Data::Own) && identity.is_some_and(|i| i.is_confirmed)
        })
    }

    /// Whether the ensemble survives damaged or foreign data at this server.
    fn may_have_accident(&self, victim: usize) -> bool {
        self.has_spare_copies(victim) && self.all_know_their_ensemble()
    }

    pub(super) fn wipe(&mut self, victim: usize) {
        self.kill(victim);
        if !self.has_spare_copies(victim) {
            return;
        }

        if let Some(copy) = self.take_copy_known_as_stale(victim) {
            reached("accident: old copy");
            trace!("server {} is restored from its copy", victim + 1);
            self.put_back(victim, &copy);
            self.nodes[victim].data = Data::Lost(self.truth.last());
        } else if self.is_missed_if_empty(victim) {
            reached("accident: wiped disk");
            self.nodes[victim].data = self.empty(victim);
        }
    }

    /// Takes a crash-consistent copy of a server that serves, once.
    fn copy_disk(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        let copy = node.dir.with_file_name("copy");
        if node.serves() && matches!(node.data, Data::Own) && !copy.exists() {
            directories::copy_to(&node.dir, &copy);
            node.copy = Some(copy);
        }
    }

    /// A voter that has not seen the victim go beyond the copy cannot tell the copy from a disk
    /// that merely lags.
    fn take_copy_known_as_stale(&mut self, victim: usize) -> Option<PathBuf> {
        let of_copy = directories::history(self.nodes[victim].copy.as_ref()?);
        let id = ServerId(victim as i64 + 1);
        let mut others = (0..self.scenario.voters).filter(|at| *at != victim);
        let is_known = others.all(|at| {
            let reached = self.record(at).reached.get(&id).copied();
            Some(of_copy) < reached.min(Some(self.nodes[at].applied))
        });
        self.nodes[victim].copy.take_if(|_| is_known)
    }

    fn put_back(&mut self, at: usize, copy: &Path) {
        let node = &mut self.nodes[at];
        node.dir = directories::next(&node.dir);
        node.applied = Zxid::ZERO;
        directories::copy_to(copy, &node.dir);
    }

    /// Removes the data of a stopped server.
    fn empty(&mut self, at: usize) -> Data {
        trace!("server {} loses its data", at + 1);
        let node = &mut self.nodes[at];
        directories::remove_data(&node.dir);
        node.applied = Zxid::ZERO;
        Data::Lost(self.truth.last())
    }

    /// A member repairs itself once an hour, so a world has one damage for each member at most.
    pub(super) fn flip_bytes(&mut self, victim: usize) {
        if !self.may_have_accident(victim) {
            return;
        }

        // A running server finds the damage when it reads the file, or after a later fault.
        if self.rng.chance(750) {
            self.kill(victim);
        }

        reached("accident: flipped bytes");
        directories::flip_bytes(&self.nodes[victim].dir, &mut self.rng);
        self.nodes[victim].data = Data::Damaged;
    }

    pub(super) fn delete_files(&mut self, victim: usize) {
        let node = &self.nodes[victim];
        let runs = node.serves() && node.stop.is_some();
        if !runs || !self.may_have_accident(victim) {
            return;
        }

        reached("accident: deleted files");
        match self.rng.below(6) {
            0 => directories::remove(&node.dir, directories::VERSION_2),
            1 => directories::remove(&node.dir, directories::FERROKEEPER),
            2 if self.is_missed_if_empty(victim) => directories::remove_data(&node.dir),
            _ => directories::remove_one_file(&node.dir, &mut self.rng),
        }

        let stops_at = self.within(0, 4000);
        self.nodes[victim].data = Data::Deleted(stops_at);
    }

    /// Runs the victim by itself: standalone on its own data, or as a new ensemble of one.
    pub(super) fn send_away(&mut self, victim: usize) {
        if !self.may_have_accident(victim) {
            return;
        }

        self.kill(victim);
        let own = self.nodes[victim].dir.clone();
        let dir = directories::copy(&own);

        let mut zoo_cfg = self.standalone_cfg(victim);
        if self.rng.chance(500) || !self.all_have_a_write() {
            directories::remove_data(&dir);
            directories::mark_new(&dir);
            let id = victim + 1;
            let address = sockets::address(victim, QUORUM_PORT + 1);
            let election_port = ELECTION_PORT + 1;
            zoo_cfg += &format!("standaloneEnabled=false\nserver.{id}={address}:{election_port}\n");
        }
        directories::prepare(&dir, victim + 1, &zoo_cfg);

        self.nodes[victim].dir = dir;
        self.nodes[victim].starts_at = Some(self.now);
        let script = self.spawn_script(victim, administrator::writes_once);
        self.nodes[victim].data = Data::Away(script, own);
    }

    /// Recovers a copy of the victim's data, which then starts at the victim's address.
    pub(super) fn clone_and_recover(&mut self, victim: usize) {
        if !self.may_have_accident(victim) || !self.all_have_a_write() {
            return;
        }

        self.kill(victim);
        let node = &mut self.nodes[victim];
        let own = node.dir.clone();
        node.dir = directories::copy(&own);
        node.starts_at = Some(threads::NEVER);
        let script = self.spawn_script(victim, administrator::recovers_a_clone);
        self.nodes[victim].data = Data::Away(script, own);
    }

    /// Data in which no znode was ever changed is not worth keeping, and yields to a recovered or
    /// standalone server.
    fn has_a_write(&self, at: usize) -> bool {
        let first_change = self.truth.changes.first();
        first_change.is_some_and(|(zxid, ..)| *zxid <= self.nodes[at].applied)
    }

    fn all_have_a_write(&self) -> bool {
        (0..self.nodes.len()).all(|at| self.has_a_write(at))
    }

    fn rejoin(&mut self, at: usize, has_written: bool, own: PathBuf) -> Data {
        self.kill(at);
        self.nodes[at].starts_at = Some(self.now);
        if !has_written {
            return self.replace_foreign_data(at, Some(own));
        }

        reached("accident: foreign data");
        trace!("server {} returns with foreign data", at + 1);
        directories::prepare(&self.nodes[at].dir, at + 1, &self.zoo_cfg(at));

        let gets_own_back = !self.is_missed_if_empty(at) || self.rng.chance(500);
        let own = gets_own_back.then_some(own);
        Data::Foreign(self.within(1000, 5000), own)
    }

    fn replace_foreign_data(&mut self, at: usize, own: Option<PathBuf>) -> Data {
        self.kill(at);
        let Some(own) = own else {
            return self.empty(at);
        };
        trace!("server {} gets its own data back", at + 1);
        self.put_back(at, &own);
        Data::Own
    }

    /// All servers end, and only one voter keeps its place. That survivor has applied every
    /// acknowledged write, though its disk may not say that the last writes are committed. One
    /// other server may return with its old data.
    pub(super) fn lose_quorum(&mut self) {
        let last = self.truth.last();
        let survivor = (0..self.scenario.voters).find(|at| self.nodes[*at].applied >= last);
        let Some(survivor) = survivor.filter(|at| self.has_spare_copies(*at)) else {
            return;
        };
        // Before the first transaction there is nothing to recover, and the command refuses.
        if last == Zxid::ZERO || !self.all_know_their_ensemble() {
            return;
        }

        reached("accident: lost quorum");
        self.recover_on(survivor, &[]);
    }

    /// Runs `ensemble recover` on the survivor. The `untouched` servers must rejoin with the files
    /// that they have.
    fn recover_on(&mut self, survivor: usize, untouched: &[usize]) {
        // A recovery ends all sessions at once.
        self.keeps_one_holder = false;

        let returning = self.rng.index(2 * self.nodes.len());
        for at in 0..self.nodes.len() {
            self.kill(at);
            self.nodes[at].starts_at = Some(threads::NEVER);
            self.nodes[at].copy = None;
            self.nodes[at].data = if at == survivor {
                Data::Recovering(self.spawn_script(at, administrator::recovers))
            } else if untouched.contains(&at) {
                Data::Lost(self.truth.last())
            } else if at == returning && self.has_a_write(at) {
                Data::Foreign(self.within(4000, 8000), None)
            } else {
                self.empty(at)
            };
        }
    }

    fn start_after_recovery(&mut self) {
        for node in &mut self.nodes {
            node.starts_at = Some(self.now + self.rng.below(2000) * MS);
        }
    }
}
