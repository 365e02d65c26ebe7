//! The subcommands that go to partition leaders. A transaction hangs if it is open in a partition but at no coordinator.

use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::{DescribeProducersRequest, ListTransactionsRequest, WriteTxnMarkersRequest};
use serde_json::{Value, json};

use super::coordinators::{describe_one, list_all, missing_coordinators, partitions};
use crate::topic::import;
use ringlog_client::ConnectArgs;
use ringlog_client::failure::Failure;
use ringlog_client::kafka::error::ClientError;
use ringlog_client::kafka::metadata::partitions_of;
use ringlog_client::kafka::{Client, TopicPartition, caps, check_led, topic_name};
use ringlog_client::output::{Table, print_json, print_line, warn};
use ringlog_machine::base::escape::CommandLine;

/// An open transaction in a partition.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Open {
    producer_id: i64,
    epoch: i16,
    coordinator_epoch: i32,
    first_offset: i64,
}

/// `transaction describe --topic`.
pub fn describe(connect: &ConnectArgs, topic: &str) -> Result<(), Failure> {
    let mut client = connect.client()?;
    if let Some(reason) = missing_coordinators(&mut client) {
        warn(format_args!("transactions may only seem to hang: {reason}"));
    }
    let document = topic_document(&mut client, topic)?;
    if connect.json {
        return print_json(&document);
    }
    let mut table = Table::new(&["PARTITION", "PRODUCER-ID", "EPOCH", "FIRST-OFFSET", "TRANSACTIONAL-ID"]);
    for open in document["transactions"].as_array().into_iter().flatten() {
        let numbers =
            ["partition", "producer_id", "producer_epoch", "first_offset"].map(|key| open[key].to_string());
        let without_id = if open["hanging"].as_bool() == Some(true) { "(hanging)" } else { "(importing)" };
        let id = open["transactional_id"].as_str().unwrap_or(without_id);
        table.row(numbers.into_iter().chain([id.to_owned()]).collect());
    }
    table.print()
}

/// The document of `transaction describe --topic`.
pub fn topic_document(client: &mut Client, topic: &str) -> Result<Value, ClientError> {
    let mut documents = Vec::new();
    let all = partitions_of(client, topic, &[])?;
    // The source's markers, or the end of the import, decide the transactions of an importing topic.
    let leader = all.first().and_then(|at| client.leader(at).ok());
    let is_importing = leader.and_then(|leader| import::fetch(client, topic, leader)).is_some();
    for at in all {
        for (open, id) in client.retry(|client| open_with_ids(client, &at))? {
            documents.push(json!({
                "topic": at.topic,
                "partition": at.partition,
                "producer_id": open.producer_id,
                "producer_epoch": open.epoch,
                "first_offset": open.first_offset,
                "transactional_id": id,
                "hanging": id.is_none() && !is_importing,
            }));
        }
    }
    Ok(json!({ "transactions": documents }))
}

/// `transaction abort --topic`.
pub fn abort(
    connect: &ConnectArgs,
    at: &TopicPartition,
    producer_id: i64,
    is_forced: bool,
) -> Result<(), Failure> {
    let first_offset = abort_hanging(&mut connect.client()?, at, producer_id, is_forced)?;
    if connect.json {
        return print_json(&json!({
            "topic": at.topic, "partition": at.partition, "producer_id": producer_id, "first_offset": first_offset,
        }));
    }
    print_line(&format!(
        "aborted the transaction of producer {producer_id} in {at} from offset {first_offset}"
    ))
}

/// Aborts a producer's transaction in one partition, and returns its first offset.
pub fn abort_hanging(
    client: &mut Client,
    at: &TopicPartition,
    producer_id: i64,
    is_forced: bool,
) -> Result<i64, Failure> {
    let all = if is_forced {
        client.retry(|client| open_in(client, at))?.into_iter().map(|open| (open, None)).collect()
    } else if let Some(reason) = missing_coordinators(client) {
        return Err(Failure::failed(format!("cannot check that the transaction hangs: {reason}")));
    } else {
        client.retry(|client| open_with_ids(client, at))?
    };
    let Some((open, id)) = all.into_iter().find(|(open, _)| open.producer_id == producer_id) else {
        return Err(Failure::failed(format!("producer {producer_id} has no open transaction in {at}")));
    };
    if let Some(id) = id {
        let abort = CommandLine::new("ringlog transaction abort").operand(id);
        return Err(Failure::failed(format!(
            "the transaction does not hang; abort all of it with `{abort}`"
        )));
    }
    client.retry(|client| write_marker(client, at, open))?;
    Ok(open.first_offset)
}

fn write_marker(client: &mut Client, at: &TopicPartition, open: Open) -> Result<(), ClientError> {
    // An earlier try may have succeeded, and the marker must not hit the producer's next transaction.
    if !open_in(client, at)?.contains(&open) {
        return Ok(());
    }
    let topic = WritableTxnMarkerTopic::default().with_name(topic_name(&at.topic));
    let marker = WritableTxnMarker::default()
        .with_producer_id(open.producer_id.into())
        .with_producer_epoch(open.epoch)
        .with_coordinator_epoch(open.coordinator_epoch)
        .with_topics(vec![topic.with_partition_indexes(vec![at.partition])]);
    let (leader, request) =
        (client.leader(at)?, WriteTxnMarkersRequest::default().with_markers(vec![marker]));
    let response = client.call_node(leader, &request, caps::ANY)?;
    let mut results = response.markers.iter().flat_map(|it| &it.topics).flat_map(|it| &it.partitions);
    results.try_for_each(|result| check_led(result.error_code, || at.to_string(), None))
}

fn open_in(client: &mut Client, at: &TopicPartition) -> Result<Vec<Open>, ClientError> {
    let topic =
        TopicRequest::default().with_name(topic_name(&at.topic)).with_partition_indexes(vec![at.partition]);
    let (leader, request) =
        (client.leader(at)?, DescribeProducersRequest::default().with_topics(vec![topic]));
    let mut open = Vec::new();
    for partition in
        client.call_node(leader, &request, caps::ANY)?.topics.iter().flat_map(|it| &it.partitions)
    {
        check_led(partition.error_code, || at.to_string(), partition.error_message.as_ref())?;
        let producers = partition.active_producers.iter().filter(|it| it.current_txn_start_offset >= 0);
        open.extend(producers.map(|producer| Open {
            producer_id: producer.producer_id.0,
            epoch: i16::try_from(producer.producer_epoch).unwrap_or(i16::MAX),
            coordinator_epoch: producer.coordinator_epoch.max(0),
            first_offset: producer.current_txn_start_offset,
        }));
    }
    Ok(open)
}

/// A partition's open transactions, each with its transactional id unless it hangs.
fn open_with_ids(
    client: &mut Client,
    at: &TopicPartition,
) -> Result<Vec<(Open, Option<String>)>, ClientError> {
    let mut all: Vec<_> = open_in(client, at)?.into_iter().map(|open| (open, None)).collect();
    if all.is_empty() {
        return Ok(all);
    }
    let producer_ids = all.iter().map(|(open, _)| open.producer_id.into()).collect();
    for listed in
        list_all(client, &ListTransactionsRequest::default().with_producer_id_filters(producer_ids))?
    {
        if partitions(&describe_one(client, &listed.transactional_id)?).contains(at)
            && let Some((_, id)) = all.iter_mut().find(|(open, _)| open.producer_id == listed.producer_id.0)
        {
            *id = Some(listed.transactional_id.to_string());
        }
    }
    // One that has ended in the meantime does not hang.
    let still_open = open_in(client, at)?;
    all.retain(|(open, id)| id.is_some() || still_open.contains(open));
    Ok(all)
}
