//! The routes of the Records page. None of them joins a group or creates a topic.

mod query;
mod results;
mod row;
mod searches;

use serde_json::{Map, Value, json};

use super::{ApiError, Params, Result, Route, Session};
use ringlog_client::client::records::Record;
use ringlog_client::client::{Client, TopicPartition};
use ringlog_client::search::fetch_record;
use ringlog_client::{produce, record_json};
use ringlog_server::clock::{monotonic_ms, wall_ms};

pub(super) const ROUTES: &[Route] = &[
    Route::read("records/search", searches::start),
    Route::read("records/poll", searches::poll),
    Route::read("records/cancel", searches::cancel),
    Route::read("records/tail", searches::tail),
    Route::read("records/get", get),
    Route::read("records/export", export),
    Route::change("records/produce", produce, &["topic", "partition"]),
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

fn get(session: &Session, params: &Params) -> Result<Value> {
    let (at, record) = read(&mut session.client(), params.text("topic")?, params)?;
    let missing =
        || format!("{at} has no record at this offset; retention or compaction may have removed it");
    let record = record.ok_or_else(|| ApiError::not_found(missing()))?;
    Ok(row::build(at.partition, &record, session.decoder.as_deref(), row::WHOLE))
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

fn produce(session: &Session, params: &Params) -> Result<Value> {
    let mut fields = Map::new();
    for name in ["key", "key_base64", "value", "value_base64"] {
        fields.extend(params.optional_text(name)?.map(|text| (name.to_owned(), text.into())));
    }
    let headers = query::list(params, "headers")?.iter().map(|it| json!([it["name"], it["value"]]));
    fields.insert("headers".into(), headers.collect());
    let mut line =
        record_json::from_json(Value::Object(fields).to_string().as_bytes()).map_err(ApiError::invalid)?;
    line.partition = params.optional_number("partition")?;
    line.record.timestamp_ms = wall_ms();
    let (partition, offset) = produce::send_one(session.new_client(), params.text("topic")?, line)?;
    Ok(json!({"partition": partition, "offset": offset.map(|offset| offset.to_string())}))
}
