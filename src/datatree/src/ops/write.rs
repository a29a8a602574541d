//! Turns writes into transactions: the bytes that are logged, proposed and applied.

use proto::txn::{ErrorTxn, TxnDigest, TxnHeader};
use proto::{ErrorCode, OpCode};

use super::create::NO_TTL;
use super::write_context::{DIGEST_BYTES, Refusal, WriteContext};
use super::{
    LIMIT_EXCEEDED, Write, close_session, create, create_session, delete, keeper, multi, put,
    raise, reconfig, set_acl, set_data, tree_limit,
};
use crate::tree::digest;

/// The outcome of turning a request into a transaction.
#[derive(Debug, PartialEq, Eq)]
pub enum Written {
    /// The buffer holds a transaction, possibly an error transaction.
    Txn,
    /// Like `Txn`, but building the response also needs the request.
    Extended,
    /// The request is malformed, and consumed no zxid.
    Undecodable,
}

/// Offset of the type in a transaction header.
const TYPE_AT: usize = 28;

/// Validates a request and appends its transaction to `out`: the header, the record and usually a
/// digest.
///
/// A rejected request becomes an error transaction, and leaves no outstanding changes. As in Java,
/// a malformed request of a local client gets no transaction at all, except for most malformed
/// multis. A forwarded request always gets one, because the learner waits for it.
pub fn write(
    ctx: &mut WriteContext<'_>,
    cxid: i32,
    op: Write,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Written {
    let start = out.len();
    let header = TxnHeader {
        client_id: ctx.session,
        cxid,
        zxid: ctx.zxid,
        time: ctx.time.as_millis(),
        op: op.code(),
    };
    put(out, &header);
    let record_at = out.len();

    ctx.pending.begin();
    let mut is_extended = false;
    let checked = check(ctx, op, body, out, &mut is_extended).and_then(|op| {
        match out.len() - start + DIGEST_BYTES {
            bytes if bytes > ctx.rules.txn_bytes_max => Err(LIMIT_EXCEEDED.into()),
            _ => Ok(tree_limit::check(ctx, &out[record_at..]).map(|()| op)?),
        }
    });
    match checked {
        Ok(_) => ctx.pending.keep(),
        Err(_) => ctx.pending.roll_back(),
    }

    let (op, failed) = match checked {
        Ok(op) => (op, None),
        Err(Refusal::Undecodable) if op != Write::Multi && !ctx.is_remote => {
            out.truncate(start);
            return Written::Undecodable;
        }
        Err(Refusal::UndecodableEarly) if !ctx.is_remote => {
            out.truncate(start);
            return Written::Undecodable;
        }
        Err(Refusal::Undecodable | Refusal::UndecodableEarly) => {
            (OpCode::ERROR, Some(ErrorCode::MARSHALLING_ERROR))
        }
        Err(Refusal::Code(code)) => (OpCode::ERROR, Some(code)),
    };

    if let Some(err) = failed {
        out.truncate(record_at);
        put(out, &ErrorTxn { err });
    }
    out[start + TYPE_AT..start + TYPE_AT + 4].copy_from_slice(&op.0.to_be_bytes());

    // A closeSession without a path list gets no digest, because readers would parse the digest as
    // the list.
    if let Some(sum) = ctx.pending.digest(ctx.tree)
        && (op != OpCode::CLOSE_SESSION || ctx.rules.close_session_lists_paths)
    {
        let digest = TxnDigest {
            version: digest::VERSION,
            tree_digest: sum as i64,
        };
        put(out, &digest);
    }

    if is_extended {
        Written::Extended
    } else {
        Written::Txn
    }
}

/// Decodes the request, and calls the check of its operation, which appends the record. Returns the
/// type of the transaction, which may differ from the request's. Sets `is_extended` if the request
/// uses Keeper's extensions.
fn check(
    ctx: &mut WriteContext<'_>,
    op: Write,
    body: &[u8],
    out: &mut Vec<u8>,
    is_extended: &mut bool,
) -> Result<OpCode, Refusal> {
    let checked = match op {
        Write::Create | Write::Create2 | Write::CreateContainer => {
            create::check(ctx, op.code(), &jute::from_slice(body)?, NO_TTL, out)
        }
        Write::CreateTtl => {
            let (request, ttl) = jute::from_slice(body)?;
            create::check(ctx, op.code(), &request, ttl, out)
        }
        Write::Delete => delete::check(ctx, &jute::from_slice(body)?, out),
        Write::DeleteContainer => delete::check_container(ctx, body, out),
        Write::SetData => set_data::check(ctx, &jute::from_slice(body)?, out),
        Write::SetAcl => set_acl::check(ctx, &jute::from_slice(body)?, out),
        Write::Raise => raise::check(ctx, &jute::from_slice(body)?, out),
        Write::Multi => {
            let dialect = if ctx.rules.extensions.are_served() {
                multi::Dialect::Extended
            } else {
                multi::Dialect::ZooKeeper
            };
            let request = multi::decode(body, dialect)?;
            *is_extended = multi::is_extended(&request);
            multi::check(ctx, &request, out)
        }
        Write::Reconfig => reconfig::check(ctx, &jute::from_slice(body)?, out),
        Write::CreateSession => create_session::check(body, out),
        Write::CloseSession => close_session::check(ctx, out),
        Write::CheckNotExists
        | Write::CreateIfNotExists
        | Write::RemoveRecursive
        | Write::CheckStat
        | Write::TryRemove => {
            let request = keeper::ExtendedRequest::read(op.code(), &mut { body })?;
            *is_extended = true;
            let request = request.ok_or(Refusal::Undecodable)?;
            multi::check_as_multi(ctx, &request, out)
        }
        Write::Unknown => Err(ErrorCode::UNIMPLEMENTED),
    };
    Ok(checked?)
}
