//! Length-prefixed frames: a four-byte length, then that many bytes.
//!
//! [`split`] is for a read loop that owns its buffer; `FrameCodec` is for a client that reads
//! responses one at a time. Both validate the length before allocating.

use std::io;

#[cfg(feature = "codec")]
pub use self::codec::FrameCodec;

#[cfg(feature = "codec")]
mod codec;

/// Size of a frame's length prefix.
pub const HEADER_LEN: usize = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    #[error("negative frame length {0}")]
    Negative(i32),
    #[error("frame of {length} bytes is above the limit of {max}")]
    TooLong { length: usize, max: usize },
}

impl From<FrameError> for io::Error {
    fn from(error: FrameError) -> Self {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

/// The length of the first frame in `buf`; `None` while the prefix is incomplete.
#[inline]
pub fn length(buf: &[u8], max: usize) -> Result<Option<usize>, FrameError> {
    let Some(header) = buf.first_chunk::<HEADER_LEN>() else {
        return Ok(None);
    };
    let claimed = i32::from_be_bytes(*header);
    let length = usize::try_from(claimed).map_err(|_| FrameError::Negative(claimed))?;
    if length > max {
        return Err(FrameError::TooLong { length, max });
    }
    Ok(Some(length))
}

/// A frame and the bytes after it.
pub type Split<'a> = (&'a [u8], &'a [u8]);

/// The first frame of `buf`; `None` while it is incomplete.
#[inline]
pub fn split(buf: &[u8], max: usize) -> Result<Option<Split<'_>>, FrameError> {
    let Some(length) = length(buf, max)? else {
        return Ok(None);
    };
    Ok(buf[HEADER_LEN..].split_at_checked(length))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn split_waits_for_the_whole_frame() {
        let bytes = [0, 0, 0, 3, 1, 2, 3, 9];
        for end in 0..7 {
            assert_eq!(split(&bytes[..end], 3).unwrap(), None);
        }
        assert_eq!(split(&bytes, 3).unwrap(), Some((&[1, 2, 3][..], &[9][..])));
    }

    #[test]
    fn bad_length_is_rejected_before_the_body_arrives() {
        let too_long = 4_i32.to_be_bytes();
        let error = FrameError::TooLong { length: 4, max: 3 };
        assert_eq!(split(&too_long, 3), Err(error));
        assert_eq!(
            split(&(-1_i32).to_be_bytes(), 3),
            Err(FrameError::Negative(-1))
        );
    }
}
