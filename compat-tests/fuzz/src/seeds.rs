//! Material for seeds, and the format of an input that holds several messages.

const RECORDS: &str = include_str!("../../protocol/golden/records.txt");
const FILES: &str = include_str!("../../protocol/golden/files.txt");

/// Unlike a length, a separator survives the insertion or removal of bytes.
const SEPARATOR: u8 = 0xa5;

pub(crate) fn join(messages: &[Vec<u8>]) -> Vec<u8> {
    messages.join(&[SEPARATOR; 2][..])
}

pub(crate) fn split(input: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = Some(input);
    std::iter::from_fn(move || {
        let bytes = rest?;
        let end = bytes.windows(2).position(|pair| pair == [SEPARATOR; 2]);
        rest = end.map(|end| &bytes[end + 2..]);
        Some(&bytes[..end.unwrap_or(bytes.len())])
    })
}

/// What Java wrote, from the golden files: the last field of every line that begins with `kind`.
pub(crate) fn golden(kind: &str) -> Vec<Vec<u8>> {
    let lines = RECORDS.lines().chain(FILES.lines());
    let found: Vec<_> = lines
        .filter(|line| line.split(' ').next() == Some(kind))
        .filter_map(|line| from_hex(line.rsplit(' ').next()?))
        .collect();
    assert!(!found.is_empty(), "the golden files have no {kind}");
    found
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let byte = |at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok();
    (0..text.len()).step_by(2).map(byte).collect()
}

pub(crate) fn encoded(record: impl serde::Serialize) -> Vec<u8> {
    jute::to_vec(&record).expect("a seed is short")
}
