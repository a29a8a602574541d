//! Writes from the dashboard: a znode's data or ACL. Editing must be enabled, the user must be authenticated, and the
//! request must come from the dashboard's own page. ACLs apply as for any client.
//!
//! A foreign page cannot use one of this server's host names (`super::super::host`). Failing that, two checks remain:
//! the browser sends the page's origin, and a cross-origin request with our custom header needs a CORS preflight, which
//! this server never grants.

use datatree::auth::{Id, perm};
use net::http::{Body, Request, StatusCode};
use proto::client::{SetAclRequest, SetDataRequest};
use proto::{Acl, Buffer, ErrorCode, OpCode, Text};

use super::super::auth;
use super::super::local_client::{self, Failure};
use crate::status::Status;

/// The custom header that the page sends with every edit.
const HEADER: &str = "x-ferrokeeper-edit";
/// Size limit for the ACL of an edit.
const LIST_BYTES_MAX: usize = 64 << 10;
/// Size of a request without path and data.
const REQUEST_BYTES: usize = 20;

const NOT_SERVED: &str = "editing requires the same authentication as the client port";

base::named_enum! {
    /// What a POST below `/dashboard/api/` replaces.
    pub(super) enum Field {
        Data = "data",
        Acl = "acl",
    }
}

/// A rejected edit: the HTTP status and the reason.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Refused(pub StatusCode, pub String);

fn refused<T>(status: StatusCode, why: impl Into<String>) -> Result<T, Refused> {
    Err(Refused(status, why.into()))
}

/// Replaces the znode's data with the body, or its ACL, in the syntax of the shell's `setAcl`.
pub(super) async fn edit(
    status: &Status,
    field: Field,
    request: &Request,
    body: &mut Body<'_>,
) -> Result<(), Refused> {
    let ids = editor(status, request)?;
    let pipeline = &status.pipeline;
    let arguments = &request.head.arguments;
    let path = arguments.get("path").map_or("", String::as_str);
    // The request must give the expected version, so that the second of two concurrent edits fails.
    let Some(version) = arguments.get("version").and_then(|text| text.parse().ok()) else {
        let why = "the argument version is missing: give the expected data version or ACL version";
        return refused(StatusCode::BAD_REQUEST, why);
    };
    let result = if field == Field::Acl {
        let text = whole(body, LIST_BYTES_MAX).await?;
        let text = String::from_utf8(text)
            .or_else(|_| refused(StatusCode::BAD_REQUEST, "the ACL is not UTF-8"))?;
        let record = SetAclRequest {
            path: Text::from(path),
            acl: Some(parse_list(&text).or_else(|why| refused(StatusCode::BAD_REQUEST, why))?),
            version,
        };
        local_client::call(pipeline, request.remote, ids, OpCode::SET_ACL, &record).await
    } else {
        // As much as a client could send in one request.
        let frame_bytes_max = pipeline.settings().frame_bytes_max;
        let bytes_max = frame_bytes_max.saturating_sub(path.len() + REQUEST_BYTES);
        let record = SetDataRequest {
            path: Text::from(path),
            data: Buffer::from(whole(body, bytes_max).await?),
            version,
        };
        local_client::call(pipeline, request.remote, ids, OpCode::SET_DATA, &record).await
    };
    result.or_else(|failure| refused(http_status(&failure), failure.to_string()))
}

/// The identities of the user, who may edit.
fn editor(status: &Status, request: &Request) -> Result<Vec<Id>, Refused> {
    if !status.config.admin.dashboard_edits {
        let why = "editing is disabled: set admin.dashboard.edit=true to enable it";
        return refused(StatusCode::FORBIDDEN, why);
    }
    let head = &request.head;
    let host = head.header("host").unwrap_or_default();
    if head.header(HEADER).is_none() {
        return refused(
            StatusCode::FORBIDDEN,
            format!("the header {HEADER} is missing"),
        );
    }
    let is_own = |origin: &str| {
        let name = origin.split_once("://").map_or("", |(_, name)| name);
        name.eq_ignore_ascii_case(host)
    };
    if head.header("origin").is_some_and(|origin| !is_own(origin)) {
        return refused(StatusCode::FORBIDDEN, "cross-origin request refused");
    }
    let ids = auth::identities(status, request)
        .or_else(|denied| refused(denied.status(), denied.text()))?;
    if !auth::could_use_client_port(status, !request.certificates.is_empty(), &ids) {
        return refused(StatusCode::FORBIDDEN, NOT_SERVED);
    }
    Ok(ids)
}

async fn whole(body: &mut Body<'_>, bytes_max: usize) -> Result<Vec<u8>, Refused> {
    match body.whole(bytes_max).await {
        Ok(Some(bytes)) => Ok(bytes),
        Ok(None) => refused(
            StatusCode::PAYLOAD_TOO_LARGE,
            format!("more than {bytes_max} bytes"),
        ),
        Err(_) => refused(StatusCode::BAD_REQUEST, "the request body is incomplete"),
    }
}

fn http_status(failure: &Failure) -> StatusCode {
    match *failure {
        Failure::Refused(ErrorCode::NO_AUTH) => StatusCode::FORBIDDEN,
        Failure::Refused(ErrorCode::NO_NODE) => StatusCode::NOT_FOUND,
        Failure::Refused(ErrorCode::BAD_VERSION) => StatusCode::CONFLICT,
        Failure::Refused(ErrorCode::INVALID_ACL | ErrorCode::BAD_ARGUMENTS) => {
            StatusCode::BAD_REQUEST
        }
        Failure::Refused(_) | Failure::NotServing => StatusCode::SERVICE_UNAVAILABLE,
        Failure::Lost | Failure::Late => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// Parses entries of the form `scheme:id:perms`, separated by commas or newlines.
fn parse_list(text: &str) -> Result<Vec<Acl<'static>>, String> {
    let entries = text.split([',', '\n']).map(str::trim);
    let entries = entries.filter(|entry| !entry.is_empty());
    let list = entries.map(parse_entry).collect::<Result<Vec<_>, _>>()?;
    if list.is_empty() {
        return Err("the ACL is empty".to_owned());
    }
    Ok(list)
}

fn parse_entry(entry: &str) -> Result<Acl<'static>, String> {
    let wrong = || format!("{entry} does not have the form scheme:id:perm");
    let (scheme, rest) = entry.split_once(':').ok_or_else(wrong)?;
    let (id, letters) = rest.rsplit_once(':').ok_or_else(wrong)?;
    let mut perms = 0;
    for letter in letters.chars() {
        let unknown = || format!("{letter} is not a permission: use letters from cdrwa");
        perms |= perm::of_letter(letter).ok_or_else(unknown)?;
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
                let scheme = acl.id.scheme.or_empty();
                let id = acl.id.id.or_empty();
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
