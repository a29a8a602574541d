//! The reads of one I/O thread.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use connection::client::Sink;
use connection::outbox::Outbox;
use connection::reply::HEAD_BYTES;
use datatree::ops::encoded;
use datatree::tree::watch::Table;
use pipeline::Pipeline;
use proto::client::GetDataRequest;
use proto::{OpCode, Text};

use crate::server::{Connection, LEAVES, leaf, request};

/// The reads of one pass, after which their watches are removed.
const READS: usize = LEAVES / 2;

#[derive(Clone, Copy)]
pub(crate) struct Load {
    /// The number of requests that arrive together.
    pub batch: usize,
    pub paths: Paths,
    pub watch: bool,
    pub has_writer: bool,
}

#[derive(Clone, Copy)]
pub(crate) enum Paths {
    /// Each thread has one connection, and both read the same leaves.
    Common,
    /// Each thread has one connection, which reads leaves of its own.
    Distinct,
    /// Each batch has a connection of its own, and all read the same leaf.
    Popular,
}

/// The connections of one thread, and their encoded requests.
pub(crate) struct Reader<'a> {
    server: &'a Pipeline,
    connections: Vec<Connection<'a>>,
    load: Load,
    batches: Vec<Vec<u8>>,
}

impl<'a> Reader<'a> {
    pub(crate) fn connect(server: &'a Pipeline, thread: usize, load: Load) -> Self {
        let get_data = |number| {
            let path = leaf(match load.paths {
                Paths::Common => number,
                Paths::Distinct => thread * READS + number,
                Paths::Popular => 0,
            });
            let body = GetDataRequest {
                path: Text::from(path.as_str()),
                watch: load.watch,
            };
            request(OpCode::GET_DATA, &encoded(&body))
        };
        let requests = Vec::from_iter((0..READS).map(get_data));
        let count = match load.paths {
            Paths::Common | Paths::Distinct => 1,
            Paths::Popular => READS / load.batch,
        };
        let outbox = Arc::new(Outbox::of_thread(thread));
        let open = |_| Connection::open(server, Box::new(Discard), outbox.clone());
        Reader {
            server,
            connections: (0..count).map(open).collect(),
            load,
            batches: requests.chunks(load.batch).map(<[_]>::concat).collect(),
        }
    }

    /// Reads for this long, and returns the reads per second.
    pub(crate) fn rate(&self, time: Duration, after_batch: &mut dyn FnMut()) -> f64 {
        let responses = &self.server.context().stats.response_sizes;
        let began = Instant::now();
        let mut reads = 0;
        while began.elapsed() < time {
            self.read_all(after_batch);
            reads += READS;
        }
        let rate = reads as f64 / began.elapsed().as_secs_f64();
        assert!(
            responses.totals().min as usize > HEAD_BYTES,
            "a request has failed"
        );
        rate
    }

    /// Sends each batch once. Then removes the watches, so that the next pass sets new ones.
    pub(crate) fn read_all(&self, after_batch: &mut dyn FnMut()) {
        for (batch, connection) in self.batches.iter().zip(self.connections.iter().cycle()) {
            connection.send(batch);
            after_batch();
        }
        if self.load.watch {
            self.remove_watches();
        }
    }

    /// Removes the watches of a popular path as a change would, and the others as the end of their
    /// connection would.
    fn remove_watches(&self) {
        let watches = &mut self.server.connections().watchers().watches;
        match self.load.paths {
            Paths::Common | Paths::Distinct => {
                while watches.remove_some(self.connections[0].client.id) {}
            }
            Paths::Popular => {
                watches.trigger(&leaf(0), Table::Data, &mut Vec::new(), &mut Vec::new())
            }
        }
    }
}

/// Stands in for a socket that is never full.
struct Discard;

impl Sink for Discard {
    fn try_send(&self, bytes: &[u8], _last: bool) -> io::Result<usize> {
        Ok(bytes.len())
    }

    fn end(&self) {}
}
