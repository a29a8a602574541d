//! The members together: their configuration, their leader and their sessions.

use std::collections::BTreeSet;
use std::fs;
use std::time::{Duration, Instant};

use admin::report::{Report, Role};
use base::ids::SessionId;

use super::member::{Member, POLL_INTERVAL};
use super::proxy::MEMBER_IP;
use crate::arguments;
use crate::error::{Error, Result, bail, in_file};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Ensemble {
    /// In order of their ids, which begin at 1.
    pub members: Vec<Member>,
    /// What `thaw leader` means, although others lead by then.
    pub frozen_leaders: Vec<u16>,
}

impl Ensemble {
    /// Writes each zoo.cfg. What `dev` relies on comes last, and so overrides `settings`.
    pub(super) fn configure(members: Vec<Member>, settings: &str) -> Result<Ensemble> {
        let servers: String = members.iter().map(Member::server_line).collect();
        for member in &members {
            let (home, [client, admin, ..]) = (&member.home, member.ports);
            let config = format!(
                "{settings}\ndataDir={}\nclientPortAddress={MEMBER_IP}\nclientPort={client}\n\
                 admin.serverPort={admin}\n4lw.commands.whitelist=*\nstandaloneEnabled=false\n{servers}",
                home.display()
            );
            fs::write(home.join("myid"), member.id.to_string()).map_err(in_file(home))?;
            fs::write(home.join("zoo.cfg"), config).map_err(in_file(home))?;
        }
        Ok(Ensemble {
            members,
            frozen_leaders: Vec::new(),
        })
    }

    /// Notices the members that have ended by themselves.
    pub(super) async fn reap(&mut self) -> Result<()> {
        for member in &mut self.members {
            member.reap().await?;
        }
        Ok(())
    }

    pub(super) async fn choose(&mut self, target: &str) -> Result<Vec<u16>> {
        let all = Vec::from_iter(self.members.iter().map(|member| member.id));
        match (target, target.parse()) {
            ("all", _) => Ok(all),
            ("leader", _) => Ok(vec![self.leader().await?]),
            (_, Ok(id)) if all.contains(&id) => Ok(vec![id]),
            _ => Err(Error::wrong(format!(
                "name `leader`, `all` or one of {all:?}"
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
                dumps.extend(member.ask("dump").await);
            }
        }
        let words = dumps.split([' ', '\t', '\n', ':']);
        let ids = words.filter_map(|word| arguments::hex(word.strip_prefix("0x")?));
        Ok(ids.map(SessionId).collect())
    }

    async fn leader(&mut self) -> Result<u16> {
        let none = "too few members are running for a quorum: `ferrokeeper dev heal` starts all";
        self.settle().await?.ok_or_else(|| Error::failed(none))
    }

    /// Waits until all running members serve under one of them, and returns that leader. `None` if they are no majority.
    pub(super) async fn settle(&mut self) -> Result<Option<u16>> {
        let half = self.members.len() / 2;
        let mut running = Vec::from_iter(self.members.iter_mut().filter(|m| m.is_running()));
        if running.len() <= half {
            return Ok(None);
        }
        let began = Instant::now();
        while began.elapsed() < SETTLE_TIMEOUT {
            let (mut leader, mut epochs) = (None, BTreeSet::new());
            for member in &mut running {
                if member.reap().await? {
                    bail!("member {} has exited:\n{}", member.id, member.log_tail());
                }
                let report = member.report().await.filter(Report::is_in_quorum);
                let Report { role, epoch, .. } = report.unwrap_or_default();
                epochs.insert(epoch);
                if role == Some(Role::Leader) {
                    leader = Some(member.id);
                }
            }
            if leader.is_some() && epochs.len() == 1 {
                return Ok(leader);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        bail!("not all running members serve after {SETTLE_TIMEOUT:?}: see `ferrokeeper ensemble`")
    }
}
