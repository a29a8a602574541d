//! The `config`, `reconfig` and `version` commands.

use base::ids::Zxid;
use config::is_membership_key;
use proto::ErrorCode;
use serde_json::{Value, json};

use super::Call;
use crate::Watch;
use crate::reconfig::{Change, unreachable_voters};
use crate::shell::Failed;

pub(super) const RECONFIG_SYNTAX: &str = "[-s] [-v version] [[-file path] | [-members \
     serverID=host:port1:port2;port3[,...]*]] | [-add serverId=host:port1:port2;port3[,...]]* \
     [-remove serverId[,...]*]";

pub(super) fn version(call: &Call<'_>) -> Result<Value, Failed> {
    if !call.given.arguments.is_empty() {
        return Err(call.wrong());
    }
    let version = base::version::FULL;
    call.out.line(format!("ZooKeeper CLI version: {version}"));
    Ok(json!({ "version": version }))
}

pub(super) fn config(call: &Call<'_>) -> Result<Value, Failed> {
    let (data, stat) = call.client.get_config(call.watch())?;
    let data = data.as_deref().unwrap_or(b"null");
    let text = jute::decode_utf8(data).into_owned();
    let shown = if call.given.has("c") {
        client_string(&text)
    } else {
        text
    };

    call.out.line(&shown);
    Ok(call.with_stat(json!({ "config": shown }), &stat))
}

/// Formats the output of `config -c`: the config version, followed by the client addresses of all
/// members.
fn client_string(config: &str) -> String {
    let mut version = "";
    let mut addresses = Vec::new();
    for line in config.lines().map(str::trim) {
        if let Some(text) = line.strip_prefix("version=") {
            version = text;
        } else if let Some(server) = line.strip_prefix("server.") {
            let address = server.split(';').nth(1).map(str::trim);
            // As in Java, a member without a plaintext client port yields an empty entry.
            let address = address.unwrap_or_default();
            addresses.push(if address.is_empty() || address.contains(':') {
                address.to_owned()
            } else {
                format!("0.0.0.0:{address}")
            });
        }
    }

    format!("{version} {}", addresses.join(","))
}

pub(super) fn reconfig(call: &Call<'_>) -> Result<Value, Failed> {
    let given = &call.given;
    let file = given.value("file");
    let members = given.value("members");
    let joining = given.value("add");
    let leaving = given.value("remove");

    let replaces_all = file.is_some() || members.is_some();
    let is_incremental = joining.is_some() || leaving.is_some();
    if !replaces_all && !is_incremental {
        return Err(call.wrong());
    }

    let version = match given.value("v") {
        None => Zxid::NONE,
        Some(text) => Zxid::from_hex(text)
            .ok_or_else(|| Failed::new("-v must be followed by a long (configuration version)"))?,
    };

    if replaces_all && is_incremental {
        return Err(Failed::new(
            "Can't use -file or -members together with -add or -remove (mixing incremental and non-incremental modes \
             is not allowed)",
        ));
    }
    if file.is_some() && members.is_some() {
        return Err(Failed::new(
            "Can't use -file and -members together (conflicting non-incremental modes)",
        ));
    }

    let lower = |text: Option<&str>| text.map(str::to_lowercase);
    let members = match file {
        Some(file) => Some(members_of(file)?),
        None => lower(members),
    };
    let joining = lower(joining);
    let leaving = lower(leaving);
    let change = Change {
        joining: joining.as_deref(),
        leaving: leaving.as_deref(),
        members: members.as_deref(),
    };

    let result = call.client.reconfigure(change, version);
    let (config, stat) = result.map_err(|code| explained(call, change, code))?;
    let config = jute::decode_utf8(&config).into_owned();

    call.out
        .line(format!("Committed new configuration:\n{config}"));
    for (id, error) in unreachable_voters(change.members.or(change.joining).unwrap_or_default()) {
        call.out.stderr_line(format!(
            "warning: server {id} has a vote, and cannot be reached from here ({error}). If it does not run, start it, \
             or undo the change with `ferrokeeper ensemble remove {id}`"
        ));
    }

    Ok(call.with_stat(json!({ "config": config }), &stat))
}

/// Adds the reason to zkCli.sh's message, in the place of the path "null". Scripts may match the
/// message's beginning.
fn explained(call: &Call<'_>, change: Change<'_>, code: ErrorCode) -> Failed {
    let reason = || {
        if code == ErrorCode::RECONFIG_DISABLED && call.out.is_for_human() {
            return Some("see `ferrokeeper help change-members enable-reconfiguration`".to_owned());
        }
        if code == ErrorCode::CONNECTION_LOSS {
            return None;
        }

        let (config, _) = call.client.get_config(Watch::None).ok()?;
        change.explain(code, &jute::decode_utf8(&config?).parse().ok()?)
    };

    let mut failed = Failed::of_code(code);
    if let Some(why) = reason() {
        let said = failed.text.trim_end_matches(" : null");
        failed.text = format!("{said} : {why}");
    }
    failed
}

/// The members in a dynamic configuration file.
fn members_of(file: &str) -> Result<String, Failed> {
    let failed = |why: String| Failed::new(format!("Error processing {file}: {why}"));
    let bytes = std::fs::read(file).map_err(|e| failed(e.to_string()))?;
    let entries = config::properties::parse(&bytes)
        .map_err(|_| failed("it has a malformed escape".to_owned()))?;

    let lines: Vec<String> = entries
        .iter()
        .filter(|entry| is_membership_key(&entry.key))
        .map(|entry| format!("{}={}", entry.key, entry.value))
        .collect();
    if lines.is_empty() {
        return Err(failed("it names no server".to_owned()));
    }
    Ok(lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_string_lists_client_addresses() {
        let config = "server.1=a:1:2:participant;0.0.0.0:2181\nserver.2=b:1:2:participant;2182\nversion=100000000";
        assert_eq!(client_string(config), "100000000 0.0.0.0:2181,0.0.0.0:2182");
        assert_eq!(client_string("version=0"), "0 ");
        let secure = "server.1=a:1:2;a:3;a:4\nserver.2=b:1:2;;b:4\nversion=1";
        assert_eq!(client_string(secure), "1 a:3,");
    }
}
