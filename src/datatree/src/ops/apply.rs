//! Applies transactions to the tree. Newly committed transactions and log replay use the same code.

use base::hooks;
use proto::OpCode;
use proto::txn::{ErrorTxn, TxnDigest, TxnHeader};

use super::apply_context::{Applied, Apply, ChangeListener};
use super::{close_session, create, create_session, delete, multi, reconfig, set_acl, set_data};
use crate::tree::Tree;

/// Applies one encoded transaction. Fails only if the bytes are not a valid transaction.
pub fn apply<'a>(
    tree: &mut Tree,
    bytes: &'a [u8],
    listener: &mut impl ChangeListener,
) -> Result<(TxnHeader, Applied<'a>), jute::Error> {
    let mut body = bytes;
    let header: TxnHeader = jute::read(&mut body)?;
    hooks::on_apply(tree.applied_zxid(), bytes);

    let mut cx = Apply {
        tree,
        listener,
        session: header.client_id,
        zxid: header.zxid,
        time: header.time(),
    };
    let applied = apply_one(&mut cx, header.op, &mut body)?;

    let logged: Option<TxnDigest> = jute::read(&mut body).ok();
    let digest =
        logged.map(|logged| tree.without_drift(logged, || created_paths(header.op, &applied)));
    tree.finish_txn(header.zxid, digest);
    Ok((header, applied))
}

/// The paths that the operations `create` and `create2` of a transaction have created.
fn created_paths<'a>(op: OpCode, applied: &'a Applied<'_>) -> Vec<&'a str> {
    match (op, applied) {
        (OpCode::CREATE | OpCode::CREATE2, Applied::Path(path) | Applied::PathStat(path, _)) => {
            vec![path.or_empty()]
        }
        (_, Applied::Multi(parts)) => parts
            .iter()
            .flat_map(|(op, part)| created_paths(*op, part))
            .collect(),
        _ => Vec::new(),
    }
}

/// The path of a single-znode transaction. Empty for other transactions and for malformed input.
pub fn path_of(txn: &[u8]) -> &[u8] {
    leading_bytes(txn.get(TxnHeader::LEN..).unwrap_or_default())
}

/// The first string of a record if it is a path, otherwise "".
pub fn leading_path(record: &[u8]) -> &str {
    std::str::from_utf8(leading_bytes(record)).unwrap_or_default()
}

/// Like `leading_path`, without UTF-8 validation.
pub fn leading_bytes(record: &[u8]) -> &[u8] {
    let path = || {
        let (length, rest) = record.split_first_chunk::<4>()?;
        let path = rest.get(..u32::from_be_bytes(*length) as usize)?;
        path.starts_with(b"/").then_some(path)
    };
    path().unwrap_or_default()
}

/// Applies one operation and advances `body` past its record; a digest may follow.
pub(super) fn apply_one<'a>(
    cx: &mut Apply<'_, impl ChangeListener>,
    op: OpCode,
    body: &mut &'a [u8],
) -> Result<Applied<'a>, jute::Error> {
    match op {
        _ if op.is_create() => create::apply(cx, op, body),
        OpCode::DELETE | OpCode::DELETE_CONTAINER => delete::apply(cx, body),
        OpCode::SET_DATA => set_data::apply(cx, body),
        OpCode::RECONFIG => reconfig::apply(cx, body),
        OpCode::SET_ACL => set_acl::apply(cx, body),
        OpCode::CHECK => Ok(Applied::Nothing),
        OpCode::MULTI => multi::apply(cx, body),
        OpCode::CREATE_SESSION => create_session::apply(cx, body),
        OpCode::CLOSE_SESSION => close_session::apply(cx, body),
        OpCode::ERROR => {
            let txn: ErrorTxn = jute::read(body)?;
            Ok(Applied::Error(txn.err))
        }
        other => Err(serde::de::Error::custom(format_args!(
            "{other} is not a transaction"
        ))),
    }
}
