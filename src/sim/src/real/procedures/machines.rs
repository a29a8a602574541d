//! The machines of a site: their files, their processes, and the waits in which the servers run.

use std::fs;
use std::path::{Path, PathBuf};

use context::PipelineRole;
use pipeline::Pipeline;
use tokio::sync::oneshot;

use super::site::{self, Members};
use super::{Checked, Markers, World};
use crate::checkers::Verdict;
use crate::real::hooks::{self, End, Event};
use crate::real::system::{disks, sockets, threads};
use crate::real::{directories, servers};
use crate::workload::{MS, Time};

/// How often the world moves bytes and checks the promise: while the script waits for a result,
/// and during a pause. The coarser step makes a pause of minutes affordable.
const STEP: Time = 4 * MS;
const PAUSE_STEP: Time = 25 * MS;
const LINK_DELAY: (Time, Time) = (0, 2 * MS);
const DISK_DELAY: (Time, Time) = (20, 2 * MS);
const MEMORY_LIMIT_BYTES: u64 = 1 << 30;
/// How long the script waits for anything that must happen.
pub(super) const WAIT_MAX: Time = 180_000 * MS;

pub(super) struct Machine {
    pub dir: PathBuf,
    server: Option<Server>,
    /// The list that the machine was installed with, and that a new machine in its place gets from
    /// configuration management. Empty if the machine was never used.
    pub installed: Members,
    /// The history that the machine last served.
    pub history: Markers,
    /// Whether the procedure has handled this member, which promise 2 covers from then on.
    pub is_handled: bool,
    /// Whether a command was killed here, and the script has yet to notice.
    pub is_interrupted: bool,
}

/// A running server process.
struct Server {
    /// `None` while the server loads. Never dropped, because that could wait for killed threads.
    pipeline: Option<&'static Pipeline>,
    /// Dropping this sender stops the server, like SIGTERM.
    stop: Option<oneshot::Sender<()>>,
}

impl Machine {
    pub(super) fn new(at: usize) -> Machine {
        disks::of(at).delay = DISK_DELAY;
        Machine {
            dir: directories::of_world(std::process::id()).join(format!("{}/0", at + 1)),
            server: None,
            installed: Members::default(),
            history: Markers::new(),
            is_handled: false,
            is_interrupted: false,
        }
    }

    pub(super) fn zoo_cfg(&self) -> PathBuf {
        self.dir.join("zoo.cfg")
    }

    pub(super) fn runs(&self) -> bool {
        self.server.is_some()
    }

    pub(super) fn has_loaded(&self) -> bool {
        self.server
            .as_ref()
            .is_some_and(|own| own.pipeline.is_some())
    }

    /// The server's pipeline, if the server serves clients.
    pub(super) fn serving(&self) -> Option<&'static Pipeline> {
        let pipeline = self.server.as_ref()?.pipeline?;
        let role = pipeline.context().role();
        matches!(
            role,
            PipelineRole::Standalone | PipelineRole::Leading | PipelineRole::Learner
        )
        .then_some(pipeline)
    }

    pub(super) fn leads(&self) -> bool {
        let pipeline = self.serving();
        pipeline.is_some_and(|pipeline| pipeline.context().role() == PipelineRole::Leading)
    }
}

impl World {
    /// Puts a new machine in this place, with `zoo.cfg` and `myid` but no data.
    pub(super) fn install(&mut self, at: usize, members: &Members) {
        trace!("machine {} is installed with {members:?}", at + 1);
        let machine = &mut self.machines[at];
        machine.dir = directories::next(&machine.dir);
        machine.installed = members.clone();
        machine.history.clear();
        directories::prepare(&machine.dir, at + 1, &self.site.zoo_cfg(at, members));

        if self.site.is_read_only {
            // The server replaces `zoo.cfg` by way of this name. Permissions would not stop root.
            fs::create_dir(machine.dir.join("zoo.cfg.tmp")).expect("there is space for it");
            directories::sync(&machine.dir);
        }
    }

    /// Copies the configuration files of another machine, and adjusts the paths and the address.
    pub(super) fn copy_configuration(&mut self, from: usize, to: usize) {
        let [source, target] = [from, to].map(|at| &self.machines[at].dir);
        let [old_dir, new_dir] = [source, target].map(|dir| format!("{}/", dir.display()));
        let [old_address, new_address] = [from, to].map(site::client_port_address);

        let entries = fs::read_dir(source).expect("a machine has a directory");
        for entry in entries.flatten().filter(|entry| entry.path().is_file()) {
            let text = fs::read_to_string(entry.path()).expect("a configuration is text");
            let text = text.replace(&old_dir, &new_dir);
            let text = text.replace(&old_address, &new_address);
            directories::write(&target.join(entry.file_name()), &text);
        }
    }

    /// Replaces the list of members in a machine's `zoo.cfg` by the intended one.
    pub(super) fn update_zoo_cfg(&self, at: usize) {
        let lines = self.site.lines(&self.members);
        edit(&self.machines[at].zoo_cfg(), &lines);
    }

    /// Replaces the list that is in force on a stopped machine by the intended one, in the file
    /// that `config check` names.
    pub(super) fn update_list(&self, at: usize) {
        let machine = &self.machines[at];
        let config = servers::load(&machine.dir).expect("the machine has been installed");
        let dynamic = config.source.dynamic_files.in_force();
        let file = dynamic.map_or_else(|| machine.zoo_cfg(), Path::to_owned);
        edit(&file, &self.site.lines(&self.members));
    }

    /// The members that run.
    pub(super) fn running(&self) -> Vec<usize> {
        let mut members = self.members.all();
        members.retain(|at| self.machines[*at].runs());
        members
    }

    pub(super) fn start(&mut self, at: usize) {
        trace!("server {} starts", at + 1);
        assert!(!self.machines[at].runs(), "a machine has one server");
        // A rebooted machine resets the connections that peers still have open.
        sockets::close_all(at).expect("a process can list its descriptors");
        servers::add_background_thread();

        let stop = servers::spawn(at, self.machines[at].dir.clone(), |config| {
            config.memory_limit_bytes = Some(MEMORY_LIMIT_BYTES);
        });
        self.machines[at].server = Some(Server {
            pipeline: None,
            stop: Some(stop),
        });
    }

    /// Stops a server like `systemctl stop`, if it runs.
    pub(super) fn stop(&mut self, at: usize) -> Verdict {
        self.stop_all(&[at])
    }

    pub(super) fn stop_all(&mut self, machines: &[usize]) -> Verdict {
        for at in machines {
            if let Some(server) = &mut self.machines[*at].server {
                trace!("server {} is told to stop", at + 1);
                server.stop = None;
            }
        }

        self.wait_for(|world| {
            let running = machines.iter().find(|at| world.machines[**at].runs());
            running.map(|at| format!("server {} does not stop", at + 1))
        })
    }

    /// Kills a server, if it runs. Sometimes the machine loses power as well.
    pub(super) fn kill(&mut self, at: usize) {
        if self.machines[at].runs() {
            let power_fails = self.rng.chance(300);
            self.end_processes(at, power_fails);
        }
    }

    /// Ends all that runs on a machine, and hands its files to the next process.
    pub(super) fn end_processes(&mut self, at: usize, power_fails: bool) {
        trace!("machine {} is idle; power failed: {power_fails}", at + 1);
        threads::kill(at);
        sockets::close_all(at).expect("a process can list its descriptors");

        let machine = &mut self.machines[at];
        // Dropping the sender would wake a task of the dead process.
        std::mem::forget(machine.server.take());
        let mut rng = self.rng.fork();
        machine.dir = directories::hand_over(&machine.dir, power_fails.then_some(&mut rng));
    }

    /// Lets the servers run for this long.
    pub(super) fn wait(&mut self, time: Time) -> Verdict {
        let until = threads::now() + time;
        while threads::now() < until {
            self.step(PAUSE_STEP)?;
        }
        Ok(())
    }

    /// Lets the servers run until `missing` has nothing to say. Fails with its text at a timeout.
    pub(super) fn wait_for(&mut self, missing: impl Fn(&World) -> Option<String>) -> Verdict {
        match self.wait_up_to(WAIT_MAX, missing)? {
            Some(what) => Err(self.promise.broken(what)),
            None => Ok(()),
        }
    }

    /// Like [`World::wait_for`], but returns what is still missing after this time.
    pub(super) fn wait_up_to(
        &mut self,
        time: Time,
        missing: impl Fn(&World) -> Option<String>,
    ) -> Checked<Option<String>> {
        let began = threads::now();
        loop {
            let what = missing(self);
            let waited = threads::now() - began;
            if what.is_none() || waited >= time {
                return Ok(what);
            }
            self.step(if waited < 1000 * MS { STEP } else { PAUSE_STEP })?;
        }
    }

    fn step(&mut self, time: Time) -> Verdict {
        threads::sleep(time);
        for (at, event) in hooks::take_events() {
            self.handle(at, event)?;
        }

        self.wires.pass(threads::now(), LINK_DELAY, &mut self.rng);
        self.check_handled_members()
    }

    fn handle(&mut self, at: usize, event: Event) -> Verdict {
        match event {
            Event::Started(handles) => {
                let (pipeline, _) = &*Box::leak(Box::new(handles));
                if let Some(server) = &mut self.machines[at].server {
                    server.pipeline = Some(pipeline);
                }
            }
            Event::Ended(End::Stopped) => self.end_processes(at, false),
            Event::Ended(End::Killed) => self.machines[at].is_interrupted = true,
            Event::Ended(End::Failed(why)) => {
                let what = format!("server {} ended: {why}", at + 1);
                return Err(self.promise.broken(what));
            }
            Event::Applies { .. } | Event::LostFiles | Event::RollsBack => {}
        }
        Ok(())
    }
}

/// Appends lines to a configuration file. Any `server.N` lines among them replace the file's list.
pub(super) fn edit(file: &Path, lines: &[String]) {
    trace!("the operator puts {lines:?} into {:?}", file.file_name());
    let is_member = |line: &str| line.starts_with("server.");
    let has_list = lines.iter().any(|line| is_member(line));

    let text = fs::read_to_string(file).expect("a configuration is text");
    let kept = text.lines().filter(|line| !(has_list && is_member(line)));
    let all = Vec::from_iter(kept.chain(lines.iter().map(String::as_str)));
    directories::write(file, &(all.join("\n") + "\n"));
}

/// Removes a setting from a configuration file, if it is there.
pub(super) fn remove_setting(file: &Path, key: &str) {
    let text = fs::read_to_string(file).expect("a configuration is text");
    let kept = text
        .split_inclusive('\n')
        .filter(|line| !line.starts_with(key));
    directories::write(file, &String::from_iter(kept));
}
