//! Builds the [`SecurityConfig`], and checks the security settings against each other.

use super::kerberos::RULES;
use super::listeners::{self, Names};
use super::options::ACL_MODE;
use super::scope::{Invalid, Scope};
use super::tls::{self, PEER_TLS};
use super::{AclConfig, AuditConfig, ListenerConfig, PeerTlsMode, Protocol, SecurityConfig};
use crate::cluster::config::listener::{listener_of, listener_option};
use crate::cluster::config::option::parse_bool;
use crate::cluster::config::validate::check_broker_value;
use crate::cluster::config::{Settings, broker_setting};
use crate::cluster::security::acl::AclMode;
use crate::cluster::security::throttle::{Window, Windows};

const AUTHORIZER: &str = "authorizer.class.name";
const SUPER_USERS: &str = "super.users";

/// Kafka's own authorizers, whose semantics Ringlog's ACLs have.
const AUTHORIZERS: [&str; 3] = [
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "kafka.security.authorizer.AclAuthorizer",
    "kafka.security.auth.SimpleAclAuthorizer",
];

/// Why a broker whose peers are not secured must not enforce ACLs.
pub const OPEN_PEER_PORT: &str = "ACLs are enforced, but any host that reaches the peer port could bypass them: set \
    ringlog.peer.tls=require, or ringlog.acl.allow.plaintext.peers=true if a firewall protects that port";

impl Default for SecurityConfig {
    /// One `PLAINTEXT` listener.
    fn default() -> SecurityConfig {
        SecurityConfig::resolve(&Settings::new(), false).expect("the defaults are valid")
    }
}

impl SecurityConfig {
    /// Resolves static settings whose `listeners` are those for clients. `has_open_peer_port` is true if other hosts can
    /// reach the peer port. No file is read.
    ///
    /// # Errors
    /// The settings that cannot be used. Never empty.
    pub fn resolve(settings: &Settings, has_open_peer_port: bool) -> Result<SecurityConfig, Vec<Invalid>> {
        let settings = &valid(settings)?;
        let scope = Scope::broker(settings);
        let names = Names::resolve(settings).map_err(|error| vec![error])?;
        let mut errors = unknown_listeners(settings, &names);
        let mut listeners = listeners::resolve(settings, &names, &mut errors);
        super::sasl::limit_plain_hashes(&mut listeners);
        let peer_tls = tls::peer(settings, &names).map_err(|error| errors.push(error)).unwrap_or_default();
        let http_tls = tls::http(settings).map_err(|error| errors.push(error)).unwrap_or_default();
        let acl = AclConfig {
            mode: acl_mode(&scope).map_err(|error| errors.push(error)).unwrap_or(AclMode::Off),
            super_users: super_users(&scope).map_err(|error| errors.push(error)).unwrap_or_default(),
            allows_without_acl: scope.boolean("allow.everyone.if.no.acl.found"),
            allows_plaintext_peers: scope.boolean("ringlog.acl.allow.plaintext.peers"),
        };
        let config = SecurityConfig {
            listeners,
            peer_tls,
            http_tls,
            http_token_file: scope.find("ringlog.http.token.file").map(|(_, path)| path.into()),
            http_allows_anonymous: scope.boolean("ringlog.http.allow.anonymous"),
            acl,
            quota_windows: quota_windows(&scope),
            audit: AuditConfig {
                is_enabled: parse_bool(scope.text("ringlog.audit.enable")),
                file_bytes: scope.number("ringlog.audit.file.bytes"),
                files: scope.number("ringlog.audit.files") as usize,
                topics: audited_topics(&scope).map_err(|error| errors.push(error)).unwrap_or_default(),
            },
            bootstrap_user_file: scope.find("ringlog.bootstrap.user.file").map(|(_, path)| path.into()),
            login_timeout_ms: scope.number("ringlog.login.timeout.ms"),
            login_connections_max: scope.number("ringlog.login.connections.max") as usize,
            failed_login_delay_ms: scope.number("connection.failed.authentication.delay.ms"),
            tls_reload_interval_ms: scope.number("ringlog.tls.reload.interval.ms"),
        };
        if errors.is_empty() {
            errors.extend(config.broken_promises(&scope, &names, has_open_peer_port));
        }
        errors.dedup();
        if errors.is_empty() { Ok(config) } else { Err(errors) }
    }

    /// Whether ACLs may be enforced: other hosts cannot use the peer port to bypass them, or the operator accepts that.
    pub fn secures_peers(&self, has_open_peer_port: bool) -> bool {
        let requires_tls = self.peer_tls.as_ref().is_some_and(|tls| tls.mode == PeerTlsMode::Require);
        !has_open_peer_port || requires_tls || self.acl.allows_plaintext_peers
    }

    /// Settings that promise a protection which the broker would not have.
    fn broken_promises(&self, scope: &Scope<'_>, names: &Names, has_open_peer_port: bool) -> Vec<Invalid> {
        let mut errors = Vec::new();
        if self.acl.mode == AclMode::Enforce && !self.secures_peers(has_open_peer_port) {
            let setting = if scope.find(ACL_MODE).is_some() { ACL_MODE } else { AUTHORIZER };
            errors.push(Invalid::new(setting, OPEN_PEER_PORT));
        }
        if has_open_peer_port && self.peer_tls.is_none() && scope.find(PEER_TLS).is_none() {
            errors.extend(self.bypassed_by_peers(scope, names).map(|(setting, cause)| {
                let fix = format!("set {PEER_TLS}=require, or {PEER_TLS}=off to accept that");
                Invalid::new(setting, format!("{cause}: {fix}"))
            }));
        }
        if let Some((name, value)) = scope.find("security.protocol")
            && !self.listeners.iter().any(|listener| Protocol::from_name(value) == Some(listener.protocol))
        {
            let reason =
                format!("this setting is for clients: remove it, or set listeners={value}://HOST:PORT");
            errors.push(Invalid::new(name, reason));
        }
        errors
    }

    /// The setting whose protection a plaintext peer port would bypass, and how.
    fn bypassed_by_peers(&self, scope: &Scope<'_>, names: &Names) -> Option<(&'static str, &'static str)> {
        let is_secured = |option: &&str| {
            let protocol = scope.find(option).and_then(|(_, name)| names.protocol(name));
            protocol.is_some_and(|protocol| protocol != Protocol::Plaintext)
        };
        let options = ["inter.broker.listener.name", "security.inter.broker.protocol"];
        if let Some(option) = options.into_iter().find(is_secured) {
            return Some((option, "replication uses the peer listener, which is in plaintext"));
        }
        let needs_login = self.listeners.iter().any(ListenerConfig::needs_login)
            && self.listeners.iter().all(|it| it.needs_login() || listeners::is_loopback(&it.bind));
        let cause =
            "clients must log in, but any host that reaches the peer port could join and read all records";
        needs_login.then_some((listeners::LISTENERS, cause))
    }

    /// Settings that are valid, as in Kafka, but that no listener uses, each with the reason.
    pub fn unused(&self, settings: &Settings) -> Vec<Invalid> {
        let scope = Scope::broker(settings);
        let any = |has: fn(Protocol) -> bool| self.listeners.iter().any(|listener| has(listener.protocol));
        let mut unused = Vec::new();
        if !any(Protocol::has_tls) {
            let set = tls::CERTIFICATE.iter().find_map(|option| scope.find(option));
            unused.extend(
                set.map(|(name, _)| Invalid::new(name, "no listener has the protocol SSL or SASL_SSL")),
            );
        }
        unused.extend(self.misplaced(settings));
        if !any(|protocol| protocol == Protocol::Ssl) && scope.text(tls::CLIENT_AUTH) != "none" {
            let reason =
                "it applies only to SSL listeners; for SASL_SSL set listener.name.<listener>.ssl.client.auth";
            unused.push(Invalid::new(tls::CLIENT_AUTH, reason));
        }
        unused
    }
}

/// Checks the values of the security settings, which a caller of the library may not have done, and drops the others.
fn valid(settings: &Settings) -> Result<Settings, Vec<Invalid>> {
    // Without Kerberos, leftover rules may name a listener that does not exist, as in released versions.
    let has_kerberos = settings.iter().any(|(name, value)| {
        name.ends_with(super::sasl::MECHANISMS) && value.to_ascii_uppercase().contains("GSSAPI")
    });
    let is_read = |option: &str| {
        option.ends_with("listeners")
            || super::is_security_option(option)
            || (has_kerberos && option == RULES)
    };
    let (mut valid, mut errors) = (Settings::new(), Vec::new());
    for (name, value) in settings {
        let Some(def) = broker_setting(name).filter(|def| is_read(def.name)) else { continue };
        errors.extend(check_broker_value(def, value).err().map(|reason| Invalid::new(name, reason)));
        valid.insert(name.clone(), value.clone());
    }
    if errors.is_empty() { Ok(valid) } else { Err(errors) }
}

/// A misspelled listener name would silently leave the listener without the setting.
fn unknown_listeners(settings: &Settings, names: &Names) -> Vec<Invalid> {
    let clients = listeners::addresses(settings);
    let check = |name: &String| {
        let listener = listener_of(name).filter(|_| listener_option(name).is_some())?;
        let is_client = clients.iter().any(|(client, ..)| client.eq_ignore_ascii_case(listener));
        let is_known = is_client || names.is_controller(listener) || names.protocol(listener).is_some();
        let reason =
            format!("there is no listener named {}: correct the name", listener.to_ascii_uppercase());
        (!is_known).then(|| Invalid::new(name, reason))
    };
    settings.keys().filter_map(check).collect()
}

fn acl_mode(scope: &Scope<'_>) -> Result<AclMode, Invalid> {
    let authorizer = scope.find(AUTHORIZER).map(|(_, class)| class);
    if authorizer.is_some_and(|class| !AUTHORIZERS.contains(&class)) {
        let reason = format!(
            "Ringlog loads no Java classes, so this authorizer's rules would not apply: express them as ACLs, and set \
             {ACL_MODE}=enforce instead"
        );
        return Err(Invalid::new(AUTHORIZER, reason));
    }
    Ok(match scope.find(ACL_MODE).map(|(_, mode)| mode) {
        Some("off") => AclMode::Off,
        Some("log") => AclMode::Log,
        None if authorizer.is_none() => AclMode::Off,
        _ => AclMode::Enforce,
    })
}

fn quota_windows(scope: &Scope<'_>) -> Windows {
    let window = |samples, seconds| Window::new(scope.number(samples), scope.number(seconds));
    Windows {
        clients: window("quota.window.num", "quota.window.size.seconds"),
        mutations: window("controller.quota.window.num", "controller.quota.window.size.seconds"),
    }
}

/// An entry that can match no topic, such as a regular expression, would leave topics unaudited without notice.
fn audited_topics(scope: &Scope<'_>) -> Result<Vec<String>, Invalid> {
    const SETTING: &str = "ringlog.audit.topics";
    let entry = |entry: &str| {
        let name = entry.strip_suffix('*').unwrap_or(entry);
        if name == "." || !name.chars().all(|it| it.is_ascii_alphanumeric() || "._-".contains(it)) {
            let reason = format!(
                "`{entry}` is neither a topic nor a prefix followed by *; * alone selects all topics"
            );
            return Err(Invalid::new(SETTING, reason));
        }
        if parse_bool(scope.text("ringlog.audit.enable")) == Some(false) {
            return Err(Invalid::new(SETTING, "it has no effect with ringlog.audit.enable=false"));
        }
        Ok(entry.to_owned())
    };
    crate::cluster::config::split_list(scope.text(SETTING)).map(entry).collect()
}

fn super_users(scope: &Scope<'_>) -> Result<Vec<String>, Invalid> {
    // A name can be a certificate's subject, with commas in it.
    let is_list = |name: &str| {
        name.split([',', ' ']).skip(1).any(|part| crate::cluster::security::Subject::of(part).is_some())
    };
    let name = |item: &str| match item.strip_prefix("User:") {
        Some(name) if !name.is_empty() && name == name.trim_start() && !is_list(name) => Ok(name.to_owned()),
        _ => {
            let reason =
                format!("`{item}` is not User:NAME; separate several with semicolons: User:admin;User:ops");
            Err(Invalid::new(SUPER_USERS, reason))
        }
    };
    scope.text(SUPER_USERS).split(';').map(str::trim).filter(|item| !item.is_empty()).map(name).collect()
}

#[cfg(test)]
mod tests;
