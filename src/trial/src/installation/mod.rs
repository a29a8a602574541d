//! Checks the configuration as the running JVM sees it, and plans the switch. Follows the
//! handbook's page on migration.

mod jvm;
mod members;

use std::path::Path;

use config::{Config, Finding, Impact, SystemProperties};
use jvm::Jvm;
pub(crate) use members::Member;
use tools::Error;

use crate::findings::{Findings, Subject, Unchecked};

pub(crate) struct Installation {
    pub config: Config,
    /// The members that have responded.
    pub members: Vec<Member>,
    pub descriptors_max: Option<u64>,
}

impl Installation {
    /// `own` are the trial's properties, which win over the JVM's. Returns `None` if the server
    /// would refuse the configuration with which Java runs.
    pub(crate) fn check(
        file: &Path,
        own: &SystemProperties,
        findings: &mut Findings,
    ) -> Result<Option<Installation>, Error> {
        let jvm = jvm::find(file);
        let jvm = jvm.as_ref();
        let mut flags = jvm.map_or_else(Vec::new, |jvm| jvm.flags.clone());
        flags.extend(own.iter().map(|(name, value)| format!("-D{name}={value}")));
        let (config, mut found) = match Config::load(file, &SystemProperties::of_jvm(&flags)) {
            Err(invalid) if jvm.is_some() => {
                invalid
                    .errors
                    .into_iter()
                    .for_each(|error| findings.block(error.message));
                return Ok(None);
            }
            loaded => loaded?,
        };

        found.extend(check_start(&config, jvm, findings)?);
        for finding in found {
            classify(finding, file, jvm.is_some(), findings);
        }
        if context::settings::rules(&config).is_err() {
            return Ok(None);
        }

        check_client_tls(&config, findings);
        check_defaults(&config, &flags, findings);

        let wrong_class =
            jvm.and_then(|jvm| server::findings::of_main_class(&jvm.main_class, &config));
        let is_ensemble = config.is_distributed() && wrong_class.is_none();
        if let Some(finding) = wrong_class {
            classify(finding, file, jvm.is_some(), findings);
        }

        let installation = Installation {
            members: members::ask_all(&config, is_ensemble, findings),
            config,
            descriptors_max: jvm.and_then(|jvm| jvm.descriptors_max),
        };

        if installation.runs_3_4()
            && setting(&installation.config, "4lw.commands.whitelist").is_none()
        {
            findings.block(
                "set 4lw.commands.whitelist to what your probes and monitoring send: 3.4 allows ruok, mntr and most \
                 others by default, and Ferrokeeper only srvr",
            );
        }
        Ok(Some(installation))
    }

    /// ZooKeeper 3.4 cannot be in one ensemble with Ferrokeeper.
    fn runs_3_4(&self) -> bool {
        self.members
            .iter()
            .any(|member| member.version.starts_with("3.4."))
    }

    /// The steps of the switch itself.
    pub(crate) fn switch(&self) -> Vec<String> {
        let change = "make the start script use /usr/lib/ferrokeeper/bin/java (any link named java to this program)";
        let file = self
            .config
            .source
            .path
            .as_deref()
            .unwrap_or(Path::new("zoo.cfg"))
            .display();
        let wait = format!("run `ferrokeeper ensemble --server {file} --wait 10m`");

        if !self.config.is_distributed() {
            vec![format!("stop the server, {change}, and start the server")]
        } else if self.runs_3_4() {
            vec![format!("stop all members, {change}, and start them"), wait]
        } else {
            let repeat = "repeat with each other member, and with the leader last. Remove snapshotSizeFactor once you \
                          will not go back"
                .to_owned();
            vec![
                format!("run `ferrokeeper backup {file} DIR`"),
                "set snapshotSizeFactor=-1 on all members, and restart them one at a time"
                    .to_owned(),
                format!("stop one follower, {change}, and start that member"),
                wait,
                repeat,
            ]
        }
    }
}

/// Lists a finding as a step, a doubt or a blocker. `has_jvm`: the check has run as the server's
/// user.
fn classify(finding: Finding, file: &Path, has_jvm: bool, findings: &mut Findings) {
    let Finding { impact, text, line } = finding;
    match impact {
        Impact::Echo | Impact::Hint | Impact::Harmless => {}
        Impact::Warning => findings.step(text),
        Impact::UnknownKey => {
            let line = line.map_or(String::new(), |line| format!("line {line} of "));
            findings.step(format!("check {line}{}: unknown key", file.display()))
        }
        Impact::Unavailable if has_jvm => findings.block(format!("as the server's user: {text}")),
        Impact::Unavailable | Impact::Unchecked => findings.doubt(text),
        Impact::RefusesLogins | Impact::CannotJoin | Impact::CannotStart => findings.block(text),
    }
}

/// Returns what a server would find that starts in the JVM's place.
///
/// The JVM's `krb5.conf` is not selected. That file can name libraries to load, and this process
/// can become root again, so root must choose the file by `KRB5_CONFIG`.
fn check_start(
    config: &Config,
    jvm: Option<&Jvm>,
    findings: &mut Findings,
) -> Result<Vec<Finding>, Error> {
    let check = || server::findings::check(config);
    let found = if let Some(jvm) = jvm {
        jvm.in_its_place(check).map_err(|e| {
            format!("cannot act as the server's user: {e}. Run the trial as that user")
        })?
    } else {
        findings.skip(Subject::Installation, Unchecked::NoJvm, 1);
        findings.doubt("repeat the trial as root beside the running server: its flags and its user are not known");
        check()
    };
    Ok(found)
}

fn check_client_tls(config: &Config, findings: &mut Findings) {
    let is_unified = config.client_tls.as_ref().is_some_and(|tls| tls.unified);
    let is_secure = config.secure_client_address.is_some() || config.membership.has_secure_ports();
    for (key, is_set) in [
        ("secureClientPort", is_secure),
        ("client.portUnification", is_unified),
    ] {
        if is_set {
            findings.doubt(format!(
                "test the TLS clients of {key}: TLS traffic cannot be compared"
            ));
        }
    }
}

/// Asks for a decision wherever the installation relies on a default that is different here.
fn check_defaults(config: &Config, flags: &[String], findings: &mut Findings) {
    let has_flag = |prefix| flags.iter().any(|flag| flag.starts_with(prefix));
    if config.admin.enabled && !config.admin.is_address_explicit {
        findings.step("set admin.serverAddress: 0.0.0.0 if other hosts use the AdminServer, and otherwise 127.0.0.1");
    }
    if setting(config, "autopurge.purgeInterval").is_none() {
        findings.step(
            "set autopurge.purgeInterval: the hours of snapshots and logs to keep, or 0 for all",
        );
    }
    if has_flag("-Xmx") && config.memory_limit_bytes.is_none() {
        findings.step("set memory.limit if the machine is shared: -Xmx will have no effect");
    }
    if has_flag("-Dcom.sun.net.ssl.checkRevocation=true") && setting(config, "ssl.crl").is_none() {
        findings.step("set ssl.crl=false and ssl.quorum.crl=false, unless all certificates have a reachable CRL");
    }
}

/// The text of a setting that the operator has written, in the file or as a flag.
fn setting(config: &Config, key: &str) -> Option<String> {
    let entries = config::properties::parse(config.source.text.as_bytes()).ok()?;
    let in_file = entries.into_iter().map(|entry| (entry.key, entry.value));
    let mut all = config.source.properties.iter().cloned().chain(in_file);
    let (_, value) = all.rfind(|(name, _)| name.trim_start_matches("zookeeper.") == key)?;
    Some(value)
}
