//! Responses that share large values with the tree and with each other.

use std::sync::atomic::{AtomicUsize, Ordering};

use base::memory::{Account, MemoryBudget};
use connection::flow::Blocked;
use proto::client::MultiHeader;

use super::*;

const VALUE_BYTES: usize = 100_000;

/// A socket that accepts a limited number of bytes, and records them.
#[derive(Clone, Default)]
struct Socket {
    capacity: Arc<AtomicUsize>,
    received: Arc<base::locks::Mutex<Vec<u8>>>,
}

impl Sink for Socket {
    fn try_send(&self, bytes: &[u8], last: bool) -> io::Result<usize> {
        self.try_send_vectored(&[io::IoSlice::new(bytes)], last)
    }

    fn try_send_vectored(&self, slices: &[io::IoSlice<'_>], _last: bool) -> io::Result<usize> {
        let mut total = 0;
        for slice in slices {
            let count = self.capacity.load(Ordering::Relaxed).min(slice.len());
            self.capacity.fetch_sub(count, Ordering::Relaxed);
            self.received.lock().extend_from_slice(&slice[..count]);
            total += count;
        }
        if total == 0 {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(total)
    }

    fn end(&self) {}
}

/// A session whose socket is full.
struct Reader {
    client: Arc<Client>,
    socket: Socket,
}

impl Reader {
    fn send(rig: &Rig, mut requests: &[u8]) -> Reader {
        let socket = Socket::default();
        let remote = "127.0.0.1:1000".parse().unwrap();
        let connections = &rig.pipeline.connections();
        let sink = Box::new(socket.clone());
        let client = connections.add(remote, Vec::new(), sink, Arc::default());
        rig.pipeline.receive_unpaced(&client, &connect());
        rig.disk();
        let reader = Reader { client, socket };
        reader.drain(100);
        while !requests.is_empty() {
            let consumed = rig
                .pipeline
                .receive_unpaced(&reader.client, requests)
                .consumed;
            requests = &requests[consumed..];
            if reader.client.blocked() == Some(Blocked::OutputMemory) {
                // A second passes.
                connections.output.check();
            }
        }
        reader.client.flush();
        reader
    }

    /// Receives all output, `step` bytes at a time.
    fn drain(&self, step: usize) -> Vec<u8> {
        self.socket.capacity.store(step, Ordering::Relaxed);
        while !self.client.flush_rest() {
            self.socket.capacity.store(step, Ordering::Relaxed);
        }
        self.socket.capacity.store(0, Ordering::Relaxed);
        std::mem::take(&mut self.socket.received.lock())
    }

    /// The error code and the body of each response.
    fn responses(&self, step: usize) -> Vec<(i32, Vec<u8>)> {
        let received = self.drain(step);
        let mut rest = &received[..];
        let mut responses = Vec::new();
        while let Some((mut frame, after)) = jute::frame::split(rest, usize::MAX).unwrap() {
            let header: ReplyHeader = jute::read(&mut frame).unwrap();
            responses.push((header.err.0, frame.to_vec()));
            rest = after;
        }
        assert!(rest.is_empty());
        responses
    }
}

fn value(version: u8) -> Vec<u8> {
    (0..VALUE_BYTES)
        .map(|n| (n % 251) as u8 ^ version)
        .collect()
}

fn write(rig: &Rig, path: &'static str, version: u8) {
    let set = (path, Buffer::from(value(version)), -1);
    let burst = [create(1, path, 0), request(2, OpCode::SET_DATA, &set)];
    rig.send(&rig.connected(), &burst.concat());
    rig.disk();
}

/// The body of a getData response, from the current tree.
fn data_and_stat(rig: &Rig, path: &str) -> Vec<u8> {
    let tree = rig.pipeline.tree();
    let mut body = Vec::new();
    let node = tree.get(path).unwrap();
    put(&mut body, &(Buffer::from(node.data()), tree.stat(node)));
    body
}

/// A rig with the znode `/big`, whose output account fits three values but not four.
fn rig() -> (Rig, Account) {
    let output = Account::with_limit(VALUE_BYTES * 39 / 10);
    let memory = MemoryBudget {
        output: output.clone(),
        ..MemoryBudget::unlimited()
    };
    let rig = Rig::of(Settings {
        memory,
        ..settings()
    });
    write(&rig, "/big", 0);
    (rig, output)
}

fn multi_read(parts: &[(OpCode, &str)]) -> Vec<u8> {
    framed(|out| {
        put(out, &(1, OpCode::MULTI_READ));
        for (op, path) in parts {
            put(out, &(MultiHeader::success(*op), path, false));
        }
        put(out, &MultiHeader::END);
    })
}

#[test]
fn herd_shares_one_value_even_after_the_znode_changed() {
    let (rig, output) = rig();
    let expected = [(OK, data_and_stat(&rig, "/big"))];
    let herd: Vec<_> = (0..100)
        .map(|_| Reader::send(&rig, &get(1, "/big")))
        .collect();
    let before = output.used();
    assert!(before < VALUE_BYTES, "{before}");
    // The same length, which would allow an update in place.
    write(&rig, "/big", 1);
    assert_eq!(output.used(), before + "big".len() + VALUE_BYTES);
    for (n, reader) in herd.iter().enumerate() {
        assert!(reader.responses(1000 + n) == expected);
    }
    assert_eq!((output.used(), output.refusals()), (0, 0));
}

#[test]
fn holders_of_old_values_are_evicted_but_an_older_herd_is_not() {
    let (rig, output) = rig();
    write(&rig, "/stable", 0);
    let herd: Vec<_> = (0..20)
        .map(|_| Reader::send(&rig, &get(1, "/stable")))
        .collect();
    let holders = [1, 2, 3, 4, 5].map(|version| {
        let reader = Reader::send(&rig, &get(1, "/big"));
        write(&rig, "/big", version);
        reader
    });
    let is_open = |reader: &Reader| reader.client.state().is_open();
    assert_eq!(
        holders.each_ref().map(is_open),
        [false, false, true, true, true]
    );
    assert!(herd.iter().all(is_open));
    assert_eq!(output.refusals(), 2);
}

#[test]
fn herd_shares_a_child_list_even_after_the_children_changed() {
    let (rig, output) = rig();
    let name = "x".repeat(VALUE_BYTES);
    let writer = rig.connected();
    rig.send(&writer, &create(1, format!("/big/{name}").leak(), 0));
    rig.disk();
    let list = request(1, OpCode::GET_CHILDREN, &("/big", false));
    let herd: Vec<_> = (0..20).map(|_| Reader::send(&rig, &list)).collect();
    rig.send(&writer, &create(2, "/big/other", 0));
    rig.disk();
    assert!((VALUE_BYTES..2 * VALUE_BYTES).contains(&output.used()));
    let expected = [(OK, jute::to_vec(&vec![name]).unwrap())];
    assert!(herd.iter().all(|reader| reader.responses(5000) == expected));
}

#[test]
fn shared_and_copied_bytes_stay_in_order() {
    let (rig, _) = rig();
    // More segments than one vectored write takes.
    let paths = ["/big", "/"].repeat(50);
    let parts: Vec<_> = paths.iter().map(|path| (OpCode::GET_DATA, *path)).collect();
    let requests = [
        get(1, "/"),
        get(2, "/big"),
        get(3, "/none"),
        multi_read(&parts),
    ]
    .concat();
    let mut multi = Vec::new();
    for path in paths {
        put(&mut multi, &MultiHeader::success(OpCode::GET_DATA));
        multi.extend(data_and_stat(&rig, path));
    }
    put(&mut multi, &MultiHeader::END);
    let [root, big] = ["/", "/big"].map(|path| (OK, data_and_stat(&rig, path)));
    let expected = [root, big, (NO_NODE, Vec::new()), (OK, multi)];
    for step in [997, usize::MAX] {
        assert!(Reader::send(&rig, &requests).responses(step) == expected);
    }
}

#[test]
fn refused_multi_read_sends_none_of_its_values() {
    let (rig, _) = rig();
    let reader = Reader::send(&rig, &multi_read(&[(OpCode::GET_DATA, "/big"); 900]));
    let refusal = (ErrorCode::BAD_ARGUMENTS.0, Vec::new());
    assert!(reader.responses(usize::MAX) == [refusal]);
}
