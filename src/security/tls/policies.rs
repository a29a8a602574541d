//! Checks certificate policies. They matter only if a CA sets `requireExplicitPolicy`: then all certificates in the
//! chain need a common policy.
//!
//! Corresponds to Java's `PolicyChecker`, without policy mappings: no policy stays valid below a CA that maps policies.

use std::collections::BTreeSet;

use super::der::{OBJECT_IDENTIFIER, Reader, SEQUENCE, plain_field};

const ANY: &[u8] = &[0x55, 0x1d, 32, 0];

/// The policy extensions of one certificate.
#[derive(Clone, Debug, Default)]
pub struct Policies<'a> {
    /// Policy OIDs.
    pub own: Vec<&'a [u8]>,
    /// `requireExplicitPolicy`: how many certificates may follow before the chain needs a policy.
    pub needed_after: Option<u32>,
    /// `inhibitAnyPolicy`: for how many more certificates `anyPolicy` is honoured.
    pub any_counts_for: Option<u32>,
    pub is_mapping: bool,
    /// Issuer and subject are the same, as in a CA key rollover. Such a CA does not count toward the two limits above.
    pub is_self_issued: bool,
}

/// Parses the value of `certificatePolicies`.
pub fn listed(mut value: Reader<'_>) -> Option<Vec<&[u8]>> {
    let policies = value.enter(SEQUENCE)?.all()?.into_iter();
    let names = policies.map(|policy| Reader::new(policy.contents).take(OBJECT_IDENTIFIER));
    names.map(|name| Some(name?.contents)).collect()
}

/// Parses `requireExplicitPolicy` from the fields of `policyConstraints`, if present.
pub fn needed_after(mut fields: Reader<'_>) -> Option<u32> {
    let bytes = fields.take(plain_field(0))?.contents;
    let more = |sum: u32, byte: &u8| sum.saturating_mul(256).saturating_add(u32::from(*byte));
    Some(bytes.iter().fold(0, more))
}

/// `authorities` is ordered top down, starting with the CA that the trust anchor issued.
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

/// Updates a counter for the next certificate, which may set a lower limit of its own.
fn lowered(count: u32, is_counted: bool, limit: Option<u32>) -> u32 {
    count
        .saturating_sub(u32::from(is_counted))
        .min(limit.unwrap_or(u32::MAX))
}

/// Intersects the common policies with those of the next certificate.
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
