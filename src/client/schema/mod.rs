//! Converts keys and values between Confluent's wire format and JSON.
//!
//! | file | what it does |
//! |---|---|
//! | `registry/` | the REST client and its flags |
//! | `frame` | the schema id, in a prefix or a header |
//! | `cache` | compiled schemas and failures by id |
//! | `encoder` | encoding |
//!
//! The formats themselves are in `ringlog-schema`.

mod cache;
mod encoder;
mod frame;
pub mod registry;

use std::fmt;
use std::sync::Arc;

use crate::kafka::records::Record;
use cache::Cache;
pub use encoder::Encoder;
use frame::Frame;
pub use frame::{Part, SchemaId};
pub use registry::RegistryArgs;
use registry::{Document, Registry, RegistryError};
use ringlog_platform::clock::monotonic_ms;
use ringlog_schema::{Format, Notation, Schema};

/// The longest cause in an error, which may quote a schema.
const CAUSE_CHARS_MAX: usize = 300;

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
    pub fn decode(&self, topic: &str, record: &Record, part: Part) -> Result<Option<Decoded>, DecodeError> {
        self.decode_as(topic, record, part, Notation::Text)
    }

    pub(crate) fn decode_as(
        &self,
        topic: &str,
        record: &Record,
        part: Part,
        notation: Notation,
    ) -> Result<Option<Decoded>, DecodeError> {
        let frame = Frame::read(record, part).map_err(DecodeError::Other)?;
        let Some(Frame { id, body, is_doubtful }) = frame else { return Ok(None) };
        let decode = |schema: Arc<Schema>| {
            let decoded = schema.decode(&body, notation);
            let (json, message) = decoded.map_err(|cause| DecodeError::other("decode with", id, &cause))?;
            Ok(Decoded { json, format: schema.format().label(), schema_id: id, message })
        };
        match self.schema(id, &part.subject(topic)) {
            Err(DecodeError::UnknownSchema(_)) if is_doubtful => Ok(None),
            Ok(schema) if is_doubtful && matches!(id, SchemaId::Number(_)) => Ok(decode(schema).ok()),
            schema => decode(schema?).map(Some),
        }
    }

    fn schema(&self, id: SchemaId, subject: &str) -> Result<Arc<Schema>, DecodeError> {
        self.cache.get((id, subject.to_owned()), monotonic_ms, || {
            let found = match (self.registry.find(id.lookup(subject)), id) {
                // Older registries lack the route.
                (Err(RegistryError { status: Some(404), .. }), SchemaId::Guid(_)) => None,
                (found, _) => found.map_err(|error| DecodeError::other("fetch", id, &error.message))?,
            };
            let mut document = found.ok_or(DecodeError::UnknownSchema(id))?;
            // Decoding does not validate JSON, so a fault in its schema must not hide the record.
            if document.schema_type == Format::Json.name() {
                (document.schema, document.references) = ("{}".to_owned(), Vec::new());
            }
            compile(&self.registry, id, &document)
        })
    }
}

/// Fetches the references, and reads the schema.
fn compile(registry: &Registry, id: SchemaId, document: &Document) -> Result<Schema, DecodeError> {
    let references =
        registry.references(document).map_err(|error| DecodeError::other("fetch", id, &error.message))?;
    let format = Format::from_name(&document.schema_type);
    format
        .ok_or_else(|| format!("unsupported schema type {}", document.schema_type))
        .and_then(|format| Schema::parse_stored(format, &document.schema, &references))
        .map_err(|cause| DecodeError::other("compile", id, &cause))
}
