//! Checks the destination after a restore or a cutover.

use super::points::{Contents, GroupOffsets, check_values, group_offsets, offsets_in, split};
use crate::cluster::broker::Replica;
use crate::cluster::originals::{Record, scan};
use crate::cluster::world::World;
use crate::cluster::world::transactions::Attempt;
use ringlog_machine::base::topics::is_internal;
use ringlog_machine::cluster::metadata::{AlterOp, Command, ConfigResource, SettingChange};
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::{BatchInfo, HEADER_BYTES, IMPORTED_PRODUCER_BIT};
use ringlog_storage::transactions::Outcome;
use std::ops::Range;

/// What an import preserves of the batches with records in a range.
pub(super) fn preserved(bytes: &[u8], offsets: Range<i64>) -> Vec<(BatchInfo, u32)> {
    let kept = split(bytes).filter(|(info, _)| {
        info.record_count > 0 && info.last_offset() >= offsets.start && info.base_offset < offsets.end
    });
    let kept = kept.map(|(info, batch)| {
        let producer_id = info.producer_id | IMPORTED_PRODUCER_BIT;
        (BatchInfo { leader_epoch: 0, crc: 0, producer_id, ..info }, crc32fast::hash(&batch[HEADER_BYTES..]))
    });
    kept.collect()
}

impl World {
    pub(in crate::cluster::world) fn led(&self, key: &PartitionKey) -> Replica<'_> {
        self.leader(key).and_then(|id| self.shard(id).replica(key)).expect("the cluster has converged")
    }

    pub(super) fn key_named(&self, topic: &str, partition: i32) -> PartitionKey {
        let found = self.image.topic_id(topic).filter(|id| self.image.partition(*id, partition).is_some());
        PartitionKey { topic: found.unwrap_or_else(|| panic!("{topic}-{partition} is missing")), partition }
    }

    fn committed_offsets(&self) -> GroupOffsets {
        let logs = self.keys.iter().filter(|key| self.is_offsets(key)).map(|key| self.led(key));
        logs.flat_map(|log| group_offsets(&log.bytes_from(log.start()), log.start())).collect()
    }

    pub(super) fn check_restored(&mut self, point: &[Contents], source: &World) {
        self.prepare_checks(source);
        for Contents { topic, key, stored, bytes } in point.iter().filter(|it| !is_internal(&it.topic)) {
            let key = self.key_named(topic, key.partition);
            let (log, offsets) = (self.led(&key), stored.start..stored.end);
            let is_equal =
                preserved(&log.bytes_from(log.start()), offsets.clone()) == preserved(bytes, offsets);
            assert!(is_equal, "{key}: the import alters or moves records");
            assert_eq!(log.start(), stored.start, "{key}: the restored log starts elsewhere");
            self.check_opened_topic(key, stored.end, stored.leader_epoch);
        }
        assert_eq!(self.committed_offsets(), offsets_in(point), "the restored group offsets differ");
        self.counts.note("points restored");
        self.check_compaction_resumes();
    }

    /// Returns whether the source has later markers.
    pub(super) fn check_migrated(&mut self, source: &World) -> bool {
        let mut has_late_markers = false;
        self.prepare_checks(source);
        for from in source.keys.iter().filter(|key| !is_internal(&source.topic_name(key))) {
            let key = self.key_named(&source.topic_name(from), from.partition);
            let (log, original) = (self.led(&key), source.led(from));
            assert!(log.start() <= source.history.deleted_below(from), "{key}: the mirror deletes too much");
            let offsets = log.start().max(original.start())..original.end();
            let (copy, history) = (
                log.records(),
                source.originals.borrow_mut().expand(*from, &original.bytes_from(offsets.start)),
            );
            let last_epoch = history.last().map_or(0, |batch| batch.epoch);
            let history = source.originals.borrow().records(*from, &history);
            for record in copy.iter().filter(|record| offsets.contains(&record.offset)) {
                // Compaction clears the transactional bit.
                let mut expected = history[(record.offset - history[0].offset) as usize].clone();
                expected.producer_id = record.producer_id;
                assert_eq!(*record, expected, "{key}: the import alters or moves records");
            }
            check_values(key, &copy, &history, offsets.start);
            // The source's coordinator may repeat a marker after the cutover.
            let late_markers =
                history.iter().filter(|it| it.offset >= log.end() && it.marker.is_some()).count();
            self.counts.add("records migrated", copy.len() as u64);
            self.check_opened_topic(key, offsets.end - late_markers as i64, last_epoch);
            has_late_markers |= late_markers > 0;
        }
        assert_eq!(self.committed_offsets(), source.committed_offsets(), "the migrated group offsets differ");
        self.check_compaction_resumes();
        has_late_markers
    }

    /// Waits for convergence. Each of the source's transactions may have either outcome here, but only one.
    fn prepare_checks(&mut self, source: &World) {
        self.pause(100);
        self.until_well();
        self.compare();
        let unknown = |it: &Attempt| Attempt { inputs: it.inputs.clone(), outcome: None, ..*it };
        self.transactions.attempts = source.transactions.attempts.iter().map(unknown).collect();
    }

    fn check_opened_topic(&mut self, key: PartitionKey, source_end: i64, source_epoch: i32) {
        assert!(!self.image.is_importing(key.topic), "{key} is not open");
        assert!(
            self.record(&key).leader_epoch > source_epoch,
            "{key} opens with an epoch that clients have seen"
        );
        let log = self.led(&key);
        let (start, all) = (log.start(), log.records());
        let aborts =
            all.iter().filter(|it| it.offset >= source_end && it.marker == Some(Outcome::Abort)).count();
        assert_eq!(
            log.end(),
            source_end + aborts as i64,
            "{key}: the import alters or moves records at the end"
        );
        let is_local = |id: i64| (0..IMPORTED_PRODUCER_BIT).contains(&id);
        let collides = log.store.producers(log.ix).active().any(|producer| is_local(producer.producer_id));
        assert!(!collides, "{key}: an imported producer has an id that this cluster can issue");
        assert_eq!(log.store.transactions(log.ix).open().len(), 0, "{key}: an imported transaction hangs");
        self.counts.add("imported transactions aborted", aborts as u64);
        let (id, mut next, mut seen) = (self.leader(&key).expect("it was found above"), start, Vec::new());
        while let Some((records, end)) = self.read_committed(id, key, next) {
            next = end;
            seen.extend(records);
        }
        let committed = scan(&all, start).0.into_iter().filter(|record| record.transaction.is_some());
        assert!(
            committed.eq(&seen),
            "{key}: a read_committed consumer gets other records than the markers allow"
        );
    }

    /// The cleaner was off for the exact comparisons. It must keep the last values of imported batches.
    fn check_compaction_resumes(&mut self) {
        let keys =
            self.keys.iter().filter(|key| !self.is_offsets(key) && self.record(key).replicas.contains(&0));
        let before: Vec<(PartitionKey, Vec<Record>)> =
            keys.map(|key| (*key, self.led(key).records())).collect();
        let change = SettingChange {
            name: "log.cleaner.threads".to_owned(),
            op: AlterOp::Set,
            value: Some("4".to_owned()),
        };
        let resources = vec![(ConfigResource::Broker(0), vec![change])];
        self.command(Command::IncrementalAlterConfigs { resources, validate_only: false });
        self.pause(600);
        for (key, history) in before {
            let log = self.nodes[0].replica(&key).expect("it is a replica");
            let records = log.records();
            check_values(key, &records, &history, log.start());
            self.counts.add("imported logs compacted", u64::from(records.len() < history.len()));
        }
    }
}
