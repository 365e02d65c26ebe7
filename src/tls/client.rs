//! The client side of TLS: for commands, for HTTPS requests, and for the broker that dials a peer.

use super::pem::{Identity, read_certificates, roots};
use crate::machine::config::security::PemSource;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, WantsClientCert, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use std::sync::Arc;
use std::time::Duration;

/// The longest that an HTTP request may take, from the name lookup to the last byte.
const HTTP_TIMEOUT: Duration = Duration::from_secs(10);

/// A client configuration. Without `trust` it uses the system's CAs. `identity` is a certificate chain and its key.
pub(crate) fn client_config(
    trust: Option<&PemSource>,
    identity: Option<(&PemSource, &PemSource)>,
    checks_host_name: bool,
) -> Result<Arc<ClientConfig>, String> {
    let roots = match trust {
        Some(source) => roots(source, &read_certificates(source)?)?,
        None => {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            if roots.is_empty() {
                return Err("this system has no CA certificates; name the CA file of the server".to_owned());
            }
            Arc::new(roots)
        }
    };
    let builder = builder(roots, checks_host_name);
    let mut config = match identity {
        None => builder.with_no_client_auth(),
        Some((certificate, key)) => {
            let resolver =
                Identity::read(certificate, key)?.resolver(certificate, key, &super::provider())?;
            builder.with_client_cert_resolver(resolver)
        }
    };
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

pub(super) fn builder(
    roots: Arc<RootCertStore>,
    checks_host_name: bool,
) -> ConfigBuilder<ClientConfig, WantsClientCert> {
    let builder = ClientConfig::builder_with_provider(Arc::new(super::provider()))
        .with_safe_default_protocol_versions()
        .expect("the provider has suites for both versions");
    if checks_host_name {
        return builder.with_root_certificates(roots);
    }
    builder.dangerous().with_custom_certificate_verifier(Arc::new(ChainVerifier::new(roots)))
}

/// An HTTP client that uses no proxy and follows no redirect. Without `trust` it uses the system's CAs.
pub(crate) fn http_agent(trust: Option<&PemSource>) -> Result<ureq::Agent, String> {
    let cas = match trust {
        Some(source) => read_certificates(source)?,
        // There may be none, which is no obstacle to an `http:` URL.
        None => rustls_native_certs::load_native_certs().certs,
    };
    let cas: Vec<_> = cas.iter().map(|ca| ureq::tls::Certificate::from_der(ca).to_owned()).collect();
    let tls = ureq::tls::TlsConfig::builder()
        .unversioned_rustls_crypto_provider(Arc::new(super::provider()))
        .root_certs(ureq::tls::RootCerts::new_with_certs(&cas))
        .build();
    let config =
        ureq::Agent::config_builder().timeout_global(Some(HTTP_TIMEOUT)).proxy(None).max_redirects(0);
    Ok(config.tls_config(tls).build().into())
}

/// Checks a server's certificate chain and signature, but not its host name.
#[derive(Debug)]
pub(super) struct ChainVerifier {
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ChainVerifier {
    pub fn new(roots: Arc<RootCertStore>) -> ChainVerifier {
        ChainVerifier { roots, algorithms: super::provider().signature_verification_algorithms }
    }

    pub fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let leaf = ParsedCertificate::try_from(leaf)?;
        verify_server_cert_signed_by_trust_anchor(&leaf, &self.roots, intermediates, now, self.algorithms.all)
    }
}

impl ServerCertVerifier for ChainVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(leaf, intermediates, now).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
