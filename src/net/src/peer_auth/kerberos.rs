//! Kerberos between members: both sides of the GSSAPI exchange, and which principals count as
//! members.
//!
//! The GSSAPI library reads files and waits for the KDC, so each call runs on a blocking thread.
//! Each direction has its own limit on those threads: a KDC that hangs does not stop this member
//! from accepting, and a flood of tokens does not stop this member from dialling. Corresponds to
//! Java's `SaslQuorumServerCallbackHandler`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};

use base::locks::Mutex;
use bytes::BytesMut;
use proto::membership::Membership;
use proto::quorum::QuorumAuthPacket;
use security::dns::canonical_host;
use security::kerberos::principal::Principal;
use security::kerberos::{Acceptor, Initiator};
use security::sasl::gssapi::{Client, ClientStep, Refusal, Server, Step};
use security::sasl::service_name::ServiceName;

use super::{AuthError, Stream, receive, round_trip, send};
use crate::fair_semaphore::FairSemaphore;

/// Blocking threads of one direction that all peers share. When those are busy, this many peers get
/// one more each.
const THREADS_MAX: usize = 4;

/// Process-wide, because each self-check makes a new learner, whose threads outlive it while the
/// KDC hangs.
static DIALLING: LazyLock<FairSemaphore> =
    LazyLock::new(|| FairSemaphore::new(THREADS_MAX, THREADS_MAX));

/// The dialling side.
#[derive(Debug)]
pub struct KerberosLearner {
    initiator: Initiator,
    /// `quorum.auth.kerberos.servicePrincipal`
    server: ServiceName,
}

impl KerberosLearner {
    pub fn new(initiator: Initiator, server: ServiceName) -> KerberosLearner {
        KerberosLearner { initiator, server }
    }

    /// Authenticates this member to the host `dialled`, by exchanging GSSAPI tokens until the peer
    /// reports success. If the peer rejects a token before the last one, discards the cached
    /// ticket, so that the next attempt gets a new one.
    pub(super) async fn initiate(
        self: &Arc<Self>,
        stream: &mut impl Stream,
        hosts: &Arc<MemberHosts>,
        dialled: &str,
        remote: IpAddr,
    ) -> Result<(), AuthError> {
        let learner = self.clone();
        let hosts = hosts.clone();
        let dialled = dialled.to_owned();
        let begin = move || {
            let host = learner.server.host(|| hosts.principal_host(&dialled));
            Client::begin(&learner.initiator, learner.server.service(), &host)
                .map(|begun| (begun, host))
        };
        let ((mut client, mut token), host) = DIALLING.run(remote, begin).await??;

        let last = loop {
            let challenge = match round_trip(stream, &token, QuorumAuthPacket::IN_PROGRESS).await {
                // A member that was reinstalled has a new key, and would reject this ticket until
                // it expires.
                Err(rejected @ AuthError::Protocol(_)) => {
                    let own = self.clone();
                    let discard = move || own.initiator.discard_ticket(own.server.service(), &host);
                    let discarded = DIALLING.run(remote, discard).await?;
                    discarded.map_err(Refusal::from)?;
                    return Err(rejected);
                }
                other => other?,
            };

            let step = move || client.step(&challenge);
            match DIALLING.run(remote, step).await?? {
                ClientStep::Continue(next, response) => (client, token) = (next, response),
                ClientStep::Last(response) => break response,
            }
        };

        round_trip(stream, &last, QuorumAuthPacket::SUCCESS).await?;
        Ok(())
    }
}

/// The accepting side.
#[derive(Debug)]
pub struct KerberosServer {
    acceptor: Acceptor,
    threads: FairSemaphore,
}

impl KerberosServer {
    pub fn new(acceptor: Acceptor) -> KerberosServer {
        let threads = FairSemaphore::new(THREADS_MAX, THREADS_MAX);
        KerberosServer { acceptor, threads }
    }

    /// Runs the accepting side of the GSSAPI exchange, and returns the peer's principal. Fails
    /// unless that principal has the host of a member, and acts as no other principal. The caller
    /// sends the final status.
    pub(super) async fn accept(
        self: &Arc<Self>,
        stream: &mut impl Stream,
        read: &mut BytesMut,
        hosts: &Arc<MemberHosts>,
        remote: IpAddr,
    ) -> Result<String, AuthError> {
        let token = receive(stream, read).await?.token;
        let own = self.clone();
        let begin = move || Server::begin(&own.acceptor, &token);
        let mut step = self.threads.run(remote, begin).await??;

        let (client, authorization) = loop {
            match step {
                Step::Continue(server, challenge) => {
                    send(stream, QuorumAuthPacket::IN_PROGRESS, Some(&challenge)).await?;
                    let token = receive(stream, read).await?.token;
                    let next = move || server.step(&token);
                    step = self.threads.run(remote, next).await??;
                }
                Step::Proved {
                    client,
                    authorization,
                } => break (client, authorization),
            }
        };

        let name = client.to_string();
        let hosts = hosts.clone();
        if authorization.is_some_and(|other| other != name) {
            return Err(AuthError::Protocol(
                "a member must not act as another principal",
            ));
        }

        let is_member = move || hosts.authorizes(&client);
        if self.threads.run(remote, is_member).await? {
            Ok(name)
        } else {
            Err(AuthError::NotMember(name))
        }
    }
}

/// The host names of the members, as they appear in principals. Java reads them once at startup;
/// these follow each reconfiguration.
#[derive(Debug, Default)]
pub struct MemberHosts {
    /// `kerberos.canonicalizeHostNames`
    canonicalizes: bool,
    /// The hosts of each `server.N` line.
    lines: Mutex<Vec<Vec<String>>>,
    /// The canonical names of listed hosts. A name is looked up once, so that an election works
    /// during a DNS outage.
    canonical: Mutex<BTreeMap<String, String>>,
}

impl MemberHosts {
    pub fn new(canonicalizes: bool) -> MemberHosts {
        MemberHosts {
            canonicalizes,
            ..MemberHosts::default()
        }
    }

    /// Replaces the hosts with those of these configurations. A proposed configuration counts too,
    /// because its new members may be needed to commit it.
    pub fn set(&self, committed: &Membership, last_seen: Option<&Membership>) {
        let configs = std::iter::once(committed).chain(last_seen);
        let lines: Vec<Vec<String>> = configs
            .flat_map(|config| config.servers.values())
            .map(|line| line.addresses.iter().map(|at| at.host.clone()).collect())
            .collect();

        let is_listed = |host: &String| lines.iter().any(|hosts| hosts.contains(host));
        self.canonical.lock().retain(|host, _| is_listed(host));
        *self.lines.lock() = lines;
    }

    /// Returns the host name that `_HOST` stands for in the principal of the member at `dialled`. A
    /// member with several addresses has one principal: as in Java, that of its last address. May
    /// block.
    fn principal_host(&self, dialled: &str) -> String {
        let lines = self.lines.lock().clone();
        let line = lines
            .iter()
            .find(|hosts| hosts.iter().any(|host| host == dialled));
        match line.and_then(|hosts| hosts.last()) {
            Some(host) => self.canonical(host),
            None if self.canonicalizes => {
                canonical_host(dialled).unwrap_or_else(|| dialled.to_owned())
            }
            None => dialled.to_owned(),
        }
    }

    /// Whether the principal's host is that of a member. A principal without a host is never a
    /// member (CVE-2023-44981). May block.
    fn authorizes(&self, principal: &Principal) -> bool {
        let Some(instance) = principal.instance() else {
            return false;
        };
        let hosts = self.lines.lock().concat();
        let mut names = hosts.iter().map(|host| self.canonical(host));
        names.any(|name| name == instance || name.to_lowercase() == instance)
    }

    /// Returns the canonical name of a listed host, or the host unchanged if names are not
    /// canonicalized or the lookup fails. May block.
    fn canonical(&self, host: &str) -> String {
        if !self.canonicalizes {
            return host.to_owned();
        }
        if let Some(known) = self.canonical.lock().get(host) {
            return known.clone();
        }

        let Some(found) = canonical_host(host) else {
            return host.to_owned();
        };
        self.canonical.lock().insert(host.to_owned(), found.clone());
        found
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn config(lines: &str) -> Membership {
        lines.parse().unwrap()
    }

    fn authorizes(hosts: &MemberHosts, name: &str) -> bool {
        hosts.authorizes(&Principal::parse(name, Some("R")).unwrap())
    }

    #[test]
    fn only_principals_of_listed_hosts_are_members() {
        let hosts = MemberHosts::default();
        hosts.set(&config("server.1=one:1:2\nserver.2=Two:1:2"), None);
        for name in ["zk/one", "other/one", "zk/Two", "zk/two"] {
            assert!(authorizes(&hosts, name), "{name}");
        }
        for name in ["one", "zk", "one/zk", "zk/ONE", "zk/three"] {
            assert!(!authorizes(&hosts, name), "{name}");
        }
    }

    #[test]
    fn authorization_follows_a_reconfiguration() {
        let hosts = MemberHosts::default();
        let old = config("server.1=old:1:2");
        let new = config("server.2=new:1:2");
        hosts.set(&old, Some(&new));
        assert!(authorizes(&hosts, "zk/old") && authorizes(&hosts, "zk/new"));
        hosts.set(&new, None);
        assert!(!authorizes(&hosts, "zk/old") && authorizes(&hosts, "zk/new"));
    }

    #[test]
    fn member_with_several_addresses_has_one_principal() {
        let hosts = MemberHosts::default();
        hosts.set(&config("server.1=a:1:2|b:1:2"), None);
        assert_eq!(hosts.principal_host("a"), "b");
        assert_eq!(hosts.principal_host("unlisted"), "unlisted");
    }
}
