//! Kafka client properties, from `--command-config` and `-X`.

use ringlog_machine::cluster::security::Secret;
use ringlog_platform::properties::{self, Invalid, is_misspelling};
use ringlog_platform::providers::{self, Providers};
use ringlog_platform::text::MALFORMED;

/// How the names of the properties that commands read begin. The others may have any value.
const USED: &[&str] = &[
    "bootstrap.servers",
    "client.id",
    "https.ca.",
    "isolation.level",
    "metadata.broker.list",
    "sasl.",
    "security.protocol",
    "ssl.",
];
/// Credentials that only librdkafka has. Its files have no escapes.
const LIBRDKAFKA_CREDENTIALS: &[&str] = &["sasl.username", "sasl.password", "sasl.oauthbearer.client.secret"];

/// The properties that have not been taken yet, in the order in which they were given.
#[derive(Debug, Default)]
pub struct Properties(Vec<(String, Secret)>);

impl Properties {
    /// Parses a file. An error never quotes the text, which may be a password.
    pub fn parse(text: &str) -> Result<Properties, String> {
        let text = text.lines().map(in_java_syntax).collect::<Vec<_>>().join("\n");
        let mut properties = Properties::default();
        for (number, pair) in properties::parse(&text) {
            let cause = match pair {
                Ok((name, value)) if is_used(&name) && is_quoted(&name, &value) => {
                    &format!("{name}: values are not quoted; remove the quotes")
                }
                Ok((name, value)) if is_property(&name, &value) => {
                    properties.add(&name, &value);
                    continue;
                }
                Ok(_) => r"not a client property; write name=value, and end a line that continues with \",
                Err(Invalid::Escape) => r"invalid \uXXXX escape; write a backslash as \\",
                Err(Invalid::Malformed) => MALFORMED,
            };
            return Err(format!("line {number}: {cause}"));
        }
        Ok(properties)
    }

    /// Adds a property, which overrides the earlier ones. As in Kafka, the value is trimmed.
    pub(super) fn add(&mut self, name: &str, value: &str) {
        self.0.retain(|(earlier, _)| earlier != name);
        self.0.push((name.to_owned(), Secret::new(value.trim())));
    }

    /// Removes all properties with one of these names, and returns the last.
    pub(super) fn take_named(&mut self, names: &[&str]) -> Option<(String, Secret)> {
        self.0.extract_if(.., |(name, _)| names.contains(&name.as_str())).last()
    }

    /// The same, but only its value. An empty value unsets a property.
    pub fn take(&mut self, names: &[&str]) -> Option<String> {
        self.take_named(names).map(|(_, value)| value.expose().to_owned()).filter(|value| !value.is_empty())
    }

    /// Like [`Properties::take`], for a property whose default is unsafe if the user meant to set it.
    pub(super) fn take_unless_misspelled(&mut self, name: &str) -> Result<Option<String>, String> {
        match (self.take(&[name]), self.names().into_iter().find(|other| is_misspelling(other, name))) {
            (None, Some(other)) => Err(format!("unknown client property {other}; write {name}")),
            (value, _) => Ok(value),
        }
    }

    /// Fills in values from config providers, and removes their declarations. Any other `${...}` may be part of a password.
    pub(super) fn expand(&mut self) -> Result<(), String> {
        let pairs = self.0.iter().map(|(name, value)| (name.as_str(), value.expose()));
        let providers = Providers::new(pairs, std::env::vars_os());
        self.0.retain(|(name, _)| !providers::is_declaration(name));
        for (name, value) in self.0.iter_mut().filter(|(name, _)| is_used(name)) {
            *value =
                Secret::new(providers.expand(value.expose()).map_err(|why| format!("{name}: {why}"))?.value);
        }
        Ok(())
    }

    /// The names that are left.
    pub fn names(&self) -> Vec<&str> {
        self.0.iter().map(|(name, _)| name.as_str()).collect()
    }
}

fn is_used(name: &str) -> bool {
    USED.iter().any(|start| name.starts_with(start))
}

/// Doubles the backslashes in one of librdkafka's credentials, unless all are escapes that Java would write there.
fn in_java_syntax(line: &str) -> String {
    let is_credential =
        line.split_once('=').is_some_and(|(name, _)| LIBRDKAFKA_CREDENTIALS.contains(&name.trim()));
    let is_escape = |after: &str| match after.as_bytes() {
        [] | [b'=' | b':' | b'#' | b'!' | b' ', ..] => true,
        [b'u', digits @ ..] => digits.get(..4).is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit)),
        _ => false,
    };
    let is_literal = is_credential && !line.replace(r"\\", "").split('\\').skip(1).all(is_escape);
    if is_literal { line.replace('\\', r"\\") } else { line.to_owned() }
}

/// Java takes any line for a property, also a bare password or a line of a PEM block.
fn is_property(name: &str, value: &str) -> bool {
    let is_plausible = if name.contains(|c: char| c.is_ascii_uppercase()) {
        !value.trim_matches('=').is_empty()
    } else {
        name.contains('.') || !value.is_empty()
    };
    is_plausible
        && name.starts_with(|c: char| c.is_ascii_alphabetic())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}

/// Java makes quotes part of the value, which is plausible only for a secret.
fn is_quoted(name: &str, value: &str) -> bool {
    let value = value.trim();
    ['"', '\''].into_iter().any(|quote| value.starts_with(quote) && value.ends_with(quote))
        && !name.ends_with(".password")
        && !name.ends_with(".secret")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use ringlog_platform::text::decode_settings;
    use ringlog_tests::saved::{damaged, forms};

    #[test]
    fn the_last_of_several_synonyms_counts() {
        let mut properties = Properties::parse("# C:\\users\na.b = 1\nc.d: 2,\\\n  3 \nacks=all").unwrap();
        assert_eq!(properties.take(&["c.d", "a.b"]).as_deref(), Some("2,3"));
        assert_eq!(properties.names(), ["acks"]);
    }

    #[test]
    fn a_line_that_is_no_property_is_refused_without_quoting_it() {
        for text in [
            "a.b=1\nhunter2",
            "a.b=1\nHunter2==",
            "ssl.password='1'\nssl.d='hunter2'",
            "a.b=1\nc.d=hunter2\\u",
        ] {
            let error = Properties::parse(text).unwrap_err();
            assert!(error.starts_with("line 2: ") && !error.contains("unter2"), "{error}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn every_form_of_a_file_gives_the_same_password(
            name in "(sasl|ssl\\.key)\\.password",
            separator in "( ?[=:] ?| )",
            password in "[a-z][ -~é日🦀]{0,12}[a-z]",
        ) {
            // As Java writes it, and continued after its first letter.
            let rest = password[1..].replace('\\', r"\\").replace(' ', r"\ ");
            let text = format!("# ¤\n{name}{separator}{}\\\n  {rest}\n! ¤", &password[..1]);
            for file in forms(&text).into_iter().chain([damaged(&text)]) {
                let mut properties = Properties::parse(&decode_settings(&file).unwrap()).unwrap();
                prop_assert_eq!(properties.take(&[&name]), Some(password.clone()));
                prop_assert!(properties.names().is_empty());
            }
        }

        #[test]
        fn a_malformed_key_or_value_names_its_line(before in 0..4usize, at in 0..=21usize) {
            let mut line = "sasl.password=hunter2".to_owned();
            line.insert(at, '¤');
            let file = damaged(&format!("{}{line}\n", "# ¤\n".repeat(before)));
            let error = Properties::parse(&decode_settings(&file).unwrap()).unwrap_err();
            prop_assert_eq!(error, format!("line {}: {MALFORMED}", before + 1));
        }
    }
}
