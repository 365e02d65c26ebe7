//! Certificate authorities and certificates for tests, and clients that use TLS.

use crate::client::Client;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    SanType,
};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tempfile::TempDir;
use uuid::Uuid;

/// A CA and the directory of its files, which is removed with the value.
pub struct Ca {
    issuer: Issuer<'static, KeyPair>,
    path: PathBuf,
    directory: TempDir,
}

/// The PEM files of a certificate and its key.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The certificate.
    pub certificate: PathBuf,
    /// The private key, in PKCS#8.
    pub key: PathBuf,
}

impl Identity {
    /// The certificate and the key.
    ///
    /// # Panics
    /// If the files are missing.
    #[must_use]
    pub fn load(&self) -> (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>) {
        let certificate = CertificateDer::from_pem_file(&self.certificate).expect("a certificate");
        (vec![certificate], PrivateKeyDer::from_pem_file(&self.key).expect("a key"))
    }
}

/// A certificate for the loopback addresses whose subject is `CN=name`.
///
/// # Panics
/// Never.
#[must_use]
pub fn params(name: &str) -> CertificateParams {
    let hosts = ["localhost", "127.0.0.1", "::1"].map(String::from);
    let mut params = CertificateParams::new(hosts).expect("the names are valid");
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.use_authority_key_identifier_extension = true;
    params
}

/// The path of a file that OpenSSL or keytool wrote.
#[must_use]
pub fn sample(name: &str) -> String {
    format!("{}/it/certificates/{name}", env!("CARGO_MANIFEST_DIR"))
}

/// The certificates that the server has sent.
#[must_use]
pub fn server_chain(client: &Client) -> &[CertificateDer<'static>] {
    client.tls.as_ref().and_then(|tls| tls.peer_certificates()).unwrap_or_default()
}

impl Default for Ca {
    fn default() -> Ca {
        Ca::new()
    }
}

impl Ca {
    /// A new CA.
    ///
    /// # Panics
    /// If its file cannot be written.
    #[must_use]
    pub fn new() -> Ca {
        let mut params = params(&format!("Test CA {}", Uuid::new_v4()));
        params.subject_alt_names.clear();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let (key, directory) = (
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key"),
            tempfile::tempdir().expect("a directory"),
        );
        let path = directory.path().join("ca.pem");
        std::fs::write(&path, params.self_signed(&key).expect("a certificate").pem()).expect("a file");
        Ca { issuer: Issuer::new(params, key), path, directory }
    }

    /// The CA's certificate file.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Signs a certificate for a new key.
    ///
    /// # Panics
    /// If the files cannot be written.
    #[must_use]
    pub fn issue(&self, params: &CertificateParams) -> Identity {
        self.issue_as(&Uuid::new_v4().to_string(), params)
    }

    fn issue_as(&self, name: &str, params: &CertificateParams) -> Identity {
        let (key, base) = (
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key"),
            self.directory.path().join(name),
        );
        let identity = Identity { certificate: base.with_extension("pem"), key: base.with_extension("key") };
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate");
        std::fs::write(&identity.certificate, certificate.pem()).expect("a file");
        std::fs::write(&identity.key, key.serialize_pem()).expect("a file");
        identity
    }

    /// A certificate for a server on loopback.
    #[must_use]
    pub fn server(&self) -> Identity {
        self.issue(&params("broker"))
    }

    /// A client certificate whose subject is `CN=name`.
    #[must_use]
    pub fn client(&self, name: &str) -> Identity {
        self.issue(&params(name))
    }

    /// The peer certificate of a node. It replaces the earlier one of the same node.
    ///
    /// # Panics
    /// If the files cannot be written.
    pub fn node(&self, id: i32) -> Identity {
        let (name, uri) = (format!("node-{id}"), format!("urn:ringlog:node:{id}"));
        let mut params = params(&name);
        params.subject_alt_names = vec![SanType::URI(uri.try_into().expect("it is ASCII"))];
        self.issue_as(&name, &params)
    }

    /// The settings for TLS between brokers, with the files that [`node`](Self::node) writes. `id` may be a placeholder.
    #[must_use]
    pub fn peer_settings(&self, mode: &str, id: &str) -> [String; 4] {
        let directory = self.directory.path().display();
        [
            format!("ringlog.peer.tls={mode}"),
            format!("ringlog.peer.tls.cert.file={directory}/node-{id}.pem"),
            format!("ringlog.peer.tls.key.file={directory}/node-{id}.key"),
            format!("ringlog.peer.tls.ca.file={directory}/ca.pem"),
        ]
    }
}

/// Connects to a server whose certificate `ca` has signed, optionally with a client certificate.
///
/// # Errors
/// Why the handshake failed. With TLS 1.3, a refused client certificate fails only the first read.
///
/// # Panics
/// If no server listens.
pub fn connect(address: &str, ca: &Ca, identity: Option<&Identity>) -> io::Result<Client> {
    let certify =
        |(chain, key)| CertifiedKey::from_der(chain, key, &default_provider()).expect("the key matches");
    connect_with(address, ca.path(), identity.map(Identity::load).map(certify))
}

/// As [`connect`], with a CA file and any certificate chain.
///
/// # Errors
/// Why the handshake failed.
///
/// # Panics
/// If no server listens.
pub fn connect_with(address: &str, ca: &Path, identity: Option<CertifiedKey>) -> io::Result<Client> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(ca).expect("a certificate")).expect("a CA");
    let builder = ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .with_root_certificates(roots);
    let config = match identity {
        Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
        None => builder.with_no_client_auth(),
    };
    let name = "localhost".try_into().expect("a host name");
    let mut tls = ClientConnection::new(Arc::new(config), name).map_err(io::Error::other)?;
    let mut client = Client::connect(address);
    while tls.is_handshaking() {
        tls.complete_io(&mut client.stream)?;
    }
    client.tls = Some(Box::new(tls));
    Ok(client)
}
