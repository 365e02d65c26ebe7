//! DescribeLatency. Worker threads read and encode the counters, and the shard only applies the ACLs.

use super::Call;
use crate::runtime::blocking::blocking;
use crate::shard::access;
use crate::telemetry::io::IoMetrics;
use crate::telemetry::sample::Sample;
use ringlog_api::access::Authorized;
use ringlog_api::describe_latency::{DescribeLatencyRequest, DescribeLatencyResponse};
use ringlog_api::table::slot_name;
use ringlog_machine::latency::Query;
use ringlog_machine::security::acl::{Operation, ResourceType};
use serde_json::value::{RawValue, to_raw_value};
use std::sync::Arc;

pub(super) async fn describe(
    call: &Call,
    request: Authorized<DescribeLatencyRequest>,
) -> DescribeLatencyResponse {
    // Boxed, because every API's task is as large as the largest handler.
    DescribeLatencyResponse(Ok(Box::pin(sample(call, request.into_inner().0)).await))
}

async fn sample(call: &Call, query: Query) -> Box<RawValue> {
    let node = Arc::clone(&call.shard.shared);
    let collect = move || {
        let devices = node.data_dirs.devices();
        let io = IoMetrics { shards: node.counters.clone(), devices: Box::new(move || devices.clone()) };
        let sample = Sample::collect(&query, &io, &node.control_plane.counters, slot_name);
        Sample { node_id: node.node_id, incarnation: node.identity.incarnation, ..sample }
    };
    let mut sample = blocking(collect).await;
    let image = call.shard.image();
    let access = access::of(call, &image);
    sample.hide_topics(|topic| access.permits(Operation::Describe, ResourceType::Topic, topic));
    blocking(move || to_raw_value(&sample).expect("a sample has only numbers and strings")).await
}
