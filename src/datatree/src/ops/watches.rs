//! addWatch, removeWatches, checkWatches, setWatches and setWatches2.

use base::ids::Zxid;
use jute::Text;
use proto::client::{ReplyHeader, SetWatches2, WatcherEvent};
use proto::{ErrorCode, EventType, KeeperState};

use super::put_frame;
use super::read_context::ReadContext;
use crate::auth::perm;
use crate::tree::Node;
use crate::tree::watch::Modes;

const MODE_PERSISTENT: i32 = 0;
const MODE_RECURSIVE: i32 = 1;

pub(super) fn add(ctx: &mut ReadContext<'_>, path: &str, mode: i32) -> Result<(), ErrorCode> {
    let modes = match mode {
        MODE_PERSISTENT => Modes::PERSISTENT,
        MODE_RECURSIVE => Modes::RECURSIVE,
        _ => return Err(ErrorCode::MARSHALLING_ERROR),
    };
    ctx.watch(path, modes)
}

pub(super) fn remove(ctx: &mut ReadContext<'_>, path: &str, kind: i32) -> Result<(), ErrorCode> {
    let modes = modes_of(kind, Modes::PERSISTENT)?;
    let mut removed = false;
    let conn = ctx.conn;
    ctx.watches
        .with(&mut |w| removed = w.remove(conn, path, modes));

    if removed {
        Ok(())
    } else {
        Err(ErrorCode::NO_WATCHER)
    }
}

pub(super) fn check(ctx: &mut ReadContext<'_>, path: &str, kind: i32) -> Result<(), ErrorCode> {
    let modes = modes_of(kind, Modes::DATA_PERSISTENT)?;
    let mut found = false;
    let conn = ctx.conn;
    ctx.watches.with(&mut |w| found = w.has(conn, path, modes));

    if found {
        Ok(())
    } else {
        Err(ErrorCode::NO_WATCHER)
    }
}

/// The modes that Java's `WatcherType` stands for.
fn modes_of(kind: i32, persistent: Modes) -> Result<Modes, ErrorCode> {
    match kind {
        1 => Ok(Modes::CHILD),
        2 => Ok(Modes::DATA),
        3 => Ok(Modes::ANY),
        4 => Ok(persistent),
        5 => Ok(Modes::RECURSIVE),
        _ => Err(ErrorCode::MARSHALLING_ERROR),
    }
}

/// Restores the watches from a client's previous connection. If a znode has changed since, the
/// client is notified immediately, provided that it may read the znode. If the znode is unchanged,
/// the watch is registered again.
pub(super) fn set(
    ctx: &mut ReadContext<'_>,
    request: &SetWatches2<'_>,
    events: &mut Vec<u8>,
) -> Result<(), ErrorCode> {
    let since = request.relative_zxid;
    for path in paths(&request.data_watches)? {
        let path = super::required(path)?;
        match ctx.tree.get(path) {
            None => put_missed_event(events, EventType::NODE_DELETED, path),
            Some(node) if node.mzxid > since => {
                notify_reader(ctx, node, events, EventType::NODE_DATA_CHANGED, path)?;
            }
            Some(_) => ctx.watch(path, Modes::DATA)?,
        }
    }

    for path in paths(&request.exist_watches)? {
        let path = super::required(path)?;
        match ctx.tree.get(path) {
            None => ctx.watch(path, Modes::DATA)?,
            Some(node) => {
                notify_reader(ctx, node, events, EventType::NODE_CREATED, path)?;
            }
        }
    }

    for path in paths(&request.child_watches)? {
        let path = super::required(path)?;
        match ctx.tree.get(path) {
            None => put_missed_event(events, EventType::NODE_DELETED, path),
            Some(node) if node.pzxid() > since => {
                notify_reader(ctx, node, events, EventType::NODE_CHILDREN_CHANGED, path)?;
            }
            Some(_) => ctx.watch(path, Modes::CHILD)?,
        }
    }

    for path in paths(&request.persistent_watches)? {
        ctx.watch(path.or_empty(), Modes::PERSISTENT)?;
    }
    for path in paths(&request.persistent_recursive_watches)? {
        ctx.watch(path.or_empty(), Modes::RECURSIVE)?;
    }
    Ok(())
}

/// Notifies the client if it may read the znode. Exceeding the work limit gives the same error as
/// too many watches, which closes the connection.
fn notify_reader(
    ctx: &ReadContext<'_>,
    node: &Node,
    events: &mut Vec<u8>,
    kind: EventType,
    path: &str,
) -> Result<(), ErrorCode> {
    match ctx.allow(node, perm::READ) {
        Ok(()) => put_missed_event(events, kind, path),
        Err(ErrorCode::NO_AUTH) => {}
        Err(_) => return Err(ErrorCode::QUOTA_EXCEEDED),
    }
    Ok(())
}

fn paths<'a, 'b>(list: &'a Option<Vec<Text<'b>>>) -> Result<&'a [Text<'b>], ErrorCode> {
    list.as_deref().ok_or(ErrorCode::MARSHALLING_ERROR)
}

/// Appends the notification of a change that the client missed while it was disconnected. Such a
/// notification has no zxid.
fn put_missed_event(events: &mut Vec<u8>, kind: EventType, path: &str) {
    put_event(events, Zxid::NONE, kind, path);
}

/// Appends a framed watch notification.
pub fn put_event(out: &mut Vec<u8>, zxid: Zxid, kind: EventType, path: &str) {
    let xid = base::ids::Xid::NOTIFICATION.0;
    let err = ErrorCode::OK;
    let state = KeeperState::SYNC_CONNECTED;
    let path = Text::from(path);
    let event = WatcherEvent { kind, state, path };
    put_frame(out, &(ReplyHeader { xid, zxid, err }, event));
}
