//! `--property`, for the properties that kafka-console-producer and kafka-console-consumer use for keys.

use super::units;

/// One `--property`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Property {
    /// `parse.key` or `print.key`.
    HasKey(bool),
    /// `key.separator`.
    Separator(Vec<u8>),
}

/// Parses a property of `produce`.
pub fn of_producer(text: &str) -> Result<Property, String> {
    parse(text, "parse.key")
}

/// Parses a property of `consume`.
pub fn of_consumer(text: &str) -> Result<Property, String> {
    parse(text, "print.key")
}

fn parse(text: &str, switch: &str) -> Result<Property, String> {
    let (name, value) = units::name_value(text)?;
    if name == switch {
        let has_key = value.to_ascii_lowercase().parse();
        has_key.map(Property::HasKey).map_err(|_| format!("{switch} must be true or false"))
    } else if name == "key.separator" {
        units::separator(&value).map(Property::Separator)
    } else {
        Err(format!("only {switch} and key.separator are supported; for other fields use --format"))
    }
}

/// The separator between key and value, or `None` if lines have no key. As in Kafka, the default is a tab.
pub fn key_separator(properties: &[Property]) -> Option<Vec<u8>> {
    let (mut has_key, mut separator) = (false, &b"\t"[..]);
    for property in properties {
        match property {
            Property::HasKey(value) => has_key = *value,
            Property::Separator(value) => separator = value,
        }
    }
    has_key.then(|| separator.to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn separator(texts: &[&str]) -> Option<Vec<u8>> {
        key_separator(&texts.iter().map(|text| of_producer(text).unwrap()).collect::<Vec<_>>())
    }

    #[test]
    fn the_separator_applies_only_when_keys_are_switched_on() {
        assert_eq!(separator(&["parse.key=true"]), Some(b"\t".to_vec()));
        assert_eq!(separator(&["key.separator==", "parse.key=TRUE"]), Some(b"=".to_vec()));
        assert_eq!(separator(&["key.separator=:"]), None);
        assert_eq!(separator(&["key.separator=:", "parse.key=false"]), None);
    }

    #[test]
    fn other_properties_are_refused() {
        assert!(of_producer("parse.key=yes").is_err() && of_producer("print.key=true").is_err());
        assert!(of_consumer("print.offset=true").unwrap_err().contains("--format"));
    }
}
