//! ShareFetch (78): a member of a share group acquires records, and acknowledges earlier ones.
//!
//! The response struct has only the top-level fields. [`encode`] adds the [`Partitions`] without copying their records.

use crate::Api;
use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::leaders::Leaders;
use crate::share_acknowledge::{AckResults, Plan, invalid};
use crate::wire::text;
use kafka_protocol::messages::{ShareFetchRequest, ShareFetchResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::coordinators::share::{CLOSE_EPOCH, Delivery, OPEN_EPOCH};
use ringlog_machine::data_plane::replica::RecordHandle;
use ringlog_net::fetch::Part;
use ringlog_net::share_fetch::{
    AcquiredRange, ShareFetchPartition, ShareFetchResponseHead, ShareFetchResponseWriter,
};
use ringlog_storage::PartitionKey;
use ringlog_wire::TopicRef;
use std::collections::BTreeMap;
use uuid::Uuid;

/// The values of ShareAcquireMode (KIP-1206).
const BATCH_OPTIMIZED: i8 = 0;
const RECORD_LIMIT: i8 = 1;

/// How much a request acquires.
#[derive(Clone, Copy)]
pub struct Limits {
    pub max_wait_ms: u64,
    pub min_bytes: u64,
    pub max_bytes: usize,
    /// Zero if the request acquires nothing.
    pub max_records: i32,
    pub is_strict: bool,
}

pub fn plan(request: &ShareFetchRequest) -> Result<(Plan, Limits), ApiError> {
    let ShareFetchRequest {
        share_session_epoch: epoch, max_wait_ms, min_bytes, max_bytes, max_records, ..
    } = *request;
    let mut plan =
        Plan::new(request.group_id.as_ref(), request.member_id.as_ref(), epoch, request.is_renew_ack)?;
    if request.is_renew_ack && [max_wait_ms, min_bytes, max_bytes, max_records] != [0; 4] {
        return Err(invalid("With IsRenewAck, MaxWaitMs, MinBytes, MaxBytes and MaxRecords must be 0."));
    }
    if !matches!(request.share_acquire_mode, BATCH_OPTIMIZED | RECORD_LIMIT) {
        return Err(invalid("ShareAcquireMode must be 0 or 1."));
    }
    for topic in &request.topics {
        for partition in &topic.partitions {
            let key = PartitionKey { topic: topic.topic_id, partition: partition.partition_index };
            plan.added.push(key);
            let batches = partition.acknowledgement_batches.iter();
            if batches.len() > 0 {
                plan.add_acks(
                    key,
                    batches.map(|it| (it.first_offset, it.last_offset, &it.acknowledge_types[..])),
                );
            }
        }
    }
    if epoch == OPEN_EPOCH && !plan.acks.is_empty() {
        return Err(invalid("A request that opens a share session cannot acknowledge records."));
    }
    for topic in &request.forgotten_topics_data {
        plan.forgotten.extend(
            topic.partitions.iter().map(|&partition| PartitionKey { topic: topic.topic_id, partition }),
        );
    }
    let limits = Limits {
        max_wait_ms: u64::try_from(max_wait_ms).unwrap_or(0),
        min_bytes: u64::try_from(min_bytes.min(max_bytes)).unwrap_or(0),
        max_bytes: usize::try_from(max_bytes).unwrap_or(0),
        max_records: if epoch == CLOSE_EPOCH || max_bytes <= 0 { 0 } else { max_records.max(0) },
        is_strict: request.share_acquire_mode == RECORD_LIMIT,
    };
    Ok((plan, limits))
}

pub fn refuse(error: &ApiError) -> ShareFetchResponse {
    ShareFetchResponse::default().with_error_code(error.code.0).with_error_message(Some(text(&error.message)))
}

pub fn reply(lock_timeout_ms: i32) -> ShareFetchResponse {
    ShareFetchResponse::default().with_acquisition_lock_timeout_ms(lock_timeout_ms)
}

/// The partitions of a response, each with the result of its acknowledgements.
#[derive(Default)]
pub struct Partitions(BTreeMap<Uuid, BTreeMap<i32, (Delivery, ErrorCode)>>);

impl Partitions {
    /// Lists the partitions that have entered the session, or that have acknowledgements, records or an error.
    pub fn new(entered: &[PartitionKey], acks: AckResults, deliveries: Vec<Delivery>) -> Partitions {
        let mut partitions = Partitions::default();
        entered.iter().for_each(|key| _ = partitions.entry(*key));
        acks.into_iter().for_each(|(key, result)| partitions.entry(key).1 = result);
        for delivery in deliveries {
            let key = delivery.key;
            partitions.entry(key).0 = delivery;
        }
        partitions
    }

    fn entry(&mut self, key: PartitionKey) -> &mut (Delivery, ErrorCode) {
        let empty = || (Delivery::new(key, ErrorCode::NONE), ErrorCode::NONE);
        self.0.entry(key.topic).or_default().entry(key.partition).or_insert_with(empty)
    }

    pub fn error_codes(&self) -> impl Iterator<Item = ErrorCode> {
        self.0.values().flat_map(BTreeMap::values).flat_map(|(delivery, ack)| [delivery.error, *ack])
    }
}

/// The frame of a successful response, length prefix included.
pub fn encode(
    correlation_id: i32,
    response: &ShareFetchResponse,
    Partitions(topics): Partitions,
    mut leaders: Leaders<'_>,
) -> Vec<Part<RecordHandle>> {
    let head = ShareFetchResponseHead {
        correlation_id,
        throttle_time_ms: response.throttle_time_ms,
        acquisition_lock_timeout_ms: response.acquisition_lock_timeout_ms,
        ..Default::default()
    };
    let mut writer = ShareFetchResponseWriter::new(head, topics.len());
    for (topic, partitions) in topics {
        writer.topic(topic, partitions.len());
        for (index, (Delivery { error, records, acquired, .. }, ack)) in partitions {
            let fields = ShareFetchPartition {
                index,
                error_code: error.0,
                acknowledge_error_code: ack.0,
                current_leader: [error, ack]
                    .into_iter()
                    .find_map(|code| leaders.of(&TopicRef::Id(topic), index, code)),
                ..Default::default()
            };
            let ranges = acquired.iter().map(|range| AcquiredRange {
                first_offset: range.offsets.start,
                last_offset: range.offsets.end - 1,
                delivery_count: range.delivery_count,
            });
            writer.partition(fields, records, |handle| handle.as_bytes().len(), ranges);
        }
    }
    writer.finish(leaders.endpoints()).into_parts()
}

impl Api for ShareFetchRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Read on Group), permission!(Read on Topic)];
    const AUDIT: Audit<Self> = None;

    /// The handler checks the topics, because the session has more than the request names.
    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<ShareFetchResponse> {
        let allowed = self.group_id.as_ref().map_or(Ok(()), |group| scope.access.check_group(group));
        access::whole(allowed, |code| refuse(&access::api_error(code)))
    }

    fn set_throttle_ms(response: &mut ShareFetchResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &ShareFetchResponse, visit: &mut dyn FnMut(ErrorCode)) {
        visit(ErrorCode(response.error_code));
    }
}
