//! The compaction status in `topic describe`.

use ringlog_api::describe_compaction::{DescribeCompactionRequest, DescribeCompactionResponse};
use ringlog_client::failure::Failure;
use ringlog_client::kafka::{Client, PartitionInfo, TopicInfo, caps};
use ringlog_client::output::{Table, print_line};
use ringlog_machine::data_plane::replica::CompactionStatus;
use ringlog_platform::clock::wall_ms;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The status of a topic's replicas, by partition and broker.
#[derive(Default)]
pub(super) struct Compaction(BTreeMap<(i32, i32), CompactionStatus>);

impl Compaction {
    /// Leaves out the brokers that fail, deny the request or do not serve it.
    pub fn fetch(client: &mut Client, topic: &str, brokers: BTreeSet<i32>) -> Compaction {
        let (request, mut all) = (DescribeCompactionRequest { topic: topic.to_owned() }, BTreeMap::new());
        for broker in brokers {
            if let Ok(DescribeCompactionResponse(Ok(found))) = client.call_node(broker, &request, caps::ANY) {
                all.extend(found.into_iter().map(|(partition, status)| ((partition, broker), status)));
            }
        }
        Compaction(all)
    }

    /// By broker. It is null if no broker compacts the topic.
    pub fn json(&self, partition: &PartitionInfo) -> Value {
        let status = |id: &i32| (id.to_string(), json!(self.0.get(&(partition.index, *id))));
        if self.0.is_empty() { Value::Null } else { partition.replicas.iter().map(status).collect() }
    }

    /// Prints the status of the leaders, and the problems of all replicas.
    pub fn print(&self, topic: &TopicInfo) -> Result<(), Failure> {
        if self.0.is_empty() {
            return Ok(());
        }
        let mut table =
            Table::new(&["PARTITION", "CLEAN OFFSET", "DIRTY RATIO", "BACKLOG BYTES", "LAST COMPACTED"]);
        let age = |ms: i64| format!("{} s ago", wall_ms().saturating_sub(ms).max(0) / 1_000);
        for partition in &topic.partitions {
            let Some(status) = self.0.get(&(partition.index, partition.leader)) else { continue };
            table.row(vec![
                partition.index.to_string(),
                status.clean_offset.to_string(),
                format!("{:.2}", status.dirty_ratio),
                status.backlog_bytes.to_string(),
                status.last_pass_ms.map_or("never".to_owned(), age),
            ]);
        }
        table.print()?;
        for ((partition, broker), status) in &self.0 {
            if let Some(error) = &status.error {
                print_line(&format!(
                    "partition {partition} cannot be compacted on broker {broker}: {error}"
                ))?;
            }
            if let count @ 1.. = status.undecodable_batches {
                print_line(&format!(
                    "partition {partition} has undecodable batches on broker {broker}: {count}"
                ))?;
            }
        }
        Ok(())
    }
}
