//! Produces a new record, or an existing one again.
//!
//! | Parameter | Meaning |
//! |---|---|
//! | `value` | text, which is encoded if `source` or the topic has a schema |
//! | `value_plain`, `value_base64` | text and bytes that are never encoded |
//! | `source` | the `topic_id`, `partition`, `offset` and `timestamp_ms` of a record in this topic |
//! | `keep_value`, `keep_headers` | copy that part of `source`, whose bytes a browser's form would not preserve |
//! | `headers` | each has `name` and `value`, or `keep`: the index of a header of `source` |
//!
//! The key has the same parameters as the value.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Value, json};

use super::{ApiError, Params, Result, Session, existing, query};
use ringlog_client::kafka::records::Record;
use ringlog_client::produce::{encoded_parts, recent_record, send_one};
use ringlog_client::record_json::{self, Line};
use ringlog_client::schema::{Decoder, Encoder, Part};
use ringlog_platform::clock::wall_ms;

/// What the topic's consumers expect of a key and a value.
pub(super) fn schemas(session: &Session, params: &Params) -> Result<Value> {
    let topic = visible_topic(session, params)?;
    let [key, value] = Part::BOTH.map(|part| {
        let latest = |decoder: &Decoder| Encoder::latest(decoder.registry(), &part.subject(topic));
        match session.decoder.as_deref().map_or(Ok(None), latest) {
            Ok(Some(encoder)) => json!({"schema": encoder.label()}),
            Ok(None) => {
                json!({"has_ids": part == Part::Value && encoded_parts(&session.client(), topic).contains(&part)})
            }
            Err(error) => json!({"error": error}),
        }
    });
    Ok(json!({"key": key, "value": value}))
}

pub(super) fn send(session: &Session, params: &Params) -> Result<Value> {
    let topic = visible_topic(session, params)?;
    let source = source(session, topic, &Params(params.0["source"].clone()))?;
    let source = source.as_ref();
    let mut record =
        Record { timestamp_ms: wall_ms(), headers: headers(params, source)?, ..Record::default() };
    for part in Part::BOTH {
        let name = part.name();
        if params.flag(&format!("keep_{name}")) {
            part.set(&mut record, part.of(required(source)?).cloned());
        } else if let Some(text) = params.optional_text(&format!("{name}_base64"))? {
            let invalid = |error| ApiError::invalid(format!("the {name} is not base64: {error}"));
            part.set(&mut record, Some(STANDARD.decode(text.trim()).map_err(invalid)?.into()));
        } else if let Some(plain) = text(params, &format!("{name}_plain"))? {
            check_plain(session, topic, part)?;
            part.set(&mut record, Some(plain));
        } else if let Some(text) = text(params, name)? {
            part.set(&mut record, Some(text));
            let is_encoded = match &session.decoder {
                Some(decoder) => encode(decoder, topic, source, &mut record, part)?,
                None => false,
            };
            if !is_encoded {
                check_plain(session, topic, part)?;
            }
        }
    }
    let line = Line { record, partition: params.optional_number("partition")?, forms: Default::default() };
    let (partition, offset) = send_one(session.new_client(), topic, line)?;
    Ok(json!({"partition": partition, "offset": offset.map(|offset| offset.to_string())}))
}

/// Refuses text for a topic with a schema, unless the form offered that schema and the user chose text.
fn check_plain(session: &Session, topic: &str, part: Part) -> Result<()> {
    let offers =
        |decoder: &Decoder| !matches!(Encoder::latest(decoder.registry(), &part.subject(topic)), Ok(None));
    if !session.decoder.as_deref().is_some_and(offers)
        && recent_record(&session.client(), topic).is_some_and(|recent| part.has_certain_schema_id(&recent))
    {
        return Err(ApiError::invalid(format!(
            "the {}s of this topic have a schema, so plain text would break its consumers; Base64 sends any bytes",
            part.name()
        )));
    }
    Ok(())
}

/// The registry may be called with the console's credentials, so a broker must check the user first.
fn visible_topic<'a>(session: &Session, params: &'a Params) -> Result<&'a str> {
    let topic = params.text("topic")?;
    session.client().retry(|client| client.topic(topic, false))?;
    Ok(topic)
}

fn source(session: &Session, topic: &str, position: &Params) -> Result<Option<Record>> {
    if position.0.is_null() {
        return Ok(None);
    }
    let (_, record) = existing(&mut session.client(), topic, position)?;
    // After an unclean election, the offset can belong to another record.
    if record.timestamp_ms != position.number::<i64>("timestamp_ms")? {
        return Err(ApiError::not_found("this offset now holds another record; reload the page"));
    }
    Ok(Some(record))
}

fn required(source: Option<&Record>) -> Result<&Record> {
    source.ok_or_else(|| ApiError::invalid("`source` is required"))
}

fn text(params: &Params, name: &str) -> Result<Option<Bytes>> {
    Ok(params.optional_text(name)?.map(|text| text.to_owned().into()))
}

fn headers(params: &Params, source: Option<&Record>) -> Result<Vec<(String, Option<Bytes>)>> {
    if params.flag("keep_headers") {
        return Ok(required(source)?.headers.clone());
    }
    // Each is kept at most once, so that a small request cannot make a huge record.
    let mut stored: Vec<_> = source.iter().flat_map(|it| &it.headers).map(Some).collect();
    let header = |header: &Value| match header["keep"].as_u64() {
        Some(index) => {
            let kept = stored.get_mut(index as usize).and_then(Option::take);
            kept.cloned().ok_or_else(|| ApiError::invalid(format!("`source` has no header {index} to keep")))
        }
        None => {
            let pair = serde_json::value::to_raw_value(&[&header["name"], &header["value"]]);
            record_json::header(&pair.expect("a value is valid JSON")).map_err(ApiError::invalid)
        }
    };
    query::list(params, "headers")?.iter().map(header).collect()
}

/// An edited record keeps its schema, which can be an old version or belong to another subject. Returns whether
/// there is a schema.
fn encode(
    decoder: &Decoder,
    topic: &str,
    source: Option<&Record>,
    record: &mut Record,
    part: Part,
) -> Result<bool> {
    let (encoder, message) = match source.and_then(|source| decoder.decode(topic, source, part).ok()?) {
        Some(decoded) => (
            Encoder::by_id(decoder.registry(), decoded.schema_id, &part.subject(topic)).map(Some),
            decoded.message,
        ),
        None => (Encoder::latest(decoder.registry(), &part.subject(topic)), None),
    };
    let Some(encoder) = encoder.map_err(ApiError::failed)? else { return Ok(false) };
    encoder.encode(record, part, message.as_deref()).map(|()| true).map_err(ApiError::invalid)
}
