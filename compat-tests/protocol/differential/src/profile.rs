//! The configurations in which both servers are compared.

#[derive(Clone, Copy)]
pub(crate) struct Profile {
    pub name: &'static str,
    /// Lines of zoo.cfg, the same for both servers.
    pub lines: &'static [&'static str],
    /// Quotas are enforced. Java checks them against committed usage, so writes are not pipelined.
    pub enforces_quota: bool,
    pub covers: Covers,
    /// The servers are ensembles: requests that would make members diverge or stop are not sent.
    pub ensemble: bool,
    /// The scripts use ClickHouse Keeper's extensions.
    pub extensions: bool,
}

/// What a long run of a configuration must have exercised; see `Coverage::gaps`.
#[derive(Clone, Copy)]
pub(crate) enum Covers {
    /// Every operation, error code and notification type of ZooKeeper, except for quotas.
    Protocol,
    Quotas,
    Extensions,
    Nothing,
}

/// Session expiry and container cleanup must not happen, because their timing would differ between
/// two runs.
pub(crate) const COMMON: &[&str] = &["minSessionTimeout=60000", "maxSessionTimeout=600000"];

/// Properties that zoo.cfg cannot set.
pub(crate) const JVMFLAGS: &str = "-Dznode.container.checkIntervalMs=86400000";

const PROFILES: &[Profile] = &[
    Profile {
        name: "plain",
        lines: &[
            "extendedTypesEnabled=true",
            "DigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU=",
        ],
        enforces_quota: false,
        covers: Covers::Protocol,
        ensemble: false,
        extensions: false,
    },
    Profile {
        name: "quota",
        lines: &[
            "extendedTypesEnabled=true",
            "enforceQuota=true",
            "forceSync=no",
            "reconfigEnabled=true",
            "DigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU=",
        ],
        enforces_quota: true,
        covers: Covers::Quotas,
        ensemble: false,
        extensions: false,
    },
    Profile {
        name: "sha256",
        lines: &[
            "forceSync=no",
            "DigestAuthenticationProvider.digestAlg=SHA-256",
            "DigestAuthenticationProvider.superDigest=super:wjySwxg860UATFtciuZ1lpzrCHrPeov6SPu/ZD56uig=",
        ],
        enforces_quota: false,
        covers: Covers::Nothing,
        ensemble: false,
        extensions: false,
    },
    Profile {
        name: "keeper",
        lines: &[
            "extendedTypesEnabled=true",
            "forceSync=no",
            "DigestAuthenticationProvider.superDigest=super:D/InIHSb7yEEbrWz8b9l71RjZJU=",
        ],
        enforces_quota: false,
        covers: Covers::Extensions,
        ensemble: false,
        extensions: true,
    },
];

/// Omitted for ensembles, where scripts could otherwise change the membership.
const RECONFIG: &str = "reconfigEnabled=true";

impl Profile {
    pub(crate) fn of_ensemble(self) -> Profile {
        Profile {
            ensemble: true,
            ..self
        }
    }

    pub(crate) fn lines(&self) -> impl Iterator<Item = &'static str> {
        let ensemble = self.ensemble;
        let all = COMMON.iter().chain(self.lines).copied();
        all.filter(move |line| !ensemble || *line != RECONFIG)
    }

    pub(crate) fn named(name: &str) -> Option<Profile> {
        PROFILES.iter().copied().find(|p| p.name == name)
    }
}
