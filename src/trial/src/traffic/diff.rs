//! Compares two responses or two transactions, and names the part that differs without showing any
//! value.
//!
//! Lists that Java takes from a hash table are compared as sets: children, ephemerals, identities,
//! and a new ACL.

use base::ids::Zxid;
use capture::Exchange;
use datatree::ops::{self, Rules};
use datatree::tree::path::CONFIG;
use jute::{Buffer, Text};
use proto::client::MultiHeader;
use proto::txn::TxnHeader;
use proto::{Acl, ClientInfo, ErrorCode, OpCode, Stat};
use serde::Deserialize;
use serde_json::json;

use crate::findings::{Deliberate, Outcome, Unchecked};
use crate::history::operations;

/// The body of a response, or its error.
pub(super) type Response = Result<Vec<u8>, ErrorCode>;

/// A field of a response or of a transaction.
#[derive(PartialEq)]
enum Part<'a> {
    Error(ErrorCode),
    Operation(OpCode),
    Path(Text<'a>),
    Data(Buffer<'a>),
    Stat(Stat),
    Names(Vec<Text<'a>>),
    Acl(Vec<Acl<'a>>),
    Identities(Vec<ClientInfo<'a>>),
    /// The bytes after the other parts.
    Rest(&'a [u8]),
}

/// The path of a request, or the first one of a multi. Empty if there is none.
pub(super) fn path_of(exchange: &Exchange) -> &str {
    let mut body = &exchange.request_body[..];
    match exchange.request.op {
        OpCode::AUTH | OpCode::SASL => "",
        OpCode::MULTI | OpCode::MULTI_READ => {
            jute::read::<MultiHeader>(&mut body).map_or("", |_| ops::leading_path(body))
        }
        _ => ops::leading_path(body),
    }
}

/// Compares Java's response with ours, and recognises the deliberate differences.
pub(super) fn responses(exchange: &Exchange, ours: &Response) -> Outcome {
    let op = exchange.request.op;
    match (exchange.response.err, ours) {
        (ErrorCode::OK, Ok(body)) if *body == exchange.response_body => Outcome::Equal,
        (ErrorCode::OK, Ok(body)) => compare(
            "response",
            decode_response(op, &exchange.response_body),
            decode_response(op, body),
        ),
        (theirs, Err(ours)) if theirs == *ours => Outcome::Equal,
        (ErrorCode::OK, Err(ErrorCode::NO_AUTH)) if op == OpCode::EXISTS => {
            Outcome::Deliberate(Deliberate::NeedsRead)
        }
        (ErrorCode::OK, Err(ErrorCode::BAD_ARGUMENTS)) if op == OpCode::MULTI_READ => {
            Outcome::Deliberate(Deliberate::MultiReadLimit)
        }
        (ErrorCode::NO_NODE, Ok(_)) if path_of(exchange).split('/').nth(1) == Some("keeper") => {
            Outcome::Deliberate(Deliberate::Extensions)
        }
        (theirs, Ok(_)) => errors(theirs, ErrorCode::OK),
        (theirs, Err(ours)) => errors(theirs, *ours),
    }
}

/// Whether Java's response is the one that ours would be without `/zookeeper/config`.
pub(super) fn lacks_only_config(exchange: &Exchange, ours: &Response) -> bool {
    let op = exchange.request.op;
    let ours = ours
        .as_ref()
        .ok()
        .and_then(|body| decode_response(op, body));
    match (path_of(exchange), ours) {
        (CONFIG, Some(_)) => exchange.response.err == ErrorCode::NO_NODE,
        ("/zookeeper", Some(mut parts)) => {
            for part in &mut parts {
                match part {
                    Part::Names(names) => names.retain(|name| name.or_empty() != "config"),
                    Part::Stat(stat) => {
                        stat.num_children -= 1;
                        // Clients see twice the number of creates, minus the number of children.
                        stat.cversion = stat.cversion.wrapping_add(1);
                    }
                    _ => {}
                }
            }
            decode_response(op, &exchange.response_body) == Some(parts)
        }
        _ => false,
    }
}

/// Compares two transactions. Their digests are left to `history`.
pub(super) fn transactions(zxid: Zxid, theirs: &[u8], ours: &[u8], rules: &Rules) -> Outcome {
    if theirs == ours {
        return Outcome::Equal;
    }

    let decode = |txn| {
        let mut parts = Vec::new();
        for (op, record) in operations(zxid, txn)? {
            read_transaction(op, record, &mut parts).ok()?;
        }
        Some(parts)
    };
    let theirs = decode(theirs);
    let ours = decode(ours);

    let is_over_quota = |parts: &Option<Vec<Part<'_>>>| {
        let refusal = Part::Error(ErrorCode::QUOTA_EXCEEDED);
        parts.as_ref().is_some_and(|parts| parts.contains(&refusal))
    };
    if is_over_quota(&ours) && !rules.enforces_quota() {
        return Outcome::Deliberate(Deliberate::EphemeralLimit);
    }
    // A quota does not count the writes that were still outstanding.
    let is_either_over_quota = is_over_quota(&theirs) || is_over_quota(&ours);
    if rules.enforces_quota() && theirs != ours && is_either_over_quota {
        return Outcome::Unchecked(Unchecked::Quota);
    }

    compare("transaction", theirs, ours)
}

/// Restores the operation types that a race in Java has overwritten in a logged multi.
///
/// `DataTree.processTxn` changes the types of all operations of a failed multi to ERROR, in place,
/// and keeps their records. A follower that applies the multi before logging it therefore logs
/// something else than the leader proposed.
pub(super) fn restore_failed_multi(logged: &mut [u8], ours: &[u8]) {
    const INT_BYTES: usize = 4;
    fn operation_at(txn: &[u8], at: usize) -> Option<(OpCode, &[u8])> {
        jute::from_slice(txn.get(at..)?).ok()
    }

    let mut at = TxnHeader::LEN + INT_BYTES;
    while let Some((op, record)) = operation_at(ours, at) {
        if operation_at(logged, at) == Some((OpCode::ERROR, record)) {
            logged[at..at + INT_BYTES].copy_from_slice(&op.0.to_be_bytes());
        }
        at += 2 * INT_BYTES + record.len();
    }
}

fn compare(whole: &str, theirs: Option<Vec<Part<'_>>>, ours: Option<Vec<Part<'_>>>) -> Outcome {
    if theirs.is_some() && theirs == ours {
        return Outcome::Equal;
    }

    let mut pairs = theirs.iter().flatten().zip(ours.iter().flatten());
    let part = match pairs.find(|(theirs, ours)| theirs != ours) {
        Some((Part::Error(theirs), Part::Error(ours))) => return errors(*theirs, *ours),
        Some((Part::Error(theirs), _)) => return errors(*theirs, ErrorCode::OK),
        Some((_, Part::Error(ours))) => return errors(ErrorCode::OK, *ours),
        Some((Part::Stat(theirs), Part::Stat(ours))) => &different_fields(theirs, ours),
        Some((Part::Operation(_), _)) => "operation",
        Some((Part::Path(_), _)) => "path",
        Some((Part::Data(_), _)) => "data",
        Some((Part::Names(_), _)) => "list of znodes",
        Some((Part::Acl(_), _)) => "ACL",
        Some((Part::Identities(_), _)) => "identities",
        Some((Part::Stat(_) | Part::Rest(_), _)) | None => "content",
    };
    Outcome::Differs(format!("the {part} of the {whole}"))
}

fn errors(theirs: ErrorCode, ours: ErrorCode) -> Outcome {
    Outcome::Differs(format!("{theirs} from ZooKeeper, {ours} from Ferrokeeper"))
}

fn different_fields(theirs: &Stat, ours: &Stat) -> String {
    let theirs = json!(theirs);
    let ours = json!(ours);
    let fields = theirs.as_object().into_iter().flatten();
    let different = fields.filter(|(name, value)| ours[name] != **value);
    Vec::from_iter(different.map(|(name, _)| name.as_str())).join(", ")
}

fn decode_response(op: OpCode, mut body: &[u8]) -> Option<Vec<Part<'_>>> {
    let mut parts = Vec::new();
    read_response(op, &mut body, &mut parts).ok()?;
    parts.push(Part::Rest(body));
    Some(parts)
}

fn read_response<'a>(
    op: OpCode,
    body: &mut &'a [u8],
    parts: &mut Vec<Part<'a>>,
) -> Result<(), jute::Error> {
    if !matches!(op, OpCode::MULTI | OpCode::MULTI_READ) {
        return read_result(op, body, parts);
    }

    loop {
        let header: MultiHeader = jute::read(body)?;
        parts.extend([Part::Error(header.err), Part::Operation(header.op)]);
        if header.done {
            return Ok(());
        }
        read_result(header.op, body, parts)?;
    }
}

fn read_result<'a>(
    op: OpCode,
    body: &mut &'a [u8],
    parts: &mut Vec<Part<'a>>,
) -> Result<(), jute::Error> {
    let stat = |body: &mut &[u8]| jute::read(body).map(Part::Stat);
    match op {
        OpCode::ERROR => parts.push(Part::Error(jute::read(body)?)),
        OpCode::CREATE | OpCode::SYNC => parts.push(Part::Path(jute::read(body)?)),
        OpCode::CREATE2 | OpCode::CREATE_CONTAINER | OpCode::CREATE_TTL => {
            parts.extend([Part::Path(jute::read(body)?), stat(body)?])
        }
        OpCode::EXISTS | OpCode::SET_DATA | OpCode::SET_ACL => parts.push(stat(body)?),
        OpCode::GET_DATA => parts.extend([Part::Data(jute::read(body)?), stat(body)?]),
        OpCode::GET_ACL => parts.extend([Part::Acl(jute::read(body)?), stat(body)?]),
        OpCode::GET_CHILDREN | OpCode::GET_EPHEMERALS => parts.push(Part::Names(sorted(body)?)),
        OpCode::GET_CHILDREN2 => parts.extend([Part::Names(sorted(body)?), stat(body)?]),
        OpCode::WHO_AM_I => parts.push(Part::Identities(sorted(body)?)),
        _ => {}
    }
    Ok(())
}

fn read_transaction<'a>(
    op: OpCode,
    mut record: &'a [u8],
    parts: &mut Vec<Part<'a>>,
) -> Result<(), jute::Error> {
    let record = &mut record;
    parts.push(match op {
        OpCode::ERROR => Part::Error(jute::read(record)?),
        _ => Part::Operation(op),
    });

    match op {
        _ if op.is_create() => {
            parts.extend([
                Part::Path(jute::read(record)?),
                Part::Data(jute::read(record)?),
                Part::Acl(sorted(record)?),
            ]);
        }
        OpCode::SET_DATA => parts.extend([
            Part::Path(jute::read(record)?),
            Part::Data(jute::read(record)?),
        ]),
        OpCode::SET_ACL => {
            parts.extend([Part::Path(jute::read(record)?), Part::Acl(sorted(record)?)])
        }
        // The list of ephemerals is optional. The tree's digest shows which ones were deleted.
        OpCode::CLOSE_SESSION => return Ok(()),
        _ => {}
    }
    parts.push(Part::Rest(record));
    Ok(())
}

fn sorted<'a, T: Deserialize<'a> + Ord>(bytes: &mut &'a [u8]) -> Result<Vec<T>, jute::Error> {
    let mut list: Vec<T> = jute::read(bytes)?;
    list.sort_unstable();
    Ok(list)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failed_multi(first: OpCode, path: &str) -> Vec<u8> {
        let records = [ops::encoded(&path), ops::encoded(&ErrorCode::NO_NODE)];
        let mut txn = vec![0; TxnHeader::LEN];
        ops::put(
            &mut txn,
            &vec![
                (first, Buffer::from(&records[0][..])),
                (OpCode::ERROR, Buffer::from(&records[1][..])),
            ],
        );
        txn
    }

    #[test]
    fn overwritten_type_is_restored_only_for_the_same_record() {
        let mut logged = failed_multi(OpCode::ERROR, "/a");
        restore_failed_multi(&mut logged, &failed_multi(OpCode::DELETE, "/b"));
        assert_eq!(logged, failed_multi(OpCode::ERROR, "/a"));
        restore_failed_multi(&mut logged, &failed_multi(OpCode::DELETE, "/a"));
        assert_eq!(logged, failed_multi(OpCode::DELETE, "/a"));
    }
}
