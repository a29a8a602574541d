//! A client that changes the leaves while others read them. The client shares a reader's thread,
//! because with a third busy thread on two cores its latency would be that of the kernel's
//! scheduler.

use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};
use std::{io, thread};

use connection::client::Sink;
use datatree::ops::encoded;
use pipeline::Pipeline;
use proto::client::SetDataRequest;
use proto::{Buffer, OpCode, Text};
use storage::StorageConfig;

use crate::server::{Connection, DATA, LEAVES, leaf, request};

/// The batches of reads for each write. A prime, so that writes meet every phase of a reader's
/// pass.
const BATCHES_PER_WRITE: usize = 37;

/// Gives the server a log without fsync, and runs `read`, which calls its argument after each
/// batch. Returns the result, and the latency of each write.
pub(crate) fn beside<T>(
    server: &Pipeline,
    read: impl FnOnce(&mut dyn FnMut()) -> T,
) -> (T, Vec<Duration>) {
    let dir = tempfile::tempdir_in("/dev/shm").expect("/dev/shm is writable");
    let config = StorageConfig {
        force_sync: false,
        ..StorageConfig::new(dir.path())
    };
    let (store, _) = storage::open(&config).expect("the directory is new");
    let log = store.log;
    let (sender, responses) = mpsc::channel();
    let connection = Connection::open(server, Box::new(Timestamps(sender)), Arc::default());
    responses.recv().expect("the handshake has a response");
    thread::scope(|scope| {
        scope.spawn(move || drop(server.run_sync(log).expect("the log has space")));
        let mut latencies = Vec::new();
        let mut batches = 0_usize;
        let result = read(&mut || {
            batches += 1;
            if batches.is_multiple_of(BATCHES_PER_WRITE) {
                let request = set_data(&leaf(batches % LEAVES));
                let sent = Instant::now();
                connection.send(&request);
                latencies.push(responses.recv().expect("a write has a response") - sent);
            }
        });
        server.stop_sync();
        (result, latencies)
    })
}

fn set_data(path: &str) -> Vec<u8> {
    let body = SetDataRequest {
        path: Text::from(path),
        data: Buffer::from(&DATA),
        version: -1,
    };
    request(OpCode::SET_DATA, &encoded(&body))
}

/// Stands in for a socket, and reports when each response was sent.
struct Timestamps(mpsc::Sender<Instant>);

impl Sink for Timestamps {
    fn try_send(&self, bytes: &[u8], _last: bool) -> io::Result<usize> {
        self.0.send(Instant::now()).map_err(io::Error::other)?;
        Ok(bytes.len())
    }

    fn end(&self) {}
}
