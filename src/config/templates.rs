//! Values that a template or one of Kafka's config providers should have filled in. Taken literally, they would start the
//! broker on the wrong directory or with the wrong identity.

use super::settings::is_used;
use super::source::{Entries, Entry, Problem};

/// Keys whose default must not stand in for an empty value.
const NEVER_EMPTY: &[&str] =
    &["broker.id", "listeners", "log.dir", "log.dirs", "node.id", "ringlog.data.dir", "ringlog.node.id"];

/// Reports placeholders in settings that have an effect, and empty values of the keys above.
pub(crate) fn unfilled(entries: &Entries) -> Vec<Problem> {
    let problem = |entry: &Entry| {
        if entry.value.is_empty() && NEVER_EMPTY.contains(&entry.name.as_str()) {
            return Some(entry.problem("the value is empty: set it, or remove the key to use the default"));
        }
        let is_placeholder = entry.value.split_once("${").is_some_and(|(_, rest)| rest.contains('}'));
        (is_placeholder && is_used(&entry.name)).then(|| {
            entry
                .problem("Ringlog does not expand ${...}: write the value, or set it in a RINGLOG_* variable")
        })
    };
    entries.iter().filter_map(problem).collect()
}
