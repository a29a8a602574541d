//! The settings for SASL: the file with the accounts, who has to authenticate, and the ids of Kerberos users.

use std::path::PathBuf;

use super::Secret;

#[derive(Debug, Clone)]
pub struct Sasl {
    /// `java.security.auth.login.config`
    pub jaas_file: Option<PathBuf>,
    /// The section with the accounts of clients.
    pub clients_section: String,
    /// Clients have to authenticate by SASL, or the section was named. Then missing accounts give a warning.
    pub is_expected_of_clients: bool,
    /// Replaces the password that the file has for `super`.
    pub super_password: Option<Secret>,
    pub kerberos: Kerberos,
    /// `None`: members do not authenticate to one another.
    pub members: Option<SaslOfMembers>,
    /// `fips-mode`, if set. Only an explicit `true` refuses DIGEST-MD5. ZooKeeper 3.9.6 and later refuse DIGEST-MD5 by
    /// default, which would break installations that migrate from older releases.
    pub fips: Option<bool>,
}

/// Settings for Kerberos, used if the section for clients has its login module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Kerberos {
    /// `java.security.krb5.conf`
    pub conf_file: Option<PathBuf>,
    /// `java.security.krb5.realm`, which replaces the one in the file.
    pub default_realm: Option<String>,
    /// `security.auth_to_local`
    pub name_rules: String,
    pub removes_host: bool,
    pub removes_realm: bool,
}

/// `quorum.auth.*`
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SaslOfMembers {
    /// This server requires authentication on connections that it opens.
    pub learner_requires: bool,
    /// This server requires authentication on connections that it accepts.
    pub server_requires: bool,
    pub learner_section: String,
    pub server_section: String,
}
