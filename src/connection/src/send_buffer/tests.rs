#![allow(clippy::unwrap_used)]

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};

use base::ids::ConnId;
use base::locks::Mutex;
use base::memory::Account;

use super::*;
use crate::flow::buffer_budget::BufferBudget;

/// A socket that accepts a limited number of bytes.
#[derive(Default)]
struct Socket {
    capacity: AtomicUsize,
    received: Mutex<Vec<u8>>,
}

impl Sink for Socket {
    fn try_send(&self, bytes: &[u8], _last: bool) -> io::Result<usize> {
        let count = self.capacity.load(Ordering::Relaxed).min(bytes.len());
        if count == 0 {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        self.capacity.fetch_sub(count, Ordering::Relaxed);
        self.received.lock().extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    fn end(&self) {}
}

fn buffer() -> (SendBuffer, Account) {
    let account = Account::with_limit(usize::MAX);
    let charge = BufferBudget::new(account.clone()).charge_for(ConnId(1));
    (SendBuffer::new(charge), account)
}

/// One send of at most `capacity` bytes. Another thread appends `meanwhile` during the system call.
fn send(buffer: &mut SendBuffer, socket: &Socket, capacity: usize, meanwhile: &[u8]) {
    socket.capacity.store(capacity, Ordering::Relaxed);
    buffer.set_writable();
    assert!(buffer.begin_flush());
    let mut segments = buffer.start_send().unwrap();
    buffer.tail().extend_from_slice(meanwhile);
    assert!(buffer.start_send().is_none() && !buffer.try_end());
    let progress = segments.send(socket, false).unwrap();
    buffer.finish_send(segments, progress, 1);
}

#[test]
fn remainder_precedes_what_was_appended_during_the_send() {
    let (mut buffer, _) = buffer();
    let socket = Socket::default();
    buffer.tail().extend_from_slice(b"abcd");
    send(&mut buffer, &socket, 1, b"ef");
    assert_eq!((buffer.status(), buffer.len()), (SendStatus::Full, 5));
    send(&mut buffer, &socket, 4, b"g");
    send(&mut buffer, &socket, 100, b"");
    assert_eq!(*socket.received.lock(), b"abcdefg");
    assert!(buffer.try_end());
    assert!(!buffer.try_end());
}

#[test]
fn output_is_charged_only_while_the_socket_refuses_it() {
    let (mut buffer, account) = buffer();
    let socket = Socket::default();
    buffer.tail().extend_from_slice(&[1; 30_000]);
    assert_eq!(account.used(), 0);
    send(&mut buffer, &socket, 1, b"");
    assert!(account.used() >= 30_000);
    send(&mut buffer, &socket, 30_000, b"");
    assert_eq!(account.used(), 0);
}

#[test]
fn stalled_connection_does_not_keep_a_mostly_empty_buffer() {
    let (mut buffer, account) = buffer();
    let socket = Socket::default();
    buffer.tail().extend_from_slice(&[1; 200_000]);
    send(&mut buffer, &socket, 199_990, b"");
    buffer.tail().push(2);
    assert!(buffer.begin_flush());
    assert!((11..1000).contains(&account.used()), "{}", account.used());
}

#[test]
fn stalled_connection_overflows_even_within_the_budget() {
    let (mut buffer, _) = buffer();
    let socket = Socket::default();
    buffer.tail().push(1);
    send(&mut buffer, &socket, 0, b"");
    *buffer.tail() = vec![0; OUT_BYTES_MAX - 1];
    assert!(buffer.begin_flush());
    buffer.tail().push(1);
    assert!(!buffer.begin_flush());
}
