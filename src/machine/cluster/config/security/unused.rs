//! Valid security settings that protect nothing, because what they configure is turned off.

use super::kerberos::RULES;
use super::listeners::Names;
use super::scope::{Invalid, Scope};
use super::{ACL_MODE, ListenerConfig, Mechanism, SecurityConfig};
use crate::cluster::config::listener::listener_of;
use crate::cluster::config::{Settings, broker_setting, has_effect};
use crate::cluster::security::acl::AclMode;

impl SecurityConfig {
    /// The settings for a listener, a mechanism or the peer port that does not use them.
    pub(super) fn misplaced(&self, settings: &Settings) -> Vec<Invalid> {
        let Ok(names) = Names::resolve(settings) else { return Vec::new() };
        let set = settings.iter().filter(|(name, value)| !value.is_empty() && has_effect(name));
        set.filter_map(|(name, _)| Some(Invalid::new(name, self.why_misplaced(name, &names)?))).collect()
    }

    fn why_misplaced(&self, name: &str, names: &Names) -> Option<String> {
        let (option, named) = (broker_setting(name)?.name, listener_of(name));
        let is_tls = option.starts_with("ssl.") || option.starts_with("ringlog.tls.");
        let is_sasl = option.starts_with("sasl.") || option == "connections.max.reauth.ms";
        let is_for_peers = named.is_some_and(|name| names.is_controller(name));
        if (is_for_peers && is_tls) || option.starts_with("ringlog.peer.tls.") {
            return self.peer_tls.is_none().then(|| "ringlog.peer.tls is off".to_owned());
        }
        let is_named =
            |listener: &&ListenerConfig| named.is_none_or(|name| listener.name.eq_ignore_ascii_case(name));
        let listeners = || self.listeners.iter().filter(is_named);
        let enabled = || listeners().filter_map(|it| it.sasl.as_ref()).flat_map(|sasl| &sasl.mechanisms);
        let after_listener = named.and_then(|_| name.splitn(4, '.').last()).unwrap_or(name);
        let missing = match after_listener.split('.').take(2).find_map(Mechanism::from_name) {
            _ if is_tls && named.is_some() && listeners().all(|it| it.tls.is_none()) => "TLS",
            _ if is_sasl && enabled().next().is_none() => "SASL",
            Some(mechanism) if enabled().all(|it| *it != mechanism) => mechanism.name(),
            None if option == RULES && enabled().all(|it| *it != Mechanism::Gssapi) => "GSSAPI",
            Some(_) if option == RULES => {
                return Some("as in Kafka, it takes no mechanism prefix".to_owned());
            }
            _ => return None,
        };
        let named = named.map(|name| format!(" named {}", name.to_ascii_uppercase())).unwrap_or_default();
        Some(format!("no client listener{named} uses {missing}"))
    }

    /// The static setting that asks for more authorization than `mode`, the one in effect, provides.
    pub fn unenforced(&self, settings: &Settings, mode: AclMode) -> Option<Invalid> {
        if (mode as u8) < (self.acl.mode as u8) {
            let (wanted, mode) = (self.acl.mode.name(), mode.name());
            let reason = format!(
                "the cluster-wide value {mode} overrides {wanted}: run `ringlog cluster config set {ACL_MODE}={wanted}`"
            );
            return Some(Invalid::new(ACL_MODE, reason));
        }
        let options = ["authorizer.class.name", "super.users", "allow.everyone.if.no.acl.found"];
        let (name, _) = options.iter().find_map(|option| Scope::broker(settings).find(option))?;
        (mode == AclMode::Off)
            .then(|| Invalid::new(name, format!("{ACL_MODE} is off, so every request is allowed")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(name: &str, value: &str) -> (SecurityConfig, Settings) {
        let pairs =
            [("listeners", "PLAINTEXT://h:1,SASL_SSL://h:2"), ("ssl.keystore.location", "k"), (name, value)];
        let settings: Settings = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        (SecurityConfig::resolve(&settings, false).unwrap(), settings)
    }

    #[test]
    fn a_setting_for_what_is_turned_off_is_reported() {
        for (name, value, reason) in [
            ("listener.name.plaintext.ssl.client.auth", "required", "named PLAINTEXT uses TLS"),
            ("listener.name.ssl.ssl.client.auth", "required", "named SSL uses TLS"),
            ("listener.name.plaintext.sasl.enabled.mechanisms", "PLAIN", "named PLAINTEXT uses SASL"),
            ("listener.name.sasl_ssl.plain.sasl.jaas.config", "x", "named SASL_SSL uses PLAIN"),
            ("listener.name.sasl_ssl.gssapi.sasl.jaas.config", "x", "named SASL_SSL uses GSSAPI"),
            (RULES, "x", "listener uses GSSAPI"),
            ("listener.name.gone.sasl.kerberos.principal.to.local.rules", "x", "named GONE uses SASL"),
            ("sasl.oauthbearer.expected.issuer", "x", "listener uses OAUTHBEARER"),
            ("listener.name.controller.ssl.client.auth", "required", "ringlog.peer.tls is off"),
            ("ringlog.peer.tls.ca.file", "x", "ringlog.peer.tls is off"),
        ] {
            let (config, settings) = resolve(name, value);
            let found = config.unused(&settings);
            assert!(
                matches!(&found[..], [only] if only.setting == name && only.reason.ends_with(reason)),
                "{found:?}"
            );
        }
        let (config, settings) =
            resolve("listener.name.sasl_ssl.scram-sha-256.connections.max.reauth.ms", "1");
        assert_eq!(config.unused(&settings), []);
    }

    #[test]
    fn only_a_weaker_acl_mode_is_reported() {
        for (name, value, expected) in [
            (ACL_MODE, "enforce", [true, true, false]),
            (ACL_MODE, "off", [false; 3]),
            ("super.users", "User:a", [true, false, false]),
        ] {
            let (config, settings) = resolve(name, value);
            assert_eq!(AclMode::ALL.map(|mode| config.unenforced(&settings, mode).is_some()), expected);
        }
    }
}
