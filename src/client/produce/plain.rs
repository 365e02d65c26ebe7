//! Producing without a registry. Only a topic's records can then show that its consumers expect a schema.

use std::collections::BTreeMap;

use kafka_protocol::messages::MetadataRequest;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;

use crate::kafka::error::Result;
use crate::kafka::offsets::LATEST;
use crate::kafka::records::Record;
use crate::kafka::{Client, TopicPartition, caps, topic_name};
use crate::output::warn;
use crate::record_json::{Form, Line};
use crate::schema::Part;
use crate::search::fetch_record;
use crate::transfer::partitions::offsets_at;
use ringlog_transfer::contract::kafka;

/// A slow broker must not hold up the producer. The schema is then unknown.
const TIMEOUT_MS: u64 = 1_000;
/// The bit of Read in a topic's authorized operations.
const READ: i32 = 1 << 3;

pub(super) struct Plain<'a> {
    topic: &'a str,
    /// `None` once the topic was read, or with `--raw`.
    client: Option<Client>,
    /// Whether the key and the value must have a schema.
    is_required: [bool; 2],
    /// Whether the values may have a schema, until the warning is printed.
    warns: bool,
}

impl Plain<'_> {
    pub fn new(topic: &str, client: Option<Client>) -> Plain<'_> {
        Plain { topic, client, is_required: [false; 2], warns: false }
    }

    /// Refuses plain text for a topic with a schema, and warns once if the schema is in doubt.
    pub fn check(&mut self, Line { record, forms, .. }: &Line) -> std::result::Result<(), String> {
        if forms.iter().any(|form| matches!(form, Form::Decoded { .. })) {
            return Err("a decoded record cannot be produced without --schema-registry".to_owned());
        }
        // Before the first write, so that the input is not compared with itself.
        if let Some(recent) = self.client.take().and_then(|client| recent_record(&client, self.topic)) {
            self.is_required = Part::BOTH.map(|part| part.has_certain_schema_id(&recent));
            self.warns = Part::Value.has_schema_id(&recent);
        }
        let is_plain = |part: Part| {
            let form = &forms[part as usize];
            let is_exported = *form == Form::String && part.has_schema_id(record);
            *form != Form::Bytes && part.of(record).is_some() && !part.has_prefix(record) && !is_exported
        };
        let advice = "add --schema-registry URL to encode the input, or --raw to send it unchanged";
        if let Some(part) =
            Part::BOTH.into_iter().find(|part| self.is_required[*part as usize] && is_plain(*part))
        {
            return Err(format!(
                "the {}s of topic `{}` have a schema, so plain text would break its consumers; {advice}",
                part.name(),
                self.topic
            ));
        }
        if self.warns && is_plain(Part::Value) {
            self.warns = false;
            warn(format_args!("warning: the values of topic `{}` may have a schema; {advice}", self.topic));
        }
        Ok(())
    }
}

/// The parts that have a schema id in the [`recent_record`].
pub fn encoded_parts(client: &Client, topic: &str) -> Vec<Part> {
    let recent = recent_record(client, topic);
    Part::BOTH.into_iter().filter(|part| recent.as_ref().is_some_and(|it| part.has_schema_id(it))).collect()
}

/// The last record of one partition, if it can be read.
pub fn recent_record(client: &Client, topic: &str) -> Option<Record> {
    // On a connection of its own, a consumer quota does not delay the producer.
    last_record(&mut client.for_worker().with_timeout(TIMEOUT_MS), topic).ok()?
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
