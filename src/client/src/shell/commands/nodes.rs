//! Commands that create, read, update, delete and list znodes.

use std::fs::File;
use std::io::{self, Read};

use base::time::millis;
use proto::{ErrorCode, Stat};
use serde_json::{Value, json};

use super::Call;
use crate::calls::has_failed;
use crate::shell::{Failed, exception_text, print, read_data};
use crate::{CallError, CreateKind, acl, path};

pub(super) const CREATE_HELP: &str = "\n -f <file>  Read the data from a file, or from stdin if it is -\n \
                                      -p         Create missing parents, empty and open to everybody";
/// The help text that Java prints after invalid arguments.
pub(super) const GET_HELP: &str = "\n -b   Output data in base64 format\n -s   Print znode stats additionally\n \
                                   -w   Watch for changes on the znode\n -x   Output data in hexdump format\n";
pub(super) const SET_SYNTAX: &str = "path data [-s] [-v version] [-b] [-f file]";
pub(super) const SET_HELP: &str = "\n -b         Supply data in base64 format\n \
                                   -f <file>  Read the data from a file, or from stdin if it is -\n \
                                   -s         Print znode stats additionally\n \
                                   -v <arg>   Set with an expected version\n";

const TTL_MAX: i64 = 0xff_ffff_ffff;

pub(super) fn create(call: &Call<'_>) -> Result<Value, Failed> {
    let given = &call.given;
    let ephemeral = given.has("e");
    let sequential = given.has("s");
    let container = given.has("c");
    if container && (ephemeral || sequential) {
        return Err(Failed::new(
            "-c cannot be combined with -s or -e. Containers cannot be ephemeral or sequential.",
        ));
    }

    let ttl = given.value("t").map(str::parse::<i64>).transpose();
    let ttl = ttl.map_err(|_| Failed::new("-t argument must be a long value"))?;
    if ttl.is_some() && ephemeral {
        return Err(Failed::new("TTLs cannot be used with Ephemeral znodes"));
    }
    if ttl.is_some() && container {
        return Err(Failed::new("TTLs cannot be used with Container znodes"));
    }
    if ttl.is_some_and(|ttl| !(1..=TTL_MAX).contains(&ttl)) {
        return Err(Failed::new(format!(
            "ttl must be positive and cannot be larger than: {TTL_MAX}"
        )));
    }

    let kind = CreateKind {
        ephemeral,
        sequential,
        container,
        ttl: ttl.map(millis),
    };
    // A file takes the place of the argument for the data.
    let acl = match given.argument(if given.has("f") { 1 } else { 2 }) {
        None => acl::open(),
        Some(text) => call.acl(text),
    };
    let data = data(call)?;

    let create = || call.client.create(call.path(), data.as_deref(), &acl, kind);
    let mut created = create();
    if given.has("p") && has_failed(&created, ErrorCode::NO_NODE) {
        call.client.create_parents(call.path())?;
        created = create();
    }

    let out = call.out;
    let created = created.inspect_err(|error| match error {
        CallError::Server(ErrorCode::EPHEMERAL_ON_LOCAL_SESSION, _) => {
            out.stderr_line("Unable to create ephemeral node on a local session");
        }
        CallError::Server(code @ ErrorCode::INVALID_ACL, path) => {
            out.stderr_line(exception_text(*code, path.as_deref()));
        }
        _ => {}
    })?;

    out.stderr_line(format!("Created {created}"));
    Ok(json!({ "created": created }))
}

/// The contents of the file of `-f`, or else the argument after the path.
fn data(call: &Call<'_>) -> Result<Option<Vec<u8>>, Failed> {
    let Some(file) = call.given.value("f") else {
        return Ok(call.given.argument(1).map(Vec::from));
    };

    let failed = |e: io::Error| Failed::new(format!("{file}: {e}"));
    let source: Box<dyn Read> = match file {
        "-" if call.is_stdin_free => Box::new(io::stdin()),
        "-" => {
            return Err(Failed::new(
                "the commands come from stdin, so the data cannot: name a file, or put the command on the command line",
            ));
        }
        _ => Box::new(File::open(file).map_err(failed)?),
    };
    read_data(source).map(Some).map_err(failed)
}

pub(super) fn delete(call: &Call<'_>) -> Result<Value, Failed> {
    call.client.delete(call.path(), call.number("v", -1)?)?;
    Ok(deleted(1))
}

fn deleted(count: usize) -> Value {
    json!({ "deleted": count })
}

pub(super) fn delete_all(call: &Call<'_>) -> Result<Value, Failed> {
    let wrong = |_| Failed::new("-b argument must be an int value");
    let batch = call.given.value("b").map(str::parse).transpose();
    let batch = batch.map_err(wrong)?;
    let root = call.path();
    path::validate(root).map_err(Failed::new)?;

    let count = call.client.delete_all(root, batch)?;
    if count.is_none() {
        call.fail_softly("Failed to delete some node(s) in the subtree!")?;
    }
    Ok(count.map_or(Value::Null, deleted))
}

pub(super) fn get(call: &Call<'_>) -> Result<Value, Failed> {
    let given = &call.given;
    let (data, stat) = call.client.get_data(call.path(), call.watch())?;

    let shown = data.as_deref().unwrap_or(b"null");
    let shown = if given.has("x") {
        print::hex_dump(shown)
    } else if given.has("b") {
        print::base64(shown)
    } else {
        jute::decode_utf8(shown).into_owned()
    };
    call.out.line(shown);

    let mut json = json!({ "path": call.path() });
    match data.as_deref() {
        Some(data) if given.has("b") => json["dataBase64"] = print::base64(data).into(),
        data => print::add_data(&mut json, data),
    }
    Ok(call.with_stat(json, &stat))
}

pub(super) fn set(call: &Call<'_>) -> Result<Value, Failed> {
    if call.given.has("f") && call.given.argument(1).is_some() {
        return Err(call.wrong());
    }

    let mut data = data(call)?.ok_or_else(|| call.wrong())?;
    if call.given.has("b") {
        // `base64` breaks its lines.
        data.retain(|byte| *byte != b'\n');
        let decoded = print::from_base64(&String::from_utf8_lossy(&data));
        data = decoded.ok_or_else(|| Failed::new("the data is not in base 64"))?;
    }

    let version = call.number("v", -1)?;
    let stat = call.client.set_data(call.path(), &data, version)?;
    Ok(call.with_stat(json!({ "path": call.path() }), &stat))
}

pub(super) fn list(call: &Call<'_>) -> Result<Value, Failed> {
    let given = &call.given;
    if given.has("?") {
        call.out
            .line("usage: ls [options] path\n -?\n -R\n -s\n -w");
    }

    let path = call.path();
    let watch = call.watch();
    if given.has("R") {
        let mut paths = Vec::new();
        call.client
            .visit(path, watch, |path| -> Result<(), Failed> {
                call.out.line(path);
                if call.out.is_json {
                    paths.push(path.to_owned());
                }
                Ok(())
            })?;
        return Ok(json!({ "paths": paths }));
    }

    let (mut json, stat) = if given.has("limit") || given.has("after") {
        page(call)?
    } else {
        let (mut children, stat) = call.client.get_children(path, watch)?;
        children.sort_by(|a, b| a.encode_utf16().cmp(b.encode_utf16()));
        call.out.names(&children);
        (json!({ "path": path, "children": children }), stat)
    };

    if given.has("s") {
        json = call.with_stat(json, &stat);
    }
    Ok(json)
}

/// Prints one page of a child list that is too long for a client or a user.
fn page(call: &Call<'_>) -> Result<(Value, Stat), Failed> {
    const LIMIT: usize = 1000;
    if call.given.has("w") {
        return Err(Failed::new(
            "ls cannot watch a partial list: leave out --limit and --after, or -w",
        ));
    }

    let limit = call.number("limit", LIMIT)?.max(1);
    let after = call.given.value("after").unwrap_or_default();
    let (names, has_more, stat) = call.client.get_children_page(call.path(), after, limit)?;
    let next = names.last().filter(|_| has_more).cloned();

    call.out.names(&names);
    if let Some(next) = &next {
        call.out
            .stderr_line(format!("There are more: --after {next}"));
    }
    let json = json!({ "path": call.path(), "children": names, "next": next });
    Ok((json, stat))
}

pub(super) fn stat(call: &Call<'_>) -> Result<Value, Failed> {
    let path = call.path();
    let found = call.client.exists(path, call.watch())?;
    let stat = found.ok_or_else(|| CallError::at(path, ErrorCode::NO_NODE))?;
    call.out.line(print::stat_lines(&stat));
    Ok(json!({ "path": path, "stat": print::stat_json(&stat) }))
}

pub(super) fn sync(call: &Call<'_>) -> Result<Value, Failed> {
    call.client.sync(call.path())?;
    call.out.line("Sync is OK");
    Ok(json!({ "synced": call.path() }))
}

pub(super) fn ephemerals(call: &Call<'_>) -> Result<Value, Failed> {
    let prefix = call.given.argument(0).unwrap_or("/");
    let paths = call.client.get_ephemerals(prefix)?;
    call.out.names(&paths);
    Ok(json!({ "ephemerals": paths }))
}

pub(super) fn count(call: &Call<'_>) -> Result<Value, Failed> {
    let count = call.client.get_all_children_number(call.path())?;
    call.out.line(count.to_string());
    Ok(json!({ "path": call.path(), "count": count }))
}
