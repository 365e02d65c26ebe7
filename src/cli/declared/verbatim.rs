//! ACLs and quotas that are probably mistyped. Brokers store them for other clients, so `export` marks them, and `apply`
//! accepts only marked ones.

use crate::acl::{self, Entry};
use ringlog_machine::cluster::security::acl::{PatternType, WILDCARD};

/// The key of the mark.
pub(super) const VERBATIM: &str = "verbatim";

/// Why an ACL may not match what it seems to.
pub(super) fn acl_problem(entry: &Entry) -> Option<String> {
    let Entry { name, principal, pattern_type, host, .. } = entry;
    if let Err(problem) = acl::host(host) {
        Some(problem)
    } else if [name, principal].iter().any(|it| it.contains(char::is_control) || it.trim() != *it) {
        Some("the name or principal has a control character, or a space at an end; remove it".to_owned())
    } else if name.ends_with('*') && (*pattern_type == PatternType::Prefixed || name != WILDCARD) {
        Some(format!("`{name}` would match only that exact text; use a prefix pattern without the *"))
    } else {
        None
    }
}
