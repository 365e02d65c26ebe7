//! The encoder of ShareFetch responses. Like Fetch's, it makes a scatter list and does not copy the records.

use crate::fetch::FetchResponse;
use bytes::BytesMut;
use ringlog_wire as wire;
use ringlog_wire::{NodeEndpoint, Put};
use uuid::Uuid;

/// The fields before a response's topics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ShareFetchResponseHead<'a> {
    pub correlation_id: i32,
    pub throttle_time_ms: i32,
    pub error_code: i16,
    pub error_message: Option<&'a str>,
    pub acquisition_lock_timeout_ms: i32,
}

/// The fields of a partition, except its records and acquired ranges.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ShareFetchPartition<'a> {
    pub index: i32,
    pub error_code: i16,
    pub error_message: Option<&'a str>,
    pub acknowledge_error_code: i16,
    pub acknowledge_error_message: Option<&'a str>,
    /// The leader's id and epoch, if an error reports that the leader has changed.
    pub current_leader: Option<(i32, i32)>,
}

/// Offsets that the member has acquired. Both ends are included.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AcquiredRange {
    pub first_offset: i64,
    pub last_offset: i64,
    pub delivery_count: i16,
}

/// Writes a ShareFetch response in wire order. Versions 1 and 2 have the same layout.
///
/// Call [`topic`](Self::topic) and [`partition`](Self::partition) as often as announced, then [`finish`](Self::finish).
/// Counts that do not match are a bug and panic.
#[derive(Debug)]
pub struct ShareFetchResponseWriter<R> {
    buf: BytesMut,
    /// Records, each with the position in `buf` that it precedes.
    records: Vec<(usize, R)>,
    record_bytes: usize,
    topics_left: usize,
    partitions_left: usize,
}

impl<R> ShareFetchResponseWriter<R> {
    /// Starts a response with this many topics.
    pub fn new(head: ShareFetchResponseHead<'_>, topics: usize) -> Self {
        let mut buf = BytesMut::with_capacity(256);
        wire::begin_frame(&mut buf, true, head.correlation_id);
        buf.put_i32(head.throttle_time_ms);
        buf.put_i16(head.error_code);
        wire::nullable_string(&mut buf, true, head.error_message);
        buf.put_i32(head.acquisition_lock_timeout_ms);
        wire::array_len(&mut buf, true, topics);
        Self { buf, records: Vec::new(), record_bytes: 0, topics_left: topics, partitions_left: 0 }
    }

    /// Starts the next topic, which has this many partitions.
    pub fn topic(&mut self, id: Uuid, partitions: usize) {
        assert_eq!(self.partitions_left, 0, "the previous topic lacks partitions");
        self.topics_left = self.topics_left.checked_sub(1).expect("no more topics than were announced");
        self.buf.put_slice(id.as_bytes());
        wire::array_len(&mut self.buf, true, partitions);
        self.partitions_left = partitions;
        self.end_topic();
    }

    /// Writes the topic's next partition. `byte_len` returns the size of one of its `records`.
    pub fn partition(
        &mut self,
        partition: ShareFetchPartition<'_>,
        records: Vec<R>,
        byte_len: impl Fn(&R) -> usize,
        acquired: impl ExactSizeIterator<Item = AcquiredRange>,
    ) {
        self.partitions_left =
            self.partitions_left.checked_sub(1).expect("no more partitions than were announced");
        let buf = &mut self.buf;
        buf.put_i32(partition.index);
        buf.put_i16(partition.error_code);
        wire::nullable_string(buf, true, partition.error_message);
        buf.put_i16(partition.acknowledge_error_code);
        wire::nullable_string(buf, true, partition.acknowledge_error_message);
        let (leader_id, leader_epoch) = partition.current_leader.unwrap_or((-1, -1));
        buf.put_i32(leader_id);
        buf.put_i32(leader_epoch);
        buf.put_u8(0);

        let bytes: usize = records.iter().map(&byte_len).sum();
        wire::array_len(buf, true, bytes);
        self.record_bytes += bytes;
        self.records.extend(records.into_iter().filter(|r| byte_len(r) > 0).map(|r| (buf.len(), r)));

        wire::array_len(buf, true, acquired.len());
        for range in acquired {
            buf.put_i64(range.first_offset);
            buf.put_i64(range.last_offset);
            buf.put_i16(range.delivery_count);
            buf.put_u8(0);
        }
        buf.put_u8(0);
        self.end_topic();
    }

    /// Ends the frame. `endpoints` are those of the brokers that partitions name as their leaders.
    pub fn finish(mut self, endpoints: &[NodeEndpoint<'_>]) -> FetchResponse<R> {
        assert_eq!((self.topics_left, self.partitions_left), (0, 0), "topics or partitions are missing");
        wire::endpoint_array(&mut self.buf, endpoints);
        self.buf.put_u8(0);
        FetchResponse::interleave(self.buf, self.records, self.record_bytes)
    }

    /// Writes the topic's empty tagged fields after its last partition.
    fn end_topic(&mut self) {
        if self.partitions_left == 0 {
            self.buf.put_u8(0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fetch::Part;
    use crate::response;
    use bytes::Bytes;
    use kafka_protocol::messages::share_fetch_response as library;

    /// A topic without partitions, then one with a partition of records and a failed partition.
    fn written(records: Vec<Bytes>) -> FetchResponse<Bytes> {
        let head = ShareFetchResponseHead {
            correlation_id: 1,
            throttle_time_ms: 2,
            error_code: 3,
            error_message: Some("head"),
            acquisition_lock_timeout_ms: 4,
        };
        let mut writer = ShareFetchResponseWriter::new(head, 2);
        writer.topic(Uuid::nil(), 0);
        writer.topic(Uuid::max(), 2);
        let acquired = [AcquiredRange { first_offset: 5, last_offset: 6, delivery_count: 7 }; 2];
        writer.partition(ShareFetchPartition::default(), records, Bytes::len, acquired.into_iter());
        let failed = ShareFetchPartition {
            index: 8,
            error_code: 9,
            error_message: Some("fetch"),
            acknowledge_error_code: 10,
            acknowledge_error_message: Some("acknowledge"),
            current_leader: Some((11, 12)),
        };
        writer.partition(failed, Vec::new(), Bytes::len, std::iter::empty());
        writer.finish(&[NodeEndpoint { node_id: 11, host: "h", port: 13, rack: None }])
    }

    fn expected(records: Bytes) -> library::ShareFetchResponse {
        let leader =
            |id, epoch| library::LeaderIdAndEpoch::default().with_leader_id(id).with_leader_epoch(epoch);
        let acquired = library::AcquiredRecords::default().with_first_offset(5).with_last_offset(6);
        let delivered = library::PartitionData::default()
            .with_current_leader(leader(-1, -1))
            .with_records(Some(records))
            .with_acquired_records(vec![acquired.with_delivery_count(7); 2]);
        let failed = library::PartitionData::default()
            .with_partition_index(8)
            .with_error_code(9)
            .with_error_message(Some("fetch".into()))
            .with_acknowledge_error_code(10)
            .with_acknowledge_error_message(Some("acknowledge".into()))
            .with_current_leader(leader(11, 12))
            .with_records(Some(Bytes::new()));
        let empty = library::ShareFetchableTopicResponse::default();
        let topic = empty.clone().with_topic_id(Uuid::max()).with_partitions(vec![delivered, failed]);
        let endpoint = library::NodeEndpoint::default().with_node_id(11.into()).with_host("h".into());
        library::ShareFetchResponse::default()
            .with_throttle_time_ms(2)
            .with_error_code(3)
            .with_error_message(Some("head".into()))
            .with_acquisition_lock_timeout_ms(4)
            .with_responses(vec![empty, topic])
            .with_node_endpoints(vec![endpoint.with_port(13)])
    }

    #[test]
    fn the_frame_equals_the_librarys_and_shares_the_records() {
        let records = vec![Bytes::from(vec![1; 200]), Bytes::new(), Bytes::from(vec![2; 3])];
        let written = written(records.clone());
        let [Part::Bytes(head), Part::Records(first), Part::Records(last), Part::Bytes(tail)] =
            written.parts()
        else {
            panic!("{written:?}")
        };
        assert_eq!((first.as_ptr(), last.as_ptr()), (records[0].as_ptr(), records[2].as_ptr()));
        let frame = [&head[..], &first[..], &last[..], &tail[..]].concat();
        assert_eq!(frame.len(), written.size());
        for version in 1..=2 {
            assert_eq!(frame, response::encode(version, 1, &expected(records.concat().into())).unwrap());
        }
    }
}
