//! The SASL settings of a listener.

use super::jaas::{self, Jaas};
use super::scope::{Invalid, Scope};
use super::{ListenerConfig, Mechanism, OAuthConfig, PemSource, Protocol, SaslConfig, kerberos};
use crate::cluster::config::{Settings, split_list};
use crate::cluster::security::credential::ScramHash;
use std::collections::BTreeMap;

const GROUPS_CLAIM: &str = "ringlog.oauth.groups.claim.name";
pub(super) const MECHANISMS: &str = "sasl.enabled.mechanisms";
pub(super) const JAAS: &str = "sasl.jaas.config";
const JAAS_ONLY: &str = "ringlog.sasl.plain.jaas.only";

pub(super) fn listener(settings: &Settings, name: &str, protocol: Protocol) -> Result<SaslConfig, Invalid> {
    let listener = Scope::listener(settings, name);
    let mut config = SaslConfig {
        mechanisms: Vec::new(),
        reauth_ms_max: None,
        plain_users: BTreeMap::new(),
        is_plain_jaas_only: false,
        plain_hashes: ScramHash::ALL.to_vec(),
        oauth: None,
        kerberos: None,
    };
    for word in split_list(listener.text(MECHANISMS)) {
        let mechanism =
            Mechanism::from_name(word).ok_or_else(|| listener.invalid(MECHANISMS, unsupported(word)))?;
        let sends_secret = matches!(mechanism, Mechanism::Plain | Mechanism::OAuthBearer);
        if sends_secret && !protocol.has_tls() && !listener.boolean("ringlog.sasl.allow.plaintext") {
            let reason = format!(
                "{word} would send secrets unencrypted on listener {name}: use SASL_SSL or SCRAM, or set \
                 ringlog.sasl.allow.plaintext=true"
            );
            return Err(listener.invalid(MECHANISMS, reason));
        }
        let scope = listener.mechanism(mechanism.name());
        let options = login_module(&scope, mechanism)?.map(|jaas| jaas.options).unwrap_or_default();
        match mechanism {
            Mechanism::Plain => {
                let user = |(option, password): (String, _)| {
                    Some((option.strip_prefix("user_")?.to_owned(), password))
                };
                config.plain_users = options.into_iter().filter_map(user).collect();
                config.is_plain_jaas_only = match listener.find(JAAS_ONLY) {
                    Some(_) => listener.boolean(JAAS_ONLY),
                    None => !config.plain_users.is_empty(),
                };
                if config.is_plain_jaas_only && config.plain_users.is_empty() {
                    let reason = format!(
                        "PLAIN would admit no user on listener {name}: add user_NAME options to its {JAAS}, or set \
                         this to false"
                    );
                    return Err(listener.invalid(JAAS_ONLY, reason));
                }
            }
            Mechanism::OAuthBearer => {
                // Kafka takes the CAs of the JWKS server from the login module's options.
                let trust = options.get("ssl.truststore.location").map(|path| PemSource::File {
                    setting: format!("ssl.truststore.location in {JAAS}"),
                    path: path.expose().into(),
                    passwords: super::Passwords::of_truststore(|name| options.get(name).cloned()),
                });
                config.oauth = Some(oauth(&scope, trust)?);
            }
            Mechanism::Gssapi => config.kerberos = Some(kerberos::listener(&listener, name, options)?),
            Mechanism::ScramSha256 | Mechanism::ScramSha512 => {}
        }
        // A listener has one limit: the shortest of its mechanisms'.
        let reauth_ms = Some(scope.number("connections.max.reauth.ms")).filter(|ms| *ms > 0);
        config.reauth_ms_max = config.reauth_ms_max.into_iter().chain(reauth_ms).min();
        if !config.mechanisms.contains(&mechanism) {
            config.mechanisms.push(mechanism);
        }
    }
    if config.mechanisms.is_empty() {
        return Err(listener.invalid(MECHANISMS, "name at least one mechanism"));
    }
    Ok(config)
}

/// Limits PLAIN to the credentials of the listener's SCRAM mechanisms or, if it has none, of the broker's. Operators change
/// only the credentials of mechanisms that they use, so any other may hold a revoked password.
pub(super) fn limit_plain_hashes(listeners: &mut [ListenerConfig]) {
    let is_in_use =
        |hash: &ScramHash| listeners.iter().flat_map(|it| &it.sasl).any(|sasl| sasl.enables(*hash));
    let of_broker: Vec<_> = ScramHash::ALL.into_iter().filter(is_in_use).collect();
    if of_broker.is_empty() {
        return;
    }
    for sasl in listeners.iter_mut().flat_map(|listener| &mut listener.sasl) {
        let own: Vec<_> = ScramHash::ALL.into_iter().filter(|hash| sasl.enables(*hash)).collect();
        sasl.plain_hashes = if own.is_empty() { of_broker.clone() } else { own };
    }
}

fn unsupported(word: &str) -> String {
    let supported = Mechanism::ALL.map(Mechanism::name).join(", ");
    format!("{word} is not supported: remove it, and move its clients to one of {supported}")
}

/// The mechanism's login module, if one is configured. A custom module may check passwords in ways that Ringlog cannot.
fn login_module(scope: &Scope<'_>, mechanism: Mechanism) -> Result<Option<Jaas>, Invalid> {
    let Some((name, text)) = scope.find(JAAS) else { return Ok(None) };
    let jaas = jaas::parse(text).map_err(|reason| Invalid::new(name, reason))?;
    let module = match mechanism {
        Mechanism::Gssapi => kerberos::LOGIN_MODULE,
        Mechanism::Plain => "org.apache.kafka.common.security.plain.PlainLoginModule",
        Mechanism::OAuthBearer => "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule",
        Mechanism::ScramSha256 | Mechanism::ScramSha512 => {
            "org.apache.kafka.common.security.scram.ScramLoginModule"
        }
    };
    if jaas.module == module {
        return Ok(Some(jaas));
    }
    // Without the mechanism in its name, the setting may be meant for another one.
    if !name.ends_with(&format!(".{}.{JAAS}", mechanism.name().to_ascii_lowercase())) {
        return Ok(None);
    }
    Err(Invalid::new(name, format!("Ringlog loads no Java classes: use the login module {module}")))
}

fn oauth(scope: &Scope<'_>, module_trust: Option<PemSource>) -> Result<OAuthConfig, Invalid> {
    const URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
    const ISSUER: &str = "sasl.oauthbearer.expected.issuer";
    const AUDIENCE: &str = "sasl.oauthbearer.expected.audience";
    let is_required =
        |option: &str| option == URL || !scope.boolean(&option.replace(".expected.", ".allow.unverified."));
    let is_missing = |option: &&str| split_list(scope.text(option)).next().is_none() && is_required(option);
    let missing: Vec<&str> = [URL, ISSUER, AUDIENCE].into_iter().filter(is_missing).collect();
    if !missing.is_empty() {
        let reason = format!(
            "OAUTHBEARER checks a token's signature, issuer and audience: set {}",
            missing.join(" and ")
        );
        return Err(scope.invalid(MECHANISMS, reason));
    }
    let url = scope.text(URL);
    if !["https://", "http://", "file:"].iter().any(|scheme| url.starts_with(scheme)) {
        return Err(scope.invalid(URL, "write a URL that starts with https://, http:// or file:"));
    }
    // Strimzi's `oauth.groups.claim` is a JSONPath, such as `$.groups`.
    let groups_claim = scope.text(GROUPS_CLAIM).strip_prefix("$.").unwrap_or(scope.text(GROUPS_CLAIM));
    if groups_claim.contains(['$', '[', '*']) || groups_claim.starts_with('.') {
        let reason = "write the claim's name, or names joined by dots such as realm_access.roles";
        return Err(scope.invalid(GROUPS_CLAIM, reason));
    }
    Ok(OAuthConfig {
        jwks_url: url.to_owned(),
        jwks_refresh_ms: scope.number("sasl.oauthbearer.jwks.endpoint.refresh.ms"),
        jwks_trust: scope.pem(&["ringlog.oauth.jwks.ca.file"])?.or(module_trust),
        issuer: scope.text(ISSUER).to_owned(),
        audiences: split_list(scope.text(AUDIENCE)).map(str::to_owned).collect(),
        subject_claim: scope.text("sasl.oauthbearer.sub.claim.name").to_owned(),
        groups_claim: (!groups_claim.is_empty()).then(|| groups_claim.to_owned()),
        is_groups_claim_optional: scope.boolean("ringlog.oauth.groups.claim.optional"),
        clock_skew_s: scope.number("sasl.oauthbearer.clock.skew.seconds"),
    })
}
