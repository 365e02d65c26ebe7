//! What was promised, and what must stay so.

use ringlog_storage::PartitionKey;
use ringlog_storage::batch::{BatchBuilder, Checked, IMPORTED_PRODUCER_BIT, peek};
use ringlog_storage::compression::Codec;
use std::collections::BTreeMap;
use uuid::Uuid;

/// Bytes of a batch that say where it is: base offset, length and leader epoch. All that follows stays as it was sent.
const PLACE_BYTES: usize = 16;

/// A batch of a log, by its place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Batch {
    pub base: i64,
    pub end: i64,
    /// Below 0 where nobody knows it any more.
    pub epoch: i32,
    pub hash: u32,
    /// Of an idempotent producer of this cluster: its id and the sequence number of the first record.
    pub sent: Option<(i64, i32)>,
}

/// The batches in these bytes.
pub fn batches(mut bytes: &[u8]) -> Vec<Batch> {
    let mut all = Vec::new();
    while !bytes.is_empty() {
        let info = peek(bytes).expect("logs hold batches");
        let (batch, rest) = bytes.split_at(info.size);
        all.push(Batch {
            base: info.base_offset,
            end: info.last_offset() + 1,
            epoch: info.leader_epoch,
            hash: crc32fast::hash(&batch[PLACE_BYTES..]),
            sent: ((0..IMPORTED_PRODUCER_BIT).contains(&info.producer_id) && !info.is_transactional())
                .then_some((info.producer_id, info.base_sequence)),
        });
        bytes = rest;
    }
    all
}

/// A batch as it is in the log of a leader that has put it there.
pub fn placed(batch: &Checked<'_>, base: i64, epoch: i32) -> Batch {
    batches(&[&batch.header(base, epoch)[..], batch.body()].concat())[0]
}

/// See the file's documentation.
#[derive(Default)]
pub struct History {
    /// What was ever written at a place in an epoch.
    written: BTreeMap<(PartitionKey, i64, i32), u32>,
    /// What was acknowledged by `acks=all`, by offset, with the epoch in which it was.
    acknowledged: BTreeMap<PartitionKey, BTreeMap<i64, (Batch, i32)>>,
    /// What consumers have seen, and in which epoch first.
    seen: BTreeMap<PartitionKey, BTreeMap<i64, (Batch, i32)>>,
    /// The process that leads in an epoch.
    leaders: BTreeMap<(PartitionKey, i32), Uuid>,
    /// What a client was told last of where a log ends, and in which epoch.
    ends: BTreeMap<PartitionKey, (i32, i64)>,
    /// Records below may be deleted: by DeleteRecords, retention or a snapshot.
    deletable: BTreeMap<PartitionKey, i64>,
    /// Records below were deleted by a leader.
    starts: BTreeMap<PartitionKey, i64>,
    /// The same, where the user was told that they are, and by the leader of which epoch.
    deleted: BTreeMap<PartitionKey, Vec<(i64, i32)>>,
}

impl History {
    /// A replica has a batch.
    pub fn writes(&mut self, key: PartitionKey, batch: Batch) {
        let known = *self.written.entry((key, batch.base, batch.epoch)).or_insert(batch.hash);
        assert_eq!(known, batch.hash, "{key}: other bytes at offset {} in epoch {}", batch.base, batch.epoch);
    }

    pub fn leads(&mut self, key: PartitionKey, epoch: i32, process: Uuid) {
        let known = *self.leaders.entry((key, epoch)).or_insert(process);
        assert_eq!(known, process, "{key}: two processes lead in epoch {epoch}");
    }

    /// The leader of an epoch acknowledges a batch.
    pub fn acknowledges(&mut self, key: PartitionKey, batch: Batch, epoch: i32) {
        self.acknowledged.entry(key).or_default().entry(batch.base).or_insert((batch, epoch));
    }

    /// All that was acknowledged.
    pub fn acknowledged(&self, key: &PartitionKey) -> Vec<Batch> {
        let all = self.acknowledged.get(key).into_iter().flat_map(BTreeMap::values);
        all.map(|(batch, _)| *batch).collect()
    }

    /// Unlike [`deleted_below`](Self::deleted_below), an unclean election does not lower it.
    pub fn deletable_below(&self, key: &PartitionKey) -> i64 {
        self.deletable.get(key).copied().unwrap_or(0)
    }

    /// A leader has deleted the records below this offset. Its successor may still have them.
    pub fn deleted_below(&self, key: &PartitionKey) -> i64 {
        self.starts.get(key).copied().unwrap_or(0)
    }

    /// All that was acknowledged but for what a user has deleted.
    pub fn kept(&self, key: &PartitionKey) -> Vec<Batch> {
        let start = self.deleted_below(key);
        let mut kept = self.acknowledged(key);
        kept.retain(|batch| batch.end > start);
        kept
    }

    /// A consumer reads a batch from the leader of an epoch.
    pub fn consumes(&mut self, key: PartitionKey, batch: Batch, epoch: i32) {
        let known = self.seen.entry(key).or_default().entry(batch.base).or_insert((batch, epoch));
        known.1 = known.1.min(epoch);
        assert_eq!(known.0, batch, "{key}: a consumer saw something else at offset {}", batch.base);
    }

    /// A client asks the leader of an epoch where the log ends. One that does not know of a newer epoch, which the client has
    /// heard of, refuses it.
    pub fn ends(&mut self, key: PartitionKey, epoch: i32, end: i64) {
        let known = self.ends.entry(key).or_insert((epoch, end));
        if epoch >= known.0 {
            assert!(
                end >= known.1,
                "{key}: the end went back for a client, from {known:?} to {end} in {epoch}"
            );
            *known = (epoch, end);
        }
    }

    pub fn may_delete(&mut self, key: PartitionKey, before: i64) {
        let known = self.deletable.entry(key).or_default();
        *known = before.max(*known);
    }

    pub fn moves_start(&mut self, key: PartitionKey, start: i64) {
        let deletable = self.deletable_below(&key);
        assert!(start <= deletable, "{key}: a leader deletes below {start}, but may only below {deletable}");
        let known = self.starts.entry(key).or_default();
        *known = start.max(*known);
    }

    /// The leader of an epoch says that records below an offset are deleted.
    pub fn deletes(&mut self, key: PartitionKey, before: i64, epoch: i32) {
        self.deleted.entry(key).or_default().push((before, epoch));
    }

    /// A log is led in an epoch: what was deleted before is not there again.
    pub fn starts(&self, key: PartitionKey, start: i64, epoch: i32) {
        let mut all = self.deleted.get(&key).into_iter().flatten();
        let back = all.find(|(before, told)| *told < epoch && *before > start);
        assert!(
            back.is_none(),
            "{key}: deleted records are back in epoch {epoch}: from {start} on, {back:?}"
        );
    }

    /// A log that is led in an epoch, from its first batch to its last: nothing that was acknowledged or seen before is
    /// missing, and what idempotent producers wrote is there once and in order.
    pub fn judges(&self, key: PartitionKey, log: &[Batch], epoch: i32, who: &str) {
        let start = self.deleted_below(&key);
        let mut next: BTreeMap<i64, i64> = BTreeMap::new();
        for batch in log {
            let Some((producer, sequence)) = batch.sent else { continue };
            let expected = next.insert(producer, i64::from(sequence) + batch.end - batch.base);
            let is_next = expected.is_none_or(|expected| expected == i64::from(sequence));
            assert!(is_next, "{key}: {who} has {batch:?} where its producer is at {expected:?}");
        }
        let there: BTreeMap<i64, &Batch> = log.iter().map(|batch| (batch.base, batch)).collect();
        for (what, promised) in [("acknowledged", &self.acknowledged), ("seen by a consumer", &self.seen)] {
            let all = promised.get(&key).into_iter().flat_map(BTreeMap::values);
            for (batch, _) in all.filter(|(batch, promised)| batch.end > start && *promised < epoch) {
                let found = there.get(&batch.base);
                assert!(
                    found == Some(&batch),
                    "{key}: {who} leads without what was {what}: {batch:?}, but {found:?}"
                );
            }
        }
    }

    /// A log that starts there is to be led although it lacks records (an unclean election). No more is promised than it has, and
    /// what it has not deleted may be there again.
    pub fn gives_up(&mut self, key: PartitionKey, log: &[Batch], start: i64) {
        for promised in [&mut self.acknowledged, &mut self.seen] {
            promised.entry(key).or_default().retain(|_, (batch, _)| log.contains(batch));
        }
        self.ends.remove(&key);
        let end = log.last().map_or(start, |batch| batch.end);
        let deleted = self.starts.entry(key).or_default();
        *deleted = end.min(*deleted);
        self.deleted.entry(key).or_default().retain(|(before, _)| *before <= start);
    }

    pub fn forgets(&mut self, key: PartitionKey) {
        self.acknowledged.remove(&key);
        self.seen.remove(&key);
    }
}

#[test]
fn what_a_new_leader_lacks_is_given_up_and_nothing_else() {
    let key = PartitionKey { topic: Uuid::nil(), partition: 0 };
    let batch = |base| Batch { base, end: base + 5, epoch: 1, hash: 0, sent: None };
    for (deleted, kept) in [(7, vec![batch(5)]), (12, Vec::new())] {
        let mut history = History::default();
        [0, 5, 10].map(batch).into_iter().for_each(|batch| history.acknowledges(key, batch, 1));
        history.may_delete(key, deleted);
        history.moves_start(key, deleted);
        history.deletes(key, deleted, 1);
        history.gives_up(key, &[0, 5].map(batch), 0);
        assert_eq!(history.kept(&key), kept, "{deleted}");
        history.starts(key, 0, 2);
        // What comes next counts, also where something was deleted before.
        history.acknowledges(key, Batch { epoch: 2, ..batch(10) }, 2);
        assert_eq!(history.kept(&key).len(), kept.len() + 1);
    }
}

#[test]
fn a_batch_is_told_by_all_but_its_place() {
    let hash = |ms, base, epoch| {
        let mut batch = BatchBuilder::new(Codec::None);
        batch.push(ms, None, Some(b"value"), &[]);
        batches(&batch.build(base, epoch))[0].hash
    };
    assert_eq!(hash(1, 0, -1), hash(1, 7, 3));
    assert_ne!(hash(1, 0, -1), hash(2, 0, -1), "the time of the first record is in the head alone");
}
