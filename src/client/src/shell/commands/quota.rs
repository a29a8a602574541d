//! Quota commands. Quotas are znodes under `/zookeeper/quota`, which only clients create.
//! Corresponds to Java's `SetQuotaCommand`, `ListQuotaCommand`, `DelQuotaCommand` and `StatsTrack`.

use std::collections::BTreeMap;
use std::fmt;

use datatree::tree::quota::{QUOTA_ROOT, limited_path, limits_path, stats_path};
use proto::ErrorCode;
use serde_json::{Value, json};

use super::Call;
use crate::shell::Failed;
use crate::{CallError, Client, CreateKind, Watch, acl, path};

const COUNT: &str = "count";
const BYTES: &str = "bytes";
const COUNT_HARD: &str = "countHardLimit";
const BYTES_HARD: &str = "byteHardLimit";

/// For each quota limit: the option, the limit and the description.
const OPTIONS: [(&str, &str, &str); 4] = [
    ("n", COUNT, "num soft quota"),
    ("b", BYTES, "bytes soft quota"),
    ("N", COUNT_HARD, "num hard quota"),
    ("B", BYTES_HARD, "bytes hard quota"),
];

/// Quota limits or usage, by name. -1 means no limit.
#[derive(Debug, Default, PartialEq)]
struct StatsTrack(BTreeMap<String, i64>);

impl StatsTrack {
    fn parse(text: &[u8]) -> StatsTrack {
        let text = jute::decode_utf8(text);
        let entries = text.split([',', ';']).filter_map(|entry| {
            let mut parts = entry.split('=');
            let name = parts.next()?;
            let number = parts.next()?;
            Some((name.to_owned(), number.parse().unwrap_or(-1)))
        });
        StatsTrack(entries.collect())
    }

    fn get(&self, name: &str) -> i64 {
        self.0.get(name).copied().unwrap_or(-1)
    }

    fn set(&mut self, name: &str, number: i64) {
        self.0.insert(name.to_owned(), number);
    }

    fn json(&self) -> Value {
        let names = [COUNT, BYTES, COUNT_HARD, BYTES_HARD];
        Value::from_iter(names.map(|name| (name, self.get(name))))
    }
}

impl fmt::Display for StatsTrack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "count={},bytes={}", self.get(COUNT), self.get(BYTES))?;
        let others = self
            .0
            .iter()
            .filter(|(name, _)| *name != COUNT && *name != BYTES);
        for (i, (name, number)) in others.enumerate() {
            // Servers before 3.7 only read up to here.
            write!(f, "{};{name}={number}", if i == 0 { "=" } else { "" })?;
        }
        Ok(())
    }
}

pub(super) fn set(call: &Call<'_>) -> Result<Value, Failed> {
    let given = OPTIONS.iter().filter(|(option, ..)| call.given.has(option));
    let given: Vec<_> = given.collect();
    let (option, name, _) = match given[..] {
        [one] => one,
        [] => {
            let all = OPTIONS.map(|(option, _, about)| format!("-{option} {about}"));
            let all = all.join(", ");
            return Err(Failed::new(format!("Missing required option: [{all}]")));
        }
        _ => {
            let first = call.given.options[0].0;
            let second = call.given.options[1].0;
            return Err(Failed::new(format!(
                "The option '{second}' was specified but an option from this group has already been selected: \
                 '{first}'"
            )));
        }
    };

    if call.given.arguments.is_empty() {
        return Err(call.wrong());
    }
    let path = call.path();
    let refuse = |text: &str| call.fail_softly(text).map(|()| Value::Null);
    if path.starts_with(QUOTA_ROOT) {
        return refuse(&format!("cannot set a quota under the path: {QUOTA_ROOT}"));
    }

    let counts = matches!(*name, COUNT | COUNT_HARD);
    let number: i64 = match call.given.value(option).map(str::parse) {
        Some(Ok(number)) if !counts || i32::try_from(number).is_ok() => number,
        _ => return refuse("NumberFormatException happens when parsing the option value"),
    };
    if counts && number <= 0 {
        return refuse("the num quota must be greater than zero");
    }
    if !counts && number < 0 {
        return refuse("the bytes quota must be greater than or equal to zero");
    }

    create(call, path, name, number)?;
    Ok(Value::Null)
}

/// Sets the limit `name` of the quota on `path`, and creates the quota's znodes if necessary. Fails
/// if an ancestor or a descendant has a quota.
fn create(call: &Call<'_>, path: &str, name: &str, number: i64) -> Result<(), Failed> {
    let client = call.client;
    if client.exists(path, Watch::None)?.is_none() {
        return Err(Failed::new(format!("{path} does not exist.")));
    }
    check_no_quota_below(client, path)?;
    check_no_quota_above(client, path)?;

    let open = acl::open();
    let persistent = CreateKind::default();
    let limits = limits_path(path);
    for (end, _) in limits.match_indices('/').skip(1) {
        let parent = &limits[..end];
        if client.exists(parent, Watch::None)?.is_none()
            && let Err(error) = client.create(parent, None, &open, persistent)
            && error.code() != ErrorCode::NODE_EXISTS
        {
            return Err(error.into());
        }
    }

    let stats = stats_path(path);
    if client.exists(&limits, Watch::None)?.is_none() {
        let mut track = StatsTrack::default();
        for (_, name, _) in OPTIONS {
            track.set(name, -1);
        }
        track.set(name, number);
        let text = track.to_string();
        client.create(&limits, Some(text.as_bytes()), &open, persistent)?;
        client.create(&stats, Some(b"count=0,bytes=0"), &open, persistent)?;
        warn_if_exceeded(call, &track, &read(client, &stats)?);
    } else {
        let mut track = read(client, &limits)?;
        track.set(name, number);
        warn_if_exceeded(call, &track, &read(client, &stats)?);
        client.set_data(&limits, track.to_string().as_bytes(), -1)?;
    }
    Ok(())
}

fn read(client: &Client, path: &str) -> Result<StatsTrack, CallError> {
    let (data, _) = client.get_data(path, Watch::None)?;
    Ok(StatsTrack::parse(data.as_deref().unwrap_or_default()))
}

fn warn_if_exceeded(call: &Call<'_>, limits: &StatsTrack, used: &StatsTrack) {
    for (what, soft, hard) in [("count", COUNT, COUNT_HARD), ("bytes", BYTES, BYTES_HARD)] {
        let used = used.get(soft);
        let is_less = |limit: i64| limit > -1 && limit < used;
        if is_less(limits.get(soft)) || is_less(limits.get(hard)) {
            call.out.line(format!(
                "[Warning]: the {what} quota you create is less than the existing {what}:{used}"
            ));
        }
    }
}

fn check_no_quota_below(client: &Client, path: &str) -> Result<(), Failed> {
    let own = format!("{QUOTA_ROOT}{path}");
    if client.exists(&own, Watch::None)?.is_none() {
        return Ok(());
    }
    client.visit(&own, Watch::None, |quota| match limited_path(quota) {
        Some(child) if child != path => Err(Failed::new(format!(
            "{path} has a child {child} which has a quota"
        ))),
        _ => Ok(()),
    })
}

fn check_no_quota_above(client: &Client, path: &str) -> Result<(), Failed> {
    for (end, _) in path.match_indices('/').skip(1) {
        let above = &path[..end];
        if client.exists(&limits_path(above), Watch::None)?.is_some() {
            return Err(Failed::new(format!(
                "{path} has a parent {above} which has a quota"
            )));
        }
    }
    Ok(())
}

pub(super) fn list(call: &Call<'_>) -> Result<Value, Failed> {
    let path = call.path();
    call.out
        .stderr_line(format!("absolute path is {}", limits_path(path)));

    let read = || {
        let limits = read(call.client, &limits_path(path))?;
        Ok((limits, read(call.client, &stats_path(path))?))
    };
    let (limits, stats) = match read() {
        Err(CallError::Server(ErrorCode::NO_NODE, _)) if !call.out.is_json => {
            call.out
                .stderr_line(format!("quota for {path} does not exist."));
            return Ok(Value::Null);
        }
        found => found?,
    };

    call.out.line(format!("Output quota for {path} {limits}"));
    call.out.line(format!("Output stat for {path} {stats}"));
    Ok(json!({ "path": path, "limits": limits.json(), "stats": stats.json() }))
}

/// Runs `delquota`, which clears the limits that the options name, or without options deletes the
/// whole quota.
pub(super) fn delete(call: &Call<'_>) -> Result<Value, Failed> {
    let path = call.path();
    let client = call.client;
    let limits = limits_path(path);
    if client.exists(&limits, Watch::None)?.is_none() {
        call.out.line(format!("Quota does not exist for {path}"));
        return Ok(Value::Null);
    }

    let given = OPTIONS.iter().filter(|(option, ..)| call.given.has(option));
    let given: Vec<_> = given.collect();
    if !given.is_empty() {
        let mut track = read(client, &limits)?;
        for (_, name, _) in given {
            track.set(name, -1);
        }
        client.set_data(&limits, track.to_string().as_bytes(), -1)?;
        return Ok(Value::Null);
    }

    let mut quota = format!("{QUOTA_ROOT}{path}");
    for child in client.get_children(&quota, Watch::None)?.0 {
        client.delete(&path::child(&quota, &child), -1)?;
    }

    // Also deletes ancestors that have become empty.
    while quota != QUOTA_ROOT && client.get_children(&quota, Watch::None)?.0.is_empty() {
        client.delete(&quota, -1)?;
        quota = path::split(&quota).0.to_owned();
    }
    Ok(Value::Null)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stats_track_format_matches_java() {
        let mut track = StatsTrack::default();
        assert_eq!(track.to_string(), "count=-1,bytes=-1");
        for (_, name, _) in OPTIONS {
            track.set(name, -1);
        }
        track.set(COUNT_HARD, 5);
        let text = "count=-1,bytes=-1=;byteHardLimit=-1;countHardLimit=5";
        assert_eq!(track.to_string(), text);
        assert_eq!(StatsTrack::parse(text.as_bytes()), track);
        assert_eq!(StatsTrack::parse(b"count=3,bytes=7").get(BYTES), 7);
        assert_eq!(StatsTrack::parse(b"\xff").get(COUNT), -1);
    }
}
