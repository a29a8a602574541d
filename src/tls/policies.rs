//! Checks the policies of a chain. They matter only if an authority asks for one (`requireExplicitPolicy`): then all
//! certificates of the chain need a policy in common.
//!
//! Answers to `PolicyChecker`, without mappings: no policy passes an authority that maps policies.

use std::collections::BTreeSet;

use super::der::{OBJECT_IDENTIFIER, Reader, SEQUENCE, plain_field};

const ANY: &[u8] = &[0x55, 0x1d, 32, 0];

/// What a certificate says of policies.
#[derive(Clone, Debug, Default)]
pub struct Policies<'a> {
    /// Object identifiers.
    pub own: Vec<&'a [u8]>,
    /// So many certificates may follow before the chain needs a policy.
    pub needed_after: Option<u32>,
    /// So many certificates may follow in which `anyPolicy` counts.
    pub any_counts_for: Option<u32>,
    pub is_mapping: bool,
    /// Its issuer has the same name, as when an authority gets a new key. Such an authority is not counted.
    pub is_self_issued: bool,
}

/// The value of `certificatePolicies`.
pub fn listed(mut value: Reader<'_>) -> Option<Vec<&[u8]>> {
    let policies = value.enter(SEQUENCE)?.all()?.into_iter();
    let names = policies.map(|policy| Reader::new(policy.contents).take(OBJECT_IDENTIFIER));
    names.map(|name| Some(name?.contents)).collect()
}

/// The `requireExplicitPolicy` among the fields of `policyConstraints`, if it has one.
pub fn needed_after(mut fields: Reader<'_>) -> Option<u32> {
    let bytes = fields.take(plain_field(0))?.contents;
    let more = |sum: u32, byte: &u8| sum.saturating_mul(256).saturating_add(u32::from(*byte));
    Some(bytes.iter().fold(0, more))
}

/// `authorities` go down from the one that the trusted certificate issued.
pub fn allow<'a>(authorities: &[&Policies<'a>], own: &Policies<'a>) -> bool {
    let mut common = BTreeSet::from([ANY]);
    let (mut needed_after, mut any_counts_for) = (u32::MAX, u32::MAX);
    for policies in authorities {
        let is_counted = !policies.is_self_issued;
        common = narrowed(&common, policies, any_counts_for > 0 || !is_counted);
        if policies.is_mapping {
            common.clear();
        }
        needed_after = lowered(needed_after, is_counted, policies.needed_after);
        any_counts_for = lowered(any_counts_for, is_counted, policies.any_counts_for);
    }
    let is_needed = lowered(needed_after, true, own.needed_after) == 0;
    !is_needed || !narrowed(&common, own, any_counts_for > 0).is_empty()
}

/// A count behind one more certificate, which may have a limit of its own.
fn lowered(count: u32, is_counted: bool, limit: Option<u32>) -> u32 {
    count
        .saturating_sub(u32::from(is_counted))
        .min(limit.unwrap_or(u32::MAX))
}

/// What is left of the common policies behind one more certificate.
fn narrowed<'a>(
    common: &BTreeSet<&'a [u8]>,
    next: &Policies<'a>,
    any_counts: bool,
) -> BTreeSet<&'a [u8]> {
    let is_common = |policy: &&[u8]| common.contains(policy) || common.contains(ANY);
    let named = next.own.iter().copied().filter(|policy| *policy != ANY);
    let mut left: BTreeSet<_> = named.filter(is_common).collect();
    if any_counts && next.own.contains(&ANY) {
        left.extend(common);
    }
    left
}
