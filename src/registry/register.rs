//! What happens to a posted schema: its lookup, its compatibility check and its registration.

use serde_json::{Map, Value};
use uuid::Uuid;

use crate::command::Decision;
use crate::content::{Content, Fingerprint};
use crate::error::{Code, Result};
use crate::record::{Setting, Version, integer};
use crate::references::{self, invalid};
use crate::state::State;
use crate::{settings, subject};
use ringlog_schema::{REFERENCES_MAX, SCHEMA_BYTES_MAX, Schema};

/// The most incompatibilities in a response.
const MESSAGES_MAX: usize = 20;
/// The work of one check over all versions. Parsing a byte counts as a step.
const STEPS_MAX: usize = 20_000_000;
/// The size of the metadata and the rule set as JSON.
const CONTRACT_BYTES_MAX: usize = 64 << 10;

pub(crate) struct Candidate {
    pub subject: String,
    pub content: Content,
    pub steps_max: usize,
    normalizes: bool,
    /// The id and the version that the request demands.
    id: Option<i32>,
    number: Option<i32>,
    /// The guid of an imported id.
    guid: Option<Uuid>,
}

impl Candidate {
    pub fn new(subject: &str, mut fields: Map<String, Value>, normalizes: bool) -> Result<Candidate> {
        let content = Content::take(&mut fields).map_err(invalid)?;
        let contract_bytes = content.metadata.to_string().len() + content.rules.to_string().len();
        for (size, limit, unit) in [
            (content.text.len(), SCHEMA_BYTES_MAX, "bytes"),
            (content.references.len(), REFERENCES_MAX, "references"),
            (contract_bytes, CONTRACT_BYTES_MAX, "bytes of metadata and rules"),
        ] {
            if size > limit {
                return Err(
                    Code::SchemaTooLarge.error(format!("The schema has {size} {unit}; the limit is {limit}"))
                );
            }
        }
        // Clients send 0 or -1 for a value that is not set.
        let demanded = |name: &str| match fields.get(name).filter(|it| !it.is_null()).map(integer) {
            Some(None) => Err(invalid(format!("`{name}` must be a 32-bit integer"))),
            given => Ok(given.flatten().filter(|it| *it > 0)),
        };
        let (id, number) = (demanded("id")?, demanded("version")?);
        let guid = id.and_then(|_| fields.get("guid")?.as_str()?.parse().ok());
        Ok(Candidate {
            subject: subject.to_owned(),
            content,
            steps_max: STEPS_MAX,
            normalizes,
            id,
            number,
            guid,
        })
    }

    fn context(&self) -> &str {
        subject::context(&self.subject)
    }

    fn config(&self, state: &State) -> Value {
        settings::effective(state, Setting::Config, &self.subject)
    }

    /// Returns the content as it would be stored. Only a new schema is validated fully, and needs live references.
    fn parse(&self, state: &State, is_new: bool) -> Result<(Content, Schema)> {
        let mut content = self.content.clone();
        for reference in &mut content.references {
            reference.version = references::target(state, self.context(), reference, !is_new)?.number;
        }
        let sources = references::sources(state, self.context(), &content)?;
        let parse = if is_new { Schema::parse } else { Schema::parse_stored };
        let schema = parse(content.format, &content.text, &sources).map_err(invalid)?;
        if self.normalizes || self.config(state)["normalize"] == true {
            schema.invalid_default().map_or(Ok(()), |why| Err(invalid(why)))?;
            content.text = schema.normalized();
            content.references.sort();
        } else {
            schema.text().clone_into(&mut content.text);
        }
        Ok((content, schema))
    }

    /// The subject's latest version with this schema. Metadata and rules count only if the request has them.
    pub fn find<'a>(&self, state: &'a State, with_deleted: bool) -> Result<Option<&'a Version>> {
        let accepts = |wanted: &Value, stored: &Value| wanted.is_null() || wanted == stored;
        let find = |fingerprint: Fingerprint| {
            state.versions(&self.subject, with_deleted).rfind(|it| {
                it.fingerprint == fingerprint
                    && self.number.is_none_or(|number| number == it.number)
                    && accepts(&self.content.metadata, &it.content.metadata)
                    && accepts(&self.content.rules, &it.content.rules)
            })
        };
        match find(self.content.fingerprint()) {
            Some(found) => Ok(Some(found)),
            None => Ok(find(self.parse(state, false)?.0.fingerprint())),
        }
    }

    /// Why the schema is incompatible with `version`, or else with the versions that a registration checks.
    pub fn check(&self, state: &State, version: Option<&Version>) -> Result<Vec<String>> {
        self.compare(state, &self.parse(state, true)?.1, version)
    }

    fn compare(&self, state: &State, new: &Schema, only: Option<&Version>) -> Result<Vec<String>> {
        let config = self.config(state);
        let level = config[settings::LEVEL].as_str().unwrap_or_default();
        let count = match level {
            "NONE" => 0,
            _ if level.ends_with("_TRANSITIVE") => usize::MAX,
            _ => 1,
        };
        let mut steps = 0;
        let is_selected = |it: &&Version| only.is_none_or(|only| only.number == it.number);
        for version in state.versions(&self.subject, false).rev().filter(is_selected).take(count) {
            let (number, format) = (version.number, version.content.format);
            if format != self.content.format {
                return Ok(vec![format!("{level}: version {number} has the schema type {}", format.name())]);
            }
            if steps > self.steps_max {
                return Ok(vec![format!(
                    "{level}: the check needs more than {} steps; delete old versions, or use a level that is not transitive",
                    self.steps_max
                )]);
            }
            let (old, mut messages) = (references::parse_version(state, version)?, Vec::new());
            steps += old.source_bytes;
            for (exempt, reader, writer, problem) in [
                ("FORWARD", new, &old, format!("the new schema cannot read data of version {number}")),
                ("BACKWARD", &old, new, format!("version {number} cannot read data of the new schema")),
            ] {
                if !level.starts_with(exempt) {
                    let causes = reader.compare(writer, &mut steps);
                    messages.extend(causes.iter().map(|cause| format!("{level}: {problem}: {cause}")));
                }
            }
            if !messages.is_empty() {
                messages.truncate(MESSAGES_MAX);
                return Ok(messages);
            }
        }
        Ok(Vec::new())
    }

    pub fn register(&self, state: &State) -> Result<Decision> {
        let is_import = settings::is_importing(state, &self.subject);
        match self.find(state, false)? {
            Some(found) if self.id.is_none_or(|id| id == found.id) => {
                return Ok(Decision { changes: Vec::new(), reply: found.to_json() });
            }
            Some(found) if !is_import => {
                return Err(Code::IdMismatch.error(format!("The schema already has the id {}", found.id)));
            }
            _ => {}
        }
        subject::check_not_reserved(&self.subject)?;
        settings::check_writable(state, &self.subject)?;
        settings::check_supported(&self.config(state))?;
        if is_import != self.id.is_some() {
            return Err(
                Code::NotPermitted.error("A schema must have an id in the mode IMPORT, and only there")
            );
        }
        let (mut content, schema) = self.parse(state, !is_import)?;
        let number = self.next_number(state, is_import)?;
        if !is_import {
            let causes = self.compare(state, &schema, None)?.join("; ");
            if !causes.is_empty() {
                let message = format!("The schema is incompatible with subject '{}': {causes}", self.subject);
                return Err(Code::Incompatible.error(message));
            }
            if let Some(latest) = state.versions(&self.subject, false).next_back() {
                inherit(&mut content, &latest.content, number);
            }
        }
        let version = self.identify(state, content, number)?;
        Ok(Decision { changes: vec![version.to_change()], reply: version.to_json() })
    }

    fn next_number(&self, state: &State, is_import: bool) -> Result<i32> {
        let last = state.versions(&self.subject, true).next_back().map_or(0, |it| it.number);
        let next = last.checked_add(1);
        let number =
            self.number.or(next).ok_or_else(|| Code::NotPermitted.error("No version number is left"))?;
        if !is_import && Some(number) != next {
            Err(invalid(format!("version {number} does not follow the last version, {last}")))
        } else if state.version(&self.subject, number, true).is_ok() {
            Err(Code::NotPermitted.error(format!("Version {number} exists; delete it permanently first")))
        } else {
            Ok(number)
        }
    }

    /// Assigns the id and the guid. Equal content has the same ones in all subjects of a context.
    fn identify(&self, state: &State, content: Content, number: i32) -> Result<Version> {
        let (context, subject, fingerprint) = (self.context(), self.subject.clone(), content.fingerprint());
        let is_equal =
            |it: &&Version| it.fingerprint == fingerprint && it.content.has_same_contract(&content);
        let owner = match self.id {
            Some(id) => state.schema(context, id),
            None => state
                .by_fingerprint
                .get(fingerprint)
                .filter_map(|it| state.schema(context, it.id))
                .find(is_equal),
        };
        let (id, guid, content) = match owner {
            Some(owner) if is_equal(&owner) => (owner.id, owner.guid, owner.content.clone()),
            Some(Version { id, .. }) => {
                return Err(Code::NotPermitted.error(format!("The id {id} belongs to another schema")));
            }
            None => {
                let id = match self.id {
                    None => state.proven_highest_id(context)?.checked_add(1),
                    given => given,
                };
                // The hash leaves out the format, and `{"type":"string"}` is valid in two.
                let mut guid = self.guid.unwrap_or_else(|| content.guid());
                while state.by_guid.get(guid).next().is_some_and(|it| !is_equal(&it)) {
                    guid = Uuid::from_u128(guid.as_u128().wrapping_add(1));
                }
                (id.ok_or_else(|| Code::NotPermitted.error("No id is left"))?, guid, content)
            }
        };
        Ok(Version {
            subject,
            number,
            id,
            guid,
            content,
            fingerprint,
            is_deleted: false,
            other_fields: Map::new(),
        })
    }
}

/// A version without metadata or rules keeps those of its predecessor.
fn inherit(content: &mut Content, previous: &Content, number: i32) {
    if content.metadata.is_null() {
        content.metadata = previous.metadata.clone();
        if let Some(property) = content.metadata.pointer_mut("/properties/confluent:version") {
            *property = number.to_string().into();
        }
    }
    if content.rules.is_null() {
        content.rules = previous.rules.clone();
    }
}
