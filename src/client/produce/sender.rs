//! Batches records by partition, sends them to the leaders and sees to it that each is written once.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::{InitProducerIdRequest, ProduceRequest, ProducerId};

use super::ProduceArgs;
use super::limit::RequestLimit;
use crate::failure::Failure;
use crate::kafka::error::{ClientError, Result};
use crate::kafka::records::{self, ProducerTag, Record};
use crate::kafka::{Client, PartitionInfo, TopicInfo, TopicPartition, caps, check, check_led, topic_name};
use crate::record_json::Line;
use ringlog_machine::base::error::ErrorCode;
use ringlog_platform::clock::monotonic_ms;
use ringlog_storage::compression::Codec;

/// The topic's partitions are counted so often: some may have been added.
const COUNT_MS: u64 = 60_000;

/// What was written to one partition.
#[derive(Debug, Default, Clone, Copy, PartialEq)]
pub struct Written {
    /// Number of records.
    pub records: u64,
    /// Offset of the first one, where the broker told it.
    pub first_offset: Option<i64>,
    /// Offset of the last one, where the broker told it.
    pub last_offset: Option<i64>,
}

impl Written {
    fn add(&mut self, records: u64, base_offset: i64) {
        self.records += records;
        if base_offset >= 0 {
            self.first_offset.get_or_insert(base_offset);
            self.last_offset = Some(base_offset + records as i64 - 1);
        }
    }
}

/// A batch on its way.
struct Pending {
    partition: i32,
    records: u64,
    batch: Bytes,
}

/// Sends records to one topic, one request a leader at a time.
pub struct Sender {
    client: Client,
    topic: String,
    partitions: i32,
    /// When they are counted again.
    count_due: u64,
    acks: i16,
    codec: Codec,
    batch_bytes: usize,
    limit: RequestLimit,
    /// Producer id and epoch, when batches carry sequence numbers.
    producer: Option<(i64, i16)>,
    /// So long a leader may leave batches unanswered. Without sequence numbers all the time there is: it may write them yet,
    /// and would write them again.
    patience_ms: u64,
    sequences: BTreeMap<i32, i32>,
    buffers: BTreeMap<i32, Vec<Record>>,
    buffered_bytes: usize,
    /// By partition, the input line of the first record that is not acknowledged yet.
    first_lines: BTreeMap<i32, u64>,
    /// Partition of records without key; it changes with every flush.
    turn: i32,
    report: BTreeMap<i32, Written>,
    /// By partition, the size of all batches so far.
    sent_bytes: BTreeMap<i32, u64>,
    largest_partition_bytes: u64,
}

/// Writes one record to an existing topic. Returns its partition, and its offset if the broker reports it.
pub fn send_one(
    mut client: Client,
    topic: &str,
    mut line: Line,
) -> std::result::Result<(i32, Option<i64>), Failure> {
    let topic = client.retry(|client| client.topic(topic, false))?;
    let producer = producer_id(&mut client)?;
    let mut sender = Sender::new(client, &topic, producer);
    let partition = sender.partition_for(&line).map_err(Failure::usage)?;
    line.partition = Some(partition);
    sender.add(1, line)?;
    sender.flush()?;
    Ok((partition, sender.report.get(&partition).and_then(|written| written.first_offset)))
}

impl Sender {
    /// Finds (or lets the broker create) the topic and takes a producer id where that is possible.
    pub fn open(mut client: Client, args: &ProduceArgs) -> std::result::Result<Sender, Failure> {
        let topic = client.topic_made_by_use(args.topic())?;
        let partitions = topic.partitions.len() as i32;
        let wanted = args.partition.as_ref().map_or(0, |partition| partition.index);
        if wanted >= partitions {
            return Err(Failure::failed(no_partition(args.topic(), partitions, wanted)));
        }
        let acks = args.acks.code();
        let producer = if acks == -1 && !args.no_idempotence { producer_id(&mut client)? } else { None };
        let (codec, batch_bytes) = (args.compression, args.batch_bytes as usize);
        Ok(Sender { acks, codec, batch_bytes, ..Sender::new(client, &topic, producer) })
    }

    /// Sends each record alone and uncompressed, with `acks=all`.
    fn new(client: Client, topic: &TopicInfo, producer: Option<(i64, i16)>) -> Sender {
        let partitions = topic.partitions.len() as i32;
        let patience_ms = if producer.is_some() { client.silence_ms() } else { client.timeout_ms() };
        Sender {
            client,
            topic: topic.name.clone(),
            partitions,
            count_due: monotonic_ms() + COUNT_MS,
            acks: -1,
            codec: Codec::None,
            batch_bytes: 0,
            limit: RequestLimit::default(),
            producer,
            patience_ms,
            sequences: BTreeMap::new(),
            buffers: BTreeMap::new(),
            buffered_bytes: 0,
            first_lines: BTreeMap::new(),
            turn: next_turn(&topic.partitions, partitions, -1),
            report: BTreeMap::new(),
            sent_bytes: BTreeMap::new(),
            largest_partition_bytes: 0,
        }
    }

    /// Records acknowledged (or, with acks 0, sent) so far.
    pub fn written(&self) -> u64 {
        self.report.values().map(|written| written.records).sum()
    }

    /// The same by partition.
    pub fn report(&self) -> &BTreeMap<i32, Written> {
        &self.report
    }

    /// The most bytes that were sent to one partition.
    pub fn largest_partition_bytes(&self) -> u64 {
        self.largest_partition_bytes
    }

    /// After a failed flush, the first input line whose record was not acknowledged.
    pub fn first_unacknowledged_line(&self) -> Option<u64> {
        self.first_lines.values().min().copied()
    }

    /// Buffers the record of input line `number`, and sends when a batch is full.
    pub fn add(&mut self, number: u64, line: Line) -> std::result::Result<(), Failure> {
        let size = line.record.size();
        let batch_bytes = self.limit.cap(&mut self.client, self.batch_bytes);
        if self.buffered_bytes > 0 && self.buffered_bytes + size > batch_bytes {
            self.flush()?;
        }
        let at_line = |cause: String| Failure::failed(format!("line {number}: {cause}"));
        self.limit.check(&mut self.client, &line.record, self.codec).map_err(at_line)?;
        let partition = self.partition_for(&line).map_err(at_line)?;
        self.buffered_bytes += size;
        self.buffers.entry(partition).or_default().push(line.record);
        self.first_lines.entry(partition).or_insert(number);
        Ok(())
    }

    fn partition_for(&mut self, line: &Line) -> std::result::Result<i32, String> {
        // Partitions may have been added. The periodic check runs only between batches.
        let is_unknown = line.partition.is_some_and(|partition| partition >= self.partitions);
        if is_unknown || (self.buffers.is_empty() && monotonic_ms() >= self.count_due) {
            self.count().map_err(|error| error.to_string())?;
        }
        match (line.partition, &line.record.key) {
            (Some(partition), _) if (0..self.partitions).contains(&partition) => Ok(partition),
            (Some(partition), _) => Err(no_partition(&self.topic, self.partitions, partition)),
            (None, Some(key)) => Ok(partition_of_key(key, self.partitions)),
            (None, None) => Ok(self.turn),
        }
    }

    /// Counts the topic's partitions again.
    fn count(&mut self) -> Result<()> {
        self.client.forget_topic(&self.topic);
        let topic = self.client.retry(|client| client.topic(&self.topic, false))?;
        self.partitions = topic.partitions.len() as i32;
        self.count_due = monotonic_ms() + COUNT_MS;
        Ok(())
    }

    /// Sends everything and waits until it is acknowledged.
    pub fn flush(&mut self) -> Result<()> {
        if self.buffers.is_empty() {
            return Ok(());
        }
        self.buffered_bytes = 0;
        let mut pending = Vec::new();
        for (partition, records) in std::mem::take(&mut self.buffers) {
            let tag = self.tag(partition, records.len());
            let batch = records::encode(&records, self.codec, tag);
            let sent_bytes = self.sent_bytes.entry(partition).or_default();
            *sent_bytes += batch.len() as u64;
            self.largest_partition_bytes = self.largest_partition_bytes.max(*sent_bytes);
            pending.push(Pending { partition, records: records.len() as u64, batch });
        }
        let (topic, acks, report) = (self.topic.clone(), self.acks, &mut self.report);
        let patience_ms = self.patience_ms;
        // A batch keeps its bytes, and so its sequence numbers, over all tries: the broker knows it again.
        let sent =
            self.client.retry(|client| send_once(client, &topic, acks, patience_ms, &mut pending, report));
        self.first_lines.retain(|partition, _| pending.iter().any(|batch| batch.partition == *partition));
        sent?;
        let known = self.client.topic(&topic, false)?.partitions;
        self.partitions = known.len() as i32;
        self.turn = next_turn(&known, self.partitions, self.turn);
        if known.iter().any(|partition| partition.leader < 0) {
            // It may have one the next time.
            self.client.forget_topic(&topic);
        }
        Ok(())
    }

    fn tag(&mut self, partition: i32, count: usize) -> ProducerTag {
        let Some((id, epoch)) = self.producer else { return ProducerTag::NONE };
        let next = self.sequences.entry(partition).or_insert(0);
        let tag = ProducerTag { id, epoch, base_sequence: *next };
        *next = next_sequence(*next, count);
        tag
    }
}

fn no_partition(topic: &str, partitions: i32, wanted: i32) -> String {
    format!("topic `{topic}` has no partition {wanted}; its partitions are 0 to {}", partitions - 1)
}

/// Which of `count` partitions gets the records without key after this one: the next that has a leader, if any has.
fn next_turn(partitions: &[PartitionInfo], count: i32, turn: i32) -> i32 {
    let is_led = |index: &i32| partitions.iter().any(|known| known.index == *index && known.leader >= 0);
    let mut next = (1..=count).map(|step| (turn + step) % count);
    next.find(is_led).unwrap_or((turn + 1) % count)
}

/// Sequence numbers go from the highest i32 on to zero.
fn next_sequence(sequence: i32, count: usize) -> i32 {
    ((i64::from(sequence) + count as i64) % (i64::from(i32::MAX) + 1)) as i32
}

/// `None` where the broker has no idempotent producers.
fn producer_id(client: &mut Client) -> Result<Option<(i64, i16)>> {
    let request = InitProducerIdRequest::default()
        .with_transactional_id(None)
        .with_transaction_timeout_ms(60_000)
        .with_producer_id(ProducerId(-1))
        .with_producer_epoch(-1);
    let answered = client.retry(|client| {
        let response = client.call_any(&request, 5)?;
        check(response.error_code, || "allocating a producer id".to_owned(), None)?;
        Ok((response.producer_id.0, response.producer_epoch))
    });
    match answered {
        Ok(producer) => Ok(Some(producer)),
        Err(ClientError::Unsupported { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// One try: sends each leader its batches and takes those out of `pending` that are acknowledged.
fn send_once(
    client: &mut Client,
    topic: &str,
    acks: i16,
    patience_ms: u64,
    pending: &mut Vec<Pending>,
    report: &mut BTreeMap<i32, Written>,
) -> Result<()> {
    let partitions: Vec<TopicPartition> =
        pending.iter().map(|batch| TopicPartition::new(topic, batch.partition)).collect();
    // Those without a leader keep nobody waiting but themselves.
    let (led, leaderless) = client.led(&partitions)?;
    let code = ErrorCode::LEADER_NOT_AVAILABLE.0;
    let mut failed = leaderless.first().map(|at| ClientError::kafka(code, at.to_string()));
    for (leader, partitions) in client.by_leader(&led)? {
        let of_leader = |p: &&Pending| partitions.iter().any(|at| at.partition == p.partition);
        let data = pending.iter().filter(of_leader).map(|batch| {
            PartitionProduceData::default()
                .with_index(batch.partition)
                .with_records(Some(batch.batch.clone()))
        });
        let data =
            TopicProduceData::default().with_name(topic_name(topic)).with_partition_data(data.collect());
        let request = ProduceRequest::default()
            .with_acks(acks)
            .with_timeout_ms(i32::try_from(patience_ms).unwrap_or(i32::MAX))
            .with_topic_data(vec![data]);
        let peer = client.peer_of(leader)?;
        if acks == 0 {
            let sent = client.connection(&peer)?.send(&request, caps::PRODUCE, patience_ms);
            sent.inspect_err(|error| client.drop_if_broken(&peer, error))?;
            for at in &partitions {
                acknowledge(pending, report, at.partition, -1);
            }
            continue;
        }
        let answered = client.connection(&peer)?.call(&request, caps::PRODUCE, patience_ms);
        let response = answered.inspect_err(|error| client.drop_if_broken(&peer, error))?;
        client.connection(&peer)?.throttle(response.throttle_time_ms);
        for answer in response.responses.into_iter().flat_map(|topic| topic.partition_responses) {
            match outcome(topic, &answer) {
                Ok(()) => acknowledge(pending, report, answer.index, answer.base_offset),
                Err(error) => {
                    client.forget_topic(topic);
                    failed = Some(error);
                }
            }
        }
    }
    match failed {
        Some(error) => Err(error),
        None if pending.is_empty() => Ok(()),
        None => {
            Err(ClientError::Malformed { peer: "the leader".into(), what: "a partition is missing".into() })
        }
    }
}

fn outcome(topic: &str, answer: &PartitionProduceResponse) -> Result<()> {
    // Written by an earlier try whose answer was lost, too long ago for the broker to know the offset.
    if answer.error_code == ErrorCode::DUPLICATE_SEQUENCE_NUMBER.0 {
        return Ok(());
    }
    let record = answer.record_errors.first().and_then(|error| error.batch_index_error_message.as_ref());
    let what = || format!("{topic}-{}", answer.index);
    check_led(answer.error_code, what, record.or(answer.error_message.as_ref()))
}

fn acknowledge(pending: &mut Vec<Pending>, report: &mut BTreeMap<i32, Written>, partition: i32, base: i64) {
    if let Some(index) = pending.iter().position(|batch| batch.partition == partition) {
        let batch = pending.swap_remove(index);
        report.entry(partition).or_default().add(batch.records, base);
    }
}

/// Java's default: positive murmur2 of the key, modulo the number of partitions.
fn partition_of_key(key: &[u8], partitions: i32) -> i32 {
    ((murmur2(key) & 0x7fff_ffff) % partitions as u32) as i32
}

/// The variant of MurmurHash2 that Kafka's clients use (`org.apache.kafka.common.utils.Utils.murmur2`).
fn murmur2(data: &[u8]) -> u32 {
    const M: u32 = 0x5bd1_e995;
    let mut hash = 0x9747_b28c ^ data.len() as u32;
    let (words, tail) = data.as_chunks::<4>();
    for word in words {
        let mut k = u32::from_le_bytes(*word).wrapping_mul(M);
        k ^= k >> 24;
        hash = hash.wrapping_mul(M) ^ k.wrapping_mul(M);
    }
    if !tail.is_empty() {
        for (index, byte) in tail.iter().enumerate() {
            hash ^= u32::from(*byte) << (8 * index);
        }
        hash = hash.wrapping_mul(M);
    }
    hash ^= hash >> 13;
    hash = hash.wrapping_mul(M);
    hash ^ (hash >> 15)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connect::parse;
    use crate::kafka::fake;
    use kafka_protocol::messages::InitProducerIdResponse;

    /// A sender with this option, to a topic of two partitions.
    fn open(option: &str) -> Sender {
        let address = fake::broker(|key, _| fake::body(key, &InitProducerIdResponse::default()));
        let args = parse(&format!("t {option}"));
        let client = Client::connect(&[address], 600_000).unwrap().with_short_tries();
        Sender::open(client, &args).unwrap()
    }

    #[test]
    fn keys_hash_as_in_java() {
        // From Kafka's own UtilsTest.testMurmur2.
        for (key, expected) in [
            ("21", -973932308i32),
            ("foobar", -790332482),
            ("a-little-bit-long-string", -985981536),
            ("a-little-bit-longer-string", -1486304829),
            ("lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8", -58897971),
            ("abc", 479470107),
        ] {
            assert_eq!(murmur2(key.as_bytes()) as i32, expected, "{key}");
        }
    }

    #[test]
    fn records_without_key_go_where_there_is_a_leader() {
        let partition = |(index, leader): (i32, i32)| PartitionInfo {
            index,
            leader,
            leader_epoch: 0,
            replicas: vec![1],
            isr: vec![1],
        };
        let partitions = |leaders: [i32; 3]| (0..).zip(leaders).map(partition).collect::<Vec<_>>();
        let turns = |leaders| [-1, 0, 1, 2].map(|turn| next_turn(&partitions(leaders), 3, turn));
        assert_eq!(turns([1, 1, 1]), [0, 1, 2, 0]);
        assert_eq!(turns([-1, 1, 1]), [1, 1, 2, 1]);
        assert_eq!(turns([-1, -1, -1]), [0, 1, 2, 0], "one of them may have a leader soon");
    }

    #[test]
    fn sequences_wrap_to_zero() {
        assert_eq!(next_sequence(5, 3), 8);
        assert_eq!(next_sequence(i32::MAX, 1), 0);
        assert_eq!(next_sequence(i32::MAX - 1, 3), 1);
    }

    #[test]
    fn offsets_of_several_batches_are_one_range() {
        let mut written = Written::default();
        written.add(3, 10);
        written.add(2, 13);
        assert_eq!(written, Written { records: 5, first_offset: Some(10), last_offset: Some(14) });
        let mut unknown = Written::default();
        unknown.add(4, -1);
        assert_eq!(unknown, Written { records: 4, first_offset: None, last_offset: None });
    }

    #[test]
    fn a_duplicate_is_written_already() {
        let answer = |code: i16| PartitionProduceResponse::default().with_error_code(code);
        assert!(outcome("t", &answer(0)).is_ok() && outcome("t", &answer(46)).is_ok());
        assert!(outcome("t", &answer(6)).unwrap_err().is_retriable());
    }

    #[test]
    fn a_silent_leader_is_given_up_early_only_where_it_knows_batches_again() {
        for (option, is_early) in [("--acks=all", true), ("--acks=1", false), ("--no-idempotence", false)] {
            let sender = open(option);
            assert_eq!(sender.patience_ms < sender.client.timeout_ms(), is_early, "{option}");
        }
    }

    #[test]
    fn keys_go_to_partitions_that_were_added() {
        let mut sender = open("--acks=all");
        (sender.partitions, sender.count_due) = (1, 0);
        let key = (0..u8::MAX).map(|byte| vec![byte]).find(|key| partition_of_key(key, 2) == 1).unwrap();
        let record = Record { key: Some(Bytes::from(key)), ..Record::default() };
        sender.add(1, Line { record, partition: None, forms: Default::default() }).unwrap();
        assert!(sender.buffers.contains_key(&1), "it still knows of one alone");
    }
}
