//! A session on a non-blocking connection. Buffers input until a frame is complete, and output
//! until it can be sent. The workload decides which requests to send and what a reply means.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::os::fd::{AsFd, BorrowedFd};

use anyhow::{Context, Result, bail};

use crate::engine::Limits;
use crate::poller::Poller;
use crate::server::Stream;
use crate::wire;

/// How many sessions are opened or closed at the same time.
const HANDSHAKES_IN_FLIGHT_MAX: usize = 100;

pub struct Conn {
    stream: Stream,
    /// The beginning of a frame that is not complete yet.
    rest: Vec<u8>,
    pub out: Vec<u8>,
    sent: usize,
    waits_for_write: bool,
    xid: i32,
}

impl Conn {
    pub fn new(tcp: TcpStream) -> Conn {
        Conn::of(Stream { tcp, tls: None })
    }

    pub(crate) fn of(stream: Stream) -> Conn {
        Conn {
            stream,
            rest: Vec::new(),
            out: Vec::new(),
            sent: 0,
            waits_for_write: false,
            xid: 0,
        }
    }

    /// Opens `n` sessions, spread evenly over the servers. Their connections are non-blocking
    /// afterwards.
    pub(crate) fn open(limits: &Limits, n: usize) -> Result<Vec<Conn>> {
        let mut conns = Vec::with_capacity(n);
        while conns.len() < n {
            let first = conns.len();
            for at in first..n.min(first + HANDSHAKES_IN_FLIGHT_MAX) {
                conns.push(Conn::of(limits.server(at).connect(limits.session_timeout)?));
            }
            for (at, conn) in conns.iter_mut().enumerate().skip(first) {
                limits.server(at).establish(&mut conn.stream)?;
                conn.stream.tcp.set_nonblocking(true)?;
            }
        }
        Ok(conns)
    }

    /// Closes the sessions, so that the server has nothing left to do for them in the next
    /// measurement.
    pub fn close(mut conns: Vec<Conn>) -> Result<()> {
        for chunk in conns.chunks_mut(HANDSHAKES_IN_FLIGHT_MAX) {
            for conn in chunk.iter_mut() {
                conn.stream.tcp.set_nonblocking(false)?;
                let mut bye = conn.out.split_off(conn.sent);
                wire::close(&mut bye);
                conn.stream.send(&bye)?;
            }

            for conn in chunk.iter_mut() {
                // Waits for the end of the stream, and ignores everything before it.
                let mut sink = [0; 4096];
                while conn.stream.read(&mut sink).is_ok_and(|n| n > 0) {}
            }
        }
        Ok(())
    }

    pub fn fd(&self) -> BorrowedFd<'_> {
        self.stream.tcp.as_fd()
    }

    pub fn next_xid(&mut self) -> i32 {
        self.xid = if self.xid == i32::MAX - 1 {
            1
        } else {
            self.xid + 1
        };
        self.xid
    }

    /// Reads the available bytes and passes every complete frame to `each`. Returns `false` if the
    /// server closed the connection.
    pub fn receive(
        &mut self,
        scratch: &mut [u8],
        mut each: impl FnMut(&mut Conn, &[u8]) -> Result<()>,
    ) -> Result<bool> {
        loop {
            let n = match self.stream.read(scratch) {
                Ok(0) => return Ok(false),
                Ok(n) => n,
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok(true),
                Err(e) => return Err(e).context("reading from the server"),
            };

            if self.rest.is_empty() {
                let left = each_frame(self, &scratch[..n], &mut each)?;
                self.rest.extend_from_slice(&scratch[n - left..n]);
            } else {
                let mut joined = std::mem::take(&mut self.rest);
                joined.extend_from_slice(&scratch[..n]);
                let left = each_frame(self, &joined, &mut each)?;
                joined.drain(..joined.len() - left);
                self.rest = joined;
            }

            // A short read means that the socket is drained, except that TLS reads a record at a
            // time.
            if n < scratch.len() && self.stream.tls.is_none() {
                return Ok(true);
            }
        }
    }

    /// Sends as much of `out` as the socket takes.
    pub fn flush(&mut self, poller: &Poller, token: usize) -> Result<()> {
        while self.sent < self.out.len() {
            match self.stream.write(&self.out[self.sent..]) {
                Ok(0) => bail!("the server takes no more bytes"),
                Ok(n) => self.sent += n,
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => break,
                Err(e) => return Err(e).context("writing to the server"),
            }
        }

        let blocked = self.sent < self.out.len()
            || match self.stream.flush() {
                Ok(()) => false,
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => true,
                Err(e) => return Err(e).context("writing to the server"),
            };

        if !blocked {
            self.out.clear();
            self.sent = 0;
        }
        if blocked != self.waits_for_write {
            self.waits_for_write = blocked;
            poller.modify(self.fd(), token, blocked)?;
        }
        Ok(())
    }
}

/// Returns how many bytes at the end belong to an incomplete frame.
fn each_frame(
    conn: &mut Conn,
    mut bytes: &[u8],
    each: &mut impl FnMut(&mut Conn, &[u8]) -> Result<()>,
) -> Result<usize> {
    while let Some((frame, rest)) = wire::next_frame(bytes)? {
        each(conn, frame)?;
        bytes = rest;
    }
    Ok(bytes.len())
}

/// Reads one frame from a blocking stream.
pub fn read_frame(stream: &mut impl Read) -> Result<Vec<u8>> {
    let mut prefix = [0; 4];
    stream.read_exact(&mut prefix)?;
    let mut frame = vec![0; wire::frame_length(prefix)?];
    stream.read_exact(&mut frame)?;
    Ok(frame)
}
