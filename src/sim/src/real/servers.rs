//! Configures, starts and kills the processes of simulated servers.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

use base::ids::{Epoch, Zxid};
use base::rng::Rng;
use checkpoint::{AfterSnapshot, Checkpoints};
use config::{Config, SystemProperties};
use context::PipelineRole;
use datatree::auth::digest::{self, Algorithm};
use datatree::tree::Tree;
use pipeline::Pipeline;
use tokio::sync::oneshot;

use super::accidents::Data;
use super::hooks::{self, End, Event};
use super::kind::Kind;
use super::system::disks::{self, SyncFault};
use super::system::sockets;
use super::system::threads::{self, Owner};
use super::{ADMIN_PORT, CLIENT_PORT, MS, SUPER, Time, World, directories};
use crate::checkers::{Verdict, violated};

/// A machine with one server.
#[derive(Default)]
pub(crate) struct Node {
    pub dir: PathBuf,
    /// `None` while the process runs.
    pub starts_at: Option<Time>,
    /// Never dropped, because the destructors could wait for killed threads.
    pub pipeline: Option<&'static Pipeline>,
    pub checkpoints: Option<&'static Checkpoints>,
    /// Dropping this sender stops the server, like SIGTERM.
    pub stop: Option<oneshot::Sender<()>>,
    pub data: Data,
    /// The ack mark was deleted, and the server has not started since.
    lacks_mark: bool,
    /// The power has failed, and the server has not served since.
    pub has_lost_power: bool,
    /// After that failure, the server has truncated its log without the ack mark.
    pub has_truncated_log: bool,
    /// The operator's copy of the directory.
    pub copy: Option<PathBuf>,
    /// The last applied zxid, and the epoch of the server's tree.
    pub applied: Zxid,
    pub epoch: Epoch,
    /// The zxid at which the server's tree was last compared with the committed tree.
    pub compared: Zxid,
    /// How many of the current process's snapshot installs the world has counted.
    pub snapshots: u64,
}

impl Node {
    fn role(&self) -> PipelineRole {
        self.pipeline
            .map_or(PipelineRole::Looking, |pipeline| pipeline.context().role())
    }

    pub(crate) fn serves(&self) -> bool {
        matches!(
            self.role(),
            PipelineRole::Standalone | PipelineRole::Leading | PipelineRole::Learner
        )
    }

    pub(crate) fn is_read_only(&self) -> bool {
        self.role() == PipelineRole::ReadOnly
    }

    pub(crate) fn leads(&self) -> bool {
        self.role() == PipelineRole::Leading
    }
}

pub(crate) fn load(dir: &Path) -> Result<Config, String> {
    let loaded = Config::load(&dir.join("zoo.cfg"), &SystemProperties::default());
    loaded.map(|(config, _)| config).map_err(|e| e.to_string())
}

/// Call before a process starts: a RocksDB background thread may block forever on a killed process.
pub(crate) fn add_background_thread() {
    static PROCESSES: AtomicUsize = AtomicUsize::new(0);
    storage::set_background_threads(PROCESSES.fetch_add(1, Ordering::Relaxed) + 1);
}

/// Starts a server's process. Dropping the returned sender stops the server, like SIGTERM.
pub(crate) fn spawn(
    at: usize,
    dir: PathBuf,
    adjust: impl FnOnce(&mut Config) + Send + 'static,
) -> oneshot::Sender<()> {
    let (stop, stopped) = oneshot::channel();
    let stopped = move || Ok(async { _ = stopped.await });
    threads::spawn(Owner::Server(at), move || {
        let ran = load(&dir).and_then(|mut config| {
            adjust(&mut config);
            server::run_until(&config, stopped).map_err(|e| e.to_string())
        });
        hooks::end_process(ran.map_or_else(End::Failed, |()| End::Stopped));
    });
    stop
}

impl World {
    pub(super) fn add_server(&mut self) {
        let at = self.nodes.len();
        let dir = directories::of_world(std::process::id()).join(format!("{}/0", at + 1));
        directories::prepare(&dir, at + 1, &self.zoo_cfg(at));
        if self.scenario.marks_new_servers {
            directories::mark_new(&dir);
        }
        if self.scenario.first_zxid > Zxid::ZERO {
            write_empty_tree(&dir, self.scenario.first_zxid);
        }

        disks::of(at).delay = self.scenario.disk_delay;
        let mut starts_at = self.rng.below(100) * MS;
        if self.scenario.has_late_member && at == 0 {
            starts_at = self.scenario.faults_until;
        }
        self.nodes.push(Node {
            dir,
            starts_at: Some(starts_at),
            ..Node::default()
        });
    }

    pub(super) fn zoo_cfg(&self, at: usize) -> String {
        let mut text = self.standalone_cfg(at);
        if !self.scenario.is_standalone {
            text += "standaloneEnabled=false\n";
            text.extend((0..self.scenario.servers()).map(|other| self.operator.line(other) + "\n"));
        }
        text
    }

    pub(super) fn standalone_cfg(&self, at: usize) -> String {
        let host = *sockets::address(at, 0).ip();
        let super_digest = digest::id_of(Algorithm::Sha1, SUPER);
        format!(
            "clientPort={CLIENT_PORT}\nclientPortAddress={host}\nadmin.serverPort={ADMIN_PORT}\n\
             admin.serverAddress={host}\nDigestAuthenticationProvider.superDigest={super_digest}\n{}",
            self.scenario.settings(at)
        )
    }

    /// Processes the servers' events, and starts the servers that are due.
    pub(super) fn poll_servers(&mut self) -> Verdict {
        for (at, event) in hooks::take_events() {
            match event {
                Event::Started(own) => {
                    self.nodes[at].lacks_mark = false;
                    let (pipeline, checkpoints) = &*Box::leak(Box::new(own));
                    self.nodes[at].pipeline = Some(pipeline);
                    self.nodes[at].checkpoints = Some(checkpoints);
                    if directories::was_repaired(&self.nodes[at].dir) {
                        self.check_is_harmed(at, "repairs itself")?;
                    }
                }
                // Without the ack mark, a torn log may be a damaged one.
                Event::LostFiles if self.nodes[at].lacks_mark => {
                    base::hooks::reached("torn log without its mark");
                    self.nodes[at].has_truncated_log = self.nodes[at].has_lost_power;
                }
                Event::LostFiles => self.check_is_harmed(at, "reports lost files")?,
                Event::RollsBack => self.check_is_harmed(at, "rolls back")?,
                Event::Applies { after, txn } => self.applies(at, after, &txn)?,
                Event::Ended(End::Failed(why)) if !self.may_fail(at, &why) => {
                    return violated("process", format!("server {} ended: {why}", at + 1));
                }
                // Only a power failure during a sync can tear a voter's log.
                Event::Ended(End::Killed) => self.kill_with_power_failures(at, 650),
                Event::Ended(end) => {
                    trace!("server {} ends: {end:?}", at + 1);
                    let data = &mut self.nodes[at].data;
                    if let (End::Stopped, Data::Deleted(_)) = (end, &data) {
                        base::hooks::reached("accident: deleted files, then a clean stop");
                        *data = Data::Own;
                    }
                    self.kill(at);
                }
            }
        }

        for at in 0..self.nodes.len() {
            let node = &mut self.nodes[at];
            if self.must_serve && !node.serves() {
                return violated("calm", format!("server {} has stopped serving", at + 1));
            }

            let snapshots = node.pipeline.map_or(0, |own| own.context().installs());
            self.snapshots += snapshots.saturating_sub(node.snapshots);
            node.snapshots = snapshots;

            if let Some(checkpoints) = node.checkpoints {
                if self.rng.chance(self.scenario.checkpoints) {
                    checkpoints.request_checkpoint();
                }
                if self.rng.chance(self.scenario.checkpoints) {
                    checkpoints.request_snapshot(AfterSnapshot::Purge);
                }
            }

            if node.starts_at.take_if(|due| *due <= self.now).is_some() {
                self.start(at);
            }
        }
        Ok(())
    }

    /// A server may exit on a failed disk. A running server that finds damage restarts to repair
    /// itself.
    fn may_fail(&self, at: usize, why: &str) -> bool {
        let is_damaged = self.nodes[at].data.is_harmed();
        disks::of(at).has_failed || (is_damaged && why.contains("is damaged"))
    }

    fn start(&mut self, at: usize) {
        trace!("server {} starts", at + 1);
        // A rebooted machine resets the connections that peers still have open.
        sockets::close_all(at).expect("a process can list its descriptors");
        add_background_thread();

        let dir = self.nodes[at].dir.clone();
        let is_killed = self.kills_at_start();
        let mut disk = disks::of(at);
        let is_small = self.scenario.kind == Kind::SmallDisk;
        disk.counted = is_small.then(|| dir.clone());
        disk.reclaim_undeleted();
        disk.has_failed = disk.others_bytes > 0 && !is_small;
        if is_killed {
            disk.sync_fault = Some((self.rng.below(80), SyncFault::KilledBeforeSync));
        }

        // Set here, because `zoo.cfg` does not accept limits this small.
        let memory_limit_bytes = Some(self.scenario.memory_limit_bytes);
        let retained_snapshots = self.scenario.retained_snapshots;
        self.nodes[at].stop = Some(spawn(at, dir, move |config| {
            config.memory_limit_bytes = memory_limit_bytes;
            config.files.retained_snapshots = retained_snapshots;
        }));
    }

    /// Kills the server's process immediately. Sometimes the whole machine loses power as well.
    pub(super) fn kill(&mut self, at: usize) {
        self.kill_with_power_failures(at, 300);
    }

    pub(super) fn kill_with_power_failures(&mut self, at: usize, per_mille: u64) {
        if self.nodes[at].starts_at.is_none() {
            let power_fails = self.rng.chance(per_mille);
            self.end_process(at, power_fails);
        }
    }

    pub(super) fn end_process(&mut self, at: usize, power_fails: bool) {
        threads::kill(at);
        self.must_serve = false;
        trace!("server {} is dead; its power failed: {power_fails}", at + 1);

        if !power_fails {
            sockets::close_all(at).expect("a process can list its descriptors");
        }
        disks::of(at).sync_fault = None;

        let node = &mut self.nodes[at];
        // Dropping the sender would wake a task of the dead process.
        std::mem::forget(node.stop.take());
        node.pipeline = None;
        node.checkpoints = None;
        node.compared = Zxid::ZERO;
        node.snapshots = 0;
        node.has_lost_power |= power_fails;

        let mut rng = Rng::new(self.now + at as u64);
        node.dir = directories::hand_over(&node.dir, power_fails.then_some(&mut rng));
        if matches!(node.data, Data::Deleted(_)) {
            node.data = Data::Damaged;
        }

        if rng.chance(self.scenario.state_losses) {
            base::hooks::reached("accident: lost state");
            // Only the ack mark tells a torn log from a damaged one.
            let keeps_marks = node.data.is_harmed() || rng.chance(700);
            node.lacks_mark |= !keeps_marks;
            directories::remove(
                &node.dir,
                if keeps_marks {
                    directories::ROCKSDB
                } else {
                    directories::FERROKEEPER
                },
            );
        }

        node.starts_at = Some(self.now + self.rng.between(10, 3000) * MS);
        let becomes_ensemble = self.scenario.is_standalone
            && self.scenario.kind == Kind::Faults
            && self.rng.chance(200);
        if becomes_ensemble {
            trace!("the server becomes an ensemble of one");
            self.scenario.is_standalone = false;
            directories::prepare(&self.nodes[at].dir, at + 1, &self.zoo_cfg(at));
        }
    }
}

/// Writes an empty tree at `zxid`, as if from a Java server with a long history.
fn write_empty_tree(dir: &Path, zxid: Zxid) {
    let config = load(dir).expect("the configuration is valid");
    let mut tree = Tree::new(true);
    tree.set_last_zxid(zxid);
    storage::java::write_snapshot(&config.data_dir, &tree).expect("there is space for it");
    storage::java::version_dir(&config.data_log_dir).expect("there is space for it");
    directories::sync(dir);
}
