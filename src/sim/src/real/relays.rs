//! Faults between an observer, its master and the leader, while a client of the observer holds a
//! lock. Each script needs several faults in order, which chance does not bring together. The steps
//! wait for states, not for a schedule.

use base::hooks::reached;

use super::system::disks;
use super::{MS, Node, STEP, Time, World};
use crate::checkers::{Verdict, violated};
use crate::workload::{Leave, Role};

/// Long enough for the master to turn read-only and to rejoin while the client still holds its
/// lock.
const LONG_TIMEOUT: Time = 16_000 * MS;
/// Less than `syncLimit`.
const STALL: Time = 9000 * MS;
/// A few heartbeats.
const PAUSE: Time = 500 * MS;
const STEP_LIMIT: Time = 30_000 * MS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RelayFault {
    /// The observer repeats an old touch to a new master, and the touch is lost with that master's
    /// link.
    LostTouch,
    /// The same, and the master is read-only before it rejoins.
    ReadOnlyMaster,
    /// The observer moves to a master whose disk has hung since before the session began.
    LaggingMaster,
}

pub(crate) struct RelayScript {
    fault: RelayFault,
    pub client: usize,
    leader: usize,
    observer: usize,
    master: usize,
    next: Step,
    due: Time,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Connect,
    DelayReports,
    PingAgain,
    LeaveMaster,
    LoseReports,
    IsolateMaster,
    Rejoin,
    ChangeMaster,
    End,
}

impl World {
    pub(super) fn begin_relay_script(&mut self, fault: RelayFault, leader: usize) {
        let observer = self.scenario.voters;
        let mut master = self.wires.master_of(observer).expect("the observer serves");
        let client = self.drivers.len();
        self.add_client(Role::Holder);
        self.drivers[client].confined_to = Some(observer);

        if fault == RelayFault::LaggingMaster {
            let other = (0..observer).find(|voter| ![leader, master].contains(voter));
            master = other.expect("there are three voters");
            disks::of(master).hangs_until = self.now + STALL;
        } else {
            self.drivers[client].client.timeout_ms = (LONG_TIMEOUT / MS) as i32;
        }

        for driver in &mut self.drivers {
            driver.is_protected &= driver.server() == Some(leader);
        }

        self.sessions.relay = Some(RelayScript {
            fault,
            client,
            leader,
            observer,
            master,
            next: Step::Connect,
            due: self.now,
        });
    }

    pub(super) fn follow_relay_script(&mut self) -> Verdict {
        let Some(mut script) = self.sessions.relay.take_if(|script| script.due <= self.now) else {
            return Ok(());
        };

        if let Step::End = script.next {
            reached("relay fault");
            let driver = &mut self.drivers[script.client];
            driver.client.leaving = Some(Leave::Vanish);
            driver.wakes_at = Some(self.now);
            self.heal_at = Some(self.now);
            self.nemesis_at = self.now + PAUSE;
            return Ok(());
        }

        if let Some((next, pause)) = self.take_relay_step(&mut script) {
            trace!("{:?}: {:?}", script.fault, script.next);
            script.next = next;
            script.due = self.now + pause;
        } else if self.now > script.due + STEP_LIMIT {
            return violated("relay", format!("{:?} does not come about", script.next));
        }

        self.sessions.relay = Some(script);
        Ok(())
    }

    /// Returns the next step and the pause before that step. `None` if this step has to wait.
    fn take_relay_step(&mut self, script: &mut RelayScript) -> Option<(Step, Time)> {
        let RelayScript {
            fault,
            leader,
            observer,
            master,
            ..
        } = *script;

        Some(match script.next {
            Step::Connect => {
                self.drivers[script.client].server()?;
                if fault == RelayFault::LaggingMaster {
                    return Some((Step::ChangeMaster, PAUSE));
                }
                // The next ping is as late as A2 allows.
                self.ping_in(script.client, LONG_TIMEOUT / 2 - PAUSE);
                (Step::DelayReports, LONG_TIMEOUT / 2 - PAUSE - STEP)
            }
            Step::DelayReports => {
                self.wires.block([(observer, master)].into());
                (Step::PingAgain, LONG_TIMEOUT / 8)
            }
            Step::PingAgain => {
                self.ping_in(script.client, 0);
                (Step::LeaveMaster, PAUSE)
            }
            Step::LeaveMaster => {
                self.wires.cut(observer, || true);
                self.isolate(&[]);
                (Step::LoseReports, 0)
            }
            Step::LoseReports => {
                script.master = self.wires.master_of(observer)?;
                self.wires.block([(script.master, leader)].into());
                (Step::IsolateMaster, PAUSE)
            }
            Step::IsolateMaster => {
                self.isolate(&[observer, master]);
                self.wires.cut(master, || true);
                (Step::Rejoin, 0)
            }
            Step::Rejoin => {
                if fault == RelayFault::ReadOnlyMaster && !self.nodes[master].is_read_only() {
                    return None;
                }
                self.isolate(&[observer]);
                (Step::End, LONG_TIMEOUT * 5 / 8)
            }
            Step::ChangeMaster => {
                let left = disks::of(master).hangs_until.saturating_sub(self.now);
                if left == 0 || self.wires.master_of(observer) == Some(master) {
                    return Some((Step::End, left));
                }
                if !self.nodes.iter().all(Node::serves) {
                    return None;
                }

                self.wires.cut(observer, || true);
                (Step::ChangeMaster, 2 * PAUSE)
            }
            Step::End => return None,
        })
    }

    fn ping_in(&mut self, client: usize, pause: Time) {
        let driver = &mut self.drivers[client];
        driver.client.pings_at = self.now + pause;
        driver.wakes_at = Some(self.now);
    }

    fn isolate(&mut self, members: &[usize]) {
        let count = self.nodes.len();
        let pairs = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
        let cut = pairs.filter(|(from, to)| members.contains(from) || members.contains(to));
        self.wires.block(cut.collect());
    }
}
