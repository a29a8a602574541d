//! Tests for import and export, with intact and corrupt Java files.

#![allow(clippy::unwrap_used)]
use std::fs;
use std::path::PathBuf;

use config::SystemProperties;
use pipeline::checkpoint::recovery::Restoring;
use storage::group;
use storage::testing::golden_txns;

use super::*;

const LIMITS: Limits = Limits {
    field_bytes_max: 1 << 20,
};

fn config(dir: &Path) -> Config {
    let file = dir.join("zoo.cfg");
    let data = dir.join("data");
    let text = format!(
        "dataDir={}\nclientPort=2181\nextendedTypesEnabled=true\n",
        data.display()
    );
    fs::write(&file, text).unwrap();
    Config::load(&file, &SystemProperties::default()).unwrap().0
}

/// A Java server's directory with a log of all transactions. The snapshot is named after the transaction at
/// `named`, and contains everything up to the one at `written`.
fn java_directory(data: &Path, named: usize, written: usize) {
    let txns = golden_txns();
    let mut tree = Tree::new(true);
    for (_, txn) in &txns[..=written] {
        ops::apply(&mut tree, txn, &mut Unwatched).unwrap();
    }
    let path = java::write_snapshot(data, &tree).unwrap();
    let name = format!("snapshot.{:x}", txns[named].0);
    fs::rename(&path, path.with_file_name(name)).unwrap();
    let mut log = LogWriter::create(data, txns[0].0).unwrap();
    for (_, txn) in &txns {
        log.append(txn).unwrap();
    }
    log.finish().unwrap();
    java::write_epochs(data, Some(5), Some(5)).unwrap();
}

/// Validates the directory as a starting Java server does: the snapshot's digest when the tree reaches its zxid, then
/// the digest of every transaction.
fn assert_java_accepts(data: &Path) {
    let bare = || Tree::bare(true);
    let mut java = java::read(data, data, LIMITS, bare).unwrap();
    let (at, sum) = java.snapshot.digest.unwrap();
    assert_eq!(at, java.zxid);
    let mut tree = java.snapshot.tree;
    assert_eq!(tree.digest_sum(), Some(sum));
    assert_eq!(
        tree.exact_from().max(at),
        at,
        "nothing of later ones is in it"
    );
    while let Some((zxid, txn)) = java.log.next().unwrap() {
        apply(&mut tree, zxid, &txn).unwrap();
    }
    assert_eq!(tree.digest().unwrap().mismatches(), 0);
    assert_eq!(tree.last_zxid().0, golden_txns().last().unwrap().0);
}

/// A directory after an import of Java's files.
fn imported() -> (tempfile::TempDir, Config) {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path());
    java_directory(&config.data_dir, 3, 3);
    import_files(&config).unwrap();
    (dir, config)
}

#[test]
fn fuzzy_snapshot_survives_import_and_export() {
    let last = golden_txns().len() - 1;
    for named in 0..=last {
        for written in [named, (named + 4).min(last), last] {
            let dir = tempfile::tempdir().unwrap();
            let config = config(dir.path());
            java_directory(&config.data_dir, named, written);
            let over = import_files(&config).unwrap();
            assert_eq!(over.txns, (last - named) as u64);
            assert_eq!(over.mismatches, 0);
            let back = dir.path().join("back");
            let gave = export(&config, &back, &back).unwrap();
            assert_eq!(gave.last, over.last);
            assert_java_accepts(&back);
        }
    }
}

/// Changes the digest of the only snapshot.
fn write_digest(data: &Path, zxid: i64, sum: u64) {
    const SEAL: usize = 8 + 4 + 1;
    const RECORD: usize = 8 + 4 + 8;
    let files = fs::read_dir(data.join("version-2")).unwrap().flatten();
    let mut paths = files.map(|file| file.path());
    let is_snapshot = |path: &PathBuf| path.display().to_string().contains("snapshot.");
    let path = paths.find(is_snapshot).unwrap();
    let mut bytes = fs::read(&path).unwrap();
    let record = bytes.len() - SEAL - 8 - SEAL - RECORD;
    bytes[record..record + 8].copy_from_slice(&zxid.to_be_bytes());
    bytes[record + 12..record + 20].copy_from_slice(&sum.to_be_bytes());
    let last = bytes.len() - SEAL - 8;
    bytes[last..last + 8].copy_from_slice(&zxid.to_be_bytes());
    for seal in [record + RECORD, bytes.len() - SEAL] {
        let sum = i64::from(adler2::adler32_slice(&bytes[..seal]));
        bytes[seal..seal + 8].copy_from_slice(&sum.to_be_bytes());
    }
    fs::write(path, bytes).unwrap();
}

/// Java records the digest after a transaction, and by then the snapshot may contain parts of the next one.
#[test]
fn digest_older_than_snapshot_content_is_no_mismatch() {
    let txns = golden_txns();
    let mut tree = Tree::new(true);
    for (at, (zxid, txn)) in txns.iter().enumerate() {
        ops::apply(&mut tree, txn, &mut Unwatched).unwrap();
        let sum = tree.digest_sum().unwrap();
        for written in at..txns.len().min(at + 2) {
            let dir = tempfile::tempdir().unwrap();
            let config = config(dir.path());
            java_directory(&config.data_dir, at, written);
            write_digest(&config.data_dir, *zxid, sum);
            let over = import_files(&config).unwrap();
            assert_eq!(over.mismatches, 0, "0x{zxid:x}, {written}");
        }
    }
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path());
    java_directory(&config.data_dir, txns.len() - 1, txns.len() - 1);
    write_digest(&config.data_dir, txns[txns.len() - 1].0, 1);
    assert_eq!(import_files(&config).unwrap().mismatches, 1);
}

#[test]
fn restore_picks_unseen_epoch() {
    const HOUR_MS: i64 = 3_600_000;
    let (end, now) = (Zxid::new(Epoch(3), 7), 1_798_000_000_000);
    let first = unseen_epoch(end, now);
    // An election every two seconds.
    assert!(unseen_epoch(end, now + HOUR_MS).0 > first.0 + 1800);
    for now in [0, now, i64::MAX] {
        let later = unseen_epoch(Zxid::new(first, 7), now);
        assert!(later > first && later.0 < i64::from(i32::MAX), "{now}");
    }
}

/// Only root can chown files to another user.
#[test]
#[ignore = "needs root"]
fn an_export_by_root_leaves_the_server_its_files() {
    use std::os::unix::fs::{MetadataExt, chown};
    const USER: u32 = 1000;
    fn owners(path: &Path, found: &mut Vec<(PathBuf, u32)>) {
        found.push((path.to_owned(), path.symlink_metadata().unwrap().uid()));
        if path.is_dir() {
            let entries = fs::read_dir(path).unwrap();
            entries.for_each(|entry| owners(&entry.unwrap().path(), found));
        }
    }
    let dir = tempfile::tempdir().unwrap();
    chown(dir.path(), Some(USER), None).unwrap();
    let config = config(dir.path());
    java_directory(&config.data_dir, 3, 3);
    chown(&config.data_dir, Some(USER), None).unwrap();
    import_files(&config).unwrap();
    let own = config.data_dir.join("ferrokeeper");
    drop(ChownGuard::of(&own));
    let to = dir.path().join("java");
    export(&config, &to, &to).unwrap();
    let mut found = Vec::new();
    owners(&own, &mut found);
    owners(&to, &mut found);
    found.retain(|(_, owner)| *owner != USER);
    assert_eq!(found, []);
}

#[test]
fn export_without_data_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path());
    let to = dir.path().join("java");
    let refused = export(&config, &to, &to).unwrap_err().to_string();
    assert!(refused.contains("no data"), "{refused}");
    assert!(!to.exists() && !config.data_dir.join("ferrokeeper").exists());
}

#[test]
fn java_cannot_start_from_partial_export() {
    let (dir, config) = imported();
    let (back, no_directory) = (dir.path().join("back"), dir.path().join("link"));
    std::os::unix::fs::symlink("nowhere", &no_directory).unwrap();
    export(&config, &back, &no_directory).unwrap_err();
    assert!(java::read(&back, &back, LIMITS, || Tree::bare(true)).is_err());
    export(&config, &back, &back).unwrap();
}

/// Partial files would block this server's startup, and Java could not start from them.
#[test]
fn an_export_that_fails_leaves_no_snapshot_and_no_log() {
    let (dir, config) = imported();
    let back = dir.path().join("back");
    let in_the_way = back.join("version-2/currentEpoch");
    fs::create_dir_all(&in_the_way).unwrap();
    fs::write(back.join("version-2/log.old"), "").unwrap();
    export(&config, &back, &back).unwrap_err();
    assert_eq!(java::files(&back), ["version-2/log.old"]);
    fs::remove_dir(in_the_way).unwrap();
    export(&config, &back, &back).unwrap();
    assert_java_accepts(&back);
}

/// A Java member would start with an empty tree and win the election against members with earlier epochs, which would
/// then adopt the empty tree.
#[test]
fn an_export_leaves_no_current_epoch_without_its_snapshot() {
    let (dir, config) = imported();
    let (back, log) = (dir.path().join("back"), dir.path().join("log"));
    let current = back.join("version-2/currentEpoch");
    java::write_epochs(&back, Some(4), Some(4)).unwrap();
    // The log directory occupies the snapshot's path, so the export fails just before moving the snapshot.
    let in_the_way = back.join(format!("version-2/snapshot.{:x}", golden_txns()[3].0));
    export(&config, &back, &in_the_way).unwrap_err();
    assert!(!current.exists());
    fs::remove_dir_all(in_the_way).unwrap();
    export(&config, &back, &log).unwrap();
    assert_eq!(fs::read(current).unwrap(), b"5");
}

/// A member that stops while catching up has transactions from an epoch that is not yet its current epoch.
#[test]
fn no_exported_epoch_is_older_than_the_last_transaction() {
    let (dir, config) = imported();
    {
        let mut nothing = Restoring::new(true, false);
        let mut store = storage::open(&storage_config(&config), &mut nothing).unwrap();
        let zxid = Zxid::new(Epoch(6), 1).0;
        let (mut bytes, mut txn) = (Vec::new(), golden_txns().remove(0).1);
        txn[12..20].copy_from_slice(&zxid.to_be_bytes());
        group::push(&mut bytes, &txn);
        store.epochs.set_accepted(7).unwrap();
        store.log.append(zxid, &bytes).unwrap();
    }
    let back = dir.path().join("back");
    export(&config, &back, &back).unwrap();
    let java = java::read(&back, &back, LIMITS, || Tree::bare(true)).unwrap();
    assert_eq!(
        (java.accepted_epoch, java.current_epoch),
        (Some(7), Some(6))
    );
}

/// A leader's snapshot may silently lack nodes that later transactions delete.
#[test]
fn export_starts_where_fuzzy_snapshot_becomes_consistent() {
    let (dir, config) = imported();
    let mended = golden_txns()[6].0;
    {
        let mut nothing = Restoring::new(true, false);
        let mut store = storage::open(&storage_config(&config), &mut nothing).unwrap();
        store.epochs.set_exact_from(mended).unwrap();
    }
    let back = dir.path().join("back");
    assert_eq!(
        export(&config, &back, &back).unwrap().snapshot,
        Zxid(mended)
    );
    assert_java_accepts(&back);
}

/// Java truncates a log after the first transaction whose zxid is at least that of the TRUNC.
#[test]
fn an_exported_log_begins_with_the_last_transaction_of_the_snapshot() {
    let txns = golden_txns();
    for at in [6, txns.len() - 1] {
        let (dir, config) = imported();
        {
            let mut nothing = Restoring::new(true, false);
            let mut store = storage::open(&storage_config(&config), &mut nothing).unwrap();
            store.epochs.set_exact_from(txns[at].0).unwrap();
        }
        let back = dir.path().join("back");
        let gave = export(&config, &back, &back).unwrap();
        assert_eq!(gave.txns, (txns.len() - 1 - at) as u64);
        let (_, mut log) = java::all_logs(&back, LIMITS).unwrap();
        assert_eq!(log.next().unwrap().unwrap().0, gave.snapshot.0);
        assert_java_accepts(&back);
    }
}

#[test]
fn an_export_that_is_killed_leaves_no_snapshot_and_no_log() {
    let (dir, config) = imported();
    let killed = dir.path().join("killed");
    let view = View::open(&storage_config(&config)).unwrap();
    let tree = first_exact_tree(&config, &view).unwrap();
    // A killed process cleans nothing up.
    std::mem::forget(stage(&config, &view, &tree, [&killed; 2]).unwrap());
    assert_eq!(java::files(&killed), [""; 0]);
    export(&config, &killed, &killed).unwrap();
    assert_java_accepts(&killed);
    assert_eq!(fs::read_dir(killed.join("version-2")).unwrap().count(), 4);
}

#[test]
fn import_leaves_existing_data_unchanged() {
    let (_dir, config) = imported();
    // An import that started by writing its marker file would fail here. If killed, such an import would also leave the
    // marker behind.
    let importing = config.data_dir.join("ferrokeeper/importing.tmp");
    fs::create_dir(importing).unwrap();
    let refused = import_files(&config).unwrap_err().to_string();
    assert!(refused.contains("already holds"), "{refused}");
}

#[test]
fn fallback_to_older_snapshot_requires_complete_log() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path());
    let last = golden_txns().len() - 1;
    java_directory(&config.data_dir, 3, 3);
    let of = |zxid: i64| {
        let name = format!("version-2/snapshot.{zxid:x}.gz");
        config.data_dir.join(name)
    };
    let end = golden_txns()[last].0;
    fs::write(of(end + 1), b"packed").unwrap();
    let refused = import_files(&config).unwrap_err().to_string();
    assert!(refused.contains("would be missing"), "{refused}");
    // The log has all transactions.
    fs::rename(of(end + 1), of(end)).unwrap();
    assert_eq!(import_files(&config).unwrap().last, Zxid(end));
}

#[test]
fn damage_in_the_last_log_is_not_taken_for_its_end() {
    const HEAD: usize = 12;
    let txns = golden_txns();
    let last_byte = HEAD + txns[5].1.len();
    for lost in [0..HEAD, last_byte..last_byte + 1] {
        let dir = tempfile::tempdir().unwrap();
        let config = config(dir.path());
        let (log, entry) = with_sixth_entry(&config, |entry| entry[lost.clone()].fill(0));
        let refused = import_files(&config).unwrap_err().to_string();
        assert!(refused.contains(&format!("at byte {entry}")), "{refused}");
        // A killed server leaves only zeros after its last write.
        let mut bytes = fs::read(&log).unwrap();
        bytes[entry + lost.start..].fill(0);
        fs::write(&log, &bytes).unwrap();
        assert_eq!(import_files(&config).unwrap().last.0, txns[4].0);
    }
}

/// Creates a Java directory and modifies the sixth log entry. Returns the log's path and the entry's offset.
fn with_sixth_entry(config: &Config, change: impl Fn(&mut [u8])) -> (PathBuf, usize) {
    let txns = golden_txns();
    let before = txns[..5].iter().map(|(_, txn)| 12 + txn.len() + 1);
    let entry = 16 + before.sum::<usize>();
    java_directory(&config.data_dir, 3, 3);
    let name = format!("version-2/log.{:x}", txns[0].0);
    let log = config.data_dir.join(name);
    let mut bytes = fs::read(&log).unwrap();
    change(&mut bytes[entry..]);
    fs::write(&log, &bytes).unwrap();
    (log, entry)
}

#[test]
fn a_length_that_hides_the_rest_of_the_log_is_damage() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path());
    let (log, entry) = with_sixth_entry(&config, |entry| entry[9] ^= 1);
    let refused = import_files(&config).unwrap_err().to_string();
    assert!(refused.contains(&format!("at byte {entry}")), "{refused}");
    fs::write(&log, &fs::read(&log).unwrap()[..entry]).unwrap();
    assert_eq!(import_files(&config).unwrap().last.0, golden_txns()[4].0);
}

#[test]
fn garbage_over_entry_length_is_corruption() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path());
    let (_, entry) = with_sixth_entry(&config, |entry| entry[10..40].fill(0xe7));
    let refused = import_files(&config).unwrap_err().to_string();
    assert!(refused.contains(&format!("at byte {entry}")), "{refused}");
}

#[test]
fn corruption_is_detected_without_zxid_gap() {
    let txns = golden_txns();
    let new_epoch = Zxid::new(Epoch(6), 1).0;
    // A Java server that was started on the corrupt log has logged the missing transactions again.
    for (next, is_whole) in [
        (None, false),
        (Some(new_epoch), false),
        (Some(txns[5].0), true),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let config = config(dir.path());
        let (_, entry) = with_sixth_entry(&config, |entry| entry[..12].fill(0));
        let first = next.unwrap_or(new_epoch);
        let mut log = LogWriter::create(dir.path(), first).unwrap();
        if let Some(zxid) = next {
            let mut txn = txns[5].1.clone();
            txn[12..20].copy_from_slice(&zxid.to_be_bytes());
            log.append(&txn).unwrap();
        }
        log.finish().unwrap();
        let name = format!("version-2/log.{first:x}");
        fs::rename(dir.path().join(&name), config.data_dir.join(&name)).unwrap();
        match import_files(&config).map_err(|error| error.to_string()) {
            Ok(over) => assert!(is_whole, "{next:?}: {over}"),
            Err(why) => assert!(
                !is_whole && why.contains(&format!("at byte {entry}")),
                "{why}"
            ),
        }
    }
}

#[test]
fn restore_to_nonexistent_zxid_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path());
    let from = dir.path().join("from");
    java_directory(&from, 3, 3);
    let txns = golden_txns();
    let as_of = |zxid| {
        let java = java::read(&from, &from, limits(&config), || bare_tree(&config)).unwrap();
        install(&config, Purpose::Restore(zxid), || {
            Ok(Replay::new(java, Some(zxid)))
        })
    };
    let beyond = Zxid(txns[txns.len() - 1].0 + 1);
    let refused = as_of(beyond).unwrap_err().to_string();
    assert!(refused.contains("there is no transaction"), "{refused}");
    assert_eq!(as_of(Zxid(txns[5].0)).unwrap().last, Zxid(txns[5].0));
}

#[test]
fn fuzzy_snapshot_without_log_advances_zxid() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path());
    java_directory(&config.data_dir, 3, golden_txns().len() - 1);
    let files = config.data_dir.join("version-2");
    let log = fs::read_dir(&files).unwrap().flatten();
    for log in log.filter(|file| file.file_name().to_string_lossy().starts_with("log.")) {
        fs::remove_file(log.path()).unwrap();
    }
    let shown = java::read(&config.data_dir, &config.data_dir, LIMITS, || {
        Tree::bare(true)
    });
    let shown = shown.unwrap().snapshot.tree.exact_from();
    let over = import_files(&config).unwrap();
    assert!(shown > over.snapshot);
    assert_eq!(over.last, shown);
}

#[test]
fn ttl_nodes_require_extended_types() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = config(dir.path());
    java_directory(&config.data_dir, 3, 3);
    config.extended_types_enabled = false;
    let error = import_files(&config).unwrap_err().to_string();
    assert!(error.contains("extendedTypesEnabled=true"), "{error}");
    config.extended_types_enabled = true;
    import_files(&config).unwrap();
}

/// Either directory would bring the data back, so the advice must name both.
#[test]
fn existing_data_error_names_both_directories() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = config(dir.path());
    java_directory(&config.data_dir, 3, 3);
    config.data_log_dir = dir.path().join("log");
    let (files, logs) = (
        config.data_dir.join("version-2"),
        config.data_log_dir.join("version-2"),
    );
    fs::create_dir_all(&logs).unwrap();
    let log = format!("log.{:x}", golden_txns()[0].0);
    fs::rename(files.join(&log), logs.join(&log)).unwrap();
    import_files(&config).unwrap();
    let refused = import_files(&config).unwrap_err().to_string();
    for dir in [&config.data_dir, &config.data_log_dir] {
        let own = dir.join("ferrokeeper");
        assert!(refused.contains(&own.display().to_string()), "{refused}");
        fs::remove_dir_all(own).unwrap();
    }
    import_files(&config).unwrap();
}

#[test]
fn unmounted_log_directory_is_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = config(dir.path());
    java_directory(&config.data_dir, 3, 3);
    config.data_log_dir = dir.path().join("log");
    let version_dir = config.data_log_dir.join("version-2");
    fs::create_dir(&config.data_log_dir).unwrap();
    let log = format!("log.{:x}", golden_txns()[0].0);
    let aside = dir.path().join(&log);
    fs::rename(config.data_dir.join("version-2").join(&log), &aside).unwrap();
    let error = import_files(&config).unwrap_err().to_string();
    assert!(error.contains("mounted"), "{error}");
    fs::create_dir(&version_dir).unwrap();
    fs::rename(aside, version_dir.join(log)).unwrap();
    import_files(&config).unwrap();
}

/// The snapshot came from a leader, and the log continues with that leader's first transaction.
#[test]
fn a_later_epoch_does_not_make_up_for_a_snapshot_that_cannot_be_read() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path());
    java_directory(&config.data_dir, 3, 3);
    let (end, mut txn) = golden_txns().pop().unwrap();
    let next = Zxid::new(Epoch(6), 1).0;
    txn[12..20].copy_from_slice(&next.to_be_bytes());
    let mut log = LogWriter::create(dir.path(), next).unwrap();
    log.append(&txn).unwrap();
    log.finish().unwrap();
    let log = format!("version-2/log.{next:x}");
    fs::rename(dir.path().join(&log), config.data_dir.join(&log)).unwrap();
    for zxid in [end + 100, next] {
        let name = format!("version-2/snapshot.{zxid:x}.gz");
        fs::write(config.data_dir.join(name), b"packed").unwrap();
    }
    let refused = import_files(&config).unwrap_err().to_string();
    assert!(refused.contains("would be missing"), "{refused}");
}

#[test]
fn an_export_leaves_the_files_of_a_java_server_alone() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(dir.path());
    let (old, last) = (&config.data_dir, golden_txns().len() - 1);
    java_directory(old, last, last);
    java::write_epochs(old, Some(4), Some(4)).unwrap();
    import_files(&config).unwrap();
    export(&config, old, old).unwrap_err();
    assert_eq!(fs::read(old.join("version-2/currentEpoch")).unwrap(), b"4");
    export(&config, &dir.path().join("new"), old).unwrap_err();
}

#[test]
fn export_is_refused_after_later_java_writes() {
    let (dir, config) = imported();
    let (files, to) = (config.data_dir.join("version-2"), dir.path().join("java"));
    fs::write(files.join("log.600000001"), b"").unwrap();
    let refused = export(&config, &to, &to).unwrap_err().to_string();
    assert!(refused.contains("version-2/log.600000001"), "{refused}");
    assert!(!to.exists());
    fs::rename(files, dir.path().join("away")).unwrap();
    export(&config, &to, &to).unwrap();
}

#[test]
fn an_import_that_failed_is_neither_exported_nor_backed_up() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = config(dir.path());
    java_directory(&config.data_dir, 3, 3);
    config.extended_types_enabled = false;
    import_files(&config).unwrap_err();
    let to = dir.path().join("java");
    let refused = export(&config, &to, &to).unwrap_err().to_string();
    assert!(refused.contains("was interrupted"), "{refused}");
    assert!(storage::view::View::open(&storage_config(&config)).is_err());
}
