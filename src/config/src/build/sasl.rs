//! SASL settings: `java.security.auth.login.config` and `quorum.auth.*`.
//!
//! Corresponds to Java's `ServerCnxnFactory.configureSaslLogin` and the SASL checks in
//! `QuorumPeerConfig`.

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
    let jaas_file = path(FILE, r);
    // A standalone server has no peers to authenticate with.
    let members = members(r).filter(|_| is_member);
    if members.is_some() && jaas_file.is_none() {
        let message = format!(
            "members have no accounts to authenticate with; add -D{FILE}=<file> with the sections QuorumServer and \
             QuorumLearner"
        );
        r.error(ENABLE, message);
    }

    let fips = r.setting(FIPS).map(|_| r.boolean(FIPS, false));
    let named = r.nonempty(CLIENTS_SECTION);
    Sasl {
        jaas_file,
        is_expected_of_clients: named.is_some() || sasl_is_enforced,
        clients_section: named.unwrap_or_else(|| "Server".to_owned()),
        super_password: super_password(r),
        kerberos: kerberos(r),
        members,
        fips,
    }
}

pub(crate) fn super_password(r: &mut Reader<'_>) -> Option<Secret> {
    r.secret("SASLAuthenticationProvider.superPassword")
}

fn kerberos(r: &mut Reader<'_>) -> Kerberos {
    Kerberos {
        conf_file: path("java.security.krb5.conf", r),
        default_realm: r.nonempty("java.security.krb5.realm"),
        name_rules: r.text("security.auth_to_local").unwrap_or("DEFAULT").into(),
        removes_host: r.is_word("kerberos.removeHostFromPrincipal", "true"),
        removes_realm: r.is_word("kerberos.removeRealmFromPrincipal", "true"),
    }
}

/// Reads the path of a file. The JVM also accepts a URL here, and a leading `=`, which means that
/// no other file is used.
fn path(key: &str, r: &mut Reader<'_>) -> Option<PathBuf> {
    let given = r.nonempty(key)?;
    let name = given.trim_prefix('=');
    let name = name.trim_prefix("file:");
    // file:///path
    let local = name.strip_prefix("//").filter(|path| path.starts_with('/'));
    Some(local.unwrap_or(name).into())
}

fn members(r: &mut Reader<'_>) -> Option<QuorumSasl> {
    let [enabled, learner, server] = [ENABLE, LEARNER, SERVER].map(|key| r.boolean(key, false));

    let rules = [
        (!enabled && server, ENABLE, SERVER),
        (!enabled && learner, ENABLE, LEARNER),
        (!learner && server, LEARNER, SERVER),
    ];
    // As in Java, only the first broken rule is reported.
    if let Some((_, missing, key)) = rules.into_iter().find(|(is_broken, ..)| *is_broken) {
        let message = format!("{missing} is disabled, so cannot enable {key}");
        r.error(key, message);
    }

    enabled.then_some(QuorumSasl {
        learner_requires: learner,
        server_requires: server,
        learner_section: r.nonempty_or("quorum.auth.learner.saslLoginContext", "QuorumLearner"),
        server_section: r.nonempty_or("quorum.auth.server.saslLoginContext", "QuorumServer"),
        service_principal: r.nonempty_or(PRINCIPAL, "zkquorum/localhost"),
        canonicalizes_hosts: r.boolean("kerberos.canonicalizeHostNames", false),
    })
}
