//! Deletes all but the newest snapshots and their logs, for `zkCleanup.sh`. Corresponds to Java's
//! `PurgeTxnLog`.

use std::io::{self, Write};
use std::path::PathBuf;

use storage::java;
use tools::files::common::owner::Owner;

const USAGE: &str = "Usage: PurgeTxnLog dataLogDir [snapDir] -n count";

pub(super) fn run(arguments: &[String]) -> Result<(), String> {
    let (log_dir, data_dir, count) = match arguments {
        [dir, option, count] if option == "-n" => (dir, dir, count),
        [log_dir, data_dir, option, count] if option == "-n" => (log_dir, data_dir, count),
        _ => return Err(USAGE.to_owned()),
    };
    let Ok(count @ 3..) = count.parse::<usize>() else {
        return Err(format!(
            "count should be greater than or equal to 3\n{USAGE}"
        ));
    };

    let log_dir = existing(log_dir)?;
    let (owner, [data_dir, log_dir]) =
        Owner::of([existing(data_dir)?, log_dir]).map_err(|e| e.to_string())?;
    owner.assume().map_err(|e| e.to_string())?;

    // As in Java, incomplete snapshots do not count.
    let snapshots = java::snapshots(&data_dir).map_err(|e| e.to_string())?;
    let Some((oldest_kept, _)) = snapshots.get(snapshots.len().saturating_sub(count)) else {
        return Ok(());
    };

    for path in java::purge(&data_dir, &log_dir, *oldest_kept).map_err(|e| e.to_string())? {
        let _ = writeln!(io::stdout(), "Removing file: {}", path.display());
    }
    Ok(())
}

fn existing(dir: &str) -> Result<PathBuf, String> {
    let path = Some(PathBuf::from(dir)).filter(|path| path.exists());
    path.ok_or_else(|| format!("Path '{dir}' does not exist.\n{USAGE}"))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::fs;

    use super::*;

    #[test]
    fn keeps_the_newest_complete_snapshots_and_their_logs() {
        let dir = tempfile::tempdir().unwrap();
        let files = java::version_dir(dir.path()).unwrap();
        for tens in 1..=4 {
            fs::write(
                files.join(format!("snapshot.{tens}0")),
                b"\0\0\0\x01/".repeat(20),
            )
            .unwrap();
            fs::write(files.join(format!("log.{tens}5")), b"").unwrap();
        }
        fs::write(files.join("log.1"), b"").unwrap();
        fs::write(files.join("snapshot.50"), [0; 100]).unwrap();
        let purge = |count| run(&[dir.path().to_str().unwrap(), "-n", count].map(str::to_owned));
        let mut deleted = java::files(dir.path());
        assert!(purge("2").unwrap_err().contains("equal to 3"));
        purge("3").unwrap();
        deleted.retain(|name| !dir.path().join(name).exists());
        deleted.sort();
        assert_eq!(deleted, ["version-2/log.1", "version-2/snapshot.10"]);
    }
}
