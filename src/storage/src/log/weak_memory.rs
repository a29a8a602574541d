//! Tests the memory orderings of the log's position under `loom`, with real files.

#![allow(clippy::unwrap_used)]

use base::weak_memory::{Weakened, assert_needs, assert_needs_step, spawn};

use super::*;
use crate::disk::layout;
use crate::tests::{Server, txn};

/// A log with the transaction 1. It lacks the thread for the ack mark, which `loom` cannot control.
fn log_of(server: &Server) -> Log {
    let locks = layout::claim(&server.config, Arc::default()).unwrap();
    let layout = Layout::of(&server.config);
    std::fs::create_dir_all(&layout.log.files).unwrap();
    let handle = LogHandle::new(SegmentTable::default(), &server.config);
    handle.open_writer(&layout).unwrap();

    let mut log = Log {
        handle,
        slowness: RepeatFilter::default(),
        mark_sync: None,
        _locks: locks,
    };
    append(&mut log, 1);
    log
}

fn append(log: &mut Log, zxid: i64) {
    let mut group = Vec::new();
    group::push(&mut group, &txn(zxid, 10));
    log.append(Zxid(zxid), &group).unwrap();
}

/// `loom` needs the same steps in each run, so no append may count as slow.
fn server() -> Server {
    let mut server = Server::new();
    server.config.fsync_warning_threshold = Duration::MAX;
    server
}

#[test]
fn reader_finds_all_up_to_a_position_that_was_read_before() {
    assert_needs_step(|reads_the_position_first| {
        let server = server();
        let mut log = log_of(&server);
        let reading = spawn(&Arc::new(log.handle()), move |log| {
            let before = log.last_zxid();
            let mut reader = log.read_from(Zxid(2));
            let position = if reads_the_position_first {
                before
            } else {
                log.last_zxid()
            };
            position < Zxid(2) || reader.next().unwrap().is_some()
        });
        append(&mut log, 2);
        reading.join()
    });
}

#[test]
fn position_after_a_truncation_publishes_the_new_generation() {
    assert_needs(&[Weakened::Release, Weakened::Acquire], || {
        let server = server();
        let mut log = log_of(&server);
        append(&mut log, 2);
        let reading = spawn(&Arc::new(log.handle()), |log| {
            log.last_zxid() == Zxid(2) || log.generation() == 1
        });
        log.truncate(Zxid(1)).unwrap();
        reading.join()
    });
}
