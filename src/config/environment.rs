//! `RINGLOG_*` environment variables: a flag or a setting in upper case, with `_` for `-` and `.`.
//!
//! Scripts, the client commands and Kubernetes use the same prefix, so an unknown variable is never an error.

use super::keys::{self, FLAGS};
use super::settings;
use super::source::{Entry, Origin, Problem};
use crate::machine::config::{broker_setting, kafka};
use std::ffi::OsString;
use std::path::PathBuf;

/// What the environment configures.
#[derive(Debug, Default)]
pub(crate) struct Environment {
    /// `RINGLOG_CONFIG`.
    pub(crate) file: Option<PathBuf>,
    pub(crate) entries: Vec<Entry>,
    /// Unknown variables that look like typos, each with the nearest known one.
    pub(crate) misspelled: Vec<(String, String)>,
}

/// Reads the variables. An empty one counts as not set.
pub(crate) fn read(
    variables: impl IntoIterator<Item = (OsString, OsString)>,
    problems: &mut Vec<Problem>,
) -> Environment {
    let mut variables: Vec<_> = variables.into_iter().filter(|(_, value)| !value.is_empty()).collect();
    variables.sort();
    let mut environment = Environment::default();
    for (variable, value) in variables {
        let Some(variable) = variable.to_str() else { continue };
        let Some(suffix) = variable.strip_prefix("RINGLOG_").filter(|rest| !is_service_link(rest)) else {
            continue;
        };
        if suffix == "CONFIG" {
            environment.file = Some(value.into());
            continue;
        }
        let origin = Origin::Environment(variable.to_owned());
        match (key_of(variable, suffix), value.to_str()) {
            (Some(key), Some(value)) => environment.entries.push(Entry::new(&key, value, origin)),
            (Some(_), None) => problems.push(origin.problem("the value is not valid UTF-8")),
            (None, _) => {
                let nearest = nearest(variable, suffix);
                environment.misspelled.extend(nearest.map(|nearest| (variable.to_owned(), nearest)));
            }
        }
    }
    environment
}

/// Whether Kubernetes may have set the variable for a service whose name starts with `ringlog`: `RINGLOG_PORT`,
/// `RINGLOG_SSL_SERVICE_HOST`, `RINGLOG_PORT_9092_TCP_ADDR`.
fn is_service_link(suffix: &str) -> bool {
    suffix.ends_with("SERVICE_HOST") || suffix.split('_').any(|word| word == "PORT")
}

/// The key that a variable sets. `RINGLOG_LOG_DIR` is not `log.dir`: scripts use such a name for log files.
fn key_of(variable: &str, suffix: &str) -> Option<String> {
    if let Some((flag, _)) = FLAGS.iter().find(|(flag, _)| keys::variable(flag) == variable) {
        return Some(keys::key(flag));
    }
    let name = suffix.to_ascii_lowercase().replace('_', ".");
    if let Some(rest) = name.strip_prefix("listener.name.") {
        return Some(listener_key(rest));
    }
    let own = format!("ringlog.{name}");
    let is_known = |name: &String| {
        broker_setting(name).is_some() || keys::all().any(|key| key == *name) || kafka::is_known(name)
    };
    [name, own].into_iter().find(is_known)
}

/// The key for what follows `listener.name.`, where a dot may also stand for the `_` in `SASL_SSL` or the `-` in
/// `SCRAM-SHA-256`. An unknown key is returned too, and refused later: no other program sets such a variable.
fn listener_key(rest: &str) -> String {
    let rest = rest.replace("scram.sha.", "scram-sha-");
    let key =
        |(at, _): (usize, &str)| format!("listener.name.{}{}", rest[..at].replace('.', "_"), &rest[at..]);
    let known =
        rest.match_indices('.').map(key).find(|key| broker_setting(key).is_some() || kafka::is_known(key));
    known.unwrap_or_else(|| format!("listener.name.{rest}"))
}

/// The known variable that differs by a few letters, if there is one.
fn nearest(variable: &str, suffix: &str) -> Option<String> {
    let flags = FLAGS.iter().map(|(flag, _)| *flag).chain(["config"]).map(str::to_owned);
    let known = flags.chain(settings::names()).map(|name| keys::variable(&name));
    let (distance, nearest) =
        known.map(|known| (strsim::damerau_levenshtein(&known, variable), known)).min()?;
    (distance <= (suffix.len() / 4).min(3)).then_some(nearest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::config::BROKER_OPTIONS;

    fn environment(variables: &[(&str, &str)]) -> Environment {
        let mut problems = Vec::new();
        let read = read(variables.iter().map(|(name, value)| (name.into(), value.into())), &mut problems);
        assert_eq!(problems, []);
        read
    }

    #[test]
    fn every_setting_and_flag_has_a_variable() {
        let key_of = |variable: &str| environment(&[(variable, "x")]).entries.pop().map(|entry| entry.name);
        for name in BROKER_OPTIONS.iter().map(|def| def.name).filter(|name| *name != "node.id") {
            assert_eq!(key_of(&keys::variable(name)).as_deref(), Some(name));
        }
        for (flag, _) in FLAGS {
            assert_eq!(key_of(&keys::variable(flag)), Some(keys::key(flag)));
        }
        assert_eq!(key_of("RINGLOG_RINGLOG_DURABILITY").as_deref(), Some("ringlog.durability"));
        for name in [
            "ringlog.acl.mode",
            "ssl.keystore.location",
            "listener.name.sasl_ssl.ssl.client.auth",
            "listener.name.out.scram-sha-256.sasl.jaas.config",
        ] {
            assert_eq!(key_of(&keys::variable(name)).as_deref(), Some(name));
        }
        assert_eq!(key_of("RINGLOG_LOG_LEVEL").as_deref(), Some("ringlog.log.level"));
    }

    #[test]
    fn variables_of_scripts_and_kubernetes_are_ignored_silently() {
        let names = "BIN TEST_CACHE BOOTSTRAP OPTIONS SEED SEEDS CHAOS HOST_NAME VERSION HOME PORT SERVICE_HOST \
                     SERVICE_PORT_KAFKA PORT_9092_TCP_ADDR HTTP_PORT SSL_PORT SASL_SERVICE_HOST";
        for name in names.split(' ') {
            let read =
                environment(&[(&format!("RINGLOG_{name}"), "tcp://10.0.0.1:9092"), ("RINGLOG_LISTEN", "")]);
            assert!(read.entries.is_empty() && read.misspelled.is_empty(), "{name}: {read:?}");
        }
    }

    #[test]
    fn a_typo_gets_a_suggestion() {
        let read = environment(&[
            ("RINGLOG_DATADIR", "d"),
            ("RINGLOG_LOG_DIR", "d"),
            ("RINGLOG_NUM_PARTITION", "3"),
        ]);
        let nearest: Vec<&str> = read.misspelled.iter().map(|(_, nearest)| nearest.as_str()).collect();
        assert_eq!(nearest, ["RINGLOG_DATA_DIR", "RINGLOG_LOG_DIRS", "RINGLOG_NUM_PARTITIONS"]);
        assert_eq!(read.entries, []);
    }
}
