//! Checks each restore point against the source's uncompacted history, at the moment of its commit.

use crate::cluster::history::Batch;
use crate::cluster::originals::{Record, records, scan};
use crate::cluster::world::World;
use crate::cluster::world::compaction::live_offsets;
use crate::cluster::world::transactions::{INPUT_TOPIC, OUTPUT_TOPIC};
use crate::cluster::world::workers::{self, LOOPS};
use ringlog_machine::base::topics::OFFSETS_TOPIC;
use ringlog_machine::coordinators::group::{RecordKey, decode_key, decode_offset_value};
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::{self, BatchInfo};
use ringlog_storage::transactions::Outcome;
use ringlog_transfer::backup::catalog::Partition;
use std::collections::{BTreeMap, BTreeSet};

/// One partition of a restore point.
pub(super) struct Contents {
    pub topic: String,
    pub key: PartitionKey,
    pub stored: Partition,
    /// The batches of its objects.
    pub bytes: Vec<u8>,
}

pub(super) type StoredPoint = Vec<Contents>;

/// Committed offsets by group, topic and partition.
pub(super) type GroupOffsets = BTreeMap<(String, String, i32), i64>;

pub(super) fn split(mut bytes: &[u8]) -> impl Iterator<Item = (BatchInfo, &[u8])> {
    std::iter::from_fn(move || {
        let info = batch::peek(bytes).ok()?;
        bytes.split_off(..info.size).map(|batch| (info, batch))
    })
}

/// What a log of `__consumer_offsets` holds for the clients' topics. It does not use the coordinator's replay, as a restore does.
pub(super) fn group_offsets(bytes: &[u8], start: i64) -> GroupOffsets {
    let (live, mut offsets) = (live_offsets(&records(bytes), start), GroupOffsets::new());
    for (info, bytes) in split(bytes) {
        let batch = batch::records_of(bytes, 1 << 20).expect("logs hold valid batches");
        for record in batch
            .iter()
            .flatten()
            .filter(|it| live.contains(&(info.base_offset + i64::from(it.offset_delta))))
        {
            if let Ok(RecordKey::Offset { group, topic, partition }) =
                decode_key(record.key.unwrap_or_default())
                && topic != OFFSETS_TOPIC
            {
                let value =
                    decode_offset_value(record.value.unwrap_or_default()).expect("a coordinator wrote it");
                offsets.insert((group, topic, partition), value.offset);
            }
        }
    }
    offsets
}

pub(super) fn offsets_in(point: &[Contents]) -> GroupOffsets {
    let logs = point.iter().filter(|it| it.topic == OFFSETS_TOPIC);
    logs.flat_map(|it| group_offsets(&it.bytes, it.stored.start)).collect()
}

/// A consumer of a copy ends with the same value for each key as a consumer of the uncompacted history.
pub(super) fn check_values(key: PartitionKey, copy: &[Record], history: &[Record], start: i64) {
    let [found, expected] = [copy, history].map(|records| live_offsets(records, start));
    assert_eq!(expected.difference(&found).next(), None, "{key}: the copy lacks the last value of a key");
    assert_eq!(found.difference(&expected).next(), None, "{key}: the copy revives a deleted key");
}

impl World {
    pub(super) fn check_point(&mut self, point: &[Contents], is_atomic: bool) {
        self.counts.note("restore points checked");
        if !is_atomic {
            return point.iter().for_each(|contents| drop(self.check_lineage(contents)));
        }
        let histories: Vec<_> = point.iter().map(|contents| self.check_contents(contents)).collect();
        let offsets = offsets_in(point);
        for ((group, topic, partition), offset) in &offsets {
            let log = point.iter().find(|it| it.topic == *topic && it.key.partition == *partition);
            assert!(
                log.is_some_and(|it| *offset <= it.stored.end),
                "{group} is beyond the end of {topic} in a point"
            );
        }
        if self.transactions.is_enabled {
            self.check_atomic(point, &histories, &offsets);
        }
    }

    /// The batches are unaltered, contiguous, and those of the leader. Returns the originals that they stand for.
    fn check_lineage(&self, Contents { key, stored, bytes, .. }: &Contents) -> Vec<Batch> {
        let mut log = self.originals.borrow_mut().expand(*key, bytes);
        // A filler may begin in the part that was copied before compaction.
        let mut end = stored.start;
        log.retain(|batch| {
            assert!(batch.base <= end, "{key}: a point has a gap at {end}");
            let is_new = batch.end > end;
            end = end.max(batch.end);
            is_new
        });
        assert_eq!(end, stored.end, "{key}: a point ends with its last batch");
        let mut replicas = self.nodes.iter().filter_map(|node| node.replica(key));
        if let Some(leader) =
            replicas.find(|it| it.led_epoch() == Some(stored.leader_epoch) && !stored.is_stale)
        {
            let epochs = leader.store.epochs(leader.ix);
            let lost = log
                .iter()
                .find(|it| it.end > leader.start() && epochs.epoch_at(it.end - 1) != Some(it.epoch));
            assert_eq!(lost, None, "{key}: the copy has records that the source has replaced");
        }
        log
    }

    /// Returns the uncompacted history of the partition.
    fn check_contents(&mut self, contents: &Contents) -> Vec<Record> {
        let (Contents { key, stored, bytes, .. }, log) = (contents, self.check_lineage(contents));
        let (copy, history) = (records(bytes), self.originals.borrow().records(*key, &log));
        check_values(*key, &copy, &history, stored.start);
        self.counts.add("compacted copies checked", u64::from(copy.len() < history.len()));
        let start = self.server.cuts.get(&(*key, stored.leader_epoch, stored.end));
        assert!(
            start.is_some_and(|start| stored.start <= *start),
            "{key}: a point lacks records that the log had at the cut: {stored:?}, cut from {start:?}"
        );
        history
    }

    /// Each transaction is committed in all partitions or in none, and the output has each input below a loop's offset once.
    fn check_atomic(&mut self, point: &[Contents], histories: &[Vec<Record>], offsets: &GroupOffsets) {
        let (mut outcomes, mut emitted) = (BTreeMap::new(), vec![Vec::new(); LOOPS]);
        for (contents, history) in point.iter().zip(histories) {
            let (committed, open) = scan(history, contents.stored.start);
            let committed: BTreeSet<i64> = committed.iter().map(|record| record.offset).collect();
            self.counts.add("transactions open at a point", open.len() as u64);
            for record in history.iter().filter(|record| record.offset >= contents.stored.start) {
                let (Some(number), is_committed) = (record.transaction, committed.contains(&record.offset))
                else {
                    continue;
                };
                let is_whole = *outcomes.entry(number).or_insert(is_committed) == is_committed;
                assert!(is_whole, "a point splits a transaction: {number} in {}", contents.key);
                if is_committed && contents.topic == OUTPUT_TOPIC {
                    self.transactions.observe(number, Outcome::Commit);
                    let text =
                        str::from_utf8(record.key.as_deref().unwrap_or_default()).expect("keys are text");
                    let input = text.split_once(' ').and_then(|(input, _)| input.parse::<i64>().ok());
                    emitted[self.transactions.attempts[number].index].extend(input);
                }
            }
        }
        for (index, mut inputs) in emitted.into_iter().enumerate() {
            let position = offsets
                .get(&(workers::name(index).to_string(), INPUT_TOPIC.to_owned(), 0))
                .copied()
                .unwrap_or(0);
            inputs.sort_unstable();
            let is_exact = inputs.iter().copied().eq(0..position);
            assert!(
                is_exact,
                "a point splits a transaction: loop {index} is at {position}, with the output {inputs:?}"
            );
            self.counts.add("inputs emitted once", position as u64);
        }
    }
}
