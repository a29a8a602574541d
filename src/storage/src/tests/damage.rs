//! Corruption must cause an error or an alarm, unless it only affects unacknowledged data.

use super::*;

const SECTOR: u64 = 512;

/// Where a start would end, or `None` for damage. Changes no file.
fn last_zxid(server: &Server) -> Option<i64> {
    let view = error::unless_damaged(View::attempt(&server.config).map(Some)).unwrap()?;
    assert_eq!(view.rolled_back_from, None);
    Some(view.log.last_zxid().0)
}

/// Zxid 1 ends at this offset of `log.1`. The group with 2 to 4 was not acknowledged.
fn with_unsynced_group(offset: u64, bytes: usize) -> Server {
    let server = Server::new();
    let mut storage = server.open();
    storage
        .append_sized([1], offset as usize - 16 - 13 - txn(1, 0).len())
        .unwrap();
    storage.log.set_sync_on_append(false).unwrap();
    storage.append_sized(2..=4, bytes).unwrap();
    assert_eq!(entry(&server.file("log.1"), 2).offset, offset);
    server
}

#[test]
fn write_that_is_interrupted_at_any_byte_is_cut_even_without_the_ack_mark() {
    let server = with_unsynced_group(500, 10);
    delete(&server.own(""));
    let log = server.file("log.1");
    for len in (500..entry(&log, 2).end).rev() {
        for len in [len, 4096] {
            shorten(&log, len);
            assert_eq!(last_zxid(&server), Some(1));
        }
    }
}

#[test]
fn sectors_of_an_unsynced_group_may_reach_the_disk_in_any_order() {
    // The first sector may end within the checksum or the length.
    for (offset, has_mark) in [
        (300, true),
        (300, false),
        (501, true),
        (506, false),
        (509, true),
        (512, false),
    ] {
        for lost in 1..16 {
            let server = with_unsynced_group(offset, 400);
            if !has_mark {
                delete(&server.own(""));
            }
            let log = server.file("log.1");
            let entries = [1, 2, 3, 4].map(|zxid| entry(&log, zxid));
            let whole = fs::read(&log).unwrap();
            for sector in (0..4).filter(|sector| lost >> sector & 1 == 1) {
                let start = offset.max(sector * SECTOR);
                overwrite(
                    &log,
                    start,
                    &vec![0; ((sector + 1) * SECTOR - start) as usize],
                );
            }
            let torn = fs::read(&log).unwrap();
            let intact = entries
                .iter()
                .filter(|entry| torn.starts_with(&whole[..entry.end as usize]));
            let last = intact.max_by_key(|entry| entry.zxid).unwrap();
            assert_eq!(
                server.history(),
                Vec::from_iter(1..=last.zxid.0),
                "{offset} {lost:b}"
            );
            let rest = fs::read(&log).unwrap().split_off(last.end as usize);
            assert!(
                rest.iter().all(|byte| *byte == 0),
                "Java would read the rest"
            );
        }
    }
}

/// Otherwise the only voter would draw a new identity, and its observers would stay out as foreign.
#[test]
fn member_that_cuts_its_log_without_the_ack_mark_keeps_its_identity() {
    let mut server = with_unsynced_group(500, 400);
    server.config.replay = Replay::None;
    server.open().join_epoch(1);
    let before = server.open().epochs.record().identity.unwrap();
    delete(&server.own(""));
    overwrite(&server.file("log.1"), SECTOR, &[0; SECTOR as usize]);
    let storage = server.open();
    assert!(storage.opened.may_have_cut_writes);
    assert!(storage.epochs.record().standing.is_of_unknown_age());
    assert_eq!(storage.epochs.record().identity.unwrap().id, before.id);
}

#[test]
fn without_the_ack_mark_a_zeroed_sector_ends_the_log_and_the_file_is_kept() {
    // Every entry begins with four zeros.
    for offset in 498..=514 {
        let server = with_unsynced_group(offset, 400);
        delete(&server.own(""));
        overwrite(&server.file("log.1"), SECTOR, &[0; SECTOR as usize]);
        let whole = fs::read(server.file("log.1")).unwrap();
        assert!(server.open().opened.may_have_cut_writes, "{offset}");
        assert_eq!(
            fs::read(server.own("quarantine/logs/version-2/log.1")).unwrap(),
            whole
        );
        assert!(!server.open().opened.may_have_cut_writes, "{offset}");
    }
}

#[test]
fn each_cut_of_a_corrupt_entry_after_the_ack_mark_keeps_its_own_copy() {
    let server = with_unsynced_group(500, 400);
    let log = server.file("log.1");
    flip_entry(&log, 2);
    let whole = fs::read(&log).unwrap();
    for copy in ["logs", "logs-1", "logs-2"] {
        fs::write(&log, &whole).unwrap();
        assert!(server.open().opened.may_have_cut_writes);
        assert_eq!(server.history(), [1]);
        let kept = server.own(&format!("quarantine/{copy}/version-2/log.1"));
        assert_eq!(fs::read(kept).unwrap(), whole);
    }
}

#[test]
fn unreadable_entry_before_the_ack_mark_is_damage() {
    let server = Server::new();
    server.open().append_sized(1..=4, 400).unwrap();
    overwrite(&server.file("log.1"), SECTOR, &[0; SECTOR as usize]);
    server.assert_damaged("there is no valid entry");
    assert!(
        server
            .refusal()
            .to_string()
            .contains("`ferrokeeper recover zoo.cfg`")
    );
}

#[test]
fn every_bit_flip_in_the_log_is_detected() {
    let server = Server::with_logs(&[&[1, 2], &[E1 + 1]]);
    let check = |name, first_byte, last| {
        let log = server.file(name);
        let good = fs::read(&log).unwrap();
        for offset in first_byte..entry(&log, last).end {
            for bit in 0..8 {
                overwrite(&log, offset, &[good[offset as usize] ^ 1 << bit]);
                // A negative predecessor counts as none.
                let expected = (offset == 8 && bit == 7).then_some(E1 + 1);
                assert_eq!(
                    last_zxid(&server),
                    expected,
                    "{name}, byte {offset}, bit {bit}"
                );
            }
            fs::write(&log, &good).unwrap();
        }
    };
    check("log.100000001", 0, E1 + 1);
    delete(&server.own(""));
    check("log.100000001", 0, E1 + 1);
    check("log.1", entry(&server.file("log.1"), 2).offset, 2);
}

/// Zxids jump between epochs, so only the predecessors reveal some of these gaps.
#[test]
fn missing_file_or_end_of_a_file_is_damage() {
    let files: [&[i64]; 5] = [
        &[1, 2],
        &[3, 4],
        &[E1 + 1, E1 + 2],
        &[E2 + 1, E2 + 2],
        &[E3 + 1, E3 + 2],
    ];
    for file in &files[..4] {
        let server = Server::with_logs(&files);
        let log = server.file(&format!("log.{:x}", file[0]));
        let words = "are missing between";
        overwrite(&log, entry(&log, file[1]).offset, &[0; 200]);
        server.assert_damaged(words);
        delete(&log);
        server.assert_damaged(words);
    }
}

#[test]
fn either_the_ack_mark_or_the_state_reveals_that_all_logs_are_gone() {
    for lost in ["log", "state"] {
        let server = Server::with_logs(&[&[1, 2]]);
        server.open().checkpoint(2);
        delete(&server.own(lost));
        for name in ["log.1", ""] {
            delete(&server.file(name));
            server.assert_damaged("its files are missing");
        }
    }
}

#[test]
fn lost_snapshot_is_damage_only_without_a_state() {
    let server = Server::new();
    server.open().install([5]);
    server.open().append([E1 + 1]);
    server.open().checkpoint(E1 + 1);
    let snapshot = server.file("snapshot.5");
    let mut bytes = fs::read(&snapshot).unwrap();
    delete(&snapshot);
    assert_eq!(server.history(), [5, E1 + 1]);
    assert_eq!(server.open().files.newest_snapshot(), None);
    delete(&server.own("state"));
    server.assert_damaged("there is no snapshot");
    bytes[100] ^= 1;
    fs::write(snapshot, bytes).unwrap();
    server.assert_damaged("no snapshot can be read");
}

#[test]
fn damage_of_any_file_in_ferrokeeper_loses_nothing() {
    let model = Server::with_logs(&[&[1, 2, 3, 4]]);
    model.open().checkpoint(3);
    let accidents: [fn(&Path, u64); 4] = [
        |path, _| delete(path),
        |path, len| shorten(path, len / 2),
        |path, _| flip(path, 9),
        // In a manifest, a record of this type would make RocksDB loop.
        |path, len| overwrite(path, len, &[0, 0, 0, 0, 0, 0, 5]),
    ];
    let mut rebuilt = 0;
    for (path, bytes) in model
        .contents()
        .into_iter()
        .filter(|(_, bytes)| bytes.len() > 9)
    {
        let Ok(name) = path.strip_prefix(model.own("")) else {
            continue;
        };
        for accident in accidents {
            let server = Server::new();
            copy_dir(model.root.path(), server.root.path());
            accident(&server.own("").join(name), bytes.len() as u64);
            let (storage, tree) = open(&server.config).unwrap();
            assert_eq!(tree.digest_sum(), tree_of(1..=4).digest_sum(), "{name:?}");
            assert_eq!(storage.opened.rolled_back_from, None, "{name:?}");
            rebuilt += usize::from(storage.state.is_empty());
        }
    }
    assert!(rebuilt >= 10, "{rebuilt}");
}

#[test]
fn corrupt_block_of_the_state_never_yields_a_partial_tree() {
    let server = Server::new();
    server.open().append_sized(1..=100, 1000).unwrap();
    server.open().checkpoint(100);
    let table = server.state_file(".sst");
    flip(&table, table.metadata().unwrap().len() / 3);
    assert!(
        StateView::open(&server.config)
            .unwrap()
            .tree(&server.config)
            .is_none()
    );
    assert_eq!(server.history(), Vec::from_iter(1..=100));
    assert!(!table.exists());
}
