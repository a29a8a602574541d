//! The idle workload: each session only sends a ping every third of the session timeout. An
//! operation is one ping. The results of interest are the server's memory and CPU time.

use std::time::Duration;

use anyhow::{Result, ensure};

use crate::conn::Conn;
use crate::engine::{Limits, SCRATCH_BYTES};
use crate::poller::{Poller, uptime};
use crate::report::Meter;
use crate::wire;

/// Number of sessions opened per batch. Open sessions send their pings between batches.
const OPENED_TOGETHER: usize = 100;

struct Session {
    ping_at: Duration,
    pinged_at: Duration,
    waits: bool,
}

pub(crate) fn run(limits: &Limits, meter: &mut Meter) -> Result<()> {
    let mut poller = Poller::new()?;
    let mut conns: Vec<Conn> = Vec::new();
    let mut sessions: Vec<Session> = Vec::new();
    let interval = limits.session_timeout / 3;
    let mut period = Duration::MAX..Duration::MAX;
    let mut scratch = vec![0; SCRATCH_BYTES];
    let mut ready = Vec::new();

    loop {
        let missing = limits.connections - conns.len();
        if missing > 0 {
            let more = missing.min(OPENED_TOGETHER);
            for conn in Conn::open(limits, more)? {
                let token = conns.len();
                poller.add(conn.fd(), token)?;
                // The first pings are spread over the interval, like those of independent clients.
                let share = interval * token as u32 / limits.connections as u32;
                let ping_at = uptime() + share;
                sessions.push(Session {
                    ping_at,
                    pinged_at: Duration::ZERO,
                    waits: false,
                });
                conns.push(conn);
            }
            if conns.len() == limits.connections {
                period = limits.period();
            }
        }

        let now = uptime();
        meter.progress.tick(now);
        if !limits.advance(&period, now, meter)? {
            break;
        }

        for (token, session) in sessions.iter_mut().enumerate() {
            if session.ping_at > now {
                continue;
            }
            ensure!(
                !session.waits,
                "the server has not answered a session's last ping"
            );

            wire::ping(&mut conns[token].out);
            conns[token].flush(&poller, token)?;
            session.pinged_at = now;
            session.ping_at += interval;
            session.waits = true;
        }

        let wait = Duration::from_millis(if missing > 0 { 0 } else { 2 });
        poller.wait(wait, &mut ready)?;
        for &(token, readable, _) in &ready {
            if readable {
                let session = &mut sessions[token];
                let open = conns[token].receive(&mut scratch, |_, frame| {
                    let reply = wire::reply(frame)?;
                    if reply.xid != wire::XID_PING || reply.err != 0 {
                        meter.error(reply.err);
                    }
                    session.waits = false;
                    meter.record(session.pinged_at, uptime(), 1);
                    Ok(())
                })?;
                ensure!(open, "the server closed an idle session");
            }
            conns[token].flush(&poller, token)?;
        }
    }

    Conn::close(conns)
}
