//! Values that a template or one of Kafka's config providers should have filled in. Taken literally, they would start the
//! broker on the wrong directory or with the wrong identity.

use super::settings::is_used;
use super::source::{Entries, Entry, Problem};
use ringlog_platform::providers::Providers;
use std::ffi::OsString;

/// Keys whose default must not stand in for an empty value.
const NEVER_EMPTY: &[&str] =
    &["broker.id", "listeners", "log.dir", "log.dirs", "node.id", "ringlog.data.dir", "ringlog.node.id"];

const STORE_PASSWORDS: [&str; 3] = ["ssl.key.password", "ssl.keystore.password", "ssl.truststore.password"];

const PLACEHOLDER: &str = "${...} names no provider in config.providers: declare one, write the value, or set it in a RINGLOG_* variable";

/// Fills in values from config providers. An entry that keeps a placeholder is reported and removed, unless its value is
/// not used. So is an empty value of the keys above. A store's password only causes a warning: plain PEM files do not use it,
/// and a store refuses a wrong one.
pub fn fill(
    entries: &mut Entries,
    variables: Vec<(OsString, OsString)>,
    mut warn: impl FnMut(String),
) -> Vec<Problem> {
    let providers = Providers::new(entries.iter().map(|entry| (&*entry.name, &*entry.value)), variables);
    let mut problems = Vec::new();
    for entry in std::mem::take(entries).iter() {
        let value = match providers.expand(&entry.value) {
            Ok(expanded) if expanded.has_placeholder && !refers_to_groups(&entry.name, &expanded.value) => {
                Err(PLACEHOLDER.to_owned())
            }
            Ok(expanded) if expanded.value.is_empty() && NEVER_EMPTY.contains(&entry.name.as_str()) => {
                Err("the value is empty: set it, or remove the key to use the default".to_owned())
            }
            result => result.map(|expanded| expanded.value),
        };
        match value {
            Ok(value) => entries.extend([Entry { value, ..entry.clone() }]),
            Err(why) if STORE_PASSWORDS.iter().any(|name| entry.name.ends_with(*name)) => {
                warn(entry.problem(why).to_string());
                entries.extend([entry.clone()]);
            }
            Err(why) if is_used(&entry.name) => problems.push(entry.problem(why)),
            Err(_) => entries.extend([entry.clone()]),
        }
    }
    problems
}

/// Whether each `${name}` of a principal mapping rule is one of its named groups.
fn refers_to_groups(setting: &str, value: &str) -> bool {
    let is_group =
        |rest: &str| rest.split_once('}').is_some_and(|(name, _)| value.contains(&format!("(?<{name}>")));
    setting.ends_with("ssl.principal.mapping.rules") && value.split("${").skip(1).all(is_group)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::source::Origin;

    #[test]
    fn a_named_group_is_no_placeholder() {
        for (name, problems) in [("user", 0), ("other", 1)] {
            let mut entries = Entries::default();
            let rule = format!("RULE:^CN=(?<user>.*)$/${{{name}}}/");
            entries.extend([Entry::new("ssl.principal.mapping.rules", &rule, Origin::CommandLine)]);
            assert_eq!(fill(&mut entries, Vec::new(), drop).len(), problems);
        }
    }
}
