//! What a log must hold, and the checks of its records and files.

use super::host::Host;
use crate::rng::Rng;
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::{BatchBuilder, records_of, stored};
use ringlog_storage::compression::Codec;
use ringlog_storage::index::SegmentIndex;
use ringlog_storage::layout::{SegmentId, partition_dir};
use ringlog_storage::read_plan::ReadPlan;
use ringlog_storage::store::{PartitionIx, VolumeIx};
use ringlog_storage::transactions::{Outcome, Producer, marker_batch};
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// The records of a compacted log take turns at this many keys.
const KEYS: i64 = 7;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Idempotent,
    Transactional,
    Compacted,
}

pub struct Model {
    pub key: PartitionKey,
    pub kind: Kind,
    /// The volume whose copy counts, as the metadata would record it. `None` after a deletion.
    pub home: Option<VolumeIx>,
    /// The value at each offset. `None` is an abort marker.
    pub values: Vec<Option<Vec<u8>>>,
    pub acknowledged: i64,
    /// The highest log start that was requested.
    pub start: i64,
    /// The leader epoch. As in a cluster, it changes before an offset gets another record: readers detect a stale page by it.
    pub epoch: i32,
    /// The segment that was active when the log was opened. Its index can be written after a move has copied it.
    pub resumed_segment: Option<i64>,
}

impl Model {
    pub fn new(kind: Kind) -> Model {
        let key = PartitionKey { topic: Uuid::from_u128(1), partition: kind as i32 };
        Model {
            key,
            kind,
            home: None,
            values: Vec::new(),
            acknowledged: 0,
            start: 0,
            epoch: 0,
            resumed_segment: None,
        }
    }

    /// Appends one record, unless the log must wait. A transaction is aborted at once.
    pub fn append(&mut self, host: &mut Host, ix: PartitionIx, bytes: u64, rng: &mut Rng) -> bool {
        let store = &mut host.store;
        if store.must_wait(ix) {
            return false;
        }
        let (offset, value) = (store.end_offset(ix), rng.next().to_le_bytes().repeat(bytes as usize / 8 + 1));
        let builder = BatchBuilder::new(Codec::None).producer(1, 0, offset as i32);
        let mut builder = builder.transactional(self.kind == Kind::Transactional, false);
        builder.push(1, Some(&[(offset % KEYS) as u8]), Some(&value), &[]);
        store.append_or_gather(ix, &stored(&builder.build(0, 0)).expect("a valid batch"), self.epoch, 1);
        self.values.truncate(offset as usize);
        self.values.push(Some(value));
        if self.kind == Kind::Transactional {
            let marker = marker_batch(Producer { id: 1, epoch: 0 }, Outcome::Abort, 0, 1);
            store.append_or_gather(ix, &stored(&marker).expect("a valid marker"), self.epoch, 1);
            self.values.push(None);
        }
        true
    }

    pub fn check_records(&self, host: &Host, ix: PartitionIx) {
        let (key, start, end) = (self.key, host.store.start_offset(ix), host.store.end_offset(ix));
        assert!(start <= self.start && end >= self.acknowledged, "{key}: acknowledged records are lost");
        let found = read_all(host, ix);
        for offset in start..end {
            let is_replaced = self.kind == Kind::Compacted && offset + KEYS < end;
            let is_right =
                found.get(&offset).map_or(is_replaced, |value| *value == self.values[offset as usize]);
            assert!(is_right, "{key}: acknowledged records are lost or altered at {offset}");
        }
        let mut lookup = host.store.aborted(ix, start..end);
        lookup.load(&host.disks[lookup.volume().index()]).expect("aborted ranges are readable");
        let markers: Vec<_> = lookup.into_ranges().iter().map(|range| range.marker_offset).collect();
        let expected: Vec<_> =
            (start..end).filter(|offset| self.values[*offset as usize].is_none()).collect();
        assert_eq!(markers, expected, "{key}: aborted transactions");
    }

    /// The target of a ready move has exactly the files of the log's segments.
    pub fn check_copy(&self, host: &Host, ix: PartitionIx, target: VolumeIx) {
        let [source, target] = [host.store.volume_of(ix), target].map(|volume| &host.disks[volume.index()]);
        let mut unexpected: BTreeSet<_> = target.files(&partition_dir(&self.key)).into_iter().collect();
        for segment in host.store.segments(ix).iter().filter(|segment| segment.bytes > 0) {
            let id: SegmentId = host.store.compaction_state(ix).segment(segment.base);
            for path in id.files(&self.key).into_iter().filter(|path| !path.ends_with(".tmp")) {
                let mut copies = [source, target].map(|disk| disk.contents(&path));
                if path.ends_with(".log") {
                    copies.iter_mut().flatten().for_each(|bytes| bytes.truncate(segment.bytes as usize));
                }
                let is_late_index = path.ends_with(".idx")
                    && self.resumed_segment == Some(segment.base)
                    && !copies[1].as_ref().is_some_and(|bytes| {
                        SegmentIndex::decode(bytes, segment.base, segment.bytes).is_ok()
                    });
                assert!(copies[0] == copies[1] || is_late_index, "{path}: the copies differ");
                unexpected.remove(&path);
            }
        }
        for path in host.store.transactions(ix).aborted_from(&self.key, 0).files() {
            assert!(unexpected.remove(path), "{path} is not copied");
        }
        assert!(unexpected.is_empty(), "files leak: {unexpected:?}");
    }

    /// Only the volumes that hold the partition have files of it.
    pub fn check_no_leak(&self, host: &Host) {
        for volume in host.store.volumes().filter(|volume| !host.store.volume(*volume).holds(&self.key)) {
            let files = host.disks[volume.index()].files(&partition_dir(&self.key));
            assert!(files.is_empty(), "files leak in {volume:?}: {files:?}");
        }
    }
}

fn read_all(host: &Host, ix: PartitionIx) -> BTreeMap<i64, Option<Vec<u8>>> {
    let (mut offset, end, mut found) =
        (host.store.start_offset(ix), host.store.end_offset(ix), BTreeMap::new());
    while offset < end {
        let (bytes, next) = match host.store.plan_read(ix, offset, end, 1 << 20) {
            ReadPlan::Tail(read) => (
                read.slices.iter().map(|slice| slice.as_bytes()).collect::<Vec<_>>().concat(),
                read.end_offset,
            ),
            ReadPlan::Cold(read) => host.read(&read, offset, end).expect("acknowledged records are lost"),
            ReadPlan::Empty | ReadPlan::OutOfRange => panic!("{offset} is in the log"),
        };
        assert!(std::mem::replace(&mut offset, next) < next, "acknowledged records are lost");
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            let info = stored(rest).expect("acknowledged records are lost").info;
            for record in records_of(rest, 1 << 20).expect("a valid batch").iter() {
                let record = record.expect("a valid record");
                let value = record.value.filter(|_| !info.is_control()).map(<[u8]>::to_vec);
                found.insert(info.base_offset + i64::from(record.offset_delta), value);
            }
            rest = &rest[info.size..];
        }
    }
    found
}
