//! `RINGLOG_*` environment variables: a flag or a setting in upper case, with `_` for `-` and `.`.
//!
//! Scripts, the client commands and Kubernetes use the same prefix, so an unknown variable is not an error. The `KAFKA_*`
//! variables that configure Kafka's container images are reported. A variable that was meant to secure the broker, and is
//! not read, stops the start.

use super::keys::{self, FLAGS};
use super::settings;
use super::source::{Entries, Entry, Origin, Problem};
use super::unknown::asks_for_security;
use ringlog_machine::cluster::config::{broker_setting, kafka, split_list};
use std::ffi::OsString;
use std::path::PathBuf;

/// The security variables of the client commands.
const CLIENT_VARIABLES: [&str; 2] = ["RINGLOG_SASL_PASSWORD", "RINGLOG_SASL_TOKEN"];

/// What the environment configures.
#[derive(Debug, Default)]
pub struct Environment {
    /// `RINGLOG_CONFIG`.
    pub file: Option<PathBuf>,
    pub entries: Vec<Entry>,
    /// Unknown variables that look like typos, each with the nearest known one.
    pub misspelled: Vec<(String, String)>,
}

/// Reads the variables. An empty one counts as not set.
pub fn read(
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
pub(super) fn is_service_link(suffix: &str) -> bool {
    let words = format!("_{suffix}_");
    let is_port = |after: &str| after.chars().next().is_none_or(|c| c.is_ascii_digit());
    let is_link = words.ends_with("_SERVICE_HOST_")
        || words.contains("_SERVICE_PORT_")
        || words.split("_PORT_").skip(1).any(is_port);
    // A listener can have any name.
    is_link && !suffix.starts_with("LISTENER_NAME_")
}

/// A variable that seems to be meant for the broker, but is not read.
#[derive(Debug, PartialEq, Eq)]
pub struct Unread {
    pub variable: String,
    pub is_security: bool,
    pub fix: String,
}

/// The `KAFKA_*` variables that name a setting with an effect, and those of both prefixes that ask for security and have no effect.
/// Those that were meant to secure the broker go to `problems` instead. `entries` must still have their references to
/// config providers.
pub fn unread(
    variables: &[(OsString, OsString)],
    entries: &Entries,
    problems: &mut Vec<Problem>,
) -> Vec<Unread> {
    let check = |(variable, value): &(OsString, OsString)| {
        let (variable, value) = (variable.to_str()?, value.to_string_lossy());
        let suffix =
            ["KAFKA_CFG_", "KAFKA_", "RINGLOG_"].iter().find_map(|prefix| variable.strip_prefix(prefix))?;
        // Kafka's images write `_` as `__`, and `-` as `___`.
        let name = suffix.replace("___", "_").replace("__", "_");
        let own = format!("RINGLOG_{name}");
        let key = key_of(&own, &name);
        let reference = format!(":{variable}}}");
        let is_read = (variable.starts_with("RINGLOG_") && key_of(variable, suffix).is_some())
            || CLIENT_VARIABLES.contains(&variable)
            || entries.iter().any(|entry| entry.value.contains(&reference))
            // A script has written the variable into the file.
            || key.as_ref().and_then(|key| entries.get(key)).is_some_and(|it| it.value == value.trim());
        if is_read || value.is_empty() || is_service_link(suffix) {
            return None;
        }
        let has_jaas_file = value.contains("java.security.auth.login.config");
        let is_security = has_jaas_file || secures(suffix, &value);
        let fix = match key.as_ref().filter(|key| settings::is_used(key)) {
            _ if variable == "KAFKA_OPTS" && has_jaas_file => {
                "move the entries of the JAAS file into sasl.jaas.config, and remove it".to_owned()
            }
            Some(_) => format!("rename it to {own}"),
            None if is_security => match nearest(variable, suffix) {
                Some(nearest) => format!("rename it to {nearest}"),
                None => "use a setting from docs/reference/options.md instead".to_owned(),
            },
            None => return None,
        };
        if is_security && is_for_broker(variable, suffix, key.as_deref(), &value) {
            problems.push(Origin::Environment(variable.to_owned()).problem(format!(
                "it asks for security, but `ringlog start` does not read it: {fix}; unset it if it is not for this broker"
            )));
            return None;
        }
        Some(Unread { variable: variable.to_owned(), is_security, fix })
    };
    variables.iter().filter_map(check).collect()
}

/// Whether a variable or a key with this value asks for security.
pub(super) fn secures(name: &str, value: &str) -> bool {
    let has_secured_listener =
        ["SSL://", "SASL_PLAINTEXT://"].iter().any(|it| value.to_ascii_uppercase().contains(it));
    has_secured_listener || (asks_for_security(name) && !protects_nothing(value))
}

/// Whether a value only turns security off, or maps protocols to themselves as Kafka's default does.
fn protects_nothing(value: &str) -> bool {
    split_list(&value.to_ascii_uppercase()).all(|item| match item.split_once(':') {
        Some((name, protocol)) => protocol == "PLAINTEXT" || protocol == name,
        None => ["PLAINTEXT", "NONE", "FALSE"].contains(&item),
    })
}

/// Whether a variable would configure a Kafka broker, or misspells one of Ringlog's. Applications and scripts use the same
/// prefixes for their own credentials, as in `KAFKA_SASL_USERNAME`.
fn is_for_broker(variable: &str, suffix: &str, key: Option<&str>, value: &str) -> bool {
    if variable.starts_with("RINGLOG_") {
        return suffix.starts_with("LISTENER") || nearest(variable, suffix).is_some();
    }
    match key {
        Some("security.protocol") => false,
        Some(key) if key.starts_with("ringlog.") => suffix.starts_with("RINGLOG_"),
        Some(key) => settings::is_used(key) || kafka::refusal(key, value).is_some(),
        None => suffix == "OPTS" || (suffix.starts_with("SSL_") && suffix.ends_with("STORE_FILENAME")),
    }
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
    let keys = || rest.match_indices('.').map(key);
    // Settings come first: the end of a listener's name can look like an ignored family, such as `share.`.
    let known =
        keys().find(|key| broker_setting(key).is_some()).or_else(|| keys().find(|key| kafka::is_known(key)));
    known.unwrap_or_else(|| format!("listener.name.{rest}"))
}

/// The known variable that differs by a few letters, if there is one.
fn nearest(variable: &str, suffix: &str) -> Option<String> {
    let flags = FLAGS.iter().map(|(flag, _)| *flag).chain(["config"]).map(str::to_owned);
    let known = flags.chain(settings::names()).map(|name| keys::variable(&name));
    let distance_max = (suffix.len() / 4).min(3);
    let known = known.filter(|known| known.len().abs_diff(variable.chars().count()) <= distance_max);
    let (distance, nearest) =
        known.map(|known| (strsim::damerau_levenshtein(&known, variable), known)).min()?;
    (distance <= distance_max).then_some(nearest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringlog_machine::cluster::config::BROKER_OPTIONS;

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
            "listener.name.node_port.ssl.client.auth",
            "listener.name.service_port_9094.max.connections",
            "listener.name.data_share.ssl.client.auth",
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
    fn variables_that_are_meant_for_the_broker_and_not_read_are_reported() {
        let mut entries = Entries::default();
        entries.extend([Entry::new("super.users", "${env:KAFKA_SUPER_USERS}", Origin::CommandLine)]);
        entries.extend([Entry::new("sasl.enabled.mechanisms", "PLAIN", Origin::CommandLine)]);
        for (variable, value, expected) in [
            ("KAFKA_CFG_SSL_CLIENT_AUTH", "required", "refused"),
            ("KAFKA_LISTENERS", "sasl_ssl://:9093", "refused"),
            ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "A:PLAINTEXT,B:SASL_PLAINTEXT", "refused"),
            ("KAFKA_LISTENER_NAME_SASL__SSL_SCRAM___SHA___256_SASL_JAAS_CONFIG", "x", "refused"),
            ("KAFKA_AUTHORIZER_CLASS_NAME", "x", "refused"),
            ("KAFKA_RINGLOG_ACL_MODE", "enforce", "refused"),
            ("KAFKA_SSL_KEYSTORE_FILENAME", "x", "refused"),
            ("KAFKA_SASL_ENABLED_MECHANISMS", "GSSAPI", "refused"),
            ("KAFKA_OPTS", "-Djava.security.auth.login.config=jaas.conf", "refused"),
            ("RINGLOG_LISTENER_NODE_PORT_SSL_CLIENT_AUTH", "required", "refused"),
            ("RINGLOG_ACLS_MODE", "enforce", "refused"),
            ("KAFKA_SASL_USERNAME", "x", "security"),
            ("KAFKA_SASL_MECHANISM", "PLAIN", "security"),
            ("KAFKA_SECURITY_PROTOCOL", "SASL_SSL", "security"),
            ("KAFKA_TLS_CA_FILE", "x", "security"),
            ("RINGLOG_USER", "ringlog", "security"),
            ("KAFKA_NUM_PARTITIONS", "3", "ignored"),
            ("KAFKA_LISTENER_SECURITY_PROTOCOL_MAP", "A:PLAINTEXT,SSL:SSL", "ignored"),
            ("KAFKA_SASL_ENABLED_MECHANISMS", "PLAIN", ""),
            ("KAFKA_SUPER_USERS", "User:admin", ""),
            ("KAFKA_HEAP_OPTS", "-Xmx1g", ""),
            ("KAFKA_SERVICE_PORT_TLS", "9093", ""),
            ("RINGLOG_SSL_PORT_9093_TCP_PROTO", "tcp", ""),
            ("RINGLOG_SASL_PASSWORD", "x", ""),
            ("RINGLOG_ACL_MODE", "enforce", ""),
        ] {
            let mut problems = Vec::new();
            let found = match unread(&[(variable.into(), value.into())], &entries, &mut problems).pop() {
                Some(Unread { is_security: true, .. }) => "security",
                Some(_) => "ignored",
                None if problems.is_empty() => "",
                None => "refused",
            };
            assert_eq!(found, expected, "{variable}={value}");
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
