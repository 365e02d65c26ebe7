//! The Kerberos settings of a listener, and the options of `Krb5LoginModule`, which commands read too.

use super::sasl::{JAAS, MECHANISMS};
use super::scope::{Invalid, Scope};
use crate::cluster::config::option::{Kind, OptionDef};
use crate::cluster::security::Secret;
use std::collections::BTreeMap;

pub const LOGIN_MODULE: &str = "com.sun.security.auth.module.Krb5LoginModule";
pub const RULES: &str = "sasl.kerberos.principal.to.local.rules";
const DEFAULT_KEYTAB: &str = "/etc/krb5.keytab";

/// Released versions store this setting in the metadata, so that still succeeds. Only the static value applies.
pub(in crate::cluster::config) const RULES_OPTION: OptionDef = OptionDef::new(
    RULES,
    Kind::List,
    "DEFAULT",
    "Rules that turn a Kerberos principal into a user name. A value that is set at runtime is stored, but never applied.",
)
.per_broker();

/// Options that only tune how Java obtains and keeps its tickets.
const JAVA_OPTIONS: [&str; 8] = [
    "client",
    "debug",
    "doNotPrompt",
    "isInitiator",
    "refreshKrb5Config",
    "renewTGT",
    "renewTicket",
    "storeKey",
];

/// GSSAPI on one listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KerberosConfig {
    /// The service principal. Tickets for the keytab's other principals are refused.
    pub principal: String,
    pub keytab: String,
    /// [`RULES`], not yet parsed.
    pub rules: String,
}

/// The options of `Krb5LoginModule`.
#[derive(Debug)]
pub struct ModuleOptions {
    pub principal: Option<String>,
    /// The path of the keytab, if one is used.
    pub keytab: Option<String>,
    pub uses_ticket_cache: bool,
    pub ticket_cache: Option<String>,
    pub service_name: Option<String>,
}

impl ModuleOptions {
    /// Removes the options that it knows.
    pub fn take(options: &mut BTreeMap<String, Secret>) -> ModuleOptions {
        options.retain(|name, _| !JAVA_OPTIONS.contains(&name.as_str()));
        let mut take =
            |name| options.remove(name).map(|it| it.expose().to_owned()).filter(|it| !it.is_empty());
        let is_true = |value: String| value.eq_ignore_ascii_case("true");
        let keytab = match (take("useKeyTab").map(is_true), take("keyTab")) {
            (Some(false), _) | (None, None) => None,
            (_, name) => Some(keytab_path(name.as_deref().unwrap_or(DEFAULT_KEYTAB)).to_owned()),
        };
        ModuleOptions {
            principal: take("principal"),
            keytab,
            uses_ticket_cache: take("useTicketCache").is_some_and(is_true),
            ticket_cache: take("ticketCache"),
            service_name: take("serviceName"),
        }
    }
}

/// The name of a keytab without the optional prefix `FILE:`.
pub fn keytab_path(name: &str) -> &str {
    name.split_once(':').filter(|(kind, _)| kind.eq_ignore_ascii_case("file")).map_or(name, |(_, path)| path)
}

pub(super) fn listener(
    scope: &Scope<'_>,
    name: &str,
    mut options: BTreeMap<String, Secret>,
) -> Result<KerberosConfig, Invalid> {
    let form = "useKeyTab=true keyTab=\"FILE\" principal=\"kafka/HOST@REALM\"";
    if options.is_empty() {
        let setting = format!("listener.name.{}.gssapi.{JAAS}", name.to_ascii_lowercase());
        let reason = format!("GSSAPI needs a keytab: set {setting}={LOGIN_MODULE} required {form};");
        return Err(scope.invalid(MECHANISMS, reason));
    }
    let options = ModuleOptions::take(&mut options);
    let (Some(principal), Some(keytab)) = (options.principal, options.keytab) else {
        return Err(scope.mechanism("gssapi").invalid(JAAS, format!("a broker needs the options {form}")));
    };
    // Kafka does not read the rules under a mechanism's prefix.
    Ok(KerberosConfig { principal, keytab, rules: scope.text(RULES).to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::config::security::jaas;

    #[test]
    fn only_unknown_options_are_left() {
        let text = "M required useTicketCache=true renewTGT=true doNotPrompt=true keytab=x;";
        let mut options = jaas::parse(text).unwrap().options;
        assert!(ModuleOptions::take(&mut options).uses_ticket_cache);
        assert_eq!(options.into_keys().collect::<Vec<String>>(), ["keytab"]);
    }
}
