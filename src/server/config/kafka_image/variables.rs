//! `KAFKA_*` variables, as Kafka's image turns them into properties.

use super::{Files, unreadable};
use crate::config::environment::is_service_link;
use crate::config::properties;
use crate::config::source::{Entry, Origin, Problem};
use std::ffi::OsString;
use std::fs::File;

const SECRETS: &str = "/etc/kafka/secrets";

/// The entries of the variables. The last entry of a name counts.
pub(super) fn read(
    files: Files<'_>,
    variables: &[(OsString, OsString)],
    problems: &mut Vec<Problem>,
) -> Vec<Entry> {
    let (mut entries, mut secrets) = (Vec::new(), Vec::new());
    for (variable, value) in variables {
        let Some((variable, key)) = variable.to_str().and_then(|name| Some((name, key_of(name)?))) else {
            continue;
        };
        let origin = Origin::KafkaVariable(variable.to_owned());
        let Some(value) = value.to_str() else {
            problems.push(origin.problem("the value is not valid UTF-8"));
            continue;
        };
        let value = value.replace("\r\n", "\n").replace("\\\n", "");
        let path = format!("{SECRETS}/{}", value.trim());
        let (name, content) = match key.rsplit_once('.').unwrap_or_default() {
            (store @ ("ssl.keystore" | "ssl.truststore"), "filename") => {
                let opened = File::open(files.at(&path)).map_err(|why| unreadable(&path, &why.to_string()));
                (format!("{store}.location"), opened.map(|_| path))
            }
            (store @ ("ssl.key" | "ssl.keystore" | "ssl.truststore"), "credentials") => {
                (format!("{store}.password"), files.read_password(&path))
            }
            // Backslashes are escapes, as in Kafka's image, except in passwords and JAAS entries.
            _ if key.ends_with(".password") || key.ends_with(".jaas.config") => {
                entries.push(Entry::new(&key, &value, origin));
                continue;
            }
            _ => {
                entries.extend(properties::unescape(&key, &value, origin, problems));
                continue;
            }
        };
        match content {
            _ if value.trim().is_empty() => {}
            Ok(content) => secrets.push(Entry::new(&name, &content, origin)),
            Err(why) => problems.push(origin.problem(why)),
        }
    }
    entries.extend(secrets);
    entries
}

/// The key that a variable sets, unless the variable is for the JVM or for clients, or Kubernetes has set it.
fn key_of(variable: &str) -> Option<String> {
    let suffix = variable.strip_prefix("KAFKA_").filter(|suffix| !is_service_link(suffix))?;
    let key = suffix.to_ascii_lowercase().replace('_', ".").replace("...", "-").replace("..", "_");
    let is_foreign = ["", "opts", "version", "security.protocol"].contains(&key.as_str())
        || key.ends_with(".opts")
        || key.starts_with("jmx.")
        || key.contains("log4j.");
    (!is_foreign).then_some(key)
}
