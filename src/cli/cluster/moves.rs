//! Partitions on their way to other brokers (KIP-455).

use std::collections::BTreeMap;

use kafka_protocol::messages::{
    BrokerId, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};
use serde_json::{Value, json};

use ringlog_client::kafka::error::Result;
use ringlog_client::kafka::{Client, TopicPartition, caps, check};

/// Who is to come to a partition, and who is to go.
#[derive(Debug)]
pub struct Move {
    adding: Vec<i32>,
    removing: Vec<i32>,
}

/// What moves, by partition.
pub type Moves = BTreeMap<TopicPartition, Move>;

/// Asks for all that moves.
pub fn moves(client: &mut Client) -> Result<Moves> {
    let all = ListPartitionReassignmentsRequest::default().with_topics(None);
    let response = client.call_any(&all, caps::ANY)?;
    check(
        response.error_code,
        || "listing partition reassignments".to_owned(),
        response.error_message.as_ref(),
    )?;
    Ok(listed(&response))
}

fn listed(response: &ListPartitionReassignmentsResponse) -> Moves {
    let nodes = |ids: &[BrokerId]| ids.iter().map(|id| id.0).collect::<Vec<i32>>();
    let mut moves = Moves::new();
    for topic in &response.topics {
        for found in &topic.partitions {
            let (adding, removing) = (nodes(&found.adding_replicas), nodes(&found.removing_replicas));
            let at = TopicPartition::new(&topic.name, found.partition_index);
            moves.insert(at, Move { adding, removing });
        }
    }
    moves
}

/// Who is still to come to a partition.
pub fn adding<'a>(moves: &'a Moves, at: &TopicPartition) -> &'a [i32] {
    moves.get(at).map(|found| found.adding.as_slice()).unwrap_or_default()
}

/// What moves, for programs.
pub fn documents(moves: &Moves) -> Vec<Value> {
    let document = |(at, found): (&TopicPartition, &Move)| {
        json!({
            "topic": at.topic,
            "partition": at.partition,
            "adding": found.adding,
            "removing": found.removing,
        })
    };
    moves.iter().map(document).collect()
}

/// What moves, for people: a line for each partition.
pub fn lines(moves: &Moves) -> Vec<String> {
    let part = |word: &str, nodes: &[i32]| {
        let nodes: Vec<String> = nodes.iter().map(i32::to_string).collect();
        if nodes.is_empty() { String::new() } else { format!(" {word} {}", nodes.join(",")) }
    };
    let line = |(at, found): (&TopicPartition, &Move)| {
        format!("{at}:{}{}", part("adding", &found.adding), part("removing", &found.removing))
    };
    moves.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::messages::list_partition_reassignments_response::{
        OngoingPartitionReassignment, OngoingTopicReassignment,
    };
    use ringlog_client::kafka::topic_name;

    #[test]
    fn who_comes_and_who_goes() {
        let nodes = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect::<Vec<_>>();
        let partition = |index, adding: &[i32], removing: &[i32]| {
            OngoingPartitionReassignment::default()
                .with_partition_index(index)
                .with_adding_replicas(nodes(adding))
                .with_removing_replicas(nodes(removing))
        };
        let found = vec![partition(2, &[], &[1]), partition(1, &[2, 3], &[]), partition(0, &[3], &[1])];
        let topic = OngoingTopicReassignment::default().with_name(topic_name("t")).with_partitions(found);
        let moves = listed(&ListPartitionReassignmentsResponse::default().with_topics(vec![topic]));
        assert_eq!(lines(&moves), ["t-0: adding 3 removing 1", "t-1: adding 2,3", "t-2: removing 1"]);
        let first = json!({ "topic": "t", "partition": 0, "adding": [3], "removing": [1] });
        assert_eq!(documents(&moves)[0], first);
        assert_eq!(adding(&moves, &TopicPartition::new("t", 1)), [2, 3]);
        assert!(adding(&moves, &TopicPartition::new("t", 3)).is_empty());
    }
}
