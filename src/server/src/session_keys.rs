//! Reads the files that `sessionKey.issue` and `sessionKey.accept` name.
//!
//! Only a start puts keys in force. A client learns its password when it connects, and a reload
//! closes no connection. So after a reload, a member's clients would hold passwords that its
//! settings no longer show.

use std::path::PathBuf;

use admin::report::key_fingerprints::KeyFingerprints;
use config::{Config, Finding, Impact, SessionKeyFiles};
use datatree::session::password::{SessionKey, SessionKeys};
use security::session_key::{KeyFileError, SessionSecret};

/// The contents of the files. `None` stands for ZooKeeper's passwords.
#[derive(Default, PartialEq)]
pub(crate) struct SessionSecrets {
    issue: Option<SessionSecret>,
    accept: Option<SessionSecret>,
}

impl SessionSecrets {
    pub(crate) fn read(config: &Config) -> Result<SessionSecrets, Finding> {
        let files = &config.auth.session_keys;
        Ok(SessionSecrets {
            issue: read("sessionKey.issue", files.issue.as_ref())?,
            accept: read("sessionKey.accept", files.accept.as_ref())?,
        })
    }

    pub(crate) fn derive_keys(&self) -> SessionKeys {
        let derive = |secret: &Option<SessionSecret>| match secret {
            Some(secret) => SessionKey::secret(&secret.derive_key()),
            None => SessionKey::ZooKeeper,
        };
        SessionKeys {
            issue: derive(&self.issue),
            accept: derive(&self.accept),
        }
    }
}

/// Reads the key file that `setting` names, if there is one. The finding about an unusable file
/// hides a value that may be a key instead of a path.
fn read(setting: &str, file: Option<&PathBuf>) -> Result<Option<SessionSecret>, Finding> {
    let Some(file) = file else {
        return Ok(None);
    };

    SessionSecret::read(file).map(Some).map_err(|e| {
        let impact = match e {
            KeyFileError::Unreadable(_) => Impact::Unavailable,
            KeyFileError::Invalid => Impact::CannotStart,
        };
        let value = file.to_string_lossy();
        let name = SessionKeyFiles::redacted(&value);
        Finding::new(impact, format!("{setting}: {name} {e}"))
    })
}

/// A cache for the fingerprints of the keys that the next start would use. Anybody can cause a
/// self-check, so the keys are derived only after a change.
#[derive(Default)]
pub(crate) struct NextKeys {
    secrets: SessionSecrets,
    fingerprints: KeyFingerprints,
}

impl NextKeys {
    /// Rereads the key files, and returns the fingerprints of their keys. Returns `None` if a file
    /// is unusable, which `findings` reports.
    pub(crate) fn read(&mut self, on_disk: &Config) -> Option<KeyFingerprints> {
        let secrets = SessionSecrets::read(on_disk).ok()?;
        if secrets != self.secrets {
            self.fingerprints = KeyFingerprints::of(&secrets.derive_keys());
            self.secrets = secrets;
        }
        Some(self.fingerprints)
    }
}
