//! Subject names. `:.test:orders` is the subject `orders` in the context `test`, and each context has its own ids.
//!
//! A context is represented by its prefix: `:.test:`, or the empty string for the default context. A prefix alone also names
//! the settings of its context.

use crate::error::{Code, Result};

const NAME_BYTES_MAX: usize = 1_024;

/// The context's prefix and the unqualified name.
pub(crate) fn split(subject: &str) -> (&str, &str) {
    subject.split_at(subject.strip_prefix(":.").and_then(|rest| rest.find(':')).map_or(0, |at| at + 3))
}

pub(crate) fn context(subject: &str) -> &str {
    split(subject).0
}

/// The stored name of `subject`, which is in `context` unless it names its own.
pub(crate) fn qualify(context: &str, subject: &str) -> String {
    let (own, name) = split(subject);
    match if own.is_empty() { context } else { own } {
        ":.:" => name.to_owned(),
        context => format!("{context}{name}"),
    }
}

/// Checks a name in a request.
pub(crate) fn check(subject: &str) -> Result<()> {
    if subject.len() <= NAME_BYTES_MAX && !subject.contains(char::is_control) {
        return Ok(());
    }
    let message = format!("A subject has at most {NAME_BYTES_MAX} bytes and no control characters");
    Err(Code::InvalidSubject.error(message))
}

/// Checks the name of a subject that gets a version.
pub(crate) fn check_not_reserved(subject: &str) -> Result<()> {
    match matches!(split(subject).1, "" | "*" | "__GLOBAL" | "__EMPTY") {
        true => Err(Code::InvalidSubject.error(format!("The subject name '{subject}' is reserved"))),
        false => Ok(()),
    }
}
