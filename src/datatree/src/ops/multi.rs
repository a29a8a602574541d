//! multi: several writes in one atomic transaction. (multiRead writes nothing, and is in `read`.)

use jute::Text;
use proto::client::{
    CheckVersionRequest, CreateRequest, DeleteRequest, MultiHeader, SetDataRequest, WatchedPath,
};
use proto::txn::{ErrorTxn, TxnHeader};
use proto::{ErrorCode, OpCode};

use super::apply::apply_one;
use super::apply_context::{Applied, Apply};
use super::create::NO_TTL;
use super::write_context::{Refusal, WriteContext};
use super::{
    ChangeListener, LIMIT_EXCEEDED, check_version, create, delete, keeper, leading_path, put,
    set_data, validate,
};

pub(super) enum MultiOp<'a> {
    /// The number is the TTL.
    Create(OpCode, CreateRequest<'a>, i64),
    Delete(DeleteRequest<'a>),
    SetData(SetDataRequest<'a>),
    Check(CheckVersionRequest<'a>),
    Extended(keeper::ExtendedRequest<'a>),
}

impl MultiOp<'_> {
    fn path(&self) -> &Text<'_> {
        match self {
            MultiOp::Create(_, r, _) => &r.path,
            MultiOp::Delete(r) => &r.path,
            MultiOp::SetData(r) => &r.path,
            MultiOp::Check(r) => &r.path,
            MultiOp::Extended(r) => r.path(),
        }
    }
}

/// Which operations a multi may contain.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    /// Only the operations that Java accepts.
    ZooKeeper,
    /// ClickHouse Keeper's operations too.
    Extended,
}

/// Approximate size of one operation.
const PART_BYTES: usize = 128;

/// Decodes the operations up to the end marker. Anything that Java's decoder rejects fails the
/// whole request, and the first such problem determines the error.
pub(super) fn decode(body: &[u8], dialect: Dialect) -> Result<Vec<MultiOp<'_>>, Refusal> {
    let mut rest = body;
    let mut requests = Vec::with_capacity(body.len() / PART_BYTES);
    let mut reads = false;
    loop {
        let header: MultiHeader = jute::read(&mut rest)?;
        if header.done {
            return if reads {
                Err(Refusal::Undecodable)
            } else {
                Ok(requests)
            };
        }

        // Reads are accepted until the first write, as in a multiRead.
        if requests.is_empty() && is_read(header.op) {
            jute::read::<WatchedPath<'_>>(&mut rest)?;
            reads = true;
            continue;
        }

        let request = match header.op {
            OpCode::CREATE | OpCode::CREATE2 | OpCode::CREATE_CONTAINER => {
                let request: CreateRequest<'_> = jute::read(&mut rest)?;
                if !create::is_known_flag(request.flags) {
                    return Err(Refusal::Undecodable);
                }
                if request.acl.is_none() {
                    return Err(Refusal::UndecodableEarly);
                }
                if create::is_ttl_flag(request.flags) {
                    return Err(Refusal::Undecodable);
                }
                let op = match request.flags {
                    create::FLAG_CONTAINER => OpCode::CREATE_CONTAINER,
                    _ => header.op,
                };
                MultiOp::Create(op, request, NO_TTL)
            }
            OpCode::CREATE_TTL => {
                let (request, ttl): (CreateRequest<'_>, i64) = jute::read(&mut rest)?;
                let (op, ttl) = match request.flags {
                    create::FLAG_CONTAINER => (OpCode::CREATE_CONTAINER, NO_TTL),
                    flags if create::is_ttl_flag(flags) => (OpCode::CREATE_TTL, ttl),
                    _ => (OpCode::CREATE, NO_TTL),
                };
                MultiOp::Create(op, request, ttl)
            }
            OpCode::DELETE => MultiOp::Delete(jute::read(&mut rest)?),
            OpCode::SET_DATA => MultiOp::SetData(jute::read(&mut rest)?),
            OpCode::CHECK => MultiOp::Check(jute::read(&mut rest)?),
            op if dialect == Dialect::Extended => {
                match keeper::ExtendedRequest::read(op, &mut rest)? {
                    Some(request) => MultiOp::Extended(request),
                    None => return Err(Refusal::Undecodable),
                }
            }
            _ => return Err(Refusal::Undecodable),
        };

        if reads {
            return Err(Refusal::Undecodable);
        }
        requests.push(request);
    }
}

pub(super) fn is_extended(requests: &[MultiOp<'_>]) -> bool {
    let is_extended = |request: &MultiOp<'_>| matches!(request, MultiOp::Extended(_));
    requests.iter().any(is_extended)
}

/// Whether the path of any operation of a multi request matches.
pub fn any_path(body: &[u8], matches: impl Fn(&str) -> bool) -> bool {
    let has_match = |request: &MultiOp<'_>| request.path().as_str().is_some_and(&matches);
    decode(body, Dialect::Extended).is_ok_and(|requests| requests.iter().any(has_match))
}

/// Whether a multi can only free space: all its operations are deletes or checks.
pub fn only_deletes(mut body: &[u8]) -> bool {
    while let Ok(MultiHeader { op, done, .. }) = jute::read(&mut body) {
        let frees = matches!(
            op,
            OpCode::DELETE | OpCode::TRY_REMOVE | OpCode::REMOVE_RECURSIVE
        );
        if done || !(frees || op == OpCode::CHECK) {
            return done;
        }

        // Each of these records is a path and a number.
        if jute::read::<DeleteRequest<'_>>(&mut body).is_err() {
            return false;
        }
    }
    false
}

/// Whether ZooKeeper's multiRead accepts the operation.
fn is_read(op: OpCode) -> bool {
    matches!(op, OpCode::GET_DATA | OpCode::GET_CHILDREN)
}

/// Decodes the operations of a multiRead, each with its path.
pub(super) fn decode_reads(body: &[u8]) -> Result<Vec<(OpCode, Text<'_>)>, ErrorCode> {
    let mut rest = body;
    let mut requests = Vec::new();
    loop {
        let header: MultiHeader = jute::read(&mut rest)?;
        if header.done {
            return Ok(requests);
        }

        let WatchedPath { path, .. } = jute::read(&mut rest)?;
        if !is_read(header.op) || path.is_null() {
            return Err(ErrorCode::MARSHALLING_ERROR);
        }
        requests.push((header.op, path));
    }
}

/// Validates a multi, and appends its transaction. Validation stops at the first failing operation,
/// and rolls back the multi's outstanding changes.
pub(super) fn check(
    ctx: &mut WriteContext<'_>,
    requests: &[MultiOp<'_>],
    out: &mut Vec<u8>,
) -> Result<OpCode, ErrorCode> {
    if requests.iter().any(|r| r.path().is_null()) {
        return Err(ErrorCode::MARSHALLING_ERROR);
    }

    let began = out.len();
    let mut failed = false;
    let mut parts = 0i32;
    put(out, &parts);

    for request in requests {
        let part_at = out.len();
        let outcome = if failed {
            Err(ErrorCode::RUNTIME_INCONSISTENCY)
        } else {
            check_one(ctx, request, part_at - began, out)
        };
        parts += match outcome {
            Ok(parts) => parts,
            Err(ErrorCode::MARSHALLING_ERROR) => return Err(ErrorCode::MARSHALLING_ERROR),
            Err(err) => {
                failed = true;
                out.truncate(part_at);
                put_part(out, |out| {
                    put(out, &ErrorTxn { err });
                    Ok(OpCode::ERROR)
                })?;
                1
            }
        };

        // Checked after each operation, because a sub-transaction may be far larger than its
        // request.
        if out.len() - began > ctx.rules.txn_bytes_max {
            return Err(LIMIT_EXCEEDED);
        }
    }

    out[began..began + 4].copy_from_slice(&parts.to_be_bytes());
    if failed {
        ctx.pending.roll_back();
    }
    Ok(OpCode::MULTI)
}

/// Wraps a single operation that has no transaction type of its own in a multi.
pub(super) fn check_as_multi(
    ctx: &mut WriteContext<'_>,
    request: &keeper::ExtendedRequest<'_>,
    out: &mut Vec<u8>,
) -> Result<OpCode, ErrorCode> {
    let count_at = out.len();
    put(out, &0i32);
    let parts = keeper::check(ctx, request, 0, out)?;
    out[count_at..count_at + 4].copy_from_slice(&parts.to_be_bytes());
    Ok(OpCode::MULTI)
}

/// Appends a sub-transaction: type, length, and the record that `fill` writes. Appends nothing on
/// error.
pub(super) fn put_part(
    out: &mut Vec<u8>,
    fill: impl FnOnce(&mut Vec<u8>) -> Result<OpCode, ErrorCode>,
) -> Result<(), ErrorCode> {
    let type_at = out.len();
    out.extend_from_slice(&[0; 8]);
    let record_at = out.len();
    let op = fill(out).inspect_err(|_| out.truncate(type_at))?;

    let len = (out.len() - record_at) as i32;
    out[type_at..type_at + 4].copy_from_slice(&op.0.to_be_bytes());
    out[type_at + 4..record_at].copy_from_slice(&len.to_be_bytes());
    Ok(())
}

/// Validates one operation of a multi. Returns the number of sub-transactions appended.
fn check_one(
    ctx: &mut WriteContext<'_>,
    request: &MultiOp<'_>,
    bytes_before: usize,
    out: &mut Vec<u8>,
) -> Result<i32, ErrorCode> {
    if let MultiOp::Extended(request) = request {
        return keeper::check(ctx, request, bytes_before, out);
    }

    put_part(out, |out| match request {
        MultiOp::Create(op, r, ttl) => create::check(ctx, *op, r, *ttl, out),
        MultiOp::Delete(r) => delete::check(ctx, r, out),
        MultiOp::SetData(r) => set_data::check(ctx, r, out),
        MultiOp::Check(r) => check_version::check(ctx, r, out),
        MultiOp::Extended(_) => unreachable!("extended requests are handled above"),
    })?;
    Ok(1)
}

/// The opcode and path of each sub-transaction of a multi. An error sub-transaction has an empty
/// path.
pub fn parts(txn: &[u8]) -> impl Iterator<Item = (OpCode, &str)> {
    let mut rest = txn.get(TxnHeader::LEN..).unwrap_or_default();
    let count: i32 = jute::read(&mut rest).unwrap_or(0);
    (0..count).map_while(move |_| {
        let (op, record): (OpCode, &[u8]) = jute::read(&mut rest).ok()?;
        Some((op, leading_path(record)))
    })
}

/// Applies the sub-transactions in order. A multi with a failed operation changes nothing. Every
/// operation then returns an error result, with code 0 for those before the failure.
pub(super) fn apply<'a>(
    cx: &mut Apply<'_, impl ChangeListener>,
    body: &mut &'a [u8],
) -> Result<Applied<'a>, jute::Error> {
    let failed = has_failed(body)?;
    let count: i32 = jute::read(body)?;
    // A sub-transaction is at least eight bytes.
    let mut results = Vec::with_capacity((count.max(0) as usize).min(body.len() / 8));

    let mut is_after_failure = false;
    for _ in 0..count {
        let (op, mut record) = read_part(body)?;
        is_after_failure |= op == OpCode::ERROR;
        if !failed || op == OpCode::ERROR {
            results.push((op, apply_one(cx, op, &mut record)?));
        } else {
            let code = if is_after_failure {
                ErrorCode::RUNTIME_INCONSISTENCY
            } else {
                ErrorCode::OK
            };
            results.push((OpCode::ERROR, Applied::Error(code)));
        }
    }
    Ok(Applied::Multi(results))
}

/// Checks that applying the sub-transactions cannot fail.
pub(super) fn validate_parts(body: &mut &[u8]) -> Result<(), jute::Error> {
    let failed = has_failed(body)?;
    let count: i32 = jute::read(body)?;
    for _ in 0..count {
        let (op, mut record) = read_part(body)?;
        if !failed || op == OpCode::ERROR {
            validate::record(op, &mut record)?;
        }
    }
    Ok(())
}

/// Reads the type and the record of a sub-transaction. Rejects a nested multi, which could overflow
/// the stack.
fn read_part<'a>(body: &mut &'a [u8]) -> Result<(OpCode, &'a [u8]), jute::Error> {
    match jute::read(body)? {
        (OpCode::MULTI, _) => Err(serde::de::Error::custom("nested multi")),
        part => Ok(part),
    }
}

/// Whether a multi transaction has an error among its sub-transactions.
fn has_failed(mut body: &[u8]) -> Result<bool, jute::Error> {
    let count: i32 = jute::read(&mut body)?;
    for _ in 0..count {
        let op: OpCode = jute::read(&mut body)?;
        if op == OpCode::ERROR {
            return Ok(true);
        }
        let _: &[u8] = jute::read(&mut body)?;
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use proto::Buffer;
    use proto::client::GetChildrenRequest;

    use super::*;

    fn create_without_acl(out: &mut Vec<u8>) {
        put(out, &MultiHeader::request(OpCode::CREATE));
        let request = CreateRequest {
            path: Text::from("/a"),
            data: Buffer::from(b""),
            acl: None,
            flags: 0,
        };
        put(out, &request);
    }

    fn get_children(out: &mut Vec<u8>) {
        put(out, &MultiHeader::request(OpCode::GET_CHILDREN));
        let request = GetChildrenRequest {
            path: Text::from("/a"),
            watch: false,
        };
        put(out, &request);
    }

    fn delete(out: &mut Vec<u8>) {
        put(out, &MultiHeader::request(OpCode::DELETE));
        let request = DeleteRequest {
            path: Text::from("/a"),
            version: -1,
        };
        put(out, &request);
    }

    /// Whether rejecting the multi consumes a zxid.
    fn costs(parts: &[fn(&mut Vec<u8>)]) -> bool {
        let mut body = Vec::new();
        parts.iter().for_each(|part| part(&mut body));
        put(&mut body, &MultiHeader::END);
        match decode(&body, Dialect::ZooKeeper) {
            Err(Refusal::Undecodable) => true,
            Err(Refusal::UndecodableEarly) => false,
            _ => panic!("it is refused"),
        }
    }

    #[test]
    fn first_decoding_error_decides_whether_a_zxid_is_consumed() {
        assert!(costs(&[get_children]));
        assert!(costs(&[get_children, delete]));
        assert!(costs(&[delete, get_children]));
        assert!(costs(&[get_children, delete, create_without_acl]));
        assert!(costs(&[delete, get_children, create_without_acl]));
        assert!(!costs(&[create_without_acl]));
        assert!(!costs(&[get_children, create_without_acl]));
        assert!(!costs(&[
            get_children,
            get_children,
            create_without_acl,
            delete
        ]));
    }
}
