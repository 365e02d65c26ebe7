//! DescribeLatency. Worker threads read and encode the counters, and the shard only applies the ACLs.

use super::Call;
use crate::clock::monotonic_ms;
use crate::runtime::blocking::{blocking, blocking_in_pool};
use crate::shard::{access, health};
use crate::telemetry::history::Past;
use crate::telemetry::sample::Sample;
use ringlog_api::access::Authorized;
use ringlog_api::describe_latency::{DescribeLatencyRequest, DescribeLatencyResponse};
use ringlog_api::table::slot_name;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::cluster::security::acl::{Operation, ResourceType};
use serde_json::value::{RawValue, to_raw_value};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use uuid::Uuid;

/// A scrape's work grows with the partitions and groups. So it is reused for one millisecond for each, up to this time.
const REUSE_MS_MAX: u64 = 15_000;

pub(super) async fn describe(
    call: &Call,
    request: Authorized<DescribeLatencyRequest>,
) -> DescribeLatencyResponse {
    // Boxed, because every API's task is as large as the largest handler.
    DescribeLatencyResponse(Box::pin(sample(call, request.into_inner())).await)
}

/// The id of a topic that the caller may describe.
fn topic_id(call: &Call, name: &str) -> Result<Uuid, ApiError> {
    let image = call.shard.image();
    if !access::of(call, &image).permits(Operation::Describe, ResourceType::Topic, name) {
        return Err(ApiError::new(ErrorCode::TOPIC_AUTHORIZATION_FAILED, "It needs Describe on the topic."));
    }
    let unknown = || ApiError::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "The topic does not exist.");
    image.topic_id(name).ok_or_else(unknown)
}

async fn sample(call: &Call, request: DescribeLatencyRequest) -> Result<Box<RawValue>, ApiError> {
    let DescribeLatencyRequest { mut query, with_past, with_readings, with_stability } = request;
    let topic = query.topic.as_deref().map(|name| topic_id(call, name)).transpose()?;
    let node = Arc::clone(&call.shard.shared);
    let collect = move || {
        let past = with_past.then(|| node.recorder.past(&query)).flatten();
        query.since_ms = past.as_ref().map(Past::cursor_ms).or(query.since_ms);
        let mut sample = Sample { past, ..node.latency_sample(&query, slot_name) };
        if query.is_filtered() {
            let window = node.recorder.usage().closed_in(&(query.since_ms.unwrap_or(0)..sample.uptime_ms));
            sample.apis = window.latencies(query.user.as_deref(), topic, slot_name);
            sample.apis.retain(|api| query.api.as_ref().is_none_or(|selected| *selected == api.api));
            sample.filtered_ms = Some(window.duration_ms());
        }
        sample
    };
    let mut sample = blocking(collect).await;
    if with_readings {
        let node = &call.shard.shared;
        let items =
            node.replicas.partitions.load(Ordering::Relaxed) + node.recorder.commits.load(Ordering::Relaxed);
        let reuse_ms = REUSE_MS_MAX.min(items as u64);
        let (recorder, oldest_ms) = (Arc::clone(&node.recorder), monotonic_ms().saturating_sub(reuse_ms));
        sample.readings = blocking_in_pool(&node.recorder.pool, move || recorder.readings(oldest_ms)).await;
    }
    let mut checks = [None, None];
    if with_stability {
        let (node, image) = (Arc::clone(&call.shard.shared), call.shard.image());
        checks = blocking(move || [health::stable(&node), health::redundant(node.node_id, &image)].map(Some))
            .await;
    }
    let image = call.shard.image();
    let access = access::of(call, &image);
    let is_visible = |kind, name: &str| access.permits(Operation::Describe, kind, name);
    sample.hide_topics(|topic| is_visible(ResourceType::Topic, topic));
    let text = |cause: health::Unhealthy| cause.text(|topic| is_visible(ResourceType::Topic, topic));
    [sample.stability, sample.redundancy] = checks.map(|check| check.map(|result| result.map_err(text)));
    if let Some(readings) = &mut sample.readings {
        readings.hide_lags(|group, topic| {
            is_visible(ResourceType::Group, group) && is_visible(ResourceType::Topic, topic)
        });
    }
    Ok(blocking(move || to_raw_value(&sample).expect("a sample has only numbers and strings")).await)
}
