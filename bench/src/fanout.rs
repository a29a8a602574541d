//! The watch fan-out workload: many sessions have a persistent watch on one znode, which another
//! session updates. Counts notifications per second. Latency is measured from sending the update to
//! each session's notification.

use std::time::Duration;

use anyhow::{Result, bail, ensure};

use crate::client::create_all;
use crate::conn::Conn;
use crate::engine::{Limits, SCRATCH_BYTES, TICK};
use crate::poller::{Poller, uptime};
use crate::report::Meter;
use crate::wire;

pub(crate) fn run(limits: &Limits, root: &str, data: &[u8], meter: &mut Meter) -> Result<()> {
    let node = format!("{root}/watched");
    create_all(limits, &[root.to_string(), node.clone()], data)?;

    let watchers = limits.connections;
    let mut conns = Conn::open(limits, watchers + 1)?;
    let writer = watchers;
    let mut poller = Poller::new()?;
    for (token, conn) in conns.iter_mut().enumerate() {
        poller.add(conn.fd(), token)?;
        if token != writer {
            let xid = conn.next_xid();
            wire::add_persistent_watch(&mut conn.out, xid, &node);
            conn.flush(&poller, token)?;
        }
    }

    let mut armed = 0;
    let mut notified = vec![0usize; watchers];
    let mut notified_total = 0;
    let mut sent_at: Vec<Duration> = Vec::new();
    let mut set_replies = 0;
    let mut sending = true;
    let mut scratch = vec![0; SCRATCH_BYTES];
    let mut ready = Vec::new();
    let mut period = Duration::MAX..Duration::MAX;
    let mut last_progress = uptime();
    loop {
        if armed == watchers && period.start == Duration::MAX {
            period = limits.period();
        }

        // Keeps `depth` updates in flight. An update counts as finished after as many notifications
        // as there are watchers.
        let conn = &mut conns[writer];
        while sending
            && armed == watchers
            && sent_at.len() * watchers <= notified_total + (limits.depth - 1) * watchers
        {
            let xid = conn.next_xid();
            sent_at.push(uptime());
            wire::set(&mut conn.out, xid, &node, data);
        }
        conn.flush(&poller, writer)?;

        let is_drained = set_replies == sent_at.len() && notified_total == set_replies * watchers;
        if !sending && is_drained {
            break;
        }

        poller.wait(TICK, &mut ready)?;
        for &(token, readable, _) in &ready {
            if readable {
                let mut now = Duration::ZERO;
                let open = conns[token].receive(&mut scratch, |_, frame| {
                    if now.is_zero() {
                        now = uptime();
                        last_progress = now;
                    }

                    let reply = wire::reply(frame)?;
                    if reply.xid == wire::XID_NOTIFICATION && token != writer {
                        let Some(&sent) = sent_at.get(notified[token]) else {
                            bail!("more notifications than changes");
                        };
                        notified[token] += 1;
                        notified_total += 1;
                        meter.record(sent, now, 1);
                    } else if reply.xid != wire::XID_PING {
                        if reply.err != 0 {
                            meter.error(reply.err);
                        }
                        if token == writer {
                            set_replies += 1
                        } else {
                            armed += 1
                        }
                    }
                    Ok(())
                })?;
                ensure!(open, "the server closed a connection");
            }
            conns[token].flush(&poller, token)?;
        }

        let now = uptime();
        meter.progress.tick(now);
        sending = sending && limits.advance(&period, now, meter)?;
        ensure!(
            now.saturating_sub(last_progress) < Duration::from_mins(1),
            "nothing for 60 s; {notified_total} notifications of {} came",
            sent_at.len() * watchers
        );
    }
    Conn::close(conns)
}
