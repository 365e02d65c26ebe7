//! What the broker must have after a restart, and the check against what it serves.

use bytes::Bytes;
use kafka_protocol::messages::create_topics_request::CreatableReplicaAssignment;
use ringlog_tests::client::Client;
use ringlog_tests::requests::{FETCH, KEPT_FROM, create_topic, fetch, fetched};
use std::collections::{BTreeMap, VecDeque};

const OFFSET_OUT_OF_RANGE: i16 = 1;
const MIB: usize = 1 << 20;

#[derive(Debug)]
pub struct Topic {
    pub name: &'static str,
    pub partitions: usize,
    segment_bytes: usize,
    segment_ms: usize,
    retention_bytes: usize,
}

impl Topic {
    pub fn create(&self, client: &mut Client, more_configs: &[(&str, &str)]) {
        self.create_on(client, &[1], more_configs);
    }

    /// Creates it with these replicas for every partition.
    pub fn create_on(&self, client: &mut Client, replicas: &[i32], more_configs: &[(&str, &str)]) {
        let configs = [
            ("segment.bytes", self.segment_bytes.to_string()),
            ("segment.ms", self.segment_ms.to_string()),
            ("retention.bytes", self.retention_bytes.to_string()),
        ];
        let mut configs: Vec<_> = configs.iter().map(|(name, value)| (*name, value.as_str())).collect();
        configs.extend(more_configs);
        let assignment = |index| {
            let brokers = replicas.iter().map(|id| (*id).into()).collect();
            CreatableReplicaAssignment::default().with_partition_index(index).with_broker_ids(brokers)
        };
        let mut request = create_topic(self.name, -1, &configs);
        request.topics[0].replication_factor = -1;
        request.topics[0].assignments = (0..self.partitions as i32).map(assignment).collect();
        let result = client.call(&request, 6).topics.remove(0);
        assert_eq!(result.error_code, 0, "creating {}: {:?}", self.name, result.error_message);
    }
}

/// Segments that last for many large appends.
pub const LARGE: Topic = Topic {
    name: "large",
    partitions: 2,
    segment_bytes: 16 * MIB,
    segment_ms: 600_000,
    retention_bytes: 12 * MIB,
};
/// Segments that roll all the time.
pub const ROLLING: Topic = Topic {
    name: "rolling",
    partitions: 3,
    segment_bytes: 2 * MIB,
    segment_ms: 600_000,
    retention_bytes: 3 * MIB,
};
/// One partition that overwrites its expired segments.
pub const REUSING: Topic = Topic {
    name: "reusing",
    partitions: 1,
    segment_bytes: 4 * MIB,
    segment_ms: 600_000,
    retention_bytes: 6 * MIB,
};
/// Many partitions with a few records each.
pub const MANY: Topic =
    Topic { name: "many", partitions: 300, segment_bytes: MIB, segment_ms: 10_000, retention_bytes: 8 << 10 };
/// Keys and tombstones. It has [a model of its own](crate::compacted), and retention does not apply to it.
pub const COMPACTED: Topic =
    Topic { name: "compacted", partitions: 2, segment_bytes: MIB, segment_ms: 600_000, retention_bytes: MIB };
/// Partitions that share a saturated drive.
pub const SPREAD: Topic = Topic {
    name: "spread",
    partitions: 16,
    segment_bytes: 2 * MIB,
    segment_ms: 600_000,
    retention_bytes: MIB,
};
pub const TOPICS: &[&Topic] = &[&LARGE, &ROLLING, &REUSING, &MANY];

/// A batch that a producer has sent, and its offset if the broker acknowledged it.
pub struct Sent {
    pub topic: &'static str,
    pub partition: usize,
    pub batch: Bytes,
    pub offset: Option<i64>,
}

/// One partition.
#[derive(Default)]
struct Log {
    start: i64,
    /// Batches that the broker has acknowledged or served, by base offset. It must keep them.
    required: BTreeMap<i64, Bytes>,
    /// Batches sent since the last check and not acknowledged, in order. It may have any of them.
    optional: VecDeque<Bytes>,
}

/// All partitions of one data directory.
pub struct Model {
    known: &'static [&'static Topic],
    topics: BTreeMap<&'static str, Vec<Log>>,
    /// A durable log start of [`REUSING`].
    pub expired_below: i64,
}

impl Model {
    pub fn new(known: &'static [&'static Topic]) -> Model {
        let logs = |topic: &Topic| (0..topic.partitions).map(|_| Log::default()).collect();
        Model {
            known,
            topics: known.iter().map(|topic| (topic.name, logs(topic))).collect(),
            expired_below: 0,
        }
    }

    pub fn create_topics(client: &mut Client) {
        for topic in TOPICS {
            topic.create(client, &[]);
        }
    }

    /// Adds a batch. Those of one partition must come in the order in which they were sent.
    pub fn record(&mut self, Sent { topic, partition, batch, offset }: Sent) -> Result<(), String> {
        let log = &mut self.topics.get_mut(topic).expect("the topic is known")[partition];
        match offset {
            Some(offset) if offset < log.end() => {
                return Err(format!(
                    "{topic}-{partition}: offset {offset} was assigned twice or out of order"
                ));
            }
            Some(offset) => drop(log.required.insert(offset, batch)),
            None => log.optional.push_back(batch),
        }
        Ok(())
    }

    /// Reads and checks every partition. Returns the number of records that retention has deleted since the last check.
    pub fn check(&mut self, client: &mut Client) -> Result<i64, String> {
        let mut deleted = 0;
        for topic in self.known {
            let logs = self.topics.get_mut(topic.name).expect("the topic is known");
            let served = read(client, topic.name, logs.iter().map(|log| Served::at(log.start)).collect())?;
            for (partition, (log, served)) in logs.iter_mut().zip(served).enumerate() {
                deleted += served.start - log.start;
                log.check(served, topic.retention_bytes)
                    .and_then(|()| log.check_retry(client, topic.name, partition))
                    .map_err(|error| format!("{}-{partition}: {error}", topic.name))?;
            }
        }
        if self.expired_below == 0 {
            return Ok(deleted);
        }
        match client.log_start(REUSING.name, 0) {
            start if start < self.expired_below => Err(format!(
                "{}-0: expired offsets {start} to {} are back",
                REUSING.name,
                self.expired_below - 1
            )),
            _ => Ok(deleted),
        }
    }
}

/// The batches of a partition from `start` to its high watermark.
#[derive(Clone)]
pub struct Served {
    start: i64,
    pub end: i64,
    pub batches: Vec<Bytes>,
    allows_gaps: bool,
}

impl Served {
    fn at(start: i64) -> Served {
        Served { start, end: start, batches: Vec::new(), allows_gaps: false }
    }

    /// For a compacted log. A response skips leading empty batches, and a filler may begin before the fetch offset.
    pub fn with_gaps() -> Served {
        Served { allows_gaps: true, ..Served::at(0) }
    }

    /// Adds the whole batches of a fetch response. Their checksums need no check: all bytes are compared later.
    fn extend(&mut self, mut records: Bytes) -> Result<(), String> {
        while records.len() >= HEADER_BYTES {
            let size = 12 + u32::from_be_bytes(field(&records, 8)) as usize;
            if size > records.len() {
                break;
            }
            let end = base_offset(&records) + record_count(&records);
            let is_next = if self.allows_gaps { end > self.end } else { base_offset(&records) == self.end };
            if !is_next || size < HEADER_BYTES {
                return Err(format!("no batch starts at offset {}", self.end));
            }
            self.end = end;
            self.batches.push(records.split_to(size));
        }
        Ok(())
    }
}

/// Fetches all partitions of a topic, while retention may still be deleting.
pub fn read(client: &mut Client, topic: &str, mut all: Vec<Served>) -> Result<Vec<Served>, String> {
    let mut unfinished: Vec<i32> = (0..all.len() as i32).collect();
    while !unfinished.is_empty() {
        let parts: Vec<_> =
            unfinished.drain(..).map(|index| (topic, index, all[index as usize].end)).collect();
        let response = client.call(&fetch(0, 0, &parts), FETCH);
        assert_eq!(fetched(&response).count(), parts.len(), "fetch error {}", response.error_code);
        let mut is_stuck = true;
        for (_, data) in fetched(&response) {
            let index = data.partition_index;
            let served = &mut all[index as usize];
            let offset = served.end;
            match data.error_code {
                0 => served.extend(data.records.clone().unwrap_or_default()),
                OFFSET_OUT_OF_RANGE => match client.log_start(topic, index) {
                    start if start > offset => {
                        *served = Served::at(start);
                        Ok(())
                    }
                    _ => Err(format!("the log ends before offset {offset}")),
                },
                code => Err(format!("a fetch at offset {offset} fails with error {code}")),
            }
            .map_err(|error| format!("{topic}-{index}: {error}"))?;
            is_stuck &= served.end == offset;
            if data.error_code != 0 || served.end < data.high_watermark {
                unfinished.push(index);
            }
        }
        if let Some(index) = unfinished.first().filter(|_| is_stuck) {
            return Err(format!("{topic}-{index}: no records at offset {}", all[*index as usize].end));
        }
    }
    Ok(all)
}

impl Log {
    fn end(&self) -> i64 {
        self.required.last_key_value().map_or(self.start, |(base, batch)| base + record_count(batch))
    }

    /// Compares the log with what the broker serves, and requires all of that from now on.
    fn check(&mut self, served: Served, retention_bytes: usize) -> Result<(), String> {
        if served.end < self.end() {
            return Err(format!("acknowledged offsets {} to {} are lost", served.end, self.end() - 1));
        }
        self.required = self.required.split_off(&served.start);
        let retained: usize = served.batches.iter().map(Bytes::len).sum();
        if served.start > self.start && retained < retention_bytes {
            return Err(format!(
                "offsets below {} are lost: retention cannot have deleted them",
                served.start
            ));
        }
        self.start = served.start;
        let mut optional = std::mem::take(&mut self.optional).into_iter();
        for batch in served.batches {
            let base = base_offset(&batch);
            let is_same = |sent: &Bytes| sent[KEPT_FROM..] == batch[KEPT_FROM..];
            match self.required.range(base..base + record_count(&batch)).next() {
                Some((offset, sent)) if *offset == base && is_same(sent) => {}
                Some((offset, _)) => {
                    return Err(format!("the acknowledged batch at offset {offset} is altered"));
                }
                None => {
                    let unknown = || format!("the batch at offset {base} was not sent, or not in this order");
                    self.required.insert(base, optional.find(is_same).ok_or_else(unknown)?);
                }
            }
        }
        Ok(())
    }

    fn check_retry(&self, client: &mut Client, topic: &str, partition: usize) -> Result<(), String> {
        let last = self.required.last_key_value();
        last.map_or(Ok(()), |(offset, batch)| check_retry(client, topic, partition, *offset, batch))
    }
}

/// Sends a log's last batch again if its producer is idempotent. Recovery must have restored that producer's state.
pub fn check_retry(
    client: &mut Client,
    topic: &str,
    partition: usize,
    offset: i64,
    batch: &Bytes,
) -> Result<(), String> {
    if producer_id(batch) < 0 {
        return Ok(());
    }
    match client.produce(topic, partition as i32, batch.clone()) {
        (0, again) if again == offset => Ok(()),
        (code, again) => Err(format!("a retry of the batch at offset {offset} gets {again}, error {code}")),
    }
}

const HEADER_BYTES: usize = 61;

fn field<const N: usize>(batch: &[u8], at: usize) -> [u8; N] {
    batch[at..at + N].try_into().expect("the slice has N bytes")
}

pub fn base_offset(batch: &[u8]) -> i64 {
    i64::from_be_bytes(field(batch, 0))
}

pub fn record_count(batch: &[u8]) -> i64 {
    i64::from(u32::from_be_bytes(field(batch, 23))) + 1
}

fn producer_id(batch: &[u8]) -> i64 {
    i64::from_be_bytes(field(batch, 43))
}

#[test]
fn the_check_rejects_lost_altered_and_reordered_batches() {
    let batch = |value: u8| ringlog_tests::requests::batch(&[&[value]], 0, None);
    // Batches 0 and 1 are acknowledged, and 2 and 3 were in flight. Retention keeps three batches.
    let check = |start: i64, values: &[u8]| {
        let required = BTreeMap::from([(0, batch(0)), (1, batch(1))]);
        let mut log = Log { start: 0, required, optional: VecDeque::from([batch(2), batch(3)]) };
        let mut served = Served::at(start);
        for value in values {
            served.extend([&served.end.to_be_bytes(), &batch(*value)[8..]].concat().into())?;
        }
        log.check(served, 3 * batch(0).len())
    };
    for (start, values) in [(0, &[0, 1][..]), (0, &[0, 1, 2, 3]), (0, &[0, 1, 3]), (1, &[1, 2, 3])] {
        assert_eq!(check(start, values), Ok(()));
    }
    for (start, values, error) in [
        (0, &[0][..], "offsets 1 to 1 are lost"),
        (0, &[0, 2], "offset 1 is altered"),
        (0, &[0, 1, 9], "offset 2 was not sent"),
        (0, &[0, 1, 3, 2], "offset 3 was not sent"),
        (0, &[0, 1, 2, 2], "offset 3 was not sent"),
        (2, &[2, 3], "below 2 are lost"),
    ] {
        assert!(check(start, values).is_err_and(|found| found.contains(error)), "{values:?}");
    }
}
