//! Avro, Protobuf and JSON Schema: validation, identity and compatibility of schemas, and conversion between payloads
//! and JSON. The registry, the commands and the console all use it. `docs/reference/schemas.md` states the rules.
//!
//! Schemas and payloads are untrusted, and nothing here does I/O.
//!
//! | file | what it does |
//! |---|---|
//! | `avro/`, `json/`, `protobuf/` | one format each |
//! | `check` | the state and the limits of one compatibility check |
//! | `input`, `output` | the bounded JSON that is encoded, and that decoding writes |
//! | `json_text` | rewrites JSON text without rounding its numbers |
//! | `wire` | integers and slices of a payload |

mod avro;
mod check;
mod input;
mod json;
mod json_text;
mod output;
mod protobuf;
#[cfg(test)]
mod tests;
mod wire;

use check::Check;
use input::{Fit, Json};

pub const SCHEMA_BYTES_MAX: usize = 1 << 20;
/// A schema together with its direct and indirect references.
pub const SOURCE_BYTES_MAX: usize = 4 << 20;
pub const REFERENCES_MAX: usize = 250;
/// A qualified name or a URI, which is copied for everything within its scope.
pub const NAME_BYTES_MAX: usize = 1024;
/// The nesting of JSON objects and arrays.
const DEPTH_MAX: usize = 100;
/// The same for a stored schema: the limit of `serde_json`.
const STORED_DEPTH_MAX: usize = 127;
/// An error or a part of one, which may quote a schema.
const MESSAGE_CHARS_MAX: usize = 500;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Format {
    Avro,
    Protobuf,
    Json,
}

impl Format {
    /// The `schemaType` of the REST API.
    pub fn name(self) -> &'static str {
        ["AVRO", "PROTOBUF", "JSON"][self as usize]
    }

    /// The name in the output of commands.
    pub fn label(self) -> &'static str {
        ["avro", "protobuf", "json"][self as usize]
    }

    pub fn from_name(name: &str) -> Option<Format> {
        [Format::Avro, Format::Protobuf, Format::Json].into_iter().find(|format| format.name() == name)
    }
}

/// How to print a number that has a name or stands for a time: Avro's dates and times, Protobuf's enums and timestamps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Notation {
    Text,
    Number,
}

/// Whether two forms of a Protobuf schema must give their nested messages the same message indexes. A generated class
/// counts the entry type of a map, and source with `map<>` does not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Indexes {
    Equal,
    Any,
}

/// The name and text of every direct or indirect reference, each after its own references.
pub type References = [(String, String)];

/// A valid schema with its references resolved.
#[derive(Debug)]
pub struct Schema {
    text: String,
    model: Model,
    /// The size with all references.
    pub source_bytes: usize,
}

#[derive(Debug)]
enum Model {
    Avro(avro::Avro),
    Protobuf(protobuf::Protobuf),
    Json(json::JsonSchema),
}

/// A stored schema may come from a registry that validates less. It must still be served, compared and used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Origin {
    New,
    Stored,
}

impl Schema {
    /// Reads a schema that is to be registered.
    pub fn parse(format: Format, text: &str, references: &References) -> Result<Schema, String> {
        check_size("the schema", text.len(), SCHEMA_BYTES_MAX)?;
        if references.len() > REFERENCES_MAX {
            return Err(format!("the schema has more than {REFERENCES_MAX} direct and indirect references"));
        }
        Schema::build(format, text, references, Origin::New)
    }

    /// Reads a registered schema. It tolerates faults that do not affect the encoding, such as an invalid name.
    pub fn parse_stored(format: Format, text: &str, references: &References) -> Result<Schema, String> {
        Schema::build(format, text, references, Origin::Stored)
    }

    fn build(format: Format, text: &str, references: &References, origin: Origin) -> Result<Schema, String> {
        if text.trim().is_empty() {
            return Err("the schema is empty".to_owned());
        }
        source_bytes(text, references)?;
        let parsed = match format {
            Format::Avro => avro::parse(text, references, origin).map(|(it, text)| (Model::Avro(it), text)),
            Format::Protobuf => {
                protobuf::parse(text, references, origin).map(|(it, text)| (Model::Protobuf(it), text))
            }
            Format::Json => json::parse(text, references, origin).map(|(it, text)| (Model::Json(it), text)),
        };
        let (model, text) = parsed.map_err(|error| format!("{error:.MESSAGE_CHARS_MAX$}"))?;
        Ok(Schema { source_bytes: source_bytes(&text, references)?, text, model })
    }

    pub fn format(&self) -> Format {
        match self.model {
            Model::Avro(_) => Format::Avro,
            Model::Protobuf(_) => Format::Protobuf,
            Model::Json(_) => Format::Json,
        }
    }

    /// What the registry stores and returns: compact JSON, or `.proto` source.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The text for `normalize=true`. It is the plain text if normalizing would exceed a limit.
    pub fn normalized(&self) -> String {
        let normalized = match &self.model {
            Model::Avro(schema) => schema.normalized(),
            Model::Protobuf(schema) => schema.normalized(),
            Model::Json(_) => json_text::normalize(&self.text),
        };
        normalized.ok().filter(|text| text.len() <= SCHEMA_BYTES_MAX).unwrap_or_else(|| self.text.clone())
    }

    /// Equal for a schema and for what compilers and generated code make of it. It includes the contents of the
    /// references, but not the subjects and versions that supply them.
    pub fn resolved_identity(&self, indexes: Indexes) -> Option<String> {
        match &self.model {
            Model::Avro(schema) => schema.resolved().ok(),
            Model::Protobuf(schema) => schema.resolved(indexes).ok(),
            Model::Json(schema) => schema.resolved().ok(),
        }
    }

    /// What is wrong with a default of a new Avro schema. Only `normalize=true` refuses it.
    pub fn invalid_default(&self) -> Option<&str> {
        let Model::Avro(schema) = &self.model else { return None };
        schema.invalid_default.as_deref()
    }

    /// A Protobuf schema as a `FileDescriptorProto` in base64.
    pub fn serialized(&self) -> Option<String> {
        let Model::Protobuf(schema) = &self.model else { return None };
        schema.serialized().ok()
    }

    /// Why this schema cannot read data that was written with `writer`. Each reason starts with a path. The work is
    /// added to `steps`.
    pub fn compare(&self, writer: &Schema, steps: &mut usize) -> Vec<String> {
        let check = self.check(writer);
        *steps += check.steps;
        check.reasons
    }

    /// The compatible changes since `old` that give existing values another meaning. Each starts with a path.
    pub fn warnings(&self, old: &Schema) -> Vec<String> {
        self.check(old).warnings
    }

    fn check(&self, writer: &Schema) -> Check {
        let mut check = Check::default();
        match (&self.model, &writer.model) {
            (Model::Avro(reader), Model::Avro(writer)) => avro::compare(&mut check, reader, writer),
            (Model::Protobuf(reader), Model::Protobuf(writer)) => {
                protobuf::compare(&mut check, reader, writer)
            }
            (Model::Json(reader), Model::Json(writer)) => json::compare(&mut check, reader, writer),
            _ => _ = check.refuse(format_args!("the reader and the writer have different schema types")),
        }
        check
    }

    /// Returns one line of JSON, and the Protobuf type unless it is the schema's first. A Protobuf payload starts with
    /// its message indexes. JSON is not validated.
    pub fn decode(&self, payload: &[u8], notation: Notation) -> Result<(String, Option<String>), String> {
        match &self.model {
            Model::Avro(schema) => Ok((avro::decode(schema, payload, notation)?, None)),
            Model::Protobuf(schema) => protobuf::decode(&schema.messages, payload, notation),
            Model::Json(_) => Ok((json_text::payload(payload)?, None)),
        }
    }

    /// Returns the message indexes and the payload. `message` selects a Protobuf type.
    pub fn encode(&self, text: &str, message: Option<&str>) -> Result<(Vec<u8>, Vec<u8>), String> {
        let encoded = self.encode_json(text, message).or_else(|mismatch| match &self.model {
            // A lenient schema would accept malformed JSON as a string.
            Model::Json(schema) if !schema.is_string() => Err(mismatch),
            // Commands print a top-level string without quotes.
            _ => self.encode_json(&json_text::quote(text), message).map_err(|_| mismatch),
        });
        encoded.map_err(|mismatch| mismatch.to_string())
    }

    fn encode_json(&self, text: &str, message: Option<&str>) -> Fit<(Vec<u8>, Vec<u8>)> {
        let document = Json::parse(text)?;
        match &self.model {
            Model::Avro(schema) => Ok((Vec::new(), avro::encode(schema, &document)?)),
            Model::Protobuf(schema) => protobuf::encode(&schema.messages, message, &document),
            Model::Json(schema) => {
                schema.validate(&document)?;
                Ok((Vec::new(), json_text::compact(text, usize::MAX)?.into_bytes()))
            }
        }
    }
}

/// Equal for stored texts that differ only in layout. A text that cannot be parsed is its own identity.
pub fn identity(format: Format, text: &str) -> String {
    let identity = match format {
        Format::Avro => avro::identity(text),
        Format::Protobuf => protobuf::identity(text),
        Format::Json => json_text::normalize(text),
    };
    identity.unwrap_or_else(|_| text.to_owned())
}

/// Decodes one payload with a schema that has no references, for the fuzzer.
pub fn decode_with_schema(schema_type: &str, text: &str, payload: &[u8]) -> Result<String, String> {
    if schema_type == "JSON" {
        return json_text::payload(payload);
    }
    let format = Format::from_name(schema_type).ok_or("unsupported schema type")?;
    Ok(Schema::parse_stored(format, text, &[])?.decode(payload, Notation::Text)?.0)
}

/// The inverse of [`decode_with_schema`].
pub fn encode_with_schema(schema_type: &str, text: &str, json: &str) -> Result<Vec<u8>, String> {
    let format = Format::from_name(schema_type).ok_or("unsupported schema type")?;
    let (indexes, payload) = Schema::parse_stored(format, text, &[])?.encode(json, None)?;
    Ok([indexes, payload].concat())
}

/// Compares two small schemas, for the fuzzer, and returns whether the first is valid. Panics unless every form that
/// the registry returns for the first is valid and compatible with it.
pub fn exercise_schemas(schema_type: &str, text: &str, other: &str) -> bool {
    let format = Format::from_name(schema_type).expect("a known schema type");
    let compare = |a: &Schema, b: &Schema| [a.compare(b, &mut 0), b.compare(a, &mut 0)].concat();
    identity(format, text);
    let Ok(schema) = Schema::parse(format, text, &[]) else { return false };
    if let Ok(other) = Schema::parse_stored(format, other, &[]) {
        compare(&schema, &other);
    }
    schema.resolved_identity(Indexes::Any);
    let (normalized, serialized) = (schema.normalized(), schema.serialized());
    assert_eq!(serialized.is_some(), format == Format::Protobuf);
    for form in serialized.iter().chain([&schema.text, &normalized]) {
        let again = Schema::parse(format, form, &[]).expect(form);
        assert_eq!(compare(&again, &schema), [""; 0]);
        if *form == normalized {
            assert_eq!(again.normalized(), normalized);
        }
    }
    true
}

fn source_bytes(text: &str, references: &References) -> Result<usize, String> {
    let bytes = text.len() + references.iter().map(|(_, text)| text.len()).sum::<usize>();
    check_size("the schema with its references", bytes, SOURCE_BYTES_MAX).map(|()| bytes)
}

fn check_name_length(bytes: usize) -> Result<(), String> {
    if bytes > NAME_BYTES_MAX { Err(format!("a name is longer than {NAME_BYTES_MAX} bytes")) } else { Ok(()) }
}

fn check_size(what: &str, bytes: usize, bytes_max: usize) -> Result<(), String> {
    if bytes > bytes_max { Err(format!("{what} is larger than {bytes_max} bytes")) } else { Ok(()) }
}

impl Origin {
    fn depth_max(self) -> usize {
        if self == Origin::New { DEPTH_MAX } else { STORED_DEPTH_MAX }
    }
}
