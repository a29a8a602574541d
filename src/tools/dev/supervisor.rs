//! Executes actions. Each returns once its effect is complete, so that a test needs no sleep.

use std::collections::BTreeSet;
use std::time::Duration;

use admin::report::Role;
use base::ids::SessionId;
use clap::ValueEnum;
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use tokio::sync::Mutex;

use super::ensemble::Ensemble;
use super::proxy::{Loss, Proxy};
use crate::error::{Error, Result, bail};
use crate::text::count;
use crate::{arguments, time};

const EXPIRY_POLL_INTERVAL: Duration = Duration::from_millis(100);
const EXPIRY_NOTE: &str = "The members see a frozen client, and `ferrokeeper session` says so";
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
    /// Cut SESSION off until the ensemble has expired it, which takes the session's timeout
    Expire,
    /// Close the connection of SESSION. The session survives
    Disconnect,
    /// Drop the next write at or below PATH, and close its connection
    LoseRequest,
    /// Execute the next write at or below PATH, but close its connection in place of the response
    LoseResponse,
    /// Delay all responses and watch events by TIME, such as 200ms. 0 ends the delay
    Delay,
    /// Thaw and start all members, and cancel the delay and pending losses
    Heal,
}

pub(super) struct Supervisor {
    pub ensemble: Mutex<Ensemble>,
    pub proxy: Proxy,
}

/// The text for people, and the JSON for scripts.
type Outcome = (String, Value);

impl Supervisor {
    pub(super) async fn execute(&self, action: Action, argument: &str) -> Result<Outcome> {
        match action {
            Action::Status | Action::Heal if !argument.is_empty() => {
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
                Ok(of_sessions("Disconnected", &sessions))
            }
            Action::LoseRequest => self.lose(Loss::Request, argument),
            Action::LoseResponse => self.lose(Loss::Response, argument),
            Action::Delay => {
                let delay = time::duration(argument).map_err(Error::wrong)?;
                self.proxy.update(|state| state.delay = delay);
                let text = format!("Responses are delayed by {delay:?}\n{DELAY_NOTE}");
                Ok((text, json!({ "delay_ms": delay.as_millis() })))
            }
            Action::Heal => {
                self.proxy.update(|state| state.delay = Duration::ZERO);
                self.proxy.update(|state| state.losses.clear());
                self.change_members(action, "all").await
            }
        }
    }

    async fn change_members(&self, action: Action, target: &str) -> Result<Outcome> {
        let ensemble = &mut *self.ensemble.lock().await;
        ensemble.reap().await?;
        let ids = match (action, target) {
            (Action::Thaw, "leader") => std::mem::take(&mut ensemble.frozen_leaders),
            _ => ensemble.choose(target).await?,
        };
        if ids.is_empty() {
            bail!("`thaw leader` undoes `freeze leader`: name a member's id, or `all`");
        }
        if (action, target) == (Action::Freeze, "leader") {
            ensemble.frozen_leaders.extend(&ids);
        }
        let (signal, verb) = match action {
            Action::Kill => (Signal::SIGKILL, "Killed"),
            Action::Freeze => (Signal::SIGSTOP, "Froze"),
            Action::Restart => (Signal::SIGTERM, "Restarted"),
            _ => (Signal::SIGCONT, "Resumed"),
        };
        let mut text = String::new();
        for id in &ids {
            let member = &mut ensemble.members[usize::from(id - 1)];
            member.signal(signal).await?;
            if matches!(action, Action::Restart | Action::Heal) {
                member.start(&self.proxy)?;
            }
            text += &format!("{verb} member {id}\n");
        }
        // A test may want to thaw the member before the others notice.
        if action != Action::Freeze {
            ensemble.settle().await?;
        }
        Ok((text, json!({ "members": ids })))
    }

    fn lose(&self, loss: Loss, path: &str) -> Result<Outcome> {
        let invalid = |why| Error::wrong(format!("{why}: name a znode, such as /locks"));
        let top = arguments::path(path).map_err(invalid)?;
        self.proxy.update(|state| state.losses.push((loss, top)));
        let text = format!("The next write at or below {path} will lose its connection");
        Ok((text, json!({ "path": path })))
    }

    /// Lets the sessions time out. A closeSession in their name would be quicker, but would be recorded as a close.
    async fn expire(&self, target: &str) -> Result<Outcome> {
        let proxy = &self.proxy;
        let living = self.ensemble.lock().await.sessions().await?;
        let sessions = choose_sessions(&living & &proxy.state().seen, target)?;
        proxy.update(|state| state.cut_off.extend(&sessions));
        let result = loop {
            tokio::time::sleep(EXPIRY_POLL_INTERVAL).await;
            match self.ensemble.lock().await.sessions().await {
                Ok(living) if !living.is_disjoint(&sessions) => {}
                result => break result,
            }
        };
        proxy.disconnect(&sessions);
        proxy.update(|state| state.cut_off.retain(|id| !sessions.contains(id)));
        let (text, json) = result.map(|_| of_sessions("Expired", &sessions))?;
        Ok((format!("{}\n{EXPIRY_NOTE}", text.trim_end()), json))
    }

    async fn status(&self) -> Result<Outcome> {
        let (mut text, mut members, mut sessions) = (String::new(), Vec::new(), Vec::new());
        for member in &mut self.ensemble.lock().await.members {
            member.reap().await?;
            let state = match member.report().await {
                Some(report) => report.role.map_or(report.state.name(), Role::name),
                None if member.is_frozen => "frozen",
                None => "down",
            };
            let (id, address, url) = (member.id, member.address(), member.dashboard());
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
    let text = format!("{verb} {number}\n{}", ids.join("\n"));
    (text, json!({ "sessions": ids }))
}
