//! APIs that are served from the metadata image, and the topics that Metadata auto-creates.

use super::admin::auto_create;
use super::{Call, HandlerError};
use crate::clock::{monotonic_ms, monotonic_ns};
use crate::logging;
use crate::runtime::blocking::blocking;
use crate::shard::access::{self, ListAccess};
use crate::shard::connection::Response;
use crate::shard::quotas;
use crate::telemetry::errors::ErrorCounts;
use kafka_protocol::messages::*;
use kafka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use ringlog_api::access::Authorized;
use ringlog_api::metadata::Wanted;
use ringlog_api::{
    Api, ClientView, Outcomes, View, api_versions, describe_cluster, describe_topic_partitions, metadata,
};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::{Image, Topic};
use ringlog_net::response;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A Metadata response with more topics and partitions is built on a worker thread. Each costs about a microsecond.
const INLINE_ITEMS_MAX: usize = 256;
/// The least time between two warnings of one kind, in ms.
const WARN_EVERY_MS: u64 = 60_000;

/// The metadata in `image` as the sender of a request sees it.
pub(super) fn client_view<'a>(call: &'a Call, image: &'a Image) -> ClientView<'a> {
    ClientView { view: call.view(image), listener: &call.session.listener, access: access::of(call, image) }
}

pub(super) async fn api_versions(
    call: &Call,
    request: Authorized<ApiVersionsRequest>,
) -> ApiVersionsResponse {
    if let Some(conn) = call.conn.upgrade() {
        conn.account.set_software(&request.client_software_name, &request.client_software_version);
    }
    let image = call.shard.image();
    api_versions::respond(call.version, &request, call.view(&image))
}

pub(super) async fn metadata(call: &Call, request: Authorized<MetadataRequest>) -> MetadataResponse {
    let version = call.version;
    let mut wanted = match metadata::plan(version, &request) {
        Ok(wanted) => wanted,
        Err(refused) => return refused,
    };
    let mut image = call.shard.image();
    let denied = metadata::restrict(&mut wanted, &request, client_view(call, &image), &call.shard.config());
    let topics = metadata::missing_topics(&wanted, &request, call.view(&image), &call.shard.config());
    let mut created = Ok(Vec::new());
    if !topics.is_empty() {
        created = auto_create(call, topics).await;
        log_not_created(&created);
        image = call.shard.image();
    }
    let is_large = is_large(&wanted, &image);
    let _turn = if is_large { Some(call.shard.requests.metadata_worker.acquire().await) } else { None };
    // The wait can be long. A topic id that was unknown has not been authorized, so it must stay unknown.
    if is_large && !matches!(wanted, Wanted::Ids(_)) {
        image = call.shard.image();
    }
    let fenced = call.shard.requests.recently_fenced.borrow().at(monotonic_ms());
    let build = move |view: ClientView<'_>| {
        let mut response = metadata::reply(version, &wanted, &request, view, &fenced);
        metadata::mark_policy_violations(&mut response, &created);
        response.topics.extend(denied);
        response
    };
    if !is_large {
        return build(client_view(call, &image));
    }
    encode_on_worker(call, image, build).await;
    MetadataResponse::default()
}

fn is_large(wanted: &Wanted, image: &Image) -> bool {
    let mut items = 0;
    let exceeds = |topic: Option<&Arc<Topic>>| {
        items += 1 + topic.map_or(0, |topic| topic.partitions.len());
        items > INLINE_ITEMS_MAX
    };
    match wanted {
        Wanted::All => image.topics().map(Some).any(exceeds),
        Wanted::Names(names) => names.iter().map(|name| image.topic_named(name)).any(exceeds),
        Wanted::Ids(ids) => ids.iter().map(|id| image.topic(*id)).any(exceeds),
    }
}

/// Leaves the response in [`Call::encoded`].
async fn encode_on_worker(
    call: &Call,
    image: Arc<Image>,
    build: impl FnOnce(ClientView<'_>) -> MetadataResponse + Send + 'static,
) {
    let (node, listener, access) =
        (Arc::clone(&call.shard.shared), Arc::clone(&call.session.listener), ListAccess::of(call));
    let (controller, throttle_ms) = (call.view(&image).controller, quotas::response_throttle_ms(call));
    let Call { api, version, correlation_id, .. } = *call;
    let encode = move || {
        let (began_ns, errors) = (monotonic_ns(), ErrorCounts::default());
        let view = View { node_id: node.node_id, controller, file: &node.settings.file, image: &image };
        let mut response = build(ClientView { view, listener: &listener, access: access.in_image(&image) });
        response.throttle_time_ms = throttle_ms.unwrap_or(0);
        MetadataRequest::visit_error_codes(&response, &mut |code| errors.count(api.spec().key, code));
        (response::encode(version, correlation_id, &response), errors, monotonic_ns() - began_ns)
    };
    let (frame, errors, duration_ns) = blocking(encode).await;
    call.shard.requests.errors.add(errors);
    quotas::charge_worker_time(call, duration_ns);
    call.encoded.set(Some(Box::new(frame.map(Response::Bytes).map_err(HandlerError::Unencodable))));
}

/// Logs why a topic was not created: a Metadata response has no error message.
pub(in crate::shard) fn log_not_created<T>(created: &Outcomes<String, T>) {
    static DUE_MS: AtomicU64 = AtomicU64::new(0);
    let refused = created.iter().flatten().find_map(|(name, result)| {
        // If another client was faster, the topic exists.
        let error = result.as_ref().err().filter(|error| error.code != ErrorCode::TOPIC_ALREADY_EXISTS)?;
        Some((name, &error.message))
    });
    let Some((topic, error)) = refused else { return };
    // The client chooses the name, and the error can quote it. String fields are escaped; `%` fields are not.
    if is_due(&DUE_MS, monotonic_ms()) {
        logging::warn!(topic, error, "cannot auto-create topic");
    } else {
        logging::debug!(topic, error, "cannot auto-create topic");
    }
}

/// Whether a warning is due. If so, the next one is due after [`WARN_EVERY_MS`].
pub(in crate::shard) fn is_due(due_ms: &AtomicU64, now_ms: u64) -> bool {
    let next = |due_ms: u64| (now_ms >= due_ms).then_some(now_ms + WARN_EVERY_MS);
    due_ms.try_update(Ordering::Relaxed, Ordering::Relaxed, next).is_ok()
}

pub(super) async fn describe_cluster(
    call: &Call,
    request: Authorized<DescribeClusterRequest>,
) -> DescribeClusterResponse {
    let image = call.shard.image();
    describe_cluster::reply(call.version, &request, client_view(call, &image))
}

pub(super) async fn describe_topic_partitions(
    call: &Call,
    request: Authorized<DescribeTopicPartitionsRequest>,
) -> DescribeTopicPartitionsResponse {
    let image = call.shard.image();
    describe_topic_partitions::reply(&request, client_view(call, &image))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::perturb::Perturbation;
    use crate::shard::tests::lab::Lab;
    use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
    use ringlog_tests::requests::topic;

    #[test]
    fn a_topic_that_the_controller_refuses_is_unknown() {
        let lab = Lab::start(1, &[("default.replication.factor", "3")], Perturbation::default());
        let mut client = lab.client();
        client.create_topic("a.b", 1, &[]);
        // One name collides, for the other there are too few brokers.
        let named = ["a_b", "c"].map(|name| MetadataRequestTopic::default().with_name(Some(topic(name))));
        let found = client.call(&MetadataRequest::default().with_topics(Some(named.into())), 8);
        let errors: Vec<i16> = found.topics.iter().map(|topic| topic.error_code).collect();
        assert_eq!(errors, [ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0; 2]);
    }

    #[test]
    fn a_warning_is_due_once_a_minute() {
        let due_ms = AtomicU64::new(0);
        let is_due = [5, 6, 60_004, 60_005, 60_006, 200_000].map(|now_ms| is_due(&due_ms, now_ms));
        assert_eq!(is_due, [true, false, false, true, false, true]);
    }

    #[test]
    fn a_worker_builds_the_same_response_as_the_shard() {
        let lab = Lab::start(1, &[("auto.create.topics.enable", "false")], Perturbation::default());
        let mut client = lab.client();
        ["a", "b"].into_iter().for_each(|name| client.create_topic(name, INLINE_ITEMS_MAX as i32 / 2, &[]));
        let mut describe = |names: &[&str]| {
            let named = names.iter().map(|name| MetadataRequestTopic::default().with_name(Some(topic(name))));
            client.call(&MetadataRequest::default().with_topics(Some(named.collect())), 12)
        };
        let mut expected = describe(&["a"]);
        expected.topics.extend(describe(&["b", "unknown"]).topics);
        assert_eq!(describe(&["a", "b", "unknown"]), expected);
    }
}
