//! A group: the concatenated transactions of one group commit.
//!
//! `[u32 big-endian length][transaction]`, repeated. A transaction starts with Java's `TxnHeader`,
//! of which only the zxid is read here. The same bytes are proposed and logged without re-encoding.

use base::ids::Zxid;

/// A transaction header: clientId i64, cxid i32, zxid i64, time i64, type i32.
const HEADER_LEN: usize = 32;
const ZXID_AT: usize = 12;

/// Appends one transaction to a group.
pub fn push(group: &mut Vec<u8>, txn: &[u8]) {
    let len = u32::try_from(txn.len()).expect("a transaction is shorter than 4 GiB");
    group.extend_from_slice(&len.to_be_bytes());
    group.extend_from_slice(txn);
}

/// The zxid in the header of a transaction.
#[inline]
pub fn zxid_of(txn: &[u8]) -> Option<Zxid> {
    let bytes = txn.get(..HEADER_LEN)?[ZXID_AT..].first_chunk::<8>()?;
    Some(Zxid(i64::from_be_bytes(*bytes)))
}

/// Iterates over the transactions of a group.
#[derive(Clone, Debug)]
pub struct Txns<'a> {
    rest: &'a [u8],
}

impl<'a> Txns<'a> {
    pub fn new(group: &'a [u8]) -> Self {
        Self { rest: group }
    }

    /// The next transaction and its zxid; `Ok(None)` at the end, `Err` if the group is malformed.
    #[expect(
        clippy::should_implement_trait,
        reason = "a malformed group is an error, once"
    )]
    pub fn next(&mut self) -> Result<Option<(Zxid, &'a [u8])>, Malformed> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let (len, rest) = self.rest.split_first_chunk::<4>().ok_or(Malformed)?;
        let (txn, rest) = rest
            .split_at_checked(u32::from_be_bytes(*len) as usize)
            .ok_or(Malformed)?;
        self.rest = rest;
        Ok(Some((zxid_of(txn).ok_or(Malformed)?, txn)))
    }
}

/// The bytes are not a valid group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed;

/// Whether `group` is well formed, follows `after` without a gap, and ends with `last`.
pub(super) fn is_valid(group: &[u8], after: Zxid, last: Zxid) -> bool {
    let mut txns = Txns::new(group);
    let mut previous = after;
    loop {
        match txns.next() {
            Ok(Some((zxid, _))) if zxid.follows(previous) => previous = zxid,
            Ok(None) => return previous == last && last > after,
            _ => return false,
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;

    use super::*;

    fn txn(zxid: i64, extra: usize) -> Vec<u8> {
        let mut bytes = vec![0; HEADER_LEN + extra];
        bytes[ZXID_AT..ZXID_AT + 8].copy_from_slice(&zxid.to_be_bytes());
        bytes
    }

    #[test]
    fn pushed_txns_are_read_in_order() {
        let mut group = Vec::new();
        push(&mut group, &txn(5, 0));
        push(&mut group, &txn(6, 3));
        let mut txns = Txns::new(&group);
        assert_eq!(txns.next(), Ok(Some((Zxid(5), &txn(5, 0)[..]))));
        assert_eq!(txns.next(), Ok(Some((Zxid(6), &txn(6, 3)[..]))));
        assert_eq!(txns.next(), Ok(None));
        assert!(is_valid(&group, Zxid(4), Zxid(6)));
        assert!(!is_valid(&group, Zxid(5), Zxid(6)), "5 does not follow 5");
        assert!(!is_valid(&group, Zxid(3), Zxid(6)), "4 is missing");
        assert!(!is_valid(&group, Zxid(4), Zxid(5)), "does not end with 5");
        assert!(
            !is_valid(&[], Zxid(4), Zxid(4)),
            "an empty group acknowledges nothing"
        );
    }

    #[test]
    fn every_truncation_is_detected() {
        let mut group = Vec::new();
        push(&mut group, &txn(5, 2));
        for len in 1..group.len() {
            assert_eq!(Txns::new(&group[..len]).next(), Err(Malformed), "{len}");
        }
    }

    proptest! {
        #[test]
        fn garbage_never_panics(bytes in any::<Vec<u8>>()) {
            let mut txns = Txns::new(&bytes);
            while let Ok(Some(_)) = txns.next() {}
        }
    }
}
