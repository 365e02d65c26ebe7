//! What happens to a posted schema: its lookup, its compatibility check and its registration.

use serde_json::{Map, Value};
use uuid::Uuid;

use crate::command::Decision;
use crate::content::Content;
use crate::error::{Code, Result};
use crate::record::{Setting, Version, integer};
use crate::references::{self, invalid};
use crate::state::{LATEST, State};
use crate::{contract, settings, subject};
use ringlog_schema::{Format, Indexes, REFERENCES_MAX, SCHEMA_BYTES_MAX, Schema};

/// The most incompatibilities in a response.
const MESSAGES_MAX: usize = 20;
/// The work of one check over all versions. Parsing a byte counts as a step.
const STEPS_MAX: usize = 20_000_000;
/// The fields of a request that edit the tags inside a schema.
const TAG_FIELDS: [&str; 3] = ["schemaTagsToAdd", "schemaTagsToRemove", "propagateSchemaTags"];

#[derive(Clone)]
pub(crate) struct Candidate {
    pub subject: String,
    pub content: Content,
    pub steps_max: usize,
    /// Whether the request has only metadata or rules, for the schema of the latest version.
    pub keeps_schema: bool,
    normalizes: bool,
    /// Whether the request demands the version -1: a new version, unless the latest one is equal.
    must_be_latest: bool,
    /// Whether a new version records its number in its metadata.
    records_number: bool,
    /// The id and the version that the request demands.
    id: Option<i32>,
    number: Option<i32>,
    /// The guid of an imported id.
    guid: Option<Uuid>,
}

impl Candidate {
    pub fn new(subject: &str, mut fields: Map<String, Value>, normalizes: bool) -> Result<Candidate> {
        let has = |name: &str| fields.get(name).is_some_and(settings::is_set);
        if let Some(name) = TAG_FIELDS.into_iter().find(|name| has(name)) {
            let message =
                format!("`{name}` is not supported; write the tags into the schema or its metadata");
            return Err(Code::NotPermitted.error(message));
        }
        let keeps_schema = !has("schema") && !has("references") && (has("metadata") || has("ruleSet"));
        if keeps_schema {
            fields.insert("schema".to_owned(), "".into());
        }
        let content = Content::take(&mut fields).map_err(invalid)?;
        contract::check_size(&[&content.metadata, &content.rules])?;
        for (size, limit, unit) in [
            (content.text.len(), SCHEMA_BYTES_MAX, "bytes"),
            (content.references.len(), REFERENCES_MAX, "references"),
        ] {
            if size > limit {
                return Err(
                    Code::SchemaTooLarge.error(format!("The schema has {size} {unit}; the limit is {limit}"))
                );
            }
        }
        // 0 and -1 demand no particular number.
        let demanded = |name: &str| match fields.get(name).filter(|it| !it.is_null()).map(integer) {
            Some(None) => Err(invalid(format!("`{name}` must be a 32-bit integer"))),
            given => Ok(given.flatten().filter(|it| *it > 0)),
        };
        let (id, number) = (demanded("id")?, demanded("version")?);
        let guid = id.and_then(|_| fields.get("guid")?.as_str()?.parse().ok());
        let must_be_latest = fields.get("version").and_then(integer) == Some(LATEST);
        Ok(Candidate {
            subject: subject.to_owned(),
            content,
            steps_max: STEPS_MAX,
            keeps_schema,
            normalizes,
            must_be_latest,
            records_number: must_be_latest || number.is_some(),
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

    /// Adds what a registration takes from the latest version and from the config. An import is stored as it is.
    pub fn complete(&self, state: &State) -> Result<Candidate> {
        if settings::is_importing(state, &self.subject) {
            return Ok(Candidate { must_be_latest: false, records_number: false, ..self.clone() });
        }
        let mut complete = self.clone();
        let latest = state.versions(&self.subject, false).next_back().map(|it| &it.content);
        if self.keeps_schema {
            let latest = latest.ok_or_else(|| invalid("the first version of a subject needs `schema`"))?;
            let Content { metadata, rules, .. } = complete.content;
            complete.content = Content { metadata, rules, ..latest.clone() };
        }
        complete.records_number |= contract::complete(&mut complete.content, latest, &self.config(state))?;
        Ok(complete)
    }

    /// Also finds a version whose metadata or rules the config has extended.
    pub fn look_up<'a>(&self, state: &'a State, with_deleted: bool) -> Result<Option<&'a Version>> {
        match self.find(state, with_deleted)? {
            None if contract::is_configured(&self.config(state)) => {
                self.complete(state)?.find(state, with_deleted)
            }
            found => Ok(found),
        }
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

    /// The subject's latest version with this text, or else with this schema in another layout, or else with the same
    /// resolved schema. Metadata and rules count only if the request has them.
    fn find<'a>(&self, state: &'a State, with_deleted: bool) -> Result<Option<&'a Version>> {
        let find = |is_match: &dyn Fn(&Version) -> bool| {
            state.versions(&self.subject, with_deleted).rfind(|it| {
                it.content.format == self.content.format
                    && self.number.is_none_or(|number| number == it.number)
                    && contract::accepts(&self.content, &it.content)
                    && is_match(it)
            })
        };
        let find_text = |content: &Content| {
            let fingerprint = content.fingerprint();
            find(&|it| it.fingerprint == fingerprint && it.content.text == content.text)
                .or_else(|| find(&|it| it.fingerprint == fingerprint))
        };
        if let Some(found) = find_text(&self.content) {
            return Ok(Some(found));
        }
        let (content, schema) = self.parse(state, false)?;
        // Protobuf's serializers choose the versions of imports themselves. Other references are the user's choice.
        let has_references = |it: &Version| {
            content.references.is_empty()
                || content.format == Format::Protobuf
                || content.references == it.content.references
        };
        // Unless a producer normalizes, it numbers the messages by its own text, while consumers use the stored one.
        let indexes = if self.normalizes { Indexes::Any } else { Indexes::Equal };
        Ok(find_text(&content).or_else(|| {
            let resolved = references::resolved(&schema, indexes)?;
            find(&|it| {
                has_references(it) && references::resolved_version(state, it, indexes) == Some(resolved)
            })
        }))
    }

    /// Checks the schema without the subject's versions.
    pub fn validate(&self, state: &State) -> Result<()> {
        self.parse(state, true).map(drop)
    }

    /// The schemas that [`Self::check`] and [`Self::warnings`] can quote.
    pub fn counterparts<'a>(&self, state: &'a State, version: Option<&Version>) -> Vec<&'a Content> {
        self.compared(state, version).take(depth(&self.config(state)).max(1)).map(|it| &it.content).collect()
    }

    /// Why the schema is incompatible with `version`, or else with the versions that a registration checks.
    pub fn check(&self, state: &State, version: Option<&Version>) -> Result<Vec<String>> {
        self.compare(state, &self.parse(state, true)?.1, version)
    }

    /// The compatible changes since `version`, or else since the latest one, that give existing values another meaning.
    pub fn warnings(&self, state: &State, version: Option<&Version>) -> Option<Vec<String>> {
        let old = self.compared(state, version).next()?;
        let warnings =
            self.parse(state, false).ok()?.1.warnings(&references::parse_version(state, old).ok()?);
        let warnings: Vec<_> =
            warnings.iter().map(|it| format!("since version {}: {it}", old.number)).collect();
        (!warnings.is_empty()).then_some(warnings)
    }

    /// The versions of this schema's compatibility group, from the latest on.
    fn compared<'a>(&self, state: &'a State, only: Option<&Version>) -> impl Iterator<Item = &'a Version> {
        let config = self.config(state);
        state.versions(&self.subject, false).rev().filter(move |it| {
            only.is_none_or(|only| only.number == it.number)
                && contract::group(&config, &it.content) == contract::group(&config, &self.content)
        })
    }

    fn compare(&self, state: &State, new: &Schema, only: Option<&Version>) -> Result<Vec<String>> {
        let config = self.config(state);
        let level = config[settings::LEVEL].as_str().unwrap_or_default();
        let mut steps = 0;
        for version in self.compared(state, only).take(depth(&config)) {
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
        let (complete, config) = (self.complete(state)?, self.config(state));
        // A version that lacks the config's metadata or rules is not the result of this request.
        let wanted = if self.keeps_schema || contract::is_configured(&config) { &complete } else { self };
        let latest = state.versions(&self.subject, false).next_back().map(|it| it.number);
        match wanted.find(state, false)?.filter(|it| !complete.must_be_latest || Some(it.number) == latest) {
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
        settings::check_supported(&config)?;
        if is_import != self.id.is_some() {
            return Err(
                Code::NotPermitted.error("A schema must have an id in the mode IMPORT, and only there")
            );
        }
        let (mut content, schema) = complete.parse(state, !is_import && !self.keeps_schema)?;
        let number = self.next_number(state, is_import)?;
        if !is_import {
            let causes = complete.compare(state, &schema, None)?.join("; ");
            if !causes.is_empty() {
                let message = format!("The schema is incompatible with subject '{}': {causes}", self.subject);
                return Err(Code::Incompatible.error(message));
            }
        }
        if complete.records_number {
            contract::record_number(&mut content.metadata, number);
        }
        let version = self.identify(state, content, number)?;
        let mut reply = version.to_json();
        if let Some(warnings) = complete.warnings(state, None).filter(|_| !is_import) {
            reply["warnings"] = warnings.into();
        }
        Ok(Decision { changes: vec![version.to_change()], reply })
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
                // An id has one text, which must not reveal the comments of another subject.
                .filter(|it| !it.content.may_have_comments() || it.content.text == content.text)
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
            resolved: Default::default(),
            is_deleted: false,
            timestamp_ms: None,
            other_fields: Map::new(),
        })
    }
}

/// The number of versions that a new one must be compatible with.
fn depth(config: &Value) -> usize {
    match config[settings::LEVEL].as_str().unwrap_or_default() {
        "NONE" => 0,
        level if level.ends_with("_TRANSITIVE") => usize::MAX,
        _ => 1,
    }
}
