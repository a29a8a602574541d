//! check: fails unless a znode has the expected version. An operation of a multi.

use proto::client::CheckVersionRequest;
use proto::{ErrorCode, OpCode};

use super::write_context::{WriteContext, next_version};
use super::{put, valid_path};
use crate::auth::perm;

/// Validates a check, which needs the permission to read the znode, and appends its record. As for
/// a setData, the record has the version after the current one, but the znode does not change.
pub(super) fn check(
    ctx: &mut WriteContext<'_>,
    request: &CheckVersionRequest<'_>,
    out: &mut Vec<u8>,
) -> Result<OpCode, ErrorCode> {
    ctx.check_session()?;
    let path = valid_path(&request.path)?;
    let node = ctx.node(path)?;
    ctx.allow(&node, perm::READ)?;
    let next = next_version(node.stat.version, request.version)?;

    put(out, &request.path);
    put(out, &next);
    Ok(OpCode::CHECK)
}
