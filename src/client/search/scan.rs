//! Reads one range of one partition, with SearchRecords or with Fetch.

use bytes::Bytes;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::FetchPartition;

use super::calls::{offsets_at, refusal};
use super::driver::Query;
use crate::kafka::error::{ClientError, Result};
use crate::kafka::offsets::EARLIEST;
use crate::kafka::records::{Batches, Record};
use crate::kafka::{Client, TopicPartition, caps, check_led};
use ringlog_api::search_records::SearchRecordsRequest;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::data_plane::search::{Binary, Content, GapCause, Outcome, Request};
use ringlog_transfer::search::{Found, Order, Scan, Scanned};

const FETCH_BYTES: i32 = 512 << 10;
/// A compressed record can expand to gigabytes. Browsing reports a larger one as a gap.
const BROWSED_BYTES_MAX: usize = 32 << 20;
/// The same limit for a record that is fetched alone.
const RECORD_BYTES_MAX: usize = 256 << 20;
/// A call ends after this many bytes of matches, however much its batches expand.
const RESULT_BYTES_MAX: usize = 4 << 20;
/// A request waits for its turn and for an idle core, so a late response need not mean a dead broker.
const SILENCE_MS_MIN: u64 = 10_000;

/// Applies the client's conditions to the records of one call.
struct Collector<'a> {
    topic: &'a str,
    query: &'a Query,
    scanned: Scanned<Record>,
    bytes: usize,
}

impl Collector<'_> {
    /// Returns whether there is room for more. Otherwise the result ends after this record.
    fn add(&mut self, record: Record) -> bool {
        let Record { offset, timestamp_ms, .. } = record;
        match self.query.filter.test(self.topic, &record) {
            Ok(Outcome::Match) => {
                let bytes = record.size() + size_of::<Found<Record>>() + size_of_val(&record.headers[..]);
                self.bytes += bytes;
                self.scanned.matches.push(Found { offset, timestamp_ms, bytes, record });
            }
            Ok(Outcome::NoMatch) => {}
            Ok(Outcome::Gap(cause, detail)) => {
                self.scanned.gaps.push((offset..offset + 1, describe(cause, detail)))
            }
            Ok(Outcome::NotJson) => self.scanned.not_json += 1,
            Err(cause) => {
                self.bytes += cause.len();
                self.scanned.gaps.push((offset..offset + 1, cause));
            }
        }
        if self.bytes >= RESULT_BYTES_MAX && offset + 1 < self.scanned.next_offset {
            (self.scanned.next_offset, self.scanned.leader_epoch) = (offset + 1, -1);
        }
        self.bytes < RESULT_BYTES_MAX
    }
}

pub(super) fn run(client: &mut Client, query: &Query, scan: &Scan) -> Result<Scanned<Record>> {
    let target = &query.targets[scan.partition];
    client.pin_topic(&target.at.topic, target.topic_id);
    let mut collector =
        Collector { topic: &target.at.topic, query, scanned: Scanned::empty(scan.offsets.start), bytes: 0 };
    let read = if query.uses_fetch { browse } else { search };
    read(client, scan, &mut collector)?;
    Ok(collector.scanned)
}

fn search(client: &mut Client, scan: &Scan, collector: &mut Collector<'_>) -> Result<()> {
    let Query { targets, filter, plan, read_committed, remote, .. } = collector.query;
    let target = &targets[scan.partition];
    let wants_first = plan.order != Order::Newest && !filter.decodes();
    let request = Request {
        topic: target.topic_id,
        partition: target.at.partition,
        offsets: scan.offsets.clone(),
        last_epoch: scan.leader_epoch,
        read_committed: *read_committed,
        remote: *remote,
        conditions: filter.stored.clone(),
        matches_max: u32::try_from(plan.count).ok().filter(|_| wants_first),
    };
    let (peer, silence_ms) = (client.peer_of(scan.node)?, client.silence_ms().max(SILENCE_MS_MIN));
    let connection = client.connection(&peer)?;
    let response =
        connection.call(&SearchRecordsRequest(request), caps::ANY, silence_ms)?.0.map_err(|error| {
            ClientError::Kafka {
                code: error.code,
                what: format!("broker {}", scan.node),
                message: Some(error.message),
            }
        })?;
    connection.throttle(response.throttle_ms);
    let gaps = response.gaps.into_iter().map(|gap| (gap.offsets, describe(gap.cause, &gap.detail)));
    collector.scanned = Scanned {
        gaps: gaps.collect(),
        leader_epoch: response.last_epoch,
        bytes_read: response.stats.bytes_read,
        not_json: response.stats.values_not_json,
        ..Scanned::empty(response.next_offset)
    };
    for found in response.matches {
        let record = match found.content {
            Some(content) => Some(to_record(found.offset, found.timestamp, content)),
            None => fetch_record(client, scan.node, &target.at, found.offset)?,
        };
        // After an unclean election, the offset can belong to another record.
        let Some(record) = record.filter(|record| record.timestamp_ms == found.timestamp) else {
            collector.scanned.gaps.push((found.offset..found.offset + 1, GapCause::Deleted.to_string()));
            continue;
        };
        if !collector.add(record) {
            break;
        }
    }
    Ok(())
}

fn describe(cause: GapCause, detail: &str) -> String {
    if detail.is_empty() { cause.to_string() } else { format!("{cause}: {detail}") }
}

fn to_record(offset: i64, timestamp_ms: i64, content: Content) -> Record {
    let bytes = |part: Option<Binary>| part.map(|it| Bytes::from(it.0));
    let headers = content.headers.into_iter();
    let headers = headers.map(|(name, value)| (String::from_utf8_lossy(&name.0).into_owned(), bytes(value)));
    Record {
        offset,
        timestamp_ms,
        key: bytes(content.key),
        value: bytes(content.value),
        headers: headers.collect(),
    }
}

fn browse(client: &mut Client, scan: &Scan, collector: &mut Collector<'_>) -> Result<()> {
    let (target, from) = (&collector.query.targets[scan.partition], scan.offsets.start);
    let Some((batches, bytes)) = fetch(client, scan.node, &target.at, from, FETCH_BYTES)? else {
        let first =
            offsets_at(client, scan.node, &[target], EARLIEST)?[0].map_err(|it| refusal(scan.node, it))?;
        collector.scanned.gaps.push((from..first, GapCause::Deleted.to_string()));
        collector.scanned.next_offset = first;
        return Ok(());
    };
    let end = batches.next_offset.unwrap_or(from).min(scan.offsets.end);
    (collector.scanned.next_offset, collector.scanned.bytes_read) = (end, bytes as u64);
    batches.visit(&(from..end), BROWSED_BYTES_MAX, &mut |visited| match visited {
        Ok(record) => collector.add(record),
        Err(gap) => {
            collector.scanned.gaps.push(gap);
            true
        }
    });
    Ok(())
}

/// Reads one record from the leader `node`. Returns `None` if the log does not have it.
pub fn fetch_record(
    client: &mut Client,
    node: i32,
    at: &TopicPartition,
    offset: i64,
) -> Result<Option<Record>> {
    let Some((batches, _)) = fetch(client, node, at, offset, 1)? else { return Ok(None) };
    let mut found = None;
    batches.visit(&(offset..offset.saturating_add(1)), RECORD_BYTES_MAX, &mut |visited| {
        found = Some(visited);
        false
    });
    found.transpose().map_err(|(_, cause)| malformed(node, cause))
}

/// Returns the batches and their size, or `None` if the offset is out of range.
fn fetch(
    client: &mut Client,
    node: i32,
    at: &TopicPartition,
    offset: i64,
    max_bytes: i32,
) -> Result<Option<(Batches, usize)>> {
    let partition = FetchPartition::default().with_partition(at.partition);
    let partition = partition.with_fetch_offset(offset).with_partition_max_bytes(max_bytes);
    let request = FetchRequest::default()
        .with_max_bytes(max_bytes)
        .with_isolation_level(client.read_committed.into())
        .with_topics(vec![client.fetch_topic(&at.topic).with_partitions(vec![partition])]);
    let peer = client.peer_of(node)?;
    let response = client.call_peer(&peer, &request, caps::fetch(&request))?;
    client.connection(&peer)?.throttle(response.throttle_time_ms);
    let data = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
    let data = data.ok_or_else(|| refusal(node, ErrorCode::THROTTLING_QUOTA_EXCEEDED))?;
    if data.error_code == ErrorCode::OFFSET_OUT_OF_RANGE.0 {
        return Ok(None);
    }
    check_led(data.error_code, || format!("broker {node}"), None)?;
    let bytes = data.records.unwrap_or_default();
    if bytes.is_empty() && offset < data.high_watermark {
        return Err(refusal(node, ErrorCode::OFFSET_NOT_AVAILABLE));
    }
    let aborted = data.aborted_transactions.iter().flatten().map(|it| (it.producer_id.0, it.first_offset));
    let batches = Batches::parse(&bytes, aborted.collect()).map_err(|what| malformed(node, what))?;
    Ok(Some((batches, bytes.len())))
}

fn malformed(node: i32, what: String) -> ClientError {
    ClientError::Malformed { peer: format!("broker {node}"), what }
}
