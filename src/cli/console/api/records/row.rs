//! A record as the Records page shows it.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use uuid::Uuid;

use ringlog_client::kafka::TopicPartition;
use ringlog_client::kafka::records::Record;
use ringlog_client::schema::{DecodeError, Decoded, Decoder, Part};

#[derive(Clone, Copy)]
pub(super) struct Limits {
    /// For the key, for the value, and for all headers together.
    bytes: usize,
    headers: usize,
}

/// For lists. The page loads the rest on demand.
pub(super) const PREVIEW: Limits = Limits { bytes: 2 << 10, headers: 16 };
pub(super) const WHOLE: Limits = Limits { bytes: 16 << 20, headers: 10_000 };

pub(super) fn build(
    at: &TopicPartition,
    topic_id: Uuid,
    record: &Record,
    decoder: Option<&Decoder>,
    limits: Limits,
) -> Value {
    let topic = &at.topic;
    let [key, value] = Part::BOTH.map(|part| {
        let decoded = decoder.and_then(|decoder| decoder.decode(topic, record, part).transpose());
        let mut data = data(part.of(record)?, decoded, limits.bytes);
        if data.get("schema_id").is_some() {
            data["schema_subject"] = part.subject(topic).into();
        }
        Some(data)
    });
    let mut is_truncated = key.iter().chain(&value).any(|it| it["truncated"] == true);
    let (mut headers, mut room) = (Vec::new(), limits.bytes);
    for (name, value) in record.headers.iter().take(limits.headers) {
        let Some(rest) = room.checked_sub(name.len()) else { break };
        let size = value.as_ref().map_or(0, |it| it.len());
        headers.push(json!({"name": name, "value": value.as_ref().map(|it| data(it, None, rest))}));
        is_truncated |= size > rest;
        room = rest.saturating_sub(size);
    }
    json!({
        "topic_id": topic_id.to_string(),
        "partition": at.partition,
        "offset": record.offset.to_string(),
        "timestamp_ms": record.timestamp_ms.to_string(),
        "key": key,
        "value": value,
        "truncated": is_truncated || headers.len() < record.headers.len(),
        "headers": headers,
    })
}

fn data(bytes: &[u8], decoded: Option<Result<Decoded, DecodeError>>, limit: usize) -> Value {
    let error = decoded.as_ref().and_then(|it| it.as_ref().err()).map(ToString::to_string);
    let decoded = decoded.and_then(Result::ok);
    let schema = decoded.as_ref().map(|it| format!("{}, schema {}", it.format, it.schema_id));
    let schema_id = decoded.as_ref().map(|it| it.schema_id.to_string());
    let decoded = decoded.map(Decoded::into_text);
    let text = decoded.as_deref().or_else(|| std::str::from_utf8(bytes).ok());
    let raw =
        (text.is_none() || decoded.is_some()).then(|| STANDARD.encode(&bytes[..limit.min(bytes.len())]));
    json!({
        "size": bytes.len().to_string(),
        "text": text.and_then(|text| (0..=limit.min(text.len())).rev().find_map(|end| text.get(..end))),
        "base64": raw,
        "truncated": bytes.len().max(text.map_or(0, str::len)) > limit,
        "schema": schema,
        "schema_id": schema_id,
        "error": error,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_preview_is_small_and_ends_at_a_character() {
        let record = Record {
            offset: i64::MAX,
            key: Some(vec![0xff].into()),
            value: Some("€".repeat(5_000).into()),
            headers: vec![("name".into(), Some(vec![b'x'; 1_000].into())); 100],
            ..Record::default()
        };
        let [preview, whole] = [PREVIEW, WHOLE]
            .map(|limits| build(&TopicPartition::new("t", 0), Uuid::nil(), &record, None, limits));
        assert_eq!(preview["value"]["text"], "€".repeat(682));
        assert_eq!(preview["key"]["base64"], "/w==");
        assert_eq!(preview["offset"], "9223372036854775807");
        assert!(preview["truncated"] == true && preview.to_string().len() < 6_000);
        assert!(whole["truncated"] == false && whole["headers"][99]["value"]["size"] == "1000");
    }
}
