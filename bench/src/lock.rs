//! The standard lock recipe, with clients that do nothing else: create an ephemeral sequential
//! znode, list the children, and watch the predecessor. A client without a predecessor holds the
//! lock and releases it. An operation is one acquisition, including all its requests; latency is
//! measured from the create until the client holds the lock.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use crate::client::create_all;
use crate::conn::Conn;
use crate::engine::{Limits, SCRATCH_BYTES, TICK};
use crate::poller::{Poller, uptime};
use crate::report::Meter;
use crate::wire::{self, Reply, err, op};

/// An acquisition whose znode exists.
struct Attempt {
    begun: Duration,
    path: String,
}

/// What a client is waiting for.
enum State {
    Created {
        begun: Duration,
    },
    Listed(Attempt),
    /// The reply to the getData that sets a watch on the predecessor.
    Watched(Attempt),
    Gone(Attempt),
    Released,
    Done,
}

struct Contender<'a> {
    directory: &'a str,
    prefix: &'a str,
    state: State,
}

pub(crate) fn run(limits: &Limits, root: &str, meter: &mut Meter) -> Result<()> {
    let directory = format!("{root}/lock");
    let prefix = format!("{directory}/l-");
    create_all(limits, &[root.to_string(), directory.clone()], b"")?;

    let mut conns = Conn::open(limits, limits.connections)?;
    let mut poller = Poller::new()?;
    let mut contenders = Vec::new();
    for (token, conn) in conns.iter_mut().enumerate() {
        poller.add(conn.fd(), token)?;
        let mut contender = Contender {
            directory: &directory,
            prefix: &prefix,
            state: State::Released,
        };
        contender.create(conn);
        contenders.push(contender);
        conn.flush(&poller, token)?;
    }

    let period = limits.period();
    let mut sending = true;
    let mut left = contenders.len();
    let mut scratch = vec![0; SCRATCH_BYTES];
    let mut ready = Vec::new();
    let mut last_progress = uptime();
    while left > 0 {
        poller.wait(TICK, &mut ready)?;
        for &(token, readable, _) in &ready {
            if readable {
                let contender = &mut contenders[token];
                let open = conns[token].receive(&mut scratch, |conn, frame| {
                    let reply = wire::reply(frame)?;
                    if reply.xid == wire::XID_PING {
                        return Ok(());
                    }
                    last_progress = uptime();
                    contender.advance(conn, &reply, sending, meter)?;
                    if matches!(contender.state, State::Done) {
                        left -= 1;
                    }
                    Ok(())
                })?;
                ensure!(open, "the server closed a contender's connection");
            }
            conns[token].flush(&poller, token)?;
        }

        let now = uptime();
        meter.progress.tick(now);
        sending = sending && limits.advance(&period, now, meter)?;
        ensure!(
            now.saturating_sub(last_progress) < Duration::from_secs(30),
            "nobody got the lock for 30 s"
        );
    }

    Conn::close(conns)
}

impl Contender<'_> {
    fn create(&mut self, conn: &mut Conn) {
        let xid = conn.next_xid();
        wire::create(
            &mut conn.out,
            xid,
            self.prefix,
            b"",
            wire::EPHEMERAL_SEQUENTIAL,
        );
        self.state = State::Created { begun: uptime() };
    }

    fn list(&mut self, conn: &mut Conn, attempt: Attempt) {
        let xid = conn.next_xid();
        wire::read(&mut conn.out, xid, op::GET_CHILDREN, self.directory, false);
        self.state = State::Listed(attempt);
    }

    fn advance(
        &mut self,
        conn: &mut Conn,
        reply: &Reply,
        sending: bool,
        meter: &mut Meter,
    ) -> Result<()> {
        let notification = reply.xid == wire::XID_NOTIFICATION;
        let gone = reply.err == err::NO_NODE;
        let is_predecessor_gone = gone && matches!(self.state, State::Watched(_));
        if reply.err != 0 && !is_predecessor_gone {
            meter.error(reply.err);
            bail!("error {} in the lock recipe", reply.err);
        }

        match std::mem::replace(&mut self.state, State::Done) {
            State::Created { begun } if !notification => {
                let path = wire::str_at(reply.body, 0)?.0.to_string();
                self.list(conn, Attempt { begun, path });
            }
            State::Listed(attempt) if !notification => {
                let names = wire::strings(reply.body)?;
                let mine = &attempt.path;
                let own = mine.rsplit_once('/').context("a path without a slash")?.1;
                ensure!(names.contains(&own), "my own node {mine} is not listed");

                let before = names.iter().filter(|name| **name < own).max();
                let xid = conn.next_xid();
                match before {
                    Some(name) => {
                        // Uses getData, because exists would leak a watch if the znode is already
                        // deleted.
                        wire::read(
                            &mut conn.out,
                            xid,
                            op::GET_DATA,
                            &format!("{}/{name}", self.directory),
                            true,
                        );
                        self.state = State::Watched(attempt);
                    }
                    None => {
                        meter.record(attempt.begun, uptime(), 1);
                        wire::delete(&mut conn.out, xid, mine);
                        self.state = State::Released;
                    }
                }
            }
            State::Watched(attempt) if !notification => {
                if gone {
                    self.list(conn, attempt);
                } else {
                    self.state = State::Gone(attempt);
                }
            }
            State::Gone(attempt) if notification => self.list(conn, attempt),
            State::Released if !notification => {
                if sending {
                    self.create(conn);
                }
            }
            _ => bail!("an answer that the lock recipe does not expect"),
        }
        Ok(())
    }
}
