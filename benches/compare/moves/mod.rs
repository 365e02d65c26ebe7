//! The steps of `--moves`, and their page.
//!
//! | file | what it does |
//! |---|---|
//! | `rebalance` | a broker joins a cluster under load |
//! | `idle` | Ringlog and Kafka move a topic without load |
//! | `plan` | the planner alone, on a large cluster |
//! | `page` | `performance-moves.md` |

pub mod idle;
pub mod page;
pub mod plan;
pub mod rebalance;

use kafka_protocol::messages::MetadataRequest;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponsePartition;
use ringlog_tests::client::Client;
use ringlog_tests::requests::topic;

use super::server::Server;

/// A connection to the first broker.
pub fn connect(server: &Server) -> Client {
    Client::connect(server.bootstrap.split(',').next().expect("there is a broker"))
}

/// A topic's partitions, with their leaders and replicas.
pub fn partitions(client: &mut Client, name: &str) -> Vec<MetadataResponsePartition> {
    let wanted = MetadataRequestTopic::default().with_name(Some(topic(name)));
    let request =
        MetadataRequest::default().with_topics(Some(vec![wanted])).with_allow_auto_topic_creation(false);
    client.call(&request, 12).topics.remove(0).partitions
}
