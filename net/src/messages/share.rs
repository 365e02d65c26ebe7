//! ShareFetch 2 and ShareAcknowledge 2 (KIP-1206, KIP-1222), and DescribeShareGroupOffsets 1 (KIP-1226).

use super::codec::{self, fields, message, structures, unchanged};
use kafka_protocol::messages::{
    GroupId, TopicName, share_acknowledge_request, share_acknowledge_response, share_fetch_request,
};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

message!(ShareFetchRequest => ShareFetchResponse, 1..=2, flexible since 0);
message!(ShareFetchResponse, 1..=2, flexible since 0);
unchanged!(ShareFetchResponse since 1);
structures! {
    ShareFetchRequest {
        group_id: Option<GroupId>,
        member_id: Option<StrBytes>,
        share_session_epoch: i32,
        max_wait_ms: i32,
        min_bytes: i32,
        max_bytes: i32 = i32::MAX,
        max_records: i32,
        batch_size: i32,
        /// 0 for `batch_optimized`, 1 for `record_limit`.
        share_acquire_mode [2..]: i8,
        is_renew_ack [2..]: bool,
        topics: Vec<share_fetch_request::FetchTopic>,
        forgotten_topics_data: Vec<share_fetch_request::ForgottenTopic>,
    }
}
fields! {
    share_fetch_request::FetchTopic { topic_id, partitions }
    share_fetch_request::FetchPartition { partition_index, acknowledgement_batches }
    share_fetch_request::AcknowledgementBatch { first_offset, last_offset, acknowledge_types }
    share_fetch_request::ForgottenTopic { topic_id, partitions }
}

message!(ShareAcknowledgeRequest => ShareAcknowledgeResponse, 1..=2, flexible since 0);
message!(ShareAcknowledgeResponse, 1..=2, flexible since 0);
structures! {
    ShareAcknowledgeRequest {
        group_id: Option<GroupId>,
        member_id: Option<StrBytes>,
        share_session_epoch: i32,
        is_renew_ack [2..]: bool,
        topics: Vec<share_acknowledge_request::AcknowledgeTopic>,
    }
    ShareAcknowledgeResponse {
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<StrBytes>,
        acquisition_lock_timeout_ms [2..]: i32,
        responses: Vec<share_acknowledge_response::ShareAcknowledgeTopicResponse>,
        node_endpoints: Vec<share_acknowledge_response::NodeEndpoint>,
    }
}
fields! {
    share_acknowledge_request::AcknowledgeTopic { topic_id, partitions }
    share_acknowledge_request::AcknowledgePartition { partition_index, acknowledgement_batches }
    share_acknowledge_request::AcknowledgementBatch { first_offset, last_offset, acknowledge_types }
    share_acknowledge_response::ShareAcknowledgeTopicResponse { topic_id, partitions }
    share_acknowledge_response::PartitionData { partition_index, error_code, error_message, current_leader }
    share_acknowledge_response::LeaderIdAndEpoch { leader_id, leader_epoch }
    share_acknowledge_response::NodeEndpoint { node_id, host, port, rack }
}

message!(DescribeShareGroupOffsetsRequest => DescribeShareGroupOffsetsResponse, 0..=1, flexible since 0);
message!(DescribeShareGroupOffsetsResponse, 0..=1, flexible since 0);
unchanged!(DescribeShareGroupOffsetsRequest since 0);
structures! {
    DescribeShareGroupOffsetsResponse {
        throttle_time_ms: i32,
        groups: Vec<DescribeShareGroupOffsetsResponseGroup>,
    }
    DescribeShareGroupOffsetsResponseGroup {
        group_id: GroupId,
        topics: Vec<DescribeShareGroupOffsetsResponseTopic>,
        error_code: i16,
        error_message: Option<StrBytes>,
    }
    DescribeShareGroupOffsetsResponseTopic {
        topic_name: TopicName,
        topic_id: Uuid,
        partitions: Vec<DescribeShareGroupOffsetsResponsePartition>,
    }
    DescribeShareGroupOffsetsResponsePartition {
        partition_index: i32,
        start_offset: i64,
        leader_epoch: i32,
        /// -1 if it is unknown.
        lag [1..]: i64 = -1,
        error_code: i16,
        error_message: Option<StrBytes>,
    }
}
