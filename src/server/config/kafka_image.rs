//! The inputs of the image `apache/kafka`, as one more source of configuration. They override the file of Ringlog's image,
//! and `RINGLOG_*` variables override them.
//!
//! | file | what it does |
//! |---|---|
//! | `variables` | `KAFKA_*` variables, and the stores and passwords that they name |
//! | `jaas_file` | the JAAS file in `KAFKA_OPTS` |
//! | `defaults` | the defaults in which Kafka differs from Ringlog |
//! | `volumes` | the data directory, if no setting names one |

mod defaults;
mod jaas_file;
#[cfg(test)]
mod tests;
mod variables;
mod volumes;

use super::environment::secures;
use super::listeners::{ADVERTISED, LISTENERS};
use super::properties;
use super::source::{Entries, Entry, Origin, Problem};
use ringlog_platform::text;
use std::ffi::OsString;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

const MOUNTED: &str = "/mnt/shared/config/server.properties";

const NO_CONTROLLERS: &str = "there are no dedicated controllers: remove this service. On the brokers, set \
    KAFKA_PROCESS_ROLES=broker,controller, add CONTROLLER://:PORT to KAFKA_LISTENERS, and list them in \
    KAFKA_CONTROLLER_QUORUM_VOTERS";

/// A message for the log.
#[derive(Debug, PartialEq, Eq)]
pub struct Warning {
    pub message: String,
    pub fix: String,
}

impl Warning {
    fn new(message: impl Into<String>, fix: impl Into<String>) -> Warning {
        Warning { message: message.into(), fix: fix.into() }
    }
}

/// The container's files.
#[derive(Clone, Copy)]
struct Files<'a> {
    root: &'a Path,
}

impl Files<'_> {
    fn at(self, path: &str) -> PathBuf {
        path.strip_prefix('/').map_or_else(|| path.into(), |below| self.root.join(below))
    }

    fn read_settings(self, path: &str) -> Result<String, String> {
        text::read_settings(&self.at(path)).map_err(|why| unreadable(path, &why))
    }

    fn read_password(self, path: &str) -> Result<String, String> {
        text::read(&self.at(path)).map_err(|why| unreadable(path, &why))
    }
}

fn unreadable(path: &str, why: &str) -> String {
    format!("cannot read {path}: {why}; mount it as a file, or run the container as its owner")
}

/// Adds the inputs to `entries`, which hold the image's own file, and removes the variables that it has read. `root` is the
/// container's root directory.
pub fn read(
    root: &Path,
    variables: &mut Vec<(OsString, OsString)>,
    entries: &mut Entries,
    problems: &mut Vec<Problem>,
) -> Vec<Warning> {
    let (files, mut given, mut warnings) = (Files { root }, Entries::default(), Vec::new());
    let is_mounted = !files.at(MOUNTED).symlink_metadata().is_err_and(|it| it.kind() == ErrorKind::NotFound);
    match is_mounted.then(|| files.read_settings(MOUNTED)) {
        Some(Ok(text)) => given.extend(properties::read(MOUNTED, &text, problems)),
        Some(Err(why)) => problems.push(Origin::File { path: MOUNTED.to_owned(), line: None }.problem(why)),
        None => {}
    }
    given.extend(variables::read(files, variables, problems));
    let is_set = |prefix: &str| {
        variables.iter().any(|(name, value)| name.to_string_lossy().starts_with(prefix) && !value.is_empty())
    };
    let has_peer_variables = is_set("RINGLOG_PEER_");
    let has_data_dir = ["log.dirs", "log.dir", "ringlog.data.dir"].iter().any(|key| given.get(key).is_some())
        || is_set("RINGLOG_DATA_DIR")
        || is_set("RINGLOG_LOG_DIRS");
    // Otherwise the container was set up for Ringlog, and a JAAS file in KAFKA_OPTS is not read.
    let is_for_kafka = is_mounted || given.iter().next().is_some();
    if is_for_kafka {
        if let Some(roles) = given.get("process.roles").filter(|roles| roles.value == "controller") {
            problems.push(roles.problem(NO_CONTROLLERS));
            given.take("process.roles");
        }
        defaults::listen_as_advertised(&mut given);
        jaas_file::read(files, variables, &mut given, problems, &mut warnings);
        warnings.extend(defaults::sasl(&mut given));
        if !has_peer_variables {
            warnings.extend(defaults::protect_single_node(&mut given));
        }
        variables.retain(|(name, _)| !name.to_string_lossy().starts_with("KAFKA_"));
    }
    if given.get(LISTENERS).is_some() {
        entries.take(ADVERTISED);
    }
    if has_data_dir {
        entries.take("log.dirs");
    } else {
        // An empty value, as from an unset variable of a Compose file, must not replace the choice.
        given.take("log.dirs");
        warnings.extend(volumes::choose(files, entries, is_for_kafka));
    }
    entries.extend(given.iter().cloned());
    warnings
}

/// For a start that does not [`read`] the inputs: refuses a mounted file that asks for security, which `entries` lack.
pub fn refuse_unread_mount(root: &Path, entries: &Entries, problems: &mut Vec<Problem>) {
    let is_config =
        entries.iter().any(|it| matches!(&it.origin, Origin::File { path, .. } if path == MOUNTED));
    let files = Files { root };
    if is_config || files.at(MOUNTED).symlink_metadata().is_err() {
        return;
    }
    let text = match files.read_settings(MOUNTED) {
        Ok(text) => text,
        Err(why) => return problems.push(Origin::File { path: MOUNTED.to_owned(), line: None }.problem(why)),
    };
    let mounted = properties::read(MOUNTED, &text, &mut Vec::new());
    let differs = |it: &Entry| entries.get(&it.name).is_none_or(|read| read.value != it.value);
    let unread = mounted.iter().find(|it| secures(&it.name, &it.value) && differs(it));
    problems.extend(unread.map(|entry| {
        entry.problem(format!(
            "it asks for security, but this file is not read: add --config {MOUNTED}, or remove it"
        ))
    }));
}
