//! The error codes in a response, at every level: the response itself, topics, partitions, groups and so on.
//!
//! Produce and Fetch have their own encoders and are not listed.

use kafka_protocol::messages::*;
use ringlog_machine::error::ErrorCode;

/// A response whose error codes can be counted.
pub(crate) trait ErrorCodes {
    /// Calls `visit` with every error code in the response, including `NONE`.
    fn visit_error_codes(&self, visit: &mut impl FnMut(ErrorCode));
}

/// Visits the codes of one struct. `code` is its own `error_code`, and `list [..]` descends into each element of a field.
macro_rules! visit {
    ($visit:ident, $value:ident, ) => {};
    ($visit:ident, $value:ident, code $($rest:tt)*) => {
        $visit(ErrorCode($value.error_code));
        visit!($visit, $value, $($rest)*);
    };
    ($visit:ident, $value:ident, $list:ident [$($inner:tt)*] $($rest:tt)*) => {
        for element in &$value.$list {
            visit!($visit, element, $($inner)*);
        }
        visit!($visit, $value, $($rest)*);
    };
}

macro_rules! error_codes {
    ($($response:ident { $($fields:tt)* })*) => {$(
        impl ErrorCodes for $response {
            fn visit_error_codes(&self, visit: &mut impl FnMut(ErrorCode)) {
                let response = self;
                visit!(visit, response, $($fields)*);
            }
        }
    )*};
}

error_codes! {
    AddOffsetsToTxnResponse { code }
    AddRaftVoterResponse { code }
    AlterClientQuotasResponse { entries [code] }
    AlterConfigsResponse { responses [code] }
    AlterPartitionReassignmentsResponse { code responses [partitions [code]] }
    AlterReplicaLogDirsResponse { results [partitions [code]] }
    AlterUserScramCredentialsResponse { results [code] }
    ApiVersionsResponse { code }
    CreateAclsResponse { results [code] }
    CreatePartitionsResponse { results [code] }
    CreateTopicsResponse { topics [code] }
    DeleteAclsResponse { filter_results [code matching_acls [code]] }
    DeleteGroupsResponse { results [code] }
    DeleteRecordsResponse { topics [partitions [code]] }
    DeleteTopicsResponse { responses [code] }
    DescribeAclsResponse { code }
    DescribeClientQuotasResponse { code }
    DescribeClusterResponse { code }
    DescribeConfigsResponse { results [code] }
    DescribeGroupsResponse { groups [code] }
    DescribeLogDirsResponse { code results [code] }
    DescribeProducersResponse { topics [partitions [code]] }
    DescribeQuorumResponse { code topics [partitions [code]] }
    DescribeTopicPartitionsResponse { topics [code partitions [code]] }
    DescribeTransactionsResponse { transaction_states [code] }
    DescribeUserScramCredentialsResponse { code results [code] }
    ElectLeadersResponse { code replica_election_results [partition_result [code]] }
    EndTxnResponse { code }
    FindCoordinatorResponse { code coordinators [code] }
    HeartbeatResponse { code }
    IncrementalAlterConfigsResponse { responses [code] }
    InitProducerIdResponse { code }
    JoinGroupResponse { code }
    LeaveGroupResponse { code members [code] }
    ListConfigResourcesResponse { code }
    ListGroupsResponse { code }
    ListOffsetsResponse { topics [partitions [code]] }
    ListPartitionReassignmentsResponse { code }
    ListTransactionsResponse { code }
    MetadataResponse { code topics [code partitions [code]] }
    OffsetCommitResponse { topics [partitions [code]] }
    OffsetDeleteResponse { code topics [partitions [code]] }
    OffsetFetchResponse { code topics [partitions [code]] groups [code topics [partitions [code]]] }
    OffsetForLeaderEpochResponse { topics [partitions [code]] }
    RemoveRaftVoterResponse { code }
    SaslAuthenticateResponse { code }
    SaslHandshakeResponse { code }
    SyncGroupResponse { code }
    TxnOffsetCommitResponse { topics [partitions [code]] }
    UnregisterBrokerResponse { code }
    UpdateFeaturesResponse { code results [code] }
    WriteTxnMarkersResponse { markers [topics [partitions [code]]] }
}

impl ErrorCodes for AddPartitionsToTxnResponse {
    fn visit_error_codes(&self, visit: &mut impl FnMut(ErrorCode)) {
        let results = self.results_by_topic_v3_and_below.iter().flat_map(|topic| &topic.results_by_partition);
        results.for_each(|result| visit(ErrorCode(result.partition_error_code)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use metadata_response::{MetadataResponsePartition, MetadataResponseTopic};

    #[test]
    fn codes_of_every_level_are_visited() {
        let partitions = [5, 0].map(|code| MetadataResponsePartition::default().with_error_code(code));
        let topics = vec![
            MetadataResponseTopic::default().with_error_code(3),
            MetadataResponseTopic::default().with_partitions(partitions.to_vec()),
        ];
        let response = MetadataResponse::default().with_error_code(-1).with_topics(topics);
        let mut codes = Vec::new();
        response.visit_error_codes(&mut |code| codes.push(code.0));
        assert_eq!(codes, [-1, 3, 0, 5, 0]);
    }
}
