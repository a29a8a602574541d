//! Writes from the dashboard: a znode's data or ACL. Editing must be enabled, the user must be authenticated, and the
//! request must come from the dashboard's own page. ACLs apply as for any client.
//!
//! A foreign page cannot use one of this server's host names (`super::super::host`). Failing that, two checks remain:
//! the browser sends the page's origin, and a cross-origin request with our custom header needs a CORS preflight, which
//! this server never grants.

use std::net::SocketAddr;
use std::sync::Arc;

use datatree::auth::{Id, Providers, perm};
use net::http::{Body, Request};
use pipeline::Pipeline;
use proto::client::{SetAclRequest, SetDataRequest};
use proto::{Acl, Buffer, ErrorCode, OpCode, Text};

use super::super::auth;
use super::super::local_client::{self, Failure};

/// The custom header that the page sends with every edit.
const HEADER: &str = "x-ferrokeeper-edit";
/// Size limit for the ACL of an edit.
const LIST_BYTES_MAX: usize = 64 << 10;
/// Size of a request without path and data.
const REQUEST_BYTES: usize = 20;

/// A rejected edit: the HTTP status and the reason.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Refused(pub u16, pub String);

fn refused<T>(status: u16, why: impl Into<String>) -> Result<T, Refused> {
    Err(Refused(status, why.into()))
}

/// The user who makes a change.
#[derive(Debug)]
pub(super) struct Editor {
    remote: SocketAddr,
    pub ids: Vec<Id>,
}

pub(super) fn editor(
    request: &Request,
    providers: &Providers,
    trusts_forwarded_for: bool,
) -> Result<Editor, Refused> {
    let head = &request.head;
    let host = head.header("host").unwrap_or_default();
    if head.header(HEADER).is_none() {
        return refused(403, format!("the header {HEADER} is missing"));
    }
    let is_own = |origin: &str| {
        let name = origin.split_once("://").map_or("", |(_, name)| name);
        name.eq_ignore_ascii_case(host)
    };
    if head.header("origin").is_some_and(|origin| !is_own(origin)) {
        return refused(403, "cross-origin request refused");
    }
    let ids = auth::identities(request, providers, trusts_forwarded_for)
        .or_else(|denied| refused(denied.status(), denied.text()))?;
    Ok(Editor {
        remote: request.remote,
        ids,
    })
}

/// Replaces the node's data with the body.
pub(super) async fn data(
    pipeline: &Arc<Pipeline>,
    editor: Editor,
    path: &str,
    version: i32,
    body: &mut Body<'_>,
) -> Result<(), Refused> {
    // As much as a client could send in one request.
    let frame_bytes_max = pipeline.settings().frame_bytes_max;
    let bytes_max = frame_bytes_max.saturating_sub(path.len() + REQUEST_BYTES);
    let data = whole(body, bytes_max).await?;
    let record = SetDataRequest {
        path: Text::from(path),
        data: Buffer::from(&data[..]),
        version,
    };
    execute(pipeline, editor, OpCode::SET_DATA, &record).await
}

/// Replaces the node's ACL with the body, in the syntax of the shell's `setAcl`.
pub(super) async fn list(
    pipeline: &Arc<Pipeline>,
    editor: Editor,
    path: &str,
    version: i32,
    body: &mut Body<'_>,
) -> Result<(), Refused> {
    let text = whole(body, LIST_BYTES_MAX).await?;
    let text = String::from_utf8(text).or_else(|_| refused(400, "the ACL is not UTF-8"))?;
    let list = parse_list(&text).or_else(|why| refused(400, why))?;
    let record = SetAclRequest {
        path: Text::from(path),
        acl: Some(list),
        version,
    };
    execute(pipeline, editor, OpCode::SET_ACL, &record).await
}

async fn whole(body: &mut Body<'_>, bytes_max: usize) -> Result<Vec<u8>, Refused> {
    match body.whole(bytes_max).await {
        Ok(Some(bytes)) => Ok(bytes),
        Ok(None) => refused(413, format!("more than {bytes_max} bytes")),
        Err(_) => refused(400, "the request body is incomplete"),
    }
}

async fn execute(
    pipeline: &Arc<Pipeline>,
    editor: Editor,
    op: OpCode,
    record: &impl serde::Serialize,
) -> Result<(), Refused> {
    let Editor { remote, ids } = editor;
    match local_client::call(pipeline, remote, ids, op, record).await {
        Ok(()) => Ok(()),
        Err(failure) => {
            let status = match failure {
                Failure::Refused(ErrorCode::NO_AUTH) => 403,
                Failure::Refused(ErrorCode::NO_NODE) => 404,
                Failure::Refused(ErrorCode::BAD_VERSION) => 409,
                Failure::Refused(ErrorCode::INVALID_ACL | ErrorCode::BAD_ARGUMENTS) => 400,
                Failure::Refused(_) | Failure::NotServing => 503,
                Failure::Lost | Failure::Late => 500,
            };
            refused(status, failure.to_string())
        }
    }
}

/// Parses entries of the form `scheme:id:perms`, separated by commas or newlines.
fn parse_list(text: &str) -> Result<Vec<Acl<'static>>, String> {
    let entries = text.split([',', '\n']).map(str::trim);
    let entries: Result<Vec<_>, _> = entries
        .filter(|entry| !entry.is_empty())
        .map(parse_entry)
        .collect();
    entries.and_then(|list| {
        if list.is_empty() {
            Err("the ACL is empty".to_owned())
        } else {
            Ok(list)
        }
    })
}

fn parse_entry(entry: &str) -> Result<Acl<'static>, String> {
    let wrong = || format!("{entry} does not have the form scheme:id:perm");
    let (scheme, rest) = entry.split_once(':').ok_or_else(wrong)?;
    let (id, letters) = rest.rsplit_once(':').ok_or_else(wrong)?;
    let mut perms = 0;
    for letter in letters.chars() {
        perms |= match letter {
            'c' => perm::CREATE,
            'd' => perm::DELETE,
            'r' => perm::READ,
            'w' => perm::WRITE,
            'a' => perm::ADMIN,
            other => {
                return Err(format!(
                    "{other} is not a permission: use letters from cdrwa"
                ));
            }
        };
    }
    let id = proto::Id {
        scheme: scheme.to_owned().into(),
        id: id.to_owned().into(),
    };
    Ok(Acl { perms, id })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acl_is_parsed_completely_or_rejected() {
        let list =
            parse_list("world:anyone:r,digest:a:b:cdrwa\nip:10.0.0.0/8:rw\n").expect("valid");
        let told: Vec<String> = list
            .iter()
            .map(|acl| {
                let (scheme, id) = (acl.id.scheme.or_empty(), acl.id.id.or_empty());
                format!("{scheme}|{id}|{}", acl.perms)
            })
            .collect();
        assert_eq!(told, ["world|anyone|1", "digest|a:b|31", "ip|10.0.0.0/8|3"]);
        for text in [
            "",
            " , ",
            "world",
            "world:anyone",
            "world:anyone:x",
            "world:anyone:r,auth",
        ] {
            assert!(parse_list(text).is_err(), "{text}");
        }
    }
}
