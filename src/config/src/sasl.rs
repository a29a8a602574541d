//! SASL settings: the JAAS file, which parties must authenticate, and the mapping of Kerberos
//! principals to ids.

use std::path::PathBuf;

use crate::Secret;

#[derive(Debug, Clone)]
pub struct Sasl {
    /// `java.security.auth.login.config`
    pub jaas_file: Option<PathBuf>,
    /// The JAAS section with the client accounts.
    pub clients_section: String,
    /// SASL is enforced for clients, or the section was named explicitly. Missing accounts then
    /// cause a warning.
    pub is_expected_of_clients: bool,
    /// Overrides the JAAS file's password for `super`.
    pub super_password: Option<Secret>,
    pub kerberos: Kerberos,
    /// `None`: members do not authenticate to one another.
    pub members: Option<QuorumSasl>,
    /// `fips-mode`, if set. Only an explicit `true` refuses DIGEST-MD5. ZooKeeper 3.9.6 and later
    /// refuse DIGEST-MD5 by default, which would break installations that migrate from older
    /// releases.
    pub fips: Option<bool>,
}

/// Kerberos settings, used if a JAAS section has the Kerberos login module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Kerberos {
    /// `java.security.krb5.conf`
    pub conf_file: Option<PathBuf>,
    /// `java.security.krb5.realm`, which overrides the realm in the file.
    pub default_realm: Option<String>,
    /// `security.auth_to_local`
    pub name_rules: String,
    pub removes_host: bool,
    pub removes_realm: bool,
}

/// `quorum.auth.*`
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuorumSasl {
    /// Authentication is required on outgoing connections.
    pub learner_requires: bool,
    /// Authentication is required on incoming connections.
    pub server_requires: bool,
    pub learner_section: String,
    pub server_section: String,
    /// `quorum.auth.kerberos.servicePrincipal`: the principal of the member that is dialled.
    pub service_principal: String,
    /// `kerberos.canonicalizeHostNames`
    pub canonicalizes_hosts: bool,
}
