//! ListOffsets 11, ApiVersions 5, WriteTxnMarkers 2, DescribeLogDirs 5, DeleteGroups 3, AddRaftVoter 1 and UnregisterController.

use super::codec::{self, fields, message, structures, unchanged, wrapper};
use kafka_protocol::messages::add_raft_voter_request::Listener;
use kafka_protocol::messages::describe_log_dirs_response::{DescribeLogDirsPartition, DescribeLogDirsTopic};
use kafka_protocol::messages::write_txn_markers_request::WritableTxnMarkerTopic;
use kafka_protocol::messages::{self as library, GroupId, ProducerId};
use kafka_protocol::protocol::StrBytes;

message!(ListOffsetsRequest => ListOffsetsResponse, 1..=11, flexible since 6);
message!(ListOffsetsResponse, 1..=11, flexible since 6);
unchanged!(ListOffsetsRequest since 10);
unchanged!(ListOffsetsResponse since 10);

message!(ApiVersionsRequest => ApiVersionsResponse, 0..=5, flexible since 3);
message!(ApiVersionsResponse, 0..=5, flexible since 3);
wrapper!(ApiVersionsRequest, cluster_id: Option<StrBytes> = None, node_id: i32 = -1);
unchanged!(ApiVersionsResponse since 4);
fields! {
    ApiVersionsRequest { client_software_name [3..], client_software_version [3..], cluster_id [5..], node_id [5..] }
}

message!(WriteTxnMarkersRequest => WriteTxnMarkersResponse, 1..=2, flexible since 1);
message!(WriteTxnMarkersResponse, 1..=2, flexible since 1);
unchanged!(WriteTxnMarkersResponse since 1);
structures! {
    WriteTxnMarkersRequest {
        markers: Vec<WritableTxnMarker>,
    }
    WritableTxnMarker {
        producer_id: ProducerId,
        producer_epoch: i16,
        transaction_result: bool,
        topics: Vec<WritableTxnMarkerTopic>,
        coordinator_epoch: i32,
        transaction_version [2..]: i8,
    }
}
fields! {
    WritableTxnMarkerTopic { name, partition_indexes }
}

message!(DescribeLogDirsRequest => DescribeLogDirsResponse, 1..=5, flexible since 2);
message!(DescribeLogDirsResponse, 1..=5, flexible since 2);
unchanged!(DescribeLogDirsRequest since 4);
structures! {
    DescribeLogDirsResponse {
        throttle_time_ms: i32,
        error_code [3..]: i16,
        results: Vec<DescribeLogDirsResult>,
    }
    DescribeLogDirsResult {
        error_code: i16,
        log_dir: StrBytes,
        topics: Vec<DescribeLogDirsTopic>,
        total_bytes [4..]: i64 = -1,
        usable_bytes [4..]: i64 = -1,
        is_cordoned [5..]: bool,
    }
}
fields! {
    DescribeLogDirsTopic { name, partitions }
    DescribeLogDirsPartition { partition_index, partition_size, offset_lag, is_future_key }
}

impl From<library::DescribeLogDirsResponse> for DescribeLogDirsResponse {
    fn from(base: library::DescribeLogDirsResponse) -> Self {
        let results = base.results.into_iter().map(|result| DescribeLogDirsResult {
            error_code: result.error_code,
            log_dir: result.log_dir,
            topics: result.topics,
            total_bytes: result.total_bytes,
            usable_bytes: result.usable_bytes,
            is_cordoned: false,
        });
        Self {
            throttle_time_ms: base.throttle_time_ms,
            error_code: base.error_code,
            results: results.collect(),
        }
    }
}

message!(DeleteGroupsRequest => DeleteGroupsResponse, 0..=3, flexible since 2);
message!(DeleteGroupsResponse, 0..=3, flexible since 2);
unchanged!(DeleteGroupsRequest since 2);
structures! {
    DeleteGroupsResponse {
        throttle_time_ms: i32,
        results: Vec<DeletableGroupResult>,
    }
    DeletableGroupResult {
        group_id: GroupId,
        error_code: i16,
        error_message [3..]: Option<StrBytes>,
    }
}

impl From<library::DeleteGroupsResponse> for DeleteGroupsResponse {
    fn from(base: library::DeleteGroupsResponse) -> Self {
        let results = base.results.into_iter().map(|result| DeletableGroupResult {
            group_id: result.group_id,
            error_code: result.error_code,
            error_message: None,
        });
        Self { throttle_time_ms: base.throttle_time_ms, results: results.collect() }
    }
}

message!(AddRaftVoterRequest => AddRaftVoterResponse, 0..=1, flexible since 0);
message!(AddRaftVoterResponse, 0..=1, flexible since 0);
wrapper!(AddRaftVoterRequest, ack_when_committed: bool = true);
unchanged!(AddRaftVoterResponse since 0);
fields! {
    AddRaftVoterRequest { cluster_id, timeout_ms, voter_id, voter_directory_id, listeners, ack_when_committed [1..] }
    Listener { name, host, port }
}

message!(key 94, UnregisterControllerRequest => UnregisterControllerResponse, 0..=0);
structures! {
    UnregisterControllerRequest {
        controller_id: i32,
    }
    UnregisterControllerResponse {
        throttle_time_ms: i32,
        error_code: i16,
        error_message: Option<StrBytes>,
    }
}
