//! Creates a new server's data from a backup, as of the backup's end, a zxid or a point in time.

use std::path::{Path, PathBuf};

use base::ids::Zxid;
use base::time::WallTime;
use clap::Args;
use config::{Config, Purpose};
use datatree::tree::Tree;
use server::storage_config;
use storage::java::{self, LogFiles};
use storage::snapshot::SnapshotLimits;
use storage::{Storage, StorageConfig, StorageError};

use super::backup;
use super::backup::contents::{Check, Contents, describe_zxids};
use super::backup::manifest::{Base, Manifest, SealedFile, Segment};
use super::backup::replay::{Summary, replay};
use crate::common::arguments::Environment;
use crate::common::error::{Error, Result, bail};
use crate::common::output::print_line;
use crate::common::progress::Progress;
use crate::common::{arguments, text, time};
use crate::files::common::data::{self, FOREIGN_LIMITS};
use crate::files::common::install;
use crate::files::common::members::replace_history;
use crate::files::common::moment::{self, MomentSearch};
use crate::files::common::owner::{as_root, become_writer};

#[derive(Debug, PartialEq, Args)]
pub struct RestoreArgs {
    /// The backup's directory
    from: PathBuf,
    /// The configuration file of the new server. Its data directory must have no data
    #[arg(required_unless_present = "verify")]
    file: Option<PathBuf>,
    /// Restore up to this transaction, and including it: 0x100000007
    #[arg(long, value_parser = arguments::zxid)]
    zxid: Option<Zxid>,
    /// Restore up to this transaction, but without it, such as the first of an accident
    #[arg(long, value_name = "ZXID", value_parser = arguments::zxid, conflicts_with_all = ["zxid", "time"])]
    before: Option<Zxid>,
    /// Restore the state at this time: 2026-11-21T15:04:05, with Z or +01:00 if it is not local
    /// time; or 15m, 2h, 3d ago
    #[arg(long, value_parser = time::parse, conflicts_with = "zxid")]
    time: Option<WallTime>,
    /// Only check every file of the backup, and show what it can restore. With FILE, also try the
    /// restore in memory: that server may be running. With FILE or a point to restore to, a missing
    /// or damaged file is only a warning unless that restore needs it
    #[arg(long)]
    verify: bool,
}

pub(crate) fn run(arguments: &RestoreArgs, environment: &Environment) -> Result<()> {
    let target = Target::of(arguments.zxid, arguments.before, arguments.time);
    let file = match &arguments.file {
        Some(file) if !arguments.verify => file,
        file => return verify(&arguments.from, file.as_deref(), target, environment),
    };

    let config = become_writer(environment.load(file)?)?;
    let stopped = data::lock(&config).map(drop);
    match stopped.and_then(|()| restore(&config, &arguments.from, target)) {
        Err(Error::Storage(StorageError::InUse { holder, .. })) => bail!(
            "this server is running ({holder}), and `restore` replaces all data of a stopped one. To bring znodes back \
             into a running ensemble, see `ferrokeeper help restore-subtree`"
        ),
        restored => print_line(format!("restored: {}", restored?)),
    }
}

/// `--verify`: checks every file, and then whether the backup can be restored to the target.
fn verify(
    dir: &Path,
    file: Option<&Path>,
    target: Target,
    environment: &Environment,
) -> Result<()> {
    let contents = Contents::check(dir, read(dir)?, Check::Checksum);
    contents.warn_of_defects();
    let plan = exact_plan(dir, &contents, target)?;

    let mut lines = describe(&contents);
    if let Some(file) = file {
        let summary = rehearse(file, dir, &plan, target, environment)?;
        let file = file.display();
        lines.push(format!("a restore with {file} would give {summary}"));
    } else if target != Target::End {
        let zxid = plan.up_to;
        lines.push(format!("the files for a restore to zxid {zxid} are intact"));
    } else if !contents.defects.is_empty() {
        bail!(
            "the backup is not intact, although a restore to its end would work. You can restore {}",
            contents.zxids()
        );
    }

    // Printed last, so that a closed pipe cannot pass for a successful rehearsal.
    print_line(lines.join("\n"))
}

/// Does all of a restore that changes nothing, so that the operator learns of an obstacle before
/// emptying the members.
fn rehearse(
    file: &Path,
    dir: &Path,
    plan: &Plan,
    target: Target,
    environment: &Environment,
) -> Result<Summary> {
    // A member needs `ensemble recover` next, which asks the other members.
    let config = become_writer(environment.load_for(Purpose::Members, file)?)?;
    if let Some(id) = config.member_id() {
        as_root(|| server::members::check_credentials(&config, id).map_err(Error::failed))?;
    }

    let (tree, summary) = plan.load_for(&config, dir, target)?;
    install::check_tree(&config, &tree)?;
    Ok(summary)
}

/// The point to restore to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    End,
    Zxid(Zxid),
    /// All changes that precede this transaction.
    Before(Zxid),
    /// All changes up to this time.
    Time(WallTime),
}

impl Target {
    pub(crate) fn of(zxid: Option<Zxid>, before: Option<Zxid>, time: Option<WallTime>) -> Target {
        let target = zxid.map(Target::Zxid).or(before.map(Target::Before));
        target.or(time.map(Target::Time)).unwrap_or(Target::End)
    }
}

/// The files needed to reach a target.
struct Plan {
    base: Base,
    segments: Vec<Segment>,
    /// The target, or else the last transaction that is needed to find the target in the log.
    up_to: Zxid,
}

/// Chooses the newest usable snapshot that is not past the target, and the logs that lead from
/// there to the target. Reads no file.
fn plan(contents: &Contents, target: Target) -> Result<Plan, String> {
    let manifest = &contents.usable;
    let outside = || outside(contents, target);
    let fits = |base: &&Base| match target {
        Target::End => true,
        Target::Zxid(zxid) => base.zxid <= zxid,
        Target::Before(zxid) => base.zxid < zxid,
        Target::Time(time) => base.taken_at <= time,
    };
    let last = contents.listed.last_zxid();
    let bases = manifest.bases.iter().filter(fits);
    let base = bases.max_by_key(|base| base.zxid);
    let base = base.ok_or_else(outside)?;

    let up_to = match target {
        Target::Before(zxid) | Target::Zxid(zxid) => zxid,
        Target::Time(time)
            if !contents
                .spans()
                .iter()
                .any(|span| span.times.contains(&time)) =>
        {
            return Err(outside());
        }
        // Timestamps are not monotonic, so every transaction has to be checked.
        Target::Time(_) => manifest.reached(base.zxid).0,
        Target::End => last,
    };

    let segments = manifest.chain(base.zxid, up_to).ok_or_else(outside)?;
    Ok(Plan {
        base: base.clone(),
        segments: segments.into_iter().cloned().collect(),
        up_to,
    })
}

/// The error message for a target that the usable files do not reach, with what they do reach.
fn outside(contents: &Contents, target: Target) -> String {
    let zxids = contents.zxids();
    let refusal = match target {
        Target::Time(time) => format!(
            "{time} is not in the backup: {}\nAnother moment, such as the backup's end, may contain the accident. \
             To stop before the accident, find its first zxid with `ferrokeeper history DIR`, and use --before",
            times(contents)
        ),
        Target::Zxid(_) => format!("this zxid is not in the backup: you can restore {zxids}"),
        Target::Before(_) => format!(
            "this zxid, or the moment before it, is not in the backup: you can restore {zxids}"
        ),
        Target::End => format!(
            "the backup's files do not reach its end, zxid {}: you can restore {zxids}",
            contents.listed.last_zxid()
        ),
    };

    match contents.newest_zxid() {
        _ if contents.reaches_end() => refusal,
        Some(newest) => format!(
            "{refusal}\nIf this is a copy, try to complete it. Otherwise the newest state that is left is restored by \
             `--zxid {newest}`, without the later writes"
        ),
        None => format!(
            "{refusal}\nIf this is a copy, try to complete it. Otherwise use another backup"
        ),
    }
}

fn times(contents: &Contents) -> String {
    match contents.times() {
        Some(times) => format!("you can restore {times}"),
        None => {
            "this backup covers no span of time yet: leave out --time, or use --zxid".to_owned()
        }
    }
}

/// Verifies the required files and restores them into the configured data directory, which must
/// hold no data yet.
pub fn restore(config: &Config, dir: &Path, target: Target) -> Result<Summary> {
    let manifest = as_root(|| read(dir))?;
    let plan = as_root(|| verified_plan(dir, &manifest, target))?;
    let store = open_empty(config)?;
    let (tree, summary) = plan.load_for(config, dir, target)?;

    replace_history(config, None, || {
        install::install_restored(config, store, tree, manifest.last_zxid())
    })?;
    Ok(summary)
}

/// Opens the server's storage, and fails if the storage has data, intact or damaged.
fn open_empty(config: &Config) -> Result<Storage> {
    // Opening would complete an interrupted restore, and a refusal must change nothing.
    if let Some((zxid, _)) = java::snapshots(&config.data_dir).unwrap_or_default().pop()
        && zxid > Zxid::ZERO
    {
        let _locks = data::lock(config)?;
        return Err(holds_data(config, &format!("a snapshot at zxid {zxid}")));
    }

    let storage = StorageConfig {
        autocreate: true,
        ..storage_config(config)
    };
    let found = match storage::open(&storage) {
        Ok((store, _)) if store.log.last_zxid() == Zxid::ZERO => return Ok(store),
        Ok((store, tree)) => {
            install::renew_final_snapshot(config, &store, &tree)?;
            format!("up to zxid {}", store.log.last_zxid())
        }
        Err(error) => error.damage().ok_or(error)?,
    };
    Err(holds_data(config, &found))
}

fn holds_data(config: &Config, found: &str) -> Error {
    Error::failed(format!(
        "{} already holds this server's data ({found}). To replace that data, first run `ferrokeeper recover zoo.cfg \
         --empty`, which keeps the old files",
        config.data_dir.display()
    ))
}

/// Verifies the required files and rebuilds the tree at the target in memory. Writes no file.
pub(crate) fn in_memory(dir: &Path, target: Target, bare: Tree) -> Result<Tree> {
    if !backup::is_in(dir) && dir.join(backup::FILES).is_dir() {
        let dir = dir.display();
        bail!(
            "there is no backup in {dir}: it lacks a MANIFEST. If it has a server's data, name that server's zoo.cfg \
             instead, or for a server without one, run the command in its working directory"
        );
    }

    let manifest = read(dir)?;
    Ok(verified_plan(dir, &manifest, target)?
        .load(dir, target, FOREIGN_LIMITS, bare)?
        .0)
}

impl Plan {
    /// The snapshot, and then the logs.
    fn files(&self) -> impl Iterator<Item = &SealedFile> {
        let logs = self.segments.iter().map(|segment| &segment.file);
        std::iter::once(&self.base.file).chain(logs)
    }

    fn is_intact(&self, dir: &Path) -> bool {
        let progress = Progress::new("checking files", self.files().count() as u64);
        let mut files = self.files().inspect(|_| progress.add(1));
        files.all(|file| file.verify(dir).is_ok())
    }

    /// Loads the tree as the server with this configuration would.
    fn load_for(&self, config: &Config, dir: &Path, target: Target) -> Result<(Tree, Summary)> {
        let mut bare = Tree::bare(config.extended_types_enabled);
        if !config.tree_digest_enabled {
            bare = bare.without_digest();
        }
        as_root(|| self.load(dir, target, storage_config(config).limits, bare))
    }

    /// Loads the files into `bare`. The caller has verified them.
    fn load(
        &self,
        dir: &Path,
        target: Target,
        limits: SnapshotLimits,
        bare: Tree,
    ) -> Result<(Tree, Summary)> {
        let _progress = Progress::new("reading the backup", 0);
        let paths = Vec::from_iter(self.files().map(|file| dir.join(&file.name)));

        let zxid = self.base.zxid;
        let log = LogFiles::of(paths[1..].to_vec(), zxid, limits.field_bytes_max);
        let up_to = self.up_to;
        let snapshot = java::read_snapshot(&paths[0], zxid, limits, bare)?;
        let (tree, summary) = replay(snapshot, log, up_to)?;

        let exact = tree.exact_from();
        if up_to < exact {
            if target != Target::End {
                bail!(
                    "the snapshot at zxid {zxid} is fuzzy: it can only be restored to zxid {exact} or later"
                );
            }
            tracing::warn!(
                "the snapshot shows changes up to zxid {exact}, but the log ends at {up_to}: some may be missing"
            );
        }

        Ok((tree, summary))
    }
}

/// Plans a restore from files whose checksums match. Usually this reads only the files of the plan.
/// If that is not enough, it reads all, so that an older snapshot can stand in for a damaged one,
/// and so that an error names a zxid that can really be restored.
fn verified_plan(dir: &Path, manifest: &Manifest, target: Target) -> Result<Plan> {
    let contents = Contents::check(dir, manifest.clone(), Check::Size);
    // No checksum can bring a target into a backup that has never had it.
    if contents.defects.is_empty() {
        plan(&contents, target)?;
    }
    if let Ok(plan) = exact_plan(dir, &contents, target)
        && plan.is_intact(dir)
    {
        contents.warn_of_defects();
        return Ok(plan);
    }

    let contents = Contents::check(dir, contents.listed, Check::Checksum);
    contents.warn_of_defects();
    exact_plan(dir, &contents, target)
}

/// Like [`plan`], but looks up `--time` and `--before` in the log.
fn exact_plan(dir: &Path, contents: &Contents, target: Target) -> Result<Plan> {
    let rough = plan(contents, target)?;
    let up_to = match target {
        Target::End | Target::Zxid(_) => return Ok(rough),
        Target::Time(time) => zxid_at(dir, &contents.usable, &rough, time)?,
        Target::Before(zxid) => {
            let _progress = Progress::new("finding the transaction in the log", 0);
            let after = rough.base.zxid;
            moment::zxid_before(zxid, after, log_of(dir, &rough.segments, after))?
        }
    };

    if up_to < rough.base.zxid {
        return Ok(plan(contents, Target::Zxid(up_to))?);
    }
    Ok(Plan { up_to, ..rough })
}

/// The zxid at `time`. Reads the log before the plan's snapshot too, because a slow clock may have
/// dated that snapshot.
fn zxid_at(dir: &Path, manifest: &Manifest, plan: &Plan, time: WallTime) -> Result<Zxid> {
    let _progress = Progress::new("finding the time in the log", 0);
    let scan = |search: &mut MomentSearch, segments: &[Segment], after, up_to| -> Result<()> {
        let mut log = log_of(dir, segments, after);
        while let Some((_, txn)) = log.next()?.filter(|(zxid, _)| *zxid <= up_to) {
            search.txn(&jute::from_slice(&txn)?);
        }
        Ok(())
    };

    let base = &plan.base;
    let mut search = MomentSearch::new(time);
    let mut reached = Zxid::ZERO;
    let segments = manifest.segments.iter();
    for segment in segments.filter(|segment| segment.after < base.zxid) {
        if segment.after > reached {
            search.gap();
        }

        // The restore does not need these files, so they may be damaged or archived.
        let after = segment.after.max(reached);
        if scan(&mut search, std::slice::from_ref(segment), after, base.zxid).is_ok() {
            reached = reached.max(segment.last);
        }
    }

    search.snapshot(base.zxid, base.taken_at);
    scan(&mut search, &plan.segments, base.zxid, plan.up_to)?;
    search.finish()
}

/// The transactions of these segments that follow `after`. Verifies no file.
fn log_of(dir: &Path, segments: &[Segment], after: Zxid) -> LogFiles {
    let paths = segments.iter().map(|segment| dir.join(&segment.file.name));
    LogFiles::of(paths.collect(), after, FOREIGN_LIMITS.field_bytes_max)
}

fn read(dir: &Path) -> Result<Manifest> {
    if dir.is_file() {
        let file = dir.display();
        bail!("{file} is a file: name a directory that `ferrokeeper backup` has written");
    }
    let found = Manifest::read(dir)?;
    found.ok_or_else(|| {
        Error::failed(format!(
            "there is no backup in {}: it has no MANIFEST. In a copy from a bucket, name the directory of one prefix",
            dir.display()
        ))
    })
}

/// Lines that describe the verified files, and what they can restore.
fn describe(contents: &Contents) -> Vec<String> {
    let usable = &contents.usable;
    let mut lines = vec![format!(
        "verified: the checksums of {} ({}) match",
        text::count(usable.files().count() as u64, "file"),
        text::bytes(usable.files().map(|file| file.bytes).sum())
    )];

    for base in &usable.bases {
        let zxids = describe_zxids(&(base.zxid..=usable.reached(base.zxid).0));
        lines.push(format!(
            "you can restore {zxids} (snapshot taken {})",
            base.taken_at
        ));
    }
    lines.push(times(contents));
    lines
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use base::ids::SessionId;
    use proto::OpCode;
    use proto::txn::TxnHeader;
    use storage::java::LogWriter;

    use super::*;
    use crate::files::backup::manifest::FileState;

    fn plan(manifest: &Manifest, target: Target) -> Result<Plan, String> {
        super::plan(&Contents::present(manifest.clone()), target)
    }

    fn manifest() -> Manifest {
        let file = SealedFile {
            name: "version-2/any".to_owned(),
            bytes: 1,
            sha256: String::new(),
            state: FileState::Present,
        };
        let base = |zxid, ms| Base {
            zxid,
            taken_at: WallTime::from_millis(ms),
            file: file.clone(),
        };
        let segment = |after, last, ms| Segment {
            after,
            last,
            last_time: WallTime::from_millis(ms),
            last_crc: 0,
            file: file.clone(),
        };
        Manifest {
            id: None,
            bases: vec![base(Zxid(5), 100), base(Zxid(20), 300)],
            segments: vec![
                segment(Zxid(5), Zxid(8), 90),
                segment(Zxid(8), Zxid(20), 250),
            ],
            until: WallTime::from_millis(400),
        }
    }

    #[test]
    fn only_times_that_the_backup_has_are_restored() {
        let manifest = manifest();
        let from = |ms| {
            plan(&manifest, Target::Time(WallTime::from_millis(ms))).map(|plan| plan.base.zxid)
        };
        for (ms, base) in [(100, 5), (299, 5), (300, 20), (400, 20)] {
            assert_eq!(from(ms), Ok(Zxid(base)), "{ms}");
        }
        let range = "you can restore any time from 1970-01-01T00:00:00.100+0000 to 1970-01-01T00:00:00.400+0000";
        for ms in [99, 401] {
            assert!(from(ms).unwrap_err().contains(range), "{ms}");
        }
        let at = |zxid| plan(&manifest, Target::Zxid(zxid)).map(|plan| plan.base.zxid);
        for zxid in [4, 21] {
            assert!(
                at(Zxid(zxid))
                    .unwrap_err()
                    .ends_with("any zxid from 0x5 to 0x14")
            );
        }
        let first = Manifest {
            until: WallTime::from_millis(99),
            ..manifest
        };
        let refused = plan(&first, Target::Time(WallTime::from_millis(99)))
            .map(drop)
            .unwrap_err();
        for advice in ["leave out --time", "may contain the accident", "--before"] {
            assert!(refused.contains(advice), "{refused}");
        }
    }

    /// The server had purged its log by the time of the second snapshot.
    #[test]
    fn times_in_log_gap_are_refused() {
        let mut manifest = manifest();
        manifest.segments = vec![manifest.segments[0].clone()];
        manifest.segments[0].last_time = WallTime::from_millis(150);
        let from = |ms| {
            plan(&manifest, Target::Time(WallTime::from_millis(ms))).map(|plan| plan.base.zxid)
        };
        for (ms, base) in [(100, 5), (150, 5), (300, 20), (400, 20)] {
            assert_eq!(from(ms), Ok(Zxid(base)), "{ms}");
        }
        for ms in [99, 151, 299, 401] {
            let refused = from(ms).unwrap_err();
            assert!(refused.contains("00.150+0000, and from 1970"), "{refused}");
        }
    }

    #[test]
    fn manifest_without_until_uses_file_times() {
        let mut manifest = Manifest {
            until: WallTime::from_millis(0),
            ..manifest()
        };
        assert_eq!(manifest.reached_at().as_millis(), 300);
        manifest.bases.pop();
        assert_eq!(manifest.reached_at().as_millis(), 250);
    }

    #[test]
    fn snapshot_under_a_slow_clock_does_not_hide_a_later_write() {
        let dir = tempfile::tempdir().unwrap();
        let mut manifest = manifest();
        manifest.bases[1].zxid = Zxid(8);
        manifest.segments.truncate(1);
        manifest.segments[0].file.name = "version-2/log.6".to_owned();
        let found = || {
            let target = Target::Time(WallTime::from_millis(350));
            exact_plan(dir.path(), &Contents::present(manifest.clone()), target)
                .map(|plan| (plan.base.zxid.0, plan.up_to.0))
        };
        let with_log = |times: [i64; 3]| {
            let mut log = LogWriter::create(dir.path(), Zxid(6)).unwrap();
            for (zxid, time) in (6..).zip(times) {
                let header = TxnHeader {
                    client_id: SessionId(1),
                    cxid: 1,
                    zxid: Zxid(zxid),
                    time,
                    op: OpCode::ERROR,
                };
                log.append(&jute::to_vec(&header).unwrap()).unwrap();
            }
            log.finish().unwrap();
            let found = found();
            std::fs::remove_file(dir.path().join("version-2/log.6")).unwrap();
            found
        };
        assert_eq!(found().unwrap(), (8, 8), "the old log is archived");
        assert_eq!(with_log([110, 120, 290]).unwrap(), (8, 8));
        assert_eq!(with_log([110, 360, 290]).unwrap(), (5, 6));
        let refused = with_log([110, 9000, 290]).unwrap_err().to_string();
        assert!(
            refused.contains("zxid 0x6 ") && refused.contains("zxid 0x8 "),
            "{refused}"
        );
    }
}
