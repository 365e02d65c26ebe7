//! The names and the health of all topics, without their healthy partitions.

use super::guard;
use ringlog_client::kafka::error::Result;
use ringlog_client::kafka::{Client, TopicInfo};

/// The topics that the client may describe.
pub struct Catalog {
    /// Sorted by name. Each keeps only the partitions that lack a leader or have a replica outside the ISR.
    pub topics: Vec<TopicInfo>,
    /// The number of all partitions.
    pub partitions: usize,
}

impl Catalog {
    pub fn fetch(client: &mut Client) -> Result<Catalog> {
        let (mut topics, mut partitions) = (client.retry(Client::all_topics)?, 0);
        for topic in &mut topics {
            topic.internal = guard::is_internal(topic);
            partitions += topic.partitions.len();
            topic.partitions.retain(|partition| partition.leader < 0 || partition.is_under_replicated(&[]));
            topic.partitions.shrink_to_fit();
        }
        Ok(Catalog { topics, partitions })
    }
}
