//! Configures the members of `dev`, and finds their leader and their sessions.

use std::collections::BTreeSet;
use std::fs;
use std::time::{Duration, Instant};

use admin::report::{Report, ReportedRole};
use base::ids::{Epoch, ServerId, SessionId, parse_hex};
use nix::sys::signal::Signal;
use proto::four_letter::Command;

use super::directory::Directory;
use super::member::{LOG_FILE, Member, POLL_INTERVAL};
use super::narration::{Baseline, narrate};
use super::proxy::Proxy;
use crate::common::error::{Error, Result, bail, in_file};

const SETTLE_TIMEOUT: Duration = Duration::from_mins(1);
/// The keys that [`Ensemble::configure`] sets, besides the `server.N` lines.
pub(super) const OWN_KEYS: [&str; 6] = [
    "dataDir",
    "clientPortAddress",
    "clientPort",
    "admin.serverPort",
    "4lw.commands.whitelist",
    "standaloneEnabled",
];

pub(super) struct Ensemble {
    /// In order of their ids, which begin at 1.
    pub members: Vec<Member>,
    /// The members that `freeze leader` has frozen. `thaw leader` means these, although others lead
    /// by then.
    pub frozen_leaders: Vec<u16>,
    /// The term that was narrated last.
    pub term: Option<Term>,
    /// Present from the freezing of a leader until its successor is narrated.
    pub freeze: Option<Baseline>,
    /// After `members`, which must be dropped first.
    pub directory: Directory,
}

base::named_enum! {
    /// What a user may name in place of a member's id.
    pub(super) enum Group {
        All = "all",
        Leader = "leader",
        Follower = "follower",
    }
}

/// A leader and an epoch in which all running members serve.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Term {
    pub leader: u16,
    epoch: Epoch,
}

impl Ensemble {
    pub(super) fn new(directory: Directory) -> Ensemble {
        Ensemble {
            members: Vec::new(),
            frozen_leaders: Vec::new(),
            term: None,
            freeze: None,
            directory,
        }
    }

    /// Writes each zoo.cfg.
    pub(super) fn configure(&self, settings: &str) -> Result<()> {
        let servers: String = self.members.iter().map(Member::server_line).collect();
        for member in &self.members {
            let home = &member.home;
            let [_, admin, ..] = member.ports;
            let (host, client) = member.backend_host_and_port();
            let config = format!(
                "{settings}\ndataDir={}\nclientPortAddress={host}\nclientPort={client}\n\
                 admin.serverPort={admin}\n4lw.commands.whitelist=*\nstandaloneEnabled=false\n{servers}",
                home.display()
            );

            fs::write(home.join("myid"), member.id.to_string()).map_err(in_file(home))?;
            fs::write(home.join("zoo.cfg"), config).map_err(in_file(home))?;
        }
        Ok(())
    }

    /// Kills all members. Afterwards the ports and the directory are free for another `dev`.
    pub(super) async fn stop(&mut self) -> Result<()> {
        for mut member in self.members.drain(..) {
            member.signal(Signal::SIGKILL).await?;
        }
        self.directory.release();
        Ok(())
    }

    /// Notices the members that have ended by themselves.
    pub(super) async fn reap(&mut self) -> Result<()> {
        for member in &mut self.members {
            if member.reap().await? {
                let log = member.home.join(LOG_FILE);
                narrate(format!(
                    "member {} has exited: see {}",
                    member.id,
                    log.display()
                ));
            }
        }
        Ok(())
    }

    /// Returns the present term, and narrates a new one.
    pub(super) async fn observe(&mut self, proxy: &Proxy) -> Option<Term> {
        let term = self.poll().await?;
        if self.term.replace(term) != Some(term) {
            let mut clauses = format!("{} leads", term.leader);
            if let Some(freeze) = self.freeze.take() {
                let kept = freeze.connections_kept(proxy, &self.members);
                clauses = freeze.timed(clauses);
                clauses.extend(kept.map(|kept| format!("; {kept}")));
            }
            narrate(clauses);
        }
        Some(term)
    }

    pub(super) async fn choose(&mut self, target: &str) -> Result<Vec<u16>> {
        let all = Vec::from_iter(self.members.iter().map(|member| member.id));
        match (Group::parse(target), target.parse()) {
            (Some(Group::All), _) => Ok(all),
            (Some(Group::Leader), _) => Ok(vec![self.leader().await?]),
            (Some(Group::Follower), _) => Ok(vec![self.follower().await?]),
            (_, Ok(id)) if all.contains(&id) => Ok(vec![id]),
            _ => Err(Error::wrong(format!(
                "name `leader`, `follower`, `all` or one of {all:?}"
            ))),
        }
    }

    /// The sessions that any running member lists, or whose ephemeral znodes that member still has.
    pub(super) async fn sessions(&mut self) -> Result<BTreeSet<SessionId>> {
        self.reap().await?;

        let mut dumps = String::new();
        // An election may begin at any time, and a member without a leader lists nothing.
        while !dumps.contains("SessionTracker dump:") {
            self.leader().await?;
            for member in &self.members {
                dumps.extend(member.ask(Command::Dump).await);
            }
        }

        let words = dumps.split([' ', '\t', '\n', ':']);
        let ids = words.filter_map(|word| parse_hex(word.strip_prefix("0x")?));
        Ok(ids.map(SessionId).collect())
    }

    async fn leader(&mut self) -> Result<u16> {
        let none = "too few members are running for a quorum: `ferrokeeper dev heal` starts all";
        let term = self.settle().await?.ok_or_else(|| Error::failed(none))?;
        Ok(term.leader)
    }

    /// Chooses the last running follower, because member 1 has the default port.
    async fn follower(&mut self) -> Result<u16> {
        let leader = self.leader().await?;
        let follower = self.running().filter(|member| member.id != leader).last();
        let none = "one member has no follower: start `dev` with --members 3";
        Ok(follower.ok_or_else(|| Error::failed(none))?.id)
    }

    pub(super) fn running(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.is_running())
    }

    pub(super) fn has_majority(&self) -> bool {
        let voters = self.members.iter().filter(|member| member.is_voter);
        let running = self.running().filter(|member| member.is_voter);
        running.count() > voters.count() / 2
    }

    /// Waits until all running members serve under one of them. `None` if they are no majority of
    /// the voters.
    pub(super) async fn settle(&mut self) -> Result<Option<Term>> {
        if !self.has_majority() {
            return Ok(None);
        }

        let began = Instant::now();
        while began.elapsed() < SETTLE_TIMEOUT {
            for member in self.members.iter_mut().filter(|m| m.is_running()) {
                if member.reap().await? {
                    bail!("member {} has exited:\n{}", member.id, member.log_tail());
                }
            }

            if let Some(term) = self.poll().await {
                return Ok(Some(term));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }

        bail!("not all running members serve after {SETTLE_TIMEOUT:?}: see `ferrokeeper ensemble`")
    }

    /// Returns the term if all running members serve under one leader, and records who votes.
    async fn poll(&mut self) -> Option<Term> {
        if !self.has_majority() {
            return None;
        }

        let mut leader = None;
        let mut membership = None;
        let mut epochs = BTreeSet::new();
        for member in self.running() {
            let report = member.report().await.filter(Report::is_in_quorum)?;
            epochs.insert(report.epoch?);
            if report.role == Some(ReportedRole::Leader) {
                leader = Some(member.id);
                membership = report.member.membership;
            }
        }

        if let Some(membership) = membership {
            for member in &mut self.members {
                member.is_voter = membership.is_voter(ServerId(member.id.into()));
            }
        }

        if epochs.len() > 1 {
            return None;
        }
        Some(Term {
            leader: leader?,
            epoch: epochs.pop_first()?,
        })
    }
}
