//! ShareAcknowledge (79): a member of a share group reports the outcome of records that it holds. ShareFetch carries the same
//! fields, and uses the same [`Plan`].

use crate::Api;
use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::definition::error_codes;
use crate::leaders::Leaders;
use crate::wire::{some_text, text};
use kafka_protocol::messages::share_acknowledge_response::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeTopicResponse,
};
use kafka_protocol::messages::{GroupId, ShareAcknowledgeRequest, ShareAcknowledgeResponse};
use kafka_protocol::protocol::StrBytes;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::coordinators::share::{AckKind, Acknowledgement, OPEN_EPOCH};
use ringlog_storage::PartitionKey;
use ringlog_wire::TopicRef;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Kafka's limit: the length of a UUID.
const MEMBER_ID_BYTES_MAX: usize = 36;
/// The most runs of equal acknowledgements in one request. A run takes one byte on the wire, and 24 in memory.
const RUNS_MAX: usize = 200_000;

/// The acknowledgements of each partition. `None` if they are malformed.
pub type Acks = BTreeMap<PartitionKey, Option<Vec<Acknowledgement>>>;
/// The result of each partition's acknowledgements.
pub type AckResults = BTreeMap<PartitionKey, ErrorCode>;

/// What a request does to its session and its locks.
pub struct Plan {
    pub group: Arc<str>,
    pub member_id: Arc<str>,
    pub epoch: i32,
    pub added: Vec<PartitionKey>,
    pub forgotten: Vec<PartitionKey>,
    pub acks: Acks,
    allows_renew: bool,
    runs: usize,
}

pub(super) fn invalid(message: &str) -> ApiError {
    ApiError::new(ErrorCode::INVALID_REQUEST, message)
}

impl Plan {
    pub(super) fn new(
        group: Option<&GroupId>,
        member_id: Option<&StrBytes>,
        epoch: i32,
        allows_renew: bool,
    ) -> Result<Plan, ApiError> {
        let group = group.filter(|id| (1..=i16::MAX as usize).contains(&id.len()));
        let member_id = member_id.filter(|id| (1..=MEMBER_ID_BYTES_MAX).contains(&id.len()));
        Ok(Plan {
            group: group.ok_or_else(|| invalid("The group id must have 1 to 32767 bytes."))?.as_str().into(),
            member_id: member_id
                .ok_or_else(|| invalid("The member id must have 1 to 36 bytes."))?
                .as_str()
                .into(),
            epoch,
            added: Vec::new(),
            forgotten: Vec::new(),
            acks: Acks::new(),
            allows_renew,
            runs: 0,
        })
    }

    /// Adds a partition's batches: first offset, last offset and types.
    pub(super) fn add_acks<'a>(
        &mut self,
        key: PartitionKey,
        mut batches: impl Iterator<Item = (i64, i64, &'a [i8])>,
    ) {
        let earlier = self.acks.remove(&key).unwrap_or(Some(Vec::new()));
        let all = earlier.and_then(|acks| batches.try_fold(acks, |acks, batch| self.with_batch(acks, batch)));
        self.acks.insert(key, all);
    }

    /// A batch has one type for all of its offsets, or one for each.
    fn with_batch(
        &mut self,
        mut acks: Vec<Acknowledgement>,
        (mut start, last, types): (i64, i64, &[i8]),
    ) -> Option<Vec<Acknowledgement>> {
        let earliest = acks.last().map_or(0, |ack| ack.offsets.end);
        let count = last.checked_add(1).filter(|_| (earliest..=last).contains(&start))? - start;
        let step = if types.len() == 1 {
            count
        } else {
            (usize::try_from(count) == Ok(types.len())).then_some(1)?
        };
        for run in types.chunk_by(i8::eq) {
            let kind = match run[0] {
                0 => AckKind::Gap,
                1 => AckKind::Accept,
                2 => AckKind::Release,
                3 => AckKind::Reject,
                4 if self.allows_renew => AckKind::Renew,
                _ => return None,
            };
            let end = start + step * i64::try_from(run.len()).ok()?;
            self.runs += 1;
            if self.exceeded_limit().is_some() {
                return None;
            }
            acks.push(Acknowledgement { offsets: start..end, kind });
            start = end;
        }
        Some(acks)
    }

    /// The limit for which some acknowledgements count as malformed.
    pub fn exceeded_limit(&self) -> Option<&'static str> {
        (self.runs > RUNS_MAX).then_some("200,000 acknowledged ranges per request")
    }
}

pub fn plan(request: &ShareAcknowledgeRequest) -> Result<Plan, ApiError> {
    let epoch = request.share_session_epoch;
    let mut plan =
        Plan::new(request.group_id.as_ref(), request.member_id.as_ref(), epoch, request.is_renew_ack)?;
    if epoch == OPEN_EPOCH {
        return Err(ApiError::new(
            ErrorCode::INVALID_SHARE_SESSION_EPOCH,
            "Only ShareFetch opens a share session.",
        ));
    }
    for topic in &request.topics {
        for partition in &topic.partitions {
            let key = PartitionKey { topic: topic.topic_id, partition: partition.partition_index };
            let batches = partition.acknowledgement_batches.iter();
            plan.add_acks(
                key,
                batches.map(|it| (it.first_offset, it.last_offset, &it.acknowledge_types[..])),
            );
        }
    }
    Ok(plan)
}

pub fn refuse(error: &ApiError) -> ShareAcknowledgeResponse {
    ShareAcknowledgeResponse::default()
        .with_error_code(error.code.0)
        .with_error_message(Some(text(&error.message)))
}

pub fn reply(
    results: AckResults,
    lock_timeout_ms: i32,
    mut leaders: Leaders<'_>,
) -> ShareAcknowledgeResponse {
    let mut responses: Vec<ShareAcknowledgeTopicResponse> = Vec::new();
    for (PartitionKey { topic, partition }, error) in results {
        let (id, epoch) = leaders.of(&TopicRef::Id(topic), partition, error).unwrap_or((-1, -1));
        let data = PartitionData::default()
            .with_partition_index(partition)
            .with_error_code(error.0)
            .with_current_leader(LeaderIdAndEpoch::default().with_leader_id(id).with_leader_epoch(epoch));
        match responses.last_mut() {
            Some(last) if last.topic_id == topic => last.partitions.push(data),
            _ => responses.push(
                ShareAcknowledgeTopicResponse::default().with_topic_id(topic).with_partitions(vec![data]),
            ),
        }
    }
    let endpoints = leaders.endpoints().iter().map(|leader| {
        NodeEndpoint::default()
            .with_node_id(leader.node_id.into())
            .with_host(text(leader.host))
            .with_port(leader.port)
            .with_rack(some_text(leader.rack))
    });
    ShareAcknowledgeResponse::default()
        .with_acquisition_lock_timeout_ms(lock_timeout_ms)
        .with_responses(responses)
        .with_node_endpoints(endpoints.collect())
}

impl Api for ShareAcknowledgeRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Read on Group), permission!(Read on Topic)];
    const AUDIT: Audit<Self> = None;

    /// The handler checks the topics, because the session's epoch advances even if all are denied.
    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<ShareAcknowledgeResponse> {
        let allowed = self.group_id.as_ref().map_or(Ok(()), |group| scope.access.check_group(group));
        access::whole(allowed, |code| refuse(&access::api_error(code)))
    }

    fn set_throttle_ms(response: &mut ShareAcknowledgeResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &ShareAcknowledgeResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: code responses [partitions [code]]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::group_id;

    fn parse(batches: &[(i64, i64, &[i8])]) -> Option<Vec<(i64, i64, AckKind)>> {
        let mut plan = Plan::new(Some(&group_id("g")), Some(&text("m")), 1, false).unwrap();
        plan.add_acks(PartitionKey { topic: uuid::Uuid::nil(), partition: 0 }, batches.iter().copied());
        let acks = plan.acks.pop_first().unwrap().1?;
        Some(acks.into_iter().map(|ack| (ack.offsets.start, ack.offsets.end, ack.kind)).collect())
    }

    #[test]
    fn types_become_ranges() {
        let expected = vec![(0, 2, AckKind::Accept), (2, 3, AckKind::Reject), (5, i64::MAX, AckKind::Gap)];
        assert_eq!(parse(&[(0, 2, &[1, 1, 3]), (5, i64::MAX - 1, &[0])]), Some(expected));
    }

    #[test]
    fn malformed_batches_are_refused() {
        let too_many = [1, 2].repeat(RUNS_MAX);
        let cases: [(i64, i64, &[i8]); 8] = [
            (1, 0, &[1]),
            (i64::MIN, 0, &[1]),
            (0, i64::MAX, &[1]),
            (0, 0, &[]),
            (0, 2, &[1, 1]),
            (0, 0, &[4]),
            (0, 0, &[-1]),
            (1, too_many.len() as i64, &too_many),
        ];
        cases.into_iter().for_each(|batch| assert_eq!(parse(&[batch]), None));
        assert_eq!(parse(&[(0, 2, &[1]), (2, 3, &[1])]), None);
    }
}
