//! Atomic replacement of small files: a crash leaves either the old content or the new.
//!
//! `replace` writes and syncs a temporary file, renames that over the old file and syncs the
//! directory. On return, the new content survives a power failure. Corresponds to Java's
//! `AtomicFileOutputStream`.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::Path;

use nix::libc::O_NOFOLLOW;
use platform::files::is_unsupported;

/// Replaces the content of `path`, durably.
pub fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    write(path, content, |_| Ok(()))
}

/// Like [`replace`]. The new file gets the permissions of `like`, because it may hold the same
/// secrets. Root also passes on the owner, who could otherwise not read the file.
pub fn replace_as(path: &Path, content: &[u8], like: &Path) -> io::Result<()> {
    let like = fs::metadata(like)?;
    write(path, content, |file| {
        file.set_permissions(like.permissions())?;
        if nix::unistd::geteuid().is_root() {
            // A root without capabilities keeps the file.
            let _ = fchown(file, Some(like.uid()), Some(like.gid()));
        }
        Ok(())
    })
}

/// Writes and syncs `content` in `<path>.tmp`, renames that file to `path`, and syncs the
/// directory. `prepare` is called on the temporary file while the file is still empty.
fn write(
    path: &Path,
    content: &[u8],
    prepare: impl FnOnce(&File) -> io::Result<()>,
) -> io::Result<()> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".tmp");
    let temporary = Path::new(&temporary);
    remove_if_linked(temporary)?;

    // The directory may be another user's.
    let mut file = File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .custom_flags(O_NOFOLLOW)
        .open(temporary)?;
    // The permissions are set while the file is still empty, because the content may hold secrets.
    prepare(&file)?;

    file.write_all(content)?;
    file.sync_all()?;

    fs::rename(temporary, path).inspect_err(|_| {
        // The temporary file may hold secrets and is no longer needed.
        let _ = fs::remove_file(temporary);
    })?;
    sync_parent(path)
}

/// Whether a file has another hard link. Such a file must be replaced and not changed, because
/// either name may belong to a running server, and the other to its backup.
pub fn is_linked(path: &Path) -> bool {
    path.metadata()
        .is_ok_and(|file| file.is_file() && file.nlink() > 1)
}

/// Removes `path` if the file [has another hard link](is_linked), so that writing to `path` cannot
/// change the file under the other name. For a file whose content does not matter.
pub fn remove_if_linked(path: &Path) -> io::Result<()> {
    if is_linked(path) {
        fs::remove_file(path)
    } else {
        Ok(())
    }
}

/// Durably removes a file. A missing file is not an error.
pub fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Ok(()) => sync_parent(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// Syncs the parent directory, which makes the creation, rename or removal of `path` durable.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    match path.parent() {
        // A bare name is in the current directory.
        Some(parent) if parent.is_empty() => sync_directory(Path::new(".")),
        Some(parent) => sync_directory(parent),
        None => Ok(()),
    }
}

/// Makes the entries of a directory durable, if the file system can. Java never syncs a directory.
pub fn sync_directory(dir: &Path) -> io::Result<()> {
    match File::open(dir)?.sync_all() {
        Err(error) if is_unsupported(&error) => Ok(()),
        synced => synced,
    }
}

/// Size limit for reads, since the file may have been replaced with arbitrary content.
const BYTES_MAX: usize = 4096;

/// The content of `path`, `None` if there is no such file. A file that is too long is an error.
pub fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    use std::io::Read;
    let file = match File::open(path) {
        Ok(file) => file,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(e),
    };

    let mut content = Vec::new();
    file.take(BYTES_MAX as u64 + 1).read_to_end(&mut content)?;
    if content.len() > BYTES_MAX {
        let why = format!("the file has more than {BYTES_MAX} bytes");
        return Err(io::Error::new(io::ErrorKind::InvalidData, why));
    }
    Ok(Some(content))
}
