//! Finds all members from any one, and asks each for its report, in parallel. Needs neither a
//! session nor a quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};

use base::ids::{ServerId, Zxid};
use proto::additions::admin::AdminError;
use proto::additions::identity::EnsembleId;
use proto::membership::Membership;

use super::directory::Directory;
use super::{Address, in_parallel};
use crate::report::{RelayedReport, Report, ReportedRole, ServerState};

/// The least time between two rounds, and so the delay beyond which a member lags.
const INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of waves of parallel queries in one round. The given member names the others,
/// and those may know of addresses or members that the first has missed.
const WAVES_MAX: usize = 4;
/// The maximum number of addresses in one wave. A server must not make the tool start any number of
/// threads.
const ADDRESSES_MAX: usize = 512;

type Responses = BTreeMap<Address, Result<Report, NoReport>>;

/// Why there is no report of a member.
#[derive(Clone, Debug, thiserror::Error)]
pub enum NoReport {
    /// With a diagnosis for the operator.
    #[error("{0}")]
    Unreachable(String),
    #[error("the response is not that of a ZooKeeper server")]
    NotZooKeeper,
    #[error("the report is invalid: {0}")]
    Invalid(Arc<serde_json::Error>),
    #[error(
        "its client address is unknown: the member is down, or is Java. Add the address to --server, or the port to \
         the server.N line"
    )]
    UnknownAddress,
    #[error("The member has only just been added.")]
    NotPolled,
    #[error("a standalone server responds")]
    Standalone,
    #[error("server {0} responds")]
    OtherServer(ServerId),
    #[error("a member of another ensemble responds")]
    OtherEnsemble,
    #[error("server {0} gets no report from it either. From here: {1}")]
    NotRelayed(ServerId, Box<NoReport>),
}

/// Why one member has not executed an administrative request.
#[derive(Debug, thiserror::Error)]
pub enum AskError {
    #[error(transparent)]
    NoReport(#[from] NoReport),
    #[error("does not serve clients ({0})")]
    NotServing(ServerState),
    #[error("a Java server cannot answer this question")]
    Java,
    #[error("no response within {0:?}")]
    Timeout(Duration),
    #[error(transparent)]
    Connection(#[from] io::Error),
    #[error(transparent)]
    Request(#[from] AdminError),
    #[error(transparent)]
    Response(#[from] serde_json::Error),
}

/// Asks single servers, at their client ports.
pub trait Probe: Sync {
    fn given(&self) -> Given;

    fn report(&self, address: &Address) -> Result<Report, NoReport>;

    /// Has a member ask the others. `None` if that member cannot, or if the caller must reach each
    /// member itself.
    fn relayed_reports(&self, address: &Address) -> Option<Vec<RelayedReport>>;

    /// The id and the membership of a serving Java member.
    fn identify_java(&self, address: &Address) -> Option<(ServerId, Membership)>;
}

/// What the operator has said about the ensemble.
pub struct Given {
    pub addresses: Vec<Address>,
    pub uses_tls: bool,
    /// From a member's configuration file.
    pub membership: Option<Membership>,
}

/// One round of reports.
#[derive(Clone, Debug, Default)]
pub struct Survey {
    /// `None` for a standalone server, and if nobody has told.
    pub membership: Option<Membership>,
    /// By id. Without a membership, one for each given address.
    pub members: Vec<Member>,
    /// Given addresses at which no member has responded, and why.
    pub strays: Vec<(Address, String)>,
    directory: Directory,
}

#[derive(Clone, Debug)]
pub struct Member {
    pub id: Option<ServerId>,
    pub address: Option<Address>,
    /// Nobody has told the port, so that of the other members is assumed.
    pub is_guessed: bool,
    pub is_voter: bool,
    pub report: Result<Report, NoReport>,
    /// The member that has passed the report on, because `address` is out of reach from here.
    pub relayed_by: Option<ServerId>,
    /// The member leads or follows in another epoch than the latest leader, and has not noticed
    /// yet.
    pub is_stale: bool,
    /// How many transactions the member is behind the leader.
    pub lag: Option<u64>,
    /// The member still lacks what the leader had in the previous round, or its disk is stalled.
    pub is_lagging: bool,
    pub requests_per_s: Option<f64>,
}

impl Member {
    pub fn new(id: Option<ServerId>, report: Result<Report, NoReport>) -> Member {
        Member {
            id,
            address: None,
            is_guessed: false,
            is_voter: true,
            report,
            relayed_by: None,
            is_stale: false,
            lag: None,
            is_lagging: false,
            requests_per_s: None,
        }
    }

    pub fn reported(&self) -> Option<&Report> {
        self.report.as_ref().ok()
    }

    pub fn role(&self) -> Option<ReportedRole> {
        self.reported()?.role
    }

    pub fn state(&self) -> Option<ServerState> {
        self.reported().map(|report| report.state)
    }

    /// Whether the member is in step with the leader. Also true of observers.
    pub fn is_in_quorum(&self) -> bool {
        !self.is_stale && self.reported().is_some_and(Report::is_in_quorum)
    }

    /// For how long the member has been waiting for its disk, if that counts as lag. The tree keeps
    /// up without the disk, but the acknowledgements do not.
    pub(crate) fn disk_lag(&self) -> Option<Duration> {
        let wait = self.reported()?.process.log_wait.0;
        (wait > INTERVAL).then_some(wait)
    }

    /// For messages: `server 2`, or the address of a server without an id.
    pub fn name(&self) -> String {
        match (self.id, &self.address) {
            (None, Some(address)) => address.to_string(),
            (id, _) => server_name(id),
        }
    }

    /// Where the member grants a session, or why the member does not.
    pub fn serving_address(&self) -> Result<&Address, AskError> {
        let report = self.report.as_ref().map_err(NoReport::clone)?;
        let address = self.address.as_ref().filter(|_| report.is_in_quorum());
        address.ok_or(AskError::NotServing(report.state))
    }

    /// Fails for a Java member, because Java knows no administrative request.
    pub fn check_not_java(&self) -> Result<(), AskError> {
        if self.is_java() {
            return Err(AskError::Java);
        }
        Ok(())
    }

    pub fn is_java(&self) -> bool {
        self.reported().is_some_and(|report| report.is_java)
    }
}

pub(crate) fn server_name(server: Option<ServerId>) -> String {
    server.map_or_else(|| "the server".to_owned(), |id| format!("server {id}"))
}

impl Survey {
    /// Takes a first survey, starting from the addresses and the membership that the operator gave.
    pub fn take(probe: &impl Probe) -> Survey {
        let given = probe.given();
        let mut directory = Directory::new(given.uses_tls, &given.addresses);
        if let Some(membership) = &given.membership {
            directory.set_membership(membership);
        }
        Survey::round(probe, directory)
    }

    /// Waits until a second has passed, and takes the next round, which has rates. The given member
    /// may be gone by then.
    pub fn again(&self, probe: &impl Probe) -> Survey {
        let latest = self.reports().filter_map(|report| report.received_at).max();
        thread::sleep(latest.map_or(INTERVAL, |at| INTERVAL.saturating_sub(at.elapsed())));
        let mut next = Survey::round(probe, self.directory.clone());
        next.compare_with(self);
        next
    }

    pub fn member(&self, id: ServerId) -> Option<&Member> {
        self.members.iter().find(|member| member.id == Some(id))
    }

    /// Lists the members that are in step with the leader.
    pub fn serving(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.is_in_quorum())
    }

    pub fn serves(&self, id: ServerId) -> bool {
        self.member(id).is_some_and(Member::is_in_quorum)
    }

    pub fn reports(&self) -> impl Iterator<Item = &Report> {
        self.members.iter().filter_map(Member::reported)
    }

    pub fn leader(&self) -> Option<&Member> {
        self.serving()
            .filter(|member| member.role() == Some(ReportedRole::Leader))
            .max_by_key(|member| member.reported().map(|report| report.epoch))
    }

    /// Takes one survey in waves. Each wave asks all known addresses that have not been asked yet,
    /// and adds what the responses tell to `directory`. For example, the first wave asks the given
    /// server 1, whose membership leads the second wave to servers 2 and 3.
    fn round(probe: &impl Probe, mut directory: Directory) -> Survey {
        let given = probe.given().addresses;
        let mut responses = Responses::new();

        for _ in 0..WAVES_MAX {
            let located = directory.ids().filter_map(|id| directory.locate(id));
            let known = given
                .iter()
                .cloned()
                .chain(located.map(|location| location.address));
            let new = known
                .take(ADDRESSES_MAX)
                .filter(|address| !responses.contains_key(address));
            let new: BTreeSet<Address> = new.collect();
            if new.is_empty() {
                break;
            }

            let wave = in_parallel(new, |address| {
                let report = probe.report(&address);
                let is_java_member = report.as_ref().is_ok_and(|report| {
                    report.member.id.is_none()
                        && report
                            .role
                            .is_some_and(|role| role != ReportedRole::Standalone)
                });
                let is_unknown = is_java_member
                    && given.contains(&address)
                    && !directory.identified_java.contains(&address);
                let identity = is_unknown.then(|| probe.identify_java(&address));
                (address, report, identity.flatten())
            });

            for (address, report, identity) in wave {
                if let Some((id, membership)) = identity {
                    directory.set_membership(&membership);
                    directory.learn_java(id, &address);
                }
                responses.insert(address, report);
            }

            reject_other_ensembles(&mut responses, &given);
            let others = responses.keys().filter(|address| !given.contains(address));
            let report = |address| responses.get(address)?.as_ref().ok();
            directory.learn(&Vec::from_iter(others.chain(&given).filter_map(report)));
        }

        Survey::assemble(directory, &responses, &given, |at| {
            probe.relayed_reports(at)
        })
    }

    /// Builds the survey from the responses of one round: a row for each member, or without a
    /// membership for each given address. `relay` asks one member for the reports of the others.
    fn assemble(
        directory: Directory,
        responses: &Responses,
        given_addresses: &[Address],
        relay: impl Fn(&Address) -> Option<Vec<RelayedReport>>,
    ) -> Survey {
        let given = responses
            .iter()
            .filter(|(address, _)| given_addresses.contains(address));
        let Some(membership) = directory.membership.clone() else {
            let row = |(address, report): (&Address, &Result<Report, NoReport>)| Member {
                address: Some(address.clone()),
                ..Member::new(None, report.clone())
            };
            return Survey {
                members: given.map(row).collect(),
                directory,
                ..Survey::default()
            };
        };

        let member = |id| Member {
            is_voter: membership.is_voter(id),
            ..find_member(id, &directory, responses)
        };
        let mut members: Vec<Member> = directory.ids().map(member).collect();
        add_relayed_reports(&mut members, responses, given_addresses, relay);

        let strays = given.filter_map(|(address, report)| {
            let mut addresses = members.iter().flat_map(|member| &member.address);
            let why = match report {
                _ if addresses.any(|known| known == address) => return None,
                Err(why) => why.to_string(),
                Ok(report) if report.role == Some(ReportedRole::Standalone) => {
                    "the server is standalone".to_owned()
                }
                Ok(report) => {
                    let id = report
                        .member
                        .id
                        .filter(|id| !membership.servers.contains_key(id))?;
                    format!("server {id} is not a member")
                }
            };
            Some((address.clone(), why))
        });

        let survey = Survey {
            strays: strays.collect(),
            directory,
            ..Survey::default()
        };
        survey.with_members(membership, members)
    }

    /// Sets the membership and the members, and compares each serving member with the leader: how
    /// many transactions the member lags, and whether the member is stale.
    pub fn with_members(mut self, membership: Membership, members: Vec<Member>) -> Survey {
        self.membership = Some(membership);
        self.members = members;

        let Some(leader) = self.leader() else {
            return self;
        };
        let id = leader.id;
        let epoch = leader.reported().and_then(|report| report.epoch);
        let zxid = leader.reported().and_then(|report| report.zxid);

        for member in self.members.iter_mut().filter(|member| member.id != id) {
            if let Ok(report) = &member.report
                && report.is_in_quorum()
            {
                member.is_stale = report.role == Some(ReportedRole::Leader)
                    || report.epoch.is_some_and(|own| Some(own) != epoch);
                member.lag = zxid.zip(report.zxid).map(|(leader, own)| lag(leader, own));
            }
        }
        self
    }

    /// Derives what takes two surveys: each member's request rate, and whether the member is
    /// lagging. A member is lagging if it still lacks a transaction that the leader had in
    /// `earlier`, or if its disk is stalled.
    pub fn compare_with(&mut self, earlier: &Survey) {
        let earlier_zxid = earlier.leader().and_then(|leader| leader.reported()?.zxid);
        let relay = self.members.iter().find_map(|member| member.relayed_by);

        for member in &mut self.members {
            let Ok(now) = &member.report else { continue };
            let behind = earlier_zxid
                .zip(now.zxid)
                .map(|(leader, own)| lag(leader, own));
            let is_disk_behind = member.disk_lag().is_some();
            member.is_lagging = member.lag.is_some() && (behind > Some(0) || is_disk_behind);

            let is_same =
                |other: &&Member| other.id == member.id && other.address == member.address;
            let before = earlier.members.iter().find(is_same);
            // Servers count the probe's own commands too. Java gets `srvr`, Ferrokeeper also
            // `rprt`, and the member that relays also `mbrs`. A member whose report was relayed
            // gets none.
            let own_requests = match relay {
                _ if now.is_java => 1,
                Some(_) if member.relayed_by.is_some() => 0,
                Some(id) if member.id == Some(id) => 3,
                _ => 2,
            };
            member.requests_per_s =
                before.and_then(|before| rate(before.reported()?, now, own_requests));
        }
    }
}

/// Replaces the reports of another ensemble's serving members by errors. An address may have been
/// reused, or guessed wrongly. The given member defines which ensemble is meant, unless that member
/// does not serve: then the given member may be the one with foreign data.
fn reject_other_ensembles(responses: &mut Responses, given: &[Address]) {
    let identity = |report: &Result<Report, NoReport>| match report {
        Ok(report) if report.is_in_quorum() => report.member.ensemble,
        _ => None,
    };
    let Some(own) = given.iter().find_map(|at| identity(responses.get(at)?)) else {
        return;
    };

    for report in responses.values_mut() {
        if identity(report).is_some_and(|other| other != own) {
            *report = Err(NoReport::OtherEnsemble);
        }
    }
}

/// Builds the row of member `id` from the response at the member's address. If that address gave no
/// fitting report, a report with this id from any other address is used.
fn find_member(id: ServerId, directory: &Directory, responses: &Responses) -> Member {
    let location = directory.locate(id);
    let may_be_elsewhere = location.as_ref().is_some_and(|at| at.may_be_elsewhere);
    let report = match location
        .as_ref()
        .and_then(|location| responses.get(&location.address))
    {
        None => Err(NoReport::UnknownAddress),
        Some(Ok(report)) if report.role == Some(ReportedRole::Standalone) => {
            Err(NoReport::Standalone)
        }
        Some(Ok(report)) => match report.member.id {
            Some(other) if other != id => Err(NoReport::OtherServer(other)),
            _ => Ok(report.clone()),
        },
        Some(Err(NoReport::Unreachable(why))) if may_be_elsewhere => {
            Err(NoReport::Unreachable(format!(
                "{why}. If its clientPortAddress is on another network than its server.N line, add that address to --server"
            )))
        }
        Some(error) => error.clone(),
    };

    // The given address may be the only one that works from here, as with a forwarded port.
    let is_this = |report: &Report| report.member.id == Some(id);
    let elsewhere = responses
        .iter()
        .find(|(_, report)| report.as_ref().is_ok_and(is_this));
    match elsewhere.filter(|_| report.is_err()) {
        Some((address, report)) => Member {
            address: Some(address.clone()),
            ..Member::new(Some(id), report.clone())
        },
        None => Member {
            is_guessed: location
                .as_ref()
                .is_some_and(|location| location.is_guessed),
            address: location.map(|location| location.address),
            ..Member::new(Some(id), report)
        },
    }
}

/// Asks a given member for the reports of the others, if none of those is in reach, as through a
/// forwarded port.
///
/// If another member responds, the members' addresses work from here, and so a silent client port
/// is a fault. The same holds for an address that the operator gave.
fn add_relayed_reports(
    members: &mut [Member],
    responses: &Responses,
    given: &[Address],
    relay: impl Fn(&Address) -> Option<Vec<RelayedReport>>,
) {
    let reached = Vec::from_iter(given.iter().filter_map(|address| {
        let own = &responses.get(address)?.as_ref().ok()?.member;
        let id = own.id?;
        let is_member = members.iter().any(|member| member.id == Some(id));
        is_member.then_some((id, own.ensemble, address))
    }));

    let is_given = |member: &Member| {
        reached.iter().any(|(id, ..)| member.id == Some(*id))
            || member.address.as_ref().is_some_and(|at| given.contains(at))
    };
    let others = Vec::from_iter(members.iter_mut().filter(|member| !is_given(member)));
    if others.is_empty() || others.iter().any(|member| member.report.is_ok()) {
        return;
    }

    let asked_at = Instant::now();
    let response = reached
        .iter()
        .find_map(|(id, ensemble, address)| Some((*id, *ensemble, relay(address)?)));
    let Some((via, ensemble, reports)) = response else {
        return;
    };

    for member in others {
        let Err(why @ (NoReport::Unreachable(_) | NoReport::UnknownAddress)) = &member.report
        else {
            continue;
        };
        member.report = match reports.iter().find(|it| member.id == Some(it.id)) {
            Some(relayed) => check_sender(relayed.to_report(asked_at), relayed.id, ensemble),
            None => Err(NoReport::NotRelayed(via, why.clone().into())),
        };
        member.relayed_by = member.report.is_ok().then_some(via);
    }
}

/// Rejects a relayed report that has come from another server, as at a reused address.
fn check_sender(
    report: Report,
    id: ServerId,
    ensemble: Option<EnsembleId>,
) -> Result<Report, NoReport> {
    match (report.member.id, report.member.ensemble.zip(ensemble)) {
        (Some(other), _) if other != id => Err(NoReport::OtherServer(other)),
        (_, Some((theirs, ours))) if theirs != ours && report.is_in_quorum() => {
            Err(NoReport::OtherEnsemble)
        }
        _ => Ok(report),
    }
}

/// Returns how many transactions a member at `own` is behind the leader. A member that serves has
/// all transactions of earlier epochs, whatever zxid it shows.
fn lag(leader: Zxid, own: Zxid) -> u64 {
    if own >= leader {
        0
    } else if own.epoch() == leader.epoch() {
        (leader.counter() - own.counter()).into()
    } else {
        leader.counter().into()
    }
}

/// Returns the requests per second between two reports, without the survey's `own_requests`. `None`
/// if the process has restarted, or the counter has gone back.
fn rate(before: &Report, now: &Report, own_requests: u64) -> Option<f64> {
    let requests = now.requests?.checked_sub(before.requests?)?;
    let requests = requests.saturating_sub(own_requests);

    let seconds = now
        .received_at?
        .duration_since(before.received_at?)
        .as_secs_f64();
    let is_same_process = now.process.instance == before.process.instance;
    (is_same_process && seconds > 0.0).then_some(requests as f64 / seconds)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::report::MemberReport;

    const OURS: EnsembleId = EnsembleId(1);
    const THEIRS: EnsembleId = EnsembleId(2);

    fn at(host: &str) -> Address {
        Address {
            host: host.to_owned(),
            port: 5,
        }
    }

    fn serving(id: i64, ensemble: EnsembleId) -> Result<Report, NoReport> {
        Ok(Report {
            state: ServerState::Serving,
            member: MemberReport {
                id: Some(ServerId(id)),
                ensemble: Some(ensemble),
                ..MemberReport::default()
            },
            ..Report::default()
        })
    }

    #[test]
    fn only_the_member_itself_counts_for_its_row() {
        let mut directory = Directory::default();
        directory.set_membership(
            &"server.1=a:1:2;5\nserver.2=b:1:2;5\nserver.3=c:1:2;5"
                .parse()
                .unwrap(),
        );
        let given = [at("forwarded"), at("joining")];
        let mut responses = Responses::from([
            (at("forwarded"), serving(1, OURS)),
            (at("joining"), serving(4, OURS)),
            (
                at("a"),
                Err(NoReport::Unreachable("unknown host".to_owned())),
            ),
            (at("b"), serving(1, OURS)),
            (at("c"), serving(3, THEIRS)),
        ]);
        reject_other_ensembles(&mut responses, &given);
        let survey = Survey::assemble(directory, &responses, &given, |_| None);
        let errors = survey
            .members
            .iter()
            .map(|member| member.report.as_ref().err().map(NoReport::to_string));
        let expected = [
            None,
            Some("server 1 responds"),
            Some("a member of another ensemble responds"),
        ];
        let expected = expected.map(|text| text.map(str::to_owned));
        assert_eq!(Vec::from_iter(errors), expected);
        assert_eq!(
            survey.strays,
            [(at("joining"), "server 4 is not a member".to_owned())]
        );
    }

    #[test]
    fn relayed_reports_count_only_if_no_other_member_is_in_reach() {
        let down = || Err(NoReport::Unreachable("down".to_owned()));
        // Server 1 is behind a forwarded port, and server 3 is out of reach.
        let third = |given: &[Address], second, relayed: Result<Report, NoReport>| {
            let mut directory = Directory::default();
            let lines = "server.1=a:1:2;5\nserver.2=b:1:2;5\nserver.3=c:1:2;5";
            directory.set_membership(&lines.parse().unwrap());
            let responses = Responses::from([
                (at("forwarded"), serving(1, OURS)),
                (at("a"), down()),
                (at("b"), second),
                (at("c"), down()),
            ]);
            let reports = Vec::from_iter(relayed.map(|it| RelayedReport::new(ServerId(3), it)));
            let relay = |address: &Address| (*address == at("forwarded")).then(|| reports.clone());
            let survey = Survey::assemble(directory, &responses, given, relay);
            let member = &survey.members[2];
            match &member.report {
                Ok(_) => format!("relayed by {}", member.relayed_by.unwrap()),
                Err(why) => why.to_string(),
            }
        };
        let one = &[at("forwarded")][..];
        let with_third = &[at("forwarded"), at("c")][..];
        for (given, second, relayed, expected) in [
            (one, down(), serving(3, OURS), "relayed by 1"),
            (one, serving(2, OURS), serving(3, OURS), "down"),
            (with_third, down(), serving(3, OURS), "down"),
            (one, down(), serving(2, OURS), "server 2 responds"),
            (
                one,
                down(),
                serving(3, THEIRS),
                "a member of another ensemble responds",
            ),
            (
                one,
                down(),
                down(),
                "server 1 gets no report from it either. From here: down",
            ),
        ] {
            assert_eq!(third(given, second, relayed), expected);
        }
    }

    #[test]
    fn lag_counts_only_the_epoch_of_the_leader() {
        let of = |leader, own| lag(Zxid(leader), Zxid(own));
        assert_eq!(of(0x2_0000_0009, 0x2_0000_0002), 7);
        assert_eq!(of(0x2_0000_0009, 0x2_0000_000a), 0);
        assert_eq!(of(0x2_0000_0000, 0x1_0000_0005), 0);
        assert_eq!(of(0x2_0000_0003, 0x1_0000_0005), 3);
    }
}
