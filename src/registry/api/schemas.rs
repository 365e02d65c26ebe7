//! Lookups by id, and listings. They reveal only the subjects that the caller may read.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{Handler, no_route, no_schema};
use crate::error::{Code, Error, Result};
use crate::record::Version;
use crate::state::{LATEST, State};
use crate::{settings, subject};
use ringlog_machine::cluster::security::acl::Operation;

/// The versions that have an id or a guid. The first one defines the schema.
type Uses<'q> = &'q dyn for<'a> Fn(&'a State) -> Box<dyn Iterator<Item = &'a Version> + 'a>;

pub(super) fn by_id(handler: &Handler<'_>, id: &str, path: &[&str]) -> Result<Value> {
    let id = id.parse().map_err(|_| no_schema())?;
    let hint = handler.request.subject(handler.request.text("subject"))?;
    let context_of =
        |state: &State| state.context_of(id, &settings::resolve(state, &hint)).map(str::to_owned);
    // A record that has not been read yet could select another context.
    if handler.read_cached(&|state| Ok(state.contexts().nth(1).is_some() && context_of(state).is_none()))? {
        let _ = handler.store.refresh();
    }
    let uses: Uses<'_> = &|state| {
        let context = context_of(state).unwrap_or_default();
        let defined = state.schema(&context, id).map(|it| it.fingerprint);
        Box::new(
            state
                .by_id
                .get(id)
                .rev()
                .filter(move |it| it.context() == context && Some(it.fingerprint) == defined),
        )
    };
    let response = match path {
        [] => get(handler, uses, Some(&hint)),
        ["schema"] => Ok(get(handler, uses, None)?["schema"].take()),
        ["subjects"] => list_uses(handler, uses, |it| json!(it.subject)),
        ["versions"] => list_uses(handler, uses, |it| json!({"subject": it.subject, "version": it.number})),
        _ => Err(no_route()),
    };
    // Ignoring a subject that the caller may not read could select another schema, so the request is refused.
    let selectors = handler.read_cached(&|state| Ok(selectors(state, id, &hint)))?;
    if handler.may(Operation::Read, &selectors)? { response } else { Err(unreadable()) }
}

/// The subjects whose alias or versions decide what an id means.
fn selectors(state: &State, id: i32, hint: &str) -> Vec<String> {
    let target = settings::resolve(state, hint);
    let elsewhere = state.context_of(id, &target).filter(|it| *it != subject::context(&target));
    let alias = (target != hint).then(|| hint.to_owned());
    alias.into_iter().chain(elsewhere.map(|context| subject::qualify(context, &target))).collect()
}

fn unreadable() -> Error {
    Code::Forbidden.error("The ACLs do not allow Read on the subject of this schema")
}

pub(super) fn by_guid(handler: &Handler<'_>, guid: &str, path: &[&str]) -> Result<Value> {
    let guid = guid.parse().map_err(|_| no_schema())?;
    let uses: Uses<'_> = &|state| Box::new(state.by_guid.get(guid));
    match path {
        [] => get(handler, uses, Some("")),
        ["ids"] => list_uses(handler, uses, |it| json!({"context": context_name(it.context()), "id": it.id})),
        _ => Err(no_route()),
    }
}

/// An id never changes its schema, so a known one needs no request to the brokers. Any of its subjects grants access.
///
/// The response describes a version that the caller may read, if possible one of the subject `hint` that is not deleted.
fn get(handler: &Handler<'_>, uses: Uses<'_>, hint: Option<&str>) -> Result<Value> {
    let describe = |it: &Version| {
        let mut fields = vec![("ts", json!(it.timestamp_ms)), ("deleted", json!(it.is_deleted))];
        if hint.is_some() && handler.has_new_fields {
            fields.extend([("subject", json!(it.subject)), ("version", json!(it.number))]);
        }
        (it.subject.clone(), fields)
    };
    let rank = |state: &State| {
        let hint = settings::resolve(state, hint.unwrap_or_default());
        move |it: &&Version| (subject::split(&it.subject).1 != subject::split(&hint).1, it.is_deleted)
    };
    let show = |state: &State, version: &Version| -> Result<Value> {
        let mut document = version.content.to_json();
        document["schema"] = handler.show(state, version)?["schema"].take();
        document["guid"] = json!(version.guid);
        if handler.request.flag("fetchMaxId") {
            document["maxId"] = state.highest_id(version.context()).into();
        }
        Ok(document)
    };
    let query = |state: &State| {
        let version = uses(state).next().ok_or_else(no_schema)?;
        Ok((describe(uses(state).min_by_key(rank(state)).unwrap_or(version)), show(state, version)))
    };
    if handler.request.flag("fetchMaxId") {
        handler.store.refresh()?;
    }
    let (best, shown) = handler.read_cached(&query).or_else(|_| handler.read(&query))?;
    let mut readable = handler.readable(vec![best])?;
    if readable.is_empty() {
        let refreshed = handler.store.refresh();
        let all = handler.read_cached(&|state| {
            let mut all: Vec<_> = uses(state).collect();
            all.sort_by_key(rank(state));
            Ok(all.into_iter().map(describe).collect())
        })?;
        readable = handler.readable(all)?;
        if readable.is_empty() {
            refreshed?;
            return Err(unreadable());
        }
    }
    // An error can describe the schema too.
    let mut document = shown?;
    for (name, value) in readable.swap_remove(0).1 {
        document[name] = value;
    }
    Ok(document)
}

fn list_uses(handler: &Handler<'_>, uses: Uses<'_>, show: fn(&Version) -> Value) -> Result<Value> {
    let all = handler.read(&|state| {
        uses(state).next().ok_or_else(no_schema)?;
        let mut listed: Vec<_> = uses(state).filter(|it| handler.lists(it.is_deleted)).collect();
        listed.sort_by_key(|it| (it.context(), &it.subject, it.number));
        Ok(listed.into_iter().map(|it| (it.subject.clone(), show(it))).collect())
    })?;
    let mut items: Vec<_> = handler.readable(all)?.into_iter().map(|(_, it)| it).collect();
    items.dedup();
    Ok(handler.request.page(items)?.collect())
}

/// The readable subjects that `subjectPrefix` selects, and whether each is soft-deleted. `:*:` stands for all contexts.
fn selected(handler: &Handler<'_>) -> Result<Vec<(String, bool)>> {
    let request = &handler.request;
    let given = request.all("subjectPrefix").next().unwrap_or(":*:");
    let prefix = request.subject(given.trim_start_matches(":*:"))?;
    let is_everywhere = given.starts_with(":*:") && request.context.is_empty();
    let all = handler.read(&|state| {
        let mut subjects = BTreeMap::new();
        for context in state.contexts().filter(|it| is_everywhere || *it == subject::context(&prefix)) {
            for version in
                state.with_prefix(&subject::qualify(context, &prefix)).filter(|it| it.context() == context)
            {
                *subjects.entry(version.subject.clone()).or_insert(true) &= version.is_deleted;
            }
        }
        Ok(subjects.into_iter().collect())
    })?;
    handler.readable(all)
}

pub(super) fn subjects(handler: &Handler<'_>) -> Result<Value> {
    let listed = selected(handler)?.into_iter().filter(|(_, it)| handler.lists(*it));
    Ok(handler.request.page(listed)?.map(|(subject, _)| subject).collect())
}

pub(super) fn contexts(handler: &Handler<'_>) -> Result<Value> {
    let subjects = selected(handler)?;
    let contexts: BTreeSet<_> = subjects.iter().map(|(it, _)| subject::context(it)).chain([""]).collect();
    Ok(handler.request.page(contexts)?.map(context_name).collect())
}

fn context_name(prefix: &str) -> &str {
    if prefix.is_empty() { "." } else { prefix.trim_matches(':') }
}

pub(super) fn list(handler: &Handler<'_>) -> Result<Value> {
    let (request, subjects) = (&handler.request, selected(handler)?);
    let (with_deleted, is_latest_only) = (request.flag("deleted"), request.flag("latestOnly"));
    handler.read_cached(&|state| {
        let is_latest = |it: &Version| {
            state.version(&it.subject, LATEST, with_deleted).is_ok_and(|last| last.number == it.number)
        };
        let versions = subjects.iter().flat_map(|(subject, _)| state.versions(subject, with_deleted));
        let page = request.page(versions.filter(|it| !is_latest_only || is_latest(it)))?;
        // Text needs a fraction of the memory of a tree.
        let documents: Vec<_> = page.map(|it| handler.encode(it.to_response())).collect();
        Ok(format!("[{}]", documents.join(",")).into())
    })
}
