//! Commands for ACLs and credentials.

use base::json::Json;
use proto::Acl;

use super::{Call, nodes};
use crate::acl;
use crate::shell::{Failed, print};

pub(super) fn get(call: &Call<'_>) -> Result<Json, Failed> {
    let (acl, stat) = call.client.get_acl(call.path())?;
    for entry in &acl {
        // The line break and the quotes match zkCli.sh.
        let (scheme, id) = (entry.id.scheme.or_empty(), entry.id.id.or_empty());
        let perms = acl::letters(entry.perms);
        call.out.line(format!("'{scheme},'{id}\n: {perms}"));
    }
    call.show_stat(&stat);
    Ok(Json::object(vec![
        ("path", call.path().into()),
        ("acl", acl.iter().map(entry_json).collect::<Vec<_>>().into()),
        ("stat", print::stat_json(&stat)),
    ]))
}

fn entry_json(entry: &Acl<'_>) -> Json {
    Json::object(vec![
        ("scheme", entry.id.scheme.or_empty().into()),
        ("id", entry.id.id.or_empty().into()),
        ("perms", acl::letters(entry.perms).into()),
    ])
}

pub(super) fn set(call: &Call<'_>) -> Result<Json, Failed> {
    let acl = call.acl(call.argument(1));
    let version = call.number("v", -1)?;
    if call.given.has("R") {
        let mut failed = Vec::new();
        nodes::visit(call.client, call.path(), false, &mut |path| {
            if let Err(error) = call.client.set_acl(path, &acl, version) {
                call.out.line(Failed::from(error).text);
                failed.push(path.to_owned());
            }
            Ok(())
        })?;
        return Ok(Json::object(vec![("failed", failed.into())]));
    }
    let stat = call.client.set_acl(call.path(), &acl, version)?;
    call.show_stat(&stat);
    Ok(Json::object(vec![
        ("path", call.path().into()),
        ("stat", print::stat_json(&stat)),
    ]))
}

pub(super) fn add_auth(call: &Call<'_>) -> Result<Json, Failed> {
    let auth = call.given.argument(1).unwrap_or_default();
    call.client.add_auth(call.argument(0), auth.as_bytes());
    Ok(Json::Null)
}

pub(super) fn who_am_i(call: &Call<'_>) -> Result<Json, Failed> {
    let identities = call.client.who_am_i().map_err(Failed::of_code)?;
    call.out.line("Auth scheme: User");
    for (scheme, user) in &identities {
        call.out.line(format!("{scheme}: {user}"));
    }
    let one = |(scheme, user): (String, String)| {
        Json::object(vec![("scheme", scheme.into()), ("user", user.into())])
    };
    let list: Vec<Json> = identities.into_iter().map(one).collect();
    Ok(Json::object(vec![("identities", list.into())]))
}
