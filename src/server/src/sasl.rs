//! Loads the SASL credentials for clients and members from the JAAS file: accounts, or a Kerberos
//! keytab.
//!
//! Corresponds to Java's `ServerCnxnFactory.configureSaslLogin` and the constructors of
//! `SaslQuorumAuthLearner` and `SaslQuorumAuthServer`. An unusable file is fatal. If only the
//! section for clients is missing, the server starts and logs a warning.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use admin::report::PendingSettings;
use config::{Config, Finding, Impact, Kerberos, QuorumSasl, Sasl};
use connection::sasl::{Mechanism, SaslSettings};
use net::peer_auth::{
    KerberosLearner, KerberosServer, LearnerMechanism, MemberHosts, PeerAuth, ServerMechanism,
};
use security::kerberos::local_name::{LocalNames, RemovedParts};
use security::kerberos::principal::Principal;
use security::kerberos::{self, Acceptor, Initiator, Source};
use security::sasl::Accounts;
use security::sasl::jaas::{Credentials, Jaas, KeytabLogin, Offer, Section};
use security::sasl::service_name::ServiceName;

use crate::error::ServerError;

/// The user whose password can be overridden in the configuration.
const SUPER: &str = "super";

/// How clients and members authenticate by SASL.
#[derive(Debug, Default)]
pub(crate) struct SaslAccounts {
    /// `None`: clients cannot use SASL.
    pub clients: Option<Mechanism>,
    /// `None`: members do not authenticate.
    pub members: Option<Arc<PeerAuth>>,
    /// The file that these come from.
    pub jaas: Option<Jaas>,
}

/// Reads the JAAS file, and sets up SASL for clients and members. Without a file, nobody
/// authenticates by SASL. Adds findings about DIGEST-MD5, and about settings with which clients
/// cannot log in.
pub(crate) fn accounts(
    config: &Sasl,
    findings: &mut Vec<Finding>,
) -> Result<SaslAccounts, ServerError> {
    let Some(path) = &config.jaas_file else {
        if config.is_expected_of_clients {
            let text = "clients cannot authenticate by SASL, though it is configured: no JAAS file is set; add \
                 -Djava.security.auth.login.config=<file>";
            findings.push(Finding::new(Impact::Warning, text));
        }
        return Ok(SaslAccounts::default());
    };

    let jaas = read_jaas(path)?;
    let found = accounts_of(jaas, path, config, findings)?;

    let uses_md5 = found
        .members
        .as_deref()
        .is_some_and(PeerAuth::uses_digest_md5)
        || matches!(found.clients, Some(Mechanism::DigestMd5(_)));
    if uses_md5 {
        let advice = match config.fips {
            None => ". ZooKeeper 3.9.6 and later need fips-mode=false for DIGEST-MD5",
            Some(_) => "",
        };
        let text = format!(
            "SASL is DIGEST-MD5, which relies on MD5; use it only in a network that can be trusted{advice}"
        );
        findings.push(Finding::new(Impact::Warning, text));
    }

    if matches!(found.clients, Some(Mechanism::RefusedByFips)) {
        let text = format!(
            "clients cannot authenticate by SASL: {} has accounts for DIGEST-MD5, which fips-mode=true refuses; \
             set fips-mode=false to allow DIGEST-MD5",
            path.display()
        );
        findings.push(Finding::new(Impact::RefusesLogins, text));
    }

    Ok(found)
}

/// Rereads the accounts of a server whose clients log in by DIGEST-MD5.
pub(crate) fn reread_client_accounts(config: &Sasl) -> Result<Accounts, ServerError> {
    let path = config
        .jaas_file
        .as_deref()
        .expect("accounts come from a file");
    let jaas = read_jaas(path)?;
    let name = &config.clients_section;
    let section = jaas.section(name).ok_or_else(|| missing(name, path))?;
    let place = place(path, name);

    match section.offer().map_err(|e| unusable(&place, e))? {
        Offer::DigestMd5(accounts) => Ok(with_super_password(accounts, config)),
        Offer::Gssapi(_) => Err(unusable(place, "a change to Kerberos needs a restart")),
    }
}

/// Lists the JAAS sections of `on_disk` that are not in force, and whether a reload or a restart
/// would apply each. `started` is the file as of the start, and `clients` is the mechanism in
/// force. Only the clients' DIGEST-MD5 accounts can be reloaded. The result has only names, because
/// anybody may read the report.
///
/// A section that would fail the start is not listed, and the self-check reports that fault.
pub(crate) fn pending_sections(
    config: &Sasl,
    clients: Option<&Mechanism>,
    started: &Jaas,
    on_disk: &Jaas,
) -> PendingSettings {
    let label = |name: &str| format!("the JAAS section {name}");
    let offers = |name| [started, on_disk].map(|jaas| jaas.section(name).map(Section::offer));
    let mut pending = PendingSettings::default();

    let name = &config.clients_section;
    match (clients, offers(name)) {
        (_, [_, Some(Err(_))])
        | (Some(Mechanism::RefusedByFips), [_, Some(Ok(Offer::DigestMd5(_)))]) => {}
        (Some(Mechanism::DigestMd5(in_force)), [_, Some(Ok(Offer::DigestMd5(accounts)))]) => {
            let differs = with_super_password(accounts, config) != *in_force;
            pending.reload.extend(differs.then(|| label(name)));
        }
        (_, [old, new]) => pending.restart.extend((old != new).then(|| label(name))),
    }

    let Some(members) = &config.members else {
        return pending;
    };

    let name = &members.server_section;
    if let [Some(old), Some(new @ Ok(_))] = offers(name)
        && old != new
    {
        pending.restart.insert(label(name));
    }

    let name = &members.learner_section;
    let logins = [started, on_disk].map(|jaas| jaas.section(name).map(Section::credentials));
    if let [Some(old), Some(new @ Ok(_))] = logins
        && members.learner_requires
        && old != new
    {
        pending.restart.insert(label(name));
    }
    pending
}

pub(crate) fn client_settings(config: &Config, mechanism: Mechanism) -> Arc<SaslSettings> {
    Arc::new(SaslSettings {
        mechanism,
        super_users: config.reloadable.sasl_super_users.clone(),
        lets_failed_go_on: config.auth.allow_sasl_failed_clients,
    })
}

pub(crate) fn read_jaas(path: &Path) -> Result<Jaas, ServerError> {
    let bytes = std::fs::read(path)
        .map_err(|e| unusable(path.display(), format!("cannot be read: {e}")))?;
    Jaas::from_bytes(&bytes).map_err(|e| unusable(path.display(), e))
}

/// Builds the mechanisms for members and for clients from a parsed JAAS file. `path` is only for
/// messages. A missing section for clients is no error, and causes a warning unless the file is
/// evidently meant for members only.
fn accounts_of(
    jaas: Jaas,
    path: &Path,
    config: &Sasl,
    findings: &mut Vec<Finding>,
) -> Result<SaslAccounts, ServerError> {
    let members = config
        .members
        .as_ref()
        .map(|members| peer_auth(&jaas, path, members, config, findings))
        .transpose()?;

    let clients = match jaas.section(&config.clients_section) {
        Some(section) => {
            let place = place(path, &config.clients_section);
            Some(match section.offer().map_err(|e| unusable(&place, e))? {
                Offer::DigestMd5(_) if config.fips == Some(true) => Mechanism::RefusedByFips,
                Offer::DigestMd5(accounts) => {
                    Mechanism::DigestMd5(with_super_password(accounts, config))
                }
                Offer::Gssapi(login) => gssapi(&login, &config.kerberos, &place, findings)?,
            })
        }
        None => {
            if config.is_expected_of_clients || members.is_none() {
                let text = format!(
                    "{} has no section {}: clients cannot authenticate by SASL",
                    path.display(),
                    config.clients_section
                );
                findings.push(Finding::new(Impact::Warning, text));
            }
            None
        }
    };

    Ok(SaslAccounts {
        clients,
        members,
        jaas: Some(jaas),
    })
}

fn with_super_password(mut accounts: Accounts, config: &Sasl) -> Accounts {
    // As in Java, the override applies only if the file lists the user.
    if let (Some(password), Some(listed)) = (&config.super_password, accounts.get_mut(SUPER)) {
        listed.clone_from(password);
    }
    accounts
}

/// Sets up Kerberos for clients: the acceptor for the keytab, and the rules that map principals to
/// user names. `place` names the JAAS section in errors.
fn gssapi(
    login: &KeytabLogin,
    config: &Kerberos,
    place: &str,
    findings: &mut Vec<Finding>,
) -> Result<Mechanism, ServerError> {
    let default_realm = default_realm(config)?;
    let (service, acceptor) = acceptor(login, default_realm.as_deref(), place, findings)?;

    // If no default realm is configured, use the server's own realm.
    let default_realm = default_realm.unwrap_or_else(|| service.realm().to_owned());
    let host = config.removes_host;
    let realm = config.removes_realm;
    let names = LocalNames::new(
        &config.name_rules,
        &default_realm,
        RemovedParts { host, realm },
    )
    .map_err(|e| unusable("security.auth_to_local", e))?;

    let text = format!(
        "Clients authenticate by Kerberos as {service}, with the keys of {}",
        login.keytab.display()
    );
    findings.push(Finding::new(Impact::Hint, text));

    Ok(Mechanism::Gssapi {
        acceptor: Arc::new(acceptor),
        names: Arc::new(names),
    })
}

/// Creates the acceptor of Kerberos logins for a section's principal and keytab. Also returns that
/// principal, with `default_realm` if the section names no realm.
fn acceptor(
    login: &KeytabLogin,
    default_realm: Option<&str>,
    place: &str,
    findings: &mut Vec<Finding>,
) -> Result<(Principal, Acceptor), ServerError> {
    let service = Principal::parse(&login.principal, default_realm)
        .map_err(|e| unusable(place, format!("principal: {e}")))?;
    let acceptor = Acceptor::new(&login.keytab, &service.to_string())
        .map_err(|e| unusable(place, format!("keyTab {}: {e}", login.keytab.display())))?;

    if login.has_ignored_accounts {
        let text = format!(
            "{place}: only Kerberos is offered, as with ZooKeeper; the DIGEST-MD5 accounts have no effect"
        );
        findings.push(Finding::new(Impact::Warning, text));
    }

    Ok((service, acceptor))
}

/// Makes the Kerberos library use the configured `krb5.conf`, if any. Call before the process
/// starts a thread.
///
/// That file can name libraries to load. So only a command's entry point selects it, and no check
/// does so in passing.
pub(crate) fn select_krb5_conf(config: &Kerberos) {
    if let Some(file) = &config.conf_file {
        // `load_kerberos` reports a failure, if the JAAS file asks for Kerberos.
        let _ = kerberos::select_config(file);
    }
}

/// Loads the GSSAPI library, and returns the default realm of `krb5.conf`. Fails before that if the
/// configured `krb5.conf` has not been selected.
pub(crate) fn load_kerberos(config: &Kerberos) -> Result<Option<String>, kerberos::Error> {
    if let Some(file) = &config.conf_file {
        kerberos::check_selected(file)?;
    }
    kerberos::default_realm()
}

/// The configured default realm, or else that of `krb5.conf`. Loads the GSSAPI library.
fn default_realm(config: &Kerberos) -> Result<Option<String>, ServerError> {
    let in_file = load_kerberos(config).map_err(ServerError::config)?;
    Ok(config.default_realm.clone().or(in_file))
}

/// Builds the authentication between members from the learner's and the server's JAAS section. Both
/// sections must exist, even if authentication is not required yet.
fn peer_auth(
    jaas: &Jaas,
    path: &Path,
    members: &QuorumSasl,
    config: &Sasl,
    findings: &mut Vec<Finding>,
) -> Result<Arc<PeerAuth>, ServerError> {
    let find = |name: &str| jaas.section(name).ok_or_else(|| missing(name, path));

    let section = find(&members.learner_section)?;
    let learner = members.learner_requires.then(|| {
        let place = place(path, &members.learner_section);
        match section.credentials().map_err(|e| unusable(&place, e))? {
            Credentials::Password(login) => Ok(LearnerMechanism::DigestMd5(login)),
            Credentials::Kerberos(source) => {
                kerberos_learner(source, &config.kerberos, members, &place)
            }
        }
    });
    let learner = learner.transpose()?;

    let section = find(&members.server_section)?;
    let place = place(path, &members.server_section);
    let server = match section.offer().map_err(|e| unusable(&place, e))? {
        Offer::DigestMd5(accounts) => ServerMechanism::DigestMd5(accounts),
        Offer::Gssapi(login) => {
            let default_realm = default_realm(&config.kerberos)?;
            let (service, acceptor) = acceptor(&login, default_realm.as_deref(), &place, findings)?;
            let text = format!("Members authenticate by Kerberos to {service}");
            findings.push(Finding::new(Impact::Hint, text));
            ServerMechanism::Gssapi(Arc::new(KerberosServer::new(acceptor)))
        }
    };

    let auth = PeerAuth {
        learner,
        server,
        is_required: members.server_requires,
        hosts: Arc::new(MemberHosts::new(members.canonicalizes_hosts)),
    };

    if auth.uses_digest_md5() && config.fips == Some(true) {
        let why = "members authenticate by DIGEST-MD5, which fips-mode=true refuses; set fips-mode=false, or use \
                   Kerberos";
        return Err(unusable(path.display(), why));
    }
    Ok(Arc::new(auth))
}

/// Sets up the Kerberos login with which this member authenticates to other members.
fn kerberos_learner(
    mut source: Source,
    config: &Kerberos,
    members: &QuorumSasl,
    place: &str,
) -> Result<LearnerMechanism, ServerError> {
    let default_realm = default_realm(config)?;
    let server = ServiceName::parse(&members.service_principal)
        .map_err(|e| unusable("quorum.auth.kerberos.servicePrincipal", e))?;

    // The library does not know `java.security.krb5.realm`.
    if let Source::Keytab { principal, .. } = &mut source {
        let full = Principal::parse(principal, default_realm.as_deref());
        *principal = full
            .map_err(|e| unusable(place, format!("principal: {e}")))?
            .to_string();
    }

    let initiator = Initiator::new(source).map_err(|e| unusable(place, e))?;
    let learner = KerberosLearner::new(initiator, server);
    Ok(LearnerMechanism::Gssapi(Arc::new(learner)))
}

/// Where a section is, for error messages.
fn place(path: &Path, section: &str) -> String {
    format!("{}, section {section}", path.display())
}

fn unusable(place: impl Display, why: impl Display) -> ServerError {
    ServerError::Config(format!("{place}: {why}"))
}

fn missing(section: &str, path: &Path) -> ServerError {
    ServerError::Config(format!(
        "No JAAS configuration section named '{section}' was found in '{}'.",
        path.display()
    ))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::assert_matches;
    use std::io::Write;

    use config::Secret;

    use super::*;

    const MODULE: &str = "org.apache.zookeeper.server.auth.DigestLoginModule required";

    fn config(file: &Path) -> Sasl {
        Sasl {
            jaas_file: Some(file.to_owned()),
            clients_section: "Server".to_owned(),
            is_expected_of_clients: false,
            super_password: Some(Secret::new("other".to_owned())),
            kerberos: Kerberos {
                // Independent of this machine's Kerberos configuration.
                conf_file: Some("/dev/null".into()),
                default_realm: None,
                name_rules: "DEFAULT".to_owned(),
                removes_host: false,
                removes_realm: false,
            },
            members: Some(QuorumSasl {
                learner_requires: true,
                server_requires: false,
                learner_section: "QuorumLearner".to_owned(),
                server_section: "QuorumServer".to_owned(),
                service_principal: "zkquorum/_HOST".to_owned(),
                canonicalizes_hosts: false,
            }),
            fips: None,
        }
    }

    fn read(text: &str, change: impl Fn(&mut Sasl)) -> Result<SaslAccounts, String> {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(text.as_bytes()).unwrap();
        let mut config = config(file.path());
        change(&mut config);
        accounts(&config, &mut Vec::new()).map_err(|e| e.to_string())
    }

    fn full() -> String {
        format!(
            "Server {{ {MODULE} user_super=\"own\" user_bob=\"b\"; }};\n\
             QuorumServer {{ {MODULE} user_test=\"t\"; }};\n\
             QuorumLearner {{ {MODULE} username=\"test\" password=\"t\"; }};\n"
        )
    }

    #[test]
    fn sections_that_are_not_used_may_be_empty_or_have_properties() {
        let elsewhere = "Client { a.B required keyTab=\"${user.home}/k\"; };";
        for more in ["Client { };", elsewhere] {
            assert_eq!(read(&(full() + more), |_| {}).err(), None);
        }
        for secret in ["user_bob=\"", "user_test=\"", "password=\""] {
            let text = full().replace(secret, &format!("{secret}${{a}}"));
            let told = read(&text, |_| {}).unwrap_err();
            assert!(told.contains("is not expanded"), "{told}");
        }
    }

    #[test]
    fn a_comment_need_not_be_in_utf_8() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, [b"// f\xfcr Bob\n", full().as_bytes()].concat()).unwrap();
        assert!(
            accounts(&config(file.path()), &mut Vec::new())
                .unwrap()
                .clients
                .is_some()
        );
    }

    #[test]
    fn edited_section_waits_for_the_step_that_applies_it() {
        let clients = read(&full(), |_| {}).unwrap().clients;
        let config = config(Path::new("jaas.conf"));
        let started = Jaas::parse(&full()).unwrap();

        for (old, new, reload, restart) in [
            ("user_bob=\"b", "user_bob=\"c", Some("Server"), None),
            ("user_test=\"t", "user_test=\"u", None, Some("QuorumServer")),
            ("password=\"t", "password=\"u", None, Some("QuorumLearner")),
            ("Server {", "Gone {", None, Some("Server")),
            // The configuration overrides this password.
            ("user_super=\"own", "user_super=\"new", None, None),
            (
                "Server {",
                "Client { }; /* A comment. */ Server {",
                None,
                None,
            ),
            // No start would accept these.
            ("user_bob=\"b", "user_bob=\"${b}", None, None),
            ("QuorumServer {", "Gone {", None, None),
        ] {
            let on_disk = Jaas::parse(&full().replacen(old, new, 1)).unwrap();
            let pending = pending_sections(&config, clients.as_ref(), &started, &on_disk);
            let labels = |name: Option<&str>| {
                Vec::from_iter(name.map(|name| format!("the JAAS section {name}")))
            };
            assert_eq!(Vec::from_iter(pending.reload), labels(reload), "{new}");
            assert_eq!(Vec::from_iter(pending.restart), labels(restart), "{new}");
        }
    }

    #[test]
    fn all_sections() {
        let found = read(&full(), |_| {}).unwrap();
        let Some(Mechanism::DigestMd5(clients)) = found.clients else {
            panic!("no accounts");
        };
        assert_eq!(clients.get("super").unwrap().reveal(), "other");
        assert_eq!(clients.get("bob").unwrap().reveal(), "b");
        let members = found.members.unwrap();
        assert_matches!(&members.learner, Some(LearnerMechanism::DigestMd5(login)) if login.user == "test");
        assert_matches!(&members.server, ServerMechanism::DigestMd5(all) if all.contains_key("test"));
        assert!(!members.is_required);
    }

    #[test]
    fn first_rollout_step_needs_no_learner_login() {
        let text = full().replace("username", "x");
        assert!(read(&text, |_| {}).unwrap_err().contains("no username"));
        let found = read(&text, |config| {
            config.members.as_mut().unwrap().learner_requires = false;
        });
        assert!(found.unwrap().members.unwrap().learner.is_none());
    }

    #[test]
    fn errors_name_the_missing_section() {
        let without = |name: &str| full().replacen(&format!("{name} {{"), "Other {", 1);
        for name in ["QuorumServer", "QuorumLearner"] {
            let error = read(&without(name), |_| {}).unwrap_err();
            assert!(
                error.contains(&format!("section named '{name}'")),
                "{error}"
            );
        }
        assert!(read(&without("Server"), |_| {}).unwrap().clients.is_none());
        let kerberos = full().replace(
            "org.apache.zookeeper.server.auth.Digest",
            "com.sun.security.auth.module.Krb5",
        );
        let error = read(&kerberos, |_| {}).unwrap_err();
        assert!(
            error.contains(
                "section QuorumLearner: com.sun.security.auth.module.Krb5LoginModule needs"
            ),
            "{error}"
        );
    }

    /// The Java server also starts, and tells clients that they must authenticate.
    #[test]
    fn a_server_without_accounts_starts_though_clients_need_them() {
        let without = full().replacen("Server {", "Other {", 1);
        let expected = |config: &mut Sasl| config.is_expected_of_clients = true;
        assert!(read(&without, expected).unwrap().clients.is_none());
        let found = read(&full(), |config| {
            expected(config);
            config.jaas_file = None;
        });
        assert!(found.unwrap().clients.is_none());
    }

    #[test]
    fn only_explicit_fips_mode_refuses_digest_md5() {
        for fips in [None, Some(false)] {
            let found = read(&full(), |config| config.fips = fips).unwrap();
            assert_matches!(found.clients, Some(Mechanism::DigestMd5(_)));
        }
        let error = read(&full(), |config| config.fips = Some(true)).unwrap_err();
        assert!(error.contains("set fips-mode=false"), "{error}");
        let standalone = |config: &mut Sasl| (config.fips, config.members) = (Some(true), None);
        let found = read(&full(), standalone).unwrap();
        assert_matches!(found.clients, Some(Mechanism::RefusedByFips));
    }
}
