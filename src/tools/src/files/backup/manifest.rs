//! The manifest of a backup: one line per backup file, and a final line with a checksum of the
//! preceding lines.
//!
//! ```text
//! ferrokeeper-backup 1
//! snapshot <zxid> <taken, ms> <bytes> <sha256> <file>
//! log <after> <last> <time of the last, ms> <crc32 of the last> <bytes> <sha256> <file>
//! until <ms>
//! end <sha256 of all above>
//! ```
//!
//! A second file, the notes, has the backup's id, and names the files that the directory should no
//! longer have:
//!
//! ```text
//! id <when the backup began, and a random number>
//! lost <sha256> <file>
//! expired <sha256> <file>
//! ```
//!
//! The notes are separate so that 0.5.0, which refuses unknown lines, can continue a backup after a
//! rollback. A restore does not depend on them. Without them, expired files count as missing, and
//! the next run gives the backup a new id, so the backup job starts a new prefix.
//!
//! The backup job, `docker/helm/backup-job.sh`, reads both files.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use base::atomic_file;
use base::ids::Zxid;
use base::time::WallTime;
use sha2::{Digest, Sha256};

use crate::common::error::{Result, bail, in_file};

pub(crate) const FILE: &str = "MANIFEST";
/// The size limit of a manifest. Each run adds a line of about 200 bytes. This is enough for one
/// run an hour for forty years.
const BYTES_MAX: u64 = 64 << 20;
const FIRST_LINE: &str = "ferrokeeper-backup 1";
const NOTES: &str = "MANIFEST.notes";

/// Whether the backup's directory should have a file. The manifest also lists files that are gone,
/// because a copy of the backup may still have them, and can then restore from them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileState {
    Present,
    /// A run has found the file missing or damaged, and has reported that. The file expires like
    /// any other.
    Lost,
    /// `--keep` deletes the file. Its line stays until the next files expire.
    Expired,
}

/// A complete file of the backup, with the size and the checksum that the manifest lists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SealedFile {
    /// The path relative to the backup directory.
    pub name: String,
    pub bytes: u64,
    pub sha256: String,
    pub state: FileState,
}

/// A snapshot in the backup, from which a restore can start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Base {
    pub zxid: Zxid,
    /// When the snapshot was first taken. The snapshot contains nothing newer.
    pub taken_at: WallTime,
    pub file: SealedFile,
}

/// The transactions after `after`, up to and including `last`, without a gap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Segment {
    pub after: Zxid,
    pub last: Zxid,
    pub last_time: WallTime,
    /// Checksum of the last transaction, used to verify that the server still has the same history.
    pub last_crc: u32,
    pub file: SealedFile,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Manifest {
    /// Tells this backup from all others, such as `20270109T105500Z-3f9a1c2b`. The backup job
    /// uploads to a prefix of this name. `None` until this version writes the manifest.
    pub id: Option<String>,
    pub bases: Vec<Base>,
    pub segments: Vec<Segment>,
    /// The backup includes every change up to this time. 0 if the manifest has no `until` line.
    pub until: WallTime,
}

impl Manifest {
    /// Adds a snapshot. One with the same zxid is replaced, but the earlier timestamp is kept.
    pub(crate) fn put_base(&mut self, mut base: Base) {
        for older in self.bases.extract_if(.., |older| older.zxid == base.zxid) {
            base.taken_at = base.taken_at.min(older.taken_at);
        }
        self.bases.push(base);
    }

    /// Reads the manifest and the notes. `None` if there is no backup in that directory.
    pub(crate) fn read(dir: &Path) -> Result<Option<Manifest>> {
        let path = &dir.join(FILE);
        let failed = in_file(path);
        let file = match File::open(path) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file.map_err(&failed)?,
        };

        let mut content = Vec::new();
        let read = file.take(BYTES_MAX).read_to_end(&mut content);
        read.map_err(failed)?;

        let text = String::from_utf8_lossy(&content);
        let mut parsed =
            parse(&text).map_err(|why| format!("{} is damaged: {why}", path.display()))?;

        let notes = dir.join(NOTES);
        let content = atomic_file::read(&notes).map_err(in_file(&notes))?;
        parsed.apply_notes(&String::from_utf8_lossy_owned(content.unwrap_or_default()));
        Ok(Some(parsed))
    }

    /// Replaces the manifest and then the notes, each atomically, and gives the backup an id if it
    /// has none. Durable on return.
    pub(crate) fn write(&mut self, dir: &Path) -> io::Result<()> {
        if self.id.is_none() {
            let began = WallTime::now().utc("%Y%m%dT%H%M%SZ");
            self.id = Some(format!("{began}-{:08x}", getrandom::u32()?));
        }

        let text = self.text();
        if text.len() as u64 > BYTES_MAX {
            let why = "the backup has too many parts: start a new backup";
            return Err(io::Error::other(why));
        }
        atomic_file::replace(&dir.join(FILE), text.as_bytes())?;
        atomic_file::replace(&dir.join(NOTES), self.notes().as_bytes())
    }

    fn notes(&self) -> String {
        let id = self.id.iter().map(|id| format!("id {id}"));
        let gone = self.files().filter_map(|file| file.note(file.state));
        id.chain(gone).map(|line| line + "\n").collect()
    }

    fn apply_notes(&mut self, notes: &str) {
        let lines: BTreeSet<&str> = notes.lines().collect();
        let id = lines.iter().find_map(|line| line.strip_prefix("id "));
        self.id = id.map(str::to_owned);

        for file in self.files_mut() {
            let is_noted = |state: &_| file.note(*state).is_some_and(|note| lines.contains(&*note));
            let noted = [FileState::Lost, FileState::Expired]
                .into_iter()
                .find(is_noted);
            file.state = noted.unwrap_or(FileState::Present);
        }
    }

    fn text(&self) -> String {
        let mut text = format!("{FIRST_LINE}\n");
        for base in &self.bases {
            let zxid = base.zxid;
            let ms = base.taken_at.as_millis();
            text += &format!("snapshot {zxid:x} {ms} {}\n", base.file.text());
        }

        for log in &self.segments {
            let after = log.after;
            let last = log.last;
            let ms = log.last_time.as_millis();
            let crc = log.last_crc;
            let file = log.file.text();
            text += &format!("log {after:x} {last:x} {ms} {crc:08x} {file}\n");
        }

        if self.until > WallTime::ZERO {
            text += &format!("until {}\n", self.until.as_millis());
        }
        format!("{text}{}\n", last_line(&text))
    }

    pub(crate) fn files(&self) -> impl Iterator<Item = &SealedFile> {
        let bases = self.bases.iter().map(|base| &base.file);
        bases.chain(self.segments.iter().map(|segment| &segment.file))
    }

    pub(crate) fn files_mut(&mut self) -> impl Iterator<Item = &mut SealedFile> {
        let bases = self.bases.iter_mut().map(|base| &mut base.file);
        bases.chain(self.segments.iter_mut().map(|segment| &mut segment.file))
    }

    /// This manifest with only the files that `is_wanted` accepts.
    pub(crate) fn filter(&self, mut is_wanted: impl FnMut(&SealedFile) -> bool) -> Manifest {
        let mut part = self.clone();
        part.bases.retain(|base| is_wanted(&base.file));
        part.segments.retain(|segment| is_wanted(&segment.file));
        part
    }

    /// The last transaction in the backup.
    pub(crate) fn last_zxid(&self) -> Zxid {
        let bases = self.bases.iter().map(|base| base.zxid);
        let segments = self.segments.iter().map(|segment| segment.last);
        bases.chain(segments).max().unwrap_or(Zxid::ZERO)
    }

    /// The time up to which the backup is complete.
    pub(crate) fn reached_at(&self) -> WallTime {
        let bases = self.bases.iter().map(|base| base.taken_at);
        let segments = self.segments.iter().map(|segment| segment.last_time);
        match self.until {
            WallTime::ZERO => bases.chain(segments).max().unwrap_or_default(),
            until => until,
        }
    }

    /// The zxid and time of the last transaction reachable through contiguous segments from the
    /// snapshot at `zxid`. The time is 0 if there is no such segment.
    pub(crate) fn reached(&self, zxid: Zxid) -> (Zxid, WallTime) {
        let mut segments: Vec<&Segment> = self.segments.iter().collect();
        segments.sort_by_key(|segment| segment.after);

        let mut reached = (zxid, WallTime::ZERO);
        for segment in segments {
            if segment.after <= reached.0 && segment.last >= reached.0 {
                reached = (segment.last, segment.last_time);
            }
        }
        reached
    }

    /// The segments from `zxid` to `up_to`. `None` if one is missing.
    pub(crate) fn chain(&self, zxid: Zxid, up_to: Zxid) -> Option<Vec<&Segment>> {
        let mut segments: Vec<&Segment> = self.segments.iter().collect();
        segments.sort_by_key(|segment| (segment.after, std::cmp::Reverse(segment.last)));

        let mut chain = Vec::new();
        let mut at = zxid;
        for segment in segments {
            if at >= up_to || segment.last <= at {
                continue;
            }
            if segment.after > at {
                return None;
            }
            chain.push(segment);
            at = segment.last;
        }
        (at >= up_to).then_some(chain)
    }
}

impl SealedFile {
    pub(crate) fn of(dir: &Path, name: String) -> io::Result<SealedFile> {
        let (bytes, sha256) = sum(&dir.join(&name))?;
        Ok(SealedFile {
            name,
            bytes,
            sha256,
            state: FileState::Present,
        })
    }

    pub(crate) fn is_present(&self) -> bool {
        self.state == FileState::Present
    }

    /// Checks that the file exists and has its size, without reading it.
    pub(crate) fn check_size(&self, dir: &Path) -> Result<()> {
        let path = dir.join(&self.name);
        let shown = path.display();
        match path.metadata().map(|file| file.len()) {
            Ok(bytes) if bytes == self.bytes => Ok(()),
            Ok(bytes) => bail!("{shown} has {bytes} bytes instead of {}", self.bytes),
            Err(e) if e.kind() == io::ErrorKind::NotFound => bail!("{shown} is missing"),
            Err(e) => bail!("{shown}: {e}"),
        }
    }

    /// Checks that the file is unchanged.
    pub(crate) fn verify(&self, dir: &Path) -> Result<PathBuf> {
        self.check_size(dir)?;

        let path = dir.join(&self.name);
        let (_, sha256) = sum(&path).map_err(in_file(&path))?;
        if sha256 != self.sha256 {
            let shown = path.display();
            bail!("{shown} is damaged: its checksum does not match the manifest");
        }
        Ok(path)
    }

    fn text(&self) -> String {
        format!("{} {} {}", self.bytes, self.sha256, self.name)
    }

    /// The line of the notes that gives this file the state.
    fn note(&self, state: FileState) -> Option<String> {
        let word = match state {
            FileState::Present => return None,
            FileState::Lost => "lost",
            FileState::Expired => "expired",
        };
        Some(format!("{word} {} {}", self.sha256, self.name))
    }
}

fn sum(path: &Path) -> io::Result<(u64, String)> {
    let mut file = File::open(path)?;
    let mut hash = Sha256::new();
    let mut buffer = vec![0; 1 << 20];
    let mut bytes = 0;

    loop {
        match file.read(&mut buffer)? {
            0 => return Ok((bytes, hex(&hash.finalize()))),
            len => {
                hash.update(&buffer[..len]);
                bytes += len as u64;
            }
        }
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn last_line(body: &str) -> String {
    format!("end {}", hex(&Sha256::digest(body)))
}

fn parse(text: &str) -> Result<Manifest, String> {
    let last_break = text.trim_end_matches('\n').rfind('\n');
    let (body, end) = text.split_at(last_break.map_or(0, |at| at + 1));
    if !body.starts_with(&format!("{FIRST_LINE}\n")) {
        bail!("it does not begin with `{FIRST_LINE}`");
    }
    if end.trim_end() != last_line(body) {
        bail!("the checksum in its last line is wrong");
    }

    let mut manifest = Manifest::default();
    for line in body.lines().skip(1) {
        add_line(&mut manifest, line).ok_or_else(|| format!("this line cannot be read: {line}"))?;
    }
    Ok(manifest)
}

fn add_line(manifest: &mut Manifest, line: &str) -> Option<()> {
    let parse_time = |ms: &str| ms.parse().ok().map(WallTime::from_millis);
    match Vec::from_iter(line.split(' '))[..] {
        ["snapshot", zxid, taken, bytes, sha256, name] => manifest.bases.push(Base {
            zxid: Zxid::from_hex(zxid)?,
            taken_at: parse_time(taken)?,
            file: file(bytes, sha256, name)?,
        }),
        ["log", after, last, time, crc, bytes, sha256, name] => manifest.segments.push(Segment {
            after: Zxid::from_hex(after)?,
            last: Zxid::from_hex(last)?,
            last_time: parse_time(time)?,
            last_crc: u32::from_str_radix(crc, 16).ok()?,
            file: file(bytes, sha256, name)?,
        }),
        ["until", ms] => manifest.until = parse_time(ms)?,
        _ => return None,
    }
    Some(())
}

fn file(bytes: &str, sha256: &str, name: &str) -> Option<SealedFile> {
    // Reject paths that escape the backup directory. This program never writes such paths.
    let is_inside = !name.starts_with('/') && !name.split('/').any(|part| part == "..");
    if !is_inside {
        return None;
    }

    Some(SealedFile {
        name: name.to_owned(),
        bytes: bytes.parse().ok()?,
        sha256: sha256.to_owned(),
        state: FileState::Present,
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn sealed(name: &str) -> SealedFile {
        SealedFile {
            name: name.to_owned(),
            bytes: 7,
            sha256: "ab".to_owned(),
            state: FileState::Present,
        }
    }

    fn segment(after: i64, last: i64) -> Segment {
        Segment {
            after: Zxid(after),
            last: Zxid(last),
            last_time: WallTime::from_millis(1),
            last_crc: 0xf,
            file: sealed(&format!("version-2/log.{last:x}")),
        }
    }

    fn manifest() -> Manifest {
        Manifest {
            id: None,
            bases: vec![Base {
                zxid: Zxid(5),
                taken_at: WallTime::from_millis(9),
                file: sealed("version-2/snapshot.5"),
            }],
            segments: vec![segment(5, 8), segment(8, 20)],
            until: WallTime::from_millis(12),
        }
    }

    #[test]
    fn manifest_round_trips_and_detects_corruption() {
        let text = manifest().text();
        assert_eq!(parse(&text), Ok(manifest()));
        for at in 0..text.len() - 1 {
            let mut other = text.clone().into_bytes();
            other[at] ^= 1;
            let other = String::from_utf8_lossy_owned(other);
            assert!(parse(&other).is_err(), "{at}: {other}");
        }
        for cut in 0..text.len() - 1 {
            assert!(parse(&text[..cut]).is_err(), "{cut}");
        }
    }

    #[test]
    fn notes_apply_only_to_the_files_that_they_were_written_for() {
        let mut noted = manifest();
        noted.id = Some("first".to_owned());
        noted.bases[0].file.state = FileState::Lost;
        noted.segments[0].file.state = FileState::Expired;
        let mut read = parse(&noted.text()).unwrap();
        assert_eq!(read, manifest());
        read.apply_notes(&noted.notes());
        assert_eq!(read, noted);

        read.bases[0].file.sha256 = "written-again".to_owned();
        read.apply_notes(&noted.notes());
        assert_eq!(read.bases[0].file.state, FileState::Present);
    }

    #[test]
    fn large_manifest_is_read_completely() {
        let dir = tempfile::tempdir().unwrap();
        let mut many = manifest();
        many.segments
            .extend((20..20_000).map(|zxid| segment(zxid, zxid + 1)));
        many.write(dir.path()).unwrap();
        assert_eq!(Manifest::read(dir.path()).unwrap(), Some(many));
    }

    #[test]
    fn retaken_base_keeps_earlier_timestamp() {
        let mut manifest = manifest();
        let again = |zxid, ms| Base {
            zxid,
            taken_at: WallTime::from_millis(ms),
            file: sealed("version-2/again"),
        };
        manifest.put_base(again(Zxid(5), 30));
        assert_eq!(manifest.bases, [again(Zxid(5), 9)]);
        manifest.put_base(again(Zxid(6), 31));
        assert_eq!(manifest.bases, [again(Zxid(5), 9), again(Zxid(6), 31)]);
    }

    #[test]
    fn chain_requires_contiguous_segments() {
        let mut manifest = manifest();
        let ends = |chain: Option<Vec<&Segment>>| {
            chain.map(|chain| chain.iter().map(|s| s.last.0).collect::<Vec<_>>())
        };
        assert_eq!(ends(manifest.chain(Zxid(5), Zxid(20))), Some(vec![8, 20]));
        assert_eq!(ends(manifest.chain(Zxid(5), Zxid(8))), Some(vec![8]));
        assert_eq!(ends(manifest.chain(Zxid(5), Zxid(5))), Some(vec![]));
        assert_eq!(ends(manifest.chain(Zxid(10), Zxid(20))), Some(vec![20]));
        assert_eq!(ends(manifest.chain(Zxid(3), Zxid(20))), None);
        assert_eq!(ends(manifest.chain(Zxid(5), Zxid(21))), None);
        manifest.segments.push(segment(21, 30));
        assert_eq!(ends(manifest.chain(Zxid(5), Zxid(30))), None);
    }
}
