//! The changes of a log after which a cache could serve stale bytes. Each follows reads that have filled the caches.
//! `world::reuse` has the reuse of segment files.

use super::World;
use ringlog_storage::batch::split;
use ringlog_storage::chunk::AlignedBuffer;
use ringlog_storage::compression::DecodeLimits;
use ringlog_storage::disk::{BLOCK, Disk, Open, truncation_step};
use ringlog_storage::read_plan::ColdRead;
use ringlog_storage::reader::{FileRecords, Reading, ScanRead, ScanWindow};
use ringlog_storage::repair::PatchStatus;
use std::collections::BTreeSet;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Change {
    None,
    Truncation,
    Compaction,
    Repair,
    Length,
    HeldTruncation,
    Deletion,
    Reuse,
}

impl Change {
    pub const ALL: [Change; 8] = [
        Change::None,
        Change::Truncation,
        Change::Compaction,
        Change::Repair,
        Change::Length,
        Change::HeldTruncation,
        Change::Deletion,
        Change::Reuse,
    ];
}

impl World<'_> {
    pub(super) fn change_log(&mut self, change: Change) {
        if change != Change::None {
            (0..4).for_each(|_| self.broker.wait(500));
        }
        match change {
            Change::None => self.append_during_read(),
            Change::Truncation => self.replace_last_record(),
            Change::Compaction => self.compact(),
            Change::Repair => self.damage_and_patch(),
            Change::Length => self.damage_length(),
            Change::HeldTruncation => self.truncate_held(),
            Change::Deletion => self.delete_sealed(false),
            Change::Reuse => self.delete_sealed(true),
        }
    }

    /// Writes a segment of several folios, and sends it to a socket.
    fn send_large_segment(&mut self, is_sealed: bool) -> ColdRead {
        self.broker.replicas.host().has_large_segments.set(true);
        self.broker.configure(&[("segment.bytes", "1048576")]);
        let (ix, offset) = (self.broker.ix(), self.values.len());
        for batches in [50, 80] {
            (0..batches).for_each(|_| self.append());
            if is_sealed {
                self.broker.replicas.store_mut().roll(ix);
            }
        }
        self.broker.wait(2_000);
        let (file, _) = self.read_batch(offset as i64, false);
        self.read_from(file.base as usize);
        file
    }

    /// The segment grows between two pieces of a read that ends near its last written block.
    fn append_during_read(&mut self) {
        let (base, ix) = (self.send_large_segment(false).base, self.broker.ix());
        let plan = |offset| Some((offset, self.broker.replicas.store().plan_file_read(ix, offset)?));
        let written: Vec<_> = (base..self.values.len() as i64).map_while(plan).collect();
        let (offset, (file, end)) =
            written[written.len().saturating_sub(self.rng.pick(&[4, 8, 100]))].clone();
        let mut reading = Reading::planned(ColdRead { direct: false, ..file }, offset, end, 20_000).piped();
        let mut appends = 60;
        let records = loop {
            let directory = self.broker.directory();
            if let Some((records, _)) =
                directory.segments.read_on(&directory.disk, &mut reading, BLOCK).expect("a read")
            {
                break records;
            }
            if self.rng.percent(40) {
                (0..std::mem::take(&mut appends)).for_each(|_| self.append());
                self.broker.wait(2_000);
            }
        };
        let is_piped = matches!(records, FileRecords::Piped(_));
        self.counts.add("appends beside held pages", (is_piped && appends == 0).into());
    }

    /// As after an unclean election.
    fn truncate_held(&mut self) {
        let is_sealed = self.rng.percent(50);
        let (file, ix) = (self.send_large_segment(is_sealed), self.broker.ix());
        let offset = self.rng.between(file.base as u64 + 1, file.end as u64 - 1) as i64;
        if self.broker.replicas.store_mut().truncate(ix, offset) {
            self.broker.run_until(|replicas| !replicas.store().is_truncating(ix));
            self.counts.note("truncations of held pages");
        }
    }

    /// Frees an expired segment's file in steps: all of it as the trash does, or as a seal does after it was reused.
    fn delete_sealed(&mut self, is_reused: bool) {
        let (segment, ix) = (self.send_large_segment(true), self.broker.ix());
        let (disk, path) = (self.broker.directory().disk.clone(), segment.location.to_string());
        let file = disk.open(&path, Open::Direct).expect("a segment");
        self.broker.replicas.store_mut().advance_start(ix, segment.end);
        self.broker.run_until(|_| disk.contents(&path).is_none());
        let len = if is_reused { BLOCK as u64 * self.rng.between(1, 6) } else { 0 };
        if is_reused {
            file.write_at(0, &AlignedBuffer::zeroed(len as usize)).expect("a write");
        }
        let mut size = file.size().expect("a size");
        while size > len {
            size =
                truncation_step(&*file, size.saturating_sub(BLOCK as u64 * self.rng.between(1, 4))).max(len);
            file.set_len(size).expect("a truncation");
        }
        self.counts.note(if is_reused { "overwrites of held pages" } else { "deletions of held pages" });
    }

    /// The batch at an offset, with its segment.
    fn read_batch(&self, offset: i64, is_direct: bool) -> (ColdRead, Vec<u8>) {
        let (store, directory) = (self.broker.replicas.store(), self.broker.directory());
        let (file, end) = store.plan_file_read(self.broker.ix(), offset).expect("it is written");
        let file = ColdRead { direct: is_direct, ..file };
        let batch = directory.segments.copy_records(&directory.disk, &file, offset, end, 1);
        (file, batch.expect("it is readable"))
    }

    /// Another record takes the offset of the last one, in the same epoch.
    fn replace_last_record(&mut self) {
        let (ix, last) = (self.broker.ix(), self.values.len() - 1);
        self.read_batch(last as i64, false);
        if !self.broker.replicas.store_mut().truncate(ix, last as i64) {
            return;
        }
        self.broker.run_until(|replicas| !replicas.store().is_truncating(ix));
        self.values.truncate(last);
        // More than the tail holds.
        (0..80).for_each(|_| self.append());
        self.broker.wait(2_000);
        self.read_from(last);
        self.counts.note("truncations");
    }

    /// Consumers then get exactly the records that the drive has.
    fn compact(&mut self) {
        let ix = self.broker.ix();
        self.read_from(0);
        self.broker.configure(&[("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0")]);
        self.broker.run_until(|replicas| replicas.store().compaction_state(ix).clean_offset > 0);
        self.broker.configure(&[]);
        let (mut kept, mut offset) = (BTreeSet::new(), 0);
        while offset < self.broker.offsets().end {
            let (_, batch) = self.read_batch(offset, true);
            let (info, _) = split(&batch).next().expect("a batch");
            kept.extend((info.record_count > 0).then_some(info.base_offset));
            offset = info.last_offset() + 1;
        }
        for (_, value) in (0..).zip(&mut self.values).filter(|(offset, _)| !kept.contains(offset)) {
            *value = None;
            self.counts.note("records that compaction removed");
        }
        self.read_from(0);
    }

    /// A bit flips in a batch's length. No reader allocates it, skips records because of it, or truncates by it.
    fn damage_length(&mut self) {
        /// Adds 256 KiB, which is more than any of these reads needs and still ends inside the segment.
        const LARGE_BIT: u64 = 18;
        self.broker.replicas.host().has_large_segments.set(true);
        self.broker.configure(&[("segment.bytes", "1048576")]);
        let (ix, offset) = (self.broker.ix(), (self.values.len() + self.rng.index(10)) as i64);
        for _ in 0..300 {
            self.broker.now.wall_ms += 1;
            self.append();
        }
        self.broker.wait(2_000);
        let (file, batch) = self.read_batch(offset, false);
        let (store, directory) = (self.broker.replicas.store(), self.broker.directory());
        let (disk, segments, path) = (&directory.disk, &directory.segments, &file.location.to_string());
        let contents = disk.contents(path).expect("a segment");
        let position = contents.windows(batch.len()).position(|bytes| bytes == batch).expect("the batch");
        let bit = if self.rng.percent(40) { LARGE_BIT } else { self.rng.below(32) };
        disk.flip(path, position as u64 + 11 - bit / 8, bit as u8 % 8);
        self.counts.note("wrong lengths");

        disk.take_largest_read();
        assert!(
            segments.copy_records(disk, &file, offset, file.end, 1).is_err(),
            "a damaged batch is served"
        );
        let timestamp = split(&batch).next().expect("a batch").0.max_timestamp;
        let found = store.search(ix, timestamp, file.end).run(segments, disk, DecodeLimits::MAX);
        assert!(found.is_err(), "a lookup by time skips a damaged batch: {found:?}");
        let scan = ScanRead { offsets: offset..file.end, since_ms: None, bytes: 0, batch_bytes_max: 1 << 20 };
        ScanWindow::default().read((segments, disk), &file, &scan, &ScanWindow::default()).expect("a result");
        assert!(disk.take_largest_read() < 1 << LARGE_BIT, "a wrong length enlarges a read");

        if self.broker.replicas.store_mut().truncate(ix, offset + 1) {
            self.broker.run_until(|replicas| !replicas.store().is_truncating(ix));
        }
        let last = self.broker.replicas.store().segments(ix).pop().expect("a segment");
        let is_exact = (last.end, last.bytes) == (offset + 1, (position + batch.len()) as u64);
        assert!(is_exact || last.end == self.values.len() as i64, "a wrong length moves a truncation");
    }

    /// Consumers get an error for a damaged record, and the record once it is patched.
    fn damage_and_patch(&mut self) {
        let (ix, offset) = (self.broker.ix(), self.rng.below(20) as usize);
        let (file, batch) = self.read_batch(offset as i64, false);
        let (disk, path) = (&self.broker.directory().disk, &file.location.to_string());
        let contents = disk.contents(path).expect("a segment");
        let position = contents.windows(batch.len()).position(|bytes| bytes == batch).expect("the batch");
        // The last byte of the value.
        disk.flip(path, (position + batch.len() - 2) as u64, self.rng.below(8) as u8);
        self.is_damaged = true;
        self.read_from(offset);

        let store = self.broker.replicas.store_mut();
        let mut patch = store.begin_patch(ix, offset as i64, 0).expect("the segment is sealed");
        loop {
            let directory = self.broker.directory();
            match patch.status() {
                PatchStatus::Running => patch.step(&directory.segments, &directory.disk),
                PatchStatus::NeedsBatch(_) => patch.donate(batch.clone()),
                PatchStatus::Patched => break,
                other => panic!("the patch ends with {other:?}"),
            }
        }
        self.broker.run_until(|replicas| replicas.store_mut().swap_patch(ix, &patch));
        self.broker.run_until(|replicas| !replicas.store().is_swapping(ix));
        self.is_damaged = false;
        self.read_from(offset);
        self.counts.note("repairs");
    }
}
