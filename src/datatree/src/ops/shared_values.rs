//! The large values of a response, which are referenced instead of copied into the output buffer.

use crate::tree::value::{SharedValue, Value};

/// The values that one response shares with the tree. Each value comes with the offset in the
/// output buffer at which it must be inserted. The offsets ascend.
#[derive(Default)]
pub struct SharedValues {
    list: Vec<(usize, SharedValue)>,
    bytes: usize,
}

impl SharedValues {
    /// The total length of the values.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Appends `value` from `start` on to the response in `out`, by reference if that part is long.
    #[inline]
    pub(super) fn put(&mut self, out: &mut Vec<u8>, value: &Value, start: usize) {
        match value.share(start) {
            None => out.extend_from_slice(&value[start..]),
            Some(shared) => {
                self.bytes += shared.len();
                self.list.push((out.len(), shared));
            }
        }
    }

    /// Removes the values that were added since [`SharedValues::bytes`] returned `bytes`.
    pub(super) fn truncate(&mut self, bytes: usize) {
        while self.bytes > bytes
            && let Some((_, value)) = self.list.pop()
        {
            self.bytes -= value.len();
        }
    }
}

impl IntoIterator for SharedValues {
    type Item = (usize, SharedValue);
    type IntoIter = std::vec::IntoIter<Self::Item>;

    fn into_iter(self) -> Self::IntoIter {
        self.list.into_iter()
    }
}
