//! Byte strings that responses can refer to instead of copying them: the data of znodes, and cached
//! child lists.
//!
//! When a large znode changes, all watchers read the new value at once, faster than the network can
//! carry the responses. With a copy for each reader, the responses would need a thousand times the
//! memory of the znode. So a large value is immutable and reference-counted. A small value is a
//! plain allocation, because a copy is cheaper than the count.
//!
//! While the tree has a value, the value counts as part of the tree. If the znode changes before
//! all responses are sent, the tree drops the value, which is then charged to the account of the
//! responses until the last of them is sent. One value never exhausts that account alone, or a very
//! long child list could not be read while it changes.

use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use base::hooks;
use base::memory::{Account, Reservation};

/// Responses share values of at least this length. A socket usually accepts a shorter response at
/// once.
const SHARED_BYTES_MIN: usize = 16 << 10;

/// A byte string that the tree owns.
#[derive(Debug)]
pub struct Value(Storage);

const _: () = assert!(size_of::<Value>() == size_of::<Box<[u8]>>());

#[derive(Debug)]
enum Storage {
    Small(Box<[u8]>),
    Large(TreeRef),
}

/// The tree's reference to a large value.
#[derive(Debug)]
struct TreeRef(Arc<Large>);

#[derive(Debug)]
struct Large {
    bytes: Box<[u8]>,
    /// The account to charge when the tree drops the value.
    account: OnceLock<Account>,
    detached_charge: OnceLock<Reservation>,
}

impl Value {
    #[inline]
    pub(super) fn new(bytes: Vec<u8>) -> Value {
        let bytes = bytes.into_boxed_slice();
        if bytes.len() < hooks::scaled(SHARED_BYTES_MIN) {
            return Value(Storage::Small(bytes));
        }
        Value(Storage::Large(TreeRef(Arc::new(Large {
            bytes,
            account: OnceLock::new(),
            detached_charge: OnceLock::new(),
        }))))
    }

    /// The bytes, unless a response refers to them.
    #[inline]
    pub(super) fn get_mut(&mut self) -> Option<&mut [u8]> {
        match &mut self.0 {
            Storage::Small(bytes) => Some(bytes),
            Storage::Large(TreeRef(large)) => Some(&mut Arc::get_mut(large)?.bytes),
        }
    }

    /// A reference to the bytes from `start` on, or `None` if a copy is cheaper.
    #[inline]
    pub fn share(&self, start: usize) -> Option<SharedValue> {
        let Storage::Large(TreeRef(large)) = &self.0 else {
            return None;
        };
        let is_long = large.bytes.len() - start >= hooks::scaled(SHARED_BYTES_MIN);
        is_long.then(|| SharedValue {
            large: large.clone(),
            start,
        })
    }
}

impl Default for Value {
    fn default() -> Value {
        Value(Storage::Small(Box::default()))
    }
}

impl Deref for Value {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            Storage::Small(bytes) => bytes,
            Storage::Large(TreeRef(large)) => &large.bytes,
        }
    }
}

/// The most that one response is charged, whatever its size.
pub fn response_charge_max(account: &Account) -> usize {
    account.limit() / 4 * 3
}

impl Drop for TreeRef {
    /// Charges the value to the responses' account, if a response still refers to the value.
    fn drop(&mut self) {
        let large = &self.0;
        if Arc::strong_count(large) > 1
            && let Some(account) = large.account.get()
        {
            let charge = account.reserve(large.bytes.len().min(response_charge_max(account)));
            let is_first = large.detached_charge.set(charge).is_ok();
            assert!(is_first, "the tree has one reference to a value");
        }
    }
}

/// A response's reference to the unsent end of a large value.
#[derive(Debug)]
pub struct SharedValue {
    large: Arc<Large>,
    start: usize,
}

impl SharedValue {
    /// Names the account to charge if the tree drops the value. Call while the tree is still
    /// locked.
    pub fn charge_when_detached(&self, account: &Account) {
        self.large.account.get_or_init(|| account.clone());
    }

    /// The charge for the whole value if the tree has dropped it, otherwise 0.
    pub fn charged_bytes(&self) -> usize {
        self.large
            .detached_charge
            .get()
            .map_or(0, Reservation::bytes)
    }

    /// Skips bytes that were sent.
    pub fn advance(&mut self, bytes: usize) {
        assert!(bytes <= self.len());
        self.start += bytes;
    }
}

impl Deref for SharedValue {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.large.bytes[self.start..]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LARGE: usize = 2 * SHARED_BYTES_MIN;

    #[test]
    fn only_long_parts_are_shared() {
        assert!(Value::new(vec![1; 100]).share(0).is_none());
        let value = Value::new(vec![1; LARGE]);
        assert!(value.share(LARGE - 100).is_none());
        let shared = value.share(100).expect("the part is long");
        assert!(std::ptr::eq(&*shared, &value[100..]));
    }

    #[test]
    fn value_is_immutable_while_shared() {
        let mut value = Value::new(vec![1; LARGE]);
        let shared = value.share(0);
        assert!(value.get_mut().is_none());
        drop(shared);
        assert!(value.get_mut().is_some());
    }

    #[test]
    fn detached_value_is_charged_once_until_its_last_reader_is_done() {
        let account = Account::with_limit(2 * LARGE);
        let value = Value::new(vec![1; LARGE]);
        let [first, second] = [(); 2].map(|()| value.share(0).expect("the value is large"));
        first.charge_when_detached(&account);
        second.charge_when_detached(&account);
        assert_eq!((account.used(), first.charged_bytes()), (0, 0));
        drop(value);
        assert_eq!((account.used(), first.charged_bytes()), (LARGE, LARGE));
        drop(first);
        assert_eq!(account.used(), LARGE);
        drop(second);
        assert_eq!(account.used(), 0);
    }
}
