//! Client SASL: the accepted mechanism, and the handling of failed authentication.
//!
//! GSSAPI may block, so each of its steps is a [job](crate::job) for the [`SaslPool`].
//!
//! Corresponds to Java's `ZooKeeperSaslServer`, `SaslServerCallbackHandler` and
//! `ZooKeeperServer.processSasl`.

use std::net::IpAddr;
use std::sync::Arc;

use datatree::auth::{Id, scheme};
use proto::ErrorCode;
use security::kerberos::Acceptor;
use security::kerberos::local_name::{ImpersonationError, LocalNames};
use security::sasl::digest_md5::{self, Service};
use security::sasl::{Accounts, gssapi, nonce};

use crate::job::Job;

/// One step of a SASL exchange, with the sending of its response.
pub type SaslWork = Box<dyn FnOnce() + Send>;

/// A fixed number of threads that may block.
pub trait SaslPool: Send + Sync {
    /// Has another thread run `work` for a client at `remote`. Called under the tree's read lock
    /// and the client's lock.
    fn submit(&self, remote: IpAddr, work: SaslWork) -> Job;
}

#[derive(Clone, Debug)]
pub struct SaslSettings {
    pub mechanism: Mechanism,
    /// Users with all permissions (`superUser.*`).
    pub super_users: Vec<String>,
    /// A client that fails stays connected without an identity (`allowSaslFailedClients`).
    pub lets_failed_go_on: bool,
}

/// One mechanism for all clients, as in Java, because clients do not say which one they use.
#[derive(Clone, Debug)]
pub enum Mechanism {
    DigestMd5(Accounts),
    Gssapi {
        acceptor: Arc<Acceptor>,
        names: Arc<LocalNames>,
    },
    /// Accounts are configured, but `fips-mode` forbids DIGEST-MD5.
    RefusedByFips,
}

/// A connection's SASL state between two tokens.
#[derive(Debug)]
pub enum Exchange {
    DigestMd5(Box<digest_md5::Server>),
    Gssapi(Box<gssapi::Server>),
}

/// The result of processing a token.
pub enum Step {
    /// Send this challenge and wait for the client's next token.
    Challenge(Vec<u8>),
    Proved(Proved),
    Failed(Failure),
}

/// The result of a successful exchange.
pub struct Proved {
    pub answer: Option<Vec<u8>>,
    /// The authentication id.
    pub authentication: String,
    /// The authorization id: the user that the client acts as.
    pub user: String,
    pub ids: Vec<Id>,
}

#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error(transparent)]
    DigestMd5(#[from] digest_md5::Refusal),
    #[error(transparent)]
    Gssapi(#[from] gssapi::Refusal),
    #[error(transparent)]
    ImpersonationError(#[from] ImpersonationError),
    #[error("DIGEST-MD5 is refused in FIPS mode; fips-mode=false allows it")]
    Fips,
    #[error("DIGEST-MD5 must not have an initial response")]
    InitialResponse,
    #[error("no random bytes: {0}")]
    NotRandom(#[from] getrandom::Error),
}

impl SaslSettings {
    /// Whether the step for this token may block. A token that is too long is rejected at once,
    /// without being queued.
    pub fn may_block(&self, token: &[u8]) -> bool {
        matches!(self.mechanism, Mechanism::Gssapi { .. }) && token.len() <= gssapi::TOKEN_BYTES_MAX
    }

    /// Processes one token. `exchange` is the connection's state: set by the first token, cleared
    /// on success or failure.
    pub fn step(&self, exchange: &mut Option<Exchange>, token: &[u8]) -> Step {
        let stepped = match (exchange.take(), &self.mechanism) {
            (Some(Exchange::DigestMd5(server)), Mechanism::DigestMd5(accounts)) => {
                self.verify_digest_md5(*server, token, accounts)
            }
            (Some(Exchange::Gssapi(server)), Mechanism::Gssapi { names, .. }) => {
                let stepped = server.step(token).map_err(Failure::from);
                stepped.and_then(|step| self.apply_gssapi_step(step, exchange, names))
            }
            (_, Mechanism::DigestMd5(_)) => begin_digest_md5(exchange, token),
            (_, Mechanism::RefusedByFips) => Err(Failure::Fips),
            (_, Mechanism::Gssapi { acceptor, names }) => gssapi::Server::begin(acceptor, token)
                .map_err(Failure::from)
                .and_then(|step| self.apply_gssapi_step(step, exchange, names)),
        };
        stepped.unwrap_or_else(Step::Failed)
    }

    /// Checks the client's response to the DIGEST-MD5 challenge.
    fn verify_digest_md5(
        &self,
        server: digest_md5::Server,
        token: &[u8],
        accounts: &Accounts,
    ) -> Result<Step, Failure> {
        let verified = server.verify(token, accounts)?;
        let user = verified.user;
        Ok(Step::Proved(Proved {
            answer: Some(verified.answer),
            authentication: user.clone(),
            ids: self.ids_of(&user),
            user,
        }))
    }

    /// Turns a step of GSSAPI into a challenge, for which `exchange` keeps the state, or into the
    /// client's identities. `names` maps the principal to a user.
    fn apply_gssapi_step(
        &self,
        step: gssapi::Step,
        exchange: &mut Option<Exchange>,
        names: &LocalNames,
    ) -> Result<Step, Failure> {
        let (client, authorization) = match step {
            gssapi::Step::Continue(server, token) => {
                *exchange = Some(Exchange::Gssapi(server));
                return Ok(Step::Challenge(token));
            }
            gssapi::Step::Proved {
                client,
                authorization,
            } => (client, authorization),
        };

        let name = names.id_of(&client, authorization.as_deref())?;
        if !name.rule_matched {
            tracing::warn!("No rule of auth_to_local fits {client}, which keeps its whole name");
        }

        Ok(Step::Proved(Proved {
            answer: None,
            authentication: client.to_string(),
            ids: self.ids_of(&name.id),
            user: name.id,
        }))
    }

    /// The identities of an authenticated user: the `sasl` one, and `super` for a super user.
    fn ids_of(&self, user: &str) -> Vec<Id> {
        let mut ids = vec![Id::new(scheme::SASL, user)];
        if self.super_users.iter().any(|one| one == user) {
            ids.push(Id::new(scheme::SUPER, ""));
        }
        ids
    }

    /// The error to send after failed authentication. `None`: no error is sent, and the client
    /// stays connected.
    pub fn error_for_failed(&self, enforced_schemes: &[String]) -> Option<ErrorCode> {
        if enforced_schemes.iter().any(|one| one == scheme::SASL) {
            Some(ErrorCode::SESSION_CLOSED_REQUIRE_SASL_AUTH)
        } else if self.lets_failed_go_on {
            None
        } else {
            Some(ErrorCode::AUTH_FAILED)
        }
    }
}

/// Starts a DIGEST-MD5 exchange, and returns the challenge. The first token must be empty.
fn begin_digest_md5(exchange: &mut Option<Exchange>, token: &[u8]) -> Result<Step, Failure> {
    if !token.is_empty() {
        return Err(Failure::InitialResponse);
    }

    let server = Box::new(digest_md5::Server::new(Service::CLIENTS, nonce()?));
    let challenge = server.challenge();
    *exchange = Some(Exchange::DigestMd5(server));
    Ok(Step::Challenge(challenge))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use security::sasl::digest_md5::Client;
    use security::sasl::{Login, Password};

    use super::*;

    fn settings() -> SaslSettings {
        let account = |user: &str| (user.to_owned(), Password::new(format!("{user}'s")));
        SaslSettings {
            mechanism: Mechanism::DigestMd5(["bob", "root"].map(account).into_iter().collect()),
            super_users: vec!["root".to_owned(), "nobody".to_owned()],
            lets_failed_go_on: false,
        }
    }

    fn login(user: &str) -> Login {
        Login {
            user: user.to_owned(),
            password: Password::new(format!("{user}'s")),
        }
    }

    fn prove(user: &str) -> Step {
        let settings = settings();
        let mut exchange = None;
        let Step::Challenge(challenge) = settings.step(&mut exchange, b"") else {
            panic!("no challenge");
        };
        let login = login(user);
        let client = Client::new(Service::CLIENTS, &login, "c".to_owned());
        let (response, reply) = client.respond(&challenge).unwrap();
        let step = settings.step(&mut exchange, &response);
        assert!(exchange.is_none(), "an exchange has one end");
        if let Step::Proved(Proved { answer, .. }) = &step {
            reply.check(answer.as_deref().unwrap()).unwrap();
        }
        step
    }

    #[test]
    fn users_get_their_ids() {
        let ids = |user: &str| match prove(user) {
            Step::Proved(proved) => proved.ids,
            _ => panic!("{user} has no account"),
        };
        assert_eq!(ids("bob"), [Id::new("sasl", "bob")]);
        assert_eq!(ids("root"), [Id::new("sasl", "root"), Id::new("super", "")]);
        assert!(matches!(prove("eve"), Step::Failed(Failure::DigestMd5(_))));
    }

    #[test]
    fn impersonation_is_rejected() {
        let acting_as = |other: &str, proof: &str| {
            let server = digest_md5::Server::new(Service::CLIENTS, "n".to_owned());
            let response = format!(
                "username=\"bob\",realm=\"zk-sasl-md5\",nonce=\"n\",nc=00000001,cnonce=\"c\",\
                 digest-uri=\"zookeeper/zk-sasl-md5\",response={proof},qop=auth,authzid=\"{other}\""
            );
            let mut exchange = Some(Exchange::DigestMd5(Box::new(server)));
            settings().step(&mut exchange, response.as_bytes())
        };
        let itself = acting_as("bob", "9026cb13f3879a22e081d4905eb82c28");
        assert!(matches!(itself, Step::Proved(_)));
        let other = acting_as("root", "0010f3c6e2d4d5908ff43b345d1cd52c");
        let expected = digest_md5::Refusal::MayNotActAs {
            user: "bob".to_owned(),
            other: "root".to_owned(),
        };
        assert!(matches!(other, Step::Failed(Failure::DigestMd5(why)) if why == expected));
    }

    #[test]
    fn in_fips_mode_every_token_fails() {
        let settings = SaslSettings {
            mechanism: Mechanism::RefusedByFips,
            ..settings()
        };
        let step = settings.step(&mut None, b"");
        assert!(matches!(step, Step::Failed(Failure::Fips)));
    }

    #[test]
    fn an_exchange_begins_with_an_empty_token() {
        let settings = settings();
        let mut exchange = None;
        let step = settings.step(&mut exchange, b"x");
        assert!(matches!(step, Step::Failed(Failure::InitialResponse)));
    }

    #[test]
    fn failure_error_depends_on_settings() {
        let sasl = ["digest".to_owned(), "sasl".to_owned()];
        let digest = ["digest".to_owned()];
        let mut settings = settings();
        let required = Some(ErrorCode::SESSION_CLOSED_REQUIRE_SASL_AUTH);
        assert_eq!(settings.error_for_failed(&sasl), required);
        assert_eq!(
            settings.error_for_failed(&digest),
            Some(ErrorCode::AUTH_FAILED)
        );
        settings.lets_failed_go_on = true;
        assert_eq!(settings.error_for_failed(&sasl), required);
        assert_eq!(settings.error_for_failed(&digest), None);
    }
}
