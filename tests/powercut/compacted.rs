//! A compacted topic: its uncompacted history, and the check that the broker serves the same last value of each key.

use crate::model::{COMPACTED, Sent, Served, base_offset, check_retry, read};
use bytes::Bytes;
use ringlog_storage::batch::{crc_is_right, records_of};
use ringlog_tests::client::Client;
use std::collections::{BTreeMap, VecDeque};

/// A tombstone can expire during a read that has already seen the value. A key that has really come back stays.
const READS_MAX: usize = 3;

/// A key, and the checksum of its value unless the record is a tombstone.
type Record = (Vec<u8>, Option<u32>);

/// One partition.
#[derive(Default)]
struct Log {
    /// Every record that was appended, by offset.
    history: Vec<Record>,
    /// The last batch of the history, and its offset.
    last_batch: Option<(i64, Bytes)>,
    /// Batches sent since the last check and not acknowledged. The broker may have any prefix of them.
    unacknowledged: VecDeque<Bytes>,
}

/// All partitions of [`COMPACTED`].
pub struct Compacted {
    logs: Vec<Log>,
    /// The most records that a check has found removed.
    removed: usize,
}

impl Compacted {
    /// Creates the topic. Every sealed segment makes a pass due, and tombstones expire at once.
    pub fn create(client: &mut Client) -> Compacted {
        let configs =
            [("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0"), ("delete.retention.ms", "0")];
        COMPACTED.create(client, &configs);
        Compacted { logs: (0..COMPACTED.partitions).map(|_| Log::default()).collect(), removed: 0 }
    }

    /// Adds a batch. Those of one partition must come in the order in which they were sent.
    pub fn record(&mut self, Sent { topic, partition, batch, offset }: Sent) -> Result<(), String> {
        let log = &mut self.logs[partition];
        log.unacknowledged.push_back(batch);
        match offset {
            None => Ok(()),
            Some(offset) if offset == log.end() && log.unacknowledged.len() == 1 => log.append_next(),
            Some(offset) => Err(format!("{topic}-{partition}: offset {offset} was assigned out of order")),
        }
    }

    /// Reads and checks every partition. Returns the number of records that were removed since the last check.
    pub fn check(&mut self, client: &mut Client) -> Result<usize, String> {
        for reads in 1..=READS_MAX {
            let all = read(client, COMPACTED.name, vec![Served::with_gaps(); self.logs.len()])?;
            let (mut removed, mut is_exact) = (0, true);
            for (partition, (log, served)) in self.logs.iter_mut().zip(all).enumerate() {
                let named = |error| format!("{}-{partition}: {error}", COMPACTED.name);
                let records = log.check_kept(&served).map_err(named)?;
                removed += log.history.len() - records.len();
                match log.check_deleted(&records) {
                    Err(_) if reads < READS_MAX => is_exact = false,
                    result => result.map_err(named)?,
                }
                if let Some((offset, batch)) = &log.last_batch {
                    check_retry(client, COMPACTED.name, partition, *offset, batch).map_err(named)?;
                }
            }
            if is_exact {
                let newly_removed = removed.saturating_sub(self.removed);
                self.removed += newly_removed;
                return Ok(newly_removed);
            }
        }
        unreachable!("the last read is exact or fails")
    }
}

impl Log {
    fn end(&self) -> i64 {
        self.history.len() as i64
    }

    /// Moves the first unacknowledged batch into the history.
    fn append_next(&mut self) -> Result<(), String> {
        let end = self.end();
        let batch = self.unacknowledged.pop_front().ok_or(format!("offset {end} was not sent"))?;
        self.history.extend(decode(&batch)?.into_values());
        self.last_batch = Some((end, batch));
        Ok(())
    }

    /// Checks that no served record is altered, and that no key has lost its last value. Returns the records.
    fn check_kept(&mut self, served: &Served) -> Result<BTreeMap<usize, Record>, String> {
        while self.end() < served.end {
            self.append_next()?;
        }
        self.unacknowledged.clear();
        if served.end < self.end() {
            return Err(format!("offsets {} to {} are lost", served.end, self.end() - 1));
        }
        let mut records = BTreeMap::new();
        for batch in &served.batches {
            records.extend(decode(batch)?);
        }
        if let Some((offset, _)) = records.iter().find(|(at, record)| self.history.get(**at) != Some(record))
        {
            return Err(format!("the record at offset {offset} is altered"));
        }
        match last_values(self.history.iter().enumerate()).values().find(|at| !records.contains_key(at)) {
            Some(offset) => Err(format!("the last value of a key, at offset {offset}, is lost")),
            None => Ok(records),
        }
    }

    /// Checks that the records give no value to a deleted key.
    fn check_deleted(&self, records: &BTreeMap<usize, Record>) -> Result<(), String> {
        let expected = last_values(self.history.iter().enumerate());
        let found = last_values(records.iter().map(|(offset, record)| (*offset, record)));
        match found.iter().find(|(key, _)| !expected.contains_key(*key)) {
            Some((_, offset)) => Err(format!("the deleted value at offset {offset} is back")),
            None => Ok(()),
        }
    }
}

/// The offset of the last value of each key that is not deleted.
fn last_values<'a>(records: impl Iterator<Item = (usize, &'a Record)>) -> BTreeMap<&'a [u8], usize> {
    let mut offsets = BTreeMap::new();
    for (offset, (key, value)) in records {
        match value {
            Some(_) => offsets.insert(key.as_slice(), offset),
            None => offsets.remove(key.as_slice()),
        };
    }
    offsets
}

/// The records of a batch, by offset.
fn decode(batch: &[u8]) -> Result<BTreeMap<usize, Record>, String> {
    let base = base_offset(batch) as usize;
    let corrupt = || format!("the batch at offset {base} is corrupt");
    let records = records_of(batch, 1 << 20).ok().filter(|_| crc_is_right(batch)).ok_or_else(corrupt)?;
    let mut decoded = BTreeMap::new();
    for record in records.iter() {
        let record = record.map_err(|_| corrupt())?;
        let key = record.key.ok_or_else(corrupt)?.to_vec();
        decoded.insert(base + record.offset_delta as usize, (key, record.value.map(crc32fast::hash)));
    }
    Ok(decoded)
}

#[test]
fn the_check_rejects_lost_values_and_deleted_keys() {
    use ringlog_storage::{batch::BatchBuilder, compression::Codec};
    let history = [("a", Some("1")), ("b", Some("2")), ("a", Some("3")), ("b", None)];
    let batch = |offset: usize| {
        let (mut builder, (key, value)) = (BatchBuilder::new(Codec::None), history[offset]);
        builder.push(0, Some(key.as_bytes()), value.map(str::as_bytes), &[]);
        Bytes::from(builder.build(offset as i64, 0))
    };
    let check = |offsets: &[usize]| {
        let mut log = Log { unacknowledged: (0..4).map(batch).collect(), ..Log::default() };
        let mut served = Served::with_gaps();
        (served.end, served.batches) = (4, offsets.iter().copied().map(batch).collect());
        log.check_kept(&served).and_then(|records| log.check_deleted(&records))
    };
    for offsets in [&[0, 1, 2, 3][..], &[2, 3], &[2]] {
        assert_eq!(check(offsets), Ok(()));
    }
    assert!(check(&[0, 3]).is_err_and(|error| error.contains("offset 2, is lost")));
    assert!(check(&[1, 2]).is_err_and(|error| error.contains("offset 1 is back")));
}
