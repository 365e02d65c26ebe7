//! The registry operations that `ringlog schema` and the console share.

use std::collections::BTreeMap;

use axum::http::Method;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::input::{Format, ReferenceArg, Version};
use ringlog_client::failure::Failure;
use ringlog_client::schema::registry::{
    Document, Reference, Registry, RegistryError, optional, percent_encoded,
};

type Result<T> = std::result::Result<T, RegistryError>;

/// The error codes for a subject and for a version that is soft-deleted already.
const SOFT_DELETED: [Option<u32>; 2] = [Some(40404), Some(40406)];

pub(crate) struct Subject<'a> {
    registry: &'a Registry,
    pub name: &'a str,
    segment: String,
}

/// A schema to check or register.
pub(crate) struct Candidate {
    body: Value,
    query: &'static str,
}

#[derive(Serialize)]
pub(crate) struct Registration {
    pub id: u32,
    /// Unknown if the user may write the subject but not read it.
    pub version: Option<i32>,
    pub unchanged: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Check {
    #[serde(alias = "is_compatible")]
    pub compatible: bool,
    #[serde(default, alias = "messages")]
    pub problems: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The subject has no version to compare with.
    #[serde(skip_deserializing)]
    pub new_subject: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Level {
    /// A subject may have other settings but no level.
    #[serde(rename(deserialize = "compatibilityLevel"))]
    pub compatibility: Option<String>,
    #[serde(skip_deserializing)]
    pub inherited: bool,
}

#[derive(Deserialize, PartialEq)]
struct Stored {
    subject: Option<String>,
    id: u32,
    version: Option<i32>,
    #[serde(default)]
    warnings: Vec<String>,
}

/// Each subject, and whether it is soft-deleted.
pub(crate) fn subjects(registry: &Registry, with_deleted: bool) -> Result<BTreeMap<String, bool>> {
    listing(registry, "subjects", with_deleted)
}

fn listing<T: DeserializeOwned + Ord>(
    registry: &Registry,
    path: &str,
    with_deleted: bool,
) -> Result<BTreeMap<T, bool>> {
    let (all, live): (Vec<T>, Vec<T>) = match with_deleted {
        true => (
            registry.get(&format!("{path}?deleted=true"))?,
            optional(registry.get(path))?.unwrap_or_default(),
        ),
        false => (Vec::new(), registry.get(path)?),
    };
    let mut items: BTreeMap<T, bool> = all.into_iter().map(|item| (item, true)).collect();
    items.extend(live.into_iter().map(|item| (item, false)));
    Ok(items)
}

/// The level of a subject, or the registry's default.
pub(crate) fn level(registry: &Registry, subject: Option<&Subject>) -> Result<Level> {
    let path = config_path(subject);
    if let Some(own @ Level { compatibility: Some(_), .. }) = optional(registry.get(&path))? {
        return Ok(own);
    }
    // Unlike the registry's own settings, this needs only the right to read the subject.
    let level = match optional(registry.get(&format!("{path}?defaultToGlobal=true")))? {
        Some(level @ Level { compatibility: Some(_), .. }) => level,
        _ => registry.get("config")?,
    };
    Ok(Level { inherited: true, ..level })
}

/// Sets or removes the level of a subject, or the registry's default.
pub(crate) fn set_level(registry: &Registry, subject: Option<&Subject>, level: Option<&str>) -> Result<()> {
    let path = config_path(subject);
    match level {
        Some(level) => {
            registry.request::<Value>(Method::PUT, &path, Some(&json!({ "compatibility": level }))).map(drop)
        }
        None => optional(registry.request::<Value>(Method::DELETE, &path, None)).map(drop),
    }
}

fn config_path(subject: Option<&Subject>) -> String {
    subject.map_or("config".to_owned(), |subject| format!("config/{}", subject.segment))
}

/// All of a document but its text.
pub(crate) fn summary(document: &Document) -> Value {
    let Document { id, version, schema_type, references, .. } = document;
    json!({ "id": id, "version": version, "format": schema_type.to_lowercase(), "references": references })
}

impl Candidate {
    /// Replaces `latest` in references with a number, so that the schema's meaning cannot change later.
    pub fn new(
        registry: &Registry,
        format: Format,
        text: &str,
        references: &[ReferenceArg],
        normalize: bool,
    ) -> std::result::Result<Candidate, Failure> {
        let mut pinned = Vec::new();
        for ReferenceArg { name, subject, version } in references.iter().cloned() {
            let version = Subject::new(registry, &subject)?.number(version);
            let version = version.map_err(|error| Failure::failed(format!("reference {name}: {error}")))?;
            pinned.push(Reference { name, subject, version });
        }
        let body = json!({ "schemaType": format, "schema": text, "references": pinned });
        Ok(Candidate { body, query: if normalize { "normalize=true" } else { "normalize=false" } })
    }
}

impl<'a> Subject<'a> {
    /// Refuses the names with which a path would address the whole registry.
    pub fn new(registry: &'a Registry, name: &'a str) -> std::result::Result<Subject<'a>, Failure> {
        match name {
            "" | "." | ".." => {
                Err(Failure::usage(format!("`{name}` is not a subject; use a name such as orders-value")))
            }
            _ => Ok(Subject { registry, name, segment: percent_encoded(name) }),
        }
    }

    /// Each version, and whether it is soft-deleted.
    pub fn versions(&self, with_deleted: bool) -> Result<BTreeMap<i32, bool>> {
        listing(self.registry, &format!("subjects/{}/versions", self.segment), with_deleted)
    }

    pub fn get(&self, version: Version, with_deleted: bool) -> Result<Document> {
        self.registry.get(&format!("subjects/{}/versions/{version}?deleted={with_deleted}", self.segment))
    }

    /// The ids of the schemas that reference a version.
    pub fn referenced_by(&self, version: i32) -> Result<Vec<u32>> {
        self.registry.get(&format!("subjects/{}/versions/{version}/referencedby", self.segment))
    }

    pub fn register(&self, candidate: &Candidate) -> Result<Registration> {
        let post = |end: &str| {
            let path = format!("subjects/{}{end}?{}", self.segment, candidate.query);
            self.registry.request::<Stored>(Method::POST, &path, Some(&candidate.body))
        };
        let found = match post("") {
            Ok(Stored { subject, id, version, warnings })
                if subject.as_ref().is_none_or(|it| it == self.name) =>
            {
                return Ok(Registration { id, version, unchanged: true, warnings });
            }
            Err(error @ RegistryError { status: None | Some(401), .. }) => return Err(error),
            // The registration explains any other refusal better. Another subject is an alias's target, or is in another context.
            other => other.ok(),
        };
        let stored = post("/versions")?;
        let (unchanged, Stored { id, version, warnings, .. }) = (found.as_ref() == Some(&stored), stored);
        // Older registries return only the id.
        Ok(Registration { id, version: version.or_else(|| post("").ok()?.version), unchanged, warnings })
    }

    /// Compares with one version, or with those that a registration would.
    pub fn check(&self, candidate: &Candidate, version: Option<Version>) -> Result<Check> {
        let end = version.map(|version| format!("/{version}")).unwrap_or_default();
        let path =
            format!("compatibility/subjects/{}/versions{end}?verbose=true&{}", self.segment, candidate.query);
        let check = self.registry.request(Method::POST, &path, Some(&candidate.body))?;
        Ok(Check { new_subject: optional(self.versions(false))?.is_none(), ..check })
    }

    /// Deletes one version or all, and returns their numbers. A registry requires a soft deletion before a permanent one.
    pub fn delete(&self, version: Option<Version>, is_permanent: bool) -> Result<Vec<i32>> {
        // After the soft deletion, `latest` is another version.
        let number = version.map(|version| self.number(version)).transpose()?;
        let (registry, path) = (self.registry, format!("subjects/{}", self.segment));
        let send = |query: &str| match number {
            Some(number) => registry
                .request(Method::DELETE, &format!("{path}/versions/{number}{query}"), None)
                .map(|it| vec![it]),
            None => registry.request(Method::DELETE, &format!("{path}{query}"), None),
        };
        match send(if is_permanent { "?checkPermanent=true" } else { "" }) {
            Err(error) if !is_gone(&error) => Err(error),
            _ if is_permanent => send("?permanent=true"),
            soft => soft,
        }
    }

    fn number(&self, version: Version) -> Result<i32> {
        if let Version::Number(number) = version {
            return Ok(number);
        }
        // Unlike the list, `latest` can be a version of another context.
        Ok(self
            .versions(false)?
            .into_keys()
            .next_back()
            .ok_or_else(|| "the registry returned no version".to_owned())?)
    }
}

/// Whether a deletion failed because its subject or version is missing or soft-deleted.
pub(super) fn is_gone(error: &RegistryError) -> bool {
    error.is_missing() || SOFT_DELETED.contains(&error.code)
}
