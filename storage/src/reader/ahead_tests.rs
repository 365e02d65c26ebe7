//! When reads are made in advance, and that readers cannot tell.

use super::*;
use crate::batch::BatchBuilder;
use crate::compression::Codec;
use crate::disk::faulty::{Broken, FaultyDisk};
use crate::disk::{BLOCK, Disk, Open};
use crate::read_plan::SegmentLocation;
use crate::reader::{POOL_BYTES, ReadLimits, Segments};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Wake;

const LOG: &str = "topics/t/0.log";
const BYTES_MAX: usize = POOL_BYTES / 4 * 3;
const BATCHES: i64 = 100;
/// Two batches fit.
const MAX_BYTES: usize = 100_000;

/// An open segment of batches with one record each.
struct Lab {
    _directory: tempfile::TempDir,
    disk: FaultyDisk,
    segments: Segments,
    plan: ColdRead,
    batches: Vec<Vec<u8>>,
}

#[derive(Default)]
struct Flag(AtomicBool);

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Lab {
    fn new() -> Lab {
        let directory = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(directory.path());
        disk.make_dirs("topics/t").unwrap();
        let plan = ColdRead {
            location: SegmentLocation::local(crate::store::VolumeIx::FIRST, LOG.to_owned(), String::new()),
            base: 0,
            end: BATCHES,
            bytes: 0,
            sealed: false,
            direct: false,
            unindexed: 0,
            start: None,
            cuts: 0,
            epochs: crate::epochs::Epochs::new(),
        };
        let mut lab =
            Lab { _directory: directory, disk, segments: Segments::new(4), plan, batches: Vec::new() };
        lab.write(|_| vec![1; 40_000]);
        lab
    }

    fn write(&mut self, value: impl Fn(i64) -> Vec<u8>) {
        let build = |offset| {
            let mut builder = BatchBuilder::new(Codec::None);
            builder.push(0, None, Some(&value(offset)), &[]);
            builder.build(offset, 0)
        };
        self.batches = (0..BATCHES).map(build).collect();
        self.disk.open(LOG, Open::Replace).unwrap().write_at(0, &self.batches.concat()).unwrap();
        self.plan.bytes = self.position(BATCHES);
    }

    fn position(&self, offset: i64) -> u64 {
        self.batches[..offset as usize].iter().map(|batch| batch.len() as u64).sum()
    }

    fn reading(&self, offset: i64, limit: i64, max_bytes: usize) -> Reading {
        let start = Some(Place { offset, position: self.position(offset) });
        Reading::planned(ColdRead { start, ..self.plan.clone() }, offset, limit, max_bytes)
    }

    fn run(&self, mut reading: Reading) -> io::Result<Records> {
        let mut step = || self.segments.read_on(&self.disk, &mut reading, 16 * BLOCK).transpose();
        let result = std::iter::repeat_with(&mut step).flatten().next().unwrap();
        self.segments.finished(&reading, result.as_ref().ok().map(|(records, _)| records));
        result
    }

    /// A demand read, whose records are checked. Returns their end offset, and whether they were read ahead.
    fn read_within(&self, offset: i64, limit: i64, max_bytes: usize) -> io::Result<(i64, bool)> {
        let mut reading = self.reading(offset, limit, max_bytes);
        let Poll::Ready(found) = self.segments.take_ahead(0, &mut reading, Waker::noop()) else {
            panic!("no read ahead is in progress")
        };
        let was_ahead = found.is_some();
        let (records, end) = found.map_or_else(|| self.run(reading), Ok)?;
        assert!(records.as_bytes() == self.batches[offset as usize..end as usize].concat());
        assert!(offset < end && end <= limit && (records.len() <= max_bytes || end == offset + 1));
        Ok((end, was_ahead))
    }

    fn read(&self, offset: i64) -> (i64, bool) {
        self.read_within(offset, BATCHES, MAX_BYTES).unwrap()
    }

    /// Makes all reads ahead that are due, and returns their number.
    fn read_ahead(&self) -> usize {
        let mut count = 0;
        while let Some(reading) = self.segments.next_ahead(0, 0, false) {
            let _ = self.run(reading);
            count += 1;
        }
        count
    }

    /// Two reads in a row. The reader is then expected at offset 4.
    fn become_sequential(&self) {
        assert_eq!([self.read(0), self.read(2)], [(2, false), (4, false)]);
    }

    fn memory(&self) -> usize {
        self.segments.pool(0).with_ahead(|ahead| ahead.memory())
    }
}

#[test]
fn the_window_doubles_for_a_sequential_reader_and_stays_shut_for_others() {
    let lab = Lab::new();
    for offset in [50, 80, 60, 50] {
        assert_eq!((lab.read(offset), lab.read_ahead()), ((offset + 2, false), 0));
    }
    let started: Vec<(bool, usize)> = (0..7).map(|n| (lab.read(2 * n).1, lab.read_ahead())).collect();
    assert_eq!(started, [(false, 0), (false, 1), (true, 2), (true, 3), (true, 5), (true, 1), (true, 1)]);
}

#[test]
fn demand_reads_go_first() {
    let lab = Lab::new();
    lab.become_sequential();
    assert!(lab.segments.next_ahead(0, IN_PROGRESS_MAX, false).is_none());
    assert!(lab.segments.next_ahead(0, 1, false).is_some());
}

#[test]
fn it_passes_neither_the_written_part_nor_the_limit() {
    for (written, limit) in [(20, BATCHES), (BATCHES, 19)] {
        let mut lab = Lab::new();
        lab.plan.bytes = lab.position(written);
        let mut offset = 0;
        while offset < written.min(limit) {
            offset = lab.read_within(offset, limit, MAX_BYTES).unwrap().0;
            lab.read_ahead();
            let end = lab.segments.pool(0).with_ahead(|ahead| ahead.streams[0].end.offset);
            assert!(end <= written.min(limit));
        }
        assert_eq!(lab.memory(), 0);
    }
}

#[test]
fn a_result_beyond_the_bounds_of_a_read_is_not_returned() {
    for (limit, max_bytes) in [(5, MAX_BYTES), (BATCHES, 50_000)] {
        let lab = Lab::new();
        lab.become_sequential();
        assert_eq!(lab.read_ahead(), 1);
        assert_eq!(lab.read_within(4, limit, max_bytes).unwrap(), (5, false));
        assert_eq!(lab.memory(), 0);
    }
}

#[test]
fn nothing_survives_a_truncation_or_a_removal() {
    let purges: [fn(&mut Lab); 3] = [
        |lab| {
            lab.plan.cuts += 1;
            lab.segments.cut("topics/t", lab.plan.cuts);
        },
        |lab| lab.segments.forget(LOG),
        |lab| lab.segments.forget_below("topics"),
    ];
    for purge in purges {
        let mut lab = Lab::new();
        lab.become_sequential();
        lab.read_ahead();
        assert_eq!(lab.read(4), (6, true));
        let ready = lab.segments.next_ahead(0, 0, false).unwrap();
        lab.run(ready).unwrap();
        let mut late = lab.segments.next_ahead(0, 0, false).unwrap();
        let (records, _) = lab.segments.read_on(&lab.disk, &mut late, usize::MAX).unwrap().unwrap();
        purge(&mut lab);
        lab.segments.finished(&late, Some(&records));
        assert_eq!(lab.memory(), 0);
        lab.write(|_| vec![2; 40_000]);
        assert_eq!([lab.read(6), lab.read(8)], [(8, false), (10, false)]);
    }
}

#[test]
fn a_reader_waits_for_its_read_ahead_and_never_gets_its_error() {
    for fails in [false, true] {
        let lab = Lab::new();
        lab.become_sequential();
        let ahead = lab.segments.next_ahead(0, 0, false).unwrap();
        let woken = Arc::new(Flag::default());
        let waker = Waker::from(Arc::clone(&woken));
        assert!(lab.segments.take_ahead(0, &mut lab.reading(4, BATCHES, MAX_BYTES), &waker).is_pending());
        assert_eq!(lab.read(4), (6, false), "a second reader does not take the first one's place");
        // The sector is in the batch after the first.
        let bad = lab.position(5) + 3 * BLOCK as u64;
        lab.disk.broken(&Vec::from_iter(fails.then(|| Broken::sector(LOG, bad..bad + 1))));
        assert_eq!(lab.run(ahead).is_err(), fails);
        assert!(woken.0.load(Ordering::Relaxed));
        assert_eq!(lab.read(4), if fails { (5, false) } else { (6, true) });
    }
}

#[test]
fn a_batch_larger_than_a_read_is_left_to_its_reader() {
    let mut lab = Lab::new();
    lab.write(|offset| vec![1; if offset == 4 { 500_000 } else { 40_000 }]);
    lab.become_sequential();
    let before = lab.disk.bytes_read();
    assert_eq!((lab.read_ahead(), lab.memory()), (1, 0));
    assert!(lab.disk.bytes_read() - before <= (MAX_BYTES + 2 * BLOCK) as u64);
    assert_eq!(lab.read(4), (5, false));
}

#[test]
fn many_readers_share_one_budget_and_those_that_leave_return_their_part() {
    let lab = Lab::new();
    for _ in 0..2 * STREAMS_MAX {
        // Each reader gets a full window, and then leaves.
        let mut reading = lab.reading(0, BATCHES, 1 << 20);
        reading.role = Role::Demand { depth: DEPTH_MAX, purges: 0 };
        lab.run(reading).unwrap();
        lab.read_ahead();
        assert!(
            lab.memory() <= BYTES_MAX && lab.segments.pool(0).with_ahead(|a| a.streams.len()) <= STREAMS_MAX
        );
    }
    assert!(lab.memory() > BYTES_MAX - (2 << 20));
    (0..=IDLE_TICKS_MAX)
        .for_each(|_| drop(lab.segments.take_ahead(0, &mut lab.reading(1, 2, 1), Waker::noop())));
    assert_eq!(lab.memory(), 0);
}

#[test]
fn a_sealed_segment_has_a_shallow_stream_until_it_is_mapped_again() {
    let mut lab = Lab::new();
    (lab.plan.sealed, lab.plan.direct) = (true, true);
    lab.become_sequential();
    for offset in [4, 6, 8, 10] {
        while let Some(reading) = lab.segments.next_ahead(0, 0, true) {
            lab.run(reading).unwrap();
        }
        assert!(lab.segments.pool(0).with_ahead(|ahead| ahead.streams[0].ready.len()) <= BUSY_DEPTH_MAX);
        assert_eq!(lab.read(offset), (offset + 2, true));
    }
    assert!(lab.memory() > 0);
    lab.plan.direct = false;
    assert_eq!((lab.read(12), lab.read_ahead(), lab.memory()), ((14, false), 0, 0));
}

#[test]
fn a_sequential_reader_needs_no_index() {
    let lab = Lab::new();
    for (offset, ahead) in [(0, false), (2, true), (4, false)] {
        let max_bytes = if offset == 4 { MAX_BYTES / 2 } else { MAX_BYTES };
        let plan = ColdRead { unindexed: lab.plan.bytes, ..lab.plan.clone() };
        let mut reading = Reading::planned(plan, offset, BATCHES, max_bytes);
        assert!(matches!(lab.segments.take_ahead(0, &mut reading, Waker::noop()), Poll::Ready(None)));
        assert_eq!(reading.read.start.map_or(0, |start| start.position), lab.position(offset));
        assert!(lab.run(reading).unwrap().0.as_bytes().starts_with(&lab.batches[offset as usize]));
        assert!(!ahead || lab.read_ahead() > 0);
    }
}

#[test]
fn only_neighbouring_shards_share_a_pool_and_a_removal_reaches_every_pool() {
    let limits = ReadLimits { buffer_bytes: 2 * POOL_BYTES, ..ReadLimits::default() };
    let lab = Lab { segments: Segments::within(limits, 4), ..Lab::new() };
    for offset in [0, 2] {
        let mut reading = lab.reading(offset, BATCHES, MAX_BYTES);
        assert!(lab.segments.take_ahead(3, &mut reading, Waker::noop()).is_ready());
        lab.run(reading).unwrap();
    }
    assert!(lab.segments.next_ahead(1, 0, false).is_none());
    lab.run(lab.segments.next_ahead(3, 0, false).unwrap()).unwrap();
    let holds = |shard| lab.segments.pool(shard).with_ahead(|ahead| ahead.memory() > 0);
    assert_eq!([0, 1, 2, 3].map(holds), [false, false, true, true]);
    lab.segments.forget(LOG);
    assert!(!holds(3));
}
