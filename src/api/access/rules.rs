//! The access rule of every API. The rules are those of Kafka's brokers and controllers.

use super::{AccessRule, Permission};
use crate::api::balance::{AlterBalanceRequest, DescribeBalanceRequest};
use crate::api::describe_compaction::DescribeCompactionRequest;
use kafka_protocol::messages::*;
use ringlog_machine::security::acl::{Operation, ResourceType};
use ringlog_net::fetch::FetchRequest;
use ringlog_net::produce::ProduceRequest;

/// Implements [`AccessRule`]. A clause reads `Operation on ResourceType`. With `or Other`, the operation `Other` on the
/// cluster suffices too.
macro_rules! access_rules {
    ($($request:ty { $($operation:ident on $type:ident $(or $other:ident)?),* })*) => {$(
        impl AccessRule for $request {
            const PERMISSIONS: &'static [Permission] = &[$(permission!($operation on $type $(or $other)?)),*];
        }
    )*};
}

macro_rules! permission {
    ($operation:ident on $type:ident) => {
        Permission::new(Operation::$operation, ResourceType::$type)
    };
    ($operation:ident on $type:ident or $other:ident) => {
        Permission { or_on_cluster: Some(Operation::$other), ..permission!($operation on $type) }
    };
}

/// For a topic that Metadata would create.
pub(crate) const AUTO_CREATE: Permission = permission!(Create on Topic or Create);
/// For a topic that DeleteTopics names by its name. Delete implies it, unless an ACL denies Describe.
pub(super) const DELETE_BY_NAME: Permission = permission!(Describe on Topic or Delete);
/// For a change of `ringlog.acl.mode`, which has the same power as a change of ACLs.
pub(super) const ALTER_ACL_MODE: Permission = permission!(Alter on Cluster);

access_rules! {
    // Open to every client: they are needed to log in and to bootstrap.
    ApiVersionsRequest {}
    SaslHandshakeRequest {}
    SaslAuthenticateRequest {}
    DescribeClusterRequest {}

    // Records. Followers replicate over the peer port, so a replica id in a Fetch grants nothing.
    ProduceRequest<'_> { Write on Topic, Write on TransactionalId }
    FetchRequest<'_> { Read on Topic }
    ListOffsetsRequest { Describe on Topic }
    OffsetForLeaderEpochRequest { Describe on Topic or ClusterAction }
    DeleteRecordsRequest { Delete on Topic }
    DescribeProducersRequest { Read on Topic }
    InitProducerIdRequest { Write on TransactionalId, Write on Topic or IdempotentWrite }

    // Topics.
    MetadataRequest { Describe on Topic }
    DescribeTopicPartitionsRequest { Describe on Topic }
    CreateTopicsRequest { Create on Topic or Create }
    CreatePartitionsRequest { Alter on Topic }
    DeleteTopicsRequest { Delete on Topic or Delete }

    // Groups.
    FindCoordinatorRequest { Describe on Group, Describe on TransactionalId }
    JoinGroupRequest { Read on Group }
    SyncGroupRequest { Read on Group }
    HeartbeatRequest { Read on Group }
    LeaveGroupRequest { Read on Group }
    DescribeGroupsRequest { Describe on Group }
    ListGroupsRequest { Describe on Group or Describe }
    DeleteGroupsRequest { Delete on Group }
    OffsetCommitRequest { Read on Group, Read on Topic }
    OffsetFetchRequest { Describe on Group, Describe on Topic }
    OffsetDeleteRequest { Delete on Group, Read on Topic }

    // Transactions.
    AddPartitionsToTxnRequest { Write on TransactionalId, Write on Topic }
    AddOffsetsToTxnRequest { Write on TransactionalId, Read on Group }
    TxnOffsetCommitRequest { Write on TransactionalId, Read on Group, Read on Topic }
    EndTxnRequest { Write on TransactionalId }
    DescribeTransactionsRequest { Describe on TransactionalId, Describe on Topic }
    ListTransactionsRequest { Describe on TransactionalId }
    WriteTxnMarkersRequest { Alter on Cluster or ClusterAction }

    // Settings.
    DescribeConfigsRequest { DescribeConfigs on Topic, DescribeConfigs on Group, DescribeConfigs on Cluster }
    AlterConfigsRequest { AlterConfigs on Topic, AlterConfigs on Group, AlterConfigs on Cluster }
    IncrementalAlterConfigsRequest { AlterConfigs on Topic, AlterConfigs on Group, AlterConfigs on Cluster }
    ListConfigResourcesRequest { DescribeConfigs on Cluster }

    // ACLs, users and quotas.
    DescribeAclsRequest { Describe on Cluster }
    CreateAclsRequest { Alter on Cluster }
    DeleteAclsRequest { Alter on Cluster }
    DescribeUserScramCredentialsRequest { Describe on Cluster }
    AlterUserScramCredentialsRequest { Alter on Cluster }
    DescribeClientQuotasRequest { DescribeConfigs on Cluster }
    AlterClientQuotasRequest { AlterConfigs on Cluster }

    // The cluster.
    DescribeLogDirsRequest { Describe on Cluster }
    DescribeQuorumRequest { Describe on Cluster }
    ListPartitionReassignmentsRequest { Describe on Cluster }
    DescribeBalanceRequest { Describe on Cluster }
    DescribeCompactionRequest { Describe on Cluster }
    AlterBalanceRequest { Alter on Cluster }
    AlterReplicaLogDirsRequest { Alter on Cluster }
    AlterPartitionReassignmentsRequest { Alter on Cluster }
    ElectLeadersRequest { Alter on Cluster }
    UpdateFeaturesRequest { Alter on Cluster }
    UnregisterBrokerRequest { Alter on Cluster }
    AddRaftVoterRequest { Alter on Cluster }
    RemoveRaftVoterRequest { Alter on Cluster }
}
