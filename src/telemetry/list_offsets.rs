//! Fetches the offset ranges of partitions from their leader, as a Kafka client would: with ListOffsets on the client port.

use super::consumer_lag::OffsetRange;
use crate::clock::monotonic_ms;
use bytes::{Buf, BytesMut};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{ListOffsetsRequest, RequestHeader, TopicName};
use kafka_protocol::protocol::{Encodable, HeaderVersion, Request, StrBytes};
use std::collections::HashMap;
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

/// The oldest version that returns one offset per partition.
const VERSION: i16 = 1;
const CLIENT_ID: &str = "ringlog-metrics";
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
/// Time for all requests to one leader.
const TIMEOUT_MS: u64 = 5_000;
/// Most partitions in one request, so that the leader's shards are not held up.
const PARTITIONS_MAX: usize = 1_000;
/// Enough for that many partitions, each in a topic of its own with the longest name.
const RESPONSE_BYTES_MAX: usize = PARTITIONS_MAX * 512;

/// Topic name and partition index.
pub(crate) type PartitionName = (Arc<str>, i32);

/// Returns the ranges of `partitions`, without those for which the leader returns an error.
pub(crate) fn fetch_ranges(
    host: &str,
    port: u16,
    partitions: &[PartitionName],
) -> io::Result<HashMap<PartitionName, OffsetRange>> {
    let mut leader = Leader::connect(host, port)?;
    let mut ranges = HashMap::new();
    for partitions in partitions.chunks(PARTITIONS_MAX) {
        let starts = leader.list_offsets(partitions, EARLIEST)?;
        for (partition, high_watermark) in leader.list_offsets(partitions, LATEST)? {
            if let Some(&log_start) = starts.get(&partition) {
                ranges.insert(partition, OffsetRange { log_start, high_watermark });
            }
        }
    }
    Ok(ranges)
}

struct Leader {
    stream: TcpStream,
    deadline_ms: u64,
}

impl Leader {
    fn connect(host: &str, port: u16) -> io::Result<Leader> {
        let deadline_ms = monotonic_ms() + TIMEOUT_MS;
        let mut error = io::Error::other("the host name has no address");
        for address in (host, port).to_socket_addrs()? {
            match TcpStream::connect_timeout(&address, time_left(deadline_ms)?) {
                Ok(stream) => return Ok(Leader { stream, deadline_ms }),
                Err(failed) => error = failed,
            }
        }
        Err(error)
    }

    fn list_offsets(
        &mut self,
        partitions: &[PartitionName],
        timestamp: i64,
    ) -> io::Result<HashMap<PartitionName, i64>> {
        self.stream.set_write_timeout(Some(time_left(self.deadline_ms)?))?;
        self.stream.write_all(&encode_request(partitions, timestamp)?)?;
        let malformed = || io::Error::new(io::ErrorKind::InvalidData, "malformed ListOffsets response");
        let mut length = [0; 4];
        self.read_exact(&mut length)?;
        let length = u32::from_be_bytes(length) as usize;
        if length > RESPONSE_BYTES_MAX {
            return Err(malformed());
        }
        let mut frame = vec![0; length];
        self.read_exact(&mut frame)?;
        decode_response(&frame).ok_or_else(malformed)
    }
}

impl Read for Leader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.stream.set_read_timeout(Some(time_left(self.deadline_ms)?))?;
        self.stream.read(buffer)
    }
}

fn time_left(deadline_ms: u64) -> io::Result<Duration> {
    match deadline_ms.saturating_sub(monotonic_ms()) {
        0 => Err(io::ErrorKind::TimedOut.into()),
        ms => Ok(Duration::from_millis(ms)),
    }
}

fn encode_request(partitions: &[PartitionName], timestamp: i64) -> io::Result<BytesMut> {
    let partition = |(_, index): &PartitionName| {
        ListOffsetsPartition::default().with_partition_index(*index).with_timestamp(timestamp)
    };
    let topics = partitions.chunk_by(|a, b| a.0 == b.0).map(|of_topic| {
        ListOffsetsTopic::default()
            .with_name(TopicName(StrBytes::from_string(of_topic[0].0.to_string())))
            .with_partitions(of_topic.iter().map(partition).collect())
    });
    let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(topics.collect());
    let header = RequestHeader::default()
        .with_request_api_key(ListOffsetsRequest::KEY)
        .with_request_api_version(VERSION)
        .with_client_id(Some(StrBytes::from_static_str(CLIENT_ID)));
    let mut frame = BytesMut::zeroed(4);
    header.encode(&mut frame, ListOffsetsRequest::header_version(VERSION)).map_err(io::Error::other)?;
    request.encode(&mut frame, VERSION).map_err(io::Error::other)?;
    let length = (frame.len() - 4) as u32;
    frame[..4].copy_from_slice(&length.to_be_bytes());
    Ok(frame)
}

/// Decoded by hand: `kafka-protocol` allocates for whatever element counts a frame claims.
fn decode_response(mut frame: &[u8]) -> Option<HashMap<PartitionName, i64>> {
    let mut offsets = HashMap::new();
    let _correlation_id = frame.try_get_i32().ok()?;
    for _ in 0..frame.try_get_u32().ok()? {
        let name_bytes = frame.try_get_u16().ok()?;
        let (name, rest) = frame.split_at_checked(name_bytes.into())?;
        let topic: Arc<str> = Arc::from(str::from_utf8(name).ok()?);
        frame = rest;
        for _ in 0..frame.try_get_u32().ok()? {
            let (index, error_code) = (frame.try_get_i32().ok()?, frame.try_get_i16().ok()?);
            let (_timestamp, offset) = (frame.try_get_i64().ok()?, frame.try_get_i64().ok()?);
            if error_code == 0 {
                offsets.insert((Arc::clone(&topic), index), offset);
            }
        }
    }
    Some(offsets)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::messages::ListOffsetsResponse;
    use kafka_protocol::messages::list_offsets_response::{
        ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
    };

    #[test]
    fn failed_partitions_are_left_out_and_truncated_frames_are_refused() {
        let partition = ListOffsetsPartitionResponse::default;
        let partitions =
            vec![partition().with_error_code(6), partition().with_partition_index(1).with_offset(7)];
        let topic = ListOffsetsTopicResponse::default()
            .with_name(TopicName(StrBytes::from_static_str("t")))
            .with_partitions(partitions);
        let response = ListOffsetsResponse::default().with_topics(vec![topic]);
        let frame = ringlog_net::response::encode(VERSION, 0, &response).unwrap().slice(4..);
        assert_eq!(decode_response(&frame), Some(HashMap::from([((Arc::from("t"), 1), 7)])));
        for length in 0..frame.len() {
            assert_eq!(decode_response(&frame[..length]), None, "{length} bytes");
        }
    }
}
