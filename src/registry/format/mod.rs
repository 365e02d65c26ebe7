//! Avro, Protobuf and JSON Schema: validation, identity, normalization and compatibility. `docs/reference/schemas.md`
//! states the rules. Schemas are untrusted, and nothing here does I/O.
//!
//! | file | what it does |
//! |---|---|
//! | `avro`, `json`, `protobuf` | one format each |
//! | `check` | the state and the limits of one compatibility check |
//! | `json_text` | rewrites JSON text without rounding its numbers |

mod avro;
mod check;
mod json;
mod json_text;
mod protobuf;
#[cfg(test)]
mod tests;

use ringlog_client::schema::registry::Source;

use check::Check;

pub(crate) const SCHEMA_BYTES_MAX: usize = 1 << 20;
/// A schema together with its direct and indirect references.
pub(crate) const SOURCE_BYTES_MAX: usize = 4 << 20;
pub(crate) const REFERENCES_MAX: usize = 250;
/// The nesting of JSON objects and arrays.
pub(crate) const DEPTH_MAX: usize = 100;
/// A qualified name or a URI, which is copied for everything within its scope.
const NAME_BYTES_MAX: usize = 1024;
/// An error or a part of one, which may quote a schema.
const MESSAGE_CHARS_MAX: usize = 500;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Format {
    Avro,
    Protobuf,
    Json,
}

impl Format {
    /// The `schemaType` of the REST API.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Format::Avro => "AVRO",
            Format::Protobuf => "PROTOBUF",
            Format::Json => "JSON",
        }
    }

    pub(crate) fn from_name(name: &str) -> Option<Format> {
        [Format::Avro, Format::Protobuf, Format::Json].into_iter().find(|format| format.name() == name)
    }
}

/// A valid schema with its references resolved.
#[derive(Debug)]
pub(crate) struct Schema {
    text: String,
    model: Model,
    /// The size with all references.
    pub(crate) source_bytes: usize,
}

#[derive(Debug)]
enum Model {
    Avro(avro::Avro),
    Protobuf(protobuf::Protobuf),
    Json(json::JsonSchema),
}

/// A stored schema may come from a registry that validates less. It must still take part in checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Origin {
    New,
    Stored,
}

impl Schema {
    /// `references` has the name and text of every direct or indirect reference, each after its own references.
    pub(crate) fn parse(
        format: Format,
        text: &str,
        references: &[(String, String)],
    ) -> Result<Schema, String> {
        check_size("the schema", text.len(), SCHEMA_BYTES_MAX)?;
        Schema::build(format, text, references, Origin::New)
    }

    /// The same for a registered version. It tolerates faults that do not affect decoding, such as an invalid name.
    pub(crate) fn parse_stored(
        format: Format,
        text: &str,
        references: &[(String, String)],
    ) -> Result<Schema, String> {
        Schema::build(format, text, references, Origin::Stored)
    }

    /// What the registry stores and returns: compact JSON, or `.proto` source.
    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// The text for `normalize=true`. It is the plain text if normalizing would exceed the size limit.
    pub(crate) fn normalized(&self) -> String {
        let normalized = match &self.model {
            Model::Avro(_) => avro::normalize(&self.text),
            Model::Protobuf(schema) => schema.normalized(),
            Model::Json(_) => json_text::normalize(&self.text),
        };
        normalized.ok().filter(|text| text.len() <= SCHEMA_BYTES_MAX).unwrap_or_else(|| self.text.clone())
    }

    /// What is wrong with a default of a new Avro schema. Only `normalize=true` refuses it.
    pub(crate) fn invalid_default(&self) -> Option<&str> {
        let Model::Avro(schema) = &self.model else { return None };
        schema.invalid_default.as_deref()
    }

    /// A Protobuf schema as a `FileDescriptorProto` in base64.
    pub(crate) fn serialized(&self) -> Option<String> {
        let Model::Protobuf(schema) = &self.model else { return None };
        schema.serialized().ok()
    }

    /// Why this schema cannot read data that was written with `writer`. Each reason starts with a path.
    pub(crate) fn incompatibilities(&self, writer: &Schema) -> Vec<String> {
        self.compare(writer, &mut 0)
    }

    /// The same, and adds its work to `steps`.
    pub(crate) fn compare(&self, writer: &Schema, steps: &mut usize) -> Vec<String> {
        let mut check = Check::default();
        match (&self.model, &writer.model) {
            (Model::Avro(reader), Model::Avro(writer)) => avro::compare(&mut check, reader, writer),
            (Model::Protobuf(reader), Model::Protobuf(writer)) => {
                protobuf::compare(&mut check, reader, writer)
            }
            (Model::Json(reader), Model::Json(writer)) => json::compare(&mut check, reader, writer),
            _ => _ = check.refuse(format_args!("the reader and the writer have different schema types")),
        }
        *steps += check.steps;
        check.finish()
    }

    fn build(
        format: Format,
        text: &str,
        references: &[(String, String)],
        origin: Origin,
    ) -> Result<Schema, String> {
        if references.len() > REFERENCES_MAX {
            return Err(format!("the schema has more than {REFERENCES_MAX} direct and indirect references"));
        }
        if text.trim().is_empty() {
            return Err("the schema is empty".to_owned());
        }
        let mut source = Source {
            schema_type: format.name().to_owned(),
            text: text.to_owned(),
            references: references.to_vec(),
        };
        check_source_size(&source)?;
        let model = match format {
            Format::Avro => avro::parse(&source, origin).map(Model::Avro),
            Format::Protobuf => protobuf::parse(&mut source, origin).map(Model::Protobuf),
            Format::Json => json::parse(&source, origin).map(Model::Json),
        };
        let model = model.map_err(|error| format!("{error:.MESSAGE_CHARS_MAX$}"))?;
        let text = if format == Format::Protobuf { source.text } else { json_text::compact(text)? };
        let source_bytes = text.len() + references.iter().map(|(_, text)| text.len()).sum::<usize>();
        Ok(Schema { text, model, source_bytes })
    }
}

/// Equal for stored texts that differ only in layout. A text that cannot be parsed is its own identity.
pub(crate) fn identity(format: Format, text: &str) -> String {
    let identity = match format {
        Format::Avro => avro::normalize(text),
        Format::Protobuf => protobuf::identity(text),
        Format::Json => json_text::normalize(text),
    };
    identity.unwrap_or_else(|_| text.to_owned())
}

/// Compares two small schemas, for the fuzzer, and returns whether the first is valid. Panics unless every form that
/// the registry returns for the first is valid and compatible with it.
#[doc(hidden)]
pub fn exercise_schemas(schema_type: &str, text: &str, other: &str) -> bool {
    let format = Format::from_name(schema_type).expect("a known schema type");
    identity(format, text);
    let Ok(schema) = Schema::parse(format, text, &[]) else { return false };
    if let Ok(other) = Schema::parse_stored(format, other, &[]) {
        schema.incompatibilities(&other);
        other.incompatibilities(&schema);
    }
    let (normalized, serialized) = (schema.normalized(), schema.serialized());
    assert_eq!(serialized.is_some(), format == Format::Protobuf);
    for form in serialized.iter().chain([&normalized]) {
        let again = Schema::parse(format, form, &[]).expect(form);
        assert_eq!([again.incompatibilities(&schema), schema.incompatibilities(&again)].concat(), [""; 0]);
        if *form == normalized {
            assert_eq!(again.normalized(), normalized);
        }
    }
    true
}

fn check_source_size(source: &Source) -> Result<(), String> {
    let references: usize = source.references.iter().map(|(_, text)| text.len()).sum();
    check_size("the schema with its references", source.text.len() + references, SOURCE_BYTES_MAX)
}

fn check_size(what: &str, bytes: usize, bytes_max: usize) -> Result<(), String> {
    if bytes > bytes_max { Err(format!("{what} is larger than {bytes_max} bytes")) } else { Ok(()) }
}
