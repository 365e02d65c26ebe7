//! Converts keys and values between Confluent's wire format and JSON.
//!
//! | file | what it does |
//! |---|---|
//! | `registry/` | the REST client and its flags |
//! | `frame` | the schema id, in a prefix or a header |
//! | `cache` | compiled schemas and failures by id |
//! | `avro/`, `protobuf/` | compile a schema, and decode or encode a payload with it |
//! | `json` | the bounded output of decoding |
//! | `encoder/`, `input` | encoding, and its bounded input |
//! | `json_schema` | validates JSON before it is produced |
//!
//! Any producer can write records and schemas, so both are untrusted.

pub mod avro;
mod cache;
mod encoder;
mod frame;
mod input;
mod json;
mod json_schema;
pub mod protobuf;
#[doc(hidden)]
pub mod registry;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::Arc;

use super::client::records::Record;
use cache::Cache;
pub use encoder::{Encoder, encode_with_schema};
use frame::Frame;
pub use frame::{Part, SchemaId};
pub use registry::RegistryArgs;
use registry::{Registry, RegistryError, Source};
use ringlog_server::clock::monotonic_ms;

/// The longest qualified name of a type. Compilers copy it for every member.
const NAME_BYTES_MAX: usize = 1024;
/// The longest cause in an error, which may quote a schema.
const CAUSE_CHARS_MAX: usize = 300;

/// How to print a number that has a name or stands for a time: Avro's dates and times, Protobuf's enums and timestamps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Notation {
    Text,
    Number,
}

/// A decoded key or value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decoded {
    /// One line.
    pub json: String,
    /// `avro`, `protobuf` or `json`.
    pub format: &'static str,
    pub schema_id: SchemaId,
    /// The Protobuf type, unless it is the schema's first.
    pub message: Option<String>,
}

impl Decoded {
    /// The JSON text, or the contents if it is a string.
    pub fn into_text(self) -> String {
        if self.json.starts_with('"') {
            serde_json::from_str(&self.json).unwrap_or(self.json)
        } else {
            self.json
        }
    }
}

/// Why a key or value with a schema id was not decoded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DecodeError {
    UnknownSchema(SchemaId),
    Other(String),
}

impl DecodeError {
    fn other(action: &str, schema_id: SchemaId, cause: &str) -> DecodeError {
        DecodeError::Other(format!("cannot {action} schema {schema_id}: {cause:.CAUSE_CHARS_MAX$}"))
    }
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DecodeError::UnknownSchema(id) => write!(f, "the registry has no schema {id}"),
            DecodeError::Other(message) => f.write_str(message),
        }
    }
}

/// Decodes with the schemas of one registry. A call blocks while its schema is fetched.
#[derive(Debug)]
pub struct Decoder {
    registry: Registry,
    cache: Cache,
}

impl Decoder {
    pub fn new(registry: Registry) -> Decoder {
        Decoder { registry, cache: Cache::new(cache::BYTES_MAX) }
    }

    /// A decoder with a small cache, for one of many users.
    pub fn for_session(registry: Registry) -> Decoder {
        Decoder { registry, cache: Cache::new(cache::SESSION_BYTES_MAX) }
    }

    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Returns `None` for a part that is null or has no schema id.
    pub fn decode(&self, record: &Record, part: Part) -> Result<Option<Decoded>, DecodeError> {
        self.decode_as(record, part, Notation::Text)
    }

    pub(crate) fn decode_as(
        &self,
        record: &Record,
        part: Part,
        notation: Notation,
    ) -> Result<Option<Decoded>, DecodeError> {
        let frame = Frame::read(record, part).map_err(DecodeError::Other)?;
        let Some(Frame { id, body, is_doubtful }) = frame else { return Ok(None) };
        match self.schema(id) {
            Err(DecodeError::UnknownSchema(_)) if is_doubtful => Ok(None),
            Ok(schema) if is_doubtful && matches!(id, SchemaId::Number(_)) => {
                Ok(schema.decode(id, &body, notation).ok())
            }
            schema => schema?.decode(id, &body, notation).map(Some),
        }
    }

    fn schema(&self, id: SchemaId) -> Result<Arc<Schema>, DecodeError> {
        self.cache.get(id, monotonic_ms, || {
            let failed = |error: RegistryError| DecodeError::other("fetch", id, &error.message);
            let found = match (self.registry.find(id.lookup()), id) {
                // Older registries lack the route.
                (Err(RegistryError { status: Some(404), .. }), SchemaId::Guid(_)) => None,
                (found, _) => found.map_err(failed)?,
            };
            let mut document = found.ok_or(DecodeError::UnknownSchema(id))?;
            if document.schema_type == "JSON" {
                document.references.clear();
            }
            let source = self.registry.resolve(document).map_err(failed)?;
            let schema =
                Schema::compile(&source).map_err(|cause| DecodeError::other("compile", id, &cause))?;
            Ok((schema, source.bytes()))
        })
    }
}

#[derive(Debug)]
enum Schema {
    Avro(Box<avro::Avro>),
    Protobuf(protobuf::Messages),
    /// The payload is JSON already. It is not validated against the schema.
    Json,
}

impl Schema {
    fn compile(source: &Source) -> Result<Schema, String> {
        match source.schema_type.as_str() {
            "AVRO" => avro::compile(source).map(|schema| Schema::Avro(Box::new(schema))),
            "PROTOBUF" => protobuf::compile(source)
                .map(|file| Schema::Protobuf(protobuf::Messages::new(file, &source.text))),
            "JSON" => Ok(Schema::Json),
            other => Err(format!("unsupported schema type {other}")),
        }
    }

    fn decode(
        &self,
        schema_id: SchemaId,
        payload: &[u8],
        notation: Notation,
    ) -> Result<Decoded, DecodeError> {
        let (format, result) = match self {
            Schema::Avro(schema) => {
                ("avro", avro::decode(schema, payload, notation).map(|json| (json, None)))
            }
            Schema::Protobuf(messages) => ("protobuf", protobuf::decode(messages, payload, notation)),
            Schema::Json => ("json", json::compact(payload).map(|json| (json, None))),
        };
        let (json, message) = result.map_err(|cause| DecodeError::other("decode with", schema_id, &cause))?;
        Ok(Decoded { json, format, schema_id, message })
    }
}

/// Compiles a schema without references and decodes one payload, for the fuzzer.
pub fn decode_with_schema(schema_type: &str, text: &str, payload: &[u8]) -> Result<String, String> {
    let source =
        Source { schema_type: schema_type.to_owned(), text: text.to_owned(), references: Vec::new() };
    Ok(Schema::compile(&source)?
        .decode(SchemaId::Number(1), payload, Notation::Text)
        .map_err(|error| error.to_string())?
        .json)
}

fn check_name_length(bytes: usize) -> Result<(), String> {
    if bytes > NAME_BYTES_MAX { Err(format!("a name is longer than {NAME_BYTES_MAX} bytes")) } else { Ok(()) }
}

/// Removes `bytes` bytes from the start of `input`.
fn take<'a>(input: &mut &'a [u8], bytes: usize) -> Result<&'a [u8], String> {
    input.split_off(..bytes).ok_or_else(|| "the data is truncated".to_owned())
}

fn varint(input: &mut &[u8]) -> Result<u64, String> {
    prost_reflect::prost::encoding::decode_varint(input)
        .map_err(|_| "an integer is truncated or too long".to_owned())
}

fn zigzag(input: &mut &[u8]) -> Result<i64, String> {
    varint(input).map(|bits| (bits >> 1) as i64 ^ -((bits & 1) as i64))
}

fn put_zigzag(number: i64, out: &mut Vec<u8>) {
    prost_reflect::prost::encoding::encode_varint(((number << 1) ^ (number >> 63)) as u64, out);
}

/// A zigzag integer that is a length or an index.
fn unsigned(input: &mut &[u8]) -> Result<usize, String> {
    usize::try_from(zigzag(input)?).map_err(|_| "a length or index is negative".to_owned())
}
