//! The part of a member's report that tells its session keys apart from others, without revealing
//! them.

use std::fmt;

use datatree::session::password::SessionKeys;
use serde::{Deserialize, Serialize};

/// Identifies a member's keys in its report. `None` stands for ZooKeeper's passwords.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyFingerprints {
    pub(crate) issue: Option<u32>,
    pub(crate) accept: Option<u32>,
}

impl KeyFingerprints {
    pub fn of(keys: &SessionKeys) -> KeyFingerprints {
        KeyFingerprints {
            issue: keys.issue.fingerprint(),
            accept: keys.accept.fingerprint(),
        }
    }

    /// Whether clients can move in both directions.
    pub(crate) fn is_compatible_with(self, other: KeyFingerprints) -> bool {
        self.issue == other.issue || (self.accept == other.issue && other.accept == self.issue)
    }
}

impl fmt::Display for KeyFingerprints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name =
            |key: Option<u32>| key.map_or("zookeeper".to_owned(), |key| format!("{key:08x}"));
        write!(f, "the session key {}", name(self.issue))?;
        if self.accept != self.issue {
            write!(f, ", and also accepts {}", name(self.accept))?;
        }
        Ok(())
    }
}
