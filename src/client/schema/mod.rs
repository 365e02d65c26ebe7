//! Decodes keys and values in Confluent's wire format to JSON: a zero byte, a 32-bit schema id, and the payload.
//!
//! | file | what it does |
//! |---|---|
//! | `registry/` | the REST client and its flags |
//! | `cache` | compiled schemas and failures by id |
//! | `avro`, `protobuf` | compile a schema, and decode a payload with it |
//! | `json` | the bounded output |
//!
//! Any producer can write records and schemas, so both are untrusted.

pub mod avro;
mod cache;
mod json;
pub mod protobuf;
#[doc(hidden)]
pub mod registry;
#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::Arc;

use super::client::records::Record;
use cache::Cache;
pub use registry::RegistryArgs;
use registry::{Lookup, Registry, RegistryError, Source};
use ringlog_server::clock::monotonic_ms;

/// The longest qualified name of a type. Compilers copy it for every member.
const NAME_BYTES_MAX: usize = 1024;
/// The longest cause in an error, which may quote a schema.
const CAUSE_CHARS_MAX: usize = 300;

/// A decoded key or value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decoded {
    /// One line.
    pub json: String,
    /// `avro`, `protobuf` or `json`.
    pub format: &'static str,
    pub schema_id: u32,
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

/// Why bytes that start with a schema id were not decoded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DecodeError {
    UnknownSchema(u32),
    Other(String),
}

impl DecodeError {
    fn other(action: &str, schema_id: u32, cause: &str) -> DecodeError {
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
        Decoder { registry, cache: Cache::default() }
    }

    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Returns `None` for bytes that are not in the wire format.
    pub fn decode(&self, bytes: &[u8]) -> Result<Option<Decoded>, DecodeError> {
        unframe(bytes).map(|(id, payload)| self.schema(id)?.decode(id, payload)).transpose()
    }

    /// The same for a key. A binary 64-bit integer or UUID can start with a zero byte, so a key of that size is
    /// taken as raw if no schema fits.
    pub fn decode_key(&self, bytes: &[u8]) -> Result<Option<Decoded>, DecodeError> {
        let (Some((id, payload)), 8 | 16) = (unframe(bytes), bytes.len()) else { return self.decode(bytes) };
        match self.schema(id) {
            Err(DecodeError::UnknownSchema(_)) => Ok(None),
            schema => Ok(schema?.decode(id, payload).ok()),
        }
    }

    /// The results for `key` and `value`, with those names.
    pub(super) fn decode_record(
        &self,
        record: &Record,
    ) -> [(&'static str, Result<Option<Decoded>, DecodeError>); 2] {
        let [key, value] = [&record.key, &record.value].map(|bytes| bytes.as_deref().unwrap_or_default());
        [("key", self.decode_key(key)), ("value", self.decode(value))]
    }

    fn schema(&self, id: u32) -> Result<Arc<Schema>, DecodeError> {
        self.cache.get(id, monotonic_ms, || {
            let failed = |error: RegistryError| DecodeError::other("fetch", id, &error.message);
            let found = self.registry.find(Lookup::Id(id)).map_err(failed)?;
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

/// The schema id and the payload. Registries assign positive 32-bit integers.
fn unframe(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let (id, payload) = bytes.strip_prefix(&[0])?.split_first_chunk()?;
    (i32::from_be_bytes(*id) > 0).then_some((u32::from_be_bytes(*id), payload))
}

#[derive(Debug)]
enum Schema {
    Avro(Box<avro::Avro>),
    Protobuf(prost_reflect::FileDescriptor),
    /// The payload is JSON already. It is not validated against the schema.
    Json,
}

impl Schema {
    fn compile(source: &Source) -> Result<Schema, String> {
        match source.schema_type.as_str() {
            "AVRO" => avro::compile(source).map(|schema| Schema::Avro(Box::new(schema))),
            "PROTOBUF" => protobuf::compile(source).map(Schema::Protobuf),
            "JSON" => Ok(Schema::Json),
            other => Err(format!("unsupported schema type {other}")),
        }
    }

    fn decode(&self, schema_id: u32, payload: &[u8]) -> Result<Decoded, DecodeError> {
        let (format, json) = match self {
            Schema::Avro(schema) => ("avro", avro::decode(schema, payload)),
            Schema::Protobuf(file) => ("protobuf", protobuf::decode(file, payload)),
            Schema::Json => ("json", json::compact(payload)),
        };
        let json = json.map_err(|cause| DecodeError::other("decode with", schema_id, &cause))?;
        Ok(Decoded { json, format, schema_id })
    }
}

/// Compiles a schema without references and decodes one payload, for the fuzzer.
pub fn decode_with_schema(schema_type: &str, text: &str, payload: &[u8]) -> Result<String, String> {
    let source =
        Source { schema_type: schema_type.to_owned(), text: text.to_owned(), references: Vec::new() };
    Ok(Schema::compile(&source)?.decode(1, payload).map_err(|error| error.to_string())?.json)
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

/// A zigzag integer that is a length or an index.
fn unsigned(input: &mut &[u8]) -> Result<usize, String> {
    usize::try_from(zigzag(input)?).map_err(|_| "a length or index is negative".to_owned())
}
