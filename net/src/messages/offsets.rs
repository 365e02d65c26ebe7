//! OffsetCommit 10, OffsetFetch 10 and TxnOffsetCommit 6, which name topics by id.
//!
//! The library has the responses of the first two, and a `topic_id` field in their requests.

use super::codec::{self, fields, message, structures, wrapper};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::txn_offset_commit_request::TxnOffsetCommitRequestPartition;
use kafka_protocol::messages::txn_offset_commit_response::TxnOffsetCommitResponsePartition;
use kafka_protocol::messages::{
    GroupId, OffsetCommitResponse, OffsetFetchResponse, ProducerId, TopicName, TransactionalId,
};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

message!(OffsetCommitRequest => OffsetCommitResponse, 2..=10, flexible since 8);
wrapper!(OffsetCommitRequest);
fields! {
    OffsetCommitRequest {
        group_id, generation_id_or_member_epoch, member_id, group_instance_id [7..], retention_time_ms [0..=4], topics
    }
    OffsetCommitRequestTopic { name [0..=9], topic_id [10..], partitions }
    OffsetCommitRequestPartition {
        partition_index, committed_offset, committed_leader_epoch [6..], committed_metadata
    }
}

message!(OffsetFetchRequest => OffsetFetchResponse, 1..=10, flexible since 6);
wrapper!(OffsetFetchRequest);
fields! {
    OffsetFetchRequest { group_id [0..=7], topics [0..=7], groups [8..], require_stable [7..] }
    OffsetFetchRequestTopic { name, partition_indexes }
    OffsetFetchRequestGroup { group_id, member_id [9..], member_epoch [9..], topics }
    OffsetFetchRequestTopics { name [0..=9], topic_id [10..], partition_indexes }
}

message!(TxnOffsetCommitRequest => TxnOffsetCommitResponse, 0..=6, flexible since 3);
message!(TxnOffsetCommitResponse, 0..=6, flexible since 3);
structures! {
    TxnOffsetCommitRequest {
        transactional_id: TransactionalId,
        group_id: GroupId,
        producer_id: ProducerId,
        producer_epoch: i16,
        /// In a consumer group, the member epoch.
        generation_id [3..]: i32 = -1,
        member_id [3..]: StrBytes,
        group_instance_id [3..]: Option<StrBytes>,
        topics: Vec<TxnOffsetCommitRequestTopic>,
    }
    TxnOffsetCommitRequestTopic {
        name [0..=5]: TopicName,
        topic_id [6..]: Uuid,
        partitions: Vec<TxnOffsetCommitRequestPartition>,
    }
    TxnOffsetCommitResponse {
        throttle_time_ms: i32,
        topics: Vec<TxnOffsetCommitResponseTopic>,
    }
    TxnOffsetCommitResponseTopic {
        name [0..=5]: TopicName,
        topic_id [6..]: Uuid,
        partitions: Vec<TxnOffsetCommitResponsePartition>,
    }
}
fields! {
    TxnOffsetCommitRequestPartition {
        partition_index, committed_offset, committed_leader_epoch [2..], committed_metadata
    }
    TxnOffsetCommitResponsePartition { partition_index, error_code }
}
