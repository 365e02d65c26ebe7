//! The typed view of the security settings. A broker reads them once, at its start, and never from the metadata.
//!
//! | file | what it does |
//! |---|---|
//! | `options` | the table of settings; which are secret, and which take a listener prefix |
//! | `scope` | reads a setting under a listener's prefixes |
//! | `listeners`, `tls`, `sasl`, `kerberos` | resolve the settings of those subjects |
//! | `resolve` | the whole, and the checks across subjects |
//! | `unused` | valid settings that protect nothing |
//! | `jaas` | parses `sasl.jaas.config` and JAAS files |

pub mod jaas;
pub mod kerberos;
mod listeners;
mod options;
mod resolve;
mod sasl;
mod scope;
mod tls;
mod unused;

pub use listeners::{addresses as listener_addresses, is_loopback};
pub(super) use options::is_per_listener;
pub use options::{ACL_MODE, SECURITY_OPTIONS, is_sensitive};
pub use resolve::OPEN_PEER_PORT;
pub use scope::Invalid;

use crate::cluster::security::Secret;
use crate::cluster::security::acl::AclMode;
use crate::cluster::security::credential::ScramHash;
use crate::cluster::security::throttle::Windows;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Whether a name without a listener prefix is that of a security setting.
pub(super) fn is_security_option(name: &str) -> bool {
    SECURITY_OPTIONS.iter().any(|def| def.name == name)
}

/// The security settings of one broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecurityConfig {
    /// The client listeners. Never empty.
    pub listeners: Vec<ListenerConfig>,
    /// TLS between brokers. `None` is `ringlog.peer.tls=off`.
    pub peer_tls: Option<PeerTlsConfig>,
    /// TLS on the HTTP port.
    pub http_tls: Option<TlsConfig>,
    /// `ringlog.http.token.file`.
    pub http_token_file: Option<PathBuf>,
    /// `ringlog.http.allow.anonymous`.
    pub http_allows_anonymous: bool,
    pub acl: AclConfig,
    pub quota_windows: Windows,
    pub audit: AuditConfig,
    /// `ringlog.bootstrap.user.file`: `NAME=PASSWORD` lines, for the users that a cluster creates once.
    pub bootstrap_user_file: Option<PathBuf>,
    /// `ringlog.login.timeout.ms`: how long a connection may take to authenticate.
    pub login_timeout_ms: u64,
    /// `ringlog.login.connections.max`: how many connections may be unauthenticated.
    pub login_connections_max: usize,
    /// `connection.failed.authentication.delay.ms`.
    pub failed_login_delay_ms: u64,
    /// `ringlog.tls.reload.interval.ms`: how often certificate files are compared.
    pub tls_reload_interval_ms: u64,
}

/// Kafka's `SecurityProtocol`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    Plaintext,
    Ssl,
    SaslPlaintext,
    SaslSsl,
}

impl Protocol {
    pub const ALL: [Protocol; 4] =
        [Protocol::Plaintext, Protocol::Ssl, Protocol::SaslPlaintext, Protocol::SaslSsl];

    /// Kafka's name.
    pub fn name(self) -> &'static str {
        ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"][self as usize]
    }

    /// The protocol with this name, in any case.
    pub fn from_name(name: &str) -> Option<Protocol> {
        Protocol::ALL.into_iter().find(|protocol| protocol.name().eq_ignore_ascii_case(name))
    }

    pub fn has_tls(self) -> bool {
        matches!(self, Protocol::Ssl | Protocol::SaslSsl)
    }

    pub fn has_sasl(self) -> bool {
        matches!(self, Protocol::SaslPlaintext | Protocol::SaslSsl)
    }
}

/// A listener for clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenerConfig {
    /// In upper case.
    pub name: String,
    pub protocol: Protocol,
    /// `HOST:PORT`.
    pub bind: String,
    /// `HOST:PORT`. `None` advertises the bound address.
    pub advertised: Option<String>,
    /// Set if and only if the protocol has TLS.
    pub tls: Option<TlsConfig>,
    /// Set if and only if the protocol has SASL.
    pub sasl: Option<SaslConfig>,
}

impl ListenerConfig {
    /// Set if and only if GSSAPI is enabled.
    pub fn kerberos(&self) -> Option<&kerberos::KerberosConfig> {
        self.sasl.as_ref()?.kerberos.as_ref()
    }

    /// Whether every client must authenticate, with SASL or a certificate.
    fn needs_login(&self) -> bool {
        self.sasl.is_some() || self.tls.as_ref().is_some_and(|tls| tls.client_auth == ClientAuth::Required)
    }
}

/// Where certificates or keys come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PemSource {
    /// A PEM, PKCS#12 or JKS file, and the setting that names it.
    File { setting: String, path: PathBuf, passwords: Passwords },
    /// The value of a setting such as `ssl.keystore.key`. Its line breaks may have been replaced by spaces.
    Inline { setting: String, text: Secret, passwords: Passwords },
}

/// The passwords of a [`PemSource`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Passwords {
    /// `ssl.keystore.password` or `ssl.truststore.password`.
    pub store: Option<Secret>,
    /// `ssl.key.password`.
    pub key: Option<Secret>,
}

impl Passwords {
    /// Those of a keystore. `find` returns the value of a setting.
    pub fn of_keystore(mut find: impl FnMut(&str) -> Option<Secret>) -> Passwords {
        Passwords { store: find("ssl.keystore.password"), key: find("ssl.key.password") }
    }

    /// Those of a truststore.
    pub fn of_truststore(find: impl FnOnce(&str) -> Option<Secret>) -> Passwords {
        Passwords { store: find("ssl.truststore.password"), key: None }
    }
}

/// `ssl.client.auth`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAuth {
    None,
    Requested,
    Required,
}

/// The server side of TLS on one port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsConfig {
    /// The certificate chain. With `ssl.keystore.location` it is the same file as `key`.
    pub certificate: PemSource,
    pub key: PemSource,
    /// The CAs of client certificates. Set unless `client_auth` is `None`.
    pub trust: Option<PemSource>,
    pub client_auth: ClientAuth,
    /// `ssl.principal.mapping.rules`, not yet parsed.
    pub principal_rules: String,
    /// `ssl.enabled.protocols`: `TLSv1.2`, `TLSv1.3` or both.
    pub protocols: Vec<String>,
    /// `ssl.cipher.suites`, by their IANA names. Empty means the defaults.
    pub cipher_suites: Vec<String>,
}

/// The steps by which a running cluster moves to TLS between brokers: `ringlog.peer.tls`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PeerTlsMode {
    /// Accept TLS and plaintext, and dial in plaintext.
    Accept,
    /// Accept both, and dial with TLS.
    Dial,
    /// Use only TLS.
    Require,
}

/// Mutual TLS between brokers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerTlsConfig {
    pub mode: PeerTlsMode,
    pub certificate: PemSource,
    pub key: PemSource,
    /// The brokers' own CA. It never defaults to the clients'.
    pub trust: PemSource,
}

/// A SASL mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    /// RFC 4616.
    Plain,
    /// RFC 7677.
    ScramSha256,
    /// The same with SHA-512.
    ScramSha512,
    /// RFC 7628.
    OAuthBearer,
    /// RFC 4752: Kerberos.
    Gssapi,
}

impl Mechanism {
    /// Every mechanism.
    pub const ALL: [Mechanism; 5] = [
        Mechanism::Plain,
        Mechanism::ScramSha256,
        Mechanism::ScramSha512,
        Mechanism::OAuthBearer,
        Mechanism::Gssapi,
    ];

    /// Its name in settings and in SaslHandshake.
    #[must_use]
    pub fn name(self) -> &'static str {
        ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER", "GSSAPI"][self as usize]
    }

    /// The mechanism with this name, in any case.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Mechanism> {
        Mechanism::ALL.into_iter().find(|mechanism| mechanism.name().eq_ignore_ascii_case(name))
    }
}

/// SASL on one listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SaslConfig {
    /// `sasl.enabled.mechanisms`. Never empty.
    pub mechanisms: Vec<Mechanism>,
    /// `connections.max.reauth.ms`. `None` where it is 0.
    pub reauth_ms_max: Option<u64>,
    /// The `user_NAME` options of PLAIN's `sasl.jaas.config`.
    pub plain_users: BTreeMap<String, Secret>,
    /// `ringlog.sasl.plain.jaas.only`: whether PLAIN refuses all other users.
    pub is_plain_jaas_only: bool,
    /// The SCRAM credentials that PLAIN checks the other users against. Never empty.
    pub plain_hashes: Vec<ScramHash>,
    /// Set if and only if OAUTHBEARER is enabled.
    pub oauth: Option<OAuthConfig>,
    /// Set if and only if GSSAPI is enabled.
    pub kerberos: Option<kerberos::KerberosConfig>,
}

impl SaslConfig {
    /// Whether the SCRAM mechanism with this hash is enabled.
    pub(crate) fn enables(&self, hash: ScramHash) -> bool {
        self.mechanisms.iter().any(|mechanism| mechanism.name() == hash.name())
    }
}

/// The settings `sasl.oauthbearer.*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OAuthConfig {
    /// A `file:`, `https:` or `http:` URL.
    pub jwks_url: String,
    pub jwks_refresh_ms: u64,
    /// `ringlog.oauth.jwks.ca.file`. `None` trusts the system's CAs.
    pub jwks_trust: Option<PemSource>,
    /// Empty admits any issuer: `sasl.oauthbearer.allow.unverified.issuer`.
    pub issuer: String,
    /// Empty admits any audience: `sasl.oauthbearer.allow.unverified.audience`.
    pub audiences: Vec<String>,
    /// The claim that names the principal.
    pub subject_claim: String,
    /// The name or path of the claim that lists the groups.
    pub groups_claim: Option<String>,
    /// Whether a token without that claim is in no group. Otherwise its groups are unknown.
    pub is_groups_claim_optional: bool,
    pub clock_skew_s: u64,
}

/// The part of authorization that is not in the metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AclConfig {
    /// `ringlog.acl.mode` or `authorizer.class.name`. It applies while the metadata holds no mode.
    pub mode: AclMode,
    /// `super.users`, without the `User:` prefix.
    pub super_users: Vec<String>,
    /// `allow.everyone.if.no.acl.found`.
    pub allows_without_acl: bool,
    /// `ringlog.acl.allow.plaintext.peers`.
    pub allows_plaintext_peers: bool,
}

/// The settings `ringlog.audit.*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditConfig {
    /// `ringlog.audit.enable`. `None` is `auto`: on while a listener authenticates or ACLs are not off.
    pub is_enabled: Option<bool>,
    /// `ringlog.audit.file.bytes`.
    pub file_bytes: u64,
    /// `ringlog.audit.files`.
    pub files: usize,
    /// `ringlog.audit.topics`.
    pub topics: Vec<String>,
}

impl AuditConfig {
    /// Whether the reads, writes and searches of a topic are recorded.
    #[inline]
    #[must_use]
    pub fn covers(&self, topic: &str) -> bool {
        self.topics.iter().any(|entry| super::policy::covers(entry, topic))
    }
}
