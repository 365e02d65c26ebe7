//! The broker's static configuration: a file (Java properties or TOML), the environment and the command line, each
//! overriding the one before. Every source yields entries that remember their origin, so that all mistakes can be reported
//! at once, each with its file and line.
//!
//! | file | what it does |
//! |---|---|
//! | `source` | entries, their origin and precedence; problems |
//! | `file` | reads a file and chooses its format |
//! | `properties`, `toml_file` | the two formats |
//! | `environment` | `RINGLOG_*` variables |
//! | `kafka_image` | the variables and files that configure the image `apache/kafka` |
//! | `keys` | the keys that stand for flags of `ringlog start` |
//! | `listeners` | Kafka's lists of listeners |
//! | `settings` | validates entries against the table of settings |
//! | `templates` | placeholders and empty values that a template left behind |
//! | `units` | sizes and durations with units |
//! | `unknown` | unknown keys: ignored or refused |

pub mod environment;
pub mod file;
pub mod kafka_image;
pub mod keys;
pub mod listeners;
mod properties;
pub mod settings;
pub mod source;
pub mod templates;
pub mod toml_file;
mod units;
mod unknown;

use std::fmt;
use std::path::Path;

use ringlog_machine::cluster::config::Settings;
use ringlog_machine::cluster::config::security::SecurityConfig;
use source::{Entries, Entry, Origin, Problem};

/// Why the settings cannot be used: one line with every mistake and its fix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError(String);

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for ConfigError {}

/// Reads the settings of a file, if one is given, and applies `NAME=VALUE` overrides. The environment is not read, and
/// keys that stand for a flag of `ringlog start` are refused: they belong in [`Options`](crate::broker::Options).
///
/// # Errors
/// The file cannot be read, or has one of the mistakes that [`parse`] lists.
pub fn load(file: Option<&Path>, overrides: &[String]) -> Result<Settings, ConfigError> {
    let mut problems = Vec::new();
    let entries = file.map(|path| file::read(path, &mut problems)).transpose();
    let entries = entries.map_err(|problem| ConfigError(problem.to_string()))?;
    with_overrides(entries.unwrap_or_default(), overrides, problems)
}

/// Settings from TOML text and `NAME=VALUE` overrides.
///
/// # Errors
/// Invalid TOML, an override without `=`, an unknown name, an invalid value, or settings that contradict each other.
pub fn parse(text: &str, overrides: &[String]) -> Result<Settings, ConfigError> {
    let mut problems = Vec::new();
    let entries = toml_file::read("<text>", text, &mut problems);
    with_overrides(entries, overrides, problems)
}

/// Checks the bytes of a properties file as `ringlog start` does, apart from the other keys that stand for flags. It opens
/// no file. For fuzzing.
///
/// # Errors
/// One line for each mistake.
pub fn check_properties(bytes: &[u8]) -> Result<Settings, Vec<String>> {
    let whole = Origin::File { path: "<text>".to_owned(), line: None };
    let text =
        ringlog_platform::text::decode_settings(bytes).map_err(|why| vec![whole.problem(why).to_string()])?;
    let (mut entries, mut problems) = (Entries::default(), Vec::new());
    entries.extend(properties::read("<text>", &text, &mut problems));
    let listeners::Listeners { bound, advertised } = listeners::take(&mut entries, &mut problems);
    let mut settings = settings::check(&entries, &mut problems).settings;
    settings.extend(
        [bound.clients, advertised.clients].into_iter().flatten().map(|list| (list.name, list.value)),
    );
    let invalid = SecurityConfig::resolve(&settings, bound.peer.is_some()).err().unwrap_or_default();
    problems.extend(invalid.iter().map(|invalid| settings::locate(&entries, invalid, &whole)));
    if problems.is_empty() { Ok(settings) } else { Err(source::report(problems)) }
}

fn with_overrides(
    file: Vec<Entry>,
    overrides: &[String],
    mut problems: Vec<Problem>,
) -> Result<Settings, ConfigError> {
    let mut entries = Entries::default();
    entries.extend(file);
    for item in overrides {
        match item.split_once('=') {
            Some((name, value)) => entries.extend([Entry::new(name, value, Origin::CommandLine)]),
            None => {
                problems.push(Origin::CommandLine.problem(format!("--set {item}: write it as NAME=VALUE")))
            }
        }
    }
    let checked = settings::check(&entries, &mut problems);
    // The result has no place for warnings.
    problems.extend(checked.strays);
    if problems.is_empty() {
        Ok(checked.settings)
    } else {
        Err(ConfigError(source::report(problems).join("; ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn get(text: &str, overrides: &[&str]) -> Result<Settings, String> {
        let overrides: Vec<String> = overrides.iter().map(|item| (*item).to_owned()).collect();
        parse(text, &overrides).map_err(|error| error.to_string())
    }

    #[test]
    fn dotted_quoted_and_nested_keys_are_one_name() {
        for text in [
            "log.retention.ms = 5",
            "\"log.retention.ms\" = 5",
            "[log.retention]\nms = 5",
            "[log]\nretention.ms = '5'",
        ] {
            assert_eq!(get(text, &[]).unwrap()["log.retention.ms"], "5", "{text}");
        }
    }

    #[test]
    fn overrides_win() {
        let settings =
            get("num.partitions = 3", &["num.partitions=4", "log.cleanup.policy = compact"]).unwrap();
        assert_eq!(settings["num.partitions"], "4");
        assert_eq!(settings["log.cleanup.policy"], "compact");
        assert_eq!(get("num.partitions = 'bad'", &["num.partitions=4"]).unwrap()["num.partitions"], "4");
    }

    #[test]
    fn every_type_of_value() {
        let text = "log.cleanup.policy = ['compact', 'delete']\nlog.cleaner.min.cleanable.ratio = 0.25\n\
                    auto.create.topics.enable = false";
        let settings = get(text, &[]).unwrap();
        assert_eq!(settings["log.cleanup.policy"], "compact,delete");
        assert_eq!(settings["log.cleaner.min.cleanable.ratio"], "0.25");
        assert_eq!(settings["auto.create.topics.enable"], "false");
        assert!(
            get("num.partitions = 1979-05-27", &[])
                .unwrap_err()
                .starts_with("<text>:1: num.partitions: write")
        );
        assert!(get("log.cleanup.policy = [['compact']]", &[]).is_err());
    }

    #[test]
    fn errors_are_one_line_that_helps() {
        let unknown = get("log.retenton.ms = 1", &[]).unwrap_err();
        assert_eq!(
            unknown,
            "<text>:1: Unknown broker config name: log.retenton.ms; the nearest one is log.retention.ms"
        );
        let bad = get("", &["num.partitions=none"]).unwrap_err();
        assert_eq!(bad, "Invalid value none for configuration num.partitions: Not a number of type INT");
        assert_eq!(get("", &["num.partitions"]).unwrap_err(), "--set num.partitions: write it as NAME=VALUE");
        let twice = get("log.retention.ms = 1\n\"log.retention.ms\" = 2", &[]).unwrap_err();
        assert_eq!(twice, "<text>:2: log.retention.ms is already set in line 1: remove one of them");
        for text in ["= 3", "a = ", "max.connections = 1\nmax.connections.per.ip = 2"] {
            let error = get(text, &[]).unwrap_err();
            assert!(error.contains(": invalid TOML: ") && !error.contains('\n'), "{error}");
        }
    }

    #[test]
    fn a_name_that_begins_another_must_be_quoted_and_the_error_says_so() {
        let error = get("max.connections = 1\nmax.connections.per.ip = 2", &[]).unwrap_err();
        assert!(error.contains("put both in quotes"), "{error}");
        let settings = get("'max.connections' = 1\n'max.connections.per.ip' = 2", &[]).unwrap();
        assert_eq!(
            (settings["max.connections"].as_str(), settings["max.connections.per.ip"].as_str()),
            ("1", "2")
        );
    }

    #[test]
    fn a_file_that_cannot_be_read_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("ringlog.toml");
        let error = load(Some(&path), &[]).unwrap_err().to_string();
        assert!(error.contains("ringlog.toml: cannot be read"), "{error}");
        std::fs::write(&path, "num.partitions = 0").unwrap();
        let error = load(Some(&path), &[]).unwrap_err().to_string();
        assert!(
            error.contains("ringlog.toml:1: Invalid value 0 for configuration num.partitions"),
            "{error}"
        );
    }
}
