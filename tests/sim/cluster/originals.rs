//! The uncompacted history: every batch as its leader appended it. The checkers see a compacted log through it.

use super::history::{Batch, batches};
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::records_of;
use ringlog_storage::transactions::Outcome;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub offset: i64,
    pub key: Option<Vec<u8>>,
    pub is_tombstone: bool,
    /// Set if its batch is transactional.
    pub producer_id: Option<i64>,
    pub marker: Option<Outcome>,
    /// The number of the transaction that wrote it, from its header.
    pub transaction: Option<usize>,
    pub timestamp: i64,
    /// Of the value and the headers.
    hash: u32,
}

/// The records of whole batches.
pub fn records(mut bytes: &[u8]) -> Vec<Record> {
    let mut all = Vec::new();
    while !bytes.is_empty() {
        let batch = records_of(bytes, 1 << 20).expect("logs hold valid batches");
        for record in batch.iter().map(|record| record.expect("batches hold valid records")) {
            let mut hasher = crc32fast::Hasher::new();
            hasher.update(record.value.unwrap_or_default());
            record
                .headers
                .flat_map(|(key, value)| [key, value.unwrap_or_default()])
                .for_each(|part| hasher.update(part));
            all.push(Record {
                offset: batch.info.base_offset + i64::from(record.offset_delta),
                key: record.key.map(<[u8]>::to_vec),
                is_tombstone: record.value.is_none(),
                producer_id: batch.info.is_transactional().then_some(batch.info.producer_id),
                marker: batch.info.is_control().then(|| Outcome::of_marker(bytes).expect("it is a marker")),
                transaction: { record.headers }.find(|(key, _)| *key == b"transaction").map(|(_, value)| {
                    usize::from_le_bytes(value.unwrap_or_default().try_into().expect("it is a number"))
                }),
                timestamp: batch.info.timestamp_of(record.timestamp_delta),
                hash: hasher.finalize(),
            });
        }
        bytes = &bytes[batch.info.size..];
    }
    all
}

/// A fresh scan from `start` on: the records that are committed or in no transaction, and the producers with an open one.
pub fn scan(records: &[Record], start: i64) -> (Vec<&Record>, BTreeSet<i64>) {
    let (mut committed, mut open, mut outcomes) = (Vec::new(), BTreeSet::new(), BTreeMap::new());
    for record in records.iter().rev().take_while(|record| record.offset >= start) {
        match (record.producer_id, record.marker) {
            (Some(id), Some(outcome)) => drop(outcomes.insert(id, outcome)),
            (Some(id), None) if !outcomes.contains_key(&id) => drop(open.insert(id)),
            (Some(id), None) if outcomes[&id] == Outcome::Abort => {}
            _ => committed.push(record),
        }
    }
    committed.reverse();
    (committed, open)
}

#[derive(Default)]
pub struct Originals {
    /// Without compaction nothing is recorded.
    pub is_enabled: bool,
    /// By partition, leader epoch and end offset.
    batches: BTreeMap<(PartitionKey, i32, i64), (Batch, Vec<Record>)>,
}

impl Originals {
    /// The original batches that stored ones stand for. Checks that the kept records are unchanged. A batch is seen here for
    /// the first time in the step that appends it.
    pub fn expand(&mut self, key: PartitionKey, mut bytes: &[u8]) -> Vec<Batch> {
        if !self.is_enabled {
            let mut all = batches(bytes);
            for batch in &mut all {
                let info = ringlog_storage::batch::peek(bytes).expect("it was just parsed");
                bytes = &bytes[info.size..];
                // A follower may shorten an imported empty batch, so only its last offset is the same everywhere.
                if info.record_count == 0 {
                    (batch.base, batch.hash) = (batch.end - 1, 0);
                }
            }
            return all;
        }
        let mut all = Vec::new();
        for stored in batches(bytes) {
            let size = ringlog_storage::batch::peek(bytes).expect("it was just parsed").size;
            let own = bytes.split_off(..size).expect("the batch is whole");
            let (last, originals) =
                self.batches.entry((key, stored.epoch, stored.end)).or_insert_with(|| (stored, records(own)));
            assert_eq!(originals.len() as i64, last.end - last.base, "{key}: no leader appended {stored:?}");
            if *last != stored {
                // Compaction clears the transactional bit.
                let producer_id = originals[0].producer_id;
                let altered = records(own)
                    .into_iter()
                    .find(|record| !originals.contains(&Record { producer_id, ..record.clone() }));
                assert_eq!(altered, None, "{key}: compaction has altered a record of {last:?}");
            }
            let covered =
                self.batches.range((key, stored.epoch, stored.base + 1)..=(key, stored.epoch, stored.end));
            all.extend(covered.map(|(_, (batch, _))| *batch));
        }
        all
    }

    /// The records of expanded batches.
    pub fn records(&self, key: PartitionKey, log: &[Batch]) -> Vec<Record> {
        log.iter().flat_map(|batch| self.batches[&(key, batch.epoch, batch.end)].1.clone()).collect()
    }
}
