//! Tests of startup, startup failures and shutdown.

#![allow(clippy::unwrap_used)]
use std::path::Path;
use std::time::Duration;

use base::child_process;
use base::ids::Zxid;
use storage::StorageError;
use telemetry::process;

use super::*;
use crate::data::open_store;

#[test]
fn unwritable_directory_error_gives_advice() {
    use std::io::ErrorKind;
    for (kind, advice) in [
        (ErrorKind::PermissionDenied, "the right to write"),
        (ErrorKind::ReadOnlyFilesystem, "ReadWritePaths"),
        (ErrorKind::NotADirectory, "Correct dataDir"),
    ] {
        let error = ServerError::Storage(StorageError::CannotWriteDirectory {
            kind: storage::DirectoryKind::Log,
            dir: "/d".into(),
            source: kind.into(),
        });
        assert!(error.advice().contains(advice), "{kind}");
    }
}

fn standalone(dir: &std::path::Path) -> Config {
    let file = dir.join("zoo.cfg");
    let text = format!("dataDir={}\nclientPort=1\n", dir.display());
    std::fs::write(&file, text).unwrap();
    Config::load(&file, &Default::default()).unwrap().0
}

#[test]
fn standalone_refuses_data_restored_for_an_ensemble() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = standalone(dir.path());
    let open = |config: &Config| open_store(config, &storage_config(config));
    open(&config).unwrap().0.epochs.set_restored(true).unwrap();
    assert!(matches!(open(&config), Err(ServerError::Config(_))));
    config.membership = "server.1=a:1:2\nserver.2=b:1:2".parse().unwrap();
    assert!(open(&config).is_ok());
}

#[test]
fn fuzzy_snapshot_stays_fuzzy_across_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let config = standalone(dir.path());
    let open = || open_store(&config, &storage_config(&config)).unwrap();
    // A tree that comes from a snapshot instead of the state is never confirmed.
    let mut batch = storage::CheckpointBatch::new(Zxid::ZERO);
    batch.put_node("/", &Default::default());
    open().0.state.write(batch).unwrap();
    assert!(open().1.is_digest_confirmed());
    open().0.epochs.set_fuzzy(true).unwrap();
    assert!(!open().1.is_digest_confirmed());
    open().0.epochs.set_exact_from(Zxid(7)).unwrap();
    assert!(!open().1.is_digest_confirmed());
    open().0.epochs.set_exact_from(Zxid::ZERO).unwrap();
    assert!(open().1.is_digest_confirmed());
}

/// Runs `child` in a child process, with a directory, and returns the exit code.
fn exit_code_of(child: impl FnOnce(&Path)) -> Option<i32> {
    if let Some(dir) = child_process::directory() {
        child(&dir);
        end_process(0);
    }
    let dir = tempfile::tempdir().unwrap();
    let output = child_process::command(dir.path()).output();
    output.unwrap().status.code()
}

fn config_in(dir: &Path, port: u16) -> Config {
    let file = dir.join("zoo.cfg");
    let ports = format!("clientPortAddress=127.0.0.1\nclientPort={port}\nadmin.enableServer=false");
    std::fs::write(&file, format!("dataDir={}\n{ports}\n", dir.display())).unwrap();
    Config::load(&file, &Default::default()).unwrap().0
}

#[expect(unsafe_code, reason = "only the C library has exit handlers")]
fn abort_in_exit_handler() {
    extern "C" fn abort() {
        std::process::abort();
    }
    // SAFETY: `abort` is safe to call at any time.
    unsafe { libc::atexit(abort) };
}

#[test]
fn fatal_error_skips_exit_handlers() {
    let code = exit_code_of(|_| {
        abort_in_exit_handler();
        process::exit(10, &"the disk has failed");
    });
    assert_eq!(code, Some(10));
}

#[test]
fn failed_start_skips_exit_handlers() {
    let code = exit_code_of(|dir| {
        let other = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let config = config_in(dir, other.local_addr().unwrap().port());
        abort_in_exit_handler();
        run(&config, &Default::default(), |error| match error {
            ServerError::Listen { .. } => 10,
            _ => 1,
        });
    });
    assert_eq!(code, Some(10));
}

#[test]
fn a_stop_does_not_wait_for_commands() {
    let code = exit_code_of(|dir| {
        let stop = || {
            let (begins, has_begun) = tokio::sync::oneshot::channel();
            tokio::task::spawn_blocking(move || {
                begins.send(()).unwrap();
                std::thread::sleep(Duration::from_secs(30));
                end_process(1);
            });
            Ok(async { has_begun.await.unwrap() })
        };
        run_until(&config_in(dir, 0), stop).unwrap();
        end_process(10);
    });
    assert_eq!(code, Some(10));
}
