//! Commands for ACLs and credentials.

use datatree::auth::perm;
use serde_json::{Value, json};

use super::Call;
use crate::Watch;
use crate::shell::Failed;
use crate::subtree::SESSION_ERRORS;

pub(super) fn get(call: &Call<'_>) -> Result<Value, Failed> {
    let (acl, stat) = call.client.get_acl(call.path())?;

    let mut entries = Vec::new();
    for entry in &acl {
        // The line break and the quotes match zkCli.sh.
        let scheme = entry.id.scheme.or_empty();
        let id = entry.id.id.or_empty();
        let perms = perm::letters(entry.perms);
        call.out.line(format!("'{scheme},'{id}\n: {perms}"));
        entries.push(json!({ "scheme": scheme, "id": id, "perms": perms }));
    }

    Ok(call.with_stat(json!({ "path": call.path(), "acl": entries }), &stat))
}

pub(super) fn set(call: &Call<'_>) -> Result<Value, Failed> {
    let acl = call.acl(call.argument(1));
    let version = call.number("v", -1)?;

    if call.given.has("R") {
        let mut failed = Vec::new();
        call.client
            .visit(call.path(), Watch::None, |path| -> Result<(), Failed> {
                if let Err(error) = call.client.set_acl(path, &acl, version) {
                    if SESSION_ERRORS.contains(&error.code()) {
                        return Err(error.into());
                    }
                    call.out.line(Failed::from(error).text);
                    failed.push(path.to_owned());
                }
                Ok(())
            })?;
        return Ok(json!({ "failed": failed }));
    }

    let stat = call.client.set_acl(call.path(), &acl, version)?;
    Ok(call.with_stat(json!({ "path": call.path() }), &stat))
}

pub(super) fn add_auth(call: &Call<'_>) -> Result<Value, Failed> {
    let auth = call.argument(1);
    call.client.add_auth(call.argument(0), auth.as_bytes());
    Ok(Value::Null)
}

pub(super) fn who_am_i(call: &Call<'_>) -> Result<Value, Failed> {
    let identities = call.client.who_am_i().map_err(Failed::of_code)?;
    call.out.line("Auth scheme: User");
    let mut list = Vec::new();
    for (scheme, user) in identities {
        call.out.line(format!("{scheme}: {user}"));
        list.push(json!({ "scheme": scheme, "user": user }));
    }
    Ok(json!({ "identities": list }))
}
