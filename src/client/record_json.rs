//! Records as JSON lines, the same form in `produce` and `consume`, so that one can feed the other.
//!
//! `{"topic":"t","partition":0,"offset":5,"timestamp_ms":1700000000000,"key":"k","value":"v","headers":[["n","v"]]}`
//! Bytes that are not UTF-8 stand under `key_base64`, `value_base64` and `{"base64":"..."}` in headers.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

use super::schema::{Decoder, Part, SchemaId};
use crate::kafka::TopicPartition;
use crate::kafka::records::Record;

/// The longest line of `produce`. It bounds the memory that input without line ends can use. A record of 100 MiB fits as
/// JSON, with every character escaped or in base64.
pub(crate) const LINE_BYTES_MAX: usize = 256 << 20;

/// A record as a JSON document.
pub fn to_json(at: &TopicPartition, record: &Record) -> Value {
    Value::Object(to_object(at, record))
}

/// The same as text, with a decoded key or value in place of its bytes.
pub fn to_decoded_line(at: &TopicPartition, record: &Record, decoder: &Decoder) -> String {
    let mut fields: BTreeMap<String, String> =
        to_object(at, record).into_iter().map(|(name, value)| (name, value.to_string())).collect();
    for part in Part::BOTH {
        let name = part.name();
        match decoder.decode(&at.topic, record, part) {
            Ok(None) => {}
            Ok(Some(decoded)) => {
                let mut schema = match decoded.schema_id {
                    SchemaId::Number(id) => json!({ "format": decoded.format, "id": id }),
                    SchemaId::Guid(guid) => json!({ "format": decoded.format, "guid": guid }),
                };
                if let Some(message) = decoded.message {
                    schema["message"] = message.into();
                }
                fields.remove(&format!("{name}_base64"));
                fields.insert(format!("{name}_schema"), schema.to_string());
                fields.insert(name.to_owned(), decoded.json);
            }
            Err(error) => {
                fields.insert(format!("{name}_error"), json!(error.to_string()).to_string());
            }
        }
    }
    let members: Vec<String> = fields.into_iter().map(|(name, json)| format!("\"{name}\":{json}")).collect();
    format!("{{{}}}", members.join(","))
}

fn to_object(at: &TopicPartition, record: &Record) -> Map<String, Value> {
    let mut object = Map::new();
    object.insert("topic".into(), json!(at.topic));
    object.insert("partition".into(), json!(at.partition));
    object.insert("offset".into(), json!(record.offset));
    object.insert("timestamp_ms".into(), json!(record.timestamp_ms));
    put(&mut object, "key", record.key.as_ref());
    put(&mut object, "value", record.value.as_ref());
    let header = |(name, value): &(String, Option<Bytes>)| {
        let value = match value {
            None => Value::Null,
            Some(bytes) => match as_string(bytes) {
                Some(text) => json!(text),
                None => json!({ "base64": STANDARD.encode(bytes) }),
            },
        };
        json!([name, value])
    };
    if !record.headers.is_empty() {
        object.insert("headers".into(), record.headers.iter().map(header).collect());
    }
    object
}

fn put(object: &mut Map<String, Value>, name: &str, bytes: Option<&Bytes>) {
    match bytes.map(|bytes| as_string(bytes).ok_or(bytes)) {
        None => object.insert(name.into(), Value::Null),
        Some(Ok(text)) => object.insert(name.into(), json!(text)),
        Some(Err(bytes)) => object.insert(format!("{name}_base64"), json!(STANDARD.encode(bytes))),
    };
}

/// `None` for bytes that need base64. In a JSON string, a control character takes six bytes, so tens of MiB of them
/// would make a line that `produce` refuses.
fn as_string(bytes: &[u8]) -> Option<&str> {
    let controls = || bytes.iter().filter(|byte| **byte < b' ' && !byte.is_ascii_whitespace()).count();
    let fits = bytes.len() <= LINE_BYTES_MAX / 16 || controls() <= bytes.len() / 8;
    str::from_utf8(bytes).ok().filter(|_| fits)
}

/// A record to write, with what the line says about where it goes.
#[derive(Debug, PartialEq)]
pub struct Line {
    /// The record; its timestamp is -1 where the line has none.
    pub record: Record,
    /// Partition, where the line names one.
    pub partition: Option<i32>,
    /// Of the key and the value.
    pub forms: [Form; 2],
}

/// How a line gives a key or a value.
#[derive(Debug, Default, PartialEq)]
pub enum Form {
    /// It is encoded if the topic has a schema.
    #[default]
    Text,
    /// A JSON string: text, or exported bytes that happen to be UTF-8.
    String,
    /// It is never encoded.
    Bytes,
    /// The record holds JSON, which must be encoded.
    Decoded { id: SchemaId, message: Option<Box<str>> },
}

const EXPECTED: &str = r#"write one object per line, like {"key":"k","value":"v"}"#;

/// The message of a JSON error without its "at line 1 column 5": the caller knows the real line.
fn without_position(error: &serde_json::Error) -> String {
    let text = error.to_string();
    text.rsplit_once(" at line ").map_or(text.as_str(), |(message, _)| message).to_owned()
}

/// Fields of an object, each as it stands in the line.
type Fields<'a> = BTreeMap<String, &'a RawValue>;

/// Reads a line. Topic and offset are ignored, so that a dump of one topic can be written to another.
/// A value that is a JSON object, array, number or boolean is written as it stands: not all of it would survive a parser.
pub fn from_json(line: &[u8]) -> Result<Line, String> {
    let fields: Fields<'_> = serde_json::from_slice(line).map_err(|error| match error.is_data() {
        true => format!("not a JSON object; {EXPECTED}"),
        false => {
            format!("invalid JSON at column {}: {}; {EXPECTED}", error.column(), without_position(&error))
        }
    })?;
    const KNOWN: [&str; 9] = [
        "topic",
        "partition",
        "offset",
        "timestamp_ms",
        "key",
        "key_base64",
        "value",
        "value_base64",
        "headers",
    ];
    const OF_DECODING: [&str; 4] = ["key_schema", "value_schema", "key_error", "value_error"];
    if let Some(name) =
        fields.keys().find(|name| !KNOWN.iter().chain(&OF_DECODING).any(|known| known == name))
    {
        return Err(format!(
            "unknown field `{name}`; use {}, or omit --format json to send each line as a value",
            KNOWN.join(", ")
        ));
    }
    let integer = |name: &str| match fields.get(name) {
        None => Ok(None),
        Some(value) => parsed::<Option<i64>>(value).ok_or_else(|| format!("`{name}` is not an integer")),
    };
    let partition = integer("partition")?.map(i32::try_from).transpose();
    let ((key, key_form), (value, value_form)) = (field(&fields, "key")?, field(&fields, "value")?);
    let record = Record {
        offset: 0,
        timestamp_ms: integer("timestamp_ms")?.unwrap_or(-1),
        key,
        value,
        headers: fields.get("headers").map_or(Ok(Vec::new()), |list| headers(list))?,
    };
    Ok(Line {
        record,
        forms: [key_form, value_form],
        partition: partition.map_err(|_| "`partition` is out of range".to_owned())?,
    })
}

/// What a value says, if it is of that type.
fn parsed<'a, T: Deserialize<'a>>(value: &'a RawValue) -> Option<T> {
    serde_json::from_str(value.get()).ok()
}

fn field(fields: &Fields<'_>, name: &str) -> Result<(Option<Bytes>, Form), String> {
    let get =
        |suffix| fields.iter().find(|(it, _)| it.strip_prefix(name) == Some(suffix)).map(|(_, value)| *value);
    Ok(match (get("_base64"), get(""), get("_schema")) {
        (Some(encoded), ..) => (Some(from_base64(encoded)?), Form::Bytes),
        (None, Some(value), Some(schema)) => {
            let form =
                decoded_form(schema).ok_or_else(|| format!(r#"`{name}_schema` is not like {{"id":3}}"#))?;
            (Some(value.get().to_owned().into()), form)
        }
        (None, Some(value), None) if value.get().starts_with('"') => (text_or_json(value)?, Form::String),
        (None, Some(value), None) => (text_or_json(value)?, Form::Text),
        (None, None, _) => (None, Form::Text),
    })
}

fn decoded_form(schema: &RawValue) -> Option<Form> {
    let fields: Fields<'_> = parsed(schema)?;
    let id = match fields.get("id") {
        Some(id) => SchemaId::Number(parsed(id)?),
        None => SchemaId::Guid(parsed(fields.get("guid")?)?),
    };
    Some(Form::Decoded { id, message: fields.get("message").map_or(Some(None), |name| parsed(name))? })
}

fn text_or_json(value: &RawValue) -> Result<Option<Bytes>, String> {
    let json = value.get();
    if json.starts_with('"') {
        let text: String = serde_json::from_str(json)
            .map_err(|error| format!("invalid JSON string: {}", without_position(&error)))?;
        return Ok(Some(Bytes::from(text)));
    }
    Ok((json != "null").then(|| Bytes::copy_from_slice(json.as_bytes())))
}

fn from_base64(value: &RawValue) -> Result<Bytes, String> {
    let text: String = parsed(value).ok_or("a base64 field must be a string")?;
    STANDARD.decode(&text).map(Bytes::from).map_err(|error| format!("`{text}` is not base64: {error}"))
}

fn headers(list: &RawValue) -> Result<Vec<(String, Option<Bytes>)>, String> {
    let list: Option<Vec<&RawValue>> = parsed(list).ok_or("`headers` is not a list of [name, value]")?;
    list.into_iter().flatten().map(header).collect()
}

/// Reads `[name, value]`.
pub fn header(pair: &RawValue) -> Result<(String, Option<Bytes>), String> {
    let wrong = || format!("the header {pair} is not [name, value]");
    let (name, value): (String, &RawValue) = parsed(pair).ok_or_else(wrong)?;
    let object: Option<Fields<'_>> = value.get().starts_with('{').then(|| parsed(value)).flatten();
    match object.and_then(|fields| fields.get("base64").copied()) {
        Some(encoded) => Ok((name, Some(from_base64(encoded)?))),
        None => Ok((name, text_or_json(value)?)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_huge_value_of_control_characters_is_not_a_string() {
        assert!(as_string(&vec![0; 1 << 20]).is_some());
        assert!(as_string(&vec![0; LINE_BYTES_MAX / 16 + 1]).is_none());
    }
    use proptest::prelude::*;

    fn bytes() -> impl Strategy<Value = Option<Bytes>> {
        proptest::option::of(proptest::collection::vec(any::<u8>(), 0..20).prop_map(Bytes::from))
    }

    proptest! {
        #[test]
        fn what_consume_prints_produce_reads(timestamp_ms in 0..1i64 << 45, key in bytes(), value in bytes(),
            headers in proptest::collection::vec((".{0,5}", bytes()), 0..3), partition in 0..100i32) {
            let record = Record { offset: 0, timestamp_ms, key, value, headers };
            let line = to_json(&TopicPartition::new("t", partition), &record).to_string();
            let line = from_json(line.as_bytes()).unwrap();
            prop_assert_eq!((line.record, line.partition), (record, Some(partition)));
        }
    }

    #[test]
    fn documents_as_values_are_written_as_text() {
        let line = from_json(br#"{"value":{"a":[1,2]},"key":7}"#).unwrap();
        assert_eq!(line.record.value.as_deref(), Some(&br#"{"a":[1,2]}"#[..]));
        assert_eq!(line.record.key.as_deref(), Some(&b"7"[..]));
        assert_eq!((line.partition, line.record.timestamp_ms), (None, -1));
    }

    #[test]
    fn documents_are_written_as_they_stand() {
        const DOCUMENT: &str = r#"{"b": 1.10, "a":36893488147419103232, "b":"\u00e9"}"#;
        let line =
            format!(r#"{{"key": {DOCUMENT} ,"value":{DOCUMENT},"headers":[["h",{DOCUMENT}],["n",null]]}}"#);
        let record = from_json(line.as_bytes()).unwrap().record;
        let document = Some(Bytes::from(DOCUMENT));
        assert_eq!((&record.key, &record.value), (&document, &document));
        assert_eq!(record.headers, [("h".to_owned(), document), ("n".to_owned(), None)]);
    }

    #[test]
    fn mistakes_are_named() {
        for (line, text) in [
            ("x", "invalid JSON at column 1: expected value; write one object per line"),
            ("[]", "not a JSON object"),
            (r#"{"vlaue":"x"}"#, "unknown field `vlaue`"),
            (r#"{"value":1,"value_schema":{}}"#, "`value_schema` is not like"),
            (r#"{"partition":"x"}"#, "`partition` is not an integer"),
            (r#"{"value_base64":"?"}"#, "is not base64"),
            (r#"{"value":"\ud800"}"#, "invalid JSON string"),
            (r#"{"headers":7}"#, "`headers` is not a list"),
            (r#"{"headers":[["a"]]}"#, "is not [name, value]"),
        ] {
            let error = from_json(line.as_bytes()).unwrap_err();
            assert!(error.contains(text), "{line}: {error}");
        }
    }
}
