//! Runs the steps by which `drain`, `add` and `remove` change an ensemble. Each step starts from
//! the committed configuration and is repeated after a passing failure, so a lost response does no
//! harm, and an interrupted command can be run again.

use std::time::{Duration, Instant};

use base::ids::ServerId;
use client::reconfig::{Change, NO_RIGHT};
use client::{Client, Watch};
use proto::ErrorCode;
use proto::additions::hand_over::{ANY_SERVER, HandOverRequest};
use proto::membership::{Membership, ServerLine};
use serde_json::{Value, json};
use zab::quorum::Quorum;

use super::report::{Report, ReportedRole, ServerState};
use super::survey::{Member, Survey};
use super::{enable_reconfig, move_leader};
use crate::common::error::{Failure, Result, bail};
use crate::common::remote::{Address, Remote};
use crate::common::text::escaped;

/// How long a step is repeated. Enough for an election among slow members.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_mins(1);

pub(super) enum Step<'a> {
    Join(&'a ServerLine),
    Leave(ServerId),
}

/// An ensemble that had a leader when the command began.
pub(super) struct Ensemble<'a> {
    pub remote: &'a Remote,
    pub survey: Survey,
}

impl<'a> Ensemble<'a> {
    pub(super) fn find(remote: &'a Remote) -> Result<Ensemble<'a>> {
        let survey = Survey::take(remote);
        let is_standalone = |report: &Report| report.role == Some(ReportedRole::Standalone);
        if survey.reports().any(is_standalone) {
            bail!("the server is standalone: see `ferrokeeper help install set-up-an-ensemble`");
        }
        if survey.leader().is_none() {
            bail!(
                "no leader was found, so nothing was changed. {} `ferrokeeper ensemble` shows the members; if a \
                 majority is gone for good, see `ferrokeeper help lost-quorum`",
                escaped(&survey.verdict().summary)
            );
        }

        // Rejected credentials end the command here. Later failures to connect count as transient.
        let ensemble = Ensemble { remote, survey };
        remote.session_at(&ensemble.addresses(|_| true))?;
        Ok(ensemble)
    }

    /// Returns the member's latest report, or `None` if the member does not respond.
    pub(super) fn report(&self, id: ServerId) -> Option<&Report> {
        self.survey.member(id)?.reported()
    }

    /// The members whose report matches. A member that does not respond has no report.
    pub(super) fn ids(&self, matches: impl Fn(Option<&Report>) -> bool) -> Vec<ServerId> {
        let ids = self.survey.members.iter().filter_map(|member| member.id);
        ids.filter(|id| matches(self.report(*id))).collect()
    }

    pub(super) fn drained(&self) -> Vec<ServerId> {
        self.ids(|report| report.is_some_and(|report| report.state == ServerState::Drained))
    }

    /// Takes a new survey, once a second has passed since the last one.
    pub(super) fn refresh(&mut self) {
        self.survey = self.survey.again(self.remote);
    }

    /// Repeats `step`, with a new survey, while it fails transiently.
    pub(super) fn retry<T>(
        &mut self,
        mut step: impl FnMut(&Self) -> Result<T, Failure>,
    ) -> Result<T> {
        let began = Instant::now();
        loop {
            match step(self) {
                Ok(result) => return Ok(result),
                Err(Failure::Final(error)) => return Err(error),
                Err(Failure::Transient(why)) if began.elapsed() > STEP_TIMEOUT => {
                    bail!(
                        "{why}\ngiving up: check `ferrokeeper ensemble`, and run this command again"
                    );
                }
                Err(Failure::Transient(_)) => self.refresh(),
            }
        }
    }

    /// Makes lag visible, which takes two surveys. Even an idle ensemble has a recent transaction
    /// for that: the session that [`Ensemble::find`] has opened.
    pub(super) fn measure_lag(&mut self) {
        let newer = Survey::take(self.remote);
        // Lag is measured against the leader of the earlier survey.
        if newer.leader().is_some() {
            self.survey = newer;
        }
        self.refresh();
    }

    /// Whether the member serves, keeps up, and is not about to be stopped. Alarms do not count: a
    /// member that refuses writes still votes, and all members may share that alarm.
    pub(super) fn is_available(&self, id: ServerId) -> bool {
        let is_fit = |member: &Member| member.is_in_quorum() && !member.is_lagging;
        self.survey.member(id).is_some_and(is_fit) && !self.drained().contains(&id)
    }

    pub(super) fn leader(&self) -> Option<ServerId> {
        self.survey.leader()?.id
    }

    /// A session at one of the serving members that match.
    pub(super) fn session(&self, matches: impl Fn(&Member) -> bool) -> Result<Client, Failure> {
        self.remote
            .session_at(&self.addresses(matches))
            .map_err(Failure::transient)
    }

    /// Returns the client addresses of the best serving members that match. Prefers the members
    /// that the operator has named, and then voters: a new member may lack the super user's digest.
    fn addresses(&self, matches: impl Fn(&Member) -> bool) -> Vec<Address> {
        let given = self.remote.addresses();
        let members = self.survey.serving().filter(|member| matches(member));
        let ranked = members.filter_map(|member| {
            let address = member.address.clone()?;
            Some(((given.contains(&address), member.is_voter), address))
        });

        let mut ranked: Vec<_> = ranked.collect();
        let best = ranked.iter().map(|(rank, _)| *rank).max();
        ranked.retain(|(rank, _)| Some(*rank) == best);
        ranked.into_iter().map(|(_, address)| address).collect()
    }

    /// A session, and the committed configuration. A survey may be older.
    pub(super) fn configuration(&self) -> Result<(Client, Membership), Failure> {
        let client = self.session(|_| true)?;
        let unread = |_| Failure::transient("cannot read /zookeeper/config");
        client.sync("/").map_err(unread)?;

        match client.get_config(Watch::None) {
            Ok((text, _)) => Ok((client, parse(&text.unwrap_or_default())?)),
            Err(error) if error.code() == ErrorCode::NO_AUTH => Err(Failure::refused(
                "these credentials may not read /zookeeper/config: add --auth",
            )),
            Err(error) => Err(unread(error)),
        }
    }

    /// Moves leadership away from this member, if it leads. Returns the new leader.
    pub(super) fn move_leadership(
        &self,
        from: ServerId,
        membership: &Membership,
    ) -> Result<Option<ServerId>, Failure> {
        let no_leader = || Failure::transient("the ensemble has no leader");
        if self.leader().ok_or_else(no_leader)? != from {
            return Ok(None);
        }
        if self.survey.leader().is_some_and(Member::is_java) {
            return Err(Failure::transient("a Java leader cannot hand over"));
        }

        // Left to itself, the leader may choose a drained member. A Java voter accepts no named
        // successor.
        let quorum = Quorum::new(membership);
        let mut members = self.survey.members.iter();
        let has_java_voter = members.any(|member| member.is_voter && member.is_java());
        let mut voters = quorum.voters().iter().copied();
        let may_succeed =
            |id: &ServerId| *id != from && quorum.has_weight(*id) && self.is_available(*id);
        let successor = if has_java_voter {
            None
        } else {
            voters.rfind(may_succeed)
        };

        let client = self.session(|member| !member.is_java())?;
        if !may_reconfigure(&client)? {
            return Err(Failure::refused(NO_RIGHT));
        }
        move_leader::hand_over(&client, successor)
            .map(Some)
            .map_err(Failure::transient)
    }

    /// Fails with instructions if a member other than `except` reports that reconfiguration is off.
    /// A member without `reconfigEnabled` would ignore a change, and go on counting the old voters.
    pub(super) fn check_reconfig_enabled(&self, except: Option<ServerId>) -> Result<(), Failure> {
        let is_off = |report: &Report| {
            report.member.id != except && report.member.reconfig_enabled == Some(false)
        };
        if self.survey.reports().any(is_off) {
            return Err(Failure::Final(enable_reconfig::instruct(self)));
        }
        Ok(())
    }

    /// Changes the configuration, unless somebody else has changed `current` meanwhile. `None`: the
    /// leader finds too few voters of the new configuration among its followers.
    pub(super) fn reconfigure(
        &self,
        client: &Client,
        current: &Membership,
        step: Step<'_>,
    ) -> Result<Option<Membership>, Failure> {
        let mut change = Change::default();
        let (list, entry) = match step {
            Step::Join(line) if line.has_client_ports() => (&mut change.joining, line.to_string()),
            // As in Java, only a whole list may have a line without client ports.
            Step::Join(line) => {
                let mut servers = current.servers.clone();
                servers.insert(line.id, line.clone());
                let lines = Vec::from_iter(servers.values().map(ServerLine::to_string));
                (&mut change.members, lines.join(","))
            }
            Step::Leave(id) => (&mut change.leaving, id.to_string()),
        };
        *list = Some(&entry);

        let code = match client.reconfigure(change, current.version) {
            Ok((text, _)) => return parse(&text).map(Some),
            Err(code) => code,
        };

        Err(match code {
            ErrorCode::NEW_CONFIG_NO_QUORUM => return Ok(None),
            ErrorCode::RECONFIG_DISABLED => Failure::Final(enable_reconfig::instruct(self)),
            ErrorCode::NO_AUTH => Failure::refused(NO_RIGHT),
            ErrorCode::BAD_VERSION | ErrorCode::RECONFIG_IN_PROGRESS => {
                Failure::transient("somebody else is changing the members")
            }
            ErrorCode::CONNECTION_LOSS | ErrorCode::SESSION_EXPIRED | ErrorCode::SESSION_MOVED => {
                Failure::Transient(format!("the result of the change is unknown ({code})"))
            }
            _ => {
                let why = change
                    .explain(code, current)
                    .unwrap_or_else(|| code.to_string());
                Failure::refused(format!("the leader refuses the change: {why}"))
            }
        })
    }
}

pub(super) const NO_NEW_QUORUM: &str = "too few voters of the new configuration follow the leader";

/// Whether the session has the right to reconfigure. Asks a Ferrokeeper member for the result of a
/// hand-over, which needs the same right and changes nothing.
pub(super) fn may_reconfigure(client: &Client) -> Result<bool, Failure> {
    let request = HandOverRequest {
        begins: false,
        to: ANY_SERVER,
    };
    match client.hand_over(request) {
        Ok(_) => Ok(true),
        Err(ErrorCode::NO_AUTH) => Ok(false),
        Err(code) => Err(Failure::Transient(format!("a request failed with {code}"))),
    }
}

fn parse(text: &[u8]) -> Result<Membership, Failure> {
    let parsed = String::from_utf8_lossy(text).parse();
    parsed.map_err(|e| Failure::refused(format!("cannot parse /zookeeper/config: {e}")))
}

pub(super) fn check_member(membership: &Membership, id: ServerId) -> Result<(), String> {
    if membership.servers.contains_key(&id) {
        return Ok(());
    }
    let ids = ServerId::list(membership.servers.keys().copied());
    bail!("server {id} is not a member: the members are {ids}")
}

/// Fails for an ensemble with groups. With groups, a change has to name all members, groups and
/// weights.
pub(super) fn check_no_groups(membership: &Membership) -> Result<(), String> {
    if membership.is_hierarchical() {
        return Err("this ensemble has groups and weights: write the whole new configuration to a file, and use \
                    `ferrokeeper cli reconfig -file FILE`"
            .to_owned());
    }
    Ok(())
}

/// The voters after a change, and how many of them may fail.
pub(super) fn describe_voters(membership: &Membership) -> String {
    let count = membership.voters().count();
    let ids = ServerId::list(membership.voter_ids());
    let spare = count.saturating_sub(1) / 2;
    let advice = if count.is_multiple_of(2) {
        ". An odd number is better"
    } else {
        ""
    };
    format!("The voters are now {ids}, of which {spare} may fail{advice}.")
}

/// The result of `add` and `remove`.
pub(super) fn result_json(id: ServerId, membership: &Membership) -> Value {
    let role = membership
        .servers
        .get(&id)
        .map(|line| line.role.to_string());
    let voters: Vec<_> = membership.voter_ids().collect();
    json!({
        "id": id,
        "role": role,
        "voters": voters,
        "config_version": membership.version.to_string(),
    })
}

pub(super) fn server_id(text: &str) -> Result<ServerId, &'static str> {
    let id = text.parse().ok().filter(|id| *id >= 0).map(ServerId);
    id.ok_or("an id is the number in myid, as `ferrokeeper ensemble` shows it")
}
