//! One round of fetches: a request to every leader, then all answers.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use kafka_protocol::messages::fetch_request::FetchPartition;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{BrokerId, FetchRequest};

use crate::failure::Failure;
use crate::kafka::error::{ClientError, Result};
use crate::kafka::offsets::Offsets;
use crate::kafka::records::{Batches, Record};
use crate::kafka::{Client, TopicPartition, caps, check_led};
use ringlog_machine::base::error::ErrorCode;
use ringlog_platform::clock::monotonic_ms;
use ringlog_platform::stderr::say;

/// So long a broker may hold a fetch that finds nothing; with several brokers less, because their answers
/// are read one after the other.
const WAIT_MS: (i32, i32) = (500, 100);
const PARTITION_BYTES: i32 = 4 << 20;
const ANSWER_BYTES: i32 = 32 << 20;
/// Pause before a round is tried again after an error that passes.
const PAUSE_MS: u64 = 100;

/// What came of one partition.
#[derive(Default)]
pub struct Fetched {
    /// The broker that sent it.
    peer: String,
    batches: Batches,
    /// The offset that was requested.
    from: i64,
    /// Where to go on.
    pub next_offset: i64,
    /// The records before `next_offset` were deleted before they could be read.
    pub skips_deleted: bool,
    /// If compaction has removed records from this range, their keys have later records below this offset.
    pub superseded_below: Option<i64>,
}

impl Fetched {
    /// The records from the requested offset on, decompressed one at a time.
    pub fn records(&self, at: &TopicPartition) -> impl Iterator<Item = Result<Record>> {
        self.batches
            .records(self.from)
            .map(move |record| record.map_err(|what| malformed(&self.peer, at, &what)))
    }
}

pub(super) fn malformed(peer: &str, at: &TopicPartition, what: &str) -> ClientError {
    ClientError::Malformed { peer: peer.to_owned(), what: format!("{at}: {what}") }
}

/// Since when rounds have failed, in the monotonic clock; none while they succeed.
pub type FailingSince = Option<u64>;

/// Fetches once. Errors that pass (a leader that moved, a broken connection) give an empty answer after a
/// short pause, until they have lasted for the client's timeout; an offset before the log's start is moved
/// there with a warning. Who `waits` does so for as long as no partition has a leader.
pub fn round(
    client: &mut Client,
    next: &Offsets,
    failing: &mut FailingSince,
    waits: bool,
) -> std::result::Result<BTreeMap<TopicPartition, Fetched>, Failure> {
    if next.is_empty() {
        thread::sleep(Duration::from_millis(PAUSE_MS));
        return Ok(BTreeMap::new());
    }
    match fetch(client, next) {
        Ok(fetched) => {
            *failing = None;
            Ok(fetched)
        }
        // The caller asks for leaders anew from time to time.
        Err(error) if waits && error.code() == Some(ErrorCode::LEADER_NOT_AVAILABLE) => {
            *failing = None;
            thread::sleep(Duration::from_millis(PAUSE_MS));
            Ok(BTreeMap::new())
        }
        Err(error) if error.is_retriable() => {
            let now = monotonic_ms();
            if now - *failing.get_or_insert(now) > client.timeout_ms() {
                return Err(client.diagnose(error).into());
            }
            for at in next.keys() {
                client.forget_topic(&at.topic);
            }
            thread::sleep(Duration::from_millis(PAUSE_MS));
            Ok(BTreeMap::new())
        }
        Err(error) if error.code() == Some(ErrorCode::OFFSET_OUT_OF_RANGE) => {
            step_into_log(client, next, error)
        }
        Err(error) => Err(error.into()),
    }
}

pub(super) fn fetch(client: &mut Client, next: &Offsets) -> Result<BTreeMap<TopicPartition, Fetched>> {
    let partitions: Vec<TopicPartition> = next.keys().cloned().collect();
    // Those without a leader keep nobody from reading the others.
    let (led, leaderless) = client.led(&partitions)?;
    if led.is_empty() {
        let code = ErrorCode::LEADER_NOT_AVAILABLE.0;
        return Err(ClientError::kafka(code, leaderless[0].to_string()));
    }
    let leaders = client.by_leader(&led)?;
    let wait_ms = if leaders.len() > 1 { WAIT_MS.1 } else { WAIT_MS.0 };
    let silence_ms = client.silence_ms() + wait_ms as u64;
    let mut sent = Vec::new();
    for (leader, partitions) in leaders {
        let peer = client.peer_of(leader)?;
        let request = request(client, &partitions, next, wait_ms);
        let cap = caps::fetch(&request);
        match client.connection(&peer).and_then(|c| c.send(&request, cap, silence_ms)) {
            Ok(version) => sent.push((peer, version, request.topics)),
            Err(error) => {
                // Answers are on their way to the others, and nobody is going to read them.
                client.drop_if_broken(&peer, &error);
                sent.iter().for_each(|(peer, ..)| client.drop_connection(peer));
                return Err(error);
            }
        }
    }
    let mut fetched = BTreeMap::new();
    let mut failed = None;
    for (peer, version, requested) in sent {
        // Every answer is taken off its connection, also when one before it was an error.
        let timeout_ms = client.timeout_ms();
        let connection = client.connection(&peer)?;
        let begun = connection.await_answer(silence_ms);
        match begun.and_then(|()| connection.receive::<FetchRequest>(version, timeout_ms)) {
            Err(error) => {
                client.drop_if_broken(&peer, &error);
                failed = Some(error);
            }
            Ok(response) => {
                connection.throttle(response.throttle_time_ms);
                for topic in response.responses {
                    // Depending on the version, a topic has either an id or a name.
                    let by_id =
                        requested.iter().find(|it| topic.topic.is_empty() && it.topic_id == topic.topic_id);
                    let name = by_id.map_or(&topic.topic, |it| &it.topic);
                    for data in topic.partitions {
                        let at = TopicPartition::new(name, data.partition_index);
                        let Some(offset) = next.get(&at) else { continue };
                        match unpack(&peer, &at, &data, *offset) {
                            Ok(one) => drop(fetched.insert(at, one)),
                            Err(error) => failed = Some(error),
                        }
                    }
                }
            }
        }
    }
    // What did arrive is not thrown away; an error that stays comes again in the next round.
    match failed {
        Some(error) if fetched.values().all(|one: &Fetched| one.batches.is_empty()) => Err(error),
        _ => Ok(fetched),
    }
}

fn request(client: &Client, partitions: &[TopicPartition], next: &Offsets, wait_ms: i32) -> FetchRequest {
    let mut topics: BTreeMap<&str, Vec<FetchPartition>> = BTreeMap::new();
    for at in partitions {
        let partition = FetchPartition::default()
            .with_partition(at.partition)
            .with_current_leader_epoch(-1)
            .with_fetch_offset(next[at])
            .with_log_start_offset(-1)
            .with_partition_max_bytes(PARTITION_BYTES);
        topics.entry(&at.topic).or_default().push(partition);
    }
    let topics = topics.into_iter().map(|(name, list)| client.fetch_topic(name).with_partitions(list));
    // Session id 0 and epoch -1: a full request without a session (KIP-227).
    FetchRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_max_wait_ms(wait_ms)
        .with_min_bytes(1)
        .with_isolation_level(client.read_committed.into())
        .with_max_bytes(ANSWER_BYTES)
        .with_session_id(0)
        .with_session_epoch(-1)
        .with_topics(topics.collect())
}

fn unpack(peer: &str, at: &TopicPartition, data: &PartitionData, from: i64) -> Result<Fetched> {
    check_led(data.error_code, || at.to_string(), None)?;
    let bytes = data.records.clone().unwrap_or_default();
    let aborted = data.aborted_transactions.iter().flatten().map(|it| (it.producer_id.0, it.first_offset));
    let batches = Batches::parse(&bytes, aborted.collect()).map_err(|what| malformed(peer, at, &what))?;
    if batches.next_offset.is_none() && bytes.len() >= PARTITION_BYTES as usize {
        let what = format!("the batch at offset {from} is larger than {PARTITION_BYTES} bytes");
        return Err(malformed(peer, at, &what));
    }
    let next_offset = batches.next_offset.unwrap_or(from).max(from);
    let superseded_below = (batches.record_count < next_offset - from).then_some(data.last_stable_offset);
    Ok(Fetched { peer: peer.to_owned(), batches, from, next_offset, skips_deleted: false, superseded_below })
}

/// The log was trimmed past what we were about to read: go on at its start and say so. An offset beyond
/// the end is the caller's mistake.
fn step_into_log(
    client: &mut Client,
    next: &Offsets,
    error: ClientError,
) -> std::result::Result<BTreeMap<TopicPartition, Fetched>, Failure> {
    let partitions: Vec<TopicPartition> = next.keys().cloned().collect();
    let starts = client.retry(|client| {
        let (led, _) = client.led(&partitions)?;
        client.earliest(&led)
    })?;
    let mut moved = BTreeMap::new();
    for (at, first) in starts {
        let offset = next[&at];
        if offset < first {
            say(format_args!(
                "ringlog: {at}: offsets {offset} to {} were deleted; continuing at {first}",
                first - 1
            ));
            moved.insert(at, Fetched { next_offset: first, skips_deleted: true, ..Fetched::default() });
        }
    }
    if moved.is_empty() { Err(error.into()) } else { Ok(moved) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_are_asked_again_about_a_partition_that_its_leader_does_not_know() {
        let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0;
        let data = PartitionData::default().with_error_code(unknown);
        let error = unpack("h:1", &TopicPartition::new("t", 0), &data, 0).err().unwrap();
        assert!(error.is_retriable(), "{error}");
    }
}
