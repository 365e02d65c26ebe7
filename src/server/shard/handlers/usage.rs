//! DescribeUsage. A worker thread makes the report.

use super::Call;
use crate::clock::monotonic_ns;
use crate::runtime::blocking::blocking_in_pool;
use crate::shard::access::{self, ListAccess};
use crate::shard::quotas;
use crate::telemetry::usage::{Report, TopicName, Viewer};
use ringlog_api::access::Authorized;
use ringlog_api::describe_usage::{DescribeUsageRequest, DescribeUsageResponse};
use ringlog_machine::base::usage::UsageQuery;
use ringlog_machine::cluster::security::acl::{CLUSTER_NAME, ResourceType};
use serde_json::value::to_raw_value;
use std::sync::Arc;

pub(super) async fn describe(
    call: &Call,
    request: Authorized<DescribeUsageRequest>,
) -> DescribeUsageResponse {
    // Boxed, because every API's task is as large as the largest handler.
    Box::pin(report(call, request.into_inner().0)).await
}

async fn report(call: &Call, request: UsageQuery) -> DescribeUsageResponse {
    let (shard, image) = (&call.shard, call.shard.image());
    let is_tenant = !access::of(call, &image).shows(ResourceType::Cluster, CLUSTER_NAME);
    // A tenant needs no permission, so its requests must not fill the queue that operators and health checks use.
    let _turn = if is_tenant { Some(shard.requests.usage_worker.acquire().await) } else { None };
    let user = is_tenant.then(|| call.session.principal().name.clone());
    let (recorder, access) = (Arc::clone(&shard.shared.recorder), ListAccess::of(call));
    let work = move || {
        let (began_ns, access) = (monotonic_ns(), access.in_image(&image));
        let topic = |id| match image.topic(id) {
            Some(topic) if access.shows(ResourceType::Topic, &topic.name) => {
                TopicName::Visible { name: topic.name.to_string(), partitions: topic.partitions.len() }
            }
            Some(_) => TopicName::Hidden,
            None => TopicName::Deleted,
        };
        let window = recorder.usage().latest();
        let report = Report::new(&window, &request, &Viewer { user: user.as_deref(), topic: &topic });
        (to_raw_value(&report).expect("a report has only numbers and strings"), monotonic_ns() - began_ns)
    };
    let (report, duration_ns) = blocking_in_pool(&shard.shared.recorder.pool, work).await;
    quotas::charge_worker_time(call, duration_ns);
    DescribeUsageResponse(report)
}
