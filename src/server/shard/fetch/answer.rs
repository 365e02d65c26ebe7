//! Builds the response to a fetch.

use super::{Fetch, TopicKey};
use crate::shard::connection::Response;
use crate::shard::memory::Held;
use crate::shard::quotas;
use ringlog_api::leaders::Leaders;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::Image;
use ringlog_machine::data_plane::fetch_session::NO_SESSION;
use ringlog_machine::data_plane::replica::{PartitionRead, RecordHandle};
use ringlog_net::fetch::{FetchResponseHead, FetchResponseWriter, PartitionData};

/// From this version on, a response has the addresses of the leaders that it names (KIP-951).
const ENDPOINTS_SINCE: i16 = 16;

impl Fetch {
    /// Charges the response to the client's quota, which decides its throttle time.
    fn head(&self, error: ErrorCode, session_id: i32, record_bytes: usize) -> FetchResponseHead {
        FetchResponseHead {
            correlation_id: self.correlation_id,
            throttle_time_ms: quotas::charge_fetch(&self.shard, &self.conn, record_bytes),
            error_code: error.0,
            session_id,
        }
    }

    fn complete(&self, response: Response) {
        let (id, traced) = self.pending.take().expect("it is answered once");
        self.conn.complete(id, response, traced);
    }

    pub(super) fn answer_error(&self, error: ErrorCode) {
        let writer =
            FetchResponseWriter::<RecordHandle>::new(self.version, self.head(error, NO_SESSION, 0), 0);
        self.complete(Response::Parts(writer.finish(&[]).into_parts(), None));
    }

    pub(super) fn answer(
        &self,
        session_id: i32,
        topics: Vec<(TopicKey, i32)>,
        found: Vec<PartitionRead>,
        held: Option<Held>,
        include: &[bool],
        image: &Image,
    ) {
        let head = self.head(ErrorCode::NONE, session_id, found.iter().map(|read| read.bytes).sum());
        let mut leaders = Leaders::new(image, &self.conn.session.listener);
        // The response groups partitions by topic; within a topic they keep the plan's order.
        let mut order: Vec<TopicKey> = Vec::new();
        let mut by_topic: hashbrown::HashMap<
            TopicKey,
            Vec<PartitionData<RecordHandle>>,
            foldhash::fast::RandomState,
        > = Default::default();
        for (((topic, index), found), include) in topics.into_iter().zip(found).zip(include) {
            if *include {
                let key = topic.clone();
                let group = by_topic.entry(topic).or_insert_with_key(|topic| {
                    order.push(topic.clone());
                    Vec::new()
                });
                // Without its address, the client could not reach the leader.
                let names_leaders = self.version >= ENDPOINTS_SINCE;
                let leader = names_leaders.then(|| leaders.of(&key.as_ref(), index, found.error)).flatten();
                group.push(PartitionData { current_leader: leader, ..self.data(index, found) });
            }
        }
        let mut writer = FetchResponseWriter::new(self.version, head, order.len());
        for topic in order {
            let partitions = by_topic.remove(&topic).expect("every topic of the order has its partitions");
            writer.topic(topic.as_ref(), partitions.len());
            for data in partitions {
                writer.partition_with(data, RecordHandle::bytes);
            }
        }
        let frame = writer.finish(leaders.endpoints());
        self.complete(Response::Parts(frame.into_parts(), held));
    }

    fn data(&self, index: i32, found: PartitionRead) -> PartitionData<RecordHandle> {
        let aborted = found.aborted.into_iter().flat_map(|lookup| lookup.into_ranges());
        PartitionData {
            index,
            error_code: found.error.0,
            high_watermark: found.high_watermark,
            last_stable_offset: found.last_stable_offset,
            log_start_offset: found.log_start_offset,
            diverging_epoch: found.diverging_epoch,
            current_leader: None,
            aborted_transactions: self
                .consumer
                .read_committed
                .then(|| aborted.map(|range| (range.producer_id, range.first_offset)).collect()),
            preferred_read_replica: found.preferred_replica.unwrap_or(-1),
            records: found.records,
        }
    }
}
