//! The Schemas pages.

use clap::ValueEnum;
use serde_json::{Value, json};
use uuid::Uuid;

use super::{ApiError, Params, Result, Route, Session, lists};
use crate::schema::input::{self, Format, Version};
use crate::schema::requests::{self, Candidate, Subject};
use ringlog_client::schema::registry::{Document, Registry, RegistryError, percent_encoded};

pub(super) const ROUTES: &[Route] = &[
    Route::read("schemas/list", list),
    Route::read("schemas/versions", versions),
    Route::read("schemas/get", get),
    Route::read("schemas/by-id", by_id),
    Route::read("schemas/referenced-by", referenced_by),
    Route::read("schemas/level", level),
    Route::read("schemas/check", check),
    Route::change("schemas/register", register, &["subject", "format", "references"]),
    Route::change("schemas/set-level", set_level, &["subject", "level"]),
    Route::change("schemas/delete", delete, &["subject", "version", "permanent"]),
];

/// Each reference without a version costs a request.
const REFERENCES_MAX: usize = 500;

impl From<RegistryError> for ApiError {
    fn from(error: RegistryError) -> ApiError {
        match error.status {
            // The console's own 401 would end the session.
            Some(401 | 403) => ApiError::forbidden(error.message),
            Some(404) => ApiError::not_found(error.message),
            Some(409 | 413 | 422) => ApiError::invalid(error.message),
            _ => ApiError::failed(error.message),
        }
    }
}

fn registry(session: &Session) -> Result<&Registry> {
    let missing =
        || ApiError::not_found("the console has no schema registry; start it with --schema-registry");
    Ok(session.registry.as_ref().ok_or_else(missing)?.client())
}

fn writable(session: &Session) -> Result<&Registry> {
    if session.registry.as_ref().is_some_and(|access| !access.allows_changes()) {
        return Err(ApiError::forbidden(
            "a console with --login changes schemas only with --schema-registry-login",
        ));
    }
    registry(session)
}

fn subject<'a>(registry: &'a Registry, params: &'a Params) -> Result<Subject<'a>> {
    Ok(Subject::new(registry, params.text("subject")?)?)
}

fn optional_subject<'a>(registry: &'a Registry, params: &'a Params) -> Result<Option<Subject<'a>>> {
    params.optional_text("subject")?.map(|_| subject(registry, params)).transpose()
}

/// `None` for a row that the user may list but not read, or that was just deleted.
fn if_readable<T>(result: std::result::Result<T, RegistryError>) -> Result<Option<T>> {
    match result {
        Err(RegistryError { status: Some(403 | 404), .. }) => Ok(None),
        other => Ok(Some(other?)),
    }
}

/// With `topic`, only the subjects of its keys and values.
fn list(session: &Session, params: &Params) -> Result<Value> {
    let (registry, matches, deleted) = (registry(session)?, lists::filter(params)?, params.flag("deleted"));
    let (topic, mut subjects) = (params.optional_text("topic")?, requests::subjects(registry, deleted)?);
    let is_of_topic =
        |name: &str| topic.is_none_or(|topic| matches!(name.strip_prefix(topic), Some("-key" | "-value")));
    subjects.retain(|name, is_deleted| *is_deleted == deleted && matches(name) && is_of_topic(name));
    let (names, mut rows) = (Vec::from_iter(subjects.into_keys()), Vec::new());
    for name in params.page(&names)? {
        let latest = match Subject::new(registry, name) {
            Ok(subject) => if_readable(subject.get(Version::Latest, deleted))?,
            Err(_) => None,
        };
        rows.push(json!({ "subject": name, "latest": latest.as_ref().map(requests::summary) }));
    }
    Ok(json!({ "rows": rows, "total": names.len() }))
}

/// The newest first.
fn versions(session: &Session, params: &Params) -> Result<Value> {
    let versions = subject(registry(session)?, params)?.versions(true)?;
    Ok(versions
        .iter()
        .rev()
        .map(|(version, deleted)| json!({ "version": version, "deleted": deleted }))
        .collect())
}

fn get(session: &Session, params: &Params) -> Result<Value> {
    Ok(with_text(subject(registry(session)?, params)?.get(params.number("version")?, true)?))
}

fn with_text(document: Document) -> Value {
    let mut row = requests::summary(&document);
    row["schema"] = document.schema.into();
    row
}

/// The schema with the `id` of a record, which is a number or a GUID, and the `versions` that have it. The record's
/// `subject` selects the context of a number.
fn by_id(session: &Session, params: &Params) -> Result<Value> {
    let (registry, id) = (registry(session)?, params.text("id")?);
    let hint = params.optional_text("subject")?.unwrap_or_default();
    let (document, ids): (Document, Vec<Value>) = match (id.parse::<u32>(), id.parse::<Uuid>()) {
        (Ok(id), _) => (
            registry.get(&format!("schemas/ids/{id}?subject={}", percent_encoded(hint)))?,
            vec![json!({ "id": id })],
        ),
        (_, Ok(guid)) => (
            registry.get(&format!("schemas/guids/{guid}"))?,
            if_readable(registry.get(&format!("schemas/guids/{guid}/ids")))?.unwrap_or_default(),
        ),
        _ => return Err(ApiError::invalid("a schema id must be a number or a GUID")),
    };
    let mut versions: Vec<Value> = Vec::new();
    // A GUID has an id in each context that has its schema.
    for it in params.page(&ids)? {
        let subject = it["context"].as_str().map_or(hint.to_owned(), |context| format!(":{context}:"));
        let id = it["id"].as_u64().unwrap_or_default();
        let path = format!("schemas/ids/{id}/versions?deleted=true&subject={}", percent_encoded(&subject));
        versions.extend(if_readable(registry.get::<Vec<Value>>(&path))?.unwrap_or_default());
    }
    let mut row = with_text(document);
    row["versions"] = json!({ "rows": params.page(&versions)?, "total": versions.len() });
    Ok(row)
}

fn referenced_by(session: &Session, params: &Params) -> Result<Value> {
    let registry = registry(session)?;
    let ids =
        if_readable(subject(registry, params)?.referenced_by(params.number("version")?))?.unwrap_or_default();
    let mut rows = Vec::new();
    for id in params.page(&ids)? {
        let versions: Option<Vec<Value>> = if_readable(registry.get(&format!("schemas/ids/{id}/versions")))?;
        rows.push(json!({ "id": id, "versions": versions.unwrap_or_default() }));
    }
    Ok(json!({ "rows": rows, "total": ids.len() }))
}

fn level(session: &Session, params: &Params) -> Result<Value> {
    let registry = registry(session)?;
    let level = if_readable(requests::level(registry, optional_subject(registry, params)?.as_ref()))?;
    Ok(level.map_or(json!({}), |level| json!(level)))
}

/// An empty `level` removes the subject's own.
fn set_level(session: &Session, params: &Params) -> Result<Value> {
    let (registry, level) = (writable(session)?, params.text("level")?);
    let level = (!level.is_empty()).then(|| input::level(level)).transpose().map_err(ApiError::invalid)?;
    requests::set_level(registry, optional_subject(registry, params)?.as_ref(), level)?;
    Ok(json!({}))
}

/// `references` has one `NAME=SUBJECT[:VERSION]` per line.
fn candidate(registry: &Registry, params: &Params) -> Result<Candidate> {
    let format = Format::from_str(params.text("format")?, true).map_err(ApiError::invalid)?;
    let mut references = Vec::new();
    for line in
        params.optional_text("references")?.unwrap_or_default().lines().filter(|it| !it.trim().is_empty())
    {
        if references.len() == REFERENCES_MAX {
            return Err(ApiError::invalid(format!("a schema can have at most {REFERENCES_MAX} references")));
        }
        references.push(line.parse().map_err(ApiError::invalid)?);
    }
    Ok(Candidate::new(registry, format, params.text("schema")?, &references, false)?)
}

fn check(session: &Session, params: &Params) -> Result<Value> {
    let registry = registry(session)?;
    Ok(json!(subject(registry, params)?.check(&candidate(registry, params)?, None)?))
}

fn register(session: &Session, params: &Params) -> Result<Value> {
    let registry = writable(session)?;
    Ok(json!(subject(registry, params)?.register(&candidate(registry, params)?)?))
}

fn delete(session: &Session, params: &Params) -> Result<Value> {
    subject(writable(session)?, params)?
        .delete(params.optional_number("version")?, params.flag("permanent"))?;
    Ok(json!({}))
}
