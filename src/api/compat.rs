//! Legacy: released functions that the broker no longer uses. Each API's module re-exports its own under the released name.

pub(super) mod commands;

use crate::access::Access;
use crate::describe_log_dirs::{LogDir, OnDisk, Replica, Replicas};
use crate::leaders::Leaders;
use crate::metadata::Wanted;
use crate::partitions::Plan;
use crate::{
    ClientView, View, delete_records, describe_cluster, describe_groups, describe_producers,
    describe_topic_partitions, find_coordinator, metadata,
};
use kafka_protocol::messages::*;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::config::compat::BrokerConfig;
use ringlog_machine::cluster::metadata::{Image, NewTopic};
use ringlog_machine::coordinators::group::GroupDescription;
use ringlog_storage::producer::ActiveProducer;

const DEFAULT_LISTENER: &str = "PLAINTEXT";

/// Legacy: the response to a client of a broker without ACLs, on the default listener.
#[must_use]
pub fn describe_cluster_reply(
    version: i16,
    request: &DescribeClusterRequest,
    view: View<'_>,
) -> DescribeClusterResponse {
    describe_cluster::reply_to(version, request, unrestricted(view))
}

/// Legacy: the response without open transactions. `groups` are in the order asked.
#[must_use]
pub fn describe_groups_reply(
    version: i16,
    request: &DescribeGroupsRequest,
    groups: &[GroupDescription],
) -> DescribeGroupsResponse {
    describe_groups::reply_to(version, request, groups, Access::UNRESTRICTED)
}

/// Legacy: the response without open transactions. `answers` are in the order of the plan's questions.
#[must_use]
pub fn describe_producers_reply(
    plan: Plan<()>,
    answers: Vec<Result<Vec<ActiveProducer>, ErrorCode>>,
) -> DescribeProducersResponse {
    describe_producers::respond(
        plan,
        answers.into_iter().map(|found| Ok(found?.iter().map(describe_producers::state).collect())).collect(),
    )
}

/// Legacy: the response to a client of a broker without ACLs, on the default listener.
#[must_use]
pub fn describe_topic_partitions_reply(
    request: &DescribeTopicPartitionsRequest,
    view: View<'_>,
) -> DescribeTopicPartitionsResponse {
    describe_topic_partitions::reply_to(request, unrestricted(view))
}

/// Legacy: the response to a client of a broker without ACLs, on the default listener.
#[must_use]
pub fn find_coordinator_reply(
    version: i16,
    request: &FindCoordinatorRequest,
    view: View<'_>,
) -> FindCoordinatorResponse {
    find_coordinator::reply_to(version, request, unrestricted(view))
}

/// Legacy: the response to a client of a broker without ACLs, on the default listener.
#[must_use]
pub fn metadata_reply(
    version: i16,
    wanted: &Wanted,
    request: &MetadataRequest,
    view: View<'_>,
) -> MetadataResponse {
    metadata::reply_to(version, wanted, request, unrestricted(view), &[])
}

/// Legacy: the response of a broker with one directory. `answers` are in the order of the plan's questions.
#[must_use]
pub fn describe_log_dirs_reply(
    version: i16,
    plan: Plan<()>,
    answers: Vec<Result<OnDisk, ErrorCode>>,
    log_dir: LogDir<'_>,
) -> DescribeLogDirsResponse {
    let results = answers.into_iter().map(|log| Ok(Replica { directory: None, log: log?, future: None }));
    let result = Replicas::new(plan, results.collect()).describe(version, None, log_dir);
    DescribeLogDirsResponse::default().with_results(vec![result])
}

impl<'a> Leaders<'a> {
    /// Legacy: an empty set, for a client of the default listener.
    #[must_use]
    pub fn new(image: &'a Image) -> Leaders<'a> {
        Leaders::on_listener(image, DEFAULT_LISTENER)
    }
}

impl View<'_> {
    /// Legacy: this broker's current options. Each call parses them.
    #[must_use]
    pub fn config(&self) -> BrokerConfig {
        self.image.broker_config(self.node_id, self.file)
    }
}

/// Legacy: `__consumer_offsets` as it is created.
#[must_use]
pub fn offsets_topic(config: &BrokerConfig) -> NewTopic {
    find_coordinator::new_offsets_topic(&config.clone().into())
}

/// Legacy: the topic to create before the response is built.
#[must_use]
pub fn find_coordinator_to_create(request: &FindCoordinatorRequest, view: View<'_>) -> Option<NewTopic> {
    find_coordinator::missing_topic(request, view, &view.image.resolve_broker_config(view.node_id, view.file))
}

/// Legacy: the topics to create before the response is built.
#[must_use]
pub fn metadata_to_create(wanted: &Wanted, request: &MetadataRequest, view: View<'_>) -> Vec<NewTopic> {
    metadata::missing_topics(
        wanted,
        request,
        view,
        &view.image.resolve_broker_config(view.node_id, view.file),
    )
}

/// Legacy: the offset before which each partition is to delete its records.
#[must_use]
pub fn delete_records_plan(request: &DeleteRecordsRequest, view: View<'_>) -> Plan<i64> {
    delete_records::plan_with(request, view, |topic| {
        view.image.topic_config(topic, view.node_id, view.file).cleanup_policy
    })
}

fn unrestricted(view: View<'_>) -> ClientView<'_> {
    ClientView { view, listener: DEFAULT_LISTENER, access: Access::UNRESTRICTED }
}
