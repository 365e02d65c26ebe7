//! A certificate authority in two files, and the certificates that it signs. All keys are ECDSA P-256.

use super::files::{Files, PRIVATE, PUBLIC};
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    SanType, SerialNumber, date_time_ymd,
};
use ringlog_client::failure::Failure;
use ringlog_client::output::warn;
use ringlog_platform::clock::wall_ms;
use ringlog_server::tls::node_uri;
use std::time::Duration;
use uuid::Uuid;

const CA_DAYS: u32 = 3650;
/// Certificates are valid from this long ago, for hosts whose clocks are behind.
const DAY: Duration = Duration::from_secs(86_400);

/// What a certificate is for.
#[derive(Clone, Copy)]
pub(super) enum Purpose<'a> {
    /// A listener with these host names and addresses.
    Server(&'a [String]),
    /// Connections between brokers, for this node id.
    Peer(i32),
    /// A client with this name.
    Client(&'a str),
}

pub(super) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

impl Authority {
    /// Reads or creates `name.key` and `name.pem`.
    pub fn open(files: &Files, name: &str, title: &str) -> Result<Authority, Failure> {
        let (key, file) = (key_of(files, name)?, format!("{name}.pem"));
        let pem = files.keep_or_create(&file, PUBLIC, || {
            if files.path("voters").exists() {
                warn(format_args!(
                    "warning: {file} was missing, and the new one does not trust the existing certificates; \
                     restore it from a node's directory, or delete and reissue them"
                ));
            }
            // A unique subject lets two generations of a CA share a trust file.
            let mut params = params(&format!("{title} {}", Uuid::new_v4().simple()), CA_DAYS);
            params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
            params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
            Ok(params.self_signed(&key).map_err(cannot_create)?.pem())
        })?;
        let issuer = Issuer::from_ca_cert_pem(&pem, key).map_err(|error| unusable(files, &file, &error))?;
        Ok(Authority { issuer, pem })
    }

    /// The CA's certificate.
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// Creates `name.key` and `name.pem` unless they exist. A renewed certificate keeps its key.
    pub fn issue(&self, files: &Files, name: &str, purpose: Purpose<'_>, days: u32) -> Result<(), Failure> {
        let key = key_of(files, name)?;
        let sign = || self.sign(&key, purpose, days).map_err(cannot_create);
        files.keep_or_create(&format!("{name}.pem"), PUBLIC, sign).map(drop)
    }

    /// A client's new key and certificate in one text, as `ssl.keystore.location` needs them.
    pub fn key_store(&self, client: &str, days: u32) -> Result<String, Failure> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(cannot_create)?;
        Ok(key.serialize_pem() + &self.sign(&key, Purpose::Client(client), days).map_err(cannot_create)?)
    }

    fn sign(&self, key: &KeyPair, purpose: Purpose<'_>, days: u32) -> Result<String, rcgen::Error> {
        let (name, alternatives, usages) = match purpose {
            Purpose::Server(names) => (
                "Ringlog broker".to_owned(),
                CertificateParams::new(names)?.subject_alt_names,
                vec![ServerAuth],
            ),
            Purpose::Peer(id) => (
                format!("node-{id}"),
                vec![SanType::URI(node_uri(id).try_into()?)],
                vec![ServerAuth, ClientAuth],
            ),
            Purpose::Client(name) => (name.to_owned(), Vec::new(), vec![ClientAuth]),
        };
        let mut params = params(&name, days);
        (params.subject_alt_names, params.extended_key_usages) = (alternatives, usages);
        (params.is_ca, params.key_usages) = (IsCa::ExplicitNoCa, vec![KeyUsagePurpose::DigitalSignature]);
        params.use_authority_key_identifier_extension = true;
        Ok(params.signed_by(key, &self.issuer)?.pem())
    }
}

fn params(common_name: &str, days: u32) -> CertificateParams {
    let now = date_time_ymd(1970, 1, 1) + Duration::from_secs(wall_ms().unsigned_abs() / 1000);
    let mut params = CertificateParams::default();
    (params.not_before, params.not_after) = (now - DAY, now + DAY * days);
    // The default is derived from the key, which a renewed certificate keeps.
    params.serial_number = Some(SerialNumber::from_slice(Uuid::new_v4().as_bytes()));
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params
}

/// Reads or creates `name.key`.
fn key_of(files: &Files, name: &str) -> Result<KeyPair, Failure> {
    let (file, certificate) = (format!("{name}.key"), files.path(&format!("{name}.pem")));
    let pem = files.keep_or_create(&file, PRIVATE, || {
        if certificate.exists() {
            let (certificate, key) = (certificate.display(), files.path(&file));
            return Err(Failure::failed(format!("{certificate} has no key: restore {}", key.display())));
        }
        Ok(KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(cannot_create)?.serialize_pem())
    })?;
    KeyPair::from_pem(&pem).map_err(|error| unusable(files, &file, &error))
}

fn unusable(files: &Files, name: &str, error: &rcgen::Error) -> Failure {
    Failure::failed(format!("{}: {error}; restore the file, or use a new --dir", files.path(name).display()))
}

fn cannot_create(error: rcgen::Error) -> Failure {
    Failure::failed(format!("cannot create a certificate: {error}"))
}
