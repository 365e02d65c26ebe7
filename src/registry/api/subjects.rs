//! The routes of one subject.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::request::version_number;
use super::{Handler, no_route, no_schema};
use crate::command::Command;
use crate::error::{Code, Result};
use crate::record::Version;
use crate::register::Candidate;
use crate::state::{LATEST, State};
use crate::subject;
use ringlog_machine::security::acl::Operation;

pub(super) fn route(handler: &Handler<'_>, subject: String, path: &[&str]) -> Result<Value> {
    let (request, method) = (&handler.request, handler.method);
    let operation = match (method, path) {
        ("GET", ["versions"]) => Operation::Describe,
        ("POST", ["versions"]) => Operation::Write,
        ("DELETE", _) => Operation::Delete,
        _ => Operation::Read,
    };
    handler.require(operation, &subject)?;
    let (with_deleted, is_permanent) = (request.flag("deleted"), request.flag("permanent"));
    match (method, path) {
        ("POST", []) => {
            let candidate = candidate(handler, &subject)?;
            handler.read(&|state| {
                state.version(&subject, LATEST, with_deleted)?;
                handler.show(state, candidate.find(state, with_deleted)?.ok_or_else(no_schema)?)
            })
        }
        ("POST", ["versions"]) => {
            let version = handler.write(Command::Register(candidate(handler, &subject)?))?;
            Ok(if handler.has_new_fields { version } else { json!({"id": version["id"]}) })
        }
        ("DELETE", []) => handler.write(Command::DeleteSubject { subject, is_permanent }),
        ("DELETE", ["versions", number]) => {
            handler.write(Command::DeleteVersion { subject, number: version_number(number)?, is_permanent })
        }
        ("GET", ["versions"]) => handler.read(&|state| {
            state.version(&subject, LATEST, handler.lists(true))?;
            let listed = state.versions(&subject, true).filter(|it| handler.lists(it.is_deleted));
            Ok(request.page(listed)?.map(|it| it.number).collect())
        }),
        ("GET", ["versions", number]) => get(handler, &subject, number),
        ("GET", ["versions", number, "schema"]) => Ok(get(handler, &subject, number)?["schema"].take()),
        ("GET", ["versions", number, "referencedby"]) => handler.read(&|state| {
            let number = version_number(number)?;
            let referrers = state.referrers(state.version(&subject, number, number != LATEST)?);
            let ids: BTreeSet<_> = referrers.filter(|it| !it.is_deleted).map(|it| it.id).collect();
            Ok(request.page(ids)?.collect())
        }),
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

/// Consumers fetch references by their number, so a known number is also served while the brokers are down.
fn get(handler: &Handler<'_>, subject: &str, number: &str) -> Result<Value> {
    let (number, with_deleted) = (version_number(number)?, handler.request.flag("deleted"));
    let query = |state: &State| handler.show(state, state.version(subject, number, with_deleted)?);
    match handler.read(&query) {
        Err(error) if error.code == Code::Store && number != LATEST => {
            handler.read_cached(&query).or(Err(error))
        }
        result => result,
    }
}

pub(super) fn check(handler: &Handler<'_>, subject: &str, number: Option<&str>) -> Result<Value> {
    handler.require(Operation::Read, subject)?;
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
        let messages = candidate.check(state, version)?;
        let mut reply = json!({"is_compatible": messages.is_empty()});
        if handler.request.flag("verbose") {
            reply["messages"] = messages.into();
        }
        Ok(reply)
    })
}

/// Error messages can quote a referenced schema, so the caller must be allowed to read it.
fn candidate(handler: &Handler<'_>, name: &str) -> Result<Candidate> {
    let candidate = Candidate::new(name, handler.request.fields()?, handler.request.flag("normalize"))?;
    for reference in &candidate.content.references {
        subject::check(&reference.subject)?;
        handler.require(Operation::Read, &subject::qualify(subject::context(name), &reference.subject))?;
    }
    Ok(candidate)
}
