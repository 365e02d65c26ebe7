//! Encodes JSON with a registered schema, for `ringlog produce` and the console. It never registers a schema.

#[cfg(test)]
mod tests;

use super::input::{Fit, Json};
use super::json_schema::JsonSchema;
use super::registry::{Document, Lookup, Registry};
use super::{DecodeError, Notation, Part, Schema, SchemaId, Source, avro, frame, json, protobuf};
use crate::client::records::Record;

/// One compiled schema.
pub struct Encoder {
    id: SchemaId,
    format: Format,
}

enum Format {
    Avro(Box<avro::Avro>),
    Protobuf(protobuf::Messages),
    Json(JsonSchema),
}

impl Encoder {
    pub fn by_id(registry: &Registry, id: SchemaId) -> Result<Encoder, String> {
        let found =
            registry.find(id.lookup()).map_err(|error| format!("cannot fetch schema {id}: {error}"))?;
        Encoder::load(registry, id, found.ok_or_else(|| DecodeError::UnknownSchema(id).to_string())?)
    }

    /// The latest version of a subject, or `None` if the registry has no such subject.
    pub fn latest(registry: &Registry, subject: &str) -> Result<Option<Encoder>, String> {
        let found = registry.find(Lookup::Latest(subject));
        let found = found.map_err(|error| format!("cannot fetch the subject {subject}: {error}"))?;
        let Some(document) = found else { return Ok(None) };
        let id =
            document.id.ok_or_else(|| format!("the registry returned no id for the subject {subject}"))?;
        Encoder::load(registry, SchemaId::Number(id), document).map(Some)
    }

    fn load(registry: &Registry, id: SchemaId, document: Document) -> Result<Encoder, String> {
        let source =
            registry.resolve(document).map_err(|error| format!("cannot fetch schema {id}: {error}"))?;
        Encoder::compile(id, &source).map_err(|cause| DecodeError::other("compile", id, &cause).to_string())
    }

    fn compile(id: SchemaId, source: &Source) -> Result<Encoder, String> {
        let format = match Schema::compile(source)? {
            Schema::Avro(avro) => Format::Avro(avro),
            Schema::Protobuf(messages) => Format::Protobuf(messages),
            Schema::Json => Format::Json(JsonSchema::compile(source)?),
        };
        Ok(Encoder { id, format })
    }

    /// Such as `avro, schema 3`.
    pub fn label(&self) -> String {
        let format = match self.format {
            Format::Avro(_) => "avro",
            Format::Protobuf(_) => "protobuf",
            Format::Json(_) => "json",
        };
        format!("{format}, schema {}", self.id)
    }

    /// Whether a part is a payload of this schema already.
    pub(crate) fn has_encoded(&self, record: &Record, part: Part) -> bool {
        let Ok(Some(frame)) = frame::Frame::read(record, part) else { return false };
        match &self.format {
            Format::Avro(avro) => avro::decode(avro, &frame.body, Notation::Text).is_ok(),
            Format::Protobuf(messages) => protobuf::decode(messages, &frame.body, Notation::Text).is_ok(),
            Format::Json(_) => json::compact(&frame.body).is_ok(),
        }
    }

    /// Replaces the JSON in a part with its encoding. A null part stays null. `message` selects a Protobuf type.
    pub fn encode(&self, record: &mut Record, part: Part, message: Option<&str>) -> Result<(), String> {
        let Some(bytes) = part.of(record) else { return Ok(()) };
        let text = str::from_utf8(bytes)
            .map_err(|_| format!("the {} is not UTF-8; convert the input", part.name()))?;
        let encoded = self.convert(text, message).or_else(|mismatch| match &self.format {
            // A lenient schema would accept malformed JSON as a string.
            Format::Json(schema) if !schema.is_string() => Err(mismatch),
            // Decoding prints a top-level string without quotes.
            _ => self.convert(&serde_json::Value::from(text).to_string(), message).map_err(|_| mismatch),
        });
        let (indexes, payload) = encoded
            .map_err(|mismatch| format!("the {} does not fit schema {}: {mismatch}", part.name(), self.id))?;
        frame::write(record, part, self.id, &indexes, payload);
        Ok(())
    }

    /// Returns the message indexes and the payload.
    fn convert(&self, text: &str, message: Option<&str>) -> Fit<(Vec<u8>, Vec<u8>)> {
        let document = Json::parse(text)?;
        match &self.format {
            Format::Avro(avro) => Ok((Vec::new(), avro::encode(avro, &document)?)),
            Format::Protobuf(messages) => protobuf::encode(messages, message, &document),
            Format::Json(schema) => {
                schema.validate(&document)?;
                Ok((Vec::new(), json::compact(text.as_bytes())?.into_bytes()))
            }
        }
    }
}

/// The inverse of [`decode_with_schema`](super::decode_with_schema), for the fuzzer.
pub fn encode_with_schema(schema_type: &str, text: &str, json: &str) -> Result<Vec<u8>, String> {
    let source =
        Source { schema_type: schema_type.to_owned(), text: text.to_owned(), references: Vec::new() };
    let encoded = Encoder::compile(SchemaId::Number(1), &source)?.convert(json, None);
    encoded.map(|(indexes, payload)| [indexes, payload].concat()).map_err(|mismatch| mismatch.to_string())
}
