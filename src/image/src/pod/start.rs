//! The start of a member's pod. zoo.cfg is generated anew from the chart's values, and only the
//! members are kept.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::{fs, thread};

use anyhow::{Context, Result};
use base::atomic_file;
use config::{is_membership_key, properties};
use datatree::auth::digest::{self, Algorithm};
use platform::signals::{self, Signal};
use proto::membership::Membership;
use storage::{Contents, INITIALIZE};

use super::members::{Pod, PodState, Start};
use super::{
    ChartContainer, NOT_READY, RECOVERY_REQUEST, RETRY_INTERVAL, certificates, discovery, settings,
    succeeds,
};
use crate::directories::Directories;
use crate::entry_point::{SERVER_COMMAND, create_dir, execute, write};
use crate::log;
use crate::volumes::{entries, file_name};

/// An old volume may have its zoo.cfg under this name, if a start was interrupted there.
const PREVIOUS_ZOO_CFG: &str = "zoo.cfg.before";

/// Starts a member's pod: prepares the directories, finds the members, writes zoo.cfg, runs a
/// requested recovery, spawns the process that gets the pod a vote, and executes the server.
pub(super) fn start(mut chart: ChartContainer) -> Result<()> {
    let pod = chart.pod()?;
    let container = &mut chart.container;
    let directories = container.choose(&container.request())?;
    let conf_dir = container.conf_dir().to_owned();
    create_dir(&conf_dir)?;
    container.create(&directories)?;
    container.prepare_server(&directories)?;
    container.variables.set("ZOO_SERVER_ID", pod.id());
    certificates::prepare(&mut container.variables)?;

    rename_stored_members(&pod, &conf_dir, &directories.data.path)?;
    let mut member_lines = stored_member_lines(&conf_dir)?;
    if member_lines.is_empty() {
        member_lines = find_members(&chart, &pod, &directories)?.file_lines();
    }
    write_zoo_cfg(&chart, &directories, member_lines)?;
    atomic_file::remove(&conf_dir.join(PREVIOUS_ZOO_CFG))?;
    chart.container.write_my_id(&directories)?;

    // A request is valid for one start.
    if let Ok(option) = fs::read_to_string(RECOVERY_REQUEST)
        && fs::remove_file(RECOVERY_REQUEST).is_ok()
        && !succeeds(chart.recovery(&option)?.arg("--yes"))
    {
        log("the recovery has failed: starting the server without it");
    }

    let why = "the pod has no vote yet, or not all other pods reach it: see its log\n";
    write(Path::new(NOT_READY), why)?;
    let background = chart
        .variables()
        .command("ferrokeeper")
        .args(["image", "ensemble", "background"])
        .spawn();
    background.context("cannot start the process that joins the ensemble")?;
    // The server inherits that child, and never waits for it. Ignoring the signal prevents a
    // zombie.
    signals::ignore(Signal::SIGCHLD);

    let [program, argument] = SERVER_COMMAND;
    execute(chart.variables().command(program).arg(argument))
}

/// Gives the members on a volume from another namespace or release the names that the pods have
/// now.
fn rename_stored_members(pod: &Pod, conf_dir: &Path, data_dir: &Path) -> Result<()> {
    let lists_members = |file: &PathBuf| {
        let name = file_name(file);
        ["zoo.cfg", PREVIOUS_ZOO_CFG].contains(&name) || name.contains(".dynamic.")
    };
    let files = [conf_dir, data_dir]
        .into_iter()
        .flat_map(entries)
        .filter(lists_members);
    let mut stored =
        Vec::from_iter(files.filter_map(|file| Some((fs::read_to_string(&file).ok()?, file))));

    // The files that show the former names come last, so that the next start completes an
    // interrupted renaming.
    stored.sort_by_key(|(text, _)| pod.former_naming(text).is_some());
    let Some(former) = stored.last().and_then(|(text, _)| pod.former_naming(text)) else {
        return Ok(());
    };

    log(format!(
        "this volume comes from {}: giving the members their present names",
        former.host(pod.ordinal)
    ));
    stored
        .iter()
        .try_for_each(|(text, file)| write(file, &pod.rename(text, &former)))
}

/// The lines of the last zoo.cfg that list the members, or that name the file in which the server
/// keeps them.
fn stored_member_lines(conf_dir: &Path) -> Result<Vec<String>> {
    for file in ["zoo.cfg", PREVIOUS_ZOO_CFG].map(|name| conf_dir.join(name)) {
        let unreadable = || format!("cannot read the members from {}", file.display());
        let bytes = match fs::read(&file) {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            read => read.with_context(unreadable)?,
        };

        let mut entries = properties::parse(&bytes).with_context(unreadable)?;
        entries.retain(|entry| is_membership_key(&entry.key) || entry.key == "dynamicConfigFile");
        return Ok(entries
            .iter()
            .map(|entry| format!("{}={}", entry.key, entry.value))
            .collect());
    }
    Ok(Vec::new())
}

/// Asks the other pods until [`Pod::first_start`] has a decision.
fn find_members(
    chart: &ChartContainer,
    pod: &Pod,
    directories: &Directories,
) -> Result<Membership> {
    let admin_port = chart.variables().parse("ZOO_ADMIN_SERVER_PORT_NUMBER")?;
    let has_data = Contents::of(&directories.data.path).has_tree
        || Contents::of(&directories.log.path).has_log;
    let _announcement = (!has_data)
        .then(|| discovery::announce_new(admin_port))
        .transpose()?;

    let mut logged = None;
    loop {
        let size = chart.size()?;
        let hosts = (0..size)
            .filter(|other| *other != pod.ordinal)
            .map(|other| pod.naming.host(other));
        let others = Vec::from_iter(
            hosts.map(|host| discovery::ask_pod(&host, pod.client_port, admin_port)),
        );

        match pod.first_start(has_data, size, &others) {
            Start::Join(members) => return Ok(members),
            Start::Bootstrap(members) => {
                log("founding a new ensemble, because no pod has data");
                write(&directories.log.path.join(INITIALIZE), "")?;
                return Ok(members);
            }
            Start::Wait if logged.as_ref() == Some(&others) => {}
            Start::Wait => log(describe_wait(logged.insert(others))),
        }
        thread::sleep(RETRY_INTERVAL);
    }
}

fn describe_wait(others: &[PodState]) -> String {
    let count = |state| others.iter().filter(|other| **other == state).count();
    format!(
        "this pod has no data, and waits for an ensemble. The other pods: {} new, {} unreachable, {} without a quorum. \
         If most volumes are lost, or the data comes from a single server, see \
         `ferrokeeper help kubernetes-recovery the-quorum-is-lost`",
        count(PodState::New),
        count(PodState::Unreachable),
        count(PodState::WithoutQuorum),
    )
}

fn write_zoo_cfg(
    chart: &ChartContainer,
    directories: &Directories,
    member_lines: Vec<String>,
) -> Result<()> {
    const WHITELIST: &str = "4lw.commands.whitelist";
    let mut generated = chart
        .container
        .generate(&directories.data.path, &directories.log.path)?;
    generated.member_lines = member_lines;
    generated.set("reconfigEnabled", true);
    generated.set("standaloneEnabled", false);
    // An empty member does not vote until a leader has sent it the data.
    generated.set("db.autocreate", false);
    let super_digest = digest::id_of(Algorithm::Sha1, &chart.credentials()?);
    generated.set("DigestAuthenticationProvider.superDigest", super_digest);
    generated.set(
        WHITELIST,
        settings::with_conf(generated.get(WHITELIST).unwrap_or("srvr")),
    );

    let configuration = match chart.variables().get("ENSEMBLE_SETTINGS") {
        Some(file) => fs::read(file).with_context(|| format!("cannot read {file}"))?,
        None => Vec::new(),
    };
    let appended = settings::filter(&configuration, &generated).context("configuration")?;
    for key in &appended.ignored_keys {
        log(format!(
            "configuration: {key} is ignored, because the chart sets it"
        ));
    }

    chart
        .container
        .write_zoo_cfg(&format!("{generated}{}", appended.text))
}
