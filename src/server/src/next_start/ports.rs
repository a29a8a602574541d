//! Tries whether the next start could open its ports, while this process still holds its own.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use base::ids::ServerId;
use config::{Config, Finding, Impact, ListenAddress, Membership, MetricsProvider, ServerLine};
use net::resolve::resolve;
use socket2::{Domain, Socket, Type};

/// The one port without which a member still starts.
const ADMIN: &str = "admin.serverPort";

/// A setting's key, and the address that it sets.
type Port = (&'static str, ListenAddress);

/// The ports of the running member.
pub(super) struct OwnPorts<'a> {
    running: &'a Config,
    members: &'a Membership,
    line: Option<&'a ServerLine>,
    has_admin: bool,
}

impl<'a> OwnPorts<'a> {
    pub(super) fn new(running: &'a Config, members: &'a Membership, has_admin: bool) -> Self {
        let line = running.server_id.and_then(|id| members.servers.get(&id));
        OwnPorts {
            running,
            members,
            line,
            has_admin,
        }
    }

    /// Fails if `next` needs a port that it could not open. Returns the keys of the ports that stay
    /// in doubt.
    ///
    /// Each service port of `next` is bound briefly. A port that this process holds counts as free,
    /// but is in doubt if the address widens to a wildcard. An AdminServer port that cannot be
    /// bound is only in doubt, because a member starts without that port. Two settings with the
    /// same port always fail.
    pub(super) fn try_next(&self, next: &Config) -> Result<Vec<&'static str>, Finding> {
        let mut held = service_ports(self.running, self.line);
        let mut wanted = service_ports(next, next.own_line());
        if !self.has_admin {
            // An AdminServer that has failed, as where members share a machine, may fail again.
            wanted.retain(|port| port.0 != ADMIN || !held.contains(port));
            held.retain(|port| port.0 != ADMIN);
        }

        let mut claimed = member_ports(next);
        let mut doubtful = Vec::new();
        for (key, address) in wanted {
            let fault = |why: String| {
                Finding::new(
                    Impact::Unavailable,
                    format!("{key}: cannot listen on {address}: {why}"),
                )
            };

            if let Some((other, _)) = claimed.iter().find(|(_, at)| self.overlap(at, &address)) {
                return Err(fault(format!("{other} has that port too")));
            }

            let own = held.iter().find(|(_, at)| self.overlap(at, &address));
            match (self.bind(&address), own) {
                (Ok(()), _) => {}
                (Err(e), Some((_, own))) if e.kind() == ErrorKind::AddrInUse => {
                    // Our socket hides whether another process has this port at another address.
                    let is_wider = address.is_wildcard() && !own.is_wildcard();
                    if is_wider && key != ADMIN {
                        doubtful.push(key);
                    }
                }
                (Err(e), _) if key == ADMIN => doubtful.push(match e.kind() {
                    ErrorKind::AddrInUse | ErrorKind::PermissionDenied => key,
                    _ => "admin.serverAddress",
                }),
                (Err(e), _) => return Err(fault(e.to_string())),
            }

            claimed.push((key, address));
        }

        Ok(doubtful)
    }

    /// Whether this voter could not open its quorum port after `leader` has stopped.
    ///
    /// That is so if the port is in use at all of the voter's addresses. A port that the leader, or
    /// this server's observer master, holds now does not count, because a failover frees that port.
    pub(super) fn is_quorum_port_taken(&self, leader: ServerId) -> bool {
        let own = self
            .line
            .filter(|line| line.id != leader && self.members.is_voter(line.id));
        let Some((own, leader)) = own.zip(self.members.servers.get(&leader)) else {
            return false;
        };

        own.addresses.iter().all(|at| {
            let address = member_address(self.running, &at.host, at.quorum_port);
            let is_released = self.running.ensemble.observer_master_port == Some(at.quorum_port)
                || leader
                    .addresses
                    .iter()
                    .any(|other| other.quorum() == at.quorum());
            !is_released
                && self
                    .bind(&address)
                    .is_err_and(|e| e.kind() == ErrorKind::AddrInUse)
        })
    }

    /// Whether two addresses need the same port, so that only one of them can be bound.
    fn overlap(&self, one: &ListenAddress, other: &ListenAddress) -> bool {
        let resolved = |at| Some(resolve(at, self.running.preferred_family).ok()?.preferred);
        let is_same_port = one.port != 0 && one.port == other.port;
        let has_wildcard = one.is_wildcard() || other.is_wildcard();
        is_same_port && (has_wildcard || resolved(one) == resolved(other))
    }

    /// Tests whether `address` can be bound. As in a start, the other address family is enough if
    /// this machine lacks the preferred address.
    fn bind(&self, address: &ListenAddress) -> io::Result<()> {
        let both = resolve(address, self.running.preferred_family).map_err(io::Error::other)?;
        match (bind_briefly(both.preferred), both.other) {
            (Err(e), Some(other)) if e.kind() != ErrorKind::AddrInUse => bind_briefly(other),
            (bound, _) => bound,
        }
    }
}

/// Binds without listening, so the socket accepts no connection, and keeps no server from opening
/// the port.
fn bind_briefly(address: SocketAddr) -> io::Result<()> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    socket.bind(&address.into())
}

/// The ports for clients and operators. Those in `line` take precedence, because a reconfiguration
/// moves them.
fn service_ports(config: &Config, line: Option<&ServerLine>) -> Vec<Port> {
    let plain = line.and_then(|line| line.client.as_ref());
    let secure = line.and_then(|line| line.secure_client.as_ref());
    let has_metrics = config.metrics.provider == MetricsProvider::Prometheus;
    let metrics_key = match config.metrics.tls {
        Some(_) => "metricsProvider.httpsPort",
        None => "metricsProvider.httpPort",
    };

    let all = [
        ("clientPort", plain.or(config.client_address.as_ref())),
        (
            "secureClientPort",
            secure.or(config.secure_client_address.as_ref()),
        ),
        (metrics_key, has_metrics.then_some(&config.metrics.address)),
        (ADMIN, config.admin.enabled.then_some(&config.admin.address)),
    ];
    all.into_iter()
        .filter_map(|(key, address)| Some((key, address?.clone())))
        .collect()
}

/// The election, quorum and observer master ports of this member, at each of its addresses.
fn member_ports(config: &Config) -> Vec<Port> {
    let mut ports = Vec::new();
    for at in config.own_line().iter().flat_map(|line| &line.addresses) {
        let address = |port| member_address(config, &at.host, port);
        ports.extend(
            [at.election_port, at.quorum_port].map(|port| ("the server.N line", address(port))),
        );
        let for_observers = config.ensemble.observer_master_port;
        ports.extend(for_observers.map(|port| ("observerMasterPort", address(port))));
    }
    ports
}

fn member_address(config: &Config, host: &str, port: u16) -> ListenAddress {
    ListenAddress::new(
        (!config.ensemble.listen_on_all_addresses).then_some(host),
        port,
    )
}
