//! WriteTxnMarkers (27): an operator aborts a hanging transaction (KIP-664). Coordinators send their markers over the peer
//! port, so a commit is refused and `transaction_version`, which only a coordinator sets, is ignored.

use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::{Audit, Listed};
use crate::definition::error_codes;
use crate::partitions::find_here;
use crate::{Api, View};
use kafka_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use kafka_protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_storage::PartitionKey;
use ringlog_storage::transactions::Producer;
use serde_json::{Value, json};

/// The most partitions of a request. Each waits for its marker, and an operator aborts one at a time.
const PARTITIONS_MAX: usize = 1_000;

/// An abort in one partition.
#[derive(Clone, Copy)]
pub struct Abort {
    pub key: PartitionKey,
    pub producer: Producer,
    pub coordinator_epoch: i32,
}

/// One entry for each partition of the request, in its order.
pub fn plan(request: &WriteTxnMarkersRequest, view: View<'_>) -> Vec<Result<Abort, ErrorCode>> {
    let mut planned = Vec::new();
    for marker in &request.markers {
        let producer = Producer { id: marker.producer_id.0, epoch: marker.producer_epoch };
        for topic in &marker.topics {
            let known = view.image.topic_named(&topic.name);
            planned.extend(topic.partition_indexes.iter().map(|&index| {
                let key = find_here(view, known, index)?;
                let abort = Abort { key, producer, coordinator_epoch: marker.coordinator_epoch };
                if marker.transaction_result { Err(ErrorCode::INVALID_REQUEST) } else { Ok(abort) }
            }));
        }
    }
    planned.iter_mut().skip(PARTITIONS_MAX).for_each(|abort| *abort = Err(ErrorCode::POLICY_VIOLATION));
    planned
}

/// The response. `results` are in the order of the plan.
pub fn reply(
    request: &WriteTxnMarkersRequest,
    mut results: impl Iterator<Item = Result<(), ErrorCode>>,
) -> WriteTxnMarkersResponse {
    let markers = request.markers.iter().map(|marker| {
        let topics = marker.topics.iter().map(|topic| {
            let partitions = topic.partition_indexes.iter().zip(&mut results).map(|(&index, result)| {
                WritableTxnMarkerPartitionResult::default()
                    .with_partition_index(index)
                    .with_error_code(result.err().unwrap_or(ErrorCode::NONE).0)
            });
            WritableTxnMarkerTopicResult::default()
                .with_name(topic.name.clone())
                .with_partitions(partitions.collect())
        });
        WritableTxnMarkerResult::default().with_producer_id(marker.producer_id).with_topics(topics.collect())
    });
    WriteTxnMarkersResponse::default().with_markers(markers.collect())
}

impl Api for WriteTxnMarkersRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Alter on Cluster or ClusterAction)];
    const AUDIT: Audit<Self> = Some(audit_items);

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<WriteTxnMarkersResponse> {
        access::whole(scope.access.check_cluster(), |error| reply(self, std::iter::repeat(Err(error))))
    }

    /// The response has no throttle time.
    fn set_throttle_ms(_: &mut WriteTxnMarkersResponse, _: i32) {}

    fn visit_error_codes(response: &WriteTxnMarkersResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: markers [topics [partitions [code]]]);
    }
}

fn audit_items(request: &WriteTxnMarkersRequest, visit: &mut dyn FnMut(Value)) {
    for marker in &request.markers {
        visit(json!({
            "producer_id": marker.producer_id.0,
            "topics": marker.topics.iter().map(|topic| {
                let partitions = topic.partition_indexes.iter().copied().listed();
                json!({"topic": topic.name.as_str(), "partitions": partitions})
            }).listed(),
        }));
    }
}
