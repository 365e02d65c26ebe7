//! The JAAS file that `KAFKA_OPTS` gives to the JVM. Its entries are defaults for the `sasl.jaas.config` settings.

use super::defaults::{listeners, set_default};
use super::{Files, Warning};
use crate::config::source::{Entries, Origin, Problem};
use ringlog_machine::cluster::config::security::jaas::{self, FileEntry};
use ringlog_machine::cluster::config::security::kerberos;
use std::ffi::OsString;

const OPTIONS: &str = "KAFKA_OPTS";
const PROPERTY: &str = "java.security.auth.login.config=";
const SECTION: &str = "KafkaServer";

/// Reads the file, if the variables name one.
pub(super) fn read(
    files: Files<'_>,
    variables: &[(OsString, OsString)],
    given: &mut Entries,
    problems: &mut Vec<Problem>,
    warnings: &mut Vec<Warning>,
) {
    let options =
        variables.iter().find(|(name, _)| name == OPTIONS).map(|(_, value)| value.to_string_lossy());
    let Some(path) = options.as_deref().and_then(path_in) else { return };
    let text =
        files.read_settings(path).map_err(|why| Origin::KafkaVariable(OPTIONS.to_owned()).problem(why));
    let parse =
        |text: String| jaas::parse_file(&text).map_err(|(line, why)| Origin::line(path, line).problem(why));
    match text.and_then(parse) {
        Ok(entries) => apply(path, &entries, given, problems, warnings),
        Err(problem) => problems.push(problem),
    }
}

/// The JVM uses the last value of a property, which can be a URL and can follow a second `=`.
fn path_in(options: &str) -> Option<&str> {
    let (_, value) = options.split_whitespace().rev().find_map(|option| option.split_once(PROPERTY))?;
    let value = value.trim_start_matches('=').trim_matches(['"', '\'']);
    Some(value.strip_prefix("file://").or(value.strip_prefix("file:")).unwrap_or(value))
}

/// The mechanism for which the broker needs an entry. SCRAM's and OAUTHBEARER's hold only Kafka's own login to other
/// brokers, apart from a truststore.
fn mechanism_of(entry: &FileEntry) -> Result<Option<&'static str>, &'static str> {
    let class = entry.module.strip_prefix("org.apache.kafka.").and_then(|name| name.rsplit('.').next());
    match class {
        Some("PlainLoginModule") => Ok(Some("plain")),
        Some("OAuthBearerLoginModule") if entry.value.expose().contains("ssl.truststore.") => {
            Ok(Some("oauthbearer"))
        }
        Some("OAuthBearerLoginModule" | "ScramLoginModule") => Ok(None),
        _ if entry.module == kerberos::LOGIN_MODULE => Ok(Some("gssapi")),
        _ => Err("the login module is not supported: use GSSAPI, PLAIN, SCRAM or OAUTHBEARER"),
    }
}

fn apply(
    path: &str,
    entries: &[FileEntry],
    given: &mut Entries,
    problems: &mut Vec<Problem>,
    warnings: &mut Vec<Warning>,
) {
    // A listener's own section comes before KafkaServer, and so overrides it.
    let own = entries.iter().filter_map(|it| Some((Some(it.section.strip_suffix(".KafkaServer")?), it)));
    let shared = entries.iter().filter(|it| it.section == SECTION).map(|it| (None, it));
    let used: Vec<(Option<&str>, &FileEntry)> = own.chain(shared).collect();
    if used.is_empty() {
        let message = format!("{path} has no entry in a section {SECTION}, so it has no effect");
        warnings
            .push(Warning::new(message, format!("correct the section's name, or remove it from {OPTIONS}")));
    }
    for (index, (listener, entry)) in used.iter().enumerate() {
        let (origin, value) = (Origin::line(path, entry.line), entry.value.expose());
        let mechanism = mechanism_of(entry).map_err(|why| problems.push(origin.problem(why)));
        let Ok(Some(mechanism)) = mechanism else { continue };
        if used[..index].iter().any(|(_, it)| it.section == entry.section && it.module == entry.module) {
            let message = origin.problem("ignoring a second entry of this login module").to_string();
            warnings.push(Warning::new(message, "move its options into the first one"));
        }
        let key = |listener: &str| {
            format!("listener.name.{}.{mechanism}.sasl.jaas.config", listener.to_ascii_lowercase())
        };
        if mechanism == "plain" {
            set_default(given, &listener.map_or_else(|| "sasl.jaas.config".to_owned(), key), value, &origin);
            continue;
        }
        for (name, protocol) in listeners(given) {
            if protocol.has_sasl() && listener.is_none_or(|own| own.eq_ignore_ascii_case(&name)) {
                set_default(given, &key(&name), value, &origin);
                // Kafka's default mechanism.
                if mechanism == "gssapi" {
                    set_default(given, "sasl.enabled.mechanisms", "GSSAPI", &origin);
                }
            }
        }
    }
}
