//! The framing of RocksDB's MANIFEST files. See RocksDB's `db/log_format.h`.

use std::fs;
use std::path::Path;

use crate::StorageError;

const BLOCK_BYTES: usize = 32 << 10;
const HEADER_BYTES: usize = 7;
const RECYCLED_WAL_TYPES: [u8; 6] = [5, 6, 7, 8, 11, 131];

/// Fails if the manifest would make RocksDB hang. Call before opening the database in `db`. RocksDB
/// loops forever if damage gives a record of the manifest a type that belongs in a recycled WAL.
/// RocksDB reports all other damage itself, including unreadable files.
pub(super) fn check(db: &Path) -> Result<(), StorageError> {
    let name = fs::read_to_string(db.join("CURRENT")).unwrap_or_default();
    let place = db.join(name.trim());
    let manifest = fs::read(&place).unwrap_or_default();

    for block in manifest.chunks(BLOCK_BYTES) {
        let mut end = 0;
        // A header has a checksum, a length and a type. Type 0 is preallocated space.
        while let Some(&[.., low, high, kind @ 1..=u8::MAX]) = block.get(end..end + HEADER_BYTES) {
            if RECYCLED_WAL_TYPES.contains(&kind) {
                let why = "a record has an invalid type";
                return Err(StorageError::damaged("the manifest", &place, why));
            }
            end += HEADER_BYTES + usize::from(u16::from_le_bytes([low, high]));
        }
    }
    Ok(())
}
