//! The access rule of every API. The rules are those of Kafka's brokers and controllers.

use super::ResourceName::{self, All, Any, Literal, TopicId};
use super::{AccessRule, Operation, Permission, ResourceType};
use crate::api::balance::{AlterBalanceRequest, DescribeBalanceRequest};
use crate::api::{find_coordinator, offset_fetch, resource};
use crate::machine::metadata::NewTopic;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;
use ringlog_net::TopicRef;
use ringlog_net::fetch::FetchRequest;
use ringlog_net::produce::ProduceRequest;
use uuid::Uuid;

/// The topics that a Metadata request would create. Only the handler knows which of the requested topics are missing, so
/// it authorizes them in a second step.
pub(crate) struct AutoCreate(pub Vec<NewTopic>);

/// Implements [`AccessRule`]. A clause reads `Operation on ResourceType: names;`, where `names` yields the resources of
/// the request. `Operation on ResourceType or Other: names;` also accepts the operation `Other` on the cluster.
macro_rules! access_rules {
    ($($request:ty, |$r:pat_param, $version:pat_param| {
        $($operation:ident on $type:ident $(or $other:ident)?: $names:expr;)*
    })*) => {$(
        impl AccessRule for $request {
            const PERMISSIONS: &'static [Permission] = &[$(permission!($operation $type $($other)?)),*];

            #[allow(unused_mut, unused_variables, reason = "an open API visits nothing")]
            fn visit<E>(
                &self,
                version: i16,
                mut visit: impl FnMut(Permission, ResourceName<'_>) -> Result<(), E>,
            ) -> Result<(), E> {
                let ($r, $version) = (self, version);
                $($names.into_iter().try_for_each(|name| visit(permission!($operation $type $($other)?), name))?;)*
                Ok(())
            }
        }
    )*};
}

macro_rules! permission {
    ($operation:ident $type:ident) => {
        Permission { operation: Operation::$operation, resource_type: ResourceType::$type, or_on_cluster: None }
    };
    ($operation:ident $type:ident $other:ident) => {
        Permission { or_on_cluster: Some(Operation::$other), ..permission!($operation $type) }
    };
}

const CLUSTER: Option<ResourceName<'static>> = Some(ResourceName::CLUSTER);

access_rules! {
    // Open to every client: both are needed to bootstrap.
    ApiVersionsRequest, |_, _| {}
    DescribeClusterRequest, |_, _| {}

    // Records.
    ProduceRequest<'_>, |r, _| {
        Write on TransactionalId: r.transactional_id.map(Literal);
        Write on Topic: r.topics().map(|t| topic_ref(t.topic));
    }
    // Followers replicate over the peer port, so a replica id grants nothing. The request of an incremental fetch
    // session names only the topics that changed.
    FetchRequest<'_>, |r, _| { Read on Topic: r.topics().map(|t| topic_ref(t.topic)); }
    ListOffsetsRequest, |r, _| { Describe on Topic: r.topics.iter().map(|t| Literal(&t.name)); }
    OffsetForLeaderEpochRequest, |r, _| {
        Describe on Topic or ClusterAction: r.topics.iter().map(|t| Literal(&t.topic));
    }
    DeleteRecordsRequest, |r, _| { Delete on Topic: r.topics.iter().map(|t| Literal(&t.name)); }
    DescribeProducersRequest, |r, _| { Read on Topic: r.topics.iter().map(|t| Literal(&t.name)); }
    InitProducerIdRequest, |r, _| {
        Write on TransactionalId: r.transactional_id.as_ref().map(|id| Literal(id));
        Write on Topic or IdempotentWrite: r.transactional_id.is_none().then_some(Any);
    }

    // Topics.
    MetadataRequest, |r, version| { Describe on Topic: metadata_topics(r, version); }
    AutoCreate, |r, _| { Create on Topic or Create: r.0.iter().map(|t| Literal(&t.name)); }
    DescribeTopicPartitionsRequest, |r, _| {
        Describe on Topic: r.topics.iter().map(|t| Literal(&t.name)).chain(r.topics.is_empty().then_some(All));
    }
    CreateTopicsRequest, |r, _| { Create on Topic or Create: r.topics.iter().map(|t| Literal(&t.name)); }
    CreatePartitionsRequest, |r, _| { Alter on Topic: r.topics.iter().map(|t| Literal(&t.name)); }
    DeleteTopicsRequest, |r, _| { Delete on Topic or Delete: deleted_topics(r); }

    // Groups.
    FindCoordinatorRequest, |r, version| {
        Describe on Group: coordinator_keys(r, version, find_coordinator::GROUP);
        Describe on TransactionalId: coordinator_keys(r, version, find_coordinator::TRANSACTION);
    }
    JoinGroupRequest, |r, _| { Read on Group: [Literal(&r.group_id)]; }
    SyncGroupRequest, |r, _| { Read on Group: [Literal(&r.group_id)]; }
    HeartbeatRequest, |r, _| { Read on Group: [Literal(&r.group_id)]; }
    LeaveGroupRequest, |r, _| { Read on Group: [Literal(&r.group_id)]; }
    DescribeGroupsRequest, |r, _| { Describe on Group: r.groups.iter().map(|id| Literal(id)); }
    ListGroupsRequest, |_, _| { Describe on Group or Describe: [All]; }
    DeleteGroupsRequest, |r, _| { Delete on Group: r.groups_names.iter().map(|id| Literal(id)); }
    OffsetCommitRequest, |r, _| {
        Read on Group: [Literal(&r.group_id)];
        Read on Topic: r.topics.iter().map(|t| Literal(&t.name));
    }
    OffsetFetchRequest, |r, version| {
        Describe on Group: offset_fetch_groups(r, version);
        Describe on Topic: offset_fetch_topics(r, version);
    }
    OffsetDeleteRequest, |r, _| {
        Delete on Group: [Literal(&r.group_id)];
        Read on Topic: r.topics.iter().map(|t| Literal(&t.name));
    }

    // Settings.
    DescribeConfigsRequest, |r, _| {
        DescribeConfigs on Topic: r.resources.iter().filter_map(|c| topic_config(c.resource_type, &c.resource_name));
        DescribeConfigs on Group: r.resources.iter().filter_map(|c| group_config(c.resource_type, &c.resource_name));
        DescribeConfigs on Cluster: r.resources.iter().find_map(|c| cluster_config(c.resource_type));
    }
    AlterConfigsRequest, |r, _| {
        AlterConfigs on Topic: r.resources.iter().filter_map(|c| topic_config(c.resource_type, &c.resource_name));
        AlterConfigs on Group: r.resources.iter().filter_map(|c| group_config(c.resource_type, &c.resource_name));
        AlterConfigs on Cluster: r.resources.iter().find_map(|c| cluster_config(c.resource_type));
    }
    IncrementalAlterConfigsRequest, |r, _| {
        AlterConfigs on Topic: r.resources.iter().filter_map(|c| topic_config(c.resource_type, &c.resource_name));
        AlterConfigs on Group: r.resources.iter().filter_map(|c| group_config(c.resource_type, &c.resource_name));
        AlterConfigs on Cluster: r.resources.iter().find_map(|c| cluster_config(c.resource_type));
    }
    ListConfigResourcesRequest, |_, _| { DescribeConfigs on Cluster: CLUSTER; }

    // The cluster.
    DescribeAclsRequest, |_, _| { Describe on Cluster: CLUSTER; }
    DescribeLogDirsRequest, |_, _| { Describe on Cluster: CLUSTER; }
    DescribeQuorumRequest, |_, _| { Describe on Cluster: CLUSTER; }
    ListPartitionReassignmentsRequest, |_, _| { Describe on Cluster: CLUSTER; }
    DescribeBalanceRequest, |_, _| { Describe on Cluster: CLUSTER; }
    AlterBalanceRequest, |_, _| { Alter on Cluster: CLUSTER; }
    CreateAclsRequest, |_, _| { Alter on Cluster: CLUSTER; }
    DeleteAclsRequest, |_, _| { Alter on Cluster: CLUSTER; }
    AlterReplicaLogDirsRequest, |_, _| { Alter on Cluster: CLUSTER; }
    AlterPartitionReassignmentsRequest, |_, _| { Alter on Cluster: CLUSTER; }
    ElectLeadersRequest, |_, _| { Alter on Cluster: CLUSTER; }
    UpdateFeaturesRequest, |_, _| { Alter on Cluster: CLUSTER; }
    UnregisterBrokerRequest, |_, _| { Alter on Cluster: CLUSTER; }
    AddRaftVoterRequest, |_, _| { Alter on Cluster: CLUSTER; }
    RemoveRaftVoterRequest, |_, _| { Alter on Cluster: CLUSTER; }
}

fn topic_ref(topic: TopicRef<'_>) -> ResourceName<'_> {
    match topic {
        TopicRef::Name(name) => Literal(name),
        TopicRef::Id(id) => TopicId(id),
    }
}

/// Both the name and the id, if an entry has both: the rule must not depend on which one the handler uses.
fn name_and_id(name: Option<&TopicName>, id: Uuid) -> impl Iterator<Item = ResourceName<'_>> {
    name.map(|name| Literal(name)).into_iter().chain((!id.is_nil()).then_some(TopicId(id)))
}

/// The topics of a list in which null means all topics.
fn listed_or_all<'a, T>(
    topics: Option<&'a [T]>,
    name: impl Fn(&'a T) -> &'a TopicName,
) -> impl Iterator<Item = ResourceName<'a>> {
    topics.into_iter().flatten().map(move |topic| Literal(name(topic))).chain(topics.is_none().then_some(All))
}

fn metadata_topics(request: &MetadataRequest, version: i16) -> impl Iterator<Item = ResourceName<'_>> {
    // Version 0 has no null: an empty list means all topics.
    let is_all = request.topics.as_ref().is_none_or(|topics| version == 0 && topics.is_empty());
    let named = request.topics.iter().flatten().flat_map(|t| name_and_id(t.name.as_ref(), t.topic_id));
    named.chain(is_all.then_some(All))
}

fn deleted_topics(request: &DeleteTopicsRequest) -> impl Iterator<Item = ResourceName<'_>> {
    let since_v6 = request.topics.iter().flat_map(|t| name_and_id(t.name.as_ref(), t.topic_id));
    request.topic_names.iter().map(|name| Literal(name)).chain(since_v6)
}

/// The keys of the request, if they are of `key_type`.
fn coordinator_keys(
    request: &FindCoordinatorRequest,
    version: i16,
    key_type: i8,
) -> impl Iterator<Item = ResourceName<'_>> {
    let single = (version < find_coordinator::KEYS_SINCE).then_some(&request.key);
    let keys = single.into_iter().chain(&request.coordinator_keys);
    keys.filter(move |_| request.key_type == key_type).map(|key| Literal(key))
}

fn offset_fetch_groups(request: &OffsetFetchRequest, version: i16) -> impl Iterator<Item = ResourceName<'_>> {
    let single = (version < offset_fetch::GROUPS_SINCE).then_some(&request.group_id);
    single.into_iter().chain(request.groups.iter().map(|group| &group.group_id)).map(|id| Literal(id))
}

fn offset_fetch_topics(request: &OffsetFetchRequest, version: i16) -> impl Iterator<Item = ResourceName<'_>> {
    let single =
        (version < offset_fetch::GROUPS_SINCE).then(|| listed_or_all(request.topics.as_deref(), |t| &t.name));
    let batched = request.groups.iter().flat_map(|group| listed_or_all(group.topics.as_deref(), |t| &t.name));
    single.into_iter().flatten().chain(batched)
}

fn topic_config(resource_type: i8, name: &StrBytes) -> Option<ResourceName<'_>> {
    (resource_type == resource::TOPIC).then_some(Literal(name))
}

fn group_config(resource_type: i8, name: &StrBytes) -> Option<ResourceName<'_>> {
    (resource_type == resource::GROUP).then_some(Literal(name))
}

/// Every other type of config resource belongs to the cluster: brokers, their loggers, and client metrics.
fn cluster_config(resource_type: i8) -> Option<ResourceName<'static>> {
    CLUSTER.filter(|_| ![resource::TOPIC, resource::GROUP].contains(&resource_type))
}
