//! The directories of simulated servers, in shared memory if available. Each new process of a
//! server gets a copy of the previous process's directory, because the files of a killed process
//! stay open and locked.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use base::ids::{Epoch, Zxid};
use base::rng::Rng;
use storage::view::View;
use storage::{INITIALIZE, disk_space};

use super::servers;
use super::system::media;

/// A container may have less shared memory than a few worlds need.
const MEMORY_BYTES_MIN: u64 = 1 << 30;
/// A line of `zoo.cfg`, which [`prepare`] completes.
pub(crate) const SEPARATE_LOG_DIR: &str = "dataLogDir=";
/// Parts of a server's directory. Those in `log` exist only with [`SEPARATE_LOG_DIR`].
pub(crate) const VERSION_2: &[&str] = &["data/version-2", "log/version-2"];
pub(crate) const FERROKEEPER: &[&str] = &["data/ferrokeeper", "log/ferrokeeper"];
pub(crate) const ROCKSDB: &[&str] = &["data/ferrokeeper/state/db"];

/// The directory of the world that runs in this process. The first call must come from outside a
/// world.
pub(crate) fn of_world(process: u32) -> PathBuf {
    static PARENT: LazyLock<PathBuf> = LazyLock::new(|| {
        let memory = Path::new("/dev/shm");
        match disk_space(memory) {
            Some((_, size)) if size >= MEMORY_BYTES_MIN => memory.to_owned(),
            _ => std::env::temp_dir(),
        }
    });
    PARENT.join(format!("ferrokeeper-sim-{process:010}"))
}

pub(crate) fn prepare(dir: &Path, id: usize, zoo_cfg: &str) {
    write_myid(dir, id);

    let zoo_cfg = zoo_cfg.replace(
        SEPARATE_LOG_DIR,
        &format!("{SEPARATE_LOG_DIR}{}/log", dir.display()),
    );
    let text = format!("dataDir={}\n{zoo_cfg}", dir.join("data").display());
    write(&dir.join("zoo.cfg"), &text);
}

pub(crate) fn write_myid(dir: &Path, id: usize) {
    let data = dir.join("data");
    fs::create_dir_all(&data).expect("there is space for a directory");
    write(&data.join("myid"), &id.to_string());
    sync(dir);
}

pub(crate) fn write(path: &Path, text: &str) {
    fs::write(path, text).expect("there is space for a small file");
    sync(path);
    sync(path.parent().expect("a file is in a directory"));
}

/// No power failure undoes what the operator or an accident has done.
pub(crate) fn sync(path: &Path) {
    let synced = File::open(path).and_then(|file| file.sync_all());
    synced.expect("only a server's syncs fail");
}

pub(crate) fn mark_new(dir: &Path) {
    let config = servers::load(dir).expect("the configuration is valid");
    fs::create_dir_all(&config.data_log_dir).expect("there is space for a directory");
    sync(dir);
    write(&config.data_log_dir.join(INITIALIZE), "");
}

/// How far the history of a stopped server reaches.
pub(crate) fn history(dir: &Path) -> Zxid {
    let config = servers::load(dir).expect("the configuration is valid");
    let view = View::open(&server::storage_config(&config)).expect("a copy can be read");
    let current = view.epochs.current().unwrap_or(Epoch::ZERO);
    view.log.last_zxid().max(Zxid::new(current, 0))
}

pub(crate) fn was_repaired(dir: &Path) -> bool {
    let has = |name| {
        FERROKEEPER
            .iter()
            .any(|part| dir.join(part).join(name).exists())
    };
    has("interim") || has("last-repair")
}

/// Leaves `myid` and the configuration, as an operator does who moves the data away.
pub(crate) fn remove_data(dir: &Path) {
    remove(dir, VERSION_2);
    remove(dir, FERROKEEPER);
}

pub(crate) fn remove(dir: &Path, parts: &[&str]) {
    for part in parts.iter().filter(|part| dir.join(part).exists()) {
        trace!("{part} is deleted");
        let path = dir.join(part);
        fs::remove_dir_all(&path).expect("no other thread runs");
        sync(path.parent().expect("a part is in a directory"));
    }
}

pub(crate) fn remove_one_file(dir: &Path, rng: &mut Rng) {
    let path = pick_file(dir, rng);
    trace!(
        "{} is deleted",
        path.strip_prefix(dir).unwrap_or(&path).display()
    );
    fs::remove_file(&path).expect("no other thread runs");
    sync(path.parent().expect("a file is in a directory"));
}

/// Changes a few adjacent bytes in one of the server's files.
pub(crate) fn flip_bytes(dir: &Path, rng: &mut Rng) {
    let path = &pick_file(dir, rng);
    let mut bytes = fs::read(path).expect("no other thread runs");

    // The end of a preallocated file is unused.
    let used = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0) + 1;
    let from = rng.index(used);
    let to = bytes.len().min(from + *rng.pick(&[1, 1, 8, 512]));
    for byte in &mut bytes[from..to] {
        let flipped = *byte ^ rng.between(1, 255) as u8;
        // Another digit there looks like another format, which a server must not repair.
        let is_plausible = path.ends_with("FORMAT") && flipped.is_ascii_digit();
        *byte = if is_plausible { !*byte } else { flipped };
    }

    let name = path.strip_prefix(dir).unwrap_or(path).display();
    trace!("bytes {from}..{to} of {name} are flipped");
    let file = File::options().write(true).open(path);
    file.and_then(|file| file.write_all_at(&bytes[from..to], from as u64))
        .expect("no other thread runs");
    sync(path);
}

/// Prefers `version-2`, and there the newest log.
fn pick_file(dir: &Path, rng: &mut Rng) -> PathBuf {
    let mut files = files_in(dir, VERSION_2);
    let is_log = |path: &&PathBuf| path.file_stem().is_some_and(|stem| stem == "log");
    if let Some(newest) = files.iter().rfind(is_log)
        && rng.chance(250)
    {
        return newest.clone();
    }

    if rng.chance(600) {
        files.extend(files_in(dir, FERROKEEPER));
    }
    rng.pick(&files).clone()
}

/// The files with content in these parts of a server's directory.
pub(crate) fn files_in(dir: &Path, parts: &[&str]) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for part in parts
        .iter()
        .map(|part| dir.join(part))
        .filter(|part| part.exists())
    {
        list_files(&part, &mut files).expect("no other thread runs");
    }
    files.sort();
    files
}

/// Lists the files that have content.
fn list_files(dir: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let about = entry.metadata()?;
        if about.is_dir() {
            list_files(&entry.path(), files)?;
        } else if about.blocks() > 0 && about.len() > 0 {
            files.push(entry.path());
        }
    }
    Ok(())
}

/// The directory for the next process.
pub(crate) fn next(dir: &Path) -> PathBuf {
    let name = dir.file_name().and_then(|name| name.to_str());
    let number: u32 = name.and_then(|name| name.parse().ok()).unwrap_or(0);
    dir.with_file_name((number + 1).to_string())
}

/// Copies a process's files for the next process, as an operator would.
pub(crate) fn copy(dir: &Path) -> PathBuf {
    let next = next(dir);
    copy_to(dir, &next);
    next
}

pub(crate) fn copy_to(dir: &Path, next: &Path) {
    media::all().copy(dir, next).expect("no other thread runs");
    move_paths(dir, next);
}

/// Hands a dead process's files to the next process. After a power failure, unsynced writes may be
/// lost.
pub(crate) fn hand_over(dir: &Path, power_failure: Option<&mut Rng>) -> PathBuf {
    let next = next(dir);
    let copied = match power_failure {
        Some(rng) => media::all().copy_after_power_failure(dir, &next, rng),
        None => media::all().copy(dir, &next),
    };
    copied.expect("no other thread runs");
    move_paths(dir, &next);
    next
}

/// `zoo.cfg` contains the paths of the data directory and of the dynamic configuration.
fn move_paths(dir: &Path, next: &Path) {
    let file = next.join("zoo.cfg");
    let text = fs::read_to_string(&file).expect("a server always has its zoo.cfg");
    let [old, new] = [dir, next].map(|dir| format!("{}/", dir.display()));
    write(&file, &text.replace(&old, &new));
}
