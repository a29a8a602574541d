//! The simulated counterpart of the driver in `quorum`. Feeds inputs to the core and executes the
//! core's outputs in order, on the simulated disk and network. Makes no protocol decisions.

mod election_port;
mod outputs;
mod quorum_port;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use proto::membership::Membership;
use zab::{Durable, Input, Mark, Output, Peer, PeerConfig, Status};

use crate::checkers::{foreign, leases};
use crate::image::Image;
use crate::network::NodeIx;
use crate::server::{Process, Server};
use crate::workload::MS;
use crate::world::{Event, Phase, World};

type Inputs = VecDeque<Input>;

impl World {
    pub(crate) fn start(&mut self, node: NodeIx) {
        if self.servers[node].process.is_some() {
            return;
        }
        if self.would_found_ensemble(node) {
            return self.schedule(self.now + 100 * MS, Event::Start(node));
        }

        let is_foreign = self.servers[node].data.is_foreign();
        let (committed, last_seen) = self.configs_at_start(node);
        self.trace(|| configured(node, &committed, last_seen.as_ref()));
        // If the server crashed after writing a configuration but before reporting it, the
        // configuration becomes active only now.
        if !is_foreign {
            let verdict = self.oracle.configs.configured(node, &committed);
            self.oracle.note(verdict);
        }

        let leases = self.leases_at_start(node);
        let scenario = &self.scenario;
        let observer_election_delay = Duration::from_millis(self.rng.below(200));
        let fresh_identity = proto::additions::identity::EnsembleId(self.rng.below(u64::MAX));
        let server = &mut self.servers[node];
        server.incarnation += 1;
        server.crash_in = None;
        let stable = &server.disk.stable;
        let tree = stable.checkpoint.to_tree();

        let config = PeerConfig {
            id: server.id,
            tick: Duration::from_micros(scenario.tick),
            init_limit: Duration::from_micros(scenario.init_limit),
            sync_limit: Duration::from_micros(scenario.sync_limit),
            connect_limit: Duration::from_micros(scenario.init_limit),
            heartbeat: scenario.heartbeat,
            min_notification: Duration::from_millis(100),
            max_notification: Duration::from_secs(1),
            finalize_wait: Duration::from_millis(50),
            observer_election_delay,
            observer_dial_delay_max: Duration::ZERO,
            counter_end: scenario.counter_end,
            reconfig_enabled: scenario.reconfigures,
            serves_observers: false,
            early_commits: scenario.early_commits,
            fences_sessions: true,
            committed,
            last_seen,
            history_sent_max: scenario.history_sent_max,
            always_snapshot: scenario.always_snapshot,
            snapshot_syncs_max: scenario.syncs_max,
            diff_syncs_max: scenario.syncs_max,
            epoch_wait_max: scenario.epoch_wait_max,
            fresh_identity,
        };

        let durable = Durable {
            accepted_epoch: stable.accepted,
            current_epoch: stable.current,
            log: stable.log.shape(),
            delivered: tree.last_zxid(),
            starts_lost: false,
            is_declared_new: false,
            is_restored: stable.is_restored,
            record: stable.record.clone(),
        };

        let log = stable.log.clone();
        let now = server.clock(self.now);
        let zxid = tree.last_zxid();
        let summary = format!(
            "server {node} starts: accepted {}, current {}, log {}..{}, tree {zxid}",
            durable.accepted_epoch.0,
            durable.current_epoch.0,
            log.base,
            log.last()
        );

        server.process = Some(Process {
            peer: Peer::new(now, config, durable),
            leases,
            tree,
            log,
            status: Status::Looking,
            term: u64::from(server.incarnation) << 32,
            serving: None,
            upstream: None,
            group: Vec::new(),
            snapshots: BTreeMap::new(),
            silent_since: BTreeMap::new(),
            dial: None,
            timer_at: None,
            announced: BTreeMap::new(),
        });
        let incarnation = server.incarnation;

        self.trace(|| summary);
        if !is_foreign {
            self.oracle.restored(node, zxid);
        }

        let soon = self.now + self.scenario.tick / 2;
        self.schedule(soon, Event::HalfTick(node, incarnation));
        self.schedule(self.now, Event::Work(node, incarnation));
        self.input(node, Input::Tick);
    }

    /// Crashes the process, or the whole machine, at an arbitrary point.
    pub(crate) fn crash(&mut self, node: NodeIx) {
        if self.servers[node].process.take().is_none() {
            return;
        }

        let is_machine = self.rng.chance(300);
        self.trace(|| format!("server {node} ends (with its machine: {is_machine})"));

        let oracle = &mut self.oracle;
        let server = &mut self.servers[node];
        server.crash_in = None;
        let is_foreign = server.data.is_foreign();
        server.disk.crash(&mut self.rng, |stable, write| {
            if !is_foreign {
                oracle.writes(node, stable, write);
            }
        });
        self.check_disks();

        // A machine that goes down sends no FIN. Its peers notice by a timeout, or by a reset when
        // they send.
        for (wire, side) in self.network.ends_of(node) {
            if is_machine {
                if let Some(wire) = self.network.wires.get_mut(&wire) {
                    wire.end_mut(side).open = false;
                    wire.pipe(side).in_flight.clear();
                }
            } else {
                self.break_wire_end(wire, side);
            }
        }

        for other in 0..self.servers.len() {
            let lane = self.network.lane(node, other);
            lane.waiting = None;
            lane.last = None;
            lane.broken = true;
            self.network.lane(other, node).broken = true;
        }

        let back = if self.phase == Phase::Faults {
            self.now + self.rng.between(10, 2500) * MS
        } else {
            self.now
        };
        self.schedule(back, Event::Start(node));
    }

    pub(crate) fn alive(&self, node: NodeIx, incarnation: u32) -> bool {
        self.servers[node].incarnation == incarnation && self.servers[node].process.is_some()
    }

    pub(crate) fn input(&mut self, node: NodeIx, input: Input) {
        self.inputs(node, VecDeque::from([input]));
    }

    fn inputs(&mut self, node: NodeIx, mut inputs: Inputs) {
        let mut out = Vec::new();
        while let Some(input) = inputs.pop_front() {
            self.trace(|| format!("server {node} <= {}", brief(&input)));
            if let Input::Propose(txns) = &input {
                for txn in txns {
                    self.oracle.proposed(node, txn.zxid, &txn.bytes);
                }
            }

            let server = &mut self.servers[node];
            let now = server.clock(self.now);
            let Some(process) = &mut server.process else {
                return;
            };
            process.peer.step(now, input, &mut out);

            for output in out.drain(..) {
                if let Some(left) = &mut self.servers[node].crash_in
                    && !matches!(output, Output::Leases(_))
                {
                    *left -= 1;
                    if *left == 0 {
                        self.crash(node);
                        return;
                    }
                }

                self.trace(|| match &output {
                    Output::Configure {
                        committed,
                        last_seen,
                    } => configured(node, committed, last_seen.as_deref()),
                    output => format!("server {node} => {}", brief(output)),
                });
                if self.accidents > 0 {
                    let is_foreign = self.servers[node].data.is_foreign();
                    self.oracle.note(foreign::output(node, is_foreign, &output));
                }

                self.perform(node, output, &mut inputs);
                if self.oracle.violation.is_some() && self.phase != Phase::Over {
                    return;
                }
            }
        }

        if let Some(process) = &self.servers[node].process
            && let Some(since) = process.serving.as_ref().and_then(|s| s.superseded_at)
        {
            self.oracle
                .note(leases::superseded(node, process.leases.contact(), since));
        }
        self.arm(node);
    }

    /// Schedules a tick at the peer's deadline, unless an earlier one is scheduled.
    fn arm(&mut self, node: NodeIx) {
        let now = self.now;
        let server = &mut self.servers[node];
        let incarnation = server.incarnation;
        let Some(deadline) = server.process.as_ref().and_then(|p| p.peer.deadline()) else {
            return;
        };
        let at = server.when(deadline).max(now + MS);
        let Some(process) = &mut server.process else {
            return;
        };

        if process.timer_at.is_none_or(|timer| timer > at) {
            process.timer_at = Some(at);
            self.schedule(at, Event::Timer(node, incarnation));
        }
    }

    pub(crate) fn timer(&mut self, node: NodeIx, incarnation: u32) {
        if !self.alive(node, incarnation) {
            return;
        }

        let now = self.now;
        let server = &mut self.servers[node];
        let clock = server.clock(now);
        let Some(process) = &mut server.process else {
            return;
        };
        if process.timer_at != Some(now) {
            // An earlier tick replaced this one.
            return;
        }

        process.timer_at = None;
        if process.peer.deadline().is_some_and(|d| d <= clock) {
            self.input(node, Input::Tick);
        } else {
            self.arm(node);
        }
    }

    pub(crate) fn disk_done(&mut self, node: NodeIx, incarnation: u32) {
        if !self.alive(node, incarnation) {
            return;
        }

        if self.rng.chance(self.scenario.fsync_fails) {
            self.trace(|| format!("server {node}: fsync fails"));
            self.crash(node);
            return;
        }

        let oracle = &mut self.oracle;
        let server = &mut self.servers[node];
        let is_foreign = server.data.is_foreign();
        let marks = server.disk.finish(|stable, write| {
            if !is_foreign {
                oracle.writes(node, stable, write);
            }
        });
        self.check_disks();
        self.begin_sync(node);

        let last = marks.last().copied();
        let only_last = matches!(last, Some(Mark::Log(_))) && self.rng.chance(500);
        let inputs: Inputs = marks
            .into_iter()
            .filter(|mark| !only_last || Some(*mark) == last)
            .map(Input::Persisted)
            .collect();
        self.inputs(node, inputs);
    }

    fn check_disks(&mut self) {
        let disks = self.servers.iter().flat_map(Server::disks);
        self.oracle.wrote(disks);
    }

    fn begin_sync(&mut self, node: NodeIx) {
        let (low, high) = self.scenario.disk_delay;
        let now = self.now;
        let server = &mut self.servers[node];
        if !server.disk.begin() {
            return;
        }
        let factor = if server.slow_disk_until > now { 20 } else { 1 };
        let at = now + self.rng.between(low, high) * factor;
        let incarnation = server.incarnation;
        self.schedule(at, Event::Disk(node, incarnation));
    }

    pub(crate) fn half_tick(&mut self, node: NodeIx, incarnation: u32) {
        if !self.alive(node, incarnation) {
            return;
        }

        let next = self.now + self.scenario.tick / 2;
        self.schedule(next, Event::HalfTick(node, incarnation));
        if self.rng.chance(self.scenario.checkpoint) {
            self.checkpoint(node);
        }

        let server = &mut self.servers[node];
        if let Some(process) = &server.process
            && server.disk.is_idle()
        {
            server.disk.stable.record.reached = process.peer.record().reached.clone();
        }
        self.network.sweep();
    }

    fn checkpoint(&mut self, node: NodeIx) {
        let retain = self.rng.index(self.scenario.retain_max + 1);
        let server = &mut self.servers[node];
        let Some(process) = &mut server.process else {
            return;
        };

        // A checkpoint may hold only transactions that are durable in the log.
        let is_ahead_of_log = process.tree.last_zxid() > server.disk.stable.log.last();
        if !server.disk.is_idle() || is_ahead_of_log {
            return;
        }

        let image = Arc::new(Image::of(&process.tree));
        let up_to = process.log.purge_point(image.zxid, retain);
        self.trace(|| format!("server {node}: checkpoint at {}, purge {up_to}", image.zxid));
        self.input(node, Input::Purged(up_to));

        let server = &mut self.servers[node];
        let Some(process) = &mut server.process else {
            return;
        };
        process.log.purge(up_to);
        server.disk.checkpoint(image, retain);
    }

    pub(crate) fn flush(&mut self, node: NodeIx, incarnation: u32) {
        if !self.alive(node, incarnation) {
            return;
        }
        let mut inputs = Inputs::new();
        self.propose_group(node, &mut inputs);
        self.inputs(node, inputs);
    }

    pub(crate) fn propose_group(&mut self, node: NodeIx, inputs: &mut Inputs) {
        if let Some(process) = &mut self.servers[node].process
            && !process.group.is_empty()
        {
            inputs.push_back(Input::Propose(std::mem::take(&mut process.group)));
        }
    }
}

fn configured(node: NodeIx, committed: &Membership, last_seen: Option<&Membership>) -> String {
    let members = |members: &Membership| members.to_string().replace('\n', " ");
    let seen = last_seen.map_or_default(members);
    format!(
        "server {node} => Configure [{}] seen [{seen}]",
        members(committed)
    )
}

/// A short form for the trace.
fn brief(what: &impl std::fmt::Debug) -> String {
    let mut text = format!("{what:?}");
    if text.len() > 300 {
        let end = (0..=300).rev().find(|at| text.is_char_boundary(*at));
        text.truncate(end.unwrap_or(0));
        text.push_str("...");
    }
    text
}
