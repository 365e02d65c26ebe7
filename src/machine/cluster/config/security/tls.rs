//! The TLS settings of client listeners, the peer port and the HTTP port.

use super::listeners::{LISTENERS, Names, PROTOCOL_MAP};
use super::scope::{Invalid, Scope};
use super::{ClientAuth, PeerTlsConfig, PeerTlsMode, Protocol, TlsConfig};
use crate::cluster::config::{Settings, split_list};

pub(super) const PEER_TLS: &str = "ringlog.peer.tls";
pub(super) const CLIENT_AUTH: &str = "ssl.client.auth";

// The alternative settings for each PEM source.
pub(super) const CERTIFICATE: &[&str] =
    &["ringlog.tls.cert.file", "ssl.keystore.certificate.chain", "ssl.keystore.location"];
const KEY: &[&str] = &["ringlog.tls.key.file", "ssl.keystore.key", "ssl.keystore.location"];
const TRUST: &[&str] = &["ringlog.tls.ca.file", "ssl.truststore.certificates", "ssl.truststore.location"];

const VERSIONS: [&str; 2] = ["TLSv1.2", "TLSv1.3"];
/// Older Kafka files list these beside the current ones.
const OLD_VERSIONS: [&str; 4] = ["SSLv2Hello", "SSLv3", "TLSv1", "TLSv1.1"];

pub(super) fn listener(settings: &Settings, name: &str, protocol: Protocol) -> Result<TlsConfig, Invalid> {
    let scope = Scope::listener(settings, name);
    let missing = |what: &str| {
        let reason = format!(
            "listener {name} uses TLS, but has no {what}: set ringlog.tls.cert.file and ringlog.tls.key.file, or \
             ssl.keystore.location; `ringlog tls init` creates them"
        );
        Invalid::new(LISTENERS, reason)
    };
    let certificate = scope.pem(CERTIFICATE)?.ok_or_else(|| missing("certificate"))?;
    let key = scope.pem(KEY)?.ok_or_else(|| missing("private key"))?;
    // As in Kafka, where SASL clients of a broker that also has a listener with mutual TLS have no certificate.
    let auth_scope = if protocol.has_sasl() {
        Scope::listener_only(settings, name)
    } else {
        Scope::listener(settings, name)
    };
    let client_auth = client_auth(auth_scope.text(CLIENT_AUTH));
    let trust = if client_auth == ClientAuth::None { None } else { scope.pem(TRUST)? };
    if client_auth != ClientAuth::None && trust.is_none() {
        let reason = "client certificates need a CA: set ringlog.tls.ca.file or ssl.truststore.location";
        return Err(scope.invalid(CLIENT_AUTH, reason));
    }
    // SASL decides the principal, so a certificate that matches no rule is no reason to refuse the client.
    let rules = if protocol.has_sasl() { "DEFAULT" } else { scope.text("ssl.principal.mapping.rules") };
    Ok(TlsConfig {
        certificate,
        key,
        trust,
        client_auth,
        principal_rules: rules.to_owned(),
        protocols: versions(&scope)?,
        cipher_suites: split_list(scope.text("ssl.cipher.suites")).map(str::to_owned).collect(),
    })
}

fn client_auth(word: &str) -> ClientAuth {
    match word {
        "none" => ClientAuth::None,
        "requested" => ClientAuth::Requested,
        _ => ClientAuth::Required,
    }
}

fn versions(scope: &Scope<'_>) -> Result<Vec<String>, Invalid> {
    const OPTION: &str = "ssl.enabled.protocols";
    let current: Vec<&str> =
        split_list(scope.text(OPTION)).filter(|name| !OLD_VERSIONS.contains(name)).collect();
    if current.is_empty() || current.iter().any(|name| !VERSIONS.contains(name)) {
        return Err(scope.invalid(OPTION, "write TLSv1.2, TLSv1.3 or both, separated by a comma"));
    }
    Ok(current.into_iter().map(str::to_owned).collect())
}

pub(super) fn http(settings: &Settings) -> Result<Option<TlsConfig>, Invalid> {
    const OPTIONS: [&str; 3] =
        ["ringlog.http.tls.cert.file", "ringlog.http.tls.key.file", "ringlog.http.tls.ca.file"];
    const AUTH: &str = "ringlog.http.tls.client.auth";
    let scope = Scope::broker(settings);
    let client_auth = client_auth(scope.text(AUTH));
    let verifies = client_auth != ClientAuth::None;
    let Some(cause) =
        OPTIONS.into_iter().find(|name| scope.find(name).is_some()).or(verifies.then_some(AUTH))
    else {
        return Ok(None);
    };
    let required = |option: &str| {
        scope.pem(&[option])?.ok_or_else(|| Invalid::new(cause, format!("HTTPS also needs {option}: set it")))
    };
    Ok(Some(TlsConfig {
        certificate: required(OPTIONS[0])?,
        key: required(OPTIONS[1])?,
        trust: verifies.then(|| required(OPTIONS[2])).transpose()?,
        client_auth,
        principal_rules: "DEFAULT".to_owned(),
        protocols: VERSIONS.map(str::to_owned).into(),
        cipher_suites: Vec::new(),
    }))
}

/// TLS between brokers. It never takes the settings of the client listeners: a client's certificate must not pass as a
/// broker's.
pub(super) fn peer(settings: &Settings, names: &Names) -> Result<Option<PeerTlsConfig>, Invalid> {
    let scope = Scope::broker(settings);
    let secured = names.controllers.iter().find_map(|name| {
        Some((name, names.protocol(name).filter(|protocol| *protocol != Protocol::Plaintext)?))
    });
    let (mode, cause) = match (scope.find(PEER_TLS).map(|(_, mode)| mode), secured) {
        (None | Some("off"), None) => return Ok(None),
        (None, Some((_, protocol))) if protocol.has_tls() => (PeerTlsMode::Require, PROTOCOL_MAP),
        (None | Some("off"), Some((name, protocol))) => {
            let reason = format!(
                "the controller listener {name} uses {}, but brokers authenticate each other only with certificates: \
                 set {PEER_TLS}=require, or map it to PLAINTEXT",
                protocol.name()
            );
            return Err(Invalid::new(PROTOCOL_MAP, reason));
        }
        (Some("accept"), _) => (PeerTlsMode::Accept, PEER_TLS),
        (Some("dial"), _) => (PeerTlsMode::Dial, PEER_TLS),
        (Some(_), _) => (PeerTlsMode::Require, PEER_TLS),
    };
    let controller = secured.map(|(name, _)| name).or(names.controllers.first());
    let controller = controller.map_or_else(|| "controller".to_owned(), |name| name.to_ascii_lowercase());
    let required = |file: &str, kafka: &[&str]| {
        let own = format!("{PEER_TLS}.{file}.file");
        let source = match scope.pem(&[&own])? {
            None => Scope::listener_only(settings, &controller).pem(kafka)?,
            source => source,
        };
        source.ok_or_else(|| {
            let reason = format!(
                "TLS between brokers has its own certificates and CA: set {own} or listener.name.{controller}.{}; \
                 `ringlog tls init` creates them",
                kafka[kafka.len() - 1]
            );
            Invalid::new(cause, reason)
        })
    };
    let (certificate, key) = (required("cert", CERTIFICATE)?, required("key", KEY)?);
    Ok(Some(PeerTlsConfig { mode, certificate, key, trust: required("ca", TRUST)? }))
}
