//! Opens and closes sessions, N at a time: connect, handshake, closeSession, and the server closes
//! the connection. The latency is measured from the connect to the reply to closeSession.

use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use nix::errno::Errno;
use socket2::{Domain, Protocol, SockRef, Socket, Type};

use crate::conn::Conn;
use crate::engine::{Limits, SCRATCH_BYTES, TICK};
use crate::poller::{Poller, uptime};
use crate::report::Meter;
use crate::wire;

struct Slot {
    conn: Conn,
    begun: Duration,
    frames: u32,
}

pub(crate) fn run(limits: &Limits, meter: &mut Meter) -> Result<()> {
    let mut poller = Poller::new()?;
    let mut slots = Vec::new();
    for token in 0..limits.connections {
        slots.push(Some(open(limits, &poller, token)?));
    }

    let period = limits.period();
    let mut sending = true;
    let mut left = slots.len();
    let mut scratch = vec![0; SCRATCH_BYTES];
    let mut ready = Vec::new();
    let mut last_progress = uptime();
    while left > 0 {
        poller.wait(TICK, &mut ready)?;
        for &(token, readable, ended) in &ready {
            let Some(slot) = &mut slots[token] else {
                continue;
            };

            let mut still_open = true;
            if readable {
                still_open = slot.conn.receive(&mut scratch, |conn, frame| {
                    if slot.frames == 1 && wire::reply(frame)?.xid == wire::XID_AUTH {
                        return Ok(());
                    }

                    slot.frames += 1;
                    match slot.frames {
                        1 => {
                            wire::check_granted(frame)?;
                            for (scheme, secret) in &limits.server(token).auth {
                                wire::auth(&mut conn.out, scheme, secret);
                            }
                            wire::close(&mut conn.out);
                        }
                        2 => {
                            let reply = wire::reply(frame)?;
                            if reply.err != 0 {
                                meter.error(reply.err);
                            }
                            last_progress = uptime();
                            meter.record(slot.begun, last_progress, 1);
                        }
                        _ => bail!("a frame after the end of a session"),
                    }
                    Ok(())
                })?;
            }

            let is_finished = ended && slot.frames == 2;
            if still_open && !is_finished {
                slot.conn.flush(&poller, token)?;
            } else {
                ensure!(
                    slot.frames == 2,
                    "the server closed a connection after {} frames",
                    slot.frames
                );
                // The server has closed its end. A reset frees our port at once, without TIME_WAIT.
                slots[token] = if sending {
                    Some(open(limits, &poller, token)?)
                } else {
                    None
                };
                left -= usize::from(slots[token].is_none());
            }
        }

        let now = uptime();
        meter.progress.tick(now);
        sending = sending && limits.advance(&period, now, meter)?;
        ensure!(
            now.saturating_sub(last_progress) < Duration::from_secs(30),
            "no session was closed for 30 s"
        );
    }
    Ok(())
}

fn open(limits: &Limits, poller: &Poller, token: usize) -> Result<Slot> {
    let begun = uptime();
    let server = limits.server(token);
    let mut conn = if server.uses_tls() {
        // The TLS handshake blocks, so only one is under way.
        let stream = server.connect(limits.session_timeout)?;
        stream.tcp.set_nonblocking(true)?;
        Conn::of(stream)
    } else {
        let mut conn = Conn::new(begin_connect(server.address)?);
        wire::connect(&mut conn.out, limits.session_timeout);
        conn
    };

    SockRef::from(&conn.fd()).set_linger(Some(Duration::ZERO))?;
    poller.add(conn.fd(), token)?;
    // On loopback the connection is already established. Otherwise the poller reports it later.
    conn.flush(poller, token)?;

    Ok(Slot {
        conn,
        begun,
        frames: 0,
    })
}

fn begin_connect(server: SocketAddr) -> Result<TcpStream> {
    let socket = Socket::new(
        Domain::for_address(server),
        Type::STREAM,
        Some(Protocol::TCP),
    )?;
    socket.set_nonblocking(true)?;
    match socket.connect(&server.into()) {
        Err(e) if e.raw_os_error() != Some(Errno::EINPROGRESS as i32) => {
            Err(e).context("cannot connect")
        }
        _ => Ok(socket.into()),
    }
}
