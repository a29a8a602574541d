//! Which thread writes and which applies, with a real log.

use std::time::Duration;

use base::child_process::in_mount_namespace;
use base::ids::{Epoch, Zxid};
use config::GroupCommitSettings;
use proto::Txn;
use proto::client::MultiHeader;
use storage::Log;
use storage::testing::SmallDisk;

use super::member::Server;
use super::*;

/// Runs the sync thread for the duration of `work`. Returns the zxids in the log afterwards.
fn with_disk(rig: &Rig, work: impl FnOnce()) -> Vec<i64> {
    let dir = tempfile::tempdir().unwrap();
    let (log, _state) = stores(dir.path());
    let handle = log.handle();
    std::thread::scope(|scope| {
        scope.spawn(|| rig.pipeline.stages.sync.run(log).unwrap());
        let _stop = Stop(&rig.pipeline);
        rig.pipeline.stages.sync.await_disk();
        work();
    });
    let mut reader = handle.read_from(Zxid(1));
    let mut zxids = Vec::new();
    while let Some((zxid, _)) = reader.next().unwrap() {
        zxids.push(zxid.0);
    }
    zxids
}

#[test]
fn work_on_the_whole_tree_is_not_timed_as_a_write() {
    for (length, is_timed) in [(JobLength::Short, true), (JobLength::WholeTree, false)] {
        let rig = Rig::of(settings());
        let pipeline = rig.pipeline.clone();
        let (report, reported) = std::sync::mpsc::channel();
        let job = move |_: &mut Log| {
            report
                .send(pipeline.stages.sync.disk.writing_since())
                .unwrap();
            Ok(())
        };
        with_disk(&rig, || {
            rig.pipeline.stages.sync.log_job(length, Box::new(job))
        });
        assert_eq!(reported.recv().unwrap().is_some(), is_timed);
    }
}

/// So long that another limit always ends the wait.
const FOR_EVER: Duration = Duration::from_hours(1);

#[test]
fn group_is_flushed_on_idle_timeout_delay_or_size() {
    for (delay, write_queue_poll, batch_max) in [
        (Duration::from_millis(20), FOR_EVER, 1000),
        (FOR_EVER, Duration::from_millis(5), 1000),
        (FOR_EVER, FOR_EVER, 1),
    ] {
        let rig = Rig::of(Settings {
            group_commit: GroupCommitSettings {
                flush_delay: Some(delay),
                write_queue_poll,
                batch_max,
            },
            ..settings()
        });
        let written = with_disk(&rig, || {
            opened(&rig);
        });
        assert_eq!(written, [1]);
    }
}

#[test]
fn single_writer_is_flushed_inline() {
    let rig = Rig::new();
    let written = with_disk(&rig, || {
        let peer = opened(&rig);
        // The sync thread may still hold the log's lock, or take the lock for the once-a-second
        // check. Then that write is not inline.
        let at_once = (0..200).filter(|xid| {
            rig.pipeline
                .stages
                .sync
                .disk
                .set_usual_latency(Duration::from_micros(10));
            rig.send(&peer, &create(*xid, "/n-", 2));
            let first = rig.answers(&peer);
            if first.is_empty() {
                wait_until(|| rig.answers(&peer) == [(*xid, OK)]);
                return false;
            }
            assert_eq!(first, [(*xid, OK)]);
            true
        });
        assert!(at_once.count() > 100);
        opened(&rig);
    });
    assert_eq!(written, (1..=202).collect::<Vec<_>>());
}

#[test]
fn concurrent_writers_get_one_history_and_ordered_responses() {
    const WRITERS: usize = 4;
    const WRITES: i32 = 500;
    let rig = Rig::new();
    let written = with_disk(&rig, || {
        std::thread::scope(|scope| {
            for _ in 0..WRITERS {
                scope.spawn(|| {
                    let peer = opened(&rig);
                    let mut answers = Vec::new();
                    for xid in (0..WRITES).step_by(10) {
                        let burst: Vec<u8> =
                            (xid..xid + 10).flat_map(|x| create(x, "/n-", 2)).collect();
                        rig.send(&peer, &burst);
                        // Alternate between being the only writer and competing with others.
                        if xid % 50 == 0 {
                            let due = xid as usize;
                            wait_until(|| {
                                answers.extend(rig.answers(&peer));
                                answers.len() > due
                            });
                        }
                    }
                    wait_until(|| {
                        answers.extend(rig.answers(&peer));
                        answers.len() == WRITES as usize
                    });
                    let expected: Vec<_> = (0..WRITES).map(|xid| (xid, OK)).collect();
                    assert_eq!(answers, expected);
                });
            }
        });
    });
    let count = WRITERS * (WRITES as usize + 1);
    let expected: Vec<i64> = (1..=count as i64).collect();
    assert_eq!(written, expected);
    assert_eq!(rig.pipeline.tree().last_zxid().0, count as i64);
    assert_eq!(rig.pipeline.outstanding(), 0);
}

#[test]
fn stop_drains_accepted_writes() {
    let rig = Rig::new();
    let peer = rig.connected();
    let before = rig.pipeline.tree().last_zxid().0;
    let dir = tempfile::tempdir().unwrap();
    let (mut log, _state) = stores(dir.path());
    // The rig's session was never logged, so add a placeholder for the log to continue from.
    log.append(Zxid(before), &group_of(before, 0)).unwrap();
    let burst: Vec<u8> = (0..1000).flat_map(|x| create(x, "/n-", 2)).collect();
    rig.send(&peer, &burst);
    rig.pipeline.stages.sync.stop();
    let log = rig.pipeline.stages.sync.run(log).unwrap();
    assert_eq!(log.last_zxid(), Zxid(before + 1000));
    assert_eq!(rig.answers(&peer).len(), 1000);
}

#[test]
fn queued_jobs_do_not_run_after_log_error() {
    let rig = Rig::new();
    let dir = tempfile::tempdir().unwrap();
    let (log, _state) = stores(dir.path());
    let mut held = Some(log);
    let place = dir.path().to_owned();
    let fails = move |_: &mut Log| Err(storage::StorageError::Poisoned { place });
    rig.pipeline
        .stages
        .sync
        .log_job(JobLength::Short, Box::new(fails));
    rig.pipeline.stages.sync.log_job(
        JobLength::Short,
        Box::new(|_| panic!("it got a log that failed")),
    );
    assert!(rig.pipeline.stages.sync.write_one(&mut held).is_err());
    assert!(held.is_none());
    rig.pipeline.stages.sync.write_one(&mut held).unwrap();
}

const REFUSED: i32 = ErrorCode::SYSTEM_ERROR.0;

#[test]
fn nearly_full_disk_still_accepts_deletes() {
    let rig = Rig::new();
    let before = rig.connected();
    let nodes = ["/a", "/b", "/c"].map(|path| create(1, path, 0));
    rig.send(&before, &nodes.concat());
    rig.disk();
    leave(&rig, 999);
    let after = rig.connected();
    let asked = [create(3, "/d", 0), get(4, "/a"), delete(5, "/a")].concat();
    rig.send(&after, &asked);
    // As the CLI's `deleteall` does.
    rig.send(&after, &delete_together(6, "/b"));
    rig.disk();
    let answers = [(3, REFUSED), (4, OK), (5, OK), (6, OK)];
    assert_eq!(rig.answers(&after), answers);

    leave(&rig, -1);
    rig.send(&after, &[delete(7, "/c"), get(8, "/c"), close(9)].concat());
    rig.disk();
    assert_eq!(rig.answers(&after), [(7, REFUSED), (8, OK), (9, OK)]);
    let late = rig.peer();
    rig.send(&late, &connect());
    assert!(member::has_ended(&late));
    leave(&rig, 1 << 20);
    rig.send(&before, &create(2, "/d", 0));
    rig.disk();
    assert_eq!(rig.answers(&before), [(1, OK), (1, OK), (1, OK), (2, OK)]);
}

/// A multi with a single delete.
fn delete_together(xid: i32, path: &'static str) -> Vec<u8> {
    let record = DeleteRequest {
        path: Text::from(path),
        version: -1,
    };
    framed(|out| {
        let op = OpCode::MULTI;
        put(out, &RequestHeader { xid, op });
        put(out, &MultiHeader::request(OpCode::DELETE));
        put(out, &record);
        put(out, &MultiHeader::END);
    })
}

#[test]
fn open_group_counts_against_free_space() {
    let rig = Rig::new();
    let peer = rig.connected();
    leave(&rig, 1000 + 5000);
    let burst: Vec<u8> = (0..200).flat_map(|x| create(x, "/n-", 2)).collect();
    rig.send(&peer, &burst);
    rig.send(&peer, &create(200, "/n-", 2));
    rig.disk();
    let taken = rig
        .answers(&peer)
        .iter()
        .filter(|(_, code)| *code == OK)
        .count();
    assert!((20..100).contains(&taken), "{taken}");
}

#[test]
#[ignore = "needs a mount namespace"]
fn a_member_waits_for_space_before_it_gives_up() {
    in_mount_namespace(|| {
        let disk = SmallDisk::mount(40);
        let mut server = Server::at(disk.dir.path(), settings());
        server.pipeline().learn(Epoch(1));
        disk.leave(1 << 20);
        server
            .pipeline()
            .stages
            .sync
            .poll_free_space(server.log.as_ref().unwrap());
        let zxid = Zxid::new(Epoch(1), 1);
        let bytes = group_of(zxid.0, 1 << 20).split_off(4).into();
        server.pipeline().stages.sync.append(&[Txn { zxid, bytes }]);
        let pipeline = server.rig.pipeline.clone();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                wait_until(|| !pipeline.stages.sync.busy_for().is_zero());
                disk.leave_all();
            });
            server.write();
        });
        assert_eq!(server.log.as_ref().unwrap().last_zxid(), zxid);
    });
}
