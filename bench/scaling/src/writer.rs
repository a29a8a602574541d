//! A client that changes the leaves while others read them.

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

/// The time between a response and the next write. A writer without pauses would need a third core.
const PAUSE: Duration = Duration::from_millis(1);

/// Gives the server a log without fsync, calls `start`, and writes for this long. Returns the latency of each write.
pub(crate) fn latencies(server: &Pipeline, time: Duration, start: impl FnOnce()) -> Vec<Duration> {
    let dir = tempfile::tempdir_in("/dev/shm").expect("/dev/shm is writable");
    let config = StorageConfig {
        force_sync: false,
        ..StorageConfig::new(dir.path())
    };
    let (store, _) = storage::open(&config).expect("the directory is new");
    let log = store.log;
    thread::scope(|scope| {
        scope.spawn(move || drop(server.run_sync(log).expect("the log has space")));
        start();
        let latencies = write(server, time);
        server.stop_sync();
        latencies
    })
}

fn write(server: &Pipeline, time: Duration) -> Vec<Duration> {
    let (sender, responses) = mpsc::channel();
    let connection = Connection::open(server, Box::new(Timestamps(sender)), Arc::default());
    responses.recv().expect("the handshake has a response");
    let began = Instant::now();
    let mut latencies = Vec::new();
    while began.elapsed() < time {
        // The stride spreads even a few writes over the leaves of both readers.
        let path = leaf(latencies.len() * 37 % LEAVES);
        let body = SetDataRequest {
            path: Text::from(path.as_str()),
            data: Buffer::from(&DATA),
            version: -1,
        };
        let sent = Instant::now();
        connection.send(&request(OpCode::SET_DATA, &encoded(&body)));
        latencies.push(responses.recv().expect("a write has a response") - sent);
        thread::sleep(PAUSE);
    }
    latencies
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
