//! A server changes no file that it shares with a hard-linked copy.

use std::assert_matches;

use super::*;

/// Copies a directory as `cp -al` does.
pub(super) fn link_dir(from: &Path, to: &Path) {
    for file in walk(from) {
        let target = to.join(file.strip_prefix(from).unwrap());
        fs::create_dir_all(target.parent().unwrap()).unwrap();
        fs::hard_link(file, target).unwrap();
    }
}

fn linked_copy(original: &Server) -> Server {
    let root = tempfile::tempdir_in(original.root.path().parent().unwrap()).unwrap();
    link_dir(original.root.path(), root.path());
    let config = StorageConfig::new(root.path().join("data"));
    Server { config, root }
}

#[test]
fn start_on_a_linked_copy_leaves_the_running_original_alone() {
    let in_progress = [0, 0, 0, 0, 1, 2, 3, 4, 0, 0, 8, 0];
    let torn = [&in_progress[..], &[0; 0x800], b"B"].concat();
    for tail in [&in_progress[..], &torn] {
        let original = Server::new();
        let mut running = original.open();
        running.append([1, 2]);
        running.checkpoint(1);
        running.epochs.note_committed(Zxid(1));
        let log = original.file("log.1");
        overwrite(&log, entry(&log, 2).end, tail);
        let copy = linked_copy(&original);
        let before = original.contents();
        assert_matches!(original.refusal(), StorageError::InUse { .. });

        let mut storage = copy.open();
        storage.append([E1 + 1]);
        storage.checkpoint(E1 + 1);
        storage.epochs.note_committed(Zxid(E1 + 1));
        assert!(original.contents() == before);

        drop(running);
        assert_eq!(original.history(), [1, 2]);
        drop(storage);
        assert_eq!(copy.history(), [1, 2, E1 + 1]);
    }
}

#[test]
fn truncation_leaves_a_linked_copy_alone() {
    let original = Server::with_logs(&[&[1, 2, 3]]);
    let copy = linked_copy(&original);
    let mut storage = copy.open();
    storage.log.truncate(Zxid(2)).unwrap();
    storage.append([E1 + 1]);
    assert_eq!(storage.read_from(1).unwrap(), [1, 2, E1 + 1]);
    drop(storage);
    assert_eq!(copy.history(), [1, 2, E1 + 1]);
    assert_eq!(original.history(), [1, 2, 3]);
}
