//! The one list of what a configuration leads to on this machine, for the start and for whatever
//! predicts a start.
//!
//! The functions that prepare a start do not log, but add to a list of findings. The start logs
//! that list, and [`check`] calls the same functions and returns it. So a new finding belongs in
//! those functions. One about how a setting was read belongs in `Config::load`.

use std::fs::File;
use std::io;
use std::path::Path;

use config::{Config, Finding, Impact, Kerberos, Sasl, Tls, TlsStore};
use context::settings::rules;
use datatree::auth::scheme;
use security::kerberos;
use security::sasl::jaas::{Jaas, Section};
use security::tls::store;

use crate::session_keys::SessionSecrets;
use crate::tls::{ContextCache, TlsContexts};
use crate::{ServerError, ports, sasl, storage_config};

const JAAS_FILE: &str = "java.security.auth.login.config";

/// Returns what a server with this process's user would find if the server started now. Logs
/// nothing, writes nothing, and blocks on files and DNS. Neither reads the data nor tries whether
/// the ports are free.
pub fn check(config: &Config) -> Vec<Finding> {
    check_with(config, &ContextCache::default())
}

/// Like [`check`], but loads only those key and trust stores that `contexts` does not have in their
/// current form.
pub(crate) fn check_with(config: &Config, contexts: &ContextCache) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Err(e) = rules(config) {
        findings.push(Finding::new(Impact::CannotStart, e));
    }
    check_enforcement(config, &mut findings);
    findings.extend(SessionSecrets::read(config).err());

    if let Some(finding) = unavailable_for_sasl(&config.sasl) {
        findings.push(finding);
    } else if let Err(e) = sasl::accounts(&config.sasl, &mut findings) {
        findings.push(Finding::new(
            Impact::CannotStart,
            format!("{JAAS_FILE}: {e}"),
        ));
    }

    let available = without_unavailable_stores(config.clone(), &mut findings);
    if let Err(e) = TlsContexts::with_cache(&available, contexts, &mut findings) {
        findings.push(of_error(Impact::CannotStart, e));
    }

    if let Err(e) = ports::client_addresses(config, &mut findings) {
        findings.push(of_error(Impact::Unavailable, e));
    }
    if let Err(e) = storage::check_access(&storage_config(config)) {
        findings.push(of_error(Impact::Unavailable, e.into()));
    }

    findings
}

/// Checks the main class of the JVM that this server replaces. Returns a finding if that class runs
/// a standalone server, while `config` describes an ensemble.
pub fn of_main_class(class: &str, config: &Config) -> Option<Finding> {
    let text = "ZooKeeperServerMain runs a standalone server, but the file describes an ensemble. Remove the server.N \
                lines to stay standalone";
    let is_refused = class.ends_with("ZooKeeperServerMain") && config.is_distributed();
    is_refused.then(|| Finding::new(Impact::CannotStart, text))
}

/// Warns of each enforced scheme that a stranger satisfies. A client needs only one of the schemes.
pub(crate) fn check_enforcement(config: &Config, findings: &mut Vec<Finding>) {
    for name in config.reloadable.enforced_schemes.iter() {
        let why = match name.as_str() {
            scheme::DIGEST => "accepts any invented user and password",
            scheme::IP => "accepts every address",
            _ => continue,
        };

        let text = format!(
            "enforce.auth.schemes keeps no stranger out, because the scheme {name} {why}. Enforce only sasl or x509, \
             or rely on ACLs (`ferrokeeper help security require-logins`)"
        );
        findings.push(Finding::new(Impact::Warning, text));
    }
}

/// Runs a part of the start, and logs its findings, even if it fails.
pub(crate) fn logged<T>(part: impl FnOnce(&mut Vec<Finding>) -> T) -> T {
    let mut findings = Vec::new();
    let result = part(&mut findings);
    findings.iter().for_each(log);
    result
}

pub fn log(Finding { impact, text, .. }: &Finding) {
    if impact.is_warning() {
        tracing::warn!("{text}");
    } else {
        tracing::info!("{text}");
    }
}

pub(crate) fn of_error(impact: Impact, error: ServerError) -> Finding {
    match error {
        ServerError::Config(why) => Finding::new(impact, why),
        _ => Finding::new(impact, format!("{error}{}", error.advice())),
    }
}

/// Reports and removes the TLS settings whose files the start needs and cannot open, so that the
/// rest can be checked.
fn without_unavailable_stores(mut config: Config, findings: &mut Vec<Finding>) -> Config {
    let mut is_unavailable = |tls: &Tls| {
        let before = findings.len();
        findings.extend(tls.stores().filter_map(unavailable_store));
        let is_unavailable = findings.len() > before;

        // These settings are about to be removed, so a key store that can be opened is checked
        // here.
        if is_unavailable
            && unavailable_store(&tls.key_store).is_none()
            && let Err(e) = store::read_keys(&tls.key_store)
        {
            findings.push(Finding::new(Impact::CannotStart, e));
        }
        is_unavailable
    };

    config
        .client_tls
        .take_if(|own| !own.is_spare && is_unavailable(&own.tls));
    config.quorum_tls.take_if(|own| is_unavailable(&own.tls));
    config.metrics.tls.take_if(|tls| is_unavailable(tls));
    config
}

fn unavailable_store(store: &TlsStore) -> Option<Finding> {
    let password = store.password_path.as_deref();
    unavailable(&format!("{}.location", store.key), &store.path)
        .or_else(|| unavailable(&format!("{}.passwordPath", store.key), password?))
}

/// Returns a finding if this machine lacks something that the SASL settings need: the JAAS file, or
/// what a Kerberos section in use refers to.
fn unavailable_for_sasl(config: &Sasl) -> Option<Finding> {
    let file = config.jaas_file.as_deref()?;
    if let Some(finding) = unavailable(JAAS_FILE, file) {
        return Some(finding);
    }

    // `sasl::accounts` reports a file that cannot be parsed.
    let jaas = Jaas::from_bytes(&std::fs::read(file).ok()?).ok()?;
    let members = config.members.as_ref();
    let learner = members
        .filter(|own| own.learner_requires)
        .map(|own| &own.learner_section);
    let server = members.map(|own| &own.server_section);

    [learner, server, Some(&config.clients_section)]
        .into_iter()
        .filter_map(|name| jaas.section(name?))
        .filter(|section| section.uses_kerberos())
        .find_map(|section| unavailable_for_kerberos(section, &config.kerberos))
}

/// Returns a finding about the first that is unavailable of `krb5.conf`, the section's keytab and
/// the GSSAPI library.
fn unavailable_for_kerberos(section: &Section, config: &Kerberos) -> Option<Finding> {
    let conf = || unavailable("java.security.krb5.conf", config.conf_file.as_deref()?);
    let keytab = || unavailable("keyTab", &section.keytab()?);
    let library = || match sasl::load_kerberos(config) {
        Err(e @ kerberos::Error::NoLibrary(_)) => Some(Finding::new(Impact::Unavailable, e)),
        // This process has not selected that krb5.conf, while a new server would.
        Err(e @ kerberos::Error::Config(_)) => {
            let text = format!("the Kerberos logins: {e}");
            Some(Finding::new(Impact::Unchecked, text))
        }
        _ => None,
    };

    conf().or_else(keytab).or_else(library)
}

/// Returns a finding if this process cannot open the file that the setting `key` names.
fn unavailable(key: &str, file: &Path) -> Option<Finding> {
    let why = match File::open(file).err()?.kind() {
        io::ErrorKind::NotFound if file.is_relative() => {
            "is not in the working directory: use the server's, or an absolute path".to_owned()
        }
        io::ErrorKind::NotFound => "is not on this machine".to_owned(),
        io::ErrorKind::PermissionDenied => "may not be read by this user".to_owned(),
        other => format!("cannot be opened: {other}"),
    };

    let text = format!("{key}: {} {why}", file.display());
    Some(Finding::new(Impact::Unavailable, text))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use config::{Config, Impact, SystemProperties, report};

    #[test]
    fn member_certificate_is_judged_as_the_other_members_would() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("zoo.cfg");
        let stores = concat!(env!("CARGO_MANIFEST_DIR"), "/../security/testdata");
        std::fs::write(dir.path().join("myid"), "1").unwrap();
        for (key, trusted, host, is_refused) in [
            ("server", "ca", "127.0.0.1", false),
            ("expired", "ca", "0.0.0.0", true),
            ("server", "chains/authority", "127.0.0.1", true),
            ("elsewhere", "ca", "127.0.0.1", true),
            ("elsewhere", "ca", "0.0.0.0", false),
            // The store has no CA, only the certificate of another member.
            ("server", "bob", "127.0.0.1", false),
        ] {
            let text = format!(
                "dataDir={}\nclientPort=2181\ninitLimit=5\nsyncLimit=2\nserver.1={host}:1:2\nserver.2=b:1:2\n\
                 sslQuorum=true\nssl.quorum.keyStore.location={stores}/{key}.pem\n\
                 ssl.quorum.trustStore.location={stores}/{trusted}.pem\n",
                dir.path().display()
            );
            std::fs::write(&path, text).unwrap();
            let (config, _) = Config::load(&path, &SystemProperties::default()).unwrap();
            let findings = super::check(&config);
            let mut impacts = findings.iter().map(|finding| finding.impact);
            assert_eq!(
                impacts.find(|impact| impact.keeps_server_out()),
                is_refused.then_some(Impact::CannotJoin),
                "{key}, {trusted}, {host}: {findings:?}"
            );
        }
        assert!(!dir.path().join("ferrokeeper").exists());
    }

    fn report_of(lines: &str) -> String {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("zoo.cfg");
        std::fs::write(&path, format!("dataDir=/nowhere\nclientPort=2181\n{lines}")).unwrap();
        report::check(&path, &SystemProperties::default(), super::check).text
    }

    #[test]
    fn session_key_in_place_of_its_file_is_hidden() {
        let key = "0123456789abcdef".repeat(4);
        for setting in ["sessionKey.issue", "sessionKey.accept"] {
            let text = report_of(&format!("{setting}={key}\n"));
            let told = format!("{setting}: (hidden) cannot be read");
            assert!(text.contains(&told) && !text.contains(&key), "{text}");
            let text = report_of(&format!("{setting}=/{key}=\n"));
            assert!(text.contains(&told) && !text.contains(&key), "{text}");
            let text = report_of(&format!("{setting}=/QxVT+ZK{key}\n"));
            assert!(text.contains(&told) && !text.contains(&key), "{text}");
            let text = report_of(&format!("{setting}=/nowhere/sessionKey{key}\n"));
            assert_eq!(text.matches(&key).count(), 2, "{text}");
        }
    }

    #[test]
    fn missing_relative_store_is_blamed_on_the_working_directory() {
        let text = report_of(
            "secureClientPort=2182\nssl.clientAuth=none\nssl.keyStore.location=key.pem\n",
        );
        let told = "ssl.keyStore.location: key.pem is not in the working directory";
        assert!(text.contains(told), "{text}");
    }

    #[test]
    fn config_can_be_checked_on_another_machine() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("zoo.cfg");
        let check = |text: &str| {
            let text =
                format!("dataDir=/nowhere\nclientPort=2181\ninitLimit=5\nsyncLimit=2\n{text}");
            std::fs::write(&path, text).unwrap();
            report::check(&path, &SystemProperties::default(), super::check)
        };
        let members = "server.4=a:2888:3888\nserver.5=b:2888:3888\nserver.6=c:2888:3888\n";
        let report = check(members);
        assert!(report.is_valid, "{}", report.text);
        let told = "/nowhere/myid is not on this machine, so this was checked as server 4";
        assert!(report.text.contains(told), "{}", report.text);

        let report = check("dynamicConfigFile=/nowhere/zoo.cfg.dynamic\n");
        assert!(report.is_valid, "{}", report.text);
        let told = "/nowhere/zoo.cfg.dynamic file is missing";
        assert!(report.text.contains(told), "{}", report.text);

        let quorum = format!(
            "{members}sslQuorum=true\nssl.quorum.keyStore.location=/nowhere/key.pem\n\
         ssl.quorum.trustStore.location=/nowhere/trust.pem\n"
        );
        let report = check(&quorum);
        assert!(report.is_valid, "{}", report.text);
        for store in [
            "keyStore.location: /nowhere/key.pem",
            "trustStore.location: /nowhere/trust.pem",
        ] {
            let told = format!("ssl.quorum.{store} is not on this machine");
            assert!(report.text.contains(&told), "{}", report.text);
        }

        let store = dir.path().join("key.pem");
        std::fs::write(&store, "no key").unwrap();
        let report = check(&quorum.replace("/nowhere/key.pem", &store.display().to_string()));
        assert!(!report.is_valid, "{}", report.text);
        let told = format!("ssl.quorum.keyStore.location: {}: ", store.display());
        assert!(report.text.contains(&told), "{}", report.text);
    }
}
