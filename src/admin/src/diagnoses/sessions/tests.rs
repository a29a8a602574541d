//! Verdicts for coincidences that are hard to stage with real servers.

use base::ids::ServerId;
use base::time::{Millis, WallTime};
use telemetry::client_log::ConnectionState::*;
use telemetry::client_log::{ConnectionRecord, Outage, SessionRecord};

use super::*;

fn at(second: i64, server: i64, session: i64, event: ClientEvent) -> Evidence {
    let mut entry = ClientLogEntry::new(
        WallTime::from_millis(second * 1000),
        SessionId(session),
        event,
    );
    entry.address = Some(([10, 0, 0, 7], 4711).into());
    Evidence {
        record: entry,
        server: Some(ServerId(server)),
    }
}

fn lost(second: i64, server: i64, state: ConnectionState, heard_s: i64) -> Evidence {
    let record = ConnectionRecord {
        state,
        since: WallTime::from_millis(server),
        heard_at: WallTime::from_millis(heard_s * 1000),
        was_waiting: false,
    };
    at(second, server, 1, ClientEvent::Connection(record))
}

fn outage(from_s: i64, to_s: i64, server: i64, outage: Outage) -> Evidence {
    at(
        to_s,
        server,
        0,
        ClientEvent::Outage(outage, Millis::from((to_s - from_s) * 1000)),
    )
}

fn ended(state: SessionState) -> Evidence {
    let record = SessionRecord {
        state,
        timeout: Millis::from(30_000),
        ..SessionRecord::default()
    };
    at(130, 3, 1, ClientEvent::Session(record))
}

/// Of a session with a timeout of 30 s that expired at second 130.
fn cause(mut all: Vec<Evidence>, is_partial: bool) -> &'static str {
    all.push(ended(SessionState::Expired));
    explain(SessionId(1), &all, is_partial).cause
}

#[test]
fn only_an_outage_that_the_client_suffered_is_blamed() {
    for (outage, expected) in [
        (outage(80, 110, 1, Outage::DiskStall), "disk_stall"),
        (outage(80, 110, 2, Outage::DiskStall), "client_gone"),
        (outage(50, 90, 1, Outage::Pause), "client_gone"),
        (outage(99, 100, 1, Outage::Election), "client_gone"),
        (outage(105, 125, 1, Outage::Election), "client_gone"),
    ] {
        assert_eq!(
            cause(vec![lost(100, 1, Closed, 99), outage], false),
            expected
        );
    }
    let frozen = vec![
        lost(130, 1, Frozen, 100),
        outage(90, 130, 1, Outage::DiskStall),
    ];
    assert_eq!(cause(frozen, false), "client_frozen");
}

#[test]
fn living_client_that_has_missed_a_ping_is_suspected() {
    let verdict = |heard_s| {
        let all = [lost(130, 1, Open, heard_s), ended(SessionState::Alive)];
        explain(SessionId(1), &all, false).verdict
    };
    assert_eq!(verdict(120), "The session is alive.");
    assert!(verdict(110).contains("silent for 20 s of the timeout's 30 s"));
}

#[test]
fn silence_before_a_close_is_not_a_kill() {
    assert_eq!(cause(vec![lost(125, 1, Closed, 100)], false), "silent");
}

#[test]
fn newest_connection_counts_even_if_an_older_one_ends_later() {
    let all = vec![lost(130, 1, Frozen, 50), lost(100, 2, Reset, 99)];
    assert_eq!(cause(all, false), "client_gone");
}

#[test]
fn old_connection_proves_nothing_while_a_member_is_missing() {
    assert_eq!(cause(vec![lost(20, 1, Closed, 19)], true), "unknown");
    assert_eq!(cause(vec![lost(100, 1, Closed, 99)], true), "client_gone");
}

#[test]
fn member_that_saw_the_close_overrules_the_others() {
    assert_eq!(cause(vec![ended(SessionState::Closed)], false), "closed");
}
