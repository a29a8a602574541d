//! The directories of simulated servers, in shared memory if available. Each new process of a server gets a copy of the
//! previous process's directory, because the files of a killed process stay open and locked.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use base::ids::{Epoch, Zxid};
use base::rng::Rng;
use storage::view::View;
use storage::{StorageConfig, disk_space};

use super::system::media;

/// A container may have less shared memory than a few worlds need.
const MEMORY_BYTES_MIN: u64 = 1 << 30;
/// The operator creates this file to declare that a server without data is new.
const INITIALIZE: &str = "data/initialize";
const STORES: &str = "data/ferrokeeper";

/// The directory of the world that runs in this process. The first call must come from outside a world.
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
    let data = dir.join("data");
    fs::create_dir_all(&data).expect("there is space for a directory");
    write(&data.join("myid"), &id.to_string());
    let text = format!("dataDir={}\n{zoo_cfg}", data.display());
    write(&dir.join("zoo.cfg"), &text);
}

fn write(path: &Path, text: &str) {
    fs::write(path, text).expect("there is space for a small file");
    sync(path);
    sync(path.parent().expect("a file is in a directory"));
}

/// No power failure undoes what the operator or an accident has done.
fn sync(path: &Path) {
    let synced = File::open(path).and_then(|file| file.sync_all());
    synced.expect("only a server's syncs fail");
}

pub(crate) fn mark_new(dir: &Path) {
    write(&dir.join(INITIALIZE), "");
}

/// The directory with the epochs and the member's record.
pub(crate) fn state(dir: &Path) -> PathBuf {
    dir.join(STORES).join("state")
}

/// How far the history of a stopped server reaches.
pub(crate) fn history(dir: &Path) -> Zxid {
    let view = View::open(&StorageConfig::new(dir.join("data"))).expect("a copy can be read");
    let current = Epoch(view.epochs.current().unwrap_or(0));
    Zxid(view.log.last_zxid()).max(Zxid::new(current, 0))
}

pub(crate) fn was_repaired(dir: &Path) -> bool {
    let traces = ["interim-state", "last-repair"];
    traces
        .iter()
        .any(|name| dir.join(STORES).join(name).exists())
}

/// Leaves `myid` and the configuration, as an operator does who moves the data away.
pub(crate) fn remove_data(dir: &Path) {
    let stores = dir.join(STORES);
    if stores.exists() {
        fs::remove_dir_all(stores).expect("the server is stopped");
        sync(&dir.join("data"));
    }
}

/// Changes a few adjacent bytes in one of the server's files.
pub(crate) fn flip_bytes(dir: &Path, rng: &mut Rng) {
    let mut files = Vec::new();
    list_files(&dir.join(STORES), &mut files).expect("no other thread runs");
    files.sort();
    let path = rng.pick(&files);
    let mut bytes = fs::read(path).expect("no other thread runs");
    // The end of a preallocated file is unused.
    let used = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0) + 1;
    let from = rng.index(used);
    let to = bytes.len().min(from + *rng.pick(&[1, 1, 8, 512]));
    for byte in &mut bytes[from..to] {
        let flipped = *byte ^ rng.between(1, 255) as u8;
        // Another digit there looks like a newer format or another server's store, which a server must not repair.
        let is_plausible = path.ends_with("FORMAT") && flipped.is_ascii_hexdigit();
        *byte = if is_plausible { !*byte } else { flipped };
    }
    let name = path.strip_prefix(dir).unwrap_or(path).display();
    trace!("bytes {from}..{to} of {name} are flipped");
    let file = File::options().write(true).open(path);
    file.and_then(|file| file.write_all_at(&bytes[from..to], from as u64))
        .expect("no other thread runs");
    sync(path);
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

/// Copies a process's files for the next process.
pub(crate) fn copy(dir: &Path) -> PathBuf {
    let next = next(dir);
    copy_to(dir, &next);
    next
}

pub(crate) fn copy_to(dir: &Path, next: &Path) {
    media::all().copy(dir, next).expect("no other thread runs");
    move_paths(dir, next);
}

/// Like [`copy`], but unsynced writes may be lost.
pub(crate) fn copy_after_power_failure(dir: &Path, rng: &mut Rng) -> PathBuf {
    let next = next(dir);
    let copied = media::all().copy_after_power_failure(dir, &next, rng);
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
