//! `ensemble.sh`: runs and manages the members of the Helm chart, one in each pod.
//!
//! The first pod founds the ensemble. Every other pod first follows without a vote, and then runs
//! `ensemble add` for itself, so the ensemble serves while it grows. The server keeps the
//! membership on the volume, beside zoo.cfg.
//!
//! | Variable | Value |
//! |---|---|
//! | `POD_NAME` | `ENSEMBLE_NAME-0` for the first pod, and so on; not set in a job |
//! | `ENSEMBLE_DOMAIN` | the DNS suffix of the pods' names |
//! | `ENSEMBLE_PORTS` | each member's quorum and election ports, such as `2888:3888` |
//! | `ENSEMBLE_FIRST_ID` | the first pod's server id |
//! | `ENSEMBLE_SIZE` | a file with the number of pods |
//! | `ENSEMBLE_PASSWORD` | the password of the user `super`, who changes the members |
//! | `ENSEMBLE_SEED` | instead of the password: a secret to derive the password from |
//! | `ENSEMBLE_SETTINGS` | a file with more lines for zoo.cfg, if any |
//! | `ENSEMBLE_TLS_PORT` | if the tools are to use TLS: the servers' TLS port, or in a job a file with that port |

mod certificates;
mod discovery;
mod members;
mod readiness;
mod settings;
mod start;
mod tool_tls;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use anyhow::{Context, Error, Result, bail, ensure};
use base::ids::ServerId;
use certificates::PemSecret;
use members::{Naming, Ordinal, Pod, PodState, ServingPod, Shrink};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use sha2::{Digest, Sha256};

use crate::entry_point::{Container, execute, write};
use crate::log;
use crate::variables::Variables;

const USAGE: &str = "usage:
  ensemble.sh start              starts this pod's server
  ensemble.sh shrink COUNT       removes all but the first COUNT members, before their pods are deleted
  ensemble.sh recover [--yes]    after the quorum is lost: makes this pod the only member, which the others then join
  ensemble.sh join [POD] [--yes] joins the ensemble of a pod that serves, and gives up whatever that pod lacks
  ensemble.sh admin ARGS         runs `ferrokeeper ARGS` against the ensemble, as the user `super`";

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long `shrink` keeps trying. Shorter than the job's deadline, at which Kubernetes deletes the
/// pod and its log.
const SHRINK_PATIENCE: Duration = Duration::from_mins(2);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);
/// The file that requests a recovery at the next start, and has the option for `ensemble recover`.
/// It is not on the volume, so the request ends with the pod.
const RECOVERY_REQUEST: &str = "/tmp/recover";
/// The chart's readiness probe fails while this file exists, and shows the text. With an image that
/// does not write the file, the probe only asks `/ready`.
const NOT_READY: &str = "/tmp/not-ready";

pub(crate) fn run(variables: Variables, arguments: &[OsString]) -> Result<()> {
    let chart = ChartContainer::new(variables)?;
    let texts = Vec::from_iter(
        arguments
            .iter()
            .map(|word| word.to_str().unwrap_or_default()),
    );
    match texts[..] {
        ["start"] => start::start(chart),
        ["background"] => chart.run_background_tasks(),
        ["shrink", count] => chart.shrink(count.parse::<NonZero<Ordinal>>().context(USAGE)?.get()),
        ["recover"] => chart.request_recovery(Confirmation::Ask),
        ["recover", "--yes"] => chart.request_recovery(Confirmation::Given),
        ["join"] => chart.request_join(None, Confirmation::Ask),
        ["join", "--yes"] => chart.request_join(None, Confirmation::Given),
        ["join", source] if !source.starts_with('-') => {
            chart.request_join(Some(source), Confirmation::Ask)
        }
        ["join", source, "--yes"] if !source.starts_with('-') => {
            chart.request_join(Some(source), Confirmation::Given)
        }
        ["admin", ..] => execute(chart.tool()?.args(&arguments[1..])),
        _ => bail!(USAGE),
    }
}

/// Whether the operator has yet to confirm a recovery or a join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Confirmation {
    Ask,
    /// The command line has `--yes`.
    Given,
}

/// What a container of the chart belongs to.
#[derive(Clone, Copy, PartialEq)]
enum Workload {
    /// A pod of the StatefulSet, which runs a server.
    Member,
    /// A backup job or a Helm hook, which only runs tools.
    Job,
}

/// A container of the chart: a member's, or a job's.
struct ChartContainer {
    container: Container,
    workload: Workload,
    naming: Naming,
    client_port: u16,
}

impl ChartContainer {
    fn new(variables: Variables) -> Result<ChartContainer> {
        Ok(ChartContainer {
            workload: match variables.get("POD_NAME") {
                Some(_) => Workload::Member,
                None => Workload::Job,
            },
            naming: Naming {
                stateful_set: variables.parse("ENSEMBLE_NAME")?,
                domain: variables.parse("ENSEMBLE_DOMAIN")?,
                first_id: ServerId(variables.parse::<u32>("ENSEMBLE_FIRST_ID")?.into()),
            },
            client_port: variables.parse("ZOO_PORT_NUMBER")?,
            container: Container::new(variables),
        })
    }

    fn variables(&self) -> &Variables {
        &self.container.variables
    }

    fn pod(&self) -> Result<Pod> {
        let parse = || {
            let (_, ordinal) = self.variables().get("POD_NAME")?.rsplit_once('-')?;
            let (quorum_port, election_port) =
                self.variables().get("ENSEMBLE_PORTS")?.split_once(':')?;
            Some(Pod {
                naming: self.naming.clone(),
                ordinal: ordinal.parse().ok()?,
                quorum_port: quorum_port.parse().ok()?,
                election_port: election_port.parse().ok()?,
                client_port: self.client_port,
            })
        };
        parse().context(
            "POD_NAME or ENSEMBLE_PORTS is missing or invalid: run this command in a member's pod",
        )
    }

    /// The number of pods, which can change while a pod runs.
    fn size(&self) -> Result<Ordinal> {
        let file: PathBuf = self.variables().parse("ENSEMBLE_SIZE")?;
        let size = fs::read_to_string(&file)
            .ok()
            .and_then(|text| text.trim().parse().ok());
        size.with_context(|| format!("cannot read the number of pods from {}", file.display()))
    }

    /// Returns the credentials `super:PASSWORD`. A seed is hashed, because it is a credential for
    /// Kubernetes and must not leave the pod.
    fn credentials(&self) -> Result<String> {
        let password = match self.variables().get("ENSEMBLE_SEED") {
            Some(seed) => password_from(seed),
            None => self.variables().parse("ENSEMBLE_PASSWORD")?,
        };
        Ok(format!("super:{password}"))
    }

    /// The variables for our program, with the SASL logins.
    fn tool_variables(&self) -> Result<Variables> {
        let mut variables = self.variables().clone();

        // A member's start has written the file.
        if self.workload == Workload::Job {
            self.container.write_jaas()?;
        }
        if self.container.jaas_file().is_file() {
            variables.add_flags("JVMFLAGS", &self.container.jaas_flag());
        }
        Ok(variables)
    }

    /// Builds a `ferrokeeper` command that connects to the ensemble as the super user, with TLS if
    /// the chart asks for that.
    fn tool(&self) -> Result<Command> {
        let mut variables = self.tool_variables()?;

        let tls_port = self.tls_port();
        if tls_port.is_none() && variables.get("ENSEMBLE_TLS_PORT").is_some() {
            log("the running release names no TLS port, so this job connects without TLS");
        }

        if tls_port.is_some() {
            let flags = tool_tls::client_flags(&variables)?;
            variables.add_flags("CLIENT_JVMFLAGS", &flags);
        }
        if tls_port.is_some() && self.workload == Workload::Job {
            variables.set("FERROKEEPER_SERVER", self.servers(self.size()?));
        } else if variables.get("FERROKEEPER_SERVER").is_none() {
            let own = format!("localhost:{}", self.tool_port());
            variables.set("FERROKEEPER_SERVER", own);
        }
        variables.set(
            "FERROKEEPER_AUTH",
            format!("digest:{}", self.credentials()?),
        );
        Ok(variables.command("ferrokeeper"))
    }

    /// The port at which the tools log in.
    fn tool_port(&self) -> u16 {
        self.tls_port().unwrap_or(self.client_port)
    }

    /// The servers' TLS port, if the tools are to use TLS. A job reads the port from a file of the
    /// release that runs, because a hook already has the values of the next release, which may only
    /// now turn TLS on.
    fn tls_port(&self) -> Option<u16> {
        let value = self.variables().get("ENSEMBLE_TLS_PORT")?;
        match self.workload {
            Workload::Member => value.parse().ok(),
            Workload::Job => fs::read_to_string(value).ok()?.trim().parse().ok(),
        }
    }

    /// The connect string of the first `count` pods.
    fn servers(&self, count: Ordinal) -> String {
        let port = self.tool_port();
        let addresses = (0..count).map(|ordinal| format!("{}:{port}", self.naming.host(ordinal)));
        Vec::from_iter(addresses).join(",")
    }

    /// Runs beside the server: makes the pod a voter and ready, and keeps the key stores up to
    /// date.
    fn run_background_tasks(&self) -> Result<()> {
        let pod = self.pod()?;
        thread::scope(|scope| {
            for secret in PemSecret::mounted() {
                scope.spawn(move || {
                    loop {
                        thread::sleep(RENEWAL_INTERVAL);
                        if let Err(error) = secret.update_key_store() {
                            log(format!("{error:#}"));
                        }
                    }
                });
            }
            self.join(&pod);
            self.become_ready(&pod)
        })
    }

    /// Waits until this pod's server follows, and gives it a vote. A failed attempt logs its
    /// reason, and is repeated.
    fn join(&self, pod: &Pod) {
        loop {
            if let PodState::Serving(members) = discovery::ask_server("localhost", self.client_port)
            {
                if members.is_voter(pod.id()) {
                    return;
                }
                // Each attempt reads the certificate, which may have been renewed.
                match self.addition(pod).map(|mut add| succeeds(&mut add)) {
                    Ok(true) => {}
                    Ok(false) => log("this pod has no vote yet: trying again"),
                    Err(error) => log(format!("this pod has no vote yet: {error:#}")),
                }
            }
            thread::sleep(RETRY_INTERVAL);
        }
    }

    /// Waits until the ensemble can rely on this pod, and then lets the readiness probe pass.
    fn become_ready(&self, pod: &Pod) -> Result<()> {
        let began = Instant::now();
        let mut logged = String::new();
        while let Err(why) = self.check_readiness(pod, began.elapsed()) {
            if why != logged {
                log(format!("this pod is not ready, because {why}"));
                logged = why;
            }
            thread::sleep(RETRY_INTERVAL);
        }

        log("this pod is ready");
        fs::remove_file(NOT_READY).with_context(|| format!("cannot remove {NOT_READY}"))
    }

    /// Asks this pod's server and the other voters for their reports, and DNS for this pod's name.
    fn check_readiness(&self, pod: &Pod, waited: Duration) -> Result<(), String> {
        let ask = |host: &str| discovery::ask_report(host, self.client_port);
        let own = ask("localhost").unwrap_or_default();

        let mut others = BTreeMap::new();
        if let Some(members) = &own.member.membership {
            for line in members.servers.values() {
                if line.id != pod.id()
                    && members.is_voter(line.id)
                    && let Some(ordinal) = self.naming.pod_of(line)
                {
                    others.insert(line.id, ask(&self.naming.host(ordinal)));
                }
            }
        }

        let look_up = || discovery::look_up_own_name(&self.naming.host(pod.ordinal));
        readiness::check(&own, &others, look_up, waited)
    }

    /// The command that adds this pod to the ensemble.
    fn addition(&self, pod: &Pod) -> Result<Command> {
        let address = format!(
            "{}:{}:{}",
            self.naming.host(pod.ordinal),
            pod.quorum_port,
            pod.election_port
        );
        let mut add = self.tool()?;
        add.args(["ensemble", "add", &pod.id().to_string(), &address]);
        add.arg(format!("--client-port={}", self.client_port));
        // The command prints a zoo.cfg with the super user's digest.
        add.stdout(Stdio::null());
        Ok(add)
    }

    /// Removes all but the first `wanted` pods from the ensemble.
    fn shrink(&self, wanted: Ordinal) -> Result<()> {
        // Before the first installation there is no such file.
        let size = self.size().unwrap_or(0);
        let hosts = Vec::from_iter((0..size.max(wanted)).map(|ordinal| self.naming.host(ordinal)));

        let began = Instant::now();
        loop {
            let pods = Vec::from_iter(
                hosts
                    .iter()
                    .map(|host| discovery::ask_server(host, self.client_port)),
            );

            match self.naming.shrink(size, wanted, &pods) {
                Shrink::Done => return Ok(()),
                Shrink::NoEnsemble => {
                    log("no server has a quorum, so no member was removed");
                    return Ok(());
                }
                _ if began.elapsed() > SHRINK_PATIENCE => bail!(
                    "the pods to be deleted may still be voters. Repair the ensemble with its {size} pods, and try \
                     again. To delete the pods anyway, pass --no-hooks to Helm: see \
                     `ferrokeeper help kubernetes scaling-down-fails`"
                ),
                Shrink::WaitForQuorum => {
                    log("waiting for a quorum, without which no member can leave")
                }
                Shrink::Remove(leaving) => {
                    let servers = self.servers(wanted);

                    // The quorum may need one of these until another, which is down, has left.
                    for id in leaving {
                        if !succeeds(self.tool()?.args([
                            "ensemble",
                            "remove",
                            &id.to_string(),
                            "--server",
                            &servers,
                        ])) {
                            log(format!("server {id} has not left yet"));
                        }
                    }
                }
            }

            thread::sleep(RETRY_INTERVAL);
        }
    }

    /// Shows what a recovery with this pod as the only member would do, and after the confirmation
    /// restarts the container to run the recovery. Refuses while any pod serves.
    fn request_recovery(&self, confirmation: Confirmation) -> Result<()> {
        // The tool would not find a pod that was added while this one was down.
        if let Some(serving) = self.serving_pods()?.first() {
            let host = self.naming.host(serving.ordinal);
            bail!(
                "the quorum is not lost: {host} is serving. If this pod stays out, and that one has the right data, run \
                 `ensemble.sh join` here"
            );
        }

        let option = format!("--voters={}", self.pod()?.id());
        self.preview(&option, &[])?;
        if confirmation == Confirmation::Ask {
            confirm()?;
        }
        restart_for(&option)
    }

    /// Lets this pod join one that serves, which the operator may have named.
    fn request_join(&self, named: Option<&str>, confirmation: Confirmation) -> Result<()> {
        let pod = self.pod()?;
        let source = pod.source_among(self.serving_pods()?, named);
        let source = source.map_err(Error::msg)?;
        let host = self.naming.host(source.ordinal);

        log(format!("this pod will join {host}"));
        let option = format!("--join={host}:{}", pod.election_port);
        self.preview(&option, &["--will-be-listed"])?;
        if confirmation == Confirmation::Ask {
            confirm()?;
        }

        // A server joins only an ensemble that lists it. The pod gets its vote once it has the
        // data.
        if !source.members.servers.contains_key(&pod.id()) {
            let server = format!("--server={host}:{}", self.tool_port());
            let is_listed = succeeds(self.addition(&pod)?.args(["--wait=0", &server]));
            ensure!(is_listed, "no recovery was requested");
        }
        restart_for(&option)
    }

    fn serving_pods(&self) -> Result<Vec<ServingPod>> {
        let ask = |ordinal| {
            let host = self.naming.host(ordinal);
            let PodState::Serving(members) = discovery::ask_server(&host, self.client_port) else {
                return None;
            };
            let report = discovery::ask_report(&host, self.client_port);
            Some(ServingPod {
                ordinal,
                members,
                ensemble: report.and_then(|report| report.member.ensemble),
            })
        };
        Ok((0..self.size()?).filter_map(ask).collect())
    }

    /// Shows what `ensemble recover` would do with this option.
    fn preview(&self, option: &str, more: &[&str]) -> Result<()> {
        let is_possible = succeeds(self.recovery(option)?.arg("--dry-run").args(more));
        ensure!(is_possible, "no recovery was requested");
        Ok(())
    }

    fn recovery(&self, option: &str) -> Result<Command> {
        let mut command = self.tool_variables()?.command("ferrokeeper");
        command
            .args(["ensemble", "recover", option])
            .arg(self.container.zoo_cfg_file());
        Ok(command)
    }
}

/// Requests `ensemble recover` with this option at the next start, and restarts the container. The
/// command needs a stopped server, and the container ends with the server.
fn restart_for(option: &str) -> Result<()> {
    write(Path::new(RECOVERY_REQUEST), option)?;
    log("restarting the container: its log has the result");
    kill(Pid::from_raw(1), Signal::SIGTERM).context("cannot stop the server")
}

fn password_from(seed: &str) -> String {
    let hash = Sha256::digest(format!("{seed}\n"));
    Vec::from_iter(hash[..16].iter().map(|byte| format!("{byte:02x}"))).concat()
}

fn confirm() -> Result<()> {
    log("Type yes to go on:");
    let line = io::stdin().lines().next().transpose()?;
    ensure!(
        line.unwrap_or_default().trim() == "yes",
        "not confirmed: nothing was changed"
    );
    Ok(())
}

/// Runs a tool, which prints its own errors.
fn succeeds(command: &mut Command) -> bool {
    let status = command
        .status()
        .inspect_err(|error| log(format!("cannot run ferrokeeper: {error}")));
    status.is_ok_and(|status| status.success())
}

#[cfg(test)]
mod tests {
    /// During an upgrade, pods and jobs of two releases log in to each other.
    #[test]
    fn password_is_that_of_earlier_releases() {
        assert_eq!(
            super::password_from("seed"),
            "4a6689419b00b11700c9b6246bcfa893"
        );
    }
}
