//! The file `ferrokeeper.identity`: a [`MemberRecord`] as text, after a line with the checksum of
//! that text.
//!
//! The checksum matters because a flipped bit would otherwise make a healthy member foreign.

use proto::additions::identity::MemberRecord;

pub(crate) fn encode(record: &MemberRecord) -> String {
    let text = record.encode();
    format!("{}\n{text}", checksum_line(&text))
}

pub(crate) fn decode(content: &[u8]) -> Option<MemberRecord> {
    let (first, text) = std::str::from_utf8(content).ok()?.split_once('\n')?;
    let record = MemberRecord::decode(text)?;
    (first == checksum_line(text)).then_some(record)
}

fn checksum_line(text: &str) -> String {
    format!("crc32={:08x}", crc32fast::hash(text.as_bytes()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn record_round_trips_and_every_bit_flip_is_detected() {
        let record = MemberRecord::decode("identity=ab\nconfirmed=true\nhad-data=1,2\n").unwrap();
        let good = encode(&record).into_bytes();
        assert_eq!(decode(&good), Some(record));
        for bit in 0..good.len() * 8 {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode(&bad), None, "bit {bit}");
        }
        assert_eq!(decode(b""), None);
    }
}
