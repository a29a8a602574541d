//! SASL settings: `java.security.auth.login.config` and `quorum.auth.*`.
//!
//! Corresponds to Java's `ServerCnxnFactory.configureSaslLogin` and the SASL checks in `QuorumPeerConfig`.

use std::path::PathBuf;

use crate::settings::Reader;
use crate::{Kerberos, QuorumSasl, Sasl, Secret};

const FILE: &str = "java.security.auth.login.config";
const CLIENTS_SECTION: &str = "sasl.serverconfig";
const FIPS: &str = "fips-mode";

const ENABLE: &str = "quorum.auth.enableSasl";
const LEARNER: &str = "quorum.auth.learnerRequireSasl";
const SERVER: &str = "quorum.auth.serverRequireSasl";
const PRINCIPAL: &str = "quorum.auth.kerberos.servicePrincipal";

pub(super) fn sasl(sasl_is_enforced: bool, is_member: bool, r: &mut Reader<'_>) -> Sasl {
    let jaas_file = r.nonempty(FILE).map(|given| path(&given));
    // A standalone server has no peers to authenticate with.
    let members = members(r).filter(|_| is_member);
    if members.is_some() && jaas_file.is_none() {
        let message = format!(
            "members have no accounts to authenticate with; add -D{FILE}=<file> with the sections QuorumServer and \
             QuorumLearner"
        );
        refuse(ENABLE, message, r);
    }
    let fips = r.setting(FIPS).map(|_| r.boolean(FIPS, false));
    let named = r.nonempty(CLIENTS_SECTION);
    Sasl {
        jaas_file,
        is_expected_of_clients: named.is_some() || sasl_is_enforced,
        clients_section: named.unwrap_or_else(|| "Server".to_owned()),
        super_password: r
            .nonempty("SASLAuthenticationProvider.superPassword")
            .map(Secret::new),
        kerberos: kerberos(r),
        members,
        fips,
    }
}

fn kerberos(r: &mut Reader<'_>) -> Kerberos {
    Kerberos {
        conf_file: r
            .nonempty("java.security.krb5.conf")
            .map(|given| path(&given)),
        default_realm: r.nonempty("java.security.krb5.realm"),
        name_rules: r
            .text("security.auth_to_local")
            .unwrap_or_else(|| "DEFAULT".to_owned()),
        removes_host: r.is_word("kerberos.removeHostFromPrincipal", "true"),
        removes_realm: r.is_word("kerberos.removeRealmFromPrincipal", "true"),
    }
}

/// The JVM also accepts a URL here, and a leading `=`, which means that no other file is used.
fn path(given: &str) -> PathBuf {
    let name = given.strip_prefix('=').unwrap_or(given);
    let name = name.strip_prefix("file:").unwrap_or(name);
    // file:///path
    match name.strip_prefix("//") {
        Some(local) if local.starts_with('/') => PathBuf::from(local),
        _ => PathBuf::from(name),
    }
}

fn members(r: &mut Reader<'_>) -> Option<QuorumSasl> {
    let [enabled, learner, server] = [ENABLE, LEARNER, SERVER].map(|key| r.boolean(key, false));
    let sections = [
        ("quorum.auth.learner.saslLoginContext", "QuorumLearner"),
        ("quorum.auth.server.saslLoginContext", "QuorumServer"),
    ];
    let [learner_section, server_section] =
        sections.map(|(key, default)| r.nonempty(key).unwrap_or_else(|| default.to_owned()));
    let service_principal = r
        .nonempty(PRINCIPAL)
        .unwrap_or_else(|| "zkquorum/localhost".to_owned());
    let canonicalizes_hosts = r.boolean("kerberos.canonicalizeHostNames", false);
    let rules = [
        (!enabled && server, ENABLE, SERVER),
        (!enabled && learner, ENABLE, LEARNER),
        (!learner && server, LEARNER, SERVER),
    ];
    // As in Java, only the first broken rule is reported.
    if let Some((_, missing, key)) = rules.into_iter().find(|(is_broken, ..)| *is_broken) {
        let message = format!("{missing} is disabled, so cannot enable {key}");
        refuse(key, message, r);
    }
    enabled.then_some(QuorumSasl {
        learner_requires: learner,
        server_requires: server,
        learner_section,
        server_section,
        service_principal,
        canonicalizes_hosts,
    })
}

fn refuse(key: &str, message: String, r: &mut Reader<'_>) {
    if let Some(setting) = r.settings.get(key) {
        r.diagnostics.error(&setting.origin, key, message);
    }
}
