//! The local and remote ranges of a tiered topic in `topic describe`.

use ringlog_api::describe_archive::{DescribeArchiveRequest, DescribeArchiveResponse};
use ringlog_client::failure::Failure;
use ringlog_client::kafka::{Client, TopicInfo, caps};
use ringlog_client::output::{Table, counted, print_line};
use ringlog_machine::tiered::archive::pointer::Pointer;
use ringlog_machine::tiered::archive::status::LeaderStatus;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// By partition. Empty unless the topic is tiered.
#[derive(Default)]
pub(super) struct Tiers(BTreeMap<i32, (Option<Pointer>, Option<LeaderStatus>)>);

impl Tiers {
    /// Leaves out the brokers that fail, deny the request or do not serve it.
    pub fn fetch(client: &mut Client, topic: &TopicInfo, brokers: &BTreeSet<i32>) -> Tiers {
        let (indexes, mut tiers) =
            (topic.partitions.iter().map(|partition| partition.index), Tiers::default());
        let (first, last) = (indexes.clone().min(), indexes.max());
        for broker in brokers {
            let mut next = first;
            while let Some(first_partition) = next.filter(|_| next <= last) {
                let request = DescribeArchiveRequest { topic: Some(topic.name.clone()), first_partition };
                let Ok(DescribeArchiveResponse(Ok(mut page))) =
                    client.call_node(*broker, &request, caps::ANY)
                else {
                    break;
                };
                if page.pointers.is_empty() {
                    return tiers;
                }
                for (index, pointer) in page.pointers {
                    // The leader's pointer is the one that fits its local range.
                    let leader = page.leaders.remove(&index);
                    if leader.is_some() || !tiers.0.contains_key(&index) {
                        tiers.0.insert(index, (pointer, leader));
                    }
                }
                next = page.next_partition.filter(|next| *next > first_partition);
            }
        }
        tiers
    }

    /// Null unless the topic is tiered.
    pub fn json(&self, partition: i32) -> Value {
        let Some((pointer, leader)) = self.0.get(&partition) else { return Value::Null };
        let leader = leader.as_ref();
        json!({
            "remote_start_offset": pointer.map(|it| it.log_start),
            "remote_end_offset": pointer.map(|it| it.end),
            "remote_bytes": pointer.map(|it| it.bytes),
            "local_start_offset": leader.map(|it| it.local_start_offset),
            "local_end_offset": leader.map(|it| it.local_end_offset),
            "lag_bytes": leader.map(|it| it.lag_bytes),
            "lag_ms": leader.map(|it| it.lag_ms),
            "error": leader.map(|it| &it.error),
        })
    }

    /// Prints the ranges, and each distinct error once.
    pub fn print(&self) -> Result<(), Failure> {
        if self.0.is_empty() {
            return Ok(());
        }
        let mut table =
            Table::new(&["PARTITION", "REMOTE", "REMOTE BYTES", "LOCAL", "BYTES TO UPLOAD", "UPLOAD LAG"]);
        let range =
            |start: i64, end: i64| if start < end { format!("{start}-{}", end - 1) } else { "empty".into() };
        let mut errors = BTreeMap::<&str, (i32, usize)>::new();
        for (index, (pointer, leader)) in &self.0 {
            let leader = leader.as_ref();
            let cells = [
                Some(index.to_string()),
                pointer.map(|it| range(it.log_start, it.end)),
                pointer.map(|it| it.bytes.to_string()),
                leader.map(|it| range(it.local_start_offset, it.local_end_offset)),
                leader.map(|it| it.lag_bytes.to_string()),
                leader.map(|it| format!("{} s", it.lag_ms / 1_000)),
            ];
            table.row(cells.map(|cell| cell.unwrap_or_else(|| "-".into())).into());
            if let Some(error) = leader.and_then(|it| it.error.as_deref()) {
                errors.entry(error).or_insert((*index, 0)).1 += 1;
            }
        }
        table.print()?;
        errors.into_iter().try_for_each(|(error, (first, count))| {
            let others =
                if count > 1 { format!(" and {}", counted(count - 1, "other")) } else { String::new() };
            print_line(&format!("partition {first}{others} cannot be uploaded: {error}"))
        })
    }
}
