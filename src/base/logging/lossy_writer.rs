//! Writes log lines without blocking for long. The log's reader may hang, and every thread logs, sometimes while all
//! other threads are waiting. Lines are dropped in that case, and the number of dropped lines is logged once writing
//! resumes.

use std::io::{self, Write};
use std::os::fd::AsFd;
use std::time::Duration;

use crate::time::WallTime;
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use super::{EventText, Line, LogFormat, MY_ID};

/// How long a write waits for the reader. A healthy reader has made progress by then.
pub(super) const WRITE_TIMEOUT: Duration = Duration::from_secs(1);
/// A pipe that polls as writable accepts this many bytes without blocking.
const PIECE_BYTES: usize = 4096;

pub(super) struct LossyWriter<W> {
    out: W,
    shape: LogFormat,
    timeout: Duration,
    /// Lines dropped since the last successful write.
    lost: u64,
}

impl<W: Write + AsFd> LossyWriter<W> {
    pub(crate) fn new(out: W, shape: LogFormat, timeout: Duration) -> LossyWriter<W> {
        LossyWriter {
            out,
            shape,
            timeout,
            lost: 0,
        }
    }

    /// Writes a line. Returns false if the destination does not become writable.
    fn put(&mut self, line: &[u8]) -> io::Result<bool> {
        let timeout = match self.lost {
            0 => self.timeout,
            _ => Duration::ZERO,
        };
        for piece in line.chunks(PIECE_BYTES) {
            if !has_space(&self.out, timeout) {
                return Ok(false);
            }
            self.out.write_all(piece)?;
        }
        Ok(true)
    }
}

impl<W: Write + AsFd> Write for LossyWriter<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        // A full disk must not cost the line on stderr too.
        let _ = super::file::append(line);
        if self.lost > 0 && self.put(lost_lines(self.lost, self.shape).as_bytes())? {
            self.lost = 0;
        }
        if self.lost > 0 || !self.put(line)? {
            self.lost += 1;
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

fn has_space(out: &impl AsFd, timeout: Duration) -> bool {
    let mut polled = [PollFd::new(out.as_fd(), PollFlags::POLLOUT)];
    let timeout = PollTimeout::try_from(timeout).unwrap_or(PollTimeout::MAX);
    loop {
        match poll(&mut polled, timeout) {
            Err(Errno::EINTR) => {}
            ready => return ready != Ok(0),
        }
    }
}

fn lost_lines(lost: u64, shape: LogFormat) -> String {
    let said = EventText {
        message: format!("{lost} lines are missing here: the log's reader did not keep up"),
        ..EventText::default()
    };
    let line = Line {
        time: WallTime::now(),
        my_id: MY_ID.get().copied(),
        level: "WARN",
        thread: "log",
        logger: module_path!(),
        number: line!(),
        said: &said,
    };
    let mut text = String::new();
    // Writing to a string cannot fail.
    let _ = match shape {
        LogFormat::Text => line.text(&mut text),
        LogFormat::Json => line.json(&mut text),
    };
    text
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::io::Read;

    use super::*;

    #[test]
    fn lines_are_dropped_while_the_reader_hangs() {
        let (mut reader, writer) = io::pipe().unwrap();
        let mut log = LossyWriter::new(writer, LogFormat::Text, Duration::ZERO);
        // More than fits into a pipe.
        for _ in 0..300 {
            log.write_all(&[b'x'; 1000]).unwrap();
        }
        let lost = log.lost;
        assert!((1..300).contains(&lost), "{lost}");
        let mut read = vec![0; (300 - lost as usize) * 1000];
        reader.read_exact(&mut read).unwrap();
        log.write_all(b"again\n").unwrap();
        drop(log);
        let mut rest = String::new();
        reader.read_to_string(&mut rest).unwrap();
        assert!(
            rest.contains(&format!(" {lost} lines are missing")),
            "{rest}"
        );
        assert!(rest.ends_with("\nagain\n"), "{rest}");
    }
}
