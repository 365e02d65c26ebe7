//! The APIs that are not hot: decode, plan, wait, reply, encode. What is decided is decided in `api` and in the
//! machines; a handler only carries it between them.

mod acls;
mod admin;
mod cluster;
mod groups;
mod metadata;
mod offsets;
mod partitions;
mod producers;

pub(super) use producers::ProducerIds;

use crate::api::error_codes::ErrorCodes;
use crate::api::table::Kind;
use crate::api::{View, api_versions};
use crate::machine::latency::Done;
use crate::machine::metadata::Image;
use crate::node::NOBODY;
use crate::shard::{Context, Shard};
use bytes::Bytes;
use kafka_protocol::protocol::{Encodable, HeaderVersion, Request};
use ringlog_net::{Cause, GuardError, guard, response};
use std::cell::Cell;
use std::fmt;
use std::rc::Rc;
use std::sync::atomic::Ordering;

/// Why a request has no answer: its connection is closed, with one logged line.
#[derive(Debug)]
pub enum HandlerError {
    /// The bytes are not what the API and version say.
    Malformed(GuardError),
    /// The answer is too large, or cannot be expressed in the version, which is a bug of this broker's.
    Unencodable(response::EncodeError),
}

impl fmt::Display for HandlerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HandlerError::Malformed(error) => write!(f, "malformed request: {error}"),
            HandlerError::Unencodable(error) => write!(f, "cannot encode the response: {error}"),
        }
    }
}

impl std::error::Error for HandlerError {}

/// A request on its way. Its body is not part of it: a group's member may wait for minutes, without the frame.
struct Call {
    shard: Rc<Shard>,
    context: Context,
    /// What became of the records that it waited for, the last of them if there were several.
    written: Cell<Done>,
}

impl Call {
    fn new(shard: Rc<Shard>, context: Context) -> Call {
        Call { shard, context, written: Cell::default() }
    }

    /// Records that it waited for were written.
    fn note_written(&self, written: Done) {
        let ended = |done: &Done| done.durable_ns.max(done.replicated_ns);
        if ended(&written) > ended(&self.written.get()) {
            self.written.set(written);
        }
    }

    fn version(&self) -> i16 {
        self.context.api_version
    }

    fn decode<T: Request>(&self, body: Bytes) -> Result<T, HandlerError> {
        let version = self.version();
        let decoded = match guard::decode(version, body.clone()) {
            Err(GuardError { cause: Cause::NotUtf8, .. }) => guard::repair_strings(T::KEY, version, &body)
                .and_then(|body| guard::decode(version, body.into())),
            decoded => decoded,
        };
        decoded.map_err(HandlerError::Malformed)
    }

    fn encode<T: Encodable + HeaderVersion + ErrorCodes>(&self, answer: &T) -> Result<Bytes, HandlerError> {
        answer.visit_error_codes(&mut |code| self.shard.requests.errors.count(self.context.api_key, code));
        response::encode(self.version(), self.context.correlation_id, answer)
            .map_err(HandlerError::Unencodable)
    }

    /// The metadata in `image` as this broker sees it.
    fn view<'a>(&'a self, image: &'a Image) -> View<'a> {
        let node = &self.shard.node;
        let leader = node.metadata_leader.load(Ordering::Relaxed);
        let controller = (leader != NOBODY).then_some(leader);
        View { node_id: node.node_id, controller, file: &node.file, image }
    }
}

/// Answers one request: the whole response frame, length included, and what became of the records of a group that it waited for.
///
/// # Errors
/// [`HandlerError`]: the connection is to be closed.
///
/// # Panics
/// For Produce and Fetch, which have a path of their own.
pub async fn handle(
    shard: Rc<Shard>,
    context: Context,
    kind: Kind,
    body: Bytes,
) -> (Result<Bytes, HandlerError>, Done) {
    let call = Call::new(shard, context);
    let answer = answer(&call, kind, body).await;
    (answer, call.written.get())
}

async fn answer(call: &Call, kind: Kind, body: Bytes) -> Result<Bytes, HandlerError> {
    match kind {
        Kind::Produce | Kind::Fetch => unreachable!("the hot path has no handler"),
        Kind::ApiVersions => metadata::api_versions(call, body),
        Kind::Metadata => metadata::metadata(call, body).await,
        Kind::DescribeCluster => metadata::describe_cluster(call, body),
        Kind::DescribeTopicPartitions => metadata::describe_topic_partitions(call, body),
        Kind::ListOffsets => partitions::list_offsets(call, body).await,
        Kind::DeleteRecords => partitions::delete_records(call, body).await,
        Kind::OffsetForLeaderEpoch => partitions::offset_for_leader_epoch(call, body).await,
        Kind::DescribeLogDirs => partitions::describe_log_dirs(call, body).await,
        Kind::AlterReplicaLogDirs => partitions::alter_replica_log_dirs(call, body),
        Kind::DescribeProducers => partitions::describe_producers(call, body).await,
        Kind::FindCoordinator => groups::find_coordinator(call, body).await,
        Kind::JoinGroup => groups::join_group(call, body).await,
        Kind::Heartbeat => groups::heartbeat(call, body).await,
        Kind::LeaveGroup => groups::leave_group(call, body).await,
        Kind::SyncGroup => groups::sync_group(call, body).await,
        Kind::DescribeGroups => groups::describe_groups(call, body).await,
        Kind::ListGroups => groups::list_groups(call, body).await,
        Kind::DeleteGroups => groups::delete_groups(call, body).await,
        Kind::OffsetCommit => offsets::offset_commit(call, body).await,
        Kind::OffsetFetch => offsets::offset_fetch(call, body).await,
        Kind::OffsetDelete => offsets::offset_delete(call, body).await,
        Kind::InitProducerId => producers::init_producer_id(call, body).await,
        Kind::CreateTopics => admin::create_topics(call, body).await,
        Kind::DeleteTopics => admin::delete_topics(call, body).await,
        Kind::CreatePartitions => admin::create_partitions(call, body).await,
        Kind::DescribeConfigs => admin::describe_configs(call, body).await,
        Kind::AlterConfigs => admin::alter_configs(call, body).await,
        Kind::IncrementalAlterConfigs => admin::incremental_alter_configs(call, body).await,
        Kind::DescribeAcls => acls::describe_acls(call, body),
        Kind::CreateAcls => acls::create_acls(call, body),
        Kind::DeleteAcls => acls::delete_acls(call, body),
        Kind::DescribeQuorum => cluster::describe_quorum(call, body).await,
        Kind::AddRaftVoter => cluster::add_raft_voter(call, body).await,
        Kind::RemoveRaftVoter => cluster::remove_raft_voter(call, body).await,
        Kind::UnregisterBroker => cluster::unregister_broker(call, body).await,
        Kind::UpdateFeatures => cluster::update_features(call, body).await,
        Kind::AlterPartitionReassignments => cluster::alter_partition_reassignments(call, body).await,
        Kind::ListPartitionReassignments => cluster::list_partition_reassignments(call, body),
        Kind::ElectLeaders => cluster::elect_leaders(call, body).await,
        Kind::ListConfigResources => admin::list_config_resources(call, body),
    }
}

/// The answer to an ApiVersions request of a version that is not served: a whole frame, as version 0.
///
/// # Errors
/// [`HandlerError::Unencodable`].
pub fn unsupported_api_versions(correlation_id: i32) -> Result<Bytes, HandlerError> {
    response::encode(0, correlation_id, &api_versions::unsupported_version())
        .map_err(HandlerError::Unencodable)
}
