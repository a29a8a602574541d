//! Executes the actions of `dev`, such as `kill` and `cut`. Each returns once its effect is
//! complete, so that a test needs no sleep.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use admin::report::ReportedRole;
use base::ids::SessionId;
use clap::ValueEnum;
use client::connect_string::ConnectString;
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use tokio::sync::{Mutex, Notify};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::ensemble::{Ensemble, Group, Term};
use super::member::{Member, POLL_INTERVAL};
use super::narration::Baseline;
use super::proxy::{Loss, Proxy};
use crate::common::error::{Error, Result, bail};
use crate::common::remote::Remote;
use crate::common::text::count;
use crate::common::{arguments, time};
use crate::online::session::kill::kill;

const WATCH_INTERVAL: Duration = Duration::from_secs(1);
const DELAY_NOTE: &str = "The delay is in the proxy, where `ferrokeeper slow` cannot see it";

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Action {
    /// Show the members, the connected sessions and the pending losses
    Status,
    /// Kill MEMBER with SIGKILL
    Kill,
    /// Suspend MEMBER with SIGSTOP. Its connections stay open
    Freeze,
    /// Resume MEMBER. `thaw leader` undoes `freeze leader`
    Thaw,
    /// Stop MEMBER with SIGTERM if it runs, and start it with its data
    Restart,
    /// End SESSION as `ferrokeeper session kill` does. Its client sees an expiry
    Expire,
    /// Close the connection of SESSION. The session survives
    Disconnect,
    /// Let nothing pass between SESSION and the ensemble for TIME, such as 5s. Returns at once
    Cut,
    /// Drop the next write at or below PATH, and close its connection
    LoseRequest,
    /// Execute the next write at or below PATH, but close its connection in place of the response
    LoseResponse,
    /// Delay all responses and watch events by TIME, such as 200ms. 0 ends the delay
    Delay,
    /// Thaw and start all members, and cancel the delay, cuts and pending losses
    Heal,
    /// End `dev` and its members
    Stop,
}

pub(super) struct Supervisor {
    pub ensemble: Mutex<Ensemble>,
    pub proxy: Proxy,
    /// The super user, at the members' own addresses.
    administrator: Arc<Remote>,
    leader_frozen: Notify,
    pub stopped: Notify,
}

/// The text for people, and the JSON for scripts.
type Outcome = (String, Value);

impl Supervisor {
    pub(super) fn new(ensemble: Ensemble, credentials: &str) -> Supervisor {
        let addresses = ensemble.members.iter().map(Member::backend_host_and_port);
        let servers = ConnectString::of(addresses.collect());
        let mut administrator = Remote::of_servers(servers, None);
        administrator.auth = vec![("digest".to_owned(), credentials.to_owned())];

        Supervisor {
            administrator: Arc::new(administrator),
            ensemble: ensemble.into(),
            proxy: Proxy::default(),
            leader_frozen: Notify::new(),
            stopped: Notify::new(),
        }
    }

    /// Narrates what no action waits for: exits, hand-overs, and the election after a freeze.
    pub(super) async fn watch(&self) -> Result<()> {
        loop {
            let mut ensemble = self.ensemble.lock().await;
            ensemble.reap().await?;
            ensemble.observe(&self.proxy).await;

            let awaits_successor = ensemble.freeze.is_some() && ensemble.has_majority();
            let interval = if awaits_successor {
                POLL_INTERVAL
            } else {
                WATCH_INTERVAL
            };
            drop(ensemble);
            let _ = timeout(interval, self.leader_frozen.notified()).await;
        }
    }

    pub(super) async fn execute(&self, action: Action, argument: &str) -> Result<Outcome> {
        match action {
            Action::Status | Action::Heal | Action::Stop if !argument.is_empty() => {
                Err(Error::wrong("this action takes no argument"))
            }
            Action::Status => self.status().await,
            Action::Kill | Action::Freeze | Action::Thaw | Action::Restart => {
                self.change_members(action, argument).await
            }
            Action::Expire => self.expire(argument).await,
            Action::Disconnect => {
                let sessions = choose_sessions(self.proxy.connected(), argument)?;
                self.proxy.disconnect(&sessions);
                Ok(of_sessions("disconnected", &sessions))
            }
            Action::Cut => self.cut(argument),
            Action::LoseRequest => self.lose(Loss::Request, argument),
            Action::LoseResponse => self.lose(Loss::Response, argument),
            Action::Delay => {
                let delay = time::duration(argument).map_err(Error::wrong)?;
                self.proxy.update(|state| state.delay = delay);
                let text = format!("responses are delayed by {delay:?}\n{DELAY_NOTE}");
                Ok((text, json!({ "delay_ms": delay.as_millis() })))
            }
            Action::Heal => {
                self.proxy.update(|state| state.delay = Duration::ZERO);
                self.proxy.update(|state| state.losses.clear());
                self.proxy.update(|state| state.cut_until.clear());
                self.change_members(action, Group::All.name()).await
            }
            Action::Stop => {
                self.ensemble.lock().await.stop().await?;
                // The runtime has one thread, so this task still sends the response.
                self.stopped.notify_one();
                Ok(("stopped".to_owned(), json!({})))
            }
        }
    }

    /// Kills, freezes, thaws, restarts or heals the members that `target` names, and describes the
    /// effect. Except after a freeze, waits until the running members serve under one leader, if
    /// they are a majority.
    async fn change_members(&self, action: Action, target: &str) -> Result<Outcome> {
        let ensemble = &mut *self.ensemble.lock().await;
        ensemble.reap().await?;

        let group = Group::parse(target);
        let ids = match (action, group) {
            (Action::Thaw, Some(Group::Leader)) => std::mem::take(&mut ensemble.frozen_leaders),
            _ => ensemble.choose(target).await?,
        };
        if ids.is_empty() {
            bail!("`thaw leader` undoes `freeze leader`: name a member's id, or `all`");
        }

        if action == Action::Freeze && group == Some(Group::Leader) {
            ensemble.frozen_leaders.extend(&ids);
        }

        let (signal, verb) = match action {
            Action::Kill => (Signal::SIGKILL, "killed"),
            Action::Freeze => (Signal::SIGSTOP, "frozen"),
            Action::Restart => (Signal::SIGTERM, "restarted"),
            Action::Thaw => (Signal::SIGCONT, "thawed"),
            _ => (Signal::SIGCONT, "healed"),
        };

        let before = ensemble.observe(&self.proxy).await;
        let baseline = Baseline::now(&self.proxy);

        let mut names = Vec::new();
        for member in ensemble.members.iter_mut().filter(|m| ids.contains(&m.id)) {
            names.push(name(member, before));
            member.signal(signal).await?;
            if matches!(action, Action::Restart | Action::Heal) {
                member.start(&self.proxy)?;
            }
        }
        if group == Some(Group::All) {
            names = vec!["all members".to_owned()];
        }

        let mut clauses = vec![format!("{} {verb}", names.join(", "))];
        if action != Action::Freeze {
            ensemble.freeze = None;
            ensemble.term = ensemble.settle().await?;
            clauses.push(match ensemble.term {
                None => "no quorum".to_owned(),
                Some(Term { leader, .. }) if action != Action::Kill => {
                    let serving = count(ensemble.running().count() as u64, "member");
                    baseline.timed(format!("{serving} serving under leader {leader}"))
                }
                Some(term) if before == Some(term) => format!("{} still leads", term.leader),
                Some(term) => baseline.timed(format!("{} leads", term.leader)),
            });
            clauses.extend(baseline.connections_kept(&self.proxy, &ensemble.members));
        } else if before.is_some_and(|term| ids.contains(&term.leader)) {
            // Does not wait, because a test may want to thaw the member before the others notice.
            ensemble.freeze = Some(baseline);
            self.leader_frozen.notify_one();
        }

        Ok((clauses.join("; "), json!({ "members": ids })))
    }

    fn cut(&self, argument: &str) -> Result<Outcome> {
        let usage = || Error::wrong("name a session and a time, as in `cut all 5s`");
        let (target, time) = argument.split_once(' ').ok_or_else(usage)?;
        let duration = time::duration(time).map_err(Error::wrong)?;
        let sessions = choose_sessions(self.proxy.connected(), target)?;

        let outcome = of_sessions(&format!("cut off for {time}"), &sessions);
        self.proxy.cut(sessions, duration);
        Ok(outcome)
    }

    fn lose(&self, loss: Loss, path: &str) -> Result<Outcome> {
        let invalid = |why| Error::wrong(format!("{why}: name a znode, such as /locks"));
        let top = arguments::path(path).map_err(invalid)?;
        self.proxy.update(|state| state.losses.push((loss, top)));
        let text = format!("the next write at or below {path} will lose its connection");
        Ok((text, json!({ "path": path })))
    }

    async fn expire(&self, target: &str) -> Result<Outcome> {
        let living = self.ensemble.lock().await.sessions().await?;
        let sessions = choose_sessions(&living & &self.proxy.state().seen, target)?;

        for session in sessions.clone() {
            let administrator = self.administrator.clone();
            let killed = spawn_blocking(move || kill(&administrator, session)).await;
            killed.map_err(Error::failed)??;
        }

        // A cut or a delay would hide the members' disconnect from the client.
        self.proxy.disconnect(&sessions);
        Ok(of_sessions("expired", &sessions))
    }

    async fn status(&self) -> Result<Outcome> {
        let mut text = String::new();
        let mut members = Vec::new();
        let mut sessions = Vec::new();

        let mut ensemble = self.ensemble.lock().await;
        ensemble.reap().await?;
        for member in &ensemble.members {
            let state = match member.report().await {
                Some(report) => report.role.map_or(report.state.name(), ReportedRole::name),
                None if member.is_frozen => "frozen",
                None => "down",
            };
            let id = member.id;
            let address = member.address();
            let url = member.dashboard();
            text += &format!("Member {id}  {address}  {url}  {state}\n");
            members.push(json!({ "id": id, "address": address, "dashboard": url, "state": state }));
        }

        let state = self.proxy.state();
        for ((member, client), (id, _)) in &state.connections {
            text += &format!("Session {id} from {client} at member {member}\n");
            sessions.push(json!({ "id": id.to_string(), "client": client, "member": member }));
        }
        for (loss, path) in &state.losses {
            text += &format!("{loss:?} to be lost at or below {path}\n");
        }

        let json = json!({ "members": members, "sessions": sessions, "losses": state.losses });
        Ok((text, json))
    }
}

/// Names a member for the narration: `leader 3`, `follower 2`, or `member 1` if the member has no
/// role.
fn name(member: &Member, term: Option<Term>) -> String {
    let role = match term.filter(|_| member.is_running()) {
        Some(term) if term.leader == member.id => "leader",
        Some(_) => "follower",
        None => "member",
    };
    format!("{role} {}", member.id)
}

fn choose_sessions(all: BTreeSet<SessionId>, target: &str) -> Result<BTreeSet<SessionId>> {
    match SessionId::parse(target) {
        Some(id) if all.contains(&id) => Ok([id].into()),
        Some(id) => bail!("session {id} is not connected: see `ferrokeeper dev status`"),
        None if target == "all" => Ok(all),
        None => Err(Error::wrong("name a session's id, or `all`")),
    }
}

fn of_sessions(verb: &str, sessions: &BTreeSet<SessionId>) -> Outcome {
    let ids = Vec::from_iter(sessions.iter().map(SessionId::to_string));
    let number = count(ids.len() as u64, "session");
    let text = format!("{number} {verb}\n{}", ids.join("\n"));
    (text, json!({ "sessions": ids }))
}
