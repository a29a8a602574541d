//! The result of a self-check, which is part of the member's report. Anybody may read it, so no
//! text names a file.

use std::collections::BTreeMap;

use base::ids::ServerId;
use base::time::Millis;
use serde::{Deserialize, Serialize};

/// Why something fails, or `None` if it works.
pub type Fault = Option<String>;

/// The fault of a connection that is refused. Members of all versions send this text.
pub(crate) const REFUSED: &str = "connection refused";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SelfCheckReport {
    /// A check of another member that began before this one started is out of date.
    pub uptime: Millis,
    /// The values in force of the settings that should be equal on all members.
    pub settings: BTreeMap<String, String>,
    pub protections: Protections,
    /// The members that have told this one that they accept probes.
    pub offers: Vec<ServerId>,
    pub latest: Option<Check>,
}

/// What protects the member's client ports now. Version 0.4.0 reports none of these.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Protections {
    pub requires_login: Option<bool>,
    /// A client can log in by SASL, with a password or with Kerberos.
    pub has_accounts: Option<bool>,
    /// The plaintext port is closed, or listens on a loopback address.
    pub refuses_remote_plaintext: Option<bool>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Check {
    /// How long ago the check began.
    pub age: Millis,
    /// Why the member would not start.
    pub start: Fault,
    /// Why the running member could not take part in an election.
    pub vote: Fault,
    /// Why the running member could not lead.
    pub lead: Fault,
    /// Why the member cannot tell whether it would come back.
    pub doubts: Vec<String>,
    pub probes: Vec<Probe>,
    /// The voters that are not known to accept probes, or with which the probes leave a connection
    /// untried.
    pub skipped: Vec<ServerId>,
}

/// What a member has found by dialling one voter.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Probe {
    pub voter: ServerId,
    pub now: Ports,
    /// With the addresses and credentials of the dialling member's next start.
    pub after_own_restart: Ports,
    /// With the credentials of the voter's next start.
    pub after_voters_restart: Ports,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Ports {
    pub election: Fault,
    pub quorum: Fault,
}
