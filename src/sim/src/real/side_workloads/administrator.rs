//! Operator tasks: backups, restores, recoveries, and cleaning up a full disk.

use std::io::{Read, Write};
use std::net::TcpStream;

use base::time::{WallTime, millis};
use proto::{ErrorCode, OpCode};
use tools::files::restore::{Target, restore};
use tools::files::{backup, ensemble_recover};

use super::{MS, Outcome, ScriptContext, Session, ensure, sockets, threads};
use crate::real::system::disks;
use crate::real::{
    ADMIN_PORT, CLIENT_PORT, QUORUM_PORT, SUPER, directories, hooks, operator, servers,
};
use crate::requests::{self, PERSISTENT};
use crate::workload::{LARGE_BYTES, Request};

/// Increments a counter in a znode while taking backups. Then restores a random point in time for a
/// new server.
pub(crate) fn backs_up(mut context: ScriptContext) -> Outcome {
    const PATH: &str = "/counter";
    let config = servers::load(&context.dir)?;
    let backup = context.dir.with_file_name("backup");
    let mut session = Session::open(&context, "the operator")?;
    session.ask(OpCode::CREATE, requests::create(PATH, b"", PERSISTENT))?;
    backup::take(&config, &backup, false)?;

    let mut moments = Vec::new();
    for count in 0..150 {
        let write = requests::set(PATH, &[count; LARGE_BYTES], -1);
        let zxid = session.ask(OpCode::SET_DATA, write)?;
        moments.extend([Target::Zxid(zxid), Target::Time(WallTime::now())].map(|at| (at, count)));
        threads::sleep(20 * MS);
        // First a long pause, in which the server could purge its log, and then many backups.
        if count >= 110 {
            let taken = backup::take(&config, &backup, false)?;
            ensure(!taken.gap, "the log was purged before its time")?;
        }
    }

    let dir = context.dir.with_file_name("restored");
    directories::prepare(&dir, 1, "clientPort=2181\nextendedTypesEnabled=true\n");
    let new = servers::load(&dir)?;
    let beyond = restore(&new, &backup, Target::Time(WallTime::now() + millis(1000)));
    ensure(beyond.is_err(), "a time after the last backup is restored")?;

    // The backup of a member may end just before the last recorded point in time.
    let (moment, count) = *context.rng.pick(&moments[..moments.len() - 1]);
    restore(&new, &backup, moment)?;
    let (_, tree) = storage::open(&server::storage_config(&new))?;
    let restored = tree.get(PATH).and_then(|node| node.data()?.first());
    ensure(
        restored == Some(&count),
        "the restored tree is of another moment",
    )
}

/// Fetches a snapshot from the AdminServer, and restores the snapshot later.
pub(crate) fn restores(mut context: ScriptContext) -> Outcome {
    threads::sleep(context.rng.below(2000) * MS);
    let snapshot = http(&context, "GET /commands/snapshot", &[])?;

    threads::sleep(context.rng.between(1000, 5000) * MS);
    await_removals(&context)?;
    http(&context, "POST /commands/restore", &snapshot)?;

    let mut session = Session::open(&context, "the operator")?;
    let later = session.try_ask(OpCode::EXISTS, requests::exists("/old", false))?;
    ensure(
        later.err == ErrorCode::NO_NODE,
        "the tree has not gone back",
    )
}

/// Runs `ferrokeeper ensemble recover` on a stopped server.
pub(crate) fn recovers(context: ScriptContext) -> Outcome {
    let config = servers::load(&context.dir)?;
    ensemble_recover::plan(&config, &ensemble_recover::Options::default())?.execute()?;
    Ok(())
}

/// The same while the ensemble is intact.
pub(crate) fn recovers_a_clone(context: ScriptContext) -> Outcome {
    let options = ensemble_recover::Options {
        force: true,
        ..ensemble_recover::Options::default()
    };
    ensemble_recover::plan(&servers::load(&context.dir)?, &options)?.execute()?;
    base::hooks::reached("accident: recovered clone");
    Ok(())
}

/// Waits for a server that is starting, and creates a znode there.
pub(crate) fn writes_once(context: ScriptContext) -> Outcome {
    let write = || {
        let mut session = Session::open(&context, "the client of a server by itself")?;
        let path = format!("/away{}", threads::now());
        session.ask(OpCode::CREATE, requests::create(&path, b"", PERSISTENT))
    };
    let has_written = (0..20).any(|_| {
        threads::sleep(100 * MS);
        write().is_ok()
    });
    ensure(has_written, "the server does not serve")
}

/// Sends one request as the super user, in a session of its own. A znode that exists counts as
/// created, because an earlier attempt may have lost its response.
pub(crate) fn asks(server: usize, op: OpCode, body: Vec<u8>) -> Outcome {
    let stream = TcpStream::connect(sockets::address(server, CLIENT_PORT))?;
    let mut session = Session::over(stream, "the operator")?;
    session.send(&[Request::Auth(SUPER.to_owned())])?;
    let error = session.try_ask(op, body)?.err;

    // A reconfiguration may have closed the connection.
    let _ = session.try_ask(OpCode::CLOSE_SESSION, Vec::new());
    let has_succeeded = matches!(error, ErrorCode::OK | ErrorCode::NODE_EXISTS);
    ensure(
        has_succeeded,
        &format!("the operator gets {error} for {op}"),
    )
}

/// Asks the leader to hand over to this server, or this server to hand over to any other.
pub(crate) fn asks_for_leadership(mut context: ScriptContext) -> Outcome {
    let mut stream = context.connect()?;
    stream.write_all(*context.rng.pick(&[b"rqld", b"ydld"]))?;
    stream.read_to_end(&mut Vec::new())?;
    Ok(())
}

/// Freezes the leader long enough that the other members may elect a new one.
pub(crate) fn freezes_during_ttl_cleanup(mut context: ScriptContext) -> Outcome {
    await_removals(&context)?;
    threads::freeze(
        context.server,
        threads::now() + context.rng.between(1200, 2500) * MS,
    );
    Ok(())
}

/// Creates many TTL znodes that expire immediately, and waits until the server starts deleting
/// them.
fn await_removals(context: &ScriptContext) -> Outcome {
    let mut session = Session::open(context, "the client with outdated nodes")?;
    session.try_ask(OpCode::CREATE, requests::create("/old", b"", PERSISTENT))?;
    let create = (OpCode::CREATE_TTL, requests::create_ttl("/old/", 1));
    for _ in 0..2 {
        session.ask(OpCode::MULTI, requests::multi_of(vec![create.clone(); 60]))?;
    }

    let mut before = 1;
    for _ in 0..200 {
        session.ask(OpCode::GET_ALL_CHILDREN_NUMBER, requests::bytes(&"/old"))?;
        let count: i32 = jute::from_slice(&session.body)?;
        if count < before {
            return Ok(());
        }
        before = count;
        threads::sleep(20 * MS);
    }
    Err("outdated nodes stay".into())
}

pub(crate) fn moves_the_quorum_port(context: ScriptContext) -> Outcome {
    let mut session = Session::open(&context, "the operator")?;
    session.send(&[Request::Auth(SUPER.to_owned())])?;
    let joining = operator::line(context.server, false, 1);
    session.ask(
        OpCode::RECONFIG,
        requests::reconfig(Some(&joining), None, None),
    )?;

    threads::sleep(1000 * MS);
    let listens = TcpStream::connect(sockets::address(context.server, QUORUM_PORT + 1)).is_ok();
    ensure(listens, "the leader does not listen on its new port")
}

/// Returns the response body.
fn http(context: &ScriptContext, request: &str, body: &[u8]) -> Outcome<Vec<u8>> {
    let address = sockets::address(context.server, ADMIN_PORT);
    let mut stream = TcpStream::connect(address)?;
    let head = format!(
        "{request} HTTP/1.1\r\nHost: {address}\r\nAuthorization: digest {SUPER}\r\nConnection: close\r\n\
         Content-Length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all(&[head.as_bytes(), body].concat())?;

    let mut response = Vec::new();
    stream.read_to_end(&mut response)?;
    match response.windows(4).position(|four| four == b"\r\n\r\n") {
        Some(end) if response.starts_with(b"HTTP/1.1 200") => Ok(response.split_off(end + 4)),
        _ => Err(format!("{request}: {}", String::from_utf8_lossy(&response)).into()),
    }
}

/// Writes until the server rejects writes. A new session must then be able to delete. Finally fills
/// the disk completely, and the server must still start.
pub(crate) fn fills_the_disk(mut context: ScriptContext) -> Outcome {
    let mut session = Session::open(&context, "the client that fills the disk")?;
    let data: Vec<u8> = (0..200_000).map(|_| context.rng.next_u64() as u8).collect();
    let mut count = 0;
    let mut create = || {
        count += 1;
        let create = requests::create(&format!("/filler{count}"), &data, PERSISTENT);
        session.try_ask(OpCode::CREATE, create)
    };
    while create()?.err == ErrorCode::OK {}
    ensure(
        count > 20,
        "writes are refused while the disk is nearly empty",
    )?;

    let mut session = Session::open(&context, "the client that deletes")?;
    session.ask(OpCode::DELETE, requests::delete("/filler1", -1))?;

    hooks::kill(context.server);
    disks::of(context.server).fill(0);
    // The world restarts the server, and reports a violation if the start fails.
    threads::sleep(5000 * MS);
    Ok(())
}
