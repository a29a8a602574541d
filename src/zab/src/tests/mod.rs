//! Tests of whole ensembles of peers, and of single peers where the test plays all other servers.

#![allow(clippy::unwrap_used)]

mod backlog;
mod chaos;
mod cluster;
mod early_commits;
mod elections;
mod ensembles;
mod hand_over;
mod heartbeats;
mod identities;
mod leading;
mod learning;
mod limits;
mod lost_data;
mod newcomers;
mod observers;
mod reconfiguring;
mod script;
mod timelines;
mod transcripts;
mod tree_check;
mod yielding;

use base::ids::SessionId;
use base::time::PeerTime;
use bytes::Bytes;

use super::*;

pub(super) fn z(epoch: i64, counter: u32) -> Zxid {
    Zxid::new(Epoch(epoch), counter)
}

pub(super) fn txn(zxid: Zxid) -> Txn {
    Txn {
        zxid,
        bytes: Bytes::from(format!("{zxid}")),
    }
}

/// Servers 1 to `voters`, then observers.
pub(super) fn members(voters: i64, observers: i64) -> Membership {
    let line = |id: i64| {
        let role = if id <= voters {
            "participant"
        } else {
            "observer"
        };
        format!("server.{id}=h{id}:1:2:{role}\n")
    };
    let text: String = (1..=voters + observers).map(line).collect();
    text.parse().unwrap()
}

pub(super) fn config(id: i64, committed: Membership) -> PeerConfig {
    PeerConfig {
        id: ServerId(id),
        tick: millis(1000),
        init_limit: millis(10_000),
        sync_limit: millis(5000),
        connect_limit: millis(10_000),
        heartbeat: None,
        min_notification: millis(200),
        max_notification: millis(60_000),
        finalize_wait: millis(200),
        observer_election_delay: millis(100),
        observer_dial_delay_max: millis(0),
        counter_end: u32::MAX,
        reconfig_enabled: true,
        serves_observers: false,
        early_commits: true,
        fences_sessions: false,
        committed,
        last_seen: None,
        history_sent_max: 1000,
        always_snapshot: false,
        snapshot_syncs_max: 10,
        diff_syncs_max: 100,
        epoch_wait_max: None,
        fresh_identity: EnsembleId(id as u64),
    }
}

/// A reconfiguration transaction in wire format.
pub(super) fn reconfig_txn(zxid: Zxid, config: &Membership) -> Txn {
    use proto::txn::{SetDataTxn, TxnHeader};
    let header = TxnHeader {
        client_id: SessionId(1),
        cxid: 2,
        zxid,
        time: 3,
        op: proto::OpCode::RECONFIG,
    };
    let text = config.to_string();
    let record = SetDataTxn {
        path: "/zookeeper/config".into(),
        data: text.as_bytes().into(),
        version: -1,
    };
    let mut bytes = jute::to_vec(&header).unwrap();
    bytes.extend(jute::to_vec(&record).unwrap());
    Txn {
        zxid,
        bytes: bytes.into(),
    }
}
