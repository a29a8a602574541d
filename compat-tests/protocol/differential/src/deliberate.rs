//! The complete list of cases where Ferrokeeper deliberately differs from the Java server, or where
//! the Java server is nondeterministic.
//!
//! Most cases are harm that a client must not be able to do to a server. Such requests are left out
//! of the comparison (`avoided`), and are tested against Ferrokeeper alone (`--defects`).

use crate::reply::Cursor;
use crate::request::{Field, Request};

pub(crate) struct Deliberate {
    pub name: &'static str,
    pub reason: &'static str,
}

pub(crate) const LIST: &[Deliberate] = &[
    Deliberate {
        name: "negative-ttl",
        reason: "createTTL with flags 0-4 and a negative ttl stops the Java server while it applies the transaction, \
                 and again when it replays its log; Ferrokeeper answers -8. Not sent.",
    },
    Deliberate {
        name: "internal-opcodes",
        reason: "the Java server takes createSession (-10) from clients, which injects a frame into the stream; \
                 Ferrokeeper answers -6. Not sent.",
    },
    Deliberate {
        name: "wrong-password-kicks",
        reason: "the Java server closes a session's live connection before it verifies the password of the next one; \
                 Ferrokeeper verifies first. Wrong passwords are sent only for sessions without a connection.",
    },
    Deliberate {
        name: "answers-of-earlier-connections",
        reason: "a client that moves to another server and numbers its requests anew may be answered by the Java server \
                 with the outcome of what it asked for before; Ferrokeeper answers each request with its own. Happens \
                 only while a write is under way.",
    },
    Deliberate {
        name: "zxid-of-split-watches",
        reason: "the Java server answers each setWatches with its newest zxid, so a client whose connection ends between \
                 two packets misses events; Ferrokeeper repeats the zxid of the handshake until it has answered another \
                 request. That field is not compared.",
    },
    Deliberate {
        name: "overtaking-replies",
        reason: "the Java server answers auth, sasl and unknown operations outside of the order of the connection; \
                 Ferrokeeper keeps the order. Such requests begin a write, or are alone in it.",
    },
    Deliberate {
        name: "broken-multi-lingers",
        reason: "effects of a multi that ends in an unexpected error (a null where none may be) stay visible to the \
                 validation of pipelined requests on the Java server until it is applied; Ferrokeeper rolls back at \
                 once. Such a multi ends a write.",
    },
    Deliberate {
        name: "setacl-of-the-root-comes-late",
        reason: "the Java server has two names for the root, so it checks what is pipelined after a setACL of it \
                 against the earlier list until the setACL has been applied; Ferrokeeper uses the new list at once. \
                 Such a setACL ends a write.",
    },
    Deliberate {
        name: "quota-usage-is-committed-usage",
        reason: "with enforceQuota the Java server compares pipelined writes with whatever usage has been committed \
                 by then, which depends on its threads. Writes are not pipelined in that configuration.",
    },
    Deliberate {
        name: "too-long-requests",
        reason: "a request above jute.maxbuffer closes the connection, but Ferrokeeper answers -8 to a client that has \
                 read ClickHouse's feature flags. Not sent.",
    },
    Deliberate {
        name: "order-of-expanded-auth",
        reason: "an `auth` entry becomes one entry for each user of the connection, on the Java server in the order \
                 of a hash table. Neighbours of scheme digest with the same permissions are compared as a set.",
    },
    Deliberate {
        name: "ephemeral-container",
        reason: "createContainer with an ephemeral flag makes a container; until it is applied the Java server takes \
                 it for an ephemeral of the session, and a closeSession pipelined behind it deletes it. Such a \
                 request ends a write.",
    },
    Deliberate {
        name: "undecodable-write",
        reason: "a write whose record cannot be decoded makes a Java leader propose an error under a zxid that it has \
                 used before, at which its Java followers stop; Ferrokeeper gives it a zxid of its own. Not sent to \
                 ensembles.",
    },
    Deliberate {
        name: "half-built-multiread",
        reason: "a multiRead with a null path, or one whose answer is too long, gets -5 or -8 from the Java server, \
                 followed by the results up to there; Ferrokeeper sends the header alone, as with every error. The body \
                 of that answer is not compared.",
    },
    Deliberate {
        name: "bounds",
        reason: "a transaction that is longer than members read (a multi of many `auth` lists, the end of a session \
                 with very many ephemerals) stops the members of a Java ensemble, and nothing bounds the entries of an \
                 access list, the identities or the watches of a connection; Ferrokeeper refuses what is beyond its \
                 bounds, and always ends a session. Not sent.",
    },
    Deliberate {
        name: "sync-of-a-lost-leader",
        reason: "a Java leader answers a sync at once, also when it stood still and others have chosen another leader, \
                 so that what is read behind it may be old (ZOOKEEPER-2136); Ferrokeeper's asks whether a quorum still \
                 follows it. The answers are the same.",
    },
];

/// Whether only the header of this response is compared.
pub(crate) fn body_is_ignored(op: i32, err: i32) -> bool {
    matches!((op, err), (22, -5 | -8))
}

/// Sorts adjacent digest entries with equal permissions. Entries have the form
/// `perms:"scheme":"id"`.
pub(crate) fn sort_expanded_auth(entries: &mut [String]) {
    let key = |e: &str| {
        e.split_once(":\"digest\":")
            .map(|(perms, _)| perms.to_string())
    };
    for run in entries.chunk_by_mut(|a, b| key(a).is_some() && key(a) == key(b)) {
        run.sort();
    }
}

/// The name of the deliberate difference that forbids sending this request, if any.
pub(crate) fn avoided(request: &Request) -> Option<&'static str> {
    if request.op == -10 {
        return Some("internal-opcodes");
    }
    if is_too_long(request) {
        return Some("too-long-requests");
    }
    if let Some(Field::Multi(subs)) = request.fields.first() {
        return subs.iter().find_map(avoided);
    }
    if let (21, [_, _, _, Field::Int(flags), Field::Long(ttl), ..]) =
        (request.op, request.fields.as_slice())
        && (0..=4).contains(flags)
        && *ttl < 0
    {
        return Some("negative-ttl");
    }
    None
}

/// Whether this request triggers the difference "undecodable-write".
pub(crate) fn stops_followers(request: &Request) -> bool {
    let frame = request.frame(0, 0);
    let mut c = Cursor { rest: &frame[12..] };
    decoded(request.op, &mut c).is_none()
}

/// Decodes the record of a write request.
fn decoded(op: i32, c: &mut Cursor<'_>) -> Option<()> {
    match op {
        1 | 15 | 19 => created(c),
        21 => created(c).and_then(|()| c.long().map(drop)),
        2 => c.buffer().and_then(|_| c.int()).map(drop),
        5 => c
            .buffer()
            .and_then(|_| c.buffer())
            .and_then(|_| c.int())
            .map(drop),
        7 => c
            .buffer()
            .and_then(|_| c.acl())
            .and_then(|_| c.int())
            .map(drop),
        16 => (0..3)
            .try_for_each(|_| c.buffer().map(drop))
            .and_then(|()| c.long().map(drop)),
        14 => loop {
            let op = c.int()?;
            let done = c.boolean()?;
            let _ = c.int()?;
            match op {
                _ if done => return Some(()),
                13 => c.buffer().and_then(|_| c.int()).map(drop)?,
                1 | 2 | 5 | 15 | 19 | 21 => decoded(op, c)?,
                _ => return None,
            }
        },
        _ => Some(()),
    }
}

/// Decodes the fields that all create requests begin with.
fn created(c: &mut Cursor<'_>) -> Option<()> {
    c.buffer()
        .and_then(|_| c.buffer())
        .and_then(|_| c.acl())
        .and_then(|_| c.int())
        .map(drop)
}

/// Where a request may appear in a pipelined burst (one socket write).
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum BurstPosition {
    Anywhere,
    First,
    Last,
    Alone,
}

pub(crate) fn burst_position(request: &Request) -> BurstPosition {
    match request.op {
        // A rejected auth closes the connection while later requests are still unread.
        100 if request.cut == 0 => match request.fields.as_slice() {
            [_, Field::Str(scheme), Field::Buf(_)] if scheme == b"digest" || scheme == b"ip" => {
                BurstPosition::First
            }
            _ => BurstPosition::Alone,
        },
        -11 => BurstPosition::Last,
        7 if request.path().is_none_or(|path| path == b"/") => BurstPosition::Last,
        14 if has_null(&request.fields) => BurstPosition::Last,
        14 | 19 if makes_ephemeral_container(request) => BurstPosition::Last,
        1..=9 | 11 | 12 | 14..=19 | 21 | 22 | 101 | 103..=107 => BurstPosition::Anywhere,
        _ => BurstPosition::Alone,
    }
}

fn makes_ephemeral_container(request: &Request) -> bool {
    match (request.op, request.fields.as_slice()) {
        (14, [Field::Multi(subs), ..]) => subs.iter().any(makes_ephemeral_container),
        (19, [_, _, _, Field::Int(flags), ..]) => matches!(flags, 1 | 3),
        _ => false,
    }
}

/// Whether the request, without the length prefix, exceeds the default `jute.maxbuffer`.
fn is_too_long(request: &Request) -> bool {
    request.frame(0, 0).len() - 4 > 0xF_FFFF
}

fn has_null(fields: &[Field]) -> bool {
    fields.iter().any(|f| match f {
        Field::Null => true,
        Field::List(items) => has_null(items),
        Field::Acl(_, scheme, id) => **scheme == Field::Null || **id == Field::Null,
        Field::Multi(subs) => subs.iter().any(|s| has_null(&s.fields)),
        _ => false,
    })
}
