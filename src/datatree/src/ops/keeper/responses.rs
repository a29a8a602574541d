//! Responses to extension requests, whose transaction may contain more and different operations
//! than the request.

use proto::OpCode;

use super::super::apply_context::Applied;
use super::super::multi::{self, Dialect};
use super::{ExtendedRequest, covers};

/// Whether building the response needs the request as well as the transaction.
pub fn is_extended(op: OpCode, body: &[u8]) -> bool {
    match op {
        OpCode::MULTI => multi::decode(body, Dialect::Extended)
            .is_ok_and(|requests| multi::is_extended(&requests)),
        op => covers(op),
    }
}

/// Builds one result per operation of the request, from its transaction `txn`. `None` if the
/// transaction's results are already the response.
pub fn answer<'a>(
    op: OpCode,
    body: &'a [u8],
    txn: &'a [u8],
    applied: &Applied<'a>,
) -> Option<Applied<'a>> {
    let Applied::Multi(results) = applied else {
        return None;
    };

    let mut parts = multi::parts(txn).zip(results);
    if op != OpCode::MULTI {
        let request = ExtendedRequest::read(op, &mut { body }).ok()??;
        return Some(take_result(&request, &mut parts)?.1);
    }

    let requests = multi::decode(body, Dialect::Extended).ok()?;
    if !multi::is_extended(&requests) {
        return None;
    }

    let answers = requests.iter().map(|request| match request {
        multi::MultiOp::Extended(request) => take_result(request, &mut parts),
        _ => parts.next().map(|(_, result)| result.clone()),
    });
    Some(Applied::Multi(answers.collect::<Option<_>>()?))
}

type Part<'p, 'a> = ((OpCode, &'a str), &'p (OpCode, Applied<'a>));

/// Consumes all sub-transactions of one extended operation, and returns the operation's result. The
/// last of them is the first that is an error or has the request's path. For example, a recursive
/// removal of `/a` may have the deletes of `/a/b` and `/a`, and gets one result.
fn take_result<'p, 'a: 'p>(
    request: &ExtendedRequest<'a>,
    parts: &mut impl Iterator<Item = Part<'p, 'a>>,
) -> Option<(OpCode, Applied<'a>)> {
    let path = request.path().or_empty();
    let (_, (_, result)) = parts.find(|((op, of), _)| *op == OpCode::ERROR || *of == path)?;
    Some(match (result, request) {
        (Applied::Error(code), _) => (OpCode::ERROR, Applied::Error(*code)),
        (_, ExtendedRequest::CreateIfNotExists(r)) => (request.op(), Applied::Path(r.path.clone())),
        _ => (request.op(), Applied::Nothing),
    })
}
