//! OffsetDelete (47): an administrator deletes offsets of a group (KIP-496).

use crate::Api;
use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::{Audit, Listed};
use crate::definition::error_codes;
use crate::partitions::{Outline, find};
use crate::wire::{partition_results, topic_name};
use kafka_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use kafka_protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::Image;
use ringlog_machine::coordinators::group::{OffsetDeleteReply, OffsetDeleteRequest as Asked};
use serde_json::{Value, json};

/// What the coordinator is asked, none if every partition was refused, and what becomes of each partition.
#[must_use]
pub fn plan(request: &OffsetDeleteRequest, image: &Image) -> (Option<Asked>, Outline) {
    let mut outline = Outline::default();
    let mut topics = Vec::new();
    for topic in &request.topics {
        outline.topic(topic.name.as_str());
        let known = image.topic_named(topic.name.as_str());
        let mut asked = Vec::with_capacity(topic.partitions.len());
        for partition in &topic.partitions {
            let refused = find(known, partition.partition_index).err();
            outline.partition(partition.partition_index, refused);
            asked.extend(refused.is_none().then_some(partition.partition_index));
        }
        if !asked.is_empty() {
            topics.push((topic.name.to_string(), asked));
        }
    }
    let asked = (!topics.is_empty()).then(|| Asked { group: request.group_id.to_string(), topics });
    (asked, outline)
}

/// The response; `deleted` is the coordinator's answer if it was asked.
#[must_use]
pub fn reply(outline: Outline, deleted: Option<&OffsetDeleteReply>) -> OffsetDeleteResponse {
    if let Some(refused) = deleted.filter(|reply| reply.error.is_error()) {
        return OffsetDeleteResponse::default().with_error_code(refused.error.0);
    }
    let deleted = deleted.into_iter().flat_map(|reply| &reply.topics);
    let topics = outline.answered(partition_results(deleted)).into_iter().map(|(name, partitions)| {
        let partitions = partitions.into_iter().map(|(index, result)| {
            let error = result.err().unwrap_or(ErrorCode::NONE);
            OffsetDeleteResponsePartition::default().with_partition_index(index).with_error_code(error.0)
        });
        OffsetDeleteResponseTopic::default()
            .with_name(topic_name(&name))
            .with_partitions(partitions.collect())
    });
    OffsetDeleteResponse::default().with_topics(topics.collect())
}

impl Api for OffsetDeleteRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Delete on Group), permission!(Read on Topic)];
    const AUDIT: Audit<Self> = Some(audit_items);

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<OffsetDeleteResponse> {
        if let Err(error) = scope.access.check_group(&self.group_id) {
            return Restricted::Wholly(OffsetDeleteResponse::default().with_error_code(error.0));
        }
        access::split(
            &mut self.topics,
            |topic| scope.access.check_topic(&topic.name),
            |topic, error| {
                let result = OffsetDeleteResponsePartition::default().with_error_code(error.0);
                let results =
                    topic.partitions.iter().map(|p| result.clone().with_partition_index(p.partition_index));
                OffsetDeleteResponseTopic::default()
                    .with_name(topic.name.clone())
                    .with_partitions(results.collect())
            },
            |topics| OffsetDeleteResponse::default().with_topics(topics),
        )
    }

    fn merge(response: &mut OffsetDeleteResponse, denied: OffsetDeleteResponse) {
        if response.error_code == ErrorCode::NONE.0 {
            response.topics.extend(denied.topics);
        }
    }

    fn set_throttle_ms(response: &mut OffsetDeleteResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &OffsetDeleteResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: code topics [partitions [code]]);
    }
}

fn audit_items(request: &OffsetDeleteRequest, visit: &mut dyn FnMut(Value)) {
    visit(json!({
        "group": request.group_id.as_str(),
        "topics": request.topics.iter().map(|topic| json!({
            "topic": topic.name.as_str(),
            "partitions": topic.partitions.iter().map(|partition| partition.partition_index).listed(),
        })).listed(),
    }));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Fixture;
    use crate::wire::group_id;
    use kafka_protocol::messages::offset_delete_request::{
        OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
    };
    use ringlog_machine::coordinators::group::TopicErrors;

    #[test]
    fn unknown_partitions_are_refused_and_the_groups_error_is_for_all() {
        let fixture = Fixture::new();
        let partition = |index| OffsetDeleteRequestPartition::default().with_partition_index(index);
        let topic = OffsetDeleteRequestTopic::default()
            .with_name(topic_name("orders"))
            .with_partitions(vec![partition(8), partition(1)]);
        let request = OffsetDeleteRequest::default().with_group_id(group_id("g")).with_topics(vec![topic]);
        let (asked, planned) = plan(&request, &fixture.image);
        assert_eq!(asked.unwrap().topics, [("orders".to_owned(), vec![1])]);
        let subscribed = ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC;
        let topics =
            vec![TopicErrors { name: "orders".into(), topic_id: [0; 16], partitions: vec![(1, subscribed)] }];
        let response = reply(planned, Some(&OffsetDeleteReply { error: ErrorCode::NONE, topics }));
        let codes: Vec<_> =
            response.topics[0].partitions.iter().map(|p| (p.partition_index, p.error_code)).collect();
        assert_eq!(codes, [(8, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0), (1, subscribed.0)]);
        let (_, planned) = plan(&request, &fixture.image);
        let refused = OffsetDeleteReply { error: ErrorCode::NON_EMPTY_GROUP, topics: vec![] };
        let response = reply(planned, Some(&refused));
        assert_eq!((response.error_code, response.topics.len()), (68, 0));
    }
}
