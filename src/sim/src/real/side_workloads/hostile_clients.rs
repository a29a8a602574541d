//! Slow, greedy and hostile clients. None may harm other clients, and the honest ones must be
//! served.

use base::ids::Zxid;
use proto::{ErrorCode, OpCode};

use super::{MS, Outcome, Script, ScriptContext, Session, ensure, threads};
use crate::real::Time;
use crate::real::system::disks;
use crate::requests::{self, EPHEMERAL};
use crate::workload::{LARGE_BYTES, Request};

pub(crate) const ALL: &[Script] = &[
    floods,
    reads_behind_a_write,
    reads_slowly,
    never_reads_responses,
    sends_oversized_multi,
    adds_identities,
    writes_behind_syncs,
    closes_behind_a_create,
    reconnects_with_same_xid,
    comes_from_a_newer_member,
];

/// Opens a session that owns a large znode, and builds `reads` requests that read the znode.
fn reader(
    context: &ScriptContext,
    path: &'static str,
    reads: usize,
) -> Outcome<(Session, Vec<Request>)> {
    let mut session = Session::open(context, path)?;
    let create = requests::create(path, &[0; LARGE_BYTES], EPHEMERAL);
    session.ask(OpCode::CREATE, create)?;
    let read = |_| session.request(OpCode::GET_DATA, requests::get(path, false));
    let reads = (0..reads).map(read).collect();
    Ok((session, reads))
}

/// Sends requests until the server stops accepting them, and never reads.
fn floods(context: ScriptContext) -> Outcome {
    let (mut session, reads) = reader(&context, "/flood", 100)?;
    let is_stopped = (0..1000).any(|_| session.send(&reads).is_err());
    ensure(is_stopped, "a flood is taken without end")
}

fn reads_behind_a_write(context: ScriptContext) -> Outcome {
    let (mut session, mut all) = reader(&context, "/greedy", 120)?;
    let write = requests::set("/greedy", &[1; LARGE_BYTES], -1);
    all.insert(0, session.request(OpCode::SET_DATA, write));
    session.send(&all)?;
    all.iter().try_for_each(|_| session.response().map(drop))
}

/// Keeps pinging, but reads no responses for longer than the session timeout.
fn reads_slowly(context: ScriptContext) -> Outcome {
    let (mut session, reads) = reader(&context, "/slow", 30)?;
    session.send(&reads)?;
    ping(&mut session)?;
    reads
        .iter()
        .try_for_each(|_| session.response().map(drop))?;
    let write = requests::set("/slow", b"", -1);
    session.ask(OpCode::SET_DATA, write).map(drop)
}

/// Sends only pings, for more than twice the session timeout.
fn ping(session: &mut Session) -> Outcome {
    for _ in 0..10 {
        threads::sleep(600 * MS);
        session.send(&[Request::Ping])?;
    }
    Ok(())
}

/// Closes the session, but neither reads the responses nor closes the connection.
fn never_reads_responses(mut context: ScriptContext) -> Outcome {
    let reads = context.rng.between(2, 6) as usize;
    let (mut session, mut all) = reader(&context, "/careless", reads)?;
    all.push(session.request(OpCode::CLOSE_SESSION, Vec::new()));
    session.send(&all)?;
    threads::sleep(8000 * MS);
    let is_closed = session.send(&[Request::Ping]).is_err();
    ensure(is_closed, "a connection outlives its session")
}

fn identities(count: usize) -> Vec<Request> {
    (0..count)
        .map(|n| Request::Auth(format!("u{n}:")))
        .collect()
}

/// Each znode of the multi gets an ACL that expands to all of the client's identities.
fn sends_oversized_multi(context: ScriptContext) -> Outcome {
    let mut session = Session::open(&context, "a client with a swollen multi")?;
    session.send(&identities(20))?;
    let create = |n| requests::create_own(&format!("/swollen{n}"), EPHEMERAL);
    let multi = requests::multi_of((0..20).map(|n| (OpCode::CREATE, create(n))));
    session.try_ask(OpCode::MULTI, multi).map(drop)
}

fn adds_identities(context: ScriptContext) -> Outcome {
    let mut session = Session::open(&context, "a client with many identities")?;
    // The server may close the connection at any point.
    let _ = session.send(&identities(1030));
    let _ = session.ask(OpCode::DELETE, requests::delete("/none", -1));
    Ok(())
}

pub(crate) fn writes_behind_syncs(context: ScriptContext) -> Outcome {
    let mut session = Session::open(&context, "a client that writes behind a sync")?;
    for _ in 0..30 {
        let sync = session.request(OpCode::SYNC, requests::sync("/"));
        let write = session.request(OpCode::DELETE, requests::delete("/none", -1));
        session.send(&[sync, write])?;
        let in_order = session.response()?.xid < session.response()?.xid;
        ensure(in_order, "a write overtakes a sync")?;
    }
    Ok(())
}

/// The create upgrades a local session to a global one.
fn closes_behind_a_create(context: ScriptContext) -> Outcome {
    let mut session = Session::open(&context, "a client that closes at once")?;
    let create = session.request(OpCode::CREATE, requests::create("/brief", b"", EPHEMERAL));
    let close = session.request(OpCode::CLOSE_SESSION, Vec::new());
    session.send(&[create, close])?;
    session.response()?;
    session.response()?;

    let mut next = Session::open(&context, "the next client")?;
    let exists = next.try_ask(OpCode::EXISTS, requests::exists("/brief", false))?;
    ensure(
        exists.err == ErrorCode::NO_NODE,
        "an ephemeral node outlives its session",
    )
}

/// Abandons an outstanding write, reconnects, and reuses the xid for a write that must fail.
fn reconnects_with_same_xid(context: ScriptContext) -> Outcome {
    let (mut session, _) = reader(&context, "/restless", 0)?;
    let write = |path| Request::Do {
        xid: 1,
        op: OpCode::SET_DATA,
        body: requests::set(path, b"", -1),
    };

    for _ in 0..10 {
        session.send(&[write("/restless")])?;
        session.stream = context.connect()?;
        session.send(&[session.greeting(), write("/none")])?;
        session.frame()?;
        ensure(
            session.response()?.err != ErrorCode::OK,
            "a refused write is acknowledged",
        )?;
    }
    Ok(())
}

/// Resumes a session after it has seen a zxid that this server lacks. Ordinary clients rarely do,
/// because a revalidation lets the server catch up.
fn comes_from_a_newer_member(context: ScriptContext) -> Outcome {
    let mut session = Session::open(&context, "a client that is ahead")?;
    session.stream = context.connect()?;
    session.send(&[Request::Connect {
        session: session.id,
        timeout_ms: Session::TIMEOUT_MS,
        last_zxid: Zxid(i64::MAX),
        read_only: false,
    }])?;

    ensure(
        session.frame().is_err(),
        "a server that is behind its client accepts the handshake",
    )
}

/// Holds a lock while the server's disk is stalled.
pub(crate) fn outlasts_a_stalled_disk(context: ScriptContext) -> Outcome {
    let (mut session, _) = reader(&context, "/held", 0)?;
    writes_through_a_stall(&context, &mut session, "/held", 5500 * MS)?;
    ping(&mut session)?;
    let write = requests::set("/held", b"", -1);
    session.ask(OpCode::SET_DATA, write).map(drop)
}

/// The other disks are a quorum, so the writes complete while this one hangs.
fn writes_through_a_stall(
    context: &ScriptContext,
    session: &mut Session,
    path: &str,
    length: Time,
) -> Outcome {
    let until = threads::now() + length;
    disks::of(context.server).hangs_until = until;
    for _ in 0..3 {
        session.ask(OpCode::SET_DATA, requests::set(path, b"", -1))?;
    }
    ensure(threads::now() < until, "writes wait for one stalled disk")
}

/// Writes 5 MB as fast as a quorum takes them.
pub(crate) fn writes_a_burst(context: ScriptContext) -> Outcome {
    let mut session = Session::open(&context, "the writer of a burst")?;
    let path = format!("/burst-{}", session.id);
    let create = requests::create(&path, b"", requests::EPHEMERAL);
    session.ask(OpCode::CREATE, create)?;
    for _ in 0..100 {
        session.ask(OpCode::SET_DATA, requests::set(&path, &[0; 50_000], -1))?;
    }
    session.ask(OpCode::CLOSE_SESSION, Vec::new()).map(drop)
}

/// Stalls the server's disk for up to 7 s, on the write of a connection that has been the only
/// writer for a while.
pub(crate) fn stalls_the_disk(mut context: ScriptContext) -> Outcome {
    let mut session = Session::open(&context, "the lone writer")?;
    let path = format!("/lone-{}", session.id);
    let create = requests::create(&path, b"", requests::EPHEMERAL);
    session.ask(OpCode::CREATE, create)?;
    for _ in 0..40 {
        session.ask(OpCode::SET_DATA, requests::set(&path, b"", -1))?;
    }

    let length = context.rng.between(3000, 7000) * MS;
    writes_through_a_stall(&context, &mut session, &path, length)
}
