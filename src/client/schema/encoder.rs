//! Encodes JSON with a registered schema, for `ringlog produce` and the console. It never registers a schema.

use ringlog_schema::{Notation, Schema};

use super::registry::{Document, Lookup, Registry};
use super::{DecodeError, Part, SchemaId, compile, frame};
use crate::kafka::records::Record;

/// One compiled schema.
pub struct Encoder {
    id: SchemaId,
    schema: Schema,
}

impl Encoder {
    /// `subject` selects the context of the id.
    pub fn by_id(registry: &Registry, id: SchemaId, subject: &str) -> Result<Encoder, String> {
        let found = registry
            .find(id.lookup(subject))
            .map_err(|error| format!("cannot fetch schema {id}: {error}"))?;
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
        Ok(Encoder { id, schema: compile(registry, id, &document).map_err(|error| error.to_string())? })
    }

    /// Fails if the id, which came from `subject`, means another schema to a consumer that looks it up under
    /// `topic_subject`. Each context has its own ids. A registry that refuses the lookups proves nothing.
    pub(crate) fn check_id(
        &self,
        registry: &Registry,
        subject: &str,
        topic_subject: &str,
    ) -> Result<(), String> {
        let resolve = |subject: &str| {
            let found = registry.find(self.id.lookup(subject))?;
            found.map(|it| registry.references(&it).map(|all| (it.schema_type, it.schema, all))).transpose()
        };
        match (resolve(subject), resolve(topic_subject)) {
            (Ok(Some(written)), Ok(read)) if read.as_ref() != Some(&written) => Err(format!(
                "the id {} of {subject} does not mean that schema to consumers, which look it up under {topic_subject}; \
                 register the schema as {topic_subject}, and use that subject",
                self.id
            )),
            _ => Ok(()),
        }
    }

    /// Such as `avro, schema 3`.
    pub fn label(&self) -> String {
        format!("{}, schema {}", self.schema.format().label(), self.id)
    }

    /// Whether a part is a payload of this schema already.
    pub(crate) fn has_encoded(&self, record: &Record, part: Part) -> bool {
        let Ok(Some(frame)) = frame::Frame::read(record, part) else { return false };
        self.schema.decode(&frame.body, Notation::Text).is_ok()
    }

    /// Replaces the JSON in a part with its encoding. A null part stays null. `message` selects a Protobuf type.
    pub fn encode(&self, record: &mut Record, part: Part, message: Option<&str>) -> Result<(), String> {
        let Some(bytes) = part.of(record) else { return Ok(()) };
        let text = str::from_utf8(bytes)
            .map_err(|_| format!("the {} is not UTF-8; convert the input", part.name()))?;
        let (indexes, payload) = self
            .schema
            .encode(text, message)
            .map_err(|mismatch| format!("the {} does not fit schema {}: {mismatch}", part.name(), self.id))?;
        frame::write(record, part, self.id, &indexes, payload);
        Ok(())
    }
}
