//! Decides whether a certificate is trusted, on every port and in commands.
//!
//! As in Java, a certificate in a truststore admits its own holder, and only a CA vouches for others. rustls validates the
//! chains. On its own it takes every listed certificate for a CA, and ignores `keyUsage`.

use super::certificate::{self, REISSUE, is_ca, is_issuer};
use super::store::{problem, read_trusted};
use crate::logging;
use ringlog_machine::cluster::config::security::PemSource;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore,
    SignatureScheme,
};
use std::sync::Arc;
use std::{fmt, io};
use x509_parser::certificate::X509Certificate;
use x509_parser::x509::X509Version;

/// Why a certificate is refused, and the fix.
#[derive(Debug)]
struct Refusal(String);

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Refusal {}

fn refuse(reason: String) -> Error {
    CertificateError::Other(OtherError(Arc::new(Refusal(reason)))).into()
}

/// The message of a TLS error. rustls would print a refusal in its debug form.
pub fn explain(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(CertificateError::Other(other)) if other.0.is::<Refusal>() => {
            other.0.to_string()
        }
        Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
            format!("{error}; add the certificate or its CA to the truststore")
        }
        _ => error.to_string(),
    }
}

/// The same for an I/O error, which may wrap a TLS error.
pub fn explain_io(error: &io::Error) -> String {
    error.get_ref().and_then(|inner| inner.downcast_ref()).map_or_else(|| error.to_string(), explain)
}

/// The side of a connection that shows a certificate.
#[derive(Clone, Copy)]
pub enum Role {
    Client,
    Server,
}

/// The certificates of a truststore.
#[derive(Debug)]
pub struct Trust {
    listed: Vec<CertificateDer<'static>>,
    /// The CAs among them.
    roots: Arc<RootCertStore>,
    /// Validates the chains of clients. `None` if there is no CA.
    client_chains: Option<Arc<dyn ClientCertVerifier>>,
    /// Java and Go clients send a certificate only if the server names an issuer of its chain.
    issuers: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Trust {
    /// Reads a truststore, or without one the system's certificates.
    pub fn load(source: Option<&PemSource>) -> Result<Arc<Trust>, String> {
        match source {
            Some(source) => Trust::new(Some(source), &read_trusted(source)?),
            None => Trust::new(None, &rustls_native_certs::load_native_certs().certs),
        }
    }

    /// A malformed certificate is an error in `source`. Without a source it is skipped.
    pub fn new(source: Option<&PemSource>, listed: &[CertificateDer<'static>]) -> Result<Arc<Trust>, String> {
        let (mut roots, mut issuers) = (RootCertStore::empty(), Vec::new());
        for (number, der) in (1..).zip(listed) {
            let added = certificate::parse(der).and_then(|parsed| {
                if is_ca(&parsed) {
                    if let Some(source) = source.filter(|_| parsed.version() == X509Version::V1) {
                        logging::warn!(
                            certificate = problem(source, parsed.subject()),
                            fix = "unless it is a CA, replace it with a certificate that has CA:FALSE",
                            "a self-signed X.509 version 1 certificate can sign certificates for any name"
                        );
                    }
                    issuers.push(parsed.subject().as_raw().to_vec());
                    roots.add(der.clone()).ok()?;
                } else {
                    issuers.push(parsed.issuer().as_raw().to_vec());
                }
                Some(())
            });
            if let (None, Some(source)) = (added, source) {
                return Err(problem(
                    source,
                    format!("certificate {number} is malformed; remove or replace it"),
                ));
            }
        }
        issuers.sort();
        issuers.dedup();
        let (roots, provider) = (Arc::new(roots), Arc::new(super::provider()));
        Ok(Arc::new(Trust {
            listed: listed.to_vec(),
            issuers: issuers.into_iter().map(DistinguishedName::from).collect(),
            algorithms: provider.signature_verification_algorithms,
            client_chains: WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider)
                .build()
                .ok(),
            roots,
        }))
    }

    pub fn is_empty(&self) -> bool {
        self.listed.is_empty()
    }

    /// Checks a certificate and the others that were sent with it. The handshake proves that the sender has its key.
    pub fn verify(
        &self,
        role: Role,
        der: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let leaf = certificate::parse(der).ok_or(CertificateError::BadEncoding)?;
        certificate::check_supported(&leaf).map_err(refuse)?;
        if self.listed.iter().any(|listed| listed[..] == der[..]) {
            return certificate::check_validity(&leaf, now.as_secs().cast_signed()).map_err(refuse);
        }
        let may_sign =
            |der: &&CertificateDer<'_>| certificate::parse(der).is_some_and(|parsed| is_ca(&parsed));
        let cas: Vec<_> = others.iter().filter(may_sign).cloned().collect();
        let chain = match (role, &self.client_chains) {
            (Role::Client, None) => Err(CertificateError::UnknownIssuer.into()),
            (Role::Client, Some(chains)) => chains.verify_client_cert(der, &cas, now).map(drop),
            (Role::Server, _) => ParsedCertificate::try_from(der).and_then(|parsed| {
                verify_server_cert_signed_by_trust_anchor(
                    &parsed,
                    &self.roots,
                    &cas,
                    now,
                    self.algorithms.all,
                )
            }),
        };
        chain.map_err(|error| self.cause(error, &leaf, others))?;
        if !leaf.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.digital_signature())) {
            return Err(refuse(format!("the certificate's keyUsage lacks digitalSignature; {REISSUE}")));
        }
        Ok(())
    }

    /// Replaces an error of chain validation that would hide the cause.
    fn cause(&self, error: Error, leaf: &X509Certificate<'_>, others: &[CertificateDer<'_>]) -> Error {
        let Error::InvalidCertificate(kind) = &error else { return error };
        let has_issuer_that_is_no_ca = || {
            let mut known = others.iter().chain(&self.listed).filter_map(|der| certificate::parse(der));
            known.any(|other| is_issuer(&other, leaf) && !is_ca(&other))
        };
        match kind {
            _ if is_issuer(leaf, leaf) && leaf.is_ca() => CertificateError::UnknownIssuer.into(),
            CertificateError::UnknownIssuer if !is_issuer(leaf, leaf) && has_issuer_that_is_no_ca() => refuse(
                "the certificate's issuer is not a CA, which needs CA:TRUE, and keyCertSign if it has a keyUsage; \
                 use a CA, or add the certificate itself to the truststore"
                    .to_owned(),
            ),
            CertificateError::Other(_) if leaf.is_ca() => {
                refuse(format!("the certificate has CA:TRUE; add it to the truststore, or {REISSUE}"))
            }
            CertificateError::UnsupportedSignatureAlgorithmContext { .. } => refuse(format!(
                "the certificate or an intermediate CA is signed with an unsupported algorithm, such as SHA-1; {REISSUE}"
            )),
            _ => error,
        }
    }

    /// Whether a CA may be limited to some names. rustls does not apply such limits to a common name.
    fn may_constrain_names(&self, others: &[CertificateDer<'_>]) -> bool {
        let mut others = others.iter().filter_map(|der| certificate::parse(der));
        self.roots.roots.iter().any(|root| root.name_constraints.is_some())
            || others.any(|other| !matches!(other.name_constraints(), Ok(None)))
    }
}

/// Checks the certificates of servers.
#[derive(Debug)]
pub(super) struct ServerVerifier {
    pub trust: Arc<Trust>,
    pub checks_host_name: bool,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.trust.verify(Role::Server, leaf, others, now)?;
        let has_common_name =
            || certificate::common_name_matches(leaf, name) && !self.trust.may_constrain_names(others);
        if self.checks_host_name && !has_common_name() {
            verify_server_name(&ParsedCertificate::try_from(leaf)?, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.trust.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.trust.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}

/// Checks the certificates of clients.
#[derive(Debug)]
pub struct ClientVerifier {
    pub trust: Arc<Trust>,
    pub is_required: bool,
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.trust.issuers
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.trust.verify(Role::Client, leaf, others, now).map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.trust.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.trust.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, GeneralSubtree, IsCa, Issuer, KeyPair, NameConstraints};
    use ringlog_tests::tls::params;

    #[test]
    fn a_common_name_counts_only_without_dns_names_and_name_constraints() {
        for (common_name, host, has_dns_names, is_constrained, expected) in [
            ("A.example", "a.example", false, false, true),
            ("*.b.example", "a.b.example", false, false, true),
            ("*.b.example", "a.a.b.example", false, false, false),
            ("*.example", "a.example", false, false, false),
            ("b.example", "a.example", false, false, false),
            ("127.0.0.1", "127.0.0.1", false, false, false),
            ("a.example", "a.example", true, false, false),
            ("a.example", "a.example", false, true, false),
        ] {
            let (mut ca, mut leaf, key) = (params("ca"), params(common_name), KeyPair::generate().unwrap());
            ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            ca.name_constraints = is_constrained.then(|| NameConstraints {
                permitted_subtrees: vec![GeneralSubtree::DnsName("other.example".to_owned())],
                excluded_subtrees: Vec::new(),
            });
            leaf.subject_alt_names.retain(|_| has_dns_names);
            let trust = Trust::new(None, &[ca.self_signed(&key).unwrap().into()]).unwrap();
            let leaf = leaf.signed_by(&KeyPair::generate().unwrap(), &Issuer::new(ca, key)).unwrap();
            let (verifier, name) =
                (ServerVerifier { trust, checks_host_name: true }, host.try_into().unwrap());
            let result = verifier.verify_server_cert(leaf.der(), &[], &name, &[], UnixTime::now());
            assert_eq!(result.is_ok(), expected, "{common_name} for {host}: {result:?}");
        }
    }
}
