//! A queue of byte strings in one buffer, so that a request costs no allocation.

const LENGTH_BYTES: usize = size_of::<usize>();

#[derive(Default)]
pub(crate) struct Queue {
    bytes: Vec<u8>,
    head: usize,
}

impl Queue {
    pub(crate) fn push(&mut self, entry: &[u8]) {
        // Compacts only when at least half of the buffer is dead, which keeps the cost per byte
        // constant.
        if self.head >= self.bytes.len() - self.head {
            self.bytes.drain(..self.head);
            self.head = 0;
        }
        self.bytes.extend_from_slice(&entry.len().to_ne_bytes());
        self.bytes.extend_from_slice(entry);
    }

    pub(crate) fn front(&self) -> Option<&[u8]> {
        let (length, rest) = self.bytes[self.head..].split_first_chunk()?;
        Some(&rest[..usize::from_ne_bytes(*length)])
    }

    pub(crate) fn pop(&mut self) -> Option<&[u8]> {
        let start = self.head + LENGTH_BYTES;
        self.head = start + self.front()?.len();
        Some(&self.bytes[start..self.head])
    }
}
