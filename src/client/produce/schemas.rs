//! Chooses the schemas with which `ringlog produce` encodes keys and values.

use std::collections::HashMap;

use clap::Args;

use crate::failure::Failure;
use crate::kafka::records::Record;
use crate::record_json::Form;
use crate::schema::registry::Registry;
use crate::schema::{Encoder, Part, RegistryArgs, SchemaId};

const HEADING: &str = "Schema registry options";
/// The value of a flag that turns encoding off.
const PLAIN: &str = "none";
/// The most schemas that stay compiled because a line has named them.
const NAMED_MAX: usize = 256;

#[derive(Args, Debug)]
pub(super) struct SchemaArgs {
    #[command(flatten)]
    registry: RegistryArgs,
    /// Encode keys with this schema id, or the latest version of this subject, or `none` [default: TOPIC-key, if it exists]
    #[arg(long, help_heading = HEADING, value_name = "ID|SUBJECT", requires = "schema_registry")]
    key_schema: Option<String>,
    /// The same for values [default: TOPIC-value]
    #[arg(long, help_heading = HEADING, value_name = "ID|SUBJECT", requires = "schema_registry")]
    value_schema: Option<String>,
}

/// A flag has priority over the schema that a line names, and that over the topic's subject.
pub(super) struct Schemas {
    registry: Registry,
    topic: String,
    /// For the key and for the value.
    of_flags: [Option<Encoder>; 2],
    is_plain: [bool; 2],
    named: [HashMap<SchemaId, Encoder>; 2],
    /// Fetched on first use: a user who sends no keys needs no access to their subject.
    of_topic: [Option<Option<Encoder>>; 2],
}

impl Schemas {
    pub fn open(args: &SchemaArgs, topic: &str) -> Result<Option<Schemas>, Failure> {
        let Some(registry) = args.registry.registry()? else { return Ok(None) };
        let load = |part: Part, name: &String| match name.parse() {
            Ok(id) => Encoder::by_id(&registry, SchemaId::Number(id), &part.subject(topic)),
            Err(_) => {
                let encoder = Encoder::latest(&registry, name)?.ok_or_else(|| {
                    format!("the registry has no subject {name}; see `ringlog schema list`")
                })?;
                encoder.check_id(&registry, name, &part.subject(topic)).map(|()| encoder)
            }
        };
        let of_flag = |part: Part, flag: &Option<String>| {
            flag.as_ref()
                .filter(|name| *name != PLAIN)
                .map(|name| load(part, name))
                .transpose()
                .map_err(Failure::failed)
        };
        let of_flags = [of_flag(Part::Key, &args.key_schema)?, of_flag(Part::Value, &args.value_schema)?];
        let is_plain = [&args.key_schema, &args.value_schema].map(|flag| flag.as_deref() == Some(PLAIN));
        let (named, of_topic) = Default::default();
        Ok(Some(Schemas { registry, topic: topic.to_owned(), of_flags, is_plain, named, of_topic }))
    }

    pub fn encode(&mut self, record: &mut Record, forms: &[Form; 2]) -> Result<(), String> {
        for (part, form) in Part::BOTH.into_iter().zip(forms) {
            let (id, message) = match form {
                _ if self.is_plain[part as usize] => continue,
                Form::Decoded { id, message } => (Some(*id), message.as_deref()),
                Form::Bytes => continue,
                _ if part.of(record).is_none() || part.has_prefix(record) => continue,
                // An id in a header does not show whether the text is encoded.
                Form::Text | Form::String => (part.schema_id(record), None),
            };
            if let (Form::String, Some(id)) = (form, id)
                && self.named(part, id)?.has_encoded(record, part)
            {
                continue;
            }
            match self.encoder(part, id)? {
                Some(encoder) => encoder.encode(record, part, message)?,
                None if part == Part::Key => {}
                None => {
                    return Err(format!(
                        "the registry has no subject {}; register it, name another with --value-schema, \
                         or send plain text with --value-schema none",
                        part.subject(&self.topic)
                    ));
                }
            }
        }
        Ok(())
    }

    fn named(&mut self, part: Part, id: SchemaId) -> Result<&Encoder, String> {
        let named = &mut self.named[part as usize];
        if !named.contains_key(&id) {
            if named.len() == NAMED_MAX {
                named.clear();
            }
            named.insert(id, Encoder::by_id(&self.registry, id, &part.subject(&self.topic))?);
        }
        Ok(&named[&id])
    }

    fn encoder(&mut self, part: Part, id: Option<SchemaId>) -> Result<Option<&Encoder>, String> {
        if self.of_flags[part as usize].is_some() {
            return Ok(self.of_flags[part as usize].as_ref());
        }
        if let Some(id) = id {
            return self.named(part, id).map(Some);
        }
        let advise =
            |cause| format!("{cause}; if {0}s have no schema, add --{0}-schema {PLAIN}", part.name());
        Ok(match &mut self.of_topic[part as usize] {
            Some(known) => known.as_ref(),
            unknown => unknown
                .insert(Encoder::latest(&self.registry, &part.subject(&self.topic)).map_err(advise)?)
                .as_ref(),
        })
    }
}
