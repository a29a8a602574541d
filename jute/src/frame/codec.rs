//! Framing for tokio-util.

use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio_util::codec::{Decoder, Encoder};

use super::{FrameError, HEADER_LEN, length};

/// Frames of at most `frame_len_max` bytes in both directions.
#[derive(Debug, Clone, Copy)]
pub struct FrameCodec {
    frame_len_max: usize,
}

impl FrameCodec {
    pub const fn new(frame_len_max: usize) -> Self {
        FrameCodec { frame_len_max }
    }
}

impl Decoder for FrameCodec {
    type Item = Bytes;
    type Error = io::Error;

    fn decode(&mut self, src: &mut BytesMut) -> io::Result<Option<Bytes>> {
        let Some(length) = length(src, self.frame_len_max)? else {
            return Ok(None);
        };
        let missing = (HEADER_LEN + length).saturating_sub(src.len());
        if missing > 0 {
            src.reserve(missing);
            return Ok(None);
        }

        src.advance(HEADER_LEN);
        Ok(Some(src.split_to(length).freeze()))
    }
}

impl<T: AsRef<[u8]>> Encoder<T> for FrameCodec {
    type Error = io::Error;

    fn encode(&mut self, frame: T, dst: &mut BytesMut) -> io::Result<()> {
        let frame = frame.as_ref();
        if frame.len() > self.frame_len_max {
            return Err(FrameError::TooLong {
                length: frame.len(),
                max: self.frame_len_max,
            }
            .into());
        }

        dst.reserve(HEADER_LEN + frame.len());
        dst.put_slice(&header(frame.len())?);
        dst.put_slice(frame);
        Ok(())
    }
}

#[inline]
fn header(length: usize) -> Result<[u8; HEADER_LEN], FrameError> {
    let length = i32::try_from(length).map_err(|_| FrameError::TooLong {
        length,
        max: i32::MAX as usize,
    })?;
    Ok(length.to_be_bytes())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn bad_length_allocates_nothing() {
        let mut src = BytesMut::from(&i32::MAX.to_be_bytes()[..]);
        let capacity = src.capacity();
        let error = FrameCodec::new(1024).decode(&mut src).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        assert_eq!(src.capacity(), capacity, "the buffer grew");
    }

    #[test]
    fn codec_round_trip_byte_by_byte() {
        let mut codec = FrameCodec::new(16);
        let mut wire = BytesMut::new();
        codec.encode(&b"first"[..], &mut wire).unwrap();
        codec.encode(&b""[..], &mut wire).unwrap();
        codec.encode(&b"third"[..], &mut wire).unwrap();
        codec.encode([0; 17], &mut wire).unwrap_err();

        let mut src = BytesMut::new();
        let mut frames = Vec::new();
        for byte in wire {
            src.put_u8(byte);
            frames.extend(codec.decode(&mut src).unwrap());
        }
        assert_eq!(frames, [&b"first"[..], b"", b"third"]);
    }
}
