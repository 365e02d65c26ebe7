//! ListPartitionReassignments (46): which partitions are on their way to other brokers (KIP-455).

use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::wire::{broker_ids, topic_name};
use crate::{Api, View};
use kafka_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use kafka_protocol::messages::{ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::Partition;
use std::collections::{BTreeMap, HashMap, HashSet};

/// The response: of the partitions that were asked for, or of all, those that are on their way.
#[must_use]
pub fn reply(
    request: &ListPartitionReassignmentsRequest,
    view: View<'_>,
) -> ListPartitionReassignmentsResponse {
    let mut asked: HashMap<&str, HashSet<i32>> = HashMap::new();
    for topic in request.topics.iter().flatten() {
        asked.entry(topic.name.as_str()).or_default().extend(&topic.partition_indexes);
    }
    let is_asked = |topic: &str, index: i32| {
        request.topics.is_none() || asked.get(topic).is_some_and(|indexes| indexes.contains(&index))
    };
    let mut found: BTreeMap<&str, Vec<OngoingPartitionReassignment>> = BTreeMap::new();
    for (topic, index, partition) in view.image.reassignments() {
        if is_asked(&topic.name, index) {
            found.entry(&topic.name).or_default().push(describe(index, partition));
        }
    }
    let topics = found.into_iter().map(|(name, partitions)| {
        OngoingTopicReassignment::default().with_name(topic_name(name)).with_partitions(partitions)
    });
    ListPartitionReassignmentsResponse::default().with_topics(topics.collect())
}

fn describe(index: i32, partition: &Partition) -> OngoingPartitionReassignment {
    OngoingPartitionReassignment::default()
        .with_partition_index(index)
        .with_replicas(broker_ids(&partition.replicas))
        .with_adding_replicas(broker_ids(&partition.adding))
        .with_removing_replicas(broker_ids(&partition.removing))
}

impl Api for ListPartitionReassignmentsRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Describe on Cluster)];
    const AUDIT: Audit<Self> = None;

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<ListPartitionReassignmentsResponse> {
        access::whole(scope.access.check_cluster(), |error| {
            ListPartitionReassignmentsResponse::default()
                .with_error_code(error.0)
                .with_error_message(access::message(error))
        })
    }

    fn set_throttle_ms(response: &mut ListPartitionReassignmentsResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &ListPartitionReassignmentsResponse, visit: &mut dyn FnMut(ErrorCode)) {
        visit(ErrorCode(response.error_code));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Fixture;
    use kafka_protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsTopics;

    #[test]
    fn what_is_on_its_way() {
        let fixture = Fixture::of_three().reassigning("spread", 1, &[2, 1]);
        let asked = |named: &[(&str, i32)]| {
            let topics = named.iter().map(|(name, index)| {
                let topic = ListPartitionReassignmentsTopics::default().with_name(topic_name(name));
                topic.with_partition_indexes(vec![*index])
            });
            let request = ListPartitionReassignmentsRequest::default().with_topics(Some(topics.collect()));
            reply(&request, fixture.view()).topics
        };
        let all =
            reply(&ListPartitionReassignmentsRequest::default().with_topics(None), fixture.view()).topics;
        let found = &all[0].partitions[0];
        assert_eq!((all.len(), all[0].partitions.len(), found.partition_index), (1, 1, 1));
        assert_eq!((&found.adding_replicas, &found.removing_replicas), (&broker_ids(&[1]), &vec![]));
        assert_eq!(asked(&[("spread", 1)]), all);
        assert_eq!(asked(&[("spread", 0), ("orders", 1), ("spread", 1)]), all, "a topic named in parts");
        assert!(asked(&[("spread", 0), ("orders", 1)]).is_empty() && asked(&[]).is_empty());
    }
}
