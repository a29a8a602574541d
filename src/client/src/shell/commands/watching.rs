//! Commands that add persistent watches and remove watches.

use serde_json::Value;

use super::Call;
use crate::WatchKind;
use crate::shell::Failed;

pub(super) const ADD_SYNTAX: &str = "[-m mode] path # optional mode is one of [PERSISTENT, PERSISTENT_RECURSIVE] - \
                                     default is PERSISTENT_RECURSIVE";

pub(super) fn add(call: &Call<'_>) -> Result<Value, Failed> {
    if call.given.arguments.len() != 1 {
        return Err(call.wrong());
    }
    let mode = call.given.value("m").map(str::to_ascii_uppercase);
    let kind = match mode.as_deref() {
        None | Some("PERSISTENT_RECURSIVE") => WatchKind::Recursive,
        Some("PERSISTENT") => WatchKind::Persistent,
        Some(_) => return Err(call.wrong()),
    };
    call.client.add_watch(call.path(), kind)?;
    Ok(Value::Null)
}

pub(super) fn remove(call: &Call<'_>) -> Result<Value, Failed> {
    let kinds = [
        ("c", WatchKind::Children),
        ("d", WatchKind::Data),
        ("p", WatchKind::Persistent),
        ("r", WatchKind::Recursive),
    ];
    let given = kinds.iter().find(|(option, _)| call.given.has(option));
    let what = given.map(|(_, kind)| *kind);
    call.client
        .remove_watches(call.path(), what, call.given.has("l"))?;
    Ok(Value::Null)
}
