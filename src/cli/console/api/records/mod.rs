//! The routes of the Records page. None of them joins a group or creates a topic.

mod produce;
mod query;
mod results;
mod row;
mod searches;

use serde_json::{Value, json};

use super::{ApiError, Params, Result, Route, Session};
use ringlog_client::client::records::Record;
use ringlog_client::client::{Client, TopicPartition};
use ringlog_client::record_json;
use ringlog_client::search::fetch_record;
use ringlog_platform::clock::monotonic_ms;

pub(super) const ROUTES: &[Route] = &[
    Route::read("records/search", searches::start),
    Route::read("records/poll", searches::poll),
    Route::read("records/cancel", searches::cancel),
    Route::read("records/tail", searches::tail),
    Route::read("records/get", get),
    Route::read("records/export", export),
    Route::read("records/schemas", produce::schemas),
    Route::change("records/produce", produce::send, &["topic", "partition"]),
];

/// One part of an export ends after this many bytes, or after this time.
const EXPORT_BYTES_MAX: usize = 16 << 20;
const EXPORT_MS_MAX: u64 = 2_000;

/// Reads the record at the `partition` and `offset` of `position`.
fn read(client: &mut Client, topic: &str, position: &Params) -> Result<(TopicPartition, Option<Record>)> {
    let (at, offset) =
        (TopicPartition::new(topic, position.number("partition")?), position.number("offset")?);
    let record = client.retry(|client| {
        let leader = client.leader(&at)?;
        fetch_record(client, leader, &at, offset)
    })?;
    Ok((at, record))
}

fn existing(session: &Session, topic: &str, position: &Params) -> Result<Record> {
    let (at, record) = read(&mut session.client(), topic, position)?;
    let missing =
        || format!("{at} has no record at this offset; retention or compaction may have removed it");
    record.ok_or_else(|| ApiError::not_found(missing()))
}

fn get(session: &Session, params: &Params) -> Result<Value> {
    let record = existing(session, params.text("topic")?, params)?;
    Ok(row::build(
        params.text("topic")?,
        params.number("partition")?,
        &record,
        session.decoder.as_deref(),
        row::WHOLE,
    ))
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
