//! Topics and settings. A change is a metadata command, and its response waits until every shard has applied it.

use super::{Call, MISMATCH};
use crate::logging;
use crate::runtime::task;
use crate::shard::memory::Held;
use crate::shard::{access, controller, quotas};
use crate::telemetry::levels;
use crate::tls::alter::{Given, Receiver};
use kafka_protocol::messages::*;
use ringlog_api::access::Authorized;
use ringlog_api::resource::Changes;
use ringlog_api::{
    Outcomes, alter_configs, create_partitions, create_topics, delete_topics, describe_configs,
    incremental_alter_configs, list_config_resources,
};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::directories::DirectoryState;
use ringlog_machine::cluster::metadata::{
    AlterOp, ApiError, Command, ConfigResource, CreatedTopic, Image, NewTopic, Reply,
};
use ringlog_machine::data_plane::replica::PROPOSAL_TIMEOUT_MS;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The least time that a metadata change gets, in ms: a client that sends a timeout of 0 still wants the change made.
const CHANGE_MS_MIN: u64 = 1_000;
/// The time that a metadata change gets on a single broker, in ms: the longest timeout that a request can have.
const CHANGE_MS_MAX: u64 = i32::MAX as u64;
/// How long a request waits for auto-created topics, in ms. The client retries for them, and a longer wait would delay the
/// rest of the response.
const AUTO_CREATE_MS: u64 = 1_000;
/// The approximate memory of one topic's described settings.
const DESCRIBED_BYTES: usize = 8 << 10;

/// How long a metadata change may take, in ms. The request's timeout bounds the wait for other brokers, so a single
/// broker, which waits only for its disk, ignores it.
pub(super) fn change_ms(call: &Call, timeout_ms: i32) -> u64 {
    if call.shard.image().brokers().nth(1).is_none() {
        return CHANGE_MS_MAX;
    }
    u64::try_from(timeout_ms).unwrap_or(0).max(CHANGE_MS_MIN)
}

/// Submits a command, and waits for at most [`change_ms`].
pub(super) async fn submit(call: &Call, timeout_ms: i32, command: Command) -> Result<Reply, ErrorCode> {
    submit_for(call, change_ms(call, timeout_ms), command).await
}

/// Submits a command, and waits for at most `limit_ms`, even if the control executor is busy.
pub(super) async fn submit_for(call: &Call, limit_ms: u64, command: Command) -> Result<Reply, ErrorCode> {
    let decided = controller::submit(&call.shard, command, limit_ms);
    call.shard.timers.within(i32::try_from(limit_ms).unwrap_or(i32::MAX), decided).await?
}

/// The paths of this broker's data directories, including offline ones.
fn data_paths<'a>(call: &'a Call, image: &'a Image) -> Vec<&'a Path> {
    let node = &call.shard.shared;
    match image.directories(node.node_id) {
        [] => node.data_dirs.online().iter().map(|dir| dir.path.as_path()).collect(),
        table => table
            .iter()
            .filter(|it| it.state != DirectoryState::Dropped)
            .map(|it| Path::new(&it.path))
            .collect(),
    }
}

/// Creates topics that a request of another API needs. Fails at once if there is no controller, or the client is over
/// its mutation quota.
pub(super) async fn auto_create(call: &Call, topics: Vec<NewTopic>) -> Outcomes<String, CreatedTopic> {
    if call.view(&call.shard.image()).controller.is_none() {
        return Err(ErrorCode::BROKER_NOT_AVAILABLE);
    }
    let topics = quotas::admit_auto_created(call, topics);
    if topics.is_empty() {
        return Err(ErrorCode::THROTTLING_QUOTA_EXCEEDED);
    }
    let command = Command::CreateTopics { topics, validate_only: false };
    match submit_for(call, AUTO_CREATE_MS, command).await? {
        Reply::Created(created) => Ok(created),
        _ => unreachable!("{MISMATCH}"),
    }
}

pub(super) async fn create_topics(
    call: &Call,
    request: Authorized<CreateTopicsRequest>,
) -> CreateTopicsResponse {
    let command = create_topics::to_command(&request);
    let decided = submit(call, request.timeout_ms, command).await;
    let created = decided.map(|reply| match reply {
        Reply::Created(created) => created,
        _ => unreachable!("{MISMATCH}"),
    });
    let image = call.shard.image();
    let mut response = create_topics::reply(call.version, &request, created, call.view(&image));
    create_topics::hide_settings(&mut response, access::of(call, &image));
    response
}

pub(super) async fn delete_topics(
    call: &Call,
    request: Authorized<DeleteTopicsRequest>,
) -> DeleteTopicsResponse {
    let version = call.version;
    let command = delete_topics::to_command(version, &request);
    let decided = submit(call, request.timeout_ms, command).await;
    let deleted = decided.map(|reply| match reply {
        Reply::Deleted(deleted) => deleted,
        _ => unreachable!("{MISMATCH}"),
    });
    delete_topics::reply(version, &request, deleted)
}

pub(super) async fn create_partitions(
    call: &Call,
    request: Authorized<CreatePartitionsRequest>,
) -> CreatePartitionsResponse {
    let command = create_partitions::to_command(&request);
    let decided = submit(call, request.timeout_ms, command).await;
    let results = decided.map(|reply| match reply {
        Reply::Partitions(results) => results,
        _ => unreachable!("{MISMATCH}"),
    });
    create_partitions::reply(&request, results)
}

pub(super) async fn describe_configs(
    call: &Call,
    request: Authorized<DescribeConfigsRequest>,
) -> DescribeConfigsResponse {
    // Later requests of the connection start while this one yields, so its memory is charged in advance.
    let conn = call.shard.clients.connections.borrow().get(&call.connection).cloned();
    let _held = conn.map(|conn| Held::by(&conn, request.resources.len() * DESCRIBED_BYTES));
    let (image, loggers) = (call.shard.image(), levels::all());
    let mut described = Vec::new();
    for result in describe_configs::results(call.version, &request, call.view(&image), &loggers) {
        // A request may name thousands of resources. One that names a single resource never yields.
        if !described.is_empty() {
            task::yield_if_needed().await;
        }
        described.push(result);
    }
    describe_configs::reply(described)
}

pub(super) async fn alter_configs(
    call: &Call,
    request: Authorized<AlterConfigsRequest>,
) -> AlterConfigsResponse {
    let mut changes = alter_configs::plan(&request);
    alter_configs::check_cordoned(
        &mut changes,
        (call.shard.shared.node_id, &data_paths(call, &call.shard.image())),
    );
    reload_certificates(call, &mut changes, request.validate_only, |(name, value)| (name, value.as_deref()))
        .await;
    let command = alter_configs::to_command(&request, &mut changes);
    let results = alter(call, command).await;
    alter_groups(call, changes.group_command(true, request.validate_only), &mut changes).await;
    alter_configs::reply(changes, results)
}

pub(super) async fn incremental_alter_configs(
    call: &Call,
    request: Authorized<IncrementalAlterConfigsRequest>,
) -> IncrementalAlterConfigsResponse {
    let mut changes = incremental_alter_configs::plan(&request, call.shard.shared.node_id, |changes| {
        levels::alter(changes, request.validate_only)
    });
    incremental_alter_configs::check_cordoned(
        &mut changes,
        (call.shard.shared.node_id, &data_paths(call, &call.shard.image())),
    );
    reload_certificates(call, &mut changes, request.validate_only, |change| {
        (&change.name, change.value.as_deref().filter(|_| change.op == AlterOp::Set))
    })
    .await;
    let command = incremental_alter_configs::to_command(&request, &mut changes);
    let results = alter(call, command).await;
    alter_groups(call, changes.group_command(false, request.validate_only), &mut changes).await;
    incremental_alter_configs::reply(changes, results)
}

/// Reloads the stores whose paths the request sets, and takes those settings out of `changes`.
async fn reload_certificates<C>(
    call: &Call,
    changes: &mut Changes<Vec<C>>,
    validate_only: bool,
    view: fn(&C) -> Given<'_>,
) {
    let node = &call.shard.shared;
    let receiver =
        Receiver { node_id: node.node_id, security: &node.security.config, settings: &node.settings.file };
    let (mut ports, mut errors) = (BTreeSet::new(), BTreeMap::new());
    for (resource, settings) in &mut changes.commands {
        match receiver.take_reloads(resource, settings, view) {
            Ok(named) => ports.extend(named),
            Err(error) => _ = errors.insert(resource.clone(), error),
        }
    }
    if !ports.is_empty() {
        let error = match node.security.reloads.reload(ports, validate_only).await {
            Some(result) => result.err().map(|why| ApiError::new(ErrorCode::INVALID_CONFIG, why)),
            None => {
                Some(ApiError::new(ErrorCode::REQUEST_TIMED_OUT, "Too many reloads are waiting; try again."))
            }
        };
        errors.extend(error.map(|error| (ConfigResource::Broker(node.node_id), error)));
    }
    changes.refuse(|resource, _| errors.get(resource).cloned().map_or(Ok(()), Err));
}

/// The result for each resource of the command. There is no command if planning refused every resource.
async fn alter(call: &Call, command: Option<Command>) -> Outcomes<ConfigResource, ()> {
    let Some(command) = command else { return Ok(Vec::new()) };
    match controller::submit(&call.shard, command, PROPOSAL_TIMEOUT_MS).await? {
        Reply::Altered(results) => Ok(results),
        _ => unreachable!("{MISMATCH}"),
    }
}

/// Submits the changes of groups, and stores their results in `changes`.
async fn alter_groups<C>(call: &Call, command: Option<Command>, changes: &mut Changes<C>) {
    let Some(command) = command else { return };
    match controller::submit(&call.shard, command, PROPOSAL_TIMEOUT_MS).await.map_err(ApiError::bare) {
        Ok(Reply::GroupsAltered(results)) => {
            let mut errors = results.iter().filter_map(|result| result.as_ref().err());
            if let Some(error) = errors.find(|error| error.code == ErrorCode::POLICY_VIOLATION) {
                logging::warn!(limit = error.message, "rejecting group settings");
            }
            changes.set_group_results(results);
        }
        Ok(_) => unreachable!("{MISMATCH}"),
        Err(error) => changes.set_group_results(std::iter::repeat(Err(error))),
    }
}

pub(super) async fn list_config_resources(
    call: &Call,
    request: Authorized<ListConfigResourcesRequest>,
) -> ListConfigResourcesResponse {
    let image = call.shard.image();
    list_config_resources::reply(call.version, &request, call.view(&image))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::perturb::Perturbation;
    use crate::shard::handlers::{Call, serve};
    use crate::shard::tests::lab::Lab;
    use bytes::BytesMut;
    use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
    use kafka_protocol::protocol::{Encodable, StrBytes};
    use ringlog_api::context::Session;
    use ringlog_api::table::ApiId;
    use ringlog_tests::requests::Resource;
    use std::pin::pin;
    use std::rc::{Rc, Weak};
    use std::task::{self, Waker};

    /// One request may name every topic of the cluster.
    #[test]
    fn others_have_their_turns_while_topics_are_described() {
        // It polls by hand, and only glommio's time slice stays over meanwhile.
        if ringlog_tests::runner::skip_without_io_uring() {
            return;
        }
        const VERSION: i16 = 4;
        let lab = Lab::start(1, &[], Perturbation::default());
        let topics = ["a", "b", "c"].map(|name| {
            DescribeConfigsResource::default()
                .with_resource_type(Resource::Topic as i8)
                .with_resource_name(StrBytes::from_static_str(name))
        });
        let mut body = BytesMut::new();
        DescribeConfigsRequest::default().with_resources(topics.into()).encode(&mut body, VERSION).unwrap();
        let turns = lab.on(0, move |shard| {
            let call = Call {
                shard: Rc::clone(shard),
                connection: 0,
                conn: Weak::new(),
                session: Rc::new(Session::plaintext()),
                groups: Default::default(),
                grants: Default::default(),
                api: ApiId::DescribeConfigs,
                version: VERSION,
                correlation_id: 1,
                client_id: None,
                client_address: std::net::Ipv4Addr::LOCALHOST.into(),
                written: Default::default(),
                topic: Default::default(),
                has_error: Default::default(),
                fetched: Default::default(),
                encoded: Default::default(),
            };
            // Until this returns, the executor says to every task that it has run for long enough.
            while !crate::runtime::task::need_preempt() {
                std::thread::yield_now();
            }
            let mut described = pin!(serve(&call, body.freeze()));
            let mut context = task::Context::from_waker(Waker::noop());
            (0..100).take_while(|_| described.as_mut().poll(&mut context).is_pending()).count()
        });
        assert_eq!(turns, 2, "one between two topics");
    }
}
