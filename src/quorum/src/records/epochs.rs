//! Shares the member's small files in `dataDir` between threads, so that a reader never waits for
//! the disk.

use base::locks::{Mutex, Rank};
use storage::Epochs;

/// Two copies of [`Epochs`]: one for the writer, and one for readers.
pub(crate) struct SharedEpochs {
    /// The copy that writes the files. Locked during file I/O.
    writer: Mutex<Epochs>,
    /// A copy as of the last complete write. A leaf lock.
    written: Mutex<Epochs>,
}

impl SharedEpochs {
    pub(crate) fn new(epochs: Epochs) -> SharedEpochs {
        SharedEpochs {
            written: Mutex::new(epochs.clone()),
            writer: Rank::AboveLeaves.mutex(epochs),
        }
    }

    pub(crate) fn read<T>(&self, read: impl FnOnce(&Epochs) -> T) -> T {
        read(&self.written.lock())
    }

    /// Runs `write` on the files, and then publishes the new values to readers. Blocks for as long
    /// as `dataDir` hangs.
    pub(crate) fn write<T>(&self, write: impl FnOnce(&mut Epochs) -> T) -> T {
        let mut epochs = self.writer.lock();
        let result = write(&mut epochs);
        self.written.lock().clone_from(&epochs);
        result
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use base::ids::Zxid;

    use super::*;

    #[test]
    fn reader_does_not_wait_for_a_write() {
        let dir = tempfile::tempdir().unwrap();
        let shared = SharedEpochs::new(Epochs::open(dir.path()).unwrap());
        shared.write(|epochs| {
            epochs.note_committed(Zxid(7));
            assert_eq!(shared.read(Epochs::committed), None);
        });
        assert_eq!(shared.read(Epochs::committed), Some(Zxid(7)));
    }
}
