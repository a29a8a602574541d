//! Joins the segments of one direction of a connection into frames.
//!
//! Missing bytes may still be retransmitted. They are a gap once the receiver has acknowledged
//! them. After a gap, and at the start of a capture, reading resumes at the first segment that
//! consists of whole frames.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

const LENGTH_BYTES: usize = 4;
const FRAME_BYTES: RangeInclusive<usize> = 8..=256 << 20;
/// The number of segments that may wait for a retransmission.
const WAITING_MAX: usize = 4096;

#[derive(Debug, PartialEq)]
pub(crate) enum Piece {
    Frame(Vec<u8>),
    Gap,
}

#[derive(Default)]
pub(crate) struct Stream {
    /// The sequence number of the next byte, extended so that it does not wrap.
    next: Option<i64>,
    /// The segments after missing bytes.
    waiting: BTreeMap<i64, Vec<u8>>,
    /// The beginning of the next frame. `None` while it is unknown where frames begin.
    partial: Option<Vec<u8>>,
}

impl Stream {
    /// Starts the stream at the SYN with this sequence number, so that the first frame's start is
    /// known.
    pub(crate) fn begin(&mut self, sequence: u32) {
        if self.next.is_none() {
            self.next = Some(i64::from(sequence) + 1);
            self.partial = Some(Vec::new());
        }
    }

    /// Takes a segment's data, and returns the frames that are now complete. If too many segments
    /// wait for a retransmission, the missing bytes before this segment become a gap.
    pub(crate) fn receive(&mut self, sequence: u32, payload: &[u8]) -> Vec<Piece> {
        if payload.is_empty() {
            return Vec::new();
        }

        let next = *self.next.get_or_insert(sequence.into());
        let start = extend(sequence, next);
        let known = self.waiting.entry(start).or_default();
        if payload.len() > known.len() {
            *known = payload.to_vec();
        }

        let lost_until = if self.waiting.len() > WAITING_MAX {
            start
        } else {
            next
        };
        self.deliver(lost_until)
    }

    /// Takes the receiver's acknowledgement, and delivers the waiting segments up to there.
    /// Acknowledged bytes that the capture lacks become a gap.
    pub(crate) fn acknowledge(&mut self, sequence: u32) -> Vec<Piece> {
        self.next
            .map_or_else(Vec::new, |next| self.deliver(extend(sequence, next)))
    }

    /// Gives up waiting for retransmissions.
    pub(crate) fn finish(&mut self) -> Vec<Piece> {
        self.deliver(i64::MAX)
    }

    /// Reads the segments that are next in order, or that begin at `lost_until` or earlier.
    fn deliver(&mut self, lost_until: i64) -> Vec<Piece> {
        let mut pieces = Vec::new();
        while let Some(next) = self.next
            && let Some(first) = self.waiting.first_entry()
            && *first.key() <= next.max(lost_until)
        {
            let (start, payload) = first.remove_entry();
            if start > next {
                self.partial = None;
                pieces.push(Piece::Gap);
            }

            let repeated = (next - start).max(0) as usize;
            if repeated < payload.len() {
                self.next = Some(start + payload.len() as i64);
                self.split_frames(&payload[repeated..], &mut pieces);
            }
        }
        pieces
    }

    /// Appends bytes that are next in order, and emits the complete frames. Emits a gap if the
    /// start of a frame is unknown, or a length is invalid.
    fn split_frames(&mut self, bytes: &[u8], pieces: &mut Vec<Piece>) {
        let Some(mut buffer) = self
            .partial
            .take()
            .or_else(|| begins_frame(bytes).then(Vec::new))
        else {
            return pieces.push(Piece::Gap);
        };

        buffer.extend_from_slice(bytes);
        let mut rest = &buffer[..];
        while let Some(frame) = take_frame(&mut rest) {
            pieces.push(Piece::Frame(frame.to_vec()));
        }

        if rest.len() >= LENGTH_BYTES && frame_length(rest).is_none() {
            return pieces.push(Piece::Gap);
        }
        self.partial = Some(if rest.len() < buffer.len() {
            rest.to_vec()
        } else {
            buffer
        });
    }
}

/// The number closest to `near` whose low bits are `sequence`.
fn extend(sequence: u32, near: i64) -> i64 {
    near + i64::from(sequence.wrapping_sub(near as u32) as i32)
}

/// Whether a segment consists of whole frames, or of a length alone, as the C client sends it.
fn begins_frame(mut bytes: &[u8]) -> bool {
    if bytes.len() == LENGTH_BYTES {
        return frame_length(bytes).is_some();
    }
    while take_frame(&mut bytes).is_some() {}
    bytes.is_empty()
}

fn take_frame<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = frame_length(bytes)?;
    bytes
        .split_off(..LENGTH_BYTES + length)?
        .get(LENGTH_BYTES..)
}

fn frame_length(bytes: &[u8]) -> Option<usize> {
    let length = u32::from_be_bytes(*bytes.first_chunk()?) as usize;
    FRAME_BYTES.contains(&length).then_some(length)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FRAME: &[u8] = b"\0\0\0\x08abcdefgh";

    fn frame() -> Piece {
        Piece::Frame(b"abcdefgh".to_vec())
    }

    #[test]
    fn reordered_and_overlapping_segments_are_joined_across_the_wrap() {
        let mut stream = Stream::default();
        stream.begin(u32::MAX - 3);
        assert_eq!(stream.receive(2, &FRAME[5..]), []);
        assert_eq!(stream.receive(u32::MAX - 2, &FRAME[..7]), [frame()]);
        assert_eq!(stream.receive(u32::MAX - 2, FRAME), []);
    }

    #[test]
    fn missing_bytes_are_a_gap_once_they_are_acknowledged() {
        let mut stream = Stream::default();
        stream.begin(0);
        assert_eq!(stream.receive(1, &FRAME[..6]), []);
        assert_eq!(stream.receive(13, FRAME), []);
        assert_eq!(stream.acknowledge(7), []);
        assert_eq!(stream.acknowledge(25), [Piece::Gap, frame()]);
    }

    #[test]
    fn capture_may_begin_within_a_frame() {
        let mut stream = Stream::default();
        assert_eq!(stream.receive(2, &FRAME[2..]), [Piece::Gap]);
        assert_eq!(stream.receive(12, &FRAME[..4]), []);
        assert_eq!(stream.receive(16, &FRAME[4..]), [frame()]);
    }
}
