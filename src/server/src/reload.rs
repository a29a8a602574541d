//! Rereads zoo.cfg and the clients' JAAS accounts, and applies what `config::reload` takes from
//! them: all of it, or nothing. Open connections keep their identities, and the `enforce.auth.*`
//! under which they were accepted.

use std::error::Error;
use std::path::PathBuf;
use std::sync::Arc;

use admin::Status;
use admin::report::PendingSettings;
use admin::report::key_fingerprints::KeyFingerprints;
use base::locks::{Mutex, Rank};
use config::{Config, Invalid, Loaded, SystemProperties};
use connection::sasl::Mechanism;
use security::sasl::jaas::Jaas;
use telemetry::events::{ServerEvent, Text};

use crate::session_keys::NextKeys;
use crate::{findings, sasl};

/// The zoo.cfg of a running server.
pub(crate) struct ConfigFile {
    pub path: PathBuf,
    /// The system properties as of the start.
    properties: SystemProperties,
    /// The JAAS file as of the start.
    jaas: Option<Jaas>,
    /// Locked from before the files are read, so that an older read never replaces a newer one.
    in_force: Mutex<Config>,
    next_keys: Mutex<NextKeys>,
    status: Arc<Status>,
}

impl ConfigFile {
    /// Returns `None` without a file, and for one that can be read only once, such as a pipe.
    pub(crate) fn new(
        config: &Config,
        properties: &SystemProperties,
        jaas: Option<Jaas>,
        status: &Arc<Status>,
    ) -> Option<Arc<ConfigFile>> {
        Some(Arc::new(ConfigFile {
            path: config.source.path.clone().filter(|path| path.is_file())?,
            properties: properties.clone(),
            jaas,
            in_force: Rank::AboveLeaves.mutex(config.clone()),
            next_keys: Mutex::default(),
            status: status.clone(),
        }))
    }

    pub(crate) fn in_force(&self) -> Config {
        self.in_force.lock().clone()
    }

    /// Reads the file as a start would, and reports which of its settings are not in force. Blocks.
    pub(crate) fn read(&self) -> Result<Loaded, Invalid> {
        let in_force = self.in_force.lock();
        let loaded = Config::load(&self.path, &self.properties)?;
        self.report_pending(&in_force, &loaded.0);
        Ok(loaded)
    }

    /// Applies the files, and logs the outcome. Blocks.
    pub(crate) fn reload(&self) {
        let mut in_force = self.in_force.lock();
        let record = |text: &str| {
            self.status
                .context
                .events
                .record(ServerEvent::Reconfigured {
                    change: Text::new(text),
                    is_reload: true,
                });
        };

        match self.try_reload(&mut in_force) {
            Ok(changes) => {
                for change in &changes {
                    record(&format!("reloaded its settings: {change}"));
                }
                let count = changes.len();
                tracing::info!("SIGHUP: the settings are reloaded: {count} changed");
            }
            Err(why) => {
                record("refused to reload its settings: see its log");
                tracing::error!("SIGHUP: no setting is changed: {why}");
            }
        }
    }

    /// Rereads zoo.cfg, applies the reloadable settings, and returns a description of each change.
    /// Warns of settings that wait for a restart, even if the reload is refused.
    fn try_reload(&self, in_force: &mut Config) -> Result<Vec<String>, Box<dyn Error>> {
        let (on_disk, findings) = Config::load(&self.path, &self.properties)?;
        for finding in findings.iter().filter(|found| found.warns_of_line()) {
            tracing::warn!("{finding}");
        }

        let changes = self.apply(in_force, &on_disk);
        self.report_pending(in_force, &on_disk);

        let keys = self.status.pending_settings.lock().restart.clone();
        if !keys.is_empty() {
            let keys = Vec::from_iter(keys).join(", ");
            tracing::warn!("this server waits for a restart to apply {keys}");
        }
        changes
    }

    /// Puts the reloadable settings of `on_disk` in force, and rereads the clients' DIGEST-MD5
    /// accounts. Returns a description of each change. All checks come first, so an error changes
    /// nothing.
    fn apply(
        &self,
        in_force: &mut Config,
        on_disk: &Config,
    ) -> Result<Vec<String>, Box<dyn Error>> {
        let new = in_force.reloaded(on_disk)?;
        let changes = in_force.source.changes_to(&new.source);
        let mut changes = Vec::from_iter(changes.iter().map(ToString::to_string));

        let pipeline = &self.status.pipeline;
        let mut mechanism = pipeline.sasl().map(|sasl| sasl.mechanism.clone());
        match &mut mechanism {
            Some(Mechanism::DigestMd5(accounts)) => {
                let reread = sasl::reread_client_accounts(&new.sasl)?;
                if reread != *accounts {
                    changes.push("the JAAS accounts have changed".to_owned());
                }
                *accounts = reread;
            }
            None | Some(Mechanism::RefusedByFips)
                if new.reloadable.enforces_sasl() && !in_force.reloadable.enforces_sasl() =>
            {
                let why = "enforcing sasl needs a restart, because this server has started without SASL for clients";
                return Err(why.into());
            }
            _ => {}
        }

        findings::logged(|found| findings::check_enforcement(&new, found));
        self.status.context.reload(&new.reloadable);
        if let Some(mechanism) = mechanism {
            pipeline.replace_sasl(sasl::client_settings(&new, mechanism));
        }
        *self.status.reloaded_source.lock() = Some(new.source.clone());
        *in_force = new;
        Ok(changes)
    }

    /// Publishes in the server's status which settings, JAAS sections and session keys on disk are
    /// not in force.
    fn report_pending(&self, in_force: &Config, on_disk: &Config) {
        let mut pending = self.pending_sections(in_force).unwrap_or_default();
        pending
            .reload
            .extend(in_force.keys_awaiting_reload(on_disk));
        pending
            .restart
            .extend(in_force.keys_awaiting_restart(on_disk));

        let keys = KeyFingerprints::of(&self.status.context.settings.session_keys);
        let next_keys = self.next_keys.lock().read(on_disk);
        pending.session_keys = next_keys.filter(|next| *next != keys);

        *self.status.pending_settings.lock() = pending;
    }

    /// Rereads the JAAS file, and returns the sections that are not in force. Returns `None`
    /// without a JAAS file, and for an unusable one, which `findings` reports.
    fn pending_sections(&self, in_force: &Config) -> Option<PendingSettings> {
        let config = &in_force.sasl;
        let started = self.jaas.as_ref()?;
        let on_disk = sasl::read_jaas(config.jaas_file.as_deref()?).ok()?;

        let settings = self.status.pipeline.sasl();
        let clients = settings.as_ref().map(|settings| &settings.mechanism);
        Some(sasl::pending_sections(config, clients, started, &on_disk))
    }
}
