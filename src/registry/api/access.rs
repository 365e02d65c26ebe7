//! What a caller may do, and see. Whatever a response shows of a subject needs Read on that subject.
//!
//! A check can wait for a broker, so it never runs while the state is locked. A query on a snapshot holds no lock.

use super::Handler;
use crate::content::Content;
use crate::error::{Code, Error, Result};
use crate::state::State;
use crate::{references, settings};
use ringlog_machine::cluster::security::acl::Operation;

/// Every name of the global settings has the same resource, which only the ACLs for all subjects cover.
fn resource(subject: &str) -> &str {
    if settings::is_global(subject) { "" } else { subject }
}

impl Handler<'_> {
    /// The resource of the first subject on which the operation is not allowed.
    fn first_denied<'s>(
        &self,
        operation: Operation,
        subjects: &'s [impl AsRef<str>],
    ) -> Result<Option<&'s str>> {
        let resources: Vec<_> = subjects.iter().map(|it| resource(it.as_ref())).collect();
        let results = self.caller.allows(operation, &resources)?;
        Ok(resources.into_iter().zip(results).find_map(|(it, is_allowed)| (!is_allowed).then_some(it)))
    }

    pub(super) fn may(&self, operation: Operation, subjects: &[impl AsRef<str>]) -> Result<bool> {
        Ok(self.first_denied(operation, subjects)?.is_none())
    }

    /// For the response to a change, which a failed check must not turn into an error.
    pub(super) fn may_show(&self, subjects: &[impl AsRef<str>]) -> bool {
        self.may(Operation::Read, subjects) == Ok(true)
    }

    pub(super) fn require(&self, operation: Operation, subjects: &[impl AsRef<str>]) -> Result<()> {
        match self.first_denied(operation, subjects)? {
            None => Ok(()),
            Some("") => Err(denied(operation, "subject '*'")),
            Some(subject) => Err(denied(operation, &format!("subject '{subject}'"))),
        }
    }

    /// For a schema that is parsed together with its references, which the result can quote. `state` is a snapshot.
    pub(super) fn require_references(&self, state: &State, subject: &str, content: &Content) -> Result<()> {
        self.require(Operation::Read, &references::subjects(state, subject, &[content]))
    }

    /// The items whose subject the caller may read.
    pub(super) fn readable<T>(&self, mut items: Vec<(String, T)>) -> Result<Vec<(String, T)>> {
        let resources: Vec<_> = items.iter().map(|(subject, _)| resource(subject)).collect();
        let mut results = self.caller.allows(Operation::Read, &resources)?.into_iter();
        items.retain(|_| results.next() == Some(true));
        Ok(items)
    }
}

pub(super) fn denied(operation: Operation, what: &str) -> Error {
    Code::Forbidden.error(format!(
        "The ACLs do not allow {operation:?} on {what}; grant it with `ringlog acl add --subject`"
    ))
}

/// The refusal of a change, without a message that describes stored versions.
pub(super) fn without_details(error: Error) -> Error {
    match error.code {
        Code::Store | Code::Timeout | Code::NotPermitted | Code::InvalidSubject => error,
        code => code.error(format!(
            "The change was refused ({code:?}); the details need Read on the subject and on all that \
             its versions reference"
        )),
    }
}
