//! `ferrokeeper ensemble add`: a new member joins as an observer, and gets a vote once it has
//! caught up. So a member that never starts costs the quorum nothing, and new members without data
//! cannot elect a leader among themselves.

use std::net::ToSocketAddrs;
use std::time::{Duration, Instant};

use base::ids::ServerId;
use clap::Args;
use proto::membership::{HostText, ListenAddress, Membership, Role, ServerLine, server_line};
use serde_json::json;

use super::change::{Ensemble, Step};
use super::new_settings::{Template, corresponding_host};
use super::survey::Member;
use super::{change, report};
use crate::common::arguments::Environment;
use crate::common::error::{Error, Failure, Result, bail};
use crate::common::progress::{Progress, note};
use crate::common::remote::RemoteArgs;
use crate::common::text::escaped;
use crate::common::time;

#[derive(Debug, PartialEq, Args)]
#[command(after_help = "Examples:\n  \
    ferrokeeper ensemble add 4 zk4 --server zk1:2181 --auth digest:super:PASSWORD\n  \
    ferrokeeper ensemble add 4 127.0.0.1:2884:3884 --client-port 2184 --wait 0 > zoo4.cfg\n\n\
    Start the new member with the printed zoo.cfg. It is an observer until it has caught up. After an interruption or \
    --wait 0, run the command again.\nExit codes: 0 done, 1 refused or not caught up in time, 2 wrong arguments.")]
pub(crate) struct AddArgs {
    /// The new member's id, for its file myid
    #[arg(value_parser = change::server_id)]
    id: ServerId,
    /// HOST, or HOST:QUORUM_PORT:ELECTION_PORT. By default the ports are those of the other members
    address: String,
    /// The new member's plaintext port for clients. By default that of the other members
    #[arg(long, value_name = "PORT")]
    client_port: Option<u16>,
    /// The new member's TLS port for clients. By default that of the other members
    #[arg(long, value_name = "PORT")]
    secure_client_port: Option<u16>,
    /// Give the member no vote
    #[arg(long)]
    observer: bool,
    /// How long to wait for the member to start and catch up. 0 only adds the observer and prints
    /// its settings
    #[arg(long, value_name = "DURATION", value_parser = time::duration, default_value = "10m")]
    wait: Duration,
    #[command(flatten)]
    remote: RemoteArgs,
}

pub(super) fn run(arguments: &AddArgs, environment: &Environment) -> Result<()> {
    let remote = &arguments.remote.open(environment)?;
    let id = arguments.id;
    let ports = [arguments.client_port, arguments.secure_client_port];
    let mut wanted = Wanted::parse(id, &arguments.address, ports).map_err(Error::wrong)?;

    let progress = Progress::new(format!("adding server {id} as an observer"), 0);
    let mut ensemble = Ensemble::find(remote)?;
    let mut template = ensemble.retry(|ensemble| Template::fetch(ensemble, id))?;
    template.take_ports_of_zoo_cfg(&mut wanted.line);
    let mut membership = ensemble.retry(|ensemble| add_observer(ensemble, &wanted, &template))?;
    drop(progress);

    if wanted.line.client.is_some() && template.model.client.is_none() {
        note(format!(
            "warning: server {id} has a plaintext port, and the member that it copies may have none, or only on \
             one address. To keep such a limit, remove server {id}, and add it without --client-port"
        ));
    }

    if membership.is_voter(id) && arguments.observer {
        bail!("server {id} is a voter already: remove it first");
    }

    if !membership.is_voter(id) {
        // A member that serves has its settings.
        if !ensemble.survey.serves(id) {
            let settings = template.zoo_cfg(id, &membership, remote.digest_credentials());
            let json = json!({ "id": id, "settings": settings });
            remote.output.print(&settings, &json)?;
        }
        if !arguments.wait.is_zero() {
            await_catch_up(&mut ensemble, id, arguments.wait)?;
            if !arguments.observer {
                membership = promote(&mut ensemble, id)?;
            }
        }
    }

    // Comments, so that the whole output is a zoo.cfg.
    let text = if membership.is_voter(id) {
        let voters = change::describe_voters(&membership);
        format!("# server {id} is a voter. {voters}")
    } else if arguments.observer {
        format!("# server {id} is an observer.")
    } else {
        format!(
            "# server {id} is an observer. Start it, and run this command without --wait 0 to give it a vote."
        )
    };
    remote
        .output
        .print(text, change::result_json(id, &membership))
}

/// What the operator has said about the new member.
struct Wanted {
    /// An observer. Without `has_ports`, the quorum and election ports are placeholders.
    line: ServerLine,
    has_ports: bool,
}

impl Wanted {
    /// Parses `HOST` or `HOST:QUORUM_PORT:ELECTION_PORT`. `ports` are the client ports, without and
    /// with TLS.
    fn parse(id: ServerId, address: &str, ports: [Option<u16>; 2]) -> Result<Wanted, String> {
        let host = address.trim_start_matches('[').trim_end_matches(']');
        let has_ports = address.contains(':') && proto::membership::with_zone(host).is_none();
        let text = if has_ports {
            address.to_owned()
        } else {
            format!("{}:1:2", HostText(host))
        };

        let line = server_line::parse(id, &text, server_line::MultiAddress::Enabled).ok();
        // A request separates its lines by commas, and a line's key by an equals sign.
        let fits_request = !address.is_empty() && !address.contains([',', '=']);
        let mut line = match line {
            Some(line) if fits_request => line,
            _ => bail!(
                "{}: expected HOST or HOST:QUORUM_PORT:ELECTION_PORT, as in zk4:2888:3888. The port for clients is \
                 --client-port",
                escaped(address)
            ),
        };

        line.role = Role::Observer;
        let [plain, secure] = ports.map(|port| Some(ListenAddress::new(None, port?)));
        line.client = plain.or(line.client);
        line.secure_client = secure.or(line.secure_client);
        Ok(Wanted { line, has_ports })
    }

    /// The whole line, with the ports of `model` where the operator gave none.
    fn complete(&self, model: &ServerLine) -> ServerLine {
        let mut line = self.line.clone();
        if !self.has_ports {
            for (address, of_model) in line.addresses.iter_mut().zip(&model.addresses) {
                address.quorum_port = of_model.quorum_port;
                address.election_port = of_model.election_port;
            }
        }

        // A member that listens on one address only is a model for that too.
        let host = line.addresses.first().map(|address| address.host.clone());
        let plain = model.client.as_ref();
        let secure = model.secure_client.as_ref();
        for (own, of_model) in [(&mut line.client, plain), (&mut line.secure_client, secure)] {
            if let Some(port) = own.as_ref().or(of_model).map(|at| at.port)
                && own.as_ref().is_none_or(ListenAddress::is_wildcard)
                && let Some(like) = of_model.or(plain).or(secure)
            {
                let hosts = like.host.as_deref().zip(host.as_deref());
                let host = hosts.map(|(like, new)| corresponding_host(like, model, new));
                *own = Some(ListenAddress::new(host, port));
            }
        }
        line
    }

    /// Whether this is the member that an earlier run has added.
    fn matches(&self, listed: &ServerLine) -> bool {
        let line = self.complete(listed);
        let port = |at: &Option<ListenAddress>| at.as_ref().map(|at| at.port);
        let ports = |line: &ServerLine| [&line.client, &line.secure_client].map(port);
        line.addresses == listed.addresses && ports(&line) == ports(listed)
    }
}

/// Adds the new member as an observer, and returns the resulting membership. Changes nothing if an
/// earlier run has added the same member.
fn add_observer(
    ensemble: &Ensemble<'_>,
    wanted: &Wanted,
    template: &Template,
) -> Result<Membership, Failure> {
    let (client, current) = ensemble.configuration()?;
    change::check_no_groups(&current).map_err(Failure::refused)?;

    let id = wanted.line.id;
    if let Some(listed) = current.servers.get(&id) {
        if !wanted.matches(listed) {
            return Err(Failure::refused(format!(
                "the id {id} is taken by {listed}: choose another id, or remove that member first"
            )));
        }
        return Ok(current);
    }

    let line = wanted.complete(&template.model);
    check_addresses_free(&current, &line).map_err(Failure::refused)?;
    for address in &line.addresses {
        if let Err(error) = (address.host.as_str(), address.quorum_port).to_socket_addrs() {
            return Err(Failure::refused(format!(
                "cannot resolve {} ({error}): check the spelling, or create the DNS record first",
                address.host
            )));
        }
    }

    ensemble.check_reconfig_enabled(None)?;
    let next = ensemble.reconfigure(&client, &current, Step::Join(&line))?;
    next.ok_or_else(|| Failure::transient(change::NO_NEW_QUORUM))
}

/// Fails if another member uses one of the new member's ports on the same host. The leader's own
/// check leaves out loopback and wildcard addresses, as Java's does.
fn check_addresses_free(current: &Membership, line: &ServerLine) -> Result<(), String> {
    fn endpoints(line: &ServerLine) -> Vec<(&str, u16)> {
        let mut endpoints = Vec::new();
        for address in &line.addresses {
            let of_clients = line.client.iter().chain(&line.secure_client);
            let of_clients = of_clients.map(|client| client.port);
            let ports = of_clients.chain([address.quorum_port, address.election_port]);
            endpoints.extend(ports.map(|port| (address.host.as_str(), port)));
        }
        endpoints
    }

    let wanted = endpoints(line);
    for other in current.servers.values() {
        if let Some((host, port)) = endpoints(other).iter().find(|taken| wanted.contains(taken)) {
            bail!(
                "server {} uses {}:{port}: name other ports, as in HOST:QUORUM_PORT:ELECTION_PORT with --client-port or \
                 --secure-client-port",
                other.id,
                HostText(host)
            );
        }
    }
    Ok(())
}

/// Waits until the new member has served in two surveys in a row, and does not lag. Fails after
/// `limit`.
fn await_catch_up(ensemble: &mut Ensemble<'_>, id: ServerId, limit: Duration) -> Result<()> {
    let progress = Progress::new(format!("waiting for server {id} to start"), 0);
    let began = Instant::now();
    let mut was_serving = false;
    loop {
        ensemble.refresh();
        let member = ensemble.survey.member(id);

        // Two surveys in a row, so that a member that keeps losing its leader gets no vote.
        if was_serving && member.is_some_and(has_caught_up) {
            return Ok(());
        }

        was_serving = ensemble.survey.serves(id);
        let state = match member.map(|member| &member.report) {
            Some(Ok(_)) if was_serving => "is catching up".to_owned(),
            Some(Ok(report)) if report.state == report::ServerState::Syncing => {
                "is synchronising".to_owned()
            }
            Some(Ok(_)) => "runs, but has not joined the leader: see its log".to_owned(),
            Some(Err(why)) => format!("does not respond: {}", escaped(&why.to_string())),
            None => "is not a member".to_owned(),
        };

        if began.elapsed() > limit {
            bail!(
                "server {id} {state}\nIt has no vote. Run this command again to go on waiting, or undo it with \
                 `ferrokeeper ensemble remove {id}`"
            );
        }
        progress.set_label(format!("waiting: server {id} {state}"));
    }
}

fn has_caught_up(member: &Member) -> bool {
    member.is_in_quorum() && member.lag.is_some() && !member.is_lagging
}

/// Makes the observer a voter, and waits until the member follows in that role. The leader counts
/// no observer towards the new quorum. Where the quorum needs the new voter, as the second one or
/// beside a dead one, the observer is removed first. It then follows without a vote, and counts.
fn promote(ensemble: &mut Ensemble<'_>, id: ServerId) -> Result<Membership> {
    let _progress = Progress::new(format!("giving server {id} a vote"), 0);

    let report = ensemble.report(id);
    if report.is_some_and(|report| report.is_java && is_unsafe_to_promote(&report.version)) {
        bail!(
            "server {id} stays an observer, because ZooKeeper before 3.9.4 can lose data when an observer becomes a \
             voter: see `ferrokeeper help known-issues`"
        );
    }

    let mut removed: Option<ServerLine> = None;
    let membership = ensemble.retry(|ensemble| {
        let (client, current) = ensemble.configuration()?;
        if current.is_voter(id) {
            return Ok(current);
        }

        ensemble.check_reconfig_enabled(None)?;
        let listed = current.servers.get(&id);
        let line = listed.or(removed.as_ref()).cloned();
        let mut line = line.ok_or_else(|| {
            Failure::refused(format!("somebody has removed server {id} meanwhile"))
        })?;
        line.role = Role::Participant;

        if let Some(next) = ensemble.reconfigure(&client, &current, Step::Join(&line))? {
            return Ok(next);
        }

        if listed.is_some() {
            removed = Some(line);
            ensemble.reconfigure(&client, &current, Step::Leave(id))?;
        }
        Err(Failure::transient(change::NO_NEW_QUORUM))
    })?;

    // The member reconnects to the leader in its new role. The next change may need its vote.
    ensemble.refresh();
    ensemble.retry(|ensemble| {
        let report = ensemble.report(id);
        let follows_as_voter = ensemble.survey.serves(id)
            && report.is_some_and(|report| report.role != Some(report::ReportedRole::Observer));
        if follows_as_voter {
            Ok(())
        } else {
            Err(Failure::Transient(format!(
                "server {id} has a vote, but does not follow the leader"
            )))
        }
    })?;

    Ok(membership)
}

/// Whether a Java server of this version has the defects that the handbook's page of known issues
/// describes.
fn is_unsafe_to_promote(version: &str) -> bool {
    super::java_members::numbers(version)[..] < [3, 9, 4][..]
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::testing::voters;

    fn line(text: &str) -> ServerLine {
        server_line::parse(ServerId(4), text, server_line::MultiAddress::Enabled).unwrap()
    }

    fn wanted(address: &str, client_port: Option<u16>) -> Wanted {
        Wanted::parse(ServerId(4), address, [client_port, None]).unwrap()
    }

    #[test]
    fn ports_default_to_those_of_another_member() {
        for (address, client_port, model, expected) in [
            ("zk4", None, "zk1:10:11;12", "zk4:10:11:observer;12"),
            (
                "zk4:20:21",
                Some(22),
                "zk1:10:11;12",
                "zk4:20:21:observer;22",
            ),
            (
                "zk4:20:21:participant;22",
                None,
                "zk1:10:11;12",
                "zk4:20:21:observer;22",
            ),
            (
                "zk4",
                Some(22),
                "zk1:10:11;zk1:12",
                "zk4:10:11:observer;zk4:22",
            ),
            ("zk4", None, "zk1:10:11;;13", "zk4:10:11:observer;;13"),
            (
                "zk4",
                Some(22),
                "zk1:10:11;127.0.0.1:12;localhost:13",
                "zk4:10:11:observer;127.0.0.1:22;localhost:13",
            ),
            (
                "127.0.0.4",
                None,
                "127.0.0.2:10:11;127.0.0.1:12;127.0.0.2:13",
                "127.0.0.4:10:11:observer;127.0.0.1:12;127.0.0.4:13",
            ),
            ("::1", None, "zk1:10:11;12", "[::1]:10:11:observer;12"),
            ("[::1]", None, "zk1:10:11;12", "[::1]:10:11:observer;12"),
        ] {
            assert_eq!(
                wanted(address, client_port).complete(&line(model)),
                line(expected)
            );
        }
        for address in ["zk4:2181", "", "a,b", "server.4=zk4:1:2", "zk4:1:1"] {
            assert!(
                Wanted::parse(ServerId(4), address, [None; 2]).is_err(),
                "{address}"
            );
        }
    }

    #[test]
    fn only_the_same_addresses_continue_an_earlier_run() {
        let listed = line("zk4:10:11:observer;12");
        assert!(wanted("zk4", None).matches(&listed));
        assert!(wanted("zk4:10:11", Some(12)).matches(&listed));
        assert!(!wanted("zk5", None).matches(&listed));
        assert!(!wanted("zk4:10:13", None).matches(&listed));
        assert!(!wanted("zk4", Some(13)).matches(&listed));
    }

    #[test]
    fn ports_of_another_member_are_refused() {
        let check = |text| check_addresses_free(&voters(3), &line(text));
        assert_eq!(check("zk4:2888:3888;2181"), Ok(()));
        assert_eq!(check("zk2:2889:3889;2182"), Ok(()));
        assert!(
            check("zk2:2889:3889;3888")
                .unwrap_err()
                .starts_with("server 2 uses zk2:3888")
        );
    }

    #[test]
    fn old_java_observers_are_not_promoted() {
        assert!(
            ["3.8.5", "3.9.3-c26634f, built on 2024", ""]
                .into_iter()
                .all(is_unsafe_to_promote)
        );
        assert!(
            !["3.9.4", "Java 3.10.0"]
                .into_iter()
                .any(is_unsafe_to_promote)
        );
    }
}
