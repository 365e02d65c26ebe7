//! The steps of `--moves`, and their tables.
//!
//! | file | what it does |
//! |---|---|
//! | `rebalance` | a broker joins a cluster under load |
//! | `idle` | Ringlog and Kafka move a topic without load |
//! | `plan` | the planner alone, on a large cluster |
//! | `page` | the tables |

pub mod idle;
pub mod page;
pub mod plan;
pub mod rebalance;

use kafka_protocol::messages::AlterPartitionReassignmentsRequest;
use kafka_protocol::messages::MetadataRequest;
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponsePartition;
use ringlog_tests::client::Client;
use ringlog_tests::requests::topic;

use super::Outcome;
use super::generator::Topic;
use super::process::wait_until;
use super::server::Server;

/// A connection to the first broker.
pub fn connect(server: &Server) -> Client {
    server.client(1)
}

/// A topic's partitions, with their leaders and replicas.
pub fn partitions(client: &mut Client, name: &str) -> Vec<MetadataResponsePartition> {
    let wanted = MetadataRequestTopic::default().with_name(Some(topic(name)));
    let request =
        MetadataRequest::default().with_topics(Some(vec![wanted])).with_allow_auto_topic_creation(false);
    client.call(&request, 12).topics.remove(0).partitions
}

/// Starts to move a topic's partitions to these brokers.
pub fn reassign(client: &mut Client, name: &str, partitions: i32, brokers: &[i32]) -> Outcome<()> {
    let replicas: Vec<_> = brokers.iter().map(|broker| (*broker).into()).collect();
    let partition = |index| {
        ReassignablePartition::default().with_partition_index(index).with_replicas(Some(replicas.clone()))
    };
    let moved = ReassignableTopic::default()
        .with_name(topic(name))
        .with_partitions((0..partitions).map(partition).collect());
    let request =
        AlterPartitionReassignmentsRequest::default().with_topics(vec![moved]).with_timeout_ms(30_000);
    let response = client.call(&request, 0);
    let mut results = response.responses.iter().flat_map(|topic| &topic.partitions);
    if response.error_code != 0 || results.any(|result| result.error_code != 0) {
        return Err(format!("the reassignment was refused: {response:?}").into());
    }
    Ok(())
}

/// Makes a broker the only replica of a topic's `count` partitions, and waits until it leads them.
pub fn move_to(topic: &Topic, count: i32, broker: i32) -> Outcome<()> {
    let mut client = connect(topic.server);
    reassign(&mut client, &topic.name, count, &[broker])?;
    wait_until("the move is complete", || {
        let found = partitions(&mut client, &topic.name);
        let moved =
            found.iter().filter(|found| found.leader_id.0 == broker && found.replica_nodes.len() == 1);
        Ok(moved.count() == count as usize)
    })
}
