//! Finds the running ZooKeeper server among the processes.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use nix::unistd::Uid;
use platform::other_processes::{self, Process};
use tools::common::java_command_line::CommandLine;
use tools::files::common::owner::User;

pub(super) struct Jvm {
    pub main_class: String,
    pub flags: Vec<String>,
    /// The hard limit, which a server in the JVM's place would have too.
    pub descriptors_max: Option<u64>,
    user: User,
    directory: PathBuf,
}

impl Jvm {
    /// Runs `work` as the JVM's user, and in its working directory.
    pub(super) fn in_its_place<T>(&self, work: impl FnOnce() -> T) -> io::Result<T> {
        let own = env::current_dir()?;
        env::set_current_dir(&self.directory)?;
        let result = self.user.run(work);
        // After `sudo -u`, the trial may have begun in a directory that it cannot enter, and so has
        // no use for.
        let _ = env::set_current_dir(own);
        result
    }
}

/// Finds the JVM that was started with this configuration file, by root or by the owner of the
/// data. Any other user could make up flags, and name `@files` for the trial to read.
pub(super) fn find(config: &Path) -> Option<Jvm> {
    let config = config.canonicalize().ok()?;
    let owner = data_owner(&config);
    other_processes::all().find_map(|process| {
        let user =
            User::of(&process).filter(|user| user.uid.is_root() || Some(user.uid) == owner)?;
        let line = server_command_line(&process)?;
        let directory = process.working_directory();
        let file = directory.join(line.arguments.first()?);
        (file.canonicalize().ok()? == config).then(|| Jvm {
            user,
            directory,
            main_class: line.main,
            flags: line.flags,
            descriptors_max: process.hard_descriptor_limit(),
        })
    })
}

fn data_owner(config: &Path) -> Option<Uid> {
    let entries = config::properties::parse(&fs::read(config).ok()?).ok()?;
    let data_dir = entries.iter().rfind(|entry| entry.key == "dataDir")?;
    let files = Path::new(&data_dir.value).join("version-2");
    Some(files.metadata().ok()?.uid().into())
}

fn server_command_line(process: &Process) -> Option<CommandLine> {
    let is_server = |word: &String| word.starts_with("org.apache.zookeeper.server.");
    let words = process
        .command_line()
        .filter(|words| words.iter().any(is_server))?;

    let environment = process.environment()?;
    let variable = |name: &str| {
        let value = environment
            .iter()
            .find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
        value.unwrap_or_default().to_owned()
    };
    let line = CommandLine::parse(words.into_iter().skip(1), variable).ok()?;
    is_server(&line.main).then_some(line)
}
