//! Collects the direct and indirect references of a schema.

use std::collections::{BTreeSet, VecDeque};

use crate::content::{Content, Fingerprint, Reference, sha256};
use crate::error::{Code, Error, Result};
use crate::record::Version;
use crate::state::State;
use crate::subject;
use ringlog_schema::{Indexes, REFERENCES_MAX, SOURCE_BYTES_MAX, Schema};

pub(crate) fn invalid(why: impl std::fmt::Display) -> Error {
    Code::InvalidSchema.error(format!("Invalid schema: {why}"))
}

/// The version that a reference in `context` points to.
pub(crate) fn target<'a>(
    state: &'a State,
    context: &str,
    reference: &Reference,
    with_deleted: bool,
) -> Result<&'a Version> {
    let found =
        state.version(&subject::qualify(context, &reference.subject), reference.version, with_deleted);
    found.map_err(|error| invalid(format!("reference '{}': {}", reference.name, error.message)))
}

/// The name and text of each reference, after its own references. The first reference with a name counts.
pub(crate) fn sources(state: &State, context: &str, content: &Content) -> Result<Vec<(String, String)>> {
    let (mut sources, mut names, mut bytes) = (Vec::new(), BTreeSet::new(), 0);
    let mut path = vec![("", context, content, content.references.iter())];
    while let Some((name, context, parent, rest)) = path.last_mut() {
        let Some(reference) = rest.next() else {
            sources.push(((*name).to_owned(), parent.text.clone()));
            path.pop();
            continue;
        };
        let version = target(state, context, reference, true)?;
        let child = &version.content;
        if child.format != content.format {
            return Err(invalid(format!(
                "reference '{}' has the type {}",
                reference.name,
                child.format.name()
            )));
        }
        if names.insert(&reference.name) {
            bytes += child.text.len();
            path.push((&reference.name, version.context(), child, child.references.iter()));
        }
        if names.len() > REFERENCES_MAX || bytes > SOURCE_BYTES_MAX {
            return Err(invalid(format!(
                "its references exceed {REFERENCES_MAX} schemas or {SOURCE_BYTES_MAX} bytes"
            )));
        }
    }
    // The last one is `content` itself.
    sources.pop();
    Ok(sources)
}

/// The subjects that schemas of `subject` reference, directly or not. Each follows a subject that references it.
pub(crate) fn subjects(state: &State, subject: &str, contents: &[&Content]) -> Vec<String> {
    let mut queue: VecDeque<_> = contents.iter().map(|it| (subject::context(subject), *it)).collect();
    let (mut subjects, mut names, mut visited) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
    while let Some((context, content)) = queue.pop_front() {
        for reference in &content.references {
            let name = subject::qualify(context, &reference.subject);
            // The latest version depends on whether deleted ones count.
            let found =
                [false, true].map(|with_deleted| state.version(&name, reference.version, with_deleted));
            let new = found.into_iter().flatten().filter(|it| visited.insert((&it.subject, it.number)));
            queue.extend(new.map(|it| (it.context(), &it.content)));
            if names.insert(name.clone()) {
                subjects.push(name);
            }
        }
    }
    subjects
}

pub(crate) fn parse_version(state: &State, version: &Version) -> Result<Schema> {
    let content = &version.content;
    Schema::parse_stored(content.format, &content.text, &sources(state, version.context(), content)?)
        .map_err(|why| invalid(format!("the stored version {} cannot be parsed: {why}", version.number)))
}

pub(crate) fn resolved(schema: &Schema, indexes: Indexes) -> Option<Fingerprint> {
    schema.resolved_identity(indexes).map(|identity| sha256(&identity))
}

/// Each version is parsed once, because neither it nor its references can change.
pub(crate) fn resolved_version(state: &State, version: &Version, indexes: Indexes) -> Option<Fingerprint> {
    *version.resolved[indexes as usize]
        .get_or_init(|| resolved(&parse_version(state, version).ok()?, indexes))
}
