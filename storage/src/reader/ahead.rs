//! Read-ahead for direct reads. The kernel does none for them.
//!
//! A *stream* remembers where a read ended. If a later read starts there, the reader is sequential, and the reads that it
//! will make next are made in the background: first one, and twice as many with each further sequential read. Their
//! results wait in the stream. A read ahead that fails only ends its stream, and the reader then reads for itself.
//!
//! [`ReadAhead`] decides and holds the results. It does no I/O and reads no clock.

use super::{ColdRecords, Reading};
use crate::index::Place;
use crate::read_plan::ColdRead;
use std::collections::VecDeque;
use std::task::{Poll, Waker};

/// The most reads by which one stream is ahead...
const DEPTH_MAX: usize = 8;
/// ... and the memory from which it starts no further one.
const STREAM_BYTES_MAX: usize = 8 << 20;
/// The most streams. More readers than this keep the disk busy without read-ahead.
const STREAMS_MAX: usize = 64;
/// A stream ends when the clock has advanced by this much since its last demand read.
const IDLE_TICKS_MAX: u64 = 512;
/// Read-ahead starts only while a shard has fewer reads in progress than this: it fills gaps, and delays no demand read.
const IN_PROGRESS_MAX: usize = 2;
/// The depth while the disk is busy. Reads take turns then, so a deeper stream would only touch more new memory.
const BUSY_DEPTH_MAX: usize = 2;

/// Records, and the offset after them.
type Records = (ColdRecords, i64);

/// What a [`Reading`] is to the read-ahead.
#[derive(Clone, Copy, Default)]
pub(super) enum Role {
    /// It neither continues a stream nor starts one.
    #[default]
    Untracked,
    /// A reader waits for it. `depth` is that of the stream that goes on from its end.
    Demand { depth: usize, purges: u64 },
    /// It is made in advance, with `bytes` of the budget.
    Ahead { stream: u64, bytes: usize },
}

struct Stream {
    id: u64,
    /// The plan and the bounds of the last demand read. Nothing beyond them is read ahead.
    segment: ColdRead,
    limit: i64,
    max_bytes: usize,
    /// The offset at which the reader is expected.
    offset: i64,
    /// The results from that offset on.
    ready: VecDeque<Records>,
    /// Where the last of them ends.
    end: Place,
    /// How many results it may hold.
    depth: usize,
    is_reading: bool,
    waiter: Option<Waker>,
    last_used: u64,
}

impl Stream {
    fn memory(&self) -> usize {
        self.ready.iter().map(|(records, _)| records.memory()).sum()
    }

    /// Whether it wants another read. The end of the written part is left out: it is usually in the tail.
    fn wants_more(&self, depth_max: usize) -> bool {
        !self.is_reading
            && self.ready.len() < self.depth.min(depth_max)
            && self.memory() < STREAM_BYTES_MAX
            && self.end.offset < self.limit
            && self.end.position.saturating_add(self.max_bytes as u64) < self.segment.bytes
    }
}

/// The streams of the shards that share a buffer pool.
#[derive(Default)]
pub(super) struct ReadAhead {
    streams: Vec<Stream>,
    /// Advances with each demand read and each new stream, which it numbers.
    clock: u64,
    /// Counts the calls of [`purge`](Self::purge).
    purges: u64,
    /// The budget of the reads ahead that are in progress.
    reading_bytes: usize,
    /// Memory for all results that wait or are being read. The buffer pool keeps that much less meanwhile.
    bytes_max: usize,
}

impl ReadAhead {
    pub fn new(bytes_max: usize) -> ReadAhead {
        ReadAhead { bytes_max, ..ReadAhead::default() }
    }

    /// Bytes of memory in use.
    pub fn memory(&self) -> usize {
        self.reading_bytes + self.streams.iter().map(Stream::memory).sum::<usize>()
    }

    /// Starts a demand read. Returns its result if that was read ahead, and is pending while it is being read.
    pub fn take(&mut self, reading: &mut Reading, waker: &Waker) -> Poll<Option<Records>> {
        if reading.read.is_cached() {
            // The kernel reads ahead for this reader from now on.
            self.end_streams(|stream| {
                (stream.offset, &stream.segment.location) == (reading.offset, &reading.read.location)
            });
            return Poll::Ready(None);
        }
        self.clock += 1;
        let clock = self.clock;
        self.end_streams(|stream| clock - stream.last_used > IDLE_TICKS_MAX);
        reading.role = Role::Demand { depth: 0, purges: self.purges };
        let (segment, offset) = (&reading.read, reading.offset);
        let continues = |stream: &&mut Stream| {
            (stream.offset, stream.segment.cuts, &stream.segment.location) == (offset, segment.cuts, &segment.location)
                // Of two readers at one offset, the second reads for itself.
                && stream.waiter.as_ref().is_none_or(|waiter| waiter.will_wake(waker))
        };
        let Some(stream) = self.streams.iter_mut().find(continues) else { return Poll::Ready(None) };
        stream.last_used = clock;
        if stream.ready.is_empty() && stream.is_reading {
            stream.waiter = Some(waker.clone());
            return Poll::Pending;
        }
        let (id, depth) = (stream.id, (2 * stream.depth).clamp(1, DEPTH_MAX));
        let fits = |(records, end_offset): &mut Records| {
            *end_offset <= reading.limit
                && records.len() <= reading.max_bytes
                && records.memory() <= segment.memory_for(reading.max_bytes)
        };
        if let Some(found) = stream.ready.front_mut().is_some_and(fits).then(|| stream.ready.pop_front()) {
            let (records, end_offset) = found.expect("the stream has a result");
            stream.segment.clone_from(segment);
            (stream.limit, stream.max_bytes) = (reading.limit, reading.max_bytes);
            (stream.offset, stream.depth) = (end_offset, depth);
            return Poll::Ready(Some((records, end_offset)));
        }
        let ready_bytes: u64 = stream.ready.iter().map(|(records, _)| records.len() as u64).sum();
        reading.read.start = Some(Place { offset, position: stream.end.position - ready_bytes });
        // A reader whose bounds have shrunk starts over, because its results were read in vain.
        let depth = if stream.ready.is_empty() { depth } else { 0 };
        reading.role = Role::Demand { depth, purges: self.purges };
        self.end_streams(|stream| stream.id == id);
        Poll::Ready(None)
    }

    /// The next read to make in advance, for the stream that has the fewest results.
    pub fn next(&mut self, in_progress: usize, is_disk_busy: bool) -> Option<Reading> {
        if in_progress >= IN_PROGRESS_MAX {
            return None;
        }
        let depth_max = if is_disk_busy { BUSY_DEPTH_MAX } else { DEPTH_MAX };
        let room = self.bytes_max - self.memory();
        let cost = |stream: &Stream| stream.segment.memory_for(stream.max_bytes);
        let wanting =
            self.streams.iter_mut().filter(|stream| stream.wants_more(depth_max) && cost(stream) <= room);
        let stream = wanting.min_by_key(|stream| (stream.ready.len(), stream.last_used))?;
        let segment = ColdRead { start: Some(stream.end), ..stream.segment.clone() };
        let mut reading = Reading::planned(segment, stream.end.offset, stream.limit, stream.max_bytes);
        reading.role = Role::Ahead { stream: stream.id, bytes: cost(stream) };
        self.reading_bytes += cost(stream);
        stream.is_reading = true;
        Some(reading)
    }

    /// A read has ended, with these records unless it has failed.
    pub fn finished(&mut self, reading: &Reading, records: Option<&ColdRecords>) {
        let usable = records.filter(|records| (1..=reading.max_bytes).contains(&records.len()));
        match (reading.role, usable.zip(reading.end)) {
            (Role::Demand { depth, purges }, Some((_, end))) if purges == self.purges => {
                self.start_stream(reading, end, depth);
            }
            (Role::Demand { .. } | Role::Untracked, _) => {}
            (Role::Ahead { stream: id, bytes }, found) => {
                self.reading_bytes -= bytes;
                let Some((records, end)) = found else { return self.end_streams(|stream| stream.id == id) };
                let Some(stream) = self.streams.iter_mut().find(|stream| stream.id == id) else { return };
                assert!(records.memory() <= bytes, "a read ahead stays within its budget");
                stream.ready.push_back((records.clone(), end.offset));
                (stream.end, stream.is_reading) = (end, false);
                stream.waiter.take().into_iter().for_each(Waker::wake);
            }
        }
    }

    fn start_stream(&mut self, reading: &Reading, end: Place, depth: usize) {
        if self.streams.len() == STREAMS_MAX {
            let oldest = self.streams.iter().map(|stream| stream.last_used).min();
            self.end_streams(|stream| Some(stream.last_used) == oldest);
        }
        self.clock += 1;
        self.streams.push(Stream {
            id: self.clock,
            segment: reading.read.clone(),
            limit: reading.limit,
            max_bytes: reading.max_bytes,
            offset: end.offset,
            ready: VecDeque::new(),
            end,
            depth,
            is_reading: false,
            waiter: None,
            last_used: self.clock,
        });
    }

    /// Ends the streams of files that were truncated or removed. Demand reads in progress start no new ones.
    pub fn purge(&mut self, is_gone: impl Fn(&str) -> bool) {
        self.purges += 1;
        self.end_streams(|stream| is_gone(stream.segment.location.log_path()));
    }

    fn end_streams(&mut self, ends: impl Fn(&Stream) -> bool) {
        let ended = self.streams.extract_if(.., |stream| ends(stream));
        ended.filter_map(|stream| stream.waiter).for_each(Waker::wake);
    }
}

#[cfg(test)]
#[path = "ahead_tests.rs"]
mod tests;
