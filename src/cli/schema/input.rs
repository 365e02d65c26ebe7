//! Schema files, versions, references and levels, as users write them.

use std::fmt;
use std::io;
use std::path::Path;
use std::str::FromStr;

use clap::ValueEnum;
use serde::Serialize;
use serde_json::Value;

use ringlog_platform::{input, text};

/// Stops a wrong path early. The registry applies its own limit.
const FILE_MIB_MAX: u64 = 8;
const LEVELS: [&str; 7] =
    ["NONE", "BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE"];

#[derive(ValueEnum, Serialize, Debug, Clone, Copy, PartialEq, Eq)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum Format {
    Avro,
    #[value(alias = "proto")]
    Protobuf,
    Json,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Version {
    Latest,
    Number(i32),
}

/// `NAME=SUBJECT[:VERSION]`.
#[derive(Debug, Clone)]
pub(crate) struct ReferenceArg {
    pub name: String,
    pub subject: String,
    pub version: Version,
}

impl Format {
    pub(super) fn of_file(path: &Path, text: &str) -> Option<Format> {
        match path.extension()?.to_str()?.to_ascii_lowercase().as_str() {
            "avsc" | "avro" => Some(Format::Avro),
            "proto" => Some(Format::Protobuf),
            "json" if is_only_avro(text) => Some(Format::Avro),
            "json" => Some(Format::Json),
            _ => None,
        }
    }
}

/// Avro schemas are often saved as `.json`. None of these shapes is a valid JSON Schema.
fn is_only_avro(text: &str) -> bool {
    let root: Value = serde_json::from_str(text).unwrap_or_default();
    root.is_array()
        || root.is_string()
        || matches!(root["type"].as_str(), Some("record" | "enum" | "fixed" | "map"))
}

impl FromStr for Version {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Version, Self::Err> {
        match text.parse() {
            Ok(number @ 1..) => Ok(Version::Number(number)),
            _ if text.eq_ignore_ascii_case("latest") => Ok(Version::Latest),
            _ => Err("write a number from 1, or latest"),
        }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Version::Latest => f.write_str("latest"),
            Version::Number(number) => number.fmt(f),
        }
    }
}

impl FromStr for ReferenceArg {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<ReferenceArg, Self::Err> {
        let (name, target) = text.split_once('=').unwrap_or_default();
        // A subject may contain colons.
        let versioned =
            target.rsplit_once(':').and_then(|(subject, end)| Some((subject, end.trim().parse().ok()?)));
        let (subject, version) = versioned.unwrap_or((target, Version::Latest));
        match (name.trim(), subject.trim()) {
            ("", _) | (_, "") => {
                Err("write a reference as NAME=SUBJECT[:VERSION], such as money.proto=money:1")
            }
            (name, subject) => {
                Ok(ReferenceArg { name: name.to_owned(), subject: subject.to_owned(), version })
            }
        }
    }
}

pub(crate) fn level(text: &str) -> Result<&'static str, String> {
    let name = text.to_ascii_uppercase().replace('-', "_");
    LEVELS.into_iter().find(|level| *level == name).ok_or_else(|| format!("use one of {}", LEVELS.join(", ")))
}

/// The text of a file, or of standard input for `-`.
pub(super) fn read(path: &Path) -> Result<String, String> {
    let (name, bytes) = match path == Path::new("-") {
        true => ("standard input".to_owned(), input::read(io::stdin(), FILE_MIB_MAX)),
        false => (path.display().to_string(), input::read_file(path, FILE_MIB_MAX)),
    };
    let bytes = bytes.map_err(|error| format!("cannot read {name}: {error}"))?;
    if bytes.starts_with(b"Obj\x01") {
        return Err(format!("{name} holds Avro records; give the file with their schema"));
    }
    let text = text::decode(&bytes).map_err(|error| format!("{name}: {error}"))?;
    if text.trim().is_empty() { Err(format!("{name} is empty; it must hold a schema")) } else { Ok(text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_extension_names_the_format_unless_json_can_only_be_avro() {
        for (name, text, format) in [
            ("A.AVSC", "", Some(Format::Avro)),
            ("a.proto", "", Some(Format::Protobuf)),
            ("a.schema.json", r#"{"type": "string"}"#, Some(Format::Json)),
            ("a.json", r#"{"type": "record"}"#, Some(Format::Avro)),
            ("-", "{}", None),
        ] {
            assert_eq!(Format::of_file(Path::new(name), text), format, "{name}");
        }
    }

    #[test]
    fn names_and_subjects_of_references_may_have_colons() {
        let parse = |text: &str| {
            text.parse().map(|it: ReferenceArg| format!("{}|{}|{}", it.name, it.subject, it.version))
        };
        assert_eq!(parse("urn:a = b:c : 2").unwrap(), "urn:a|b:c|2");
        assert_eq!(parse("a=:.context:b").unwrap(), "a|:.context:b|latest");
        assert!(["a", "a=", "=b", "a=:1"].iter().all(|text| parse(text).is_err()));
    }
}
