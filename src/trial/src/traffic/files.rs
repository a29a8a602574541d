//! Merges capture files by time: the rotated files of one tcpdump, and the files of several
//! machines.
//!
//! The machines' clocks need to agree only roughly, because `order` then sorts by zxid.

use std::collections::{HashSet, VecDeque};
use std::fmt::Display;
use std::fs::File;
use std::mem;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use capture::{Packets, Segment};
use tools::Error;
use tools::common::progress::Progress;

pub(super) struct CaptureFiles<'a> {
    /// The files that are not open yet, in the order of their first segments.
    waiting: VecDeque<(Duration, &'a Path)>,
    open: Vec<OpenFile<'a>>,
    read_bytes: u64,
    progress: Progress,
}

struct OpenFile<'a> {
    path: &'a Path,
    packets: Packets<'static>,
    next: Segment,
    /// The connections that this file has shown first, by their two ends. A client on a member's
    /// machine is also in the file of the member that it is connected to, and must count once.
    connections: HashSet<(SocketAddr, SocketAddr)>,
}

impl<'a> CaptureFiles<'a> {
    pub(super) fn new(paths: &'a [PathBuf]) -> Result<Self, Error> {
        let mut waiting = Vec::new();
        let mut bytes = 0;
        for path in paths {
            waiting.extend(OpenFile::new(path)?.map(|file| (file.next.time, file.path)));
            bytes += path.metadata()?.len();
        }

        waiting.sort();
        waiting.dedup();
        Ok(CaptureFiles {
            waiting: waiting.into(),
            open: Vec::new(),
            read_bytes: 0,
            progress: Progress::bytes("reading the capture", bytes),
        })
    }

    pub(super) fn next_segment(&mut self) -> Result<Option<Segment>, Error> {
        while let Some(index) = self.earliest()? {
            let is_first_copy = self.claim_connection(index);
            let segment = self.advance(index)?;
            if is_first_copy {
                return Ok(Some(segment));
            }
        }
        Ok(None)
    }

    /// The index of the file with the earliest segment. Opens a file when its time has come.
    fn earliest(&mut self) -> Result<Option<usize>, Error> {
        while let Some(&(begin, path)) = self.waiting.front()
            && self.open.iter().all(|file| begin < file.next.time)
        {
            self.waiting.pop_front();
            self.open.extend(OpenFile::new(path)?);
        }
        Ok((0..self.open.len()).min_by_key(|index| self.open[*index].next.time))
    }

    /// Gives a file the connection of its next segment. Returns false if another file has that
    /// connection.
    fn claim_connection(&mut self, index: usize) -> bool {
        if self.open.len() + self.waiting.len() == 1 {
            return true;
        }

        let Segment { from, to, .. } = self.open[index].next;
        let ends = (from.min(to), from.max(to));
        match self
            .open
            .iter()
            .position(|file| file.connections.contains(&ends))
        {
            Some(owner) => owner == index,
            None => self.open[index].connections.insert(ends),
        }
    }

    fn advance(&mut self, index: usize) -> Result<Segment, Error> {
        let file = &mut self.open[index];
        let before = file.packets.position();
        let following = file.packets.next_segment().map_err(in_file(file.path))?;
        self.read_bytes += file.packets.position() - before;
        self.progress.at(self.read_bytes);
        Ok(match following {
            Some(following) => mem::replace(&mut file.next, following),
            None => self.open.remove(index).next,
        })
    }
}

impl<'a> OpenFile<'a> {
    /// Opens a capture, and reads the first segment. Returns `None` for a file without a segment.
    fn new(path: &'a Path) -> Result<Option<Self>, Error> {
        let file = File::open(path).map_err(in_file(path))?;
        let mut packets = Packets::new(file).map_err(in_file(path))?;
        let first = packets.next_segment().map_err(in_file(path))?;
        Ok(first.map(|next| OpenFile {
            path,
            packets,
            next,
            connections: HashSet::new(),
        }))
    }
}

fn in_file<E: Display>(path: &Path) -> impl Fn(E) -> Error {
    move |error| Error::wrong(format!("{}: {error}", path.display()))
}
