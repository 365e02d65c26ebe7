//! OffsetCommit (8): a group's offsets are stored. Partitions that do not exist are refused here; the others go to
//! the coordinator.

use crate::Api;
use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::definition::error_codes;
use crate::partitions::{Outline, find};
use crate::wire::{owned, partition_results, topic_id, topic_name};
use kafka_protocol::messages::offset_commit_request::OffsetCommitRequestPartition;
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::Image;
use ringlog_machine::coordinators::group::{CommitPartition, CommitReply, CommitRequest, CommitTopic};
use ringlog_net::guard;
use uuid::Uuid;

/// The first version that gives topics by id.
pub(super) const TOPIC_IDS_SINCE: i16 = 10;

/// What the coordinator is asked, none if every partition was refused, and what becomes of each partition.
#[must_use]
pub fn plan(version: i16, request: &OffsetCommitRequest, image: &Image) -> (Option<CommitRequest>, Outline) {
    let mut outline = Outline::default();
    let mut topics = Vec::new();
    for topic in &request.topics {
        let is_by_id = version >= TOPIC_IDS_SINCE;
        let known = if is_by_id { image.topic(topic.topic_id) } else { image.topic_named(&topic.name) };
        let unknown_id = (is_by_id && known.is_none()).then_some(ErrorCode::UNKNOWN_TOPIC_ID);
        let name = known.map_or(topic.name.as_str(), |known| &*known.name);
        outline.topic(name);
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for partition in &topic.partitions {
            // Its replacement characters did not fit into a string, so no limit admits it.
            let is_truncated = partition.committed_metadata.as_deref().is_some_and(guard::is_truncated);
            let too_large = is_truncated.then_some(ErrorCode::OFFSET_METADATA_TOO_LARGE);
            let refused = unknown_id.or(find(known, partition.partition_index).err()).or(too_large);
            outline.partition(partition.partition_index, refused);
            if refused.is_none() {
                partitions.push(commit(version, partition));
            }
        }
        if !partitions.is_empty() {
            topics.push(CommitTopic { name: name.to_owned(), topic_id: topic_id(image, name), partitions });
        }
    }
    let commit = CommitRequest {
        group: request.group_id.to_string(),
        generation: request.generation_id_or_member_epoch,
        member_id: request.member_id.to_string(),
        instance_id: owned(request.group_instance_id.as_ref()),
        retention_ms: if version <= 4 { request.retention_time_ms } else { -1 },
        supports_group_id_not_found: version >= 9,
        topics,
    };
    ((!commit.topics.is_empty()).then_some(commit), outline)
}

fn commit(version: i16, partition: &OffsetCommitRequestPartition) -> CommitPartition {
    CommitPartition {
        partition: partition.partition_index,
        offset: partition.committed_offset,
        leader_epoch: if version >= 6 { partition.committed_leader_epoch } else { -1 },
        metadata: owned(partition.committed_metadata.as_ref()),
    }
}

/// The response; `committed` is the coordinator's answer if it was asked.
#[must_use]
pub fn reply(outline: Outline, committed: Option<&CommitReply>) -> OffsetCommitResponse {
    let committed = committed.into_iter().flat_map(|reply| &reply.topics);
    let topics = outline.answered(partition_results(committed)).into_iter().map(|(name, partitions)| {
        let partitions = partitions.into_iter().map(|(index, result)| {
            let error = result.err().unwrap_or(ErrorCode::NONE);
            OffsetCommitResponsePartition::default().with_partition_index(index).with_error_code(error.0)
        });
        OffsetCommitResponseTopic::default()
            .with_name(topic_name(&name))
            .with_partitions(partitions.collect())
    });
    OffsetCommitResponse::default().with_topics(topics.collect())
}

/// The response for any version. `ids` are the topic ids of the request, in its order.
pub fn reply_with_ids(
    outline: Outline,
    ids: &[Uuid],
    committed: Option<&CommitReply>,
) -> OffsetCommitResponse {
    let mut response = reply(outline, committed);
    response.topics.iter_mut().zip(ids).for_each(|(topic, id)| topic.topic_id = *id);
    response
}

impl Api for OffsetCommitRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Read on Group), permission!(Read on Topic)];
    const AUDIT: Audit<Self> = None;

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<OffsetCommitResponse> {
        // The response has no error for the group, so each partition carries it.
        let group = scope.access.check_group(&self.group_id);
        access::split(
            &mut self.topics,
            |topic| group.and_then(|()| scope.check_topic(TOPIC_IDS_SINCE, &topic.name, topic.topic_id)),
            |topic, error| {
                let result = OffsetCommitResponsePartition::default().with_error_code(error.0);
                let results =
                    topic.partitions.iter().map(|p| result.clone().with_partition_index(p.partition_index));
                OffsetCommitResponseTopic::default()
                    .with_name(topic.name.clone())
                    .with_topic_id(topic.topic_id)
                    .with_partitions(results.collect())
            },
            |topics| OffsetCommitResponse::default().with_topics(topics),
        )
    }

    fn merge(response: &mut OffsetCommitResponse, denied: OffsetCommitResponse) {
        response.topics.extend(denied.topics);
    }

    fn set_throttle_ms(response: &mut OffsetCommitResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &OffsetCommitResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: topics [partitions [code]]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Fixture;
    use crate::wire::text;
    use kafka_protocol::messages::offset_commit_request::OffsetCommitRequestTopic;

    fn topic(name: &str, partitions: &[i32]) -> OffsetCommitRequestTopic {
        let partitions = partitions.iter().map(|index| {
            OffsetCommitRequestPartition::default()
                .with_partition_index(*index)
                .with_committed_offset(9)
                .with_committed_leader_epoch(3)
                .with_committed_metadata(Some(text("m")))
        });
        OffsetCommitRequestTopic::default().with_name(topic_name(name)).with_partitions(partitions.collect())
    }

    fn codes(response: &OffsetCommitResponse) -> Vec<Vec<(i32, i16)>> {
        let partition = |p: &OffsetCommitResponsePartition| (p.partition_index, p.error_code);
        response.topics.iter().map(|topic| topic.partitions.iter().map(partition).collect()).collect()
    }

    #[test]
    fn what_does_not_exist_is_refused_and_the_rest_committed() {
        let fixture = Fixture::new();
        let request = OffsetCommitRequest::default().with_topics(vec![
            topic("none", &[0]),
            topic("orders", &[0, 9, 2]),
            topic("compacted", &[0]),
        ]);
        let (commit, plan) = plan(9, &request, &fixture.image);
        let mut answer = commit.unwrap().refuse(ErrorCode::NONE);
        answer.topics[0].partitions[1].1 = ErrorCode::OFFSET_METADATA_TOO_LARGE;
        let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0;
        assert_eq!(
            codes(&reply(plan, Some(&answer))),
            [vec![(0, unknown)], vec![(0, 0), (9, unknown), (2, 12)], vec![(0, 0)]]
        );
    }

    #[test]
    fn version_10_gives_topics_by_id() {
        let fixture = Fixture::new();
        let ids = [Uuid::max(), fixture.image.topic_id("orders").unwrap()];
        let request = OffsetCommitRequest::default()
            .with_topics(ids.map(|id| topic("", &[0, 9]).with_topic_id(id)).into());
        let (commit, outline) = plan(10, &request, &fixture.image);
        let commit = commit.unwrap();
        assert_eq!(
            (commit.topics[0].name.as_str(), commit.topics[0].topic_id),
            ("orders", ids[1].into_bytes())
        );
        let response = reply_with_ids(outline, &ids, Some(&commit.refuse(ErrorCode::NONE)));
        assert_eq!(codes(&response), [[(0, 100), (9, 100)], [(0, 0), (9, 3)]]);
        assert_eq!(response.topics.iter().map(|topic| topic.topic_id).collect::<Vec<_>>(), ids);
    }

    #[test]
    fn nothing_to_commit_asks_nobody() {
        let fixture = Fixture::new();
        let request = OffsetCommitRequest::default().with_topics(vec![topic("none", &[0])]);
        let (commit, plan) = plan(9, &request, &fixture.image);
        assert!(commit.is_none());
        assert_eq!(codes(&reply(plan, None)), [[(0, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0)]]);
    }

    #[test]
    fn what_versions_say() {
        let fixture = Fixture::new();
        let request = OffsetCommitRequest::default()
            .with_retention_time_ms(77)
            .with_topics(vec![topic("orders", &[1])]);
        for version in 2..=9 {
            let commit = plan(version, &request, &fixture.image).0.unwrap();
            assert_eq!(commit.retention_ms, if version <= 4 { 77 } else { -1 });
            assert_eq!(commit.supports_group_id_not_found, version >= 9);
            let partition = &commit.topics[0].partitions[0];
            assert_eq!(partition.leader_epoch, if version >= 6 { 3 } else { -1 });
            assert_eq!((partition.offset, partition.metadata.as_deref()), (9, Some("m")));
        }
    }
}
