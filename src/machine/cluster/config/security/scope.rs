//! Reads settings as one listener sees them: with its prefixes first, then without.

use super::{Passwords, PemSource};
use crate::cluster::config::option::parse_bool;
use crate::cluster::config::{Settings, broker_option};
use crate::cluster::security::Secret;

/// A setting that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Invalid {
    /// The full name of the setting at fault.
    pub setting: String,
    /// The cause and the fix. It never quotes a secret.
    pub reason: String,
}

impl Invalid {
    pub(super) fn new(setting: &str, reason: impl Into<String>) -> Invalid {
        Invalid { setting: setting.to_owned(), reason: reason.into() }
    }
}

impl std::fmt::Display for Invalid {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.setting, self.reason)
    }
}

/// The settings under some prefixes, strongest first.
pub(super) struct Scope<'a> {
    settings: &'a Settings,
    prefixes: Vec<String>,
}

impl<'a> Scope<'a> {
    /// The settings without a prefix.
    pub(super) fn broker(settings: &'a Settings) -> Scope<'a> {
        Scope { settings, prefixes: vec![String::new()] }
    }

    /// Only the settings with this listener's prefix.
    pub(super) fn listener_only(settings: &'a Settings, name: &str) -> Scope<'a> {
        Scope { settings, prefixes: vec![format!("listener.name.{}.", name.to_ascii_lowercase())] }
    }

    /// This listener's settings over the broker's.
    pub(super) fn listener(settings: &'a Settings, name: &str) -> Scope<'a> {
        let mut scope = Scope::listener_only(settings, name);
        scope.prefixes.push(String::new());
        scope
    }

    /// A mechanism's settings over those of this listener.
    pub(super) fn mechanism(&self, name: &str) -> Scope<'a> {
        let own = format!("{}{}.", self.prefixes[0], name.to_ascii_lowercase());
        Scope { settings: self.settings, prefixes: [&[own], &self.prefixes[..]].concat() }
    }

    fn under(&self, prefix: &str, option: &str) -> Option<(&'a str, &'a str)> {
        let (name, value) = self.settings.get_key_value(&format!("{prefix}{option}"))?;
        Some((name.as_str(), value.trim())).filter(|(_, value)| !value.is_empty())
    }

    /// The full name and the value of the setting in effect. An empty value counts as not set.
    pub(super) fn find(&self, option: &str) -> Option<(&'a str, &'a str)> {
        self.prefixes.iter().find_map(|prefix| self.under(prefix, option))
    }

    /// The value or the default; empty if there is neither.
    pub(super) fn text(&self, option: &str) -> &'a str {
        let default = || broker_option(option).expect("the option is in the table").default;
        self.find(option).map(|(_, value)| value).or_else(default).unwrap_or_default()
    }

    /// An error in the setting in effect.
    pub(super) fn invalid(&self, option: &str, reason: impl Into<String>) -> Invalid {
        Invalid::new(self.find(option).map_or(option, |(name, _)| name), reason)
    }

    pub(super) fn number(&self, option: &str) -> u64 {
        self.text(option).parse().expect("the value passed its check")
    }

    pub(super) fn boolean(&self, option: &str) -> bool {
        parse_bool(self.text(option)).expect("the value passed its check")
    }

    /// The passwords for the store that a setting names. Those without a prefix apply in every scope.
    fn passwords(&self, setting: &str) -> Passwords {
        let find =
            |option: &str| self.find(option).or(self.under("", option)).map(|(_, value)| Secret::new(value));
        match setting.contains("ssl.truststore.") || setting.ends_with(".ca.file") {
            true => Passwords::of_truststore(find),
            false => Passwords::of_keystore(find),
        }
    }

    /// The PEM source that one of these alternatives names, under the strongest prefix that has any.
    pub(super) fn pem(&self, options: &[&str]) -> Result<Option<PemSource>, Invalid> {
        for prefix in &self.prefixes {
            let mut set = options.iter().filter_map(|option| self.under(prefix, option));
            let Some((name, value)) = set.next() else { continue };
            if let Some((other, _)) = set.next() {
                return Err(Invalid::new(name, format!("{other} is set too: remove one of them")));
            }
            let (setting, passwords) = (name.to_owned(), self.passwords(name));
            return Ok(Some(match super::is_sensitive(name) {
                true => PemSource::Inline { setting, text: Secret::new(value), passwords },
                false => PemSource::File { setting, path: value.into(), passwords },
            }));
        }
        Ok(None)
    }
}
