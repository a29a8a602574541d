//! A queue of unsent bytes, some of which are shared with other connections.
//!
//! Responses are encoded into the tail, a plain buffer, and usually the tail is all there is.
//! Segments precede the tail only if the socket was full, or if the output includes shared bytes.
//! They are sent with vectored writes.

use std::cell::Cell;
use std::collections::VecDeque;
use std::io::{self, IoSlice};

use datatree::tree::value::SharedValue;

use super::sink::Sink;
use super::xid64::Xid64;
use crate::events::EventCursor;

/// A buffer that has grown beyond this is freed instead of reused.
const SPARE_BYTES_MAX: usize = 256 << 10;
/// A connection without unsent output keeps at most this buffer, which is not charged.
const IDLE_BYTES_MAX: usize = 64 << 10;
/// Maximum slices per vectored write.
const SLICES_MAX: usize = 64;
/// After this many chunks of shared events, a send yields to other connections.
const EVENT_CHUNKS_MAX: usize = 4;

thread_local! {
    /// The buffer that this thread sent last, for the next connection that needs one.
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Frees this thread's spare send buffer.
pub fn free_spare_buffer() {
    SPARE.take();
}

/// Keeps a buffer as this thread's spare, unless the buffer is unallocated or too large.
fn recycle(mut buffer: Vec<u8>) {
    if (1..=SPARE_BYTES_MAX).contains(&buffer.capacity()) {
        buffer.clear();
        SPARE.set(buffer);
    }
}

/// A queue of unsent bytes: the segments in order, and then the tail.
#[derive(Default)]
pub(crate) struct Segments {
    /// The segments before the tail. No segment is empty.
    queue: VecDeque<Segment>,
    /// The sums of [`Segment::len`] and [`Segment::own_bytes`] over `queue`.
    queued_bytes: usize,
    queued_own_bytes: usize,
    tail: Vec<u8>,
}

enum Segment {
    /// A buffer, and the offset of its first unsent byte.
    Owned(Vec<u8>, usize),
    /// A znode's data or child list.
    Value(SharedValue),
    /// Copied into an owned segment, one chunk at a time, once everything before it is sent.
    Events(EventCursor),
}

/// The outcome of [`Segments::send`].
#[derive(Clone, Copy, Default)]
pub(crate) struct Progress {
    pub bytes: usize,
    pub is_full: bool,
}

impl Segment {
    /// The unsent bytes, or `None` if they are not contiguous.
    fn as_slice(&self) -> Option<&[u8]> {
        match self {
            Segment::Owned(buffer, start) => Some(&buffer[*start..]),
            Segment::Value(value) => Some(value),
            Segment::Events(_) => None,
        }
    }

    #[inline]
    fn len(&self) -> usize {
        match self {
            Segment::Events(cursor) => cursor.len(),
            _ => self.as_slice().map_or(0, <[u8]>::len),
        }
    }

    /// The memory of this segment that no other connection shares.
    #[inline]
    fn own_bytes(&self) -> usize {
        match self {
            Segment::Owned(buffer, _) => buffer.capacity(),
            Segment::Value(_) => 0,
            Segment::Events(cursor) => cursor.own_bytes(),
        }
    }

    fn advance(&mut self, bytes: usize) {
        match self {
            Segment::Owned(_, start) => *start += bytes,
            Segment::Value(value) => value.advance(bytes),
            Segment::Events(_) => unreachable!("events are copied before they are sent"),
        }
    }
}

impl Segments {
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.queued_bytes + self.tail.len()
    }

    #[inline]
    pub(super) fn own_bytes(&self) -> usize {
        self.queue.capacity() * size_of::<Segment>() + self.queued_own_bytes + self.tail.capacity()
    }

    /// The charged memory that these segments keep alive, including shared values and events.
    pub(super) fn retained_bytes(&self) -> usize {
        let shared = self.queue.iter().map(|segment| match segment {
            Segment::Owned(..) => 0,
            Segment::Value(value) => value.charged_bytes(),
            Segment::Events(cursor) => cursor.events.bytes(),
        });
        self.own_bytes() + shared.sum::<usize>()
    }

    #[inline]
    pub(super) fn tail(&mut self) -> &mut Vec<u8> {
        &mut self.tail
    }

    /// Takes the thread's spare buffer if the tail has none.
    #[inline]
    pub(super) fn adopt_spare(&mut self) {
        if self.tail.capacity() == 0 {
            self.tail = SPARE.take();
        }
    }

    /// Inserts shared values into the tail without copying them. The offsets must ascend. The tail
    /// becomes segments, which alternate with the values.
    pub(super) fn splice(&mut self, values: impl Iterator<Item = (usize, SharedValue)>) {
        let mut start = 0;
        for (offset, value) in values {
            if offset > start {
                self.push(Segment::Owned(self.tail[start..offset].to_vec(), 0));
            }
            self.push(Segment::Value(value));
            start = offset;
        }
        self.seal_tail(start);
    }

    pub(super) fn push_events(&mut self, cursor: EventCursor) {
        self.seal_tail(0);
        if cursor.len() > 0 {
            self.push(Segment::Events(cursor));
        }
    }

    /// Takes all bytes. Leaves a small spare buffer as the new tail: a thread that responds to many
    /// connections would otherwise allocate for each.
    pub(super) fn take(&mut self) -> Segments {
        let taken = std::mem::take(self);
        self.adopt_spare();
        if self.tail.capacity() > IDLE_BYTES_MAX {
            self.seal_tail(0);
        }
        taken
    }

    /// Gives 64-bit xids to the frames that lack them. Shared bytes stay shared. The segments at
    /// the front that an earlier send has widened, and the socket did not accept, stay as they are.
    #[cold]
    pub(super) fn widen(&mut self, xids: &mut Xid64) {
        let mut widened_bytes = std::mem::take(&mut xids.widened_bytes);
        let Segments { queue, tail, .. } = std::mem::take(self);

        for mut segment in queue {
            if widened_bytes > 0 {
                widened_bytes -= segment.len();
            } else {
                match &mut segment {
                    Segment::Owned(buffer, start) => {
                        segment = Segment::Owned(xids.widen(&buffer[*start..]), 0);
                    }
                    Segment::Value(value) => xids.pass(value.len()),
                    Segment::Events(cursor) => cursor.widen(),
                }
            }
            self.push(segment);
        }

        self.tail = xids.widen(&tail);
        recycle(tail);
    }

    /// Puts `earlier` before all other bytes.
    pub(super) fn prepend(&mut self, mut earlier: Segments) {
        earlier.seal_tail(0);
        self.seal_tail(0);
        for segment in std::mem::replace(self, earlier).queue {
            self.push(segment);
        }
    }

    /// Sends and removes bytes until none are left, the socket is full, or it is time to yield.
    /// `last`: no bytes will follow these.
    pub(crate) fn send(&mut self, sink: &dyn Sink, last: bool) -> io::Result<Progress> {
        let mut progress = Progress::default();
        let mut event_chunks = 0;
        while self.len() > 0 && !progress.is_full {
            let result = match self.queue.front() {
                None => sink.try_send(&self.tail, last),
                Some(Segment::Events(_)) if event_chunks == EVENT_CHUNKS_MAX => break,
                Some(Segment::Events(_)) => {
                    event_chunks += 1;
                    self.copy_events();
                    continue;
                }
                Some(_) => self.send_vectored(sink, last),
            };

            match result {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(bytes) => {
                    progress.bytes += bytes;
                    self.advance(bytes);
                }
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => progress.is_full = true,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        Ok(progress)
    }

    /// Sends the leading segments, and the tail if that follows them, with one system call. Stops
    /// before shared events, and after [`SLICES_MAX`] slices.
    fn send_vectored(&self, sink: &dyn Sink, last: bool) -> io::Result<usize> {
        let tail = (!self.tail.is_empty()).then_some(&self.tail[..]);
        let contiguous = self.queue.iter().map(Segment::as_slice).chain([tail]);

        let mut slices = [IoSlice::new(&[]); SLICES_MAX];
        let mut count = 0;
        let mut bytes = 0;
        for (slot, slice) in slices.iter_mut().zip(contiguous.map_while(|slice| slice)) {
            *slot = IoSlice::new(slice);
            count += 1;
            bytes += slice.len();
        }

        sink.try_send_vectored(&slices[..count], last && bytes == self.len())
    }

    /// Moves the next chunk of the events at the front into a segment before them.
    fn copy_events(&mut self) {
        let Some(Segment::Events(cursor)) = self.queue.front_mut() else {
            unreachable!("the caller found events at the front");
        };
        let chunk = cursor.next_chunk();
        if cursor.len() == 0 {
            self.pop();
        }
        self.queued_own_bytes += chunk.capacity();
        self.queue.push_front(Segment::Owned(chunk, 0));
    }

    /// Removes bytes that were sent.
    fn advance(&mut self, mut bytes: usize) {
        while bytes > 0
            && let Some(front) = self.queue.front_mut()
        {
            let part = bytes.min(front.len());
            front.advance(part);
            self.queued_bytes -= part;
            bytes -= part;
            if front.len() == 0 {
                self.pop();
            }
        }

        if bytes > 0 {
            self.seal_tail(bytes);
        }
    }

    /// Turns the tail from `start` on into a segment, and leaves the tail without a buffer.
    fn seal_tail(&mut self, start: usize) {
        let buffer = std::mem::take(&mut self.tail);
        let bytes = &buffer[start..];
        if bytes.len() > buffer.capacity() / 2 {
            return self.push(Segment::Owned(buffer, start));
        }

        // The segment may wait for long, so do not let it hold a mostly empty buffer.
        if !bytes.is_empty() {
            self.push(Segment::Owned(bytes.to_vec(), 0));
        }
        recycle(buffer);
    }

    fn push(&mut self, segment: Segment) {
        self.queued_bytes += segment.len();
        self.queued_own_bytes += segment.own_bytes();
        self.queue.push_back(segment);
    }

    /// Removes the first segment, whose bytes are all consumed.
    fn pop(&mut self) {
        let segment = self.queue.pop_front().expect("the caller found a segment");
        assert_eq!(segment.len(), 0);
        self.queued_own_bytes -= segment.own_bytes();
    }
}
