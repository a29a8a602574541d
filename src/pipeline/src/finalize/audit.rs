//! Builds the audit records of writes: which client of this server changed what. A record is built
//! when its write completes, and logged after all locks are released. Corresponds to Java's
//! `AuditHelper`.
//!
//! Unlike in Java, password hashes are omitted from ACLs.

use std::cell::Cell;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use base::ids::{SessionId, Zxid};
use base::locks::Mutex;
use connection::client::Client;
use datatree::auth::{Id, acl_without_hashes, names_without_hashes};
use datatree::ops::{self, Applied, Write};
use datatree::tree::Tree;
use jute::Text;
use proto::OpCode;
use proto::client::{
    CheckStatRequest, CreateRequest, DeleteRequest, MultiHeader, RemoveRecursiveRequest,
    SetAclRequest, SetDataRequest,
};
use proto::txn::TxnHeader;
use telemetry::audit::{AuditRecord, Outcome, process_user, record};

/// Whether this operation is audited.
fn is_audited(op: Write) -> bool {
    match op {
        Write::Create
        | Write::Create2
        | Write::CreateContainer
        | Write::CreateTtl
        | Write::CreateIfNotExists
        | Write::Delete
        | Write::DeleteContainer
        | Write::TryRemove
        | Write::Raise
        | Write::RemoveRecursive
        | Write::SetData
        | Write::SetAcl
        | Write::Multi
        | Write::Reconfig => true,
        Write::CheckNotExists
        | Write::CheckStat
        | Write::CreateSession
        | Write::CloseSession
        | Write::Unknown => false,
    }
}

/// Audits the ephemerals that a closeSession is about to delete, while they still exist.
#[cold]
pub(super) fn audit_before_txn(txn: &[u8], tree: &Tree, records: &mut Vec<AuditRecord>) {
    let Ok(header) = jute::from_slice::<TxnHeader>(txn) else {
        return;
    };
    if header.op != OpCode::CLOSE_SESSION {
        return;
    }

    let session = header.client_id;
    for id in tree.ephemerals_of(session) {
        let session = session.to_string();
        let path = tree.path_of(id);
        let operation = "ephemeralZNodeDeletionOnSessionCloseOrExpire";
        let fields = [
            ("session", Some(&*session)),
            ("user", Some(process_user())),
            ("operation", Some(operation)),
            ("znode", Some(&*path)),
        ];
        records.push(record(&fields, Outcome::Success));
    }
}

/// Audited requests whose transactions are not applied yet. They are not stored with the
/// connection, because a write takes effect even if its client disconnects.
#[derive(Default)]
pub(crate) struct PendingAudits(Mutex<AuditedRequests>);

#[derive(Default)]
struct AuditedRequests {
    current: HashMap<Key, AuditedRequest>,
    /// From a role that has ended. Their transactions may arrive until the undecided writes are
    /// resent.
    suspended: HashMap<Key, AuditedRequest>,
}

type Key = (SessionId, WriteId);

/// Identifies the transaction that a write of a session is going to become.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum WriteId {
    /// On a learner: the number under which the request was forwarded.
    Forwarded(i32),
    Prepared(Zxid),
}

struct AuditedRequest {
    address: IpAddr,
    ids: Arc<[Id]>,
    op: OpCode,
    body: Box<[u8]>,
}

impl PendingAudits {
    /// Remembers a write. Call before releasing the tree lock under which the request was
    /// submitted.
    pub(crate) fn add(&self, key: Key, client: &Client, ids: &Arc<[Id]>, op: Write, body: &[u8]) {
        if is_audited(op) {
            let request = AuditedRequest {
                address: client.remote.ip(),
                ids: ids.clone(),
                op: op.code(),
                body: body.into(),
            };
            self.0.lock().current.entry(key).or_insert(request);
        }
    }

    /// Builds the records for a transaction, if it came from a client of this server.
    pub(crate) fn on_applied(
        &self,
        key: Key,
        done: (&[u8], &Applied<'_>),
        records: &mut Vec<AuditRecord>,
    ) {
        let mut requests = self.0.lock();
        let current = requests.current.remove(&key);
        let Some(asked) = current.or_else(|| requests.suspended.remove(&key)) else {
            return;
        };
        drop(requests);
        audit_completed(key.0, &asked, done, records);
    }

    /// Sets the pending requests aside. Call when the role ends.
    pub(crate) fn suspend(&self) {
        let AuditedRequests { current, suspended } = &mut *self.0.lock();
        suspended.extend(current.drain());
    }

    /// Drops the requests that were set aside. Call after the resend, when their transactions can
    /// no longer arrive.
    pub(crate) fn forget_suspended(&self) {
        self.0.lock().suspended.clear();
    }
}

/// Builds the records for a completed request. A multi that has succeeded gets one record per
/// audited operation, and one that has failed gets a single failure record.
fn audit_completed(
    session: SessionId,
    request: &AuditedRequest,
    (txn, applied): (&[u8], &Applied<'_>),
    records: &mut Vec<AuditRecord>,
) {
    let op = request.op;
    let mut body = &*request.body;
    let common = CommonFields {
        session: session.to_string(),
        users: names_without_hashes(&request.ids),
        is_repeated: Cell::new(false),
        ip: base::java_text::ip(request.address),
    };
    let outcome = match applied {
        Applied::Error(_) => Outcome::Failure,
        _ => Outcome::Success,
    };

    match applied {
        _ if op == OpCode::RAISE => {
            let path = ops::leading_path(body);
            records.push(common.record("raise", Some(path), None, None, outcome));
        }
        Applied::Multi(results) if !results.iter().any(has_failed) => {
            if ops::keeper::is_extended(op, body) {
                audit_extended(&common, op, body, txn, records);
            } else {
                audit_multi(&common, body, results, records);
            }
        }
        _ if op == OpCode::MULTI || matches!(applied, Applied::Multi(_)) => {
            records.push(common.record("multiOperation", None, None, None, Outcome::Failure));
        }
        _ if op == OpCode::RECONFIG => {
            records.push(common.record("reconfig", None, None, None, outcome));
        }
        _ => {
            let asked = OperationFields::read(op, &mut body);
            records
                .extend(asked.map(|asked| asked.record(&common, created_path(applied), outcome)));
        }
    }
}

/// Builds one record for each audited operation of a multi that has succeeded. `body` is the
/// request, and `results` has the result of each operation.
fn audit_multi(
    common: &CommonFields,
    mut body: &[u8],
    results: &[(OpCode, Applied<'_>)],
    records: &mut Vec<AuditRecord>,
) {
    for (_, result) in results {
        let Ok(MultiHeader {
            op, done: false, ..
        }) = jute::read::<MultiHeader>(&mut body)
        else {
            return;
        };

        match OperationFields::read(op, &mut body) {
            Some(OperationFields { operation: "", .. }) => {}
            Some(asked) => {
                records.push(asked.record(common, created_path(result), Outcome::Success))
            }
            None => return,
        }
    }
}

/// Builds the records of a successful request that uses ClickHouse Keeper's extensions. Only the
/// transaction shows which znodes changed, so each operation of the request is paired with its
/// parts of the transaction. A part that is only a check has changed nothing, and gets no record.
fn audit_extended(
    common: &CommonFields,
    op: OpCode,
    mut body: &[u8],
    txn: &[u8],
    records: &mut Vec<AuditRecord>,
) {
    let mut parts = ops::parts(txn);
    let mut add = |op, body: &mut &[u8]| {
        let asked = OperationFields::read(op, body)?;
        loop {
            let (done, path) = parts.next()?;
            if done != OpCode::CHECK {
                records.push(asked.record(common, Some(path), Outcome::Success));
            }
            // A recursive removal ends with the requested znode. All other operations have a single
            // part.
            if op != OpCode::REMOVE_RECURSIVE || path == asked.path {
                return Some(());
            }
        }
    };

    if op != OpCode::MULTI {
        add(op, &mut body);
        return;
    }

    while let Ok(header) = jute::read::<MultiHeader>(&mut body) {
        if header.done || add(header.op, &mut body).is_none() {
            return;
        }
    }
}

fn has_failed((_, result): &(OpCode, Applied<'_>)) -> bool {
    matches!(result, Applied::Error(_))
}

/// The path of the new znode, which includes a sequence number.
fn created_path<'a>(applied: &'a Applied<'_>) -> Option<&'a str> {
    match applied {
        Applied::Path(path) | Applied::PathStat(path, _) => path.as_str(),
        _ => None,
    }
}

/// The fields of a request that appear in its record.
struct OperationFields {
    /// Empty if the operation is not audited.
    operation: &'static str,
    path: String,
    kind: Option<&'static str>,
    acl: Option<String>,
}

impl OperationFields {
    /// Decodes the audited fields of one operation, and advances `body` past the operation. Returns
    /// `None` if the opcode is unknown here or the body is malformed.
    fn read(op: OpCode, body: &mut &[u8]) -> Option<OperationFields> {
        let asked = |operation, path: &Text<'_>| OperationFields {
            operation,
            path: path.or_empty().to_owned(),
            kind: None,
            acl: None,
        };

        Some(match op {
            OpCode::CREATE
            | OpCode::CREATE2
            | OpCode::CREATE_CONTAINER
            | OpCode::CREATE_TTL
            | OpCode::CREATE_IF_NOT_EXISTS => {
                let request: CreateRequest<'_> = jute::read(body).ok()?;
                if op == OpCode::CREATE_TTL {
                    let _ttl: i64 = jute::read(body).ok()?;
                }
                let kind = create_mode(request.flags);
                OperationFields {
                    kind,
                    ..asked("create", &request.path)
                }
            }
            OpCode::DELETE | OpCode::DELETE_CONTAINER | OpCode::TRY_REMOVE => {
                let request: DeleteRequest<'_> = jute::read(body).ok()?;
                asked("delete", &request.path)
            }
            OpCode::REMOVE_RECURSIVE => {
                let request: RemoveRecursiveRequest<'_> = jute::read(body).ok()?;
                asked("delete", &request.path)
            }
            OpCode::SET_DATA => {
                let request: SetDataRequest<'_> = jute::read(body).ok()?;
                asked("setData", &request.path)
            }
            OpCode::SET_ACL => {
                let request: SetAclRequest<'_> = jute::read(body).ok()?;
                let acl = request.acl.as_deref().map(acl_without_hashes);
                OperationFields {
                    acl,
                    ..asked("setAcl", &request.path)
                }
            }
            OpCode::CHECK_STAT => {
                let request: CheckStatRequest<'_> = jute::read(body).ok()?;
                asked("", &request.path)
            }
            OpCode::CHECK | OpCode::CHECK_NOT_EXISTS => {
                let request: proto::client::CheckVersionRequest<'_> = jute::read(body).ok()?;
                asked("", &request.path)
            }
            _ => return None,
        })
    }

    /// Builds the operation's record. `made` is the path that was actually written, as with a
    /// sequence number, and replaces the requested path.
    fn record(&self, common: &CommonFields, made: Option<&str>, outcome: Outcome) -> AuditRecord {
        let path = made.unwrap_or(&self.path);
        let acl = self.acl.as_deref();
        common.record(self.operation, Some(path), self.kind, acl, outcome)
    }
}

/// The user list is truncated to this length in all but the first record of a request, since a
/// multi can have thousands of records.
const REPEATED_BYTES_MAX: usize = 512;

/// The fields that all records of one request share.
struct CommonFields {
    session: String,
    users: String,
    /// The request's first record has been built.
    is_repeated: Cell<bool>,
    ip: String,
}

impl CommonFields {
    /// Builds one record from the shared fields and those of one operation.
    fn record(
        &self,
        operation: &str,
        path: Option<&str>,
        kind: Option<&str>,
        acl: Option<&str>,
        outcome: Outcome,
    ) -> AuditRecord {
        let is_cut = self.is_repeated.replace(true) && self.users.len() > REPEATED_BYTES_MAX;
        let cut = is_cut.then(|| {
            let end = self.users.floor_char_boundary(REPEATED_BYTES_MAX);
            format!("{}...", &self.users[..end])
        });

        record(
            &[
                ("session", Some(&self.session)),
                ("user", Some(cut.as_ref().unwrap_or(&self.users))),
                ("ip", Some(&self.ip)),
                ("operation", Some(operation)),
                ("znode", path),
                ("znode_type", kind),
                ("acl", acl),
            ],
            outcome,
        )
    }
}

fn create_mode(flags: i32) -> Option<&'static str> {
    let modes = [
        "persistent",
        "ephemeral",
        "persistent_sequential",
        "ephemeral_sequential",
        "container",
        "persistent_with_ttl",
        "persistent_sequential_with_ttl",
    ];
    modes.get(usize::try_from(flags).ok()?).copied()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proto::{Acl, ErrorCode};

    use super::*;

    fn common() -> CommonFields {
        let id = |scheme: &str, id: &str| Id {
            scheme: scheme.into(),
            id: id.into(),
        };
        CommonFields {
            session: "0x1".to_owned(),
            users: names_without_hashes(&[id("ip", "10.0.0.7"), id("digest", "bob:hash")]),
            is_repeated: Cell::new(false),
            ip: "10.0.0.7".to_owned(),
        }
    }

    fn text(op: OpCode, request: &impl serde::Serialize, made: Option<&str>) -> String {
        let body = jute::to_vec(request).unwrap();
        let asked = OperationFields::read(op, &mut &body[..]).unwrap();
        asked.record(&common(), made, Outcome::Success).text
    }

    #[test]
    fn long_user_list_is_truncated_after_first_record() {
        let common = CommonFields {
            users: "€".repeat(5000),
            ..common()
        };
        let next = || common.record("delete", None, None, None, Outcome::Success);
        assert!(next().text.contains(&common.users));
        assert!(next().text.len() < 2 * REPEATED_BYTES_MAX);
    }

    #[test]
    fn records_match_java_format() {
        let create = CreateRequest {
            path: "/a-".into(),
            data: jute::Buffer::NULL,
            acl: None,
            flags: 3,
        };
        let begin = "session=0x1\tuser=10.0.0.7,bob\tip=10.0.0.7\t";
        assert_eq!(
            text(OpCode::CREATE, &create, Some("/a-7")),
            format!(
                "{begin}operation=create\tznode=/a-7\tznode_type=ephemeral_sequential\tresult=success"
            )
        );
        let acl = Acl {
            perms: 31,
            id: proto::Id {
                scheme: "digest".into(),
                id: "bob:hash".into(),
            },
        };
        let set_acl = SetAclRequest {
            path: "/a\tb".into(),
            acl: Some(vec![acl]),
            version: -1,
        };
        assert_eq!(
            text(OpCode::SET_ACL, &set_acl, None),
            format!("{begin}operation=setAcl\tznode=/a?b\tacl=digest:bob:cdrwa\tresult=success")
        );
    }

    #[test]
    fn multi_is_logged_per_operation_or_as_one_failure() {
        let mut body = Vec::new();
        for path in ["/a", "/b"] {
            jute::write(&mut body, &MultiHeader::request(OpCode::DELETE)).unwrap();
            let path = path.into();
            jute::write(&mut body, &DeleteRequest { path, version: -1 }).unwrap();
        }
        jute::write(&mut body, &MultiHeader::END).unwrap();
        let request = AuditedRequest {
            address: [10, 0, 0, 7].into(),
            ids: Arc::default(),
            op: OpCode::MULTI,
            body: body.into(),
        };
        let logged = |results: &[(OpCode, Applied<'_>)]| {
            let applied = Applied::Multi(results.to_vec());
            let mut records = Vec::new();
            audit_completed(SessionId(1), &request, (&[], &applied), &mut records);
            let operations = records.iter().map(|record| {
                let fields = record.text.split('\t').skip(3);
                fields.collect::<Vec<_>>().join(" ")
            });
            operations.collect::<Vec<_>>()
        };
        let done = || (OpCode::DELETE, Applied::Nothing);
        assert_eq!(
            logged(&[done(), done()]),
            [
                "operation=delete znode=/a result=success",
                "operation=delete znode=/b result=success"
            ]
        );
        let failed = (OpCode::ERROR, Applied::Error(ErrorCode::NO_NODE));
        assert_eq!(
            logged(&[done(), failed]),
            ["operation=multiOperation result=failure"]
        );
    }
}
