//! Tests for which data directories a server accepts and rejects.

use std::os::unix::fs::PermissionsExt;

use super::*;

#[track_caller]
fn assert_refused(server: &Server, words: &str) {
    let before = server.contents();
    let error = server.refusal();
    assert!(error.to_string().contains(words), "{error}");
    assert_eq!(error.exit_code(), 3);
    assert!(server.contents() == before);
}

#[test]
fn second_open_is_refused_until_all_stores_are_closed() {
    let server = Server::new();
    let (log, state) = server.open().split();
    drop(log);
    assert_refused(&server, &format!("pid {}", std::process::id()));
    drop(state);
    server.open();
}

#[test]
fn log_that_java_has_open_is_refused() {
    let server = Server::new();
    java::tests::write_log(&server, &[1]);
    let _java = File::options()
        .append(true)
        .open(server.file("log.1"))
        .unwrap();

    assert_refused(&server, "in use by another process");
}

#[test]
fn view_of_empty_directory_is_refused() {
    let server = Server::new();
    assert!(matches!(
        View::open(&server.config),
        Err(StorageError::NoData { .. })
    ));
    assert!(!server.config.data_dir.exists());
}

#[test]
fn what_operators_leave_in_a_data_directory_is_ignored_and_kept() {
    let server = Server::with_logs(&[&[1]]);
    let names = ["../myid", "log.2.bak", "log.old", "snapshot.9.tmp", "notes"];
    for name in names {
        fs::write(server.file(name), "1").unwrap();
    }
    assert_eq!(server.history(), [1]);
    server.open().install([20]);
    assert!(names.iter().all(|name| server.file(name).exists()));
}

#[test]
fn another_format_is_refused_and_not_changed() {
    for store in ["log", "state"] {
        for (format, words) in [
            (1, "run `export zoo.cfg`"),
            (3, "newer Ferrokeeper (format 3"),
        ] {
            let server = Server::new();
            fs::create_dir_all(server.own(store)).unwrap();
            let text = format!("ferrokeeper {store}\nformat {format}\nstore 0\n");
            fs::write(server.own(store).join("FORMAT"), text).unwrap();
            assert_refused(&server, words);
            assert!(View::salvage(&server.config).is_err());
            assert!(quarantine::move_all(&server.config, "a test").is_err());
            assert_eq!(walk(server.root.path()).len(), 1);
        }
    }
}

#[test]
fn new_log_directory_is_refused_until_the_logs_are_there() {
    for was_used in [true, false] {
        let mut server = Server::with_logs(&[&[1, 2]]);
        if !was_used {
            delete(&server.own(""));
        }
        let log = server.file("log.1");
        server.config.data_log_dir = server.root.path().join("log");
        assert_refused(
            &server,
            "Snapshot directory has log files. Check if dataLogDir and dataDir",
        );
        let aside = server.root.path().join("aside");
        fs::rename(log, &aside).unwrap();
        for _ in 0..2 {
            server.assert_damaged("its files are missing");
        }
        java::version_dir(&server.config.data_log_dir).unwrap();
        fs::rename(aside, server.file("log.1")).unwrap();
        assert_eq!(server.history(), [1, 2]);
        std::mem::swap(&mut server.config.data_dir, &mut server.config.data_log_dir);
        assert_refused(&server, "Log directory has snapshot files.");
    }
}

#[test]
fn two_spellings_count_as_one_directory() {
    let mut server = Server::with_logs(&[&[1]]);
    server.config.data_log_dir.push("../data");
    assert_eq!(server.history(), [1]);
}

#[test]
fn missing_directory_without_autocreate_gives_java_error() {
    let mut server = Server::new();
    server.config.autocreate = false;
    assert_refused(
        &server,
        "/version-2, automatic data directory creation is disabled",
    );
    fs::create_dir_all(server.file("")).unwrap();
    server.open();
}

#[test]
fn uncreatable_directory_is_reported() {
    let server = Server::new();
    fs::write(&server.config.data_dir, "").unwrap();
    assert_refused(&server, "Unable to create data directory ");
}

#[test]
fn ferrokeeper_is_no_more_readable_than_version_2() {
    let server = Server::with_log_dir();
    let dirs = [&server.config.data_dir, &server.config.data_log_dir];
    let set = |name, mode| {
        for dir in dirs {
            fs::create_dir_all(dir.join(name)).unwrap();
            fs::set_permissions(dir.join(name), fs::Permissions::from_mode(mode)).unwrap();
        }
    };
    let modes = || {
        dirs.map(|dir| {
            dir.join("ferrokeeper")
                .metadata()
                .unwrap()
                .permissions()
                .mode()
                & 0o777
        })
    };
    set("ferrokeeper", 0o755);
    set("version-2", 0o750);
    let storage = server.open();
    assert_eq!(modes(), [0o750; 2]);
    for mode in [0o700, 0o777] {
        set("version-2", mode);
        storage.files.restore().unwrap();
        assert_eq!(modes(), [0o700; 2]);
    }
}
