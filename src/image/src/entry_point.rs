//! The image's entry point: chooses the directories, drops root's privileges, writes zoo.cfg and
//! myid unless they exist, and executes the container's command.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, symlink};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use base::atomic_file;
use config::properties;
use nix::unistd::{AccessFlags, access};

use crate::directories::{self, Directories, OFFICIAL_DATA, Refusal, RequestedDirs};
use crate::log;
use crate::mounts::Mounts;
use crate::variables::{Image, Variables};
use crate::volumes::{self, entries, file_name};
use crate::zoo_cfg::{self, ZooCfg};

pub(crate) const SERVER_COMMAND: [&str; 2] = ["zkServer.sh", "start-foreground"];
/// The variable that tells `check-volumes.sh` that the log already names the directories.
const IS_DESCRIBED: &str = "FERROKEEPER_DIRECTORIES_LOGGED";
const FINAL_SNAPSHOT_FLAG: &str = "-Dzookeeper.snapshot.atStop=true";

pub(crate) fn enter(variables: Variables, command: &[OsString]) -> Result<()> {
    // Bitnami's command and Confluent's are links to the entry point.
    let is_entry_point = |word: &&OsString| {
        fs::canonicalize(word).is_ok_and(|path| path == Path::new("/docker-entrypoint.sh"))
    };
    let mut command = Vec::from_iter(command.iter().skip_while(is_entry_point).cloned());
    if command.is_empty() {
        command.extend(SERVER_COMMAND.map(OsString::from));
    }
    let is_server = Path::new(&command[0]).ends_with(SERVER_COMMAND[0]);

    let mut container = Container::new(variables);
    container.prepare_conf_dir()?;
    let request = request_in(&container.zoo_cfg_file()).unwrap_or_else(|| container.request());
    match container.choose(&request) {
        Ok(directories) => {
            container.create(&directories)?;
            if is_server {
                container.prepare_server(&directories)?;
            }
            if !container.zoo_cfg_file().is_file() {
                container.write_zoo_cfg(
                    &container.generate(&directories.data.path, &directories.log.path)?,
                )?;
            }
            container.write_my_id(&directories)?;
        }
        Err(refusal) if is_server => return Err(refusal.into()),
        // A shell still starts, so that the operator can inspect the volumes.
        Err(refusal) => log(refusal),
    }

    execute(container.variables.command(&command[0]).args(&command[1..]))
}

/// Checks the directories of a zoo.cfg, and prints the flags that the server needs for them.
/// `zkServer.sh` calls this, because a pod's `command` bypasses the entry point, and a java.env may
/// replace the entry point's flags.
pub(crate) fn check_volumes(variables: &Variables, zoo_cfg: &Path) -> Result<()> {
    if let Some(request) = request_in(zoo_cfg) {
        let directories = Container::new(variables.clone()).choose(&request)?;
        if !variables.is_on(IS_DESCRIBED) {
            directories.describe().iter().for_each(log);
        }
        if directories.loses_only_the_log() {
            writeln!(io::stdout(), "{FINAL_SNAPSHOT_FLAG}")?;
        }
    }
    Ok(())
}

/// Prints the zoo.cfg for the directories that the variables name, and writes the JAAS file that
/// belongs to it.
pub(crate) fn print_zoo_cfg(variables: &Variables) -> Result<()> {
    let data_dir: PathBuf = variables.parse("ZOO_DATA_DIR")?;
    let log_dir: PathBuf = variables.parse("ZOO_DATA_LOG_DIR")?;
    let container = Container::new(variables.clone());
    let generated = container.generate(&data_dir, &log_dir)?;
    container.write_jaas()?;
    Ok(write!(io::stdout(), "{generated}")?)
}

/// The directories that a zoo.cfg names. The server reports what is wrong with a file that names
/// none.
fn request_in(zoo_cfg: &Path) -> Option<RequestedDirs> {
    let entries = properties::parse(&fs::read(zoo_cfg).ok()?).ok()?;
    let last =
        |key| std::path::absolute(&entries.iter().rfind(|entry| entry.key == key)?.value).ok();
    let data = last("dataDir")?;
    let log = last("dataLogDir").unwrap_or_else(|| data.clone());
    Some(RequestedDirs::ZooCfg { data, log })
}

/// The steps of a start, which the entry point and the chart's pods share.
pub(crate) struct Container {
    pub variables: Variables,
    image: Image,
    mounts: Mounts,
}

impl Container {
    pub(crate) fn new(mut variables: Variables) -> Container {
        let mounts = Mounts::of_process();
        let image = Image::detect(&variables, &mounts);
        if image == Image::Confluent
            && let Some(flags) = variables.remove("KAFKA_OPTS")
        {
            variables.add_flags("JVMFLAGS", &flags);
        }
        if let Some(level) = zoo_cfg::log_level(&variables) {
            variables.set("RUST_LOG", level);
        }

        Container {
            variables,
            image,
            mounts,
        }
    }

    pub(crate) fn conf_dir(&self) -> &Path {
        Path::new(self.variables.get("ZOO_CONF_DIR").unwrap_or("/conf"))
    }

    pub(crate) fn zoo_cfg_file(&self) -> PathBuf {
        self.conf_dir().join("zoo.cfg")
    }

    pub(crate) fn jaas_file(&self) -> PathBuf {
        self.conf_dir().join("jaas.conf")
    }

    pub(crate) fn jaas_flag(&self) -> String {
        format!(
            "-Djava.security.auth.login.config={}",
            self.jaas_file().display()
        )
    }

    /// Unless zoo.cfg exists, finds a directory in which it can be written, and gathers the mounted
    /// files there.
    fn prepare_conf_dir(&mut self) -> Result<()> {
        if self.zoo_cfg_file().is_file() {
            return Ok(());
        }

        let files_in = |dir: &Path| entries(dir).into_iter().filter(|path| path.is_file());
        if access(self.conf_dir(), AccessFlags::W_OK).is_err() {
            // The path has the host name, because containers may share /dev/shm.
            let shared: PathBuf = self.variables.parse("ZOO_FALLBACK_DIR")?;
            let fallback = shared.join(nix::sys::utsname::uname()?.nodename());
            create_dir(&fallback)?;
            for file in files_in(self.conf_dir()) {
                let copy = fallback.join(file_name(&file));
                fs::copy(&file, &copy)
                    .with_context(|| format!("cannot copy {}", file.display()))?;
            }
            self.variables.set("ZOO_CONF_DIR", fallback.display());
            self.variables.set("ZOOCFGDIR", fallback.display());
        }

        for file in volumes::in_versioned_homes("conf")
            .iter()
            .flat_map(|dir| files_in(dir))
        {
            let link = self.conf_dir().join(file_name(&file));
            let linked = atomic_file::remove(&link).and_then(|()| symlink(&file, &link));
            linked.with_context(|| cannot_write(&link))?;
        }
        Ok(())
    }

    /// The directories that the variables name.
    pub(crate) fn request(&self) -> RequestedDirs {
        let named = |name| std::path::absolute(self.variables.get(name)?).ok();
        RequestedDirs::Variables {
            // The image itself sets this default.
            data: named("ZOO_DATA_DIR").filter(|dir| dir != Path::new(OFFICIAL_DATA)),
            log: named("ZOO_DATA_LOG_DIR"),
        }
    }

    pub(crate) fn choose(&self, request: &RequestedDirs) -> Result<Directories, Refusal> {
        directories::choose(
            self.image,
            request,
            &volumes::inspect(&self.mounts, request),
        )
    }

    /// Creates the directories, and names them to the container's command.
    pub(crate) fn create(&mut self, directories: &Directories) -> Result<()> {
        for (name, dir) in [
            ("ZOO_DATA_DIR", &directories.data),
            ("ZOO_DATA_LOG_DIR", &directories.log),
        ] {
            create_dir(&dir.path)?;
            self.variables.set(name, dir.path.display());
        }

        if directories.loses_only_the_log() {
            self.variables
                .add_flags("SERVER_JVMFLAGS", FINAL_SNAPSHOT_FLAG);
        }
        Ok(())
    }

    /// Logs the directories, and becomes the server's user.
    pub(crate) fn prepare_server(&mut self, directories: &Directories) -> Result<()> {
        directories.describe().iter().for_each(log);
        self.variables.set(IS_DESCRIBED, true);

        let mut others = vec![directories.log.path.as_path(), self.conf_dir()];
        others.extend(self.variables.get("ZOO_LOG_DIR").map(Path::new));
        volumes::become_owner(&directories.data.path, &others)?;
        // The new user may be unable to write where root could.
        self.prepare_conf_dir()
    }

    pub(crate) fn generate(&self, data_dir: &Path, log_dir: &Path) -> Result<ZooCfg> {
        let generated = zoo_cfg::generate(self.image, &self.variables, data_dir, log_dir)?;
        for name in &generated.ignored {
            log(format!("{name} has no effect here"));
        }
        generated.overridden.iter().for_each(log);
        Ok(generated)
    }

    /// Writes the JAAS file and zoo.cfg. zoo.cfg comes last, because a start that finds that file
    /// writes nothing.
    pub(crate) fn write_zoo_cfg(&self, text: &impl ToString) -> Result<()> {
        self.write_jaas()?;
        write(&self.zoo_cfg_file(), &text.to_string())
    }

    /// Writes the accounts that the variables ask for, and a java.env through which the scripts
    /// find them.
    pub(crate) fn write_jaas(&self) -> Result<()> {
        let jaas = zoo_cfg::jaas(&self.variables)?;
        if jaas.is_empty() {
            return Ok(());
        }
        write_secret(&self.jaas_file(), jaas.as_bytes())?;

        let line = format!("JVMFLAGS=\"${{JVMFLAGS:-}} {}\"\n", self.jaas_flag());
        let file = self.conf_dir().join("java.env");
        let created = File::create(&file);
        created
            .and_then(|file| write_and_sync(file, line.as_bytes()))
            .with_context(|| cannot_write(&file))
    }

    pub(crate) fn write_my_id(&self, directories: &Directories) -> Result<()> {
        let file = directories.data.path.join("myid");
        if file.is_file() {
            return Ok(());
        }
        let id = self.variables.first(&zoo_cfg::ID_VARIABLES).unwrap_or("1");
        write(&file, &format!("{id}\n"))
    }
}

/// Replaces this process. Returns only an error.
pub(crate) fn execute(command: &mut Command) -> Result<()> {
    Err(command.exec())
        .with_context(|| format!("cannot execute {}", command.get_program().display()))
}

pub(crate) fn create_dir(dir: &Path) -> Result<()> {
    fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))
}

pub(crate) fn write(file: &Path, text: &str) -> Result<()> {
    atomic_file::replace(file, text.as_bytes()).with_context(|| cannot_write(file))
}

/// Atomically replaces a file that only this user may read.
pub(crate) fn write_secret(file: &Path, bytes: &[u8]) -> Result<()> {
    // Two commands of a pipeline may write the same file.
    let staged = file.with_added_extension(std::process::id().to_string());
    let created = File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&staged);

    let written = created.and_then(|staged| write_and_sync(staged, bytes));
    written
        .and_then(|()| fs::rename(&staged, file))
        .with_context(|| cannot_write(file))
}

/// Writes the bytes, and syncs the file. A start that finds zoo.cfg relies on the files that were
/// written before it, also after a power cut.
fn write_and_sync(mut file: File, bytes: &[u8]) -> io::Result<()> {
    file.write_all(bytes)?;
    file.sync_all()
}

fn cannot_write(file: &Path) -> String {
    format!("cannot write {}", file.display())
}
