//! For `config check`: opens the files that a configuration names as the server would. The check may run on another
//! machine than the server, so a missing file is only a warning.

use std::fs::File;
use std::io;
use std::path::Path;

use crate::config::report::Doubt;
use crate::config::{Config, Tls, TlsStore};
use crate::sasl::jaas::Jaas;
use crate::tls::context::Context;
use crate::tls::store;

pub fn check(config: &Config) -> Vec<Doubt> {
    let clients = config.client_tls.as_ref().filter(|tls| !tls.is_spare);
    let clients = clients.map(|clients| &clients.tls);
    let members = config.quorum_tls.as_ref().map(|members| &members.tls);
    // The AdminServer uses the stores of the members, and does without them if they cannot be used.
    let sets = [clients, members, config.metrics.tls.as_ref()]
        .into_iter()
        .flatten();
    let mut doubts: Vec<Doubt> = sets.flat_map(tls).collect();
    doubts.extend(config.sasl.jaas_file.as_deref().and_then(jaas));
    doubts
}

fn tls(settings: &Tls) -> Vec<Doubt> {
    let mut doubts: Vec<Doubt> = settings.stores().filter_map(cannot_be_opened).collect();
    if doubts.is_empty() {
        // Does the key fit its certificate?
        let wrong = Context::new(settings.clone()).err();
        doubts.extend(wrong.map(|e| Doubt::Error(e.to_string())));
    } else if cannot_be_opened(&settings.key_store).is_none() {
        let wrong = store::read_keys(&settings.key_store).err();
        doubts.extend(wrong.map(|e| Doubt::Error(e.to_string())));
    }
    doubts
}

fn cannot_be_opened(store: &TlsStore) -> Option<Doubt> {
    let password = store.password_path.as_deref();
    missing(&format!("{}.location", store.key), &store.path)
        .or_else(|| missing(&format!("{}.passwordPath", store.key), password?))
}

fn jaas(file: &Path) -> Option<Doubt> {
    let key = "java.security.auth.login.config";
    if let Some(doubt) = missing(key, file) {
        return Some(doubt);
    }
    let text = std::fs::read_to_string(file).map_err(|e| e.to_string());
    let parsed = text.and_then(|text| Jaas::parse(&text).map_err(|e| e.to_string()));
    let why = parsed.err()?;
    Some(Doubt::Error(format!("{key}: {}: {why}", file.display())))
}

fn missing(key: &str, file: &Path) -> Option<Doubt> {
    let why = match File::open(file).err()?.kind() {
        io::ErrorKind::NotFound => "is not on this machine".to_owned(),
        io::ErrorKind::PermissionDenied => "may not be read by this user".to_owned(),
        other => format!("cannot be opened: {other}"),
    };
    let file = file.display();
    Some(Doubt::Warning(format!(
        "{key}: {file} {why}, so it was not checked"
    )))
}
