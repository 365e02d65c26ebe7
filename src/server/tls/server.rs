//! The server side of TLS on a client listener or the HTTP port.

use super::principal::{Rules, subject};
use super::reload::{Certificates, Parts, Reloadable, Sources};
use super::{HandshakeError, Stream};
use ringlog_machine::cluster::config::security::{ClientAuth, TlsConfig};
use ringlog_platform::tls::certificate::common_name_matches;
use ringlog_platform::tls::identity::Identity;
use ringlog_platform::tls::trust::ClientVerifier;
use ringlog_platform::tls::{self, suite_name};
use rustls::client::verify_server_name;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::ServerName;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ParsedCertificate, ResolvesServerCert, WebPkiClientVerifier};
use rustls::version::{TLS12, TLS13};
use rustls::{ServerConfig, SupportedProtocolVersion};
use std::io;
use std::sync::Arc;

/// The current certificates of a port, and how it names its clients.
pub struct ServerTls {
    config: Arc<Reloadable<Arc<ServerConfig>>>,
    rules: Rules,
}

impl ServerTls {
    /// Reads and checks the files. An error is one line with the setting, the file and the fix.
    pub fn load(config: &TlsConfig) -> Result<Arc<ServerTls>, String> {
        let rules = Rules::parse(&config.principal_rules)
            .map_err(|error| format!("ssl.principal.mapping.rules: {error}"))?;
        let (provider, client_auth) = (Arc::new(provider_for(&config.cipher_suites)?), config.client_auth);
        let versions: Vec<_> = [("TLSv1.3", &TLS13), ("TLSv1.2", &TLS12)]
            .into_iter()
            .filter(|(name, _)| config.protocols.iter().any(|enabled| enabled == name))
            .map(|(_, version)| version)
            .collect();
        let sources = Sources {
            certificate: config.certificate.clone(),
            key: config.key.clone(),
            trust: config.trust.clone().filter(|_| client_auth != ClientAuth::None),
        };
        let build = move |Parts { resolver, trust, .. }: Parts<'_>| {
            let verifier = match trust {
                None => WebPkiClientVerifier::no_client_auth(),
                Some(trust) => {
                    Arc::new(ClientVerifier { trust, is_required: client_auth == ClientAuth::Required })
                }
            };
            server_config(&provider, &versions, verifier, resolver)
        };
        Ok(Arc::new(ServerTls { config: Reloadable::load(sources, build)?, rules }))
    }

    pub fn certificates(&self) -> Certificates {
        self.config.certificates()
    }

    /// The configuration with the certificates that were loaded last.
    pub(crate) fn current(&self) -> Arc<ServerConfig> {
        self.config.get()
    }

    /// The state of a new connection, before its handshake.
    pub(crate) fn accept(&self) -> io::Result<Stream> {
        Stream::server(self.current())
    }

    /// The principal of a client whose handshake is complete. `None` if it has sent no certificate.
    pub(crate) fn principal(&self, stream: &Stream) -> Result<Option<String>, HandshakeError> {
        let Some(certificate) = stream.peer_certificate() else { return Ok(None) };
        let subject = subject(certificate)
            .ok_or_else(|| HandshakeError::Refused("the certificate's subject is malformed".to_owned()))?;
        // As in Kafka, an empty subject is the user with the empty name.
        match self.rules.apply(&subject).filter(|name| !name.is_empty() || subject.is_empty()) {
            Some(name) => Ok(Some(name)),
            None => Err(HandshakeError::Refused(format!(
                "ssl.principal.mapping.rules gives no name for the certificate subject {subject:?}"
            ))),
        }
    }
}

/// Whether the port's certificate can be read, and passes a client's check of this host name.
pub fn is_valid_for_host(config: &TlsConfig, host: &str) -> bool {
    let (Ok(identity), Ok(name)) =
        (Identity::read(&config.certificate, &config.key), ServerName::try_from(host))
    else {
        return false;
    };
    let leaf = &identity.chain[0];
    common_name_matches(leaf, &name)
        || ParsedCertificate::try_from(leaf).is_ok_and(|parsed| verify_server_name(&parsed, &name).is_ok())
}

/// The provider with the suites of `ssl.cipher.suites`, in that order. A list for Java may also name suites that rustls lacks.
fn provider_for(names: &[String]) -> Result<CryptoProvider, String> {
    let mut provider = tls::provider();
    if names.is_empty() {
        return Ok(provider);
    }
    let all = std::mem::take(&mut provider.cipher_suites);
    let find = |name: &String| all.iter().find(|suite| suite_name(suite.suite()) == *name).copied();
    provider.cipher_suites = names.iter().filter_map(find).collect();
    if provider.cipher_suites.is_empty() {
        let supported: Vec<String> = all.iter().map(|suite| suite_name(suite.suite())).collect();
        return Err(format!(
            "ssl.cipher.suites: no suite is supported; choose from {}",
            supported.join(", ")
        ));
    }
    Ok(provider)
}

pub(super) fn server_config(
    provider: &Arc<CryptoProvider>,
    versions: &[&'static SupportedProtocolVersion],
    verifier: Arc<dyn ClientCertVerifier>,
    resolver: Arc<dyn ResolvesServerCert>,
) -> Result<Arc<ServerConfig>, String> {
    let mut config = ServerConfig::builder_with_provider(Arc::clone(provider))
        .with_protocol_versions(versions)
        .map_err(|_| "ssl.enabled.protocols: enable TLSv1.2 or TLSv1.3, and list a suite for it in ssl.cipher.suites")?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(resolver);
    config.ignore_client_order = true;
    // A resumed session would skip the check of a client certificate that has expired or lost its CA since.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cipher_suites_have_their_iana_names_and_the_given_order() {
        let names = ["TLS_AES_256_GCM_SHA384", "TLS_RSA_WITH_AES_128_CBC_SHA", "TLS_AES_128_GCM_SHA256"]
            .map(String::from);
        let suites = provider_for(&names).unwrap().cipher_suites;
        let chosen: Vec<String> = suites.iter().map(|suite| suite_name(suite.suite())).collect();
        assert_eq!(chosen, [names[0].as_str(), names[2].as_str()]);
        assert!(provider_for(&names[1..2]).unwrap_err().contains("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"));
    }
}
