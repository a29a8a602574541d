//! What becomes of 0 and of a negative number. A value with which Java works must work here too.

use std::time::Duration;

use super::*;

const ZERO_AND_NEGATIVE: &[i64] = &[0, -1, -2];
const NEGATIVE: &[i64] = &[-1, -2];
const OURS: &str = "does not have the setting";

/// The numbers that are refused, or replaced by the default with a warning, and what Java does with
/// them.
#[rustfmt::skip]
const REJECTED: &[(&str, &[i64], &str)] = &[
    ("admin.serverPort", NEGATIVE, "does not start"),
    ("clientPort", NEGATIVE, "does not start"),
    ("clientThreads", NEGATIVE, OURS),
    ("connection_throttle_fill_count", NEGATIVE, "takes tokens away"),
    ("connection_throttle_fill_time", ZERO_AND_NEGATIVE, "divides by 0, or takes tokens away"),
    ("connection_throttle_global_session_weight", ZERO_AND_NEGATIVE, "uses the default"),
    ("connection_throttle_local_session_weight", ZERO_AND_NEGATIVE, "uses the default"),
    ("connection_throttle_renew_session_weight", ZERO_AND_NEGATIVE, "uses the default"),
    ("election.failureTimeoutMs", ZERO_AND_NEGATIVE, OURS),
    ("electionPortBindRetry", NEGATIVE, "uses the default"),
    ("fastleader.maxNotificationInterval", ZERO_AND_NEGATIVE, "floods the other members"),
    ("fastleader.minNotificationInterval", ZERO_AND_NEGATIVE, "floods the other members"),
    ("jute.maxbuffer", ZERO_AND_NEGATIVE, "refuses every request"),
    ("largeRequestMaxBytes", ZERO_AND_NEGATIVE, "uses the default"),
    ("leader.maxConcurrentDiffSyncs", ZERO_AND_NEGATIVE, "cannot lead"),
    ("leader.maxConcurrentSnapSyncs", ZERO_AND_NEGATIVE, "cannot lead"),
    ("leaderConnectDelayDuringRetryMs", NEGATIVE, "gives up at the first retry"),
    ("memory.limit", ZERO_AND_NEGATIVE, OURS),
    ("nio.numSelectorThreads", ZERO_AND_NEGATIVE, "does not start"),
    ("nio.sessionlessCnxnTimeout", ZERO_AND_NEGATIVE, "divides by 0, or closes connections at once"),
    ("secureClientPort", NEGATIVE, "does not start"),
    ("slowRequest.thresholdMs", ZERO_AND_NEGATIVE, OURS),
    ("testingonly.initialZxid", NEGATIVE, "starts at the end of its epoch"),
    ("tickTime", NEGATIVE, "cannot sleep for a tick"),
    ("znode.container.checkIntervalMs", ZERO_AND_NEGATIVE, "cannot start its timer"),
];

/// Reads the setting from both places, because some settings count in only one.
fn is_rejected(name: &str, value: i64) -> bool {
    let key = keys::find(name).unwrap().key;
    let flags = key
        .property_name(name)
        .map(|property| format!("-D{property}={value}"));
    let messages = match try_read(
        &format!("{BASE}{name}={value}\n"),
        &flags.unwrap_or_default(),
    ) {
        Ok(loaded) => warnings(&loaded),
        Err(invalid) => invalid.errors.iter().map(ConfigError::to_string).collect(),
    };
    let complaint = format!("For input string: \"{value}\"");
    messages.iter().any(|text| text.contains(&complaint))
}

#[test]
fn only_the_listed_numbers_are_rejected() {
    let mut found = Vec::new();
    for (name, default) in keys_read() {
        let is_numeric = default.is_some_and(|text| text.parse::<i64>().is_ok());
        if !is_numeric {
            continue;
        }
        let values = ZERO_AND_NEGATIVE.iter().copied();
        let rejected = Vec::from_iter(values.filter(|value| is_rejected(&name, *value)));
        if !rejected.is_empty() {
            found.push((name, rejected));
        }
    }

    let listed = REJECTED
        .iter()
        .map(|(name, values, _)| ((*name).to_owned(), values.to_vec()));
    assert_eq!(found, Vec::from_iter(listed));
}

#[test]
fn zero_turns_a_limit_off_as_in_java() {
    for value in [0, -1] {
        let keys = [
            "admin.rateLimiterIntervalInMS",
            "admin.idleTimeout",
            "maxBatchSize",
            "cnxTimeout",
        ];
        let config = read(&keys.map(|key| format!("{key}={value}\n")).concat()).0;
        assert_eq!(config.admin.rate_interval, Duration::ZERO);
        assert_eq!(config.admin.idle_timeout, millis(i32::MAX));
        assert_eq!(config.group_commit.batch_max, i32::MAX as usize);
        assert_eq!(config.ensemble.election.connect_timeout, millis(127_000));
    }
}
