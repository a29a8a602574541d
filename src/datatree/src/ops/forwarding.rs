//! Classifies a write before a learner forwards it to the leader.

use proto::Acl;
use proto::client::{CreateRequest, SetAclRequest};

use super::multi::{self, Dialect, MultiOp};
use super::{Write, keeper};
use crate::auth::{Id, scheme};

/// What a learner must know about a write to forward it.
pub struct Forwarding {
    /// The work and memory that the request may cost the leader beyond its own size, in bytes of
    /// plain writes. Not based on the local tree, because the leader's tree may differ by then.
    pub weight: usize,
    /// See [`keeper::is_extended`].
    pub is_extended: bool,
}

/// The weight of a recursive removal, which may fill a transaction.
const REMOVAL_WEIGHT: usize = 2 << 20;
/// Cap on a request's weight. A multi with many recursive removals may delete ten times as many
/// znodes as a single removal.
const WEIGHT_MAX: usize = 4 * REMOVAL_WEIGHT;

/// The weight of each operation of a multi, which may hit the largest ACL. After `PARTS_MAX` such
/// operations the multi is rejected.
const PART_WEIGHT: usize = 1 << 10;
const PARTS_MAX: usize = 512;

impl Forwarding {
    /// Estimates the weight of a request from its body and the client's identities, and finds out
    /// whether the request uses Keeper's extensions.
    pub fn of(op: Write, body: &[u8], ids: &[Id]) -> Forwarding {
        let mut is_extended = keeper::covers(op.code());
        let weight = match op {
            Write::Multi => {
                let parts = multi::decode(body, Dialect::Extended).unwrap_or_default();
                is_extended = multi::is_extended(&parts);
                let weights = parts.iter().map(|part| part_weight(part, ids));
                weights.sum::<usize>() + parts.len().min(PARTS_MAX) * PART_WEIGHT
            }
            // A raise copies the data or the ACL, which may fill a transaction too.
            Write::RemoveRecursive | Write::Raise => REMOVAL_WEIGHT,
            // The only identity is the IP address, which `auth` does not expand to.
            _ if ids.len() < 2 => 0,
            Write::Create
            | Write::Create2
            | Write::CreateContainer
            | Write::CreateTtl
            | Write::CreateIfNotExists => jute::from_slice::<CreateRequest<'_>>(body)
                .map_or(0, |r| expanded_acl_bytes(r.acl.as_deref(), ids)),
            Write::SetAcl => jute::from_slice::<SetAclRequest<'_>>(body)
                .map_or(0, |r| expanded_acl_bytes(r.acl.as_deref(), ids)),
            _ => 0,
        };

        Forwarding {
            weight: weight.min(WEIGHT_MAX),
            is_extended,
        }
    }
}

/// The weight of one operation of a multi, without the `PART_WEIGHT` that all operations have.
fn part_weight(part: &MultiOp<'_>, ids: &[Id]) -> usize {
    match part {
        MultiOp::Create(_, r, _)
        | MultiOp::Extended(keeper::ExtendedRequest::CreateIfNotExists(r)) => {
            expanded_acl_bytes(r.acl.as_deref(), ids)
        }
        MultiOp::Extended(keeper::ExtendedRequest::RemoveRecursive(_)) => REMOVAL_WEIGHT,
        MultiOp::Delete(_) | MultiOp::SetData(_) | MultiOp::Check(_) | MultiOp::Extended(_) => 0,
    }
}

/// The size of the entries that the `auth` entries of an ACL expand to.
fn expanded_acl_bytes(acl: Option<&[Acl<'_>]>, ids: &[Id]) -> usize {
    let bytes = |id: &Id| size_of::<Id>() + id.scheme.len() + id.id.len();
    let is_auth = |entry: &&Acl<'_>| entry.id.scheme == scheme::AUTH;
    match acl.unwrap_or_default().iter().filter(is_auth).count() {
        0 => 0,
        entries => entries * ids.iter().map(bytes).sum::<usize>(),
    }
}
