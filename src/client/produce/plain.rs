//! Producing without a registry. Only a topic's records can then show that its consumers expect a schema.

use std::collections::BTreeMap;

use kafka_protocol::messages::MetadataRequest;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;

use crate::client::error::Result;
use crate::client::offsets::LATEST;
use crate::client::records::Record;
use crate::client::{Client, TopicPartition, caps, topic_name};
use crate::output::warn;
use crate::record_json::{Form, Line};
use crate::schema::Part;
use crate::search::fetch_record;
use crate::transfer::partitions::offsets_at;
use ringlog_transfer::transfer::kafka;

/// The check is only advice, so it gives up at the first slow broker.
const TIMEOUT_MS: u64 = 1_000;
/// The bit of Read in a topic's authorized operations.
const READ: i32 = 1 << 3;

pub(super) struct Plain<'a> {
    pub topic: &'a str,
    /// `None` once the topic was checked, or if it is not to be.
    pub client: Option<Client>,
}

impl Plain<'_> {
    /// Warns at the first plain value for a topic with a schema.
    pub fn check(&mut self, Line { record, forms, .. }: &Line) -> std::result::Result<(), String> {
        if forms.iter().any(|form| matches!(form, Form::Decoded { .. })) {
            return Err("a decoded record cannot be produced without --schema-registry".to_owned());
        }
        let is_text = || {
            forms[Part::Value as usize] != Form::Bytes
                && record.value.is_some()
                && !Part::Value.has_prefix(record)
        };
        let is_exported = || forms[Part::Value as usize] == Form::String && Part::Value.has_schema_id(record);
        if let Some(client) = self.client.take_if(|_| is_text() && !is_exported())
            && encoded_parts(&client, self.topic).contains(&Part::Value)
        {
            warn(format_args!(
                "warning: a recent record of {} has a schema id, so plain text may break its consumers. \
                 Add --schema-registry URL to encode the input, or --raw to send it without this check",
                self.topic
            ));
        }
        Ok(())
    }
}

/// The parts that have a schema id in the last record of one partition. Empty if that cannot be read.
pub fn encoded_parts(client: &Client, topic: &str) -> Vec<Part> {
    // On a connection of its own, a consumer quota does not delay the producer.
    let last = last_record(&mut client.for_worker().with_timeout(TIMEOUT_MS), topic);
    Part::BOTH
        .into_iter()
        .filter(|part| matches!(&last, Ok(Some(record)) if part.has_schema_id(record)))
        .collect()
}

fn last_record(client: &mut Client, topic: &str) -> Result<Option<Record>> {
    let request = MetadataRequest::default()
        .with_topics(Some(vec![MetadataRequestTopic::default().with_name(Some(topic_name(topic)))]))
        .with_allow_auto_topic_creation(false)
        .with_include_topic_authorized_operations(true);
    // A denied Fetch would be an event in the audit log.
    let topics = client.call_any(&request, caps::ANY)?.topics.into_iter();
    let partitions =
        topics.filter(|it| it.topic_authorized_operations & READ != 0).flat_map(|it| it.partitions);
    let mut by_leader = BTreeMap::<_, Vec<_>>::new();
    for partition in partitions.filter(|it| it.leader_id.0 >= 0) {
        let at = kafka::TopicPartition { topic: topic.into(), partition: partition.partition_index };
        by_leader.entry(partition.leader_id.0).or_default().push((at, -1));
    }
    for (node, led) in by_leader {
        let ends = offsets_at(client, node, &led, LATEST, false)?.into_iter().zip(&led);
        let longest = ends.filter_map(|(end, (at, _))| Some((end.ok()?, at.partition))).max();
        let Some((end, partition)) = longest else { continue };
        // The last offset can be a transaction's marker or a tombstone.
        for offset in (0..end).rev().take(2) {
            let record = fetch_record(client, node, &TopicPartition::new(topic, partition), offset)?;
            if record.as_ref().is_some_and(|record| record.value.is_some()) {
                return Ok(record);
            }
        }
    }
    Ok(None)
}
