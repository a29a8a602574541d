//! Tracks what is on the simulated disks' media, and so what a power failure leaves.
//!
//! A sync of a file stores its bytes, and a sync of a directory stores its names. Nothing else is
//! certain to survive: unsynced sectors reach the medium in any order or not at all, and unsynced
//! creations, renames and deletions may be undone. A sector is never torn, but a file may end at
//! any unsynced byte.
//!
//! Directories are independent of each other, which is harsher than a journal: until both
//! directories are synced, a file that has moved between them may have both names, or neither. All
//! names of a file have the same bytes.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use base::rng::Rng;
use parking_lot::{Mutex, MutexGuard};

use super::Inode;

const SECTOR_BYTES: usize = 512;

/// The media of all servers. The guard must be dropped before the thread blocks.
pub(crate) fn all() -> MutexGuard<'static, Media> {
    static MEDIA: LazyLock<Mutex<Media>> = LazyLock::new(Default::default);
    MEDIA.lock()
}

#[derive(Default)]
pub(crate) struct Media {
    ids: BTreeMap<Inode, Id>,
    synced: Vec<Content>,
    syncs_begun: u64,
    /// The number of each file's newest complete sync. Syncs can overlap, and the older one may end
    /// last.
    newest_sync: BTreeMap<Id, u64>,
}

/// Names a file or directory, also after its deletion.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Id(usize);

#[derive(Clone)]
enum Content {
    File(Image),
    Directory(BTreeMap<OsString, Id>),
}

/// The bytes of a file. Zeros follow `bytes` up to `len`, so a ballast file takes no memory.
#[derive(Clone, Default)]
struct Image {
    bytes: Arc<Vec<u8>>,
    len: usize,
}

/// What a file or directory held when a sync began. The sync covers no later write.
pub(crate) struct PendingSync {
    id: Id,
    content: Content,
    number: u64,
}

impl Media {
    pub(crate) fn begin_sync(&mut self, path: &Path) -> io::Result<PendingSync> {
        self.syncs_begun += 1;
        Ok(PendingSync {
            id: self.id(path)?,
            content: self.read(path)?,
            number: self.syncs_begun,
        })
    }

    pub(crate) fn complete(&mut self, sync: PendingSync) {
        let newest = self.newest_sync.entry(sync.id).or_default();
        if sync.number > *newest {
            *newest = sync.number;
            self.synced[sync.id.0] = sync.content;
        }
    }

    /// Copies a directory as a killed process leaves it. What is unsynced in the original is
    /// unsynced in the copy.
    pub(crate) fn copy(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let mut current = BTreeMap::new();
        let root = self.read_all(from, &mut current)?;
        let mut paths = BTreeMap::new();
        write_all(root, to, &mut |id| current[&id].clone(), &mut paths)?;

        let mut copies = BTreeMap::new();
        for (id, path) in paths {
            copies.insert(id, self.id(&path)?);
        }
        for (id, copy) in copies.clone() {
            self.synced[copy.0] = self.copy_synced(id, &mut copies);
        }
        Ok(())
    }

    /// Like [`Media::copy`], but as a power failure leaves the directory.
    pub(crate) fn copy_after_power_failure(
        &mut self,
        from: &Path,
        to: &Path,
        rng: &mut Rng,
    ) -> io::Result<()> {
        let mut current = BTreeMap::new();
        let root = self.read_all(from, &mut current)?;

        let keeps_names = *rng.pick(&[0, 500, 1000]);
        let mut surviving = |id: Id| match (&self.synced[id.0], current.get(&id)) {
            (Content::File(synced), Some(Content::File(current))) => {
                Content::File(synced.torn(current, rng))
            }
            (Content::Directory(_), Some(current)) if rng.chance(keeps_names) => current.clone(),
            (synced, _) => synced.clone(),
        };

        let mut paths = BTreeMap::new();
        write_all(root, to, &mut surviving, &mut paths)?;

        for path in paths.values() {
            let sync = self.begin_sync(path)?;
            self.complete(sync);
        }
        Ok(())
    }

    /// The synced content of `id`, with names that lead to copies. An entry whose deletion is
    /// unsynced has none yet.
    fn copy_synced(&mut self, id: Id, copies: &mut BTreeMap<Id, Id>) -> Content {
        let mut content = self.synced[id.0].clone();
        if let Content::Directory(entries) = &mut content {
            for entry in entries.values_mut() {
                if !copies.contains_key(entry) {
                    let deleted = self.copy_synced(*entry, copies);
                    copies.insert(*entry, self.add(deleted));
                }
                *entry = copies[entry];
            }
        }
        content
    }

    fn read_all(&mut self, path: &Path, into: &mut BTreeMap<Id, Content>) -> io::Result<Id> {
        let id = self.id(path)?;
        let content = self.read(path)?;
        if let Content::Directory(entries) = &content {
            for name in entries.keys() {
                self.read_all(&path.join(name), into)?;
            }
        }
        into.insert(id, content);
        Ok(id)
    }

    fn read(&mut self, path: &Path) -> io::Result<Content> {
        let metadata = path.metadata()?;
        if !metadata.is_dir() {
            return Image::read(path, &metadata).map(Content::File);
        }

        let mut entries = BTreeMap::new();
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            entries.insert(entry.file_name(), self.id(&entry.path())?);
        }
        Ok(Content::Directory(entries))
    }

    fn id(&mut self, path: &Path) -> io::Result<Id> {
        let metadata = path.metadata()?;
        let inode = (metadata.dev(), metadata.ino());
        if let Some(id) = self.ids.get(&inode) {
            return Ok(*id);
        }

        let id = self.add(if metadata.is_dir() {
            Content::Directory(BTreeMap::new())
        } else {
            Content::File(Image::default())
        });
        reserve_inode(File::open(path)?);
        self.ids.insert(inode, id);
        Ok(id)
    }

    fn add(&mut self, content: Content) -> Id {
        self.synced.push(content);
        Id(self.synced.len() - 1)
    }
}

/// Keeps the file system from giving this inode's number to a later file. A mapping does that
/// without taking one of the servers' descriptors, but a directory cannot be mapped.
fn reserve_inode(file: File) {
    let anywhere = std::ptr::null_mut();
    // SAFETY: the mapping replaces no other, and is never accessed.
    let mapping = unsafe {
        libc::mmap(
            anywhere,
            1,
            libc::PROT_NONE,
            libc::MAP_PRIVATE,
            file.as_raw_fd(),
            0,
        )
    };
    if mapping == libc::MAP_FAILED {
        std::mem::forget(file);
    }
}

/// Creates `id` and all below it at `to`, and records their `paths`. Hard links are kept, or the
/// copy would take more space than the original.
fn write_all(
    id: Id,
    to: &Path,
    content: &mut impl FnMut(Id) -> Content,
    paths: &mut BTreeMap<Id, PathBuf>,
) -> io::Result<()> {
    match (content(id), paths.insert(id, to.to_owned())) {
        (Content::File(_), Some(first)) => fs::hard_link(first, to),
        (Content::File(image), None) => image.write(to),
        (Content::Directory(entries), _) => {
            fs::create_dir_all(to)?;
            for (name, entry) in entries {
                write_all(entry, &to.join(name), content, paths)?;
            }
            Ok(())
        }
    }
}

impl Image {
    fn read(path: &Path, metadata: &Metadata) -> io::Result<Image> {
        let is_sparse = metadata.blocks() == 0;
        let bytes = if is_sparse {
            Vec::new()
        } else {
            fs::read(path)?
        };
        Ok(Image {
            bytes: Arc::new(bytes),
            len: metadata.len() as usize,
        })
    }

    fn write(&self, path: &Path) -> io::Result<()> {
        let file = File::create(path)?;
        file.write_all_at(&self.bytes, 0)?;
        file.set_len(self.len as u64)
    }

    /// This synced image, with some sectors of `current`, and a length between the two.
    fn torn(&self, current: &Image, rng: &mut Rng) -> Image {
        // File sizes depend on the machine's paths and host name, and must not change the draws for
        // other files.
        let mut rng = rng.fork();
        let between = rng.between(
            self.len.min(current.len) as u64,
            self.len.max(current.len) as u64,
        );
        let len = *rng.pick(&[self.len, current.len, between as usize]);
        let per_mille = *rng.pick(&[0, 500, 900, 1000]);

        let mut bytes = self.bytes.to_vec();
        bytes.resize(bytes.len().max(current.bytes.len()), 0);
        for (old, new) in bytes
            .chunks_mut(SECTOR_BYTES)
            .zip(current.bytes.chunks(SECTOR_BYTES))
        {
            if rng.chance(per_mille) {
                // The kernel zeroes a sector beyond the end of its file.
                old.fill(0);
                old[..new.len()].copy_from_slice(new);
            }
        }

        bytes.truncate(len);
        Image {
            bytes: Arc::new(bytes),
            len,
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::collections::BTreeSet;

    use super::*;

    fn sync(media: &mut Media, path: &Path) {
        let sync = media.begin_sync(path).unwrap();
        media.complete(sync);
    }

    /// What power failures leave of the file `a`: the first byte of each sector, or "missing".
    fn outcomes(media: &mut Media, dir: &Path) -> Vec<String> {
        let outcome = |seed| {
            let to = tempfile::tempdir().unwrap();
            media
                .copy_after_power_failure(dir, to.path(), &mut Rng::new(seed))
                .unwrap();
            match fs::read_to_string(to.path().join("a")) {
                Ok(text) => text.chars().step_by(SECTOR_BYTES).collect(),
                Err(_) => "missing".to_owned(),
            }
        };
        let outcomes: BTreeSet<_> = (0..60).map(outcome).collect();
        outcomes.into_iter().collect()
    }

    /// A directory with the durable file `a`.
    fn durable(media: &mut Media, content: &str) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("a"), content).unwrap();
        sync(media, &dir.path().join("a"));
        sync(media, dir.path());
        dir
    }

    #[test]
    fn unsynced_sectors_survive_in_any_order() {
        let mut media = Media::default();
        let dir = durable(&mut media, &"o".repeat(2 * SECTOR_BYTES));
        fs::write(dir.path().join("a"), "n".repeat(2 * SECTOR_BYTES)).unwrap();
        assert_eq!(outcomes(&mut media, dir.path()), ["nn", "no", "on", "oo"]);
        sync(&mut media, &dir.path().join("a"));
        assert_eq!(outcomes(&mut media, dir.path()), ["nn"]);
    }

    #[test]
    fn unsynced_append_can_leave_zeros() {
        let mut media = Media::default();
        let dir = durable(&mut media, &"o".repeat(SECTOR_BYTES));
        fs::write(dir.path().join("a"), "o".repeat(SECTOR_BYTES) + "n").unwrap();
        assert_eq!(outcomes(&mut media, dir.path()), ["o", "o\0", "on"]);
    }

    #[test]
    fn new_file_needs_a_sync_of_its_directory() {
        let mut media = Media::default();
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("a"), "n").unwrap();
        sync(&mut media, &dir.path().join("a"));
        assert_eq!(outcomes(&mut media, dir.path()), ["missing", "n"]);
    }

    #[test]
    fn rename_across_directories_needs_a_sync_of_the_target() {
        let mut media = Media::default();
        let dir = durable(&mut media, "o");
        let source = dir.path().join("staged");
        fs::create_dir(&source).unwrap();
        fs::write(source.join("a"), "n").unwrap();
        sync(&mut media, &source.join("a"));
        fs::rename(source.join("a"), dir.path().join("a")).unwrap();
        sync(&mut media, &source);
        assert_eq!(outcomes(&mut media, dir.path()), ["n", "o"]);
        sync(&mut media, dir.path());
        assert_eq!(outcomes(&mut media, dir.path()), ["n"]);
    }

    #[test]
    fn copy_keeps_links_and_unsynced_bytes() {
        let mut media = Media::default();
        let first = durable(&mut media, "o");
        let file = first.path().join("a");
        fs::hard_link(&file, first.path().join("link")).unwrap();
        fs::write(&file, "n").unwrap();
        let second = tempfile::tempdir().unwrap();
        media.copy(first.path(), second.path()).unwrap();
        assert_eq!(outcomes(&mut media, second.path()), ["n", "o"]);
        sync(&mut media, &second.path().join("link"));
        assert_eq!(outcomes(&mut media, second.path()), ["n"]);
    }

    #[test]
    fn rename_stays_unsynced_across_a_restart() {
        let mut media = Media::default();
        let first = durable(&mut media, "o");
        let beside = first.path().join("a.tmp");
        fs::write(&beside, "n").unwrap();
        sync(&mut media, &beside);
        fs::rename(beside, first.path().join("a")).unwrap();
        let second = tempfile::tempdir().unwrap();
        media.copy(first.path(), second.path()).unwrap();
        assert_eq!(outcomes(&mut media, second.path()), ["n", "o"]);
        sync(&mut media, second.path());
        assert_eq!(outcomes(&mut media, second.path()), ["n"]);
    }
}
