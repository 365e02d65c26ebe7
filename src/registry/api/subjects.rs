//! The routes of one subject.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::access::{denied, without_details};
use super::request::version_number;
use super::{Handler, no_route, no_schema};
use crate::command::{Command, check_permanent};
use crate::error::{Code, Result};
use crate::record::{Version, integer};
use crate::register::Candidate;
use crate::state::{LATEST, State};
use crate::{references, subject};
use ringlog_machine::cluster::security::acl::Operation;

pub(super) fn route(handler: &Handler<'_>, name: &str, path: &[&str]) -> Result<Value> {
    let operation = match (handler.method, path) {
        ("POST", ["versions"]) => Operation::Write,
        ("DELETE", _) => Operation::Delete,
        _ => Operation::Read,
    };
    handler.through_alias(operation, name, &|subject| run(handler, name, subject.to_owned(), path))
}

/// `name` is in the request, and resolves to `subject`.
fn run(handler: &Handler<'_>, name: &str, subject: String, path: &[&str]) -> Result<Value> {
    let request = &handler.request;
    let (with_deleted, is_permanent) = (request.flag("deleted"), request.flag("permanent"));
    let write = |command| {
        let (name, subject) = (name.to_owned(), subject.clone());
        handler.write(Command::Resolved { name, subject, command: Box::new(command) })
    };
    // `blind` is the response to a caller that may not read the subject.
    let delete = |command, number: Option<i32>, blind: Value| {
        // With this parameter of Ringlog's, the soft deletion is refused if the permanent one after it would be.
        let checked = match request.flag("checkPermanent") {
            true => handler.read(&|state| check_permanent(state, &subject, number)),
            false => Ok(()),
        };
        let result = checked.and_then(|()| write(command));
        if handler.may_show(&[&subject]) { result } else { result.map(|_| blind).map_err(without_details) }
    };
    match (handler.method, path) {
        ("POST", []) => in_any_context(handler, &subject, &|subject| look_up(handler, subject)),
        ("POST", ["versions"]) => register(handler, &subject, &write),
        ("POST", ["versions", _, "tags"]) => Err(Code::NotPermitted.error(
            "Editing tags is not supported; register a version with the tags in its schema or metadata",
        )),
        ("DELETE", []) => {
            delete(Command::DeleteSubject { subject: subject.clone(), is_permanent }, None, json!([]))
        }
        ("DELETE", ["versions", number]) => {
            let (subject, number) = (subject.clone(), version_number(number)?);
            delete(Command::DeleteVersion { subject, number, is_permanent }, Some(number), number.into())
        }
        ("GET", ["versions"]) => handler.read(&|state| {
            state.version(&subject, LATEST, handler.lists(true))?;
            let listed = state.versions(&subject, true).filter(|it| handler.lists(it.is_deleted));
            Ok(request.page(listed)?.map(|it| it.number).collect())
        }),
        ("GET", ["versions", number]) => get(handler, &subject, number),
        ("GET", ["versions", number, "schema"]) => Ok(get(handler, &subject, number)?["schema"].take()),
        ("GET", ["versions", number, "referencedby"]) => {
            let number = version_number(number)?;
            let referrers = handler.read(&|state| {
                let all = state.referrers(state.version(&subject, number, number != LATEST)?);
                Ok(all.filter(|it| !it.is_deleted).map(|it| (it.subject.clone(), it.id)).collect())
            })?;
            let ids: BTreeSet<i32> = handler.readable(referrers)?.into_iter().map(|(_, id)| id).collect();
            Ok(request.page(ids)?.collect())
        }
        ("GET", ["metadata"]) => handler.read(&|state| {
            state.version(&subject, LATEST, with_deleted)?;
            let has_properties = |it: &&Version| {
                let mut wanted = request.all("key").zip(request.all("value"));
                wanted.all(|(key, value)| it.content.metadata["properties"][key] == value)
            };
            handler.show(
                state,
                state.versions(&subject, with_deleted).rfind(has_properties).ok_or_else(no_schema)?,
            )
        }),
        (_, [] | ["versions"] | ["versions", _]) => Err(handler.wrong_method()),
        _ => Err(no_route()),
    }
}

fn look_up(handler: &Handler<'_>, subject: &str) -> Result<Value> {
    let (candidate, with_deleted) = (candidate(handler, subject)?, handler.request.flag("deleted"));
    handler.read(&|state| {
        state.version(subject, LATEST, with_deleted)?;
        handler.require_references(state, subject, &candidate.content)?;
        let found = candidate.look_up(state, with_deleted)?.ok_or_else(no_schema)?;
        // A match confirms what the version's references contain.
        match handler.may(Operation::Read, &references::subjects(state, subject, &[&found.content]))? {
            true => handler.show(state, found),
            false => Err(no_schema()),
        }
    })
}

/// Write alone returns the id and the guid, which a producer needs.
fn register(handler: &Handler<'_>, subject: &str, write: &dyn Fn(Command) -> Result<Value>) -> Result<Value> {
    let candidate = candidate(handler, subject)?;
    if candidate.keeps_schema {
        // The request copies the schema of the latest version.
        handler.require(Operation::Read, &[subject])?;
    }
    if !candidate.content.references.is_empty() {
        // The change reports an outage.
        let _ = handler.store.refresh();
    }
    let require_references = |state: &State| handler.require_references(state, subject, &candidate.content);
    handler.read_cached(&require_references)?;
    let quotable = |state: &State| {
        let stored = state.versions(subject, false).map(|it| &it.content);
        Ok(references::subjects(state, subject, &stored.chain([&candidate.content]).collect::<Vec<_>>()))
    };
    // The change is decided on a state between these two.
    let before = handler.read_cached(&quotable)?;
    let result = write(Command::Register(candidate.clone()));
    let after = handler.read_cached(&quotable)?;
    let may_quote = || handler.may_show(&[subject]) && handler.may_show(&before) && handler.may_show(&after);
    match result {
        Ok(reply) if !handler.has_new_fields => Ok(json!({"id": reply["id"]})),
        Ok(reply) if !handler.may_show(&[subject]) => Ok(json!({"id": reply["id"], "guid": reply["guid"]})),
        Ok(mut reply) => {
            if let Some(fields) =
                reply.as_object_mut().filter(|it| it.contains_key("warnings") && !may_quote())
            {
                fields.remove("warnings");
            }
            Ok(registered(handler, subject, reply))
        }
        Err(error) if may_quote() => Err(error),
        Err(error) => {
            if error.code == Code::InvalidSchema && !candidate.keeps_schema {
                // A mistake in the caller's own schema is no secret.
                handler.read_cached(&|state| {
                    require_references(state).and_then(|()| candidate.validate(state))
                })?;
            }
            Err(without_details(error))
        }
    }
}

/// The response to a registration. Only the stored version has its timestamp.
fn registered(handler: &Handler<'_>, subject: &str, reply: Value) -> Value {
    let stored = handler.read_cached(&|state| {
        let is_same = |it: &&Version| reply["version"] == it.number && reply["id"] == it.id;
        handler.show(state, state.versions(subject, false).rfind(is_same).ok_or_else(no_schema)?)
    });
    let Ok(mut stored) = stored else { return reply };
    if let Some(warnings) = reply.get("warnings") {
        stored["warnings"] = warnings.clone();
    }
    stored
}

/// Consumers fetch references by their number, so a known number is also served while the brokers are down.
fn get(handler: &Handler<'_>, subject: &str, number: &str) -> Result<Value> {
    let (number, with_deleted) = (version_number(number)?, handler.request.flag("deleted"));
    in_any_context(handler, subject, &|subject| {
        let query = |state: &State| handler.show(state, state.version(subject, number, with_deleted)?);
        match handler.read(&query) {
            Err(error) if error.code == Code::Store && number != LATEST => {
                handler.read_cached(&query).or(Err(error))
            }
            result => result,
        }
    })
}

/// If the default context lacks a version, looks for it under the same name in each context where the caller may read that.
///
/// A consumer sends this name with the id. So a version is skipped if that request would return another context's schema.
fn in_any_context(handler: &Handler<'_>, name: &str, find: &dyn Fn(&str) -> Result<Value>) -> Result<Value> {
    let missing = match find(name) {
        Err(error) if error.code.status() == 404 && subject::context(name).is_empty() => error,
        result => return result,
    };
    let others = handler.read_cached(&|state| {
        let all = state.contexts().map(|context| subject::qualify(context, name));
        Ok(all
            .filter(|it| it != name && state.versions(it, true).next().is_some())
            .map(|it| (it, ()))
            .collect())
    })?;
    for (other, ()) in handler.readable(others)? {
        let found = match find(&other) {
            Ok(found) => found,
            Err(error) if error.code == Code::Store => return Err(error),
            Err(_) => continue,
        };
        let id = integer(&found["id"]).expect("a version has an id");
        if handler.store.follower().state().context_of(id, name) == Some(subject::context(&other)) {
            return Ok(found);
        }
    }
    Err(missing)
}

pub(super) fn check(handler: &Handler<'_>, subject: &str, number: Option<&str>) -> Result<Value> {
    let (number, candidate) = (number.map(version_number).transpose()?, candidate(handler, subject)?);
    handler.read(&|state| {
        let version = match number {
            None => None,
            // The first schema of a subject is compatible.
            Some(LATEST) => state.version(subject, LATEST, false).ok(),
            Some(number) => Some(
                state
                    .version(subject, number, false)
                    .map_err(|it| Code::VersionNotFound.error(it.message))?,
            ),
        };
        let candidate = candidate.complete(state)?;
        handler.require_references(state, subject, &candidate.content)?;
        let quotable = references::subjects(state, subject, &candidate.counterparts(state, version));
        if !handler.may(Operation::Read, &quotable)? {
            return Err(denied(Operation::Read, &format!("a subject that '{subject}' references")));
        }
        let messages = candidate.check(state, version)?;
        let mut reply = json!({"is_compatible": messages.is_empty()});
        // Clients take any entry of `messages` for a refusal.
        if let Some(warnings) = candidate.warnings(state, version).filter(|_| handler.has_new_fields) {
            reply["warnings"] = warnings.into();
        }
        if handler.request.flag("verbose") {
            reply["messages"] = messages.into();
        }
        Ok(reply)
    })
}

fn candidate(handler: &Handler<'_>, name: &str) -> Result<Candidate> {
    let candidate = Candidate::new(name, handler.request.fields()?, handler.request.flag("normalize"))?;
    for reference in &candidate.content.references {
        subject::check(&reference.subject)?;
    }
    Ok(candidate)
}
