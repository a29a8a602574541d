//! For `config check`: opens the files that a configuration refers to, as the server would. The check may run on a
//! different machine than the server, so a missing file is only a warning.

use std::fs::File;
use std::io;
use std::path::Path;

use config::report::FileProblem;
use config::{Config, Kerberos, Sasl, Tls, TlsStore};
use security::kerberos;
use security::sasl::jaas::{Jaas, Section};
use security::tls::context::TlsContext;
use security::tls::store;

use crate::sasl;

pub fn check(config: &Config) -> Vec<FileProblem> {
    let clients = config.client_tls.as_ref().filter(|tls| !tls.is_spare);
    let clients = clients.map(|clients| &clients.tls);
    let members = config.quorum_tls.as_ref().map(|members| &members.tls);
    // The AdminServer's stores are not checked: they are the quorum's, and the server starts even if the AdminServer
    // cannot use them.
    let sets = [clients, members, config.metrics.tls.as_ref()]
        .into_iter()
        .flatten();
    let mut doubts: Vec<FileProblem> = sets.flat_map(tls).collect();
    doubts.extend(jaas(&config.sasl));
    doubts
}

fn tls(settings: &Tls) -> Vec<FileProblem> {
    let mut doubts: Vec<FileProblem> = settings.stores().filter_map(cannot_be_opened).collect();
    let wrong = if doubts.is_empty() {
        // Check that the key matches its certificate.
        TlsContext::new(settings.clone()).err()
    } else if cannot_be_opened(&settings.key_store).is_none() {
        store::read_keys(&settings.key_store).err()
    } else {
        None
    };
    doubts.extend(wrong.map(|e| FileProblem::Error(e.to_string())));
    doubts
}

fn cannot_be_opened(store: &TlsStore) -> Option<FileProblem> {
    let password = store.password_path.as_deref();
    missing(&format!("{}.location", store.key), &store.path)
        .or_else(|| missing(&format!("{}.passwordPath", store.key), password?))
}

fn jaas(config: &Sasl) -> Option<FileProblem> {
    let file = config.jaas_file.as_deref()?;
    let key = "java.security.auth.login.config";
    if let Some(problem) = missing(key, file) {
        return Some(problem);
    }
    // The server's own checks report a file that cannot be parsed.
    let jaas = std::fs::read(file)
        .ok()
        .and_then(|bytes| Jaas::from_bytes(&bytes).ok());
    let members = config.members.iter();
    let names = members.flat_map(|own| [&own.learner_section, &own.server_section]);
    let sections = names
        .chain([&config.clients_section])
        .filter_map(|name| jaas.as_ref()?.section(name));
    let mut logins = sections.filter(|section| section.uses_kerberos());
    logins
        .find_map(|section| kerberos_is_unavailable(section, &config.kerberos))
        .or_else(|| {
            let error = sasl::accounts(config).err()?;
            Some(FileProblem::Error(format!("{key}: {error}")))
        })
}

/// A warning if this machine lacks something that the section needs, so that the login cannot be checked.
fn kerberos_is_unavailable(section: &Section, config: &Kerberos) -> Option<FileProblem> {
    let conf = || missing("java.security.krb5.conf", config.conf_file.as_deref()?);
    let keytab = || missing("keyTab", &section.keytab()?);
    let library = || match sasl::select_krb5_conf(config).and_then(|()| kerberos::default_realm()) {
        Err(e @ (kerberos::Error::Config(_) | kerberos::Error::NoLibrary(_))) => Some(
            FileProblem::Warning(format!("the Kerberos logins were not checked: {e}")),
        ),
        _ => None,
    };
    conf().or_else(keytab).or_else(library)
}

fn missing(key: &str, file: &Path) -> Option<FileProblem> {
    let why = match File::open(file).err()?.kind() {
        io::ErrorKind::NotFound => "is not on this machine".to_owned(),
        io::ErrorKind::PermissionDenied => "may not be read by this user".to_owned(),
        other => format!("cannot be opened: {other}"),
    };
    let file = file.display();
    Some(FileProblem::Warning(format!(
        "{key}: {file} {why}, so it was not checked"
    )))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use config::{SystemProperties, report};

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
