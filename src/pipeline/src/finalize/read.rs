//! The local read path: encodes a response directly from the tree into the connection's output.
//! Corresponds to the reads in Java's `FinalRequestProcessor`. Intake calls this directly, unless
//! the read must wait for an earlier write.

use base::ids::{SessionId, Xid};
use connection::client::{Client, ClientState};
use connection::reply::{HEAD_BYTES, error_of, put_reply};
use context::Context;
use datatree::auth::Id;
use datatree::ops::{self, Read, ReadContext, WatchTable};
use datatree::tree::Tree;
use proto::ErrorCode;

/// Serves one read from the current tree, and appends the response to the connection's output.
/// Returns the cost, in the units of [`ops::estimate_response_bytes`].
///
/// A setWatches may fire events for changes that the client has missed, and those precede the
/// response. If a setWatches exceeds the limit on watches, the client gets only the events, and the
/// connection is closed.
#[expect(clippy::too_many_arguments)]
pub(crate) fn execute(
    context: &Context,
    client: &Client,
    state: &mut ClientState,
    tree: &Tree,
    watches: &mut dyn WatchTable,
    xid: i32,
    op: Read,
    body: &[u8],
    ids: &[Id],
) -> usize {
    let session = state.session().map_or(SessionId::NONE, |s| s.id);
    let mut ctx = ReadContext {
        tree,
        watches,
        rules: &context.rules,
        conn: client.id,
        session,
        ids,
        work_meter: Default::default(),
        is_extended: &client.is_extended,
        shared: Default::default(),
    };

    let sets_watches = matches!(op, Read::SetWatches | Read::SetWatches2);
    let zxid = if sets_watches {
        state.set_watches_zxid(tree)
    } else {
        state.response_zxid(tree)
    };

    let out = state.out();
    let start = out.len();
    let mut events = Vec::new();
    let xid = if op == Read::Ping { Xid::PING.0 } else { xid };
    let copied_bytes = put_reply(out, xid, zxid, |out| {
        ops::read(&mut ctx, op, body, out, &mut events)
    });

    if sets_watches && error_of(&out[start..]) == Some(ErrorCode::QUOTA_EXCEEDED) {
        // Clients ignore this response and would silently miss events. Another server may have room
        // for the watches.
        tracing::warn!(remote = %client.remote, "closing a connection: too many watches to re-register");
        out.truncate(start);
        // Still send the events that fired: the client will not register these watches again.
        out.extend_from_slice(&events);
        state.finish();
        return 0;
    }
    if !events.is_empty() {
        out.splice(start..start, events);
    }

    let frame_bytes = copied_bytes + ctx.shared.bytes();
    context.stats.count_response(frame_bytes);
    // An error has no body, so only the names of existing znodes become keys.
    let reads_znode = matches!(
        op,
        Read::GetData | Read::Exists | Read::GetChildren | Read::GetChildren2 | Read::FilteredList
    );
    if reads_znode && frame_bytes > HEAD_BYTES {
        let reads = &context.stats.metrics.read_per_namespace;
        reads.record(ops::leading_bytes(body), frame_bytes - HEAD_BYTES);
    }

    state.output.end_response(start, ctx.shared) + ctx.work_meter.acl_bytes()
}
