//! Determines which requests need a global (ensemble-wide) session. Corresponds to the first half
//! of Java's `QuorumZooKeeperServer.checkUpgradeSession`.

use proto::OpCode;
use proto::client::CreateRequest;

use super::create::is_ephemeral;
use super::multi::{self, Dialect, MultiOp};
use super::{Write, keeper};

/// Whether a request creates an ephemeral. False for a malformed request, which is rejected later.
pub fn needs_global_session(op: Write, body: &[u8]) -> bool {
    match op {
        Write::Create | Write::Create2 | Write::CreateIfNotExists => {
            jute::from_slice::<CreateRequest<'_>>(body)
                .is_ok_and(|request| is_ephemeral(request.flags))
        }
        Write::Multi => multi::decode(body, Dialect::Extended)
            .is_ok_and(|requests| requests.iter().any(makes_ephemeral)),
        Write::CreateContainer
        | Write::CreateTtl
        | Write::Delete
        | Write::DeleteContainer
        | Write::SetData
        | Write::SetAcl
        | Write::Reconfig
        | Write::CheckNotExists
        | Write::RemoveRecursive
        | Write::CheckStat
        | Write::TryRemove
        | Write::Raise
        | Write::CreateSession
        | Write::CloseSession
        | Write::Unknown => false,
    }
}

fn makes_ephemeral(request: &MultiOp<'_>) -> bool {
    match request {
        MultiOp::Create(OpCode::CREATE | OpCode::CREATE2, create, _)
        | MultiOp::Extended(keeper::ExtendedRequest::CreateIfNotExists(create)) => {
            is_ephemeral(create.flags)
        }
        _ => false,
    }
}
