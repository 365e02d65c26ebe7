//! The routes of the Records page. None of them joins a group or creates a topic.

mod cursor;
mod produce;
mod query;
mod results;
mod row;
mod searches;

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{ApiError, Params, Result, Route, Session};
use ringlog_client::kafka::records::Record;
use ringlog_client::kafka::{Client, TopicPartition};
use ringlog_client::record_json;
use ringlog_client::search::fetch_record;
use ringlog_platform::clock::monotonic_ms;

pub(super) const ROUTES: &[Route] = &[
    Route::read("records/search", searches::start),
    Route::read("records/poll", searches::poll),
    Route::read("records/cancel", searches::cancel),
    Route::read("records/tail", searches::tail),
    Route::read("records/starts", starts),
    Route::read("records/get", get),
    Route::read("records/export", export),
    Route::read("records/schemas", produce::schemas),
    Route::change("records/produce", produce::send, &["topic", "partition"]),
];

/// One part of an export ends after this many bytes, or after this time.
const EXPORT_BYTES_MAX: usize = 16 << 20;
const EXPORT_MS_MAX: u64 = 2_000;

/// Reads the record at the `partition` and `offset` of `position`. With a `topic_id`, it fails in any other topic.
fn read(client: &mut Client, topic: &str, position: &Params) -> Result<(TopicPartition, Option<Record>)> {
    let (at, offset) =
        (TopicPartition::new(topic, position.number("partition")?), position.number("offset")?);
    if let Some(id) = position.optional_text("topic_id")? {
        client.pin_topic(topic, id.parse().map_err(|_| ApiError::invalid("`topic_id` is not a topic id"))?);
    }
    let record = client.retry(|client| {
        let leader = client.leader(&at)?;
        fetch_record(client, leader, &at, offset)
    })?;
    Ok((at, record))
}

fn existing(client: &mut Client, topic: &str, position: &Params) -> Result<(TopicPartition, Record)> {
    match read(client, topic, position)? {
        (at, Some(record)) => Ok((at, record)),
        (at, None) => Err(ApiError::not_found(format!(
            "{at} has no record at this offset; retention or compaction may have removed it"
        ))),
    }
}

fn get(session: &Session, params: &Params) -> Result<Value> {
    let (mut client, topic) = (session.client(), params.text("topic")?);
    let (at, record) = existing(&mut client, topic, params)?;
    let topic_id = client.topic(topic, false)?.id;
    Ok(row::build(&at, topic_id, &record, session.decoder.as_deref(), row::WHOLE))
}

/// The topic's id, and the log start offsets of the `partitions` that have a leader. They show which rows were deleted.
fn starts(session: &Session, params: &Params) -> Result<Value> {
    let topic = params.text("topic")?;
    let partitions: Vec<_> =
        params.partitions()?.into_iter().map(|it| TopicPartition::new(topic, it)).collect();
    let (topic_id, starts) = session.client().retry(|client| {
        let (topic_id, (led, _)) = (client.topic(topic, false)?.id, client.led(&partitions)?);
        Ok((topic_id, client.earliest(&led)?))
    })?;
    let starts: BTreeMap<i32, i64> = starts.into_iter().map(|(at, start)| (at.partition, start)).collect();
    Ok(json!({"topic_id": topic_id.to_string(), "starts": starts}))
}

/// Returns a prefix of the requested records, whole and as `consume --json` prints them.
fn export(session: &Session, params: &Params) -> Result<Value> {
    let (topic, mut client) = (params.text("topic")?, session.client());
    let (mut lines, mut missing, mut bytes) = (Vec::new(), 0, 0);
    let deadline_ms = monotonic_ms() + EXPORT_MS_MAX;
    for position in query::list(params, "records")? {
        match read(&mut client, topic, &Params(position.clone()))? {
            (at, Some(record)) => {
                let line = match &session.decoder {
                    Some(decoder) => record_json::to_decoded_line(&at, &record, decoder),
                    None => record_json::to_json(&at, &record).to_string(),
                };
                bytes += line.len();
                lines.push(line);
            }
            (_, None) => missing += 1,
        }
        if bytes >= EXPORT_BYTES_MAX || monotonic_ms() >= deadline_ms {
            break;
        }
    }
    Ok(json!({"taken": lines.len() + missing, "missing": missing, "lines": lines}))
}
